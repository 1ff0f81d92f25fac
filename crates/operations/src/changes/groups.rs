//! Deleting a group, and moving a stopped one past a record. `milena_admin::live_seek` moves a running one, with the same checks.

use std::collections::BTreeMap;

use milena_admin::live_seek::{self, Destination, Mismatch, Positions};
use milena_admin::offset_reset::{self, Activity, CommitError, GroupKind};
use milena_admin::partitions::Offsets;
use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_support::ByInsert;

use super::{Change, Error, Result, Review, Reviewed, refused};

pub struct Delete(pub String);

pub struct Skip {
    pub group: String,
    pub kind: GroupKind,
    pub partition: TopicPartition,
    /// The offset of the next record that the group would receive.
    pub record: i64,
}

impl Change for Delete {
    type Outcome = ();

    async fn review(&self, _: &Admin) -> Result<Review> {
        Ok(Review::of("The committed offsets of a deleted group cannot be recovered."))
    }

    async fn perform(&self, admin: &Admin, _: Reviewed) -> Result<()> {
        Ok(admin.delete_group(&self.0).await?)
    }
}

impl Change for Skip {
    type Outcome = ();

    async fn review(&self, admin: &Admin) -> Result<Review> {
        let Self { group, partition, record, .. } = self;
        if let Activity::Active { state } = offset_reset::activity(admin, group, self.kind).await? {
            return refused(format!("group '{group}' is {state}; stop its consumers, or move it while they run"));
        }
        let position = match self.kind {
            GroupKind::Consumer => admin.list_group_offsets(group).await?.get(partition).map(|it| it.offset),
            GroupKind::Share => admin.list_share_group_offsets(group).await?.remove(partition).transpose()?.and_then(|it| it.start_offset),
        };
        live_seek::check_skip(admin, partition, *record, position).await?;
        let destinations = BTreeMap::by_insert([(partition.clone(), Destination::Past(*record))]);
        live_seek::resolve(admin, &destinations, &Positions::by_insert([(partition.clone(), position)])).await?;
        Ok(Review::of(format!("The group will not read offset {record} of {partition}. The record stays in the topic.")))
    }

    async fn perform(&self, admin: &Admin, _: Reviewed) -> Result<()> {
        let offsets = Offsets::by_insert([(self.partition.clone(), self.record + 1)]);
        offset_reset::commit(admin, &self.group, self.kind, &offsets).await.map_err(|error| match error {
            CommitError::Client(error) => error.into(),
            CommitError::Partitions { mut failed, .. } => failed.swap_remove(0).1.into(),
        })
    }
}

impl From<Mismatch> for Error {
    fn from(mismatch: Mismatch) -> Self {
        match mismatch {
            Mismatch::Client(error) => Self::Client(error),
            other => Self::Refused(format!("nothing was moved, because {other}{}", remedy(&other))),
        }
    }
}

/// What follows the text of a mismatch.
pub fn remedy(mismatch: &Mismatch) -> String {
    match mismatch {
        Mismatch::NotReached { offset, .. } => format!("; to skip those records too, use --to {}", offset + 1),
        _ => String::new(),
    }
}

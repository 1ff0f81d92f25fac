//! Resetting a group's offsets. The preview computes the offsets, and the reset commits exactly those that the user has seen.

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use milena_admin::offset_reset::{self, Activity, CommitError, GroupKind, PlanError};
use milena_admin::partitions::{Offsets, all_partitions, whole_topics};
use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_operations::changes::groups::Skip;
use milena_support::CollectByInsert;
use serde::Deserialize;
use serde_json::json;

use super::plan::{Mode, Planned, performed};
use super::{Named, done};
use crate::failure::{Failure, Reply, Result};
use crate::groups::Group;
use crate::session::User;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    /// `None` is every topic that the group reads.
    topic: Option<String>,
    partition: Option<i32>,
    to: Target,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    Time(i64),
    Offset(i64),
    Shift(i64),
}

#[derive(Deserialize)]
pub(super) struct NewOffset {
    topic: String,
    partition: i32,
    offset: i64,
}

pub(super) async fn preview(User(session): User, Query(Named { name }): Query<Named>, Json(plan): Json<Plan>) -> Reply {
    let admin = &session.admin;
    let group = Group::load(admin, &name, None).await?;
    let mut partitions: Vec<TopicPartition> = match &plan.topic {
        Some(topic) => all_partitions(admin, topic).await?,
        // Only a committed offset can be shifted.
        None if matches!(plan.to, Target::Shift(_)) => group.partitions.keys().cloned().collect(),
        None => whole_topics(admin, &Vec::from_iter(group.partitions.keys().cloned())).await?,
    };
    partitions.retain(|partition| plan.partition.is_none_or(|index| index == partition.partition()));
    if partitions.is_empty() {
        return Err(Failure::invalid("no partition matches the selection"));
    }
    let committed: Offsets =
        group.partitions.iter().filter_map(|(partition, it)| Some((partition.clone(), it.committed?))).collect_by_insert();
    let planned = offset_reset::plan(admin, &partitions, &committed, plan.to.into()).await.map_err(plan_failure)?;
    let rows = planned.iter().map(|(partition, new)| {
        json!({
            "topic": partition.topic(),
            "partition": partition.partition(),
            "current": committed.get(partition),
            "offset": new.offset,
            "start": new.log_start,
            "end": new.log_end,
            "clamped": new.adjustment.is_some(),
        })
    });
    Ok(Json(rows.collect()))
}

pub(super) async fn apply(User(session): User, Query(Named { name }): Query<Named>, Json(rows): Json<Vec<NewOffset>>) -> Reply {
    if rows.is_empty() || rows.iter().any(|it| it.offset < 0) {
        return Err(Failure::invalid("expected at least one offset, and no negative one"));
    }
    let mut offsets = Offsets::new();
    for row in rows {
        let partition = TopicPartition::new(row.topic, row.partition);
        if offsets.insert(partition.clone(), row.offset).is_some() {
            return Err(Failure::invalid(format_args!("{partition} is listed more than once")));
        }
    }
    let admin = &session.admin;
    let kind = kind_of(admin, &name).await?;
    match offset_reset::activity(admin, &name, kind).await? {
        Activity::Empty => offset_reset::commit(admin, &name, kind, &offsets).await.map_err(commit_failure)?,
        Activity::Missing(error) => return Err(error.into()),
        Activity::Active { .. } => {
            return Err(Failure::invalid(format_args!("group {name} has members; stop its consumers before resetting its offsets")));
        }
    }
    done()
}

/// Moves a group without members past the record at `offset`.
pub(super) async fn skip(mode: Mode, User(session): User, Query(Named { name }): Query<Named>, Json(record): Json<NewOffset>) -> Planned {
    let kind = kind_of(&session.admin, &name).await?;
    let partition = TopicPartition::new(record.topic, record.partition);
    mode.run(&session, Skip { group: name, kind, partition, record: record.offset }).await?;
    performed()
}

async fn kind_of(admin: &Admin, group: &str) -> Result<GroupKind> {
    Ok(if Group::load(admin, group, None).await?.is_share() { GroupKind::Share } else { GroupKind::Consumer })
}

impl From<Target> for offset_reset::Target {
    fn from(target: Target) -> Self {
        match target {
            Target::Earliest => Self::Earliest,
            Target::Latest => Self::Latest,
            Target::Time(time_ms) => Self::Timestamp(time_ms),
            Target::Offset(offset) => Self::Offset(offset),
            Target::Shift(shift) => Self::Shift(shift),
        }
    }
}

fn plan_failure(error: PlanError) -> Failure {
    match error {
        PlanError::NothingToShift(_) => Failure::invalid(error),
        PlanError::UnknownBounds(_) | PlanError::Offline(_) => Failure::new(StatusCode::BAD_GATEWAY, error),
        PlanError::Client(error) => error.into(),
    }
}

/// Names every partition that was not reset, and gives the reason and the status of the first.
fn commit_failure(error: CommitError) -> Failure {
    match &error {
        CommitError::Client(error) => error.clone().into(),
        CommitError::Partitions { failed, .. } => {
            let (first, reason) = &failed[0];
            let names: Vec<String> = failed.iter().map(|(partition, _)| partition.to_string()).collect();
            Failure::new(Failure::from(reason.clone()).status, format_args!("{error} ({}). {first}: {reason}", names.join(", ")))
        }
    }
}

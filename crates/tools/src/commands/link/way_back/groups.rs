//! Gives the source's groups the positions that they have reached here.

use std::collections::BTreeMap;

use milena_client::admin::{Admin, GroupListing};
use milena_client::{CommittedOffset, ErrorCode, TopicPartition};
use milena_support::CollectByInsert;

use super::tail::Tallies;
use crate::context::Context;
use crate::failure::{Result, rejected};

pub(super) type Positions = BTreeMap<TopicPartition, CommittedOffset>;

/// A group of this cluster that has offsets in the link's topics.
pub(super) struct Group {
    pub(super) listed: GroupListing,
    pub(super) positions: Positions,
}

impl Group {
    pub(super) async fn read_all(admin: &Admin, topics: &[String]) -> Result<Vec<Self>> {
        let mut groups = Vec::new();
        for listed in admin.list_groups().await? {
            let mut positions = positions(admin, &listed).await?;
            positions.retain(|partition, _| topics.iter().any(|topic| topic == partition.topic()));
            groups.extend((!positions.is_empty()).then_some(Self { listed, positions }));
        }
        Ok(groups)
    }

    pub(super) fn has_members(&self) -> bool {
        !["empty", "dead"].contains(&self.listed.state.to_lowercase().as_str())
    }

    /// Whether the source has this group too, at an earlier offset.
    pub(super) async fn is_ahead_of(&self, source: &Admin) -> Result<bool> {
        let theirs = positions(source, &self.listed).await?;
        Ok(theirs.iter().any(|(partition, theirs)| self.positions.get(partition).is_some_and(|own| own.offset > theirs.offset)))
    }

    /// Commits the `translated` positions, except where the group is further in the source. It may have stayed there.
    pub(super) async fn commit(&self, source: &Admin, mut translated: Positions, copied: &Tallies, context: &mut Context) -> Result<()> {
        let (id, present) = (&self.listed.id, positions(source, &self.listed).await?);
        // A group that has read only the source's own records beyond its position is where it belongs.
        let is_further = |(partition, position): (&TopicPartition, &CommittedOffset)| {
            let passed = position.offset..present.get(partition).map_or(position.offset, |present| present.offset);
            !passed.is_empty() && !copied.get(partition).is_some_and(|tally| tally.is_accepted(&passed))
        };
        if translated.iter().any(is_further) {
            outln!(context, "Group {id:?} is further in the source, and keeps those offsets. To rewind it there, use `milena group seek`.");
        }
        translated.retain(|partition, position| present.get(partition).is_none_or(|present| present.offset < position.offset));
        if translated.is_empty() {
            return Ok(());
        }
        let committed = if is_share(&self.listed) {
            source.try_alter_share_group_offsets(id, &translated.into_iter().map(|(key, it)| (key, it.offset)).collect_by_insert()).await
        } else {
            source.try_commit_group_offsets(id, &translated).await
        };
        match committed.and_then(|results| results.all()) {
            Ok(_) => Ok(()),
            Err(error) if matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup)) => rejected(format!(
                "group {id:?} has members in the source; stop them or let their sessions expire, and run the command again"
            )),
            Err(error) => rejected(format!("the offsets of group {id:?} cannot be set in the source: {error}")),
        }
    }
}

fn is_share(group: &GroupListing) -> bool {
    group.group_type.eq_ignore_ascii_case("share")
}

async fn positions(admin: &Admin, group: &GroupListing) -> Result<Positions> {
    let mut positions = Positions::new();
    if !is_share(group) {
        for (partition, committed) in admin.list_group_offsets(&group.id).await? {
            positions.entry(partition).or_insert(CommittedOffset::new(committed.offset)).metadata = committed.metadata;
        }
        return Ok(positions);
    }
    let listed = match admin.list_share_group_offsets(&group.id).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
        listed => listed?,
    };
    for (partition, offset) in listed {
        positions.extend(offset?.start_offset.map(|start| (partition, CommittedOffset::new(start))));
    }
    Ok(positions)
}

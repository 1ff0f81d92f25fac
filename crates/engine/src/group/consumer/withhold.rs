//! A live seek in a consumer group: a withheld partition stays in its member's target, and counts as one that another member still has.
//!
//! The member revokes it and is then recorded as waiting for it, so it receives the partition with its first heartbeat after the hold (L2).

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use super::ConsumerGroup;
use super::member::{AWAY, Current};
use crate::group::MemberId;
use crate::group::cause::TriggeringMember;
use crate::group::hold::Hold;

impl ConsumerGroup {
    /// The members that have not released the partitions. A static member that is away starts from the committed offsets when it returns.
    pub(in crate::group) fn owners_of(&self, hold: &Hold) -> Vec<TriggeringMember> {
        let owners: BTreeSet<&MemberId> =
            hold.partitions().filter_map(|held| self.owner(held.topic_id, held.partition)).collect_by_insert();
        let is_present = |id: &&MemberId| self.member(id).is_some_and(|member| member.current.epoch != AWAY);
        owners.into_iter().filter(is_present).filter_map(|id| self.identity(id)).collect()
    }
}

impl Current {
    /// Whether it has a withheld partition that it has not been told to revoke.
    pub(super) fn keeps_withheld(&self, hold: Option<&Hold>) -> bool {
        hold.is_some_and(|hold| self.assigned.iter().any(|(topic, partitions)| partitions.keys().any(|index| hold.has(*topic, *index))))
    }
}

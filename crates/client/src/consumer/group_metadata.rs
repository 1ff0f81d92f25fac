//! What a transactional producer needs from a consumer: its membership and its positions (KIP-447).
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use super::state::{Membership, Phase};
use super::{CommittedOffset, Consumer, Shared};
use crate::{Result, TopicPartition, lock};

/// Identifies the group member on whose behalf a transaction commits offsets. The group's coordinator refuses a stale one.
///
/// Metadata from a [`Consumer`] follows it into later generations for as long as it keeps the partitions, so a rebalance that does not
/// move them does not abort the transaction.
#[derive(Debug, Clone)]
pub struct GroupMetadata {
    group_id: String,
    member_id: String,
    generation: i32,
    instance_id: Option<String>,
    /// The consumer, and its counter when this was created.
    source: Option<(Weak<Shared>, u64)>,
}

impl GroupMetadata {
    /// A group without a member. The coordinator then checks nothing, and only the transactional ID fences an old process.
    pub fn new(group_id: impl Into<String>) -> Self {
        Self { group_id: group_id.into(), member_id: String::new(), generation: -1, instance_id: None, source: None }
    }

    /// `generation` is the member epoch in a KIP-848 group.
    #[must_use]
    pub fn with_member(mut self, member_id: impl Into<String>, generation: i32) -> Self {
        (self.member_id, self.generation, self.source) = (member_id.into(), generation, None);
        self
    }

    /// The `group.instance.id` of a static member.
    #[must_use]
    pub fn with_instance_id(mut self, instance_id: impl Into<String>) -> Self {
        self.instance_id = Some(instance_id.into());
        self
    }

    pub fn group_id(&self) -> &str {
        &self.group_id
    }

    /// Empty without a member.
    pub fn member_id(&self) -> &str {
        &self.member_id
    }

    /// -1 without a member.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    pub fn instance_id(&self) -> Option<&str> {
        self.instance_id.as_deref()
    }

    /// The member's present generation, if it has had all `partitions` without interruption since this was created.
    pub(crate) fn current_generation<'a>(&self, partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Option<i32> {
        let (shared, created) = self.source.as_ref()?;
        let shared = shared.upgrade()?;
        let state = lock(&shared.state);
        let Membership::Member { id, generation } = &state.membership else { return None };
        let kept = partitions.into_iter().all(|partition| state.has_had_since(partition, *created));
        (kept && *id == self.member_id).then_some(*generation)
    }
}

impl PartialEq for GroupMetadata {
    fn eq(&self, other: &Self) -> bool {
        (&self.group_id, &self.member_id, self.generation, &self.instance_id)
            == (&other.group_id, &other.member_id, other.generation, &other.instance_id)
    }
}

impl Eq for GroupMetadata {}

impl Consumer {
    /// The consumer's latest membership, for [`send_offsets_to_transaction`](crate::Producer::send_offsets_to_transaction). It fails
    /// only without a `group.id`.
    pub fn group_metadata(&self) -> Result<GroupMetadata> {
        self.shared.group_metadata()
    }

    /// The offsets that cover the records returned so far from the consumer's current partitions.
    ///
    /// A poll can give partitions away, after which they are not included. A transaction that spans polls must therefore be committed
    /// in the `Revoked` [callback](Self::on_rebalance) and aborted in the `Lost` one, or their records are processed twice.
    ///
    /// Partitions that were lost since the last poll are included. The coordinator then refuses the offsets, and the transaction cannot
    /// commit the output of records that another member will read again.
    pub fn positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let state = lock(&self.shared.state);
        let mut positions = state.lost_positions.clone();
        positions.extend(state.positions(|_, partition| !partition.released));
        positions
    }

    /// Moves every assigned partition back to its committed offset, which is looked up in the background. Call it after an abort.
    ///
    /// A partition without a committed offset follows `auto.offset.reset`, so `latest` skips the records of the aborted transaction.
    pub fn seek_to_committed(&self) {
        let mut state = lock(&self.shared.state);
        for partition in state.partitions.keys().cloned().collect::<Vec<_>>() {
            state.reposition(&partition, Phase::New);
        }
        self.shared.wake_fetcher.notify_one();
    }
}

impl Shared {
    pub(super) fn group_metadata(self: &Arc<Self>) -> Result<GroupMetadata> {
        let group = GroupMetadata::new(self.config.group()?);
        let mut state = lock(&self.state);
        let Some((id, generation)) = state.last_member.clone() else { return Ok(group) };
        let source = Some((Arc::downgrade(self), state.next_number()));
        Ok(GroupMetadata { instance_id: self.config.instance_id.clone(), source, ..group.with_member(id, generation) })
    }
}

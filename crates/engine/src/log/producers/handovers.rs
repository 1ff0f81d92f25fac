//! The batches that a producer may still have in flight to earlier leaders.
//!
//! Java's producer limits its requests per connection. While a request to a frozen leader waits for its timeout, the producer sends any
//! number of later batches to the new leader. It then retries a batch that is older than its last five. If the broker refuses that
//! batch, the producer sends nothing else to the partition until `delivery.timeout.ms` ends.

use super::{BATCHES_REMEMBERED, BatchFacts};
use crate::types::LeaderEpoch;

/// The number of leader changes whose batches are kept.
const HANDOVERS_REMEMBERED: usize = 3;

/// Sequences wrap after 2³¹ records. A batch is forgotten long before a new one can have its sequences.
const OFFSETS_REMEMBERED: i64 = 1 << 30;

/// One producer's last batches before each recent leader change. They are not stored in snapshots.
#[derive(Debug, Clone, Default)]
pub(super) struct Handovers {
    /// The leader epoch of the newest batch. It is unknown if that batch was read from a snapshot.
    leader_epoch: Option<LeaderEpoch>,
    batches: Vec<BatchFacts>,
}

impl Handovers {
    pub(super) fn batches(&self) -> &[BatchFacts] {
        &self.batches
    }

    /// Notes that the leader of `leader_epoch` has appended `next` after the producer's `recent` batches.
    pub(super) fn note(&mut self, leader_epoch: LeaderEpoch, recent: &[BatchFacts], next: BatchFacts) {
        let has_new_leader = self.leader_epoch.replace(leader_epoch) != Some(leader_epoch);
        if !recent.last().is_some_and(|last| next.follows(last)) {
            self.forget();
            return;
        }
        if has_new_leader {
            self.batches.extend_from_slice(recent);
            self.batches.drain(..self.batches.len().saturating_sub(HANDOVERS_REMEMBERED * BATCHES_REMEMBERED));
        }
        let oldest = next.last_offset.get().saturating_sub(OFFSETS_REMEMBERED);
        self.batches.retain(|batch| batch.base_offset().get() > oldest);
    }

    pub(super) fn forget(&mut self) {
        self.batches = Vec::new();
    }
}

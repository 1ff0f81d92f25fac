//! This broker's replication throttles: which replicas they apply to, and how many bytes are left.

use std::sync::{Mutex, MutexGuard, PoisonError};

use milena_config::throttle::Throttle as Side;
use milena_engine::replica::throttle::Throttle;
use milena_engine::types::BrokerId;

use super::Replicas;
use super::partition::Partition;

/// One throttle for what this broker serves as a leader, and one for what it fetches as a follower.
#[derive(Debug, Default)]
pub(crate) struct Throttles {
    leader: Mutex<Throttle>,
    follower: Mutex<Throttle>,
}

impl Replicas {
    /// The bytes that may be copied from `partition`'s leader to `follower` now. `None` if no throttle applies.
    ///
    /// An in-sync follower is never throttled, because producers wait for it.
    pub(crate) fn allowance(&self, side: Side, partition: &Partition, follower: BrokerId) -> Option<u64> {
        if !partition.is_throttled(side) || self.node.image().partition(&partition.topic, partition.index)?.isr.contains(&follower) {
            return None;
        }
        let rate = self.node.options.levels().replication_bytes_per_second(side)?;
        Some(self.throttles.of(side).allowance(self.node.monotonic(), rate))
    }
}

impl Throttles {
    pub(crate) fn charge(&self, side: Side, bytes: u64) {
        self.of(side).charge(bytes);
    }

    fn of(&self, side: Side) -> MutexGuard<'_, Throttle> {
        let throttle = match side {
            Side::Leader => &self.leader,
            Side::Follower => &self.follower,
        };
        throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

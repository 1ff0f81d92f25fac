//! This broker's replication throttles: which replicas they apply to, and how many bytes are left.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::ArcSwapOption;
use milena_config::throttle::Throttle as Side;
use milena_engine::journal::Key;
use milena_engine::metadata::Image;
use milena_engine::replica::throttle::Throttle;
use milena_engine::types::{BrokerId, PartitionIndex};
use milena_support::lock;

use super::Replicas;
use super::partition::Partition;

/// One throttle for what this broker serves as a leader, and one for what it fetches as a follower.
#[derive(Debug, Default)]
pub struct Throttles {
    leader: Mutex<Throttle>,
    follower: Mutex<Throttle>,
    balancing: ArcSwapOption<Balancing>,
}

/// The balancer's moves that this broker takes part in.
#[derive(Debug, Default)]
struct Balancing {
    partitions: BTreeSet<Key>,
    limit: u64,
    write_rate: u64,
}

impl Replicas {
    /// The bytes that may be copied from `partition`'s leader to `follower` now. `None` if no throttle applies.
    ///
    /// An in-sync follower is never throttled, because producers wait for it.
    pub fn allowance(&self, side: Side, partition: &Partition, follower: BrokerId) -> Option<u64> {
        let (key, balancing) = (Key { topic: partition.topic_id, partition: partition.index }, self.throttles.balancing.load());
        let balancing = balancing.as_ref().filter(|balancing| balancing.partitions.contains(&key));
        if !partition.is_throttled(side) && balancing.is_none() {
            return None;
        }
        let image = self.node.image();
        let published =
            image.partition(partition.name_in(&image), partition.index).filter(|published| !published.isr.contains(&follower))?;
        let of_operator = partition.is_throttled(side).then(|| self.node.options.levels().replication_bytes_per_second(side)).flatten();
        // Twice the write rate, so that a move still ends if that rate rises before the controller stores a new one.
        let of_balancer =
            balancing.filter(|_| published.adding.contains(&follower)).map(|it| it.limit.saturating_add(it.write_rate.saturating_mul(2)));
        let rate = of_operator.or(of_balancer)?;
        Some(self.throttles.of(side).allowance(self.node.monotonic(), rate))
    }
}

impl Throttles {
    /// Takes the balancer's moves from the metadata.
    pub(crate) fn follow(&self, image: &Image, me: BrokerId) {
        let mut balancing = Balancing::default();
        for owned in image.balancer_moves().iter().filter(|it| it.change.from.iter().chain(&it.change.to).any(|id| *id == me.get())) {
            let Some(topic) = image.topic(&owned.change.topic) else { continue };
            balancing.partitions.insert(Key { topic: topic.id, partition: PartitionIndex(owned.change.index) });
            (balancing.limit, balancing.write_rate) = (owned.limit, balancing.write_rate.saturating_add(owned.write_rate));
        }
        self.balancing.store((!balancing.partitions.is_empty()).then(|| Arc::new(balancing)));
    }

    pub fn charge(&self, side: Side, bytes: u64) {
        self.of(side).charge(bytes);
    }

    fn of(&self, side: Side) -> MutexGuard<'_, Throttle> {
        let throttle = match side {
            Side::Leader => &self.leader,
            Side::Follower => &self.follower,
        };
        lock(throttle)
    }
}

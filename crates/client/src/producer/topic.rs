//! The queues of one topic, and the choice of a partition for a record.

use std::sync::Arc;

use tokio::time::Instant;

use super::queue::Queue;
use super::{Partitioner, ProducerConfig};
use crate::cluster::Metadata;
use crate::{Error, TopicPartition};

#[derive(Debug)]
pub(super) struct Topic {
    /// By partition index. It never shrinks, so that batches for a deleted partition can still expire.
    pub(super) queues: Vec<Queue>,
    /// 0 until metadata has arrived.
    pub(super) partition_count: usize,
    /// The partitions that have a leader in the preferred rack, or else those that have a leader, or else all of them.
    available: Vec<usize>,
    /// Why the last metadata request did not describe the topic.
    pub(super) error: Option<Error>,
    pub(super) first_used: Instant,
    pub(super) last_used: Instant,
    /// The partition that takes records without a key, and how many bytes it has taken (KIP-794).
    sticky: Option<(usize, usize)>,
    round_robin: usize,
}

impl Topic {
    pub(super) fn new() -> Self {
        let last_used = Instant::now();
        Self {
            queues: Vec::new(),
            partition_count: 0,
            available: Vec::new(),
            error: None,
            first_used: last_used,
            last_used,
            sticky: None,
            round_robin: 0,
        }
    }

    pub(super) fn on_metadata(&mut self, name: &Arc<str>, metadata: &Metadata, config: &ProducerConfig) {
        let partitions = match metadata.topic(name) {
            Ok(topic) => &topic.partitions,
            Err(error) => return self.error = Some(error),
        };
        self.error = None;
        self.partition_count = partitions.len();
        for partition in (0..).take(partitions.len()).skip(self.queues.len()) {
            self.queues.push(Queue::new(TopicPartition { topic: name.clone(), partition }, config));
        }
        self.available = (0..partitions.len()).filter(|index| metadata.nodes.contains_key(&partitions[*index].leader)).collect();
        if let Some(rack) = config.preferred_rack() {
            let is_near = |index: &usize| metadata.nodes[&partitions[*index].leader].rack.as_deref() == Some(rack);
            if self.available.iter().any(is_near) {
                self.available.retain(is_near);
            }
        }
        if self.available.is_empty() {
            self.available.extend(0..partitions.len());
        }
        self.sticky.take_if(|(partition, _)| !self.available.contains(partition));
    }

    /// The partition for a record of `size` bytes. The topic must have metadata.
    pub(super) fn choose(&mut self, key: Option<&[u8]>, size: usize, config: &ProducerConfig) -> usize {
        if config.round_robin {
            return self.available[self.round_robin % self.available.len()];
        }
        if let Some(hash) = config.partitioner.unwrap_or(Partitioner::Murmur2Random).hash(key.filter(|_| !config.ignore_keys)) {
            return hash as usize % self.partition_count;
        }
        if let Some((partition, sent)) = self.sticky {
            // Moving on in the middle of a batch would leave it to linger half empty.
            let fits = self.queues[partition].open.as_ref().is_some_and(|open| open.size() + size <= config.batch_size);
            let has_batch = self.queues[partition].open.is_some();
            if sent == 0 || (fits && sent < 2 * config.batch_size) || (!has_batch && sent + size <= config.batch_size) {
                return partition;
            }
        }
        self.sticky.insert((self.pick(config), 0)).0
    }

    /// The sticky partition, if it has taken records.
    pub(super) fn sticky_partition(&self) -> Option<usize> {
        self.sticky.filter(|(_, sent)| *sent > 0).map(|(partition, _)| partition)
    }

    /// Records that `bytes` were added to `partition`.
    pub(super) fn on_append(&mut self, partition: usize, bytes: usize) {
        self.round_robin = self.round_robin.wrapping_add(1);
        if let Some((sticky, sent)) = &mut self.sticky
            && *sticky == partition
        {
            *sent = sent.saturating_add(bytes);
        }
    }

    /// A random partition. With adaptive partitioning, one with a shorter queue is more likely.
    fn pick(&self, config: &ProducerConfig) -> usize {
        let backlog = |partition: &usize| if config.adaptive_partitioning { self.queues[*partition].backlog() } else { 0 };
        let longest = self.available.iter().map(backlog).max().unwrap_or(0);
        let weight = |partition: &usize| longest + 1 - backlog(partition);
        let mut remaining = fastrand::usize(..self.available.iter().map(weight).sum::<usize>());
        let chosen =
            self.available.iter().find(|partition| remaining.checked_sub(weight(partition)).map(|rest| remaining = rest).is_none());
        *chosen.expect("the draw is below the sum of the weights")
    }
}

//! The partitions that a live seek withholds from a group's members. A hold is soft state, and lapses unless its seek renews it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::consumer::member::Assignment;
use super::timers::{Armed, Timer};
use super::turn::Turn;
use super::{SeekPartition, TopicName};
use crate::types::{Monotonic, PartitionIndex, TopicId};

/// How long a hold outlasts the last request of its seek.
pub(super) const LEASE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub(super) struct Hold {
    pub(super) seek: u64,
    topics: BTreeMap<TopicName, TopicId>,
    partitions: Assignment,
    lease: Armed,
}

impl Hold {
    pub(super) fn new(seek: u64, partitions: Vec<SeekPartition>) -> Self {
        let mut hold = Self { seek, topics: BTreeMap::new(), partitions: Assignment::new(), lease: None };
        for SeekPartition { topic, topic_id, partition } in partitions {
            hold.topics.insert(topic, topic_id);
            hold.partitions.entry(topic_id).or_default().insert(partition);
        }
        hold
    }

    pub(super) fn has(&self, topic: TopicId, partition: PartitionIndex) -> bool {
        self.partitions.get(&topic).is_some_and(|partitions| partitions.contains(&partition))
    }

    pub(super) fn has_named(&self, topic: &str, partition: i32) -> bool {
        self.topics.get(topic).is_some_and(|id| self.has(*id, PartitionIndex(partition)))
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.topics.keys()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = SeekPartition> {
        self.topics.iter().flat_map(|(topic, id)| {
            let indexes = self.partitions.get(id).into_iter().flatten();
            indexes.map(|index| SeekPartition { topic: topic.clone(), topic_id: *id, partition: *index })
        })
    }

    pub(super) fn renew(&mut self, turn: &mut Turn<'_>) {
        turn.timers.arm(&mut self.lease, turn.now.monotonic + LEASE, Timer::Seek(turn.id.clone()));
    }

    pub(super) fn has_lapsed(&self, now: Monotonic) -> bool {
        self.lease.is_none_or(|at| at <= now)
    }

    pub(super) fn end(mut self, turn: &mut Turn<'_>) {
        turn.timers.disarm(&mut self.lease, Timer::Seek(turn.id.clone()));
    }
}

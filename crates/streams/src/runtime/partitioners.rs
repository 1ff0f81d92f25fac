//! Stops at two inputs that meet without a repartition, as in a join, if their producers use different partitioners.
//!
//! A custom partitioner can place a key anywhere, so one key proves nothing. An input has a known partitioner once so many distinct keys
//! in a row have matched it that chance is ruled out.

use std::collections::BTreeMap;
use std::sync::Mutex;

use milena_protocol::hash::{murmur2, partition_of_key};
use milena_support::lock;

use super::Instance;
use super::topics::reset_command;
use crate::topology::TopicId;
use crate::{Error, ErrorKind, Result};

/// The odds against a match by chance that an input's first keys must reach.
const FIRST_ODDS: u128 = 1 << 20;
/// The same after a key has contradicted them. A custom partitioner gets a new attempt every few keys.
const LATER_ODDS: u128 = 1 << 64;
/// How many keys of a fetch are checked.
const MAX_KEYS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Partitioner {
    Murmur2,
    Crc32,
    Fnv1a,
}

/// What the tasks of an instance have seen, by input.
#[derive(Default)]
pub(super) struct Partitioners(Mutex<BTreeMap<TopicId, Streak>>);

/// The latest keys of an input that one partitioner explains.
struct Streak {
    candidates: Vec<Partitioner>,
    /// The hashes of the distinct keys, until there are enough.
    keys: Vec<i32>,
    odds: u128,
    needed_odds: u128,
}

/// For one partition of an input.
pub(super) struct Comparison {
    topic: TopicId,
    partition: i32,
    others: Vec<TopicId>,
}

impl Partitioner {
    const ALL: [Self; 3] = [Self::Murmur2, Self::Crc32, Self::Fnv1a];

    fn partition(self, key: &[u8], partitions: i32) -> i32 {
        let fnv1a = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        let hash = match self {
            Self::Murmur2 => return partition_of_key(key, partitions),
            Self::Crc32 => crc32fast::hash(key),
            Self::Fnv1a => key.iter().fold(0x811c_9dc5, fnv1a).cast_signed().unsigned_abs(),
        };
        (hash % partitions.cast_unsigned()).cast_signed()
    }

    fn description(self) -> &'static str {
        match self {
            Self::Murmur2 => "murmur2 (Java's default)",
            Self::Crc32 => "CRC-32 (librdkafka's default)",
            Self::Fnv1a => "FNV-1a (Sarama's default)",
        }
    }
}

impl Streak {
    fn new() -> Self {
        Self { candidates: Partitioner::ALL.to_vec(), keys: Vec::new(), odds: 1, needed_odds: FIRST_ODDS }
    }

    fn add(&mut self, key: &[u8], partition: i32, partitions: i32) {
        self.candidates.retain(|candidate| candidate.partition(key, partitions) == partition);
        if self.candidates.is_empty() {
            self.candidates.extend(Partitioner::ALL);
            self.keys.clear();
            self.odds = 1;
            self.needed_odds = LATER_ODDS;
        } else if !self.is_conclusive() && !self.keys.contains(&murmur2(key)) {
            self.keys.push(murmur2(key));
            self.odds *= u128::from(partitions.cast_unsigned());
        }
    }

    fn is_conclusive(&self) -> bool {
        self.odds >= self.needed_odds
    }

    fn contradicts(&self, other: &Self) -> bool {
        self.is_conclusive() && other.is_conclusive() && !self.candidates.iter().any(|candidate| other.candidates.contains(candidate))
    }
}

impl Comparison {
    /// `None` unless `topic` is an input with several partitions that is copartitioned with another input.
    pub(super) fn of(instance: &Instance, topic: TopicId, partition: i32) -> Option<Self> {
        let environment = &instance.environment;
        let is_checked =
            |topic: &TopicId| !environment.graph.is_internal(*topic) && !environment.config.abandons(&environment.topics[*topic]);
        let group = environment.graph.copartition_groups().into_iter().find(|group| group.contains(&topic))?;
        let others = Vec::from_iter(group.into_iter().filter(|other| *other != topic && is_checked(other)));
        (is_checked(&topic) && !others.is_empty() && instance.topics.counts[topic] > 1).then_some(Self { topic, partition, others })
    }

    /// Notes that the partition has `keys`, and fails if another input is then known to have another partitioner.
    pub(super) fn check<'a>(&self, instance: &Instance, keys: impl Iterator<Item = &'a [u8]>) -> Result<()> {
        let mut streaks = lock(&instance.partitioners.0);
        let own = streaks.entry(self.topic).or_insert_with(Streak::new);
        // librdkafka spreads empty keys.
        for key in keys.filter(|key| !key.is_empty()).take(MAX_KEYS) {
            own.add(key, self.partition, instance.topics.counts[self.topic]);
        }
        let contradicts = |other: &&TopicId| streaks.get(other).is_some_and(|streak| streak.contradicts(&streaks[&self.topic]));
        let Some(other) = self.others.iter().find(contradicts) else { return Ok(()) };
        let describe =
            |topic: &TopicId| format!("{} by {}", instance.environment.topics[*topic], streaks[topic].candidates[0].description());
        let message = format!(
            "producers have partitioned {} and {}, so a join or an aggregation of the two misses records. Add `repartition` after reading \
             each topic as a stream, and `to_table` for a table, and run {}. Or write both with the same partitioner, and name one in \
             StreamsConfig::abandon_topic or milena.abandon.topics to ignore the misplaced records",
            describe(&self.topic),
            describe(other),
            reset_command(&instance.environment)
        );
        Err(Error::new(ErrorKind::Topic, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_keys(streak: &mut Streak, numbers: std::ops::Range<u32>, place: impl Fn(&[u8]) -> i32) {
        for key in numbers.map(|number| format!("key-{number}")) {
            streak.add(key.as_bytes(), place(key.as_bytes()), 2);
        }
    }

    #[test]
    fn a_change_of_the_partitioner_is_noticed_and_a_custom_one_is_never_named() {
        let mut java = Streak::new();
        add_keys(&mut java, 0..20, |key| partition_of_key(key, 2));
        let mut other = Streak::new();
        for number in 0..10_000 {
            // Java's partitioner, with some keys that are pinned.
            add_keys(&mut other, number..number + 1, |key| if number % 7 == 0 { 0 } else { partition_of_key(key, 2) });
            assert!(!other.contradicts(&java), "key {number}");
        }
        add_keys(&mut other, 0..100, |key| Partitioner::Fnv1a.partition(key, 2));
        assert!(other.contradicts(&java));
    }
}

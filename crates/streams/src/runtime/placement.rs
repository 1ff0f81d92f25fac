//! Stops at the input records that must meet repartitioned ones, as in a join, but are not in the partition of their key.

use milena_client::ConsumerRecord;
use milena_protocol::hash::partition_of_key;

use crate::task::Environment;
use crate::topology::TopicId;
use crate::{Error, ErrorKind, Result};

/// For one partition of an input.
pub(super) struct Placement {
    partitions: i32,
    partitioning_length: fn(&[u8]) -> usize,
}

impl Placement {
    /// `None` unless `topic` is an input that is copartitioned with a repartition by key. `counts` are the partition counts by topic.
    pub(super) fn of(environment: &Environment, topic: TopicId, counts: &[i32]) -> Option<Self> {
        let graph = &environment.graph;
        if graph.is_internal(topic) || environment.config.abandons(&environment.topics[topic]) {
            return None;
        }
        let group = graph.copartition_groups().into_iter().find(|group| group.contains(&topic))?;
        let of_repartition =
            group.into_iter().filter(|other| graph.is_internal(*other)).find_map(|other| graph.topics[other].partitioning_length)?;
        let partitioning_length = if graph.topics[topic].has_key_codec { <[u8]>::len } else { of_repartition };
        Some(Self { partitions: counts[topic], partitioning_length })
    }

    /// Fails at the first misplaced record of `run`.
    pub(super) fn check(&self, run: &[ConsumerRecord]) -> Result<()> {
        let partition = run[0].topic_partition();
        for (offset, key) in run.iter().filter(|row| row.value().is_some()).filter_map(|row| Some((row.offset(), row.key()?))) {
            let expected = partition_of_key(key.get(..(self.partitioning_length)(key)).unwrap_or(key), self.partitions);
            if expected != partition.partition() {
                let message = format!(
                    "a repartition places this key in partition {expected}, so a join or an aggregation would miss the record. Add \
                     `repartition` after reading the topic as a stream, and `to_table` for a table, and reset the application. Or write \
                     the records with Java's partitioner (partitioner=murmur2_random in librdkafka), and name the topic in \
                     StreamsConfig::abandon_topic or milena.abandon.topics to ignore the misplaced ones"
                );
                return Err(Error::new(ErrorKind::Topic, message).at(partition, offset));
            }
        }
        Ok(())
    }
}

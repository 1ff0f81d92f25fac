//! Asks partition leaders for offsets: by time (ListOffsets) and by leader epoch (OffsetForLeaderEpoch).
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use milena_support::CollectByInsert;

use super::state::Position;
use super::{OffsetReset, Shared};
use crate::cluster::{Query, Target, Topics};
use crate::config::property::wire_millis;
use crate::topic_partition::{by_topic, check_topic_name};
use crate::{Error, ErrorKind, Result, TopicPartition, wall_clock_ms};

pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
const CONSUMER_REPLICA_ID: i32 = -1;

/// The first record at or after a given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimestampOffset {
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
}

/// What to ask one leader: for each partition, its leader epoch in the metadata and an argument.
pub(super) type Questions<T> = BTreeMap<TopicPartition, (i32, T)>;

/// A result for each partition of the questions.
pub(super) type Answers<T> = BTreeMap<TopicPartition, Result<T>>;

impl Shared {
    /// The offset for each partition and timestamp, or -1 if there is none. Retries until `default.api.timeout.ms`.
    pub(super) async fn list_offsets(&self, times: BTreeMap<TopicPartition, i64>) -> Result<BTreeMap<TopicPartition, TimestampOffset>> {
        let topics: BTreeSet<String> = times.keys().map(|partition| partition.topic().to_owned()).collect_by_insert();
        topics.iter().try_for_each(|topic| check_topic_name(topic))?;
        let query = Query::new(Topics::Named(topics.into_iter().collect()));
        let attempt = || async {
            let metadata = self.cluster.refresh(&query).await?;
            let mut by_leader: BTreeMap<i32, Questions<i64>> = BTreeMap::new();
            for (partition, time) in &times {
                let epoch = metadata.partition(partition)?.leader_epoch;
                by_leader.entry(metadata.leader(partition)?).or_default().insert(partition.clone(), (epoch, *time));
            }
            let mut found = BTreeMap::new();
            for (leader, questions) in by_leader {
                for (partition, answer) in self.list_offsets_at(leader, &questions).await {
                    found.insert(partition.clone(), answer.map_err(|error| error.about(&partition))?);
                }
            }
            Ok(found)
        };
        self.cluster.retry(self.cluster.deadline(), attempt).await
    }

    /// One attempt to find the offsets that reset policies stand for.
    pub(super) async fn reset_offsets(&self, leader: i32, questions: &Questions<OffsetReset>) -> Answers<Position> {
        // The end is read first, so that no record can slip in between finding none by time and falling back to the end.
        let ends = questions.iter().map(|(partition, (epoch, reset))| {
            (partition.clone(), (*epoch, if *reset == OffsetReset::Earliest { EARLIEST } else { LATEST }))
        });
        let mut answers = self.list_offsets_at(leader, &ends.collect_by_insert()).await;
        let by_time = questions.iter().filter_map(|(partition, (epoch, reset))| {
            let OffsetReset::ByDuration(age) = reset else { return None };
            Some((partition.clone(), (*epoch, wall_clock_ms().saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX)).max(0))))
        });
        let by_time: Questions<i64> = by_time.collect_by_insert();
        if !by_time.is_empty() {
            let found = self.list_offsets_at(leader, &by_time).await;
            answers.extend(found.into_iter().filter(|(_, answer)| !answer.as_ref().is_ok_and(|found| found.offset < 0)));
        }
        let position = |found: TimestampOffset| match found.offset {
            ..0 => Err(Error::new(ErrorKind::Protocol, "ListOffsets returned no offset")),
            offset => Ok(Position { offset, epoch: -1 }),
        };
        answers.into_iter().map(|(partition, answer)| (partition, answer.and_then(position))).collect_by_insert()
    }

    /// One attempt to find where the given epochs end in the leader's log (KIP-320). The offset is -1 if the leader cannot tell.
    pub(super) async fn epoch_ends(&self, leader: i32, questions: &Questions<i32>) -> Answers<Position> {
        let partitions = questions.iter().map(|(partition, &(current_leader_epoch, leader_epoch))| {
            (
                partition,
                OffsetForLeaderPartition { partition: partition.partition, current_leader_epoch, leader_epoch, ..Default::default() },
            )
        });
        let topics =
            by_topic(partitions).into_iter().map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions, ..Default::default() });
        let request = OffsetForLeaderEpochRequest { replica_id: CONSUMER_REPLICA_ID, topics: topics.collect(), ..Default::default() };
        let found = match self.cluster.attempt(&self.cluster.route(Target::Node(leader)), |_| Ok(request)).await {
            Ok(response) => Ok(response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |end| {
                    let position = Position { offset: end.end_offset, epoch: end.leader_epoch };
                    (TopicPartition::new(&topic.topic, end.partition), Error::check(end.error_code, None).map(|()| position))
                })
            })),
            Err(error) if error.kind() == ErrorKind::UnsupportedVersion => {
                return questions.keys().map(|partition| (partition.clone(), Ok(Position { offset: -1, epoch: -1 }))).collect_by_insert();
            }
            Err(error) => Err(error),
        };
        answer_all(questions, found.map(CollectByInsert::collect_by_insert))
    }

    pub(super) async fn list_offsets_at(&self, leader: i32, questions: &Questions<i64>) -> Answers<TimestampOffset> {
        let partitions = questions.iter().map(|(partition, &(current_leader_epoch, timestamp))| {
            (
                partition,
                ListOffsetsPartition { partition_index: partition.partition, current_leader_epoch, timestamp, ..Default::default() },
            )
        });
        let request = ListOffsetsRequest {
            replica_id: CONSUMER_REPLICA_ID,
            isolation_level: self.config.isolation_code(),
            topics: by_topic(partitions)
                .into_iter()
                .map(|(name, partitions)| ListOffsetsTopic { name, partitions, ..Default::default() })
                .collect(),
            timeout_ms: wire_millis(self.config.client.request_timeout),
            ..Default::default()
        };
        // A broker that has only version 1 has no transactions either.
        let build = |version| Ok(if version < 2 { ListOffsetsRequest { isolation_level: 0, ..request } } else { request });
        let response = self.cluster.attempt(&self.cluster.route(Target::Node(leader)), build).await;
        let found = response.map(|response| {
            response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |entry| {
                    let found = TimestampOffset { offset: entry.offset, timestamp: entry.timestamp };
                    (TopicPartition::new(&topic.name, entry.partition_index), Error::check(entry.error_code, None).map(|()| found))
                })
            })
        });
        answer_all(questions, found.map(CollectByInsert::collect_by_insert))
    }
}

/// Gives every question an answer, even if the request failed or the response omits it.
fn answer_all<Q, T>(questions: &Questions<Q>, mut found: Result<Answers<T>>) -> Answers<T> {
    let mut answer = |partition| match &mut found {
        Ok(found) => found.remove(partition).unwrap_or_else(|| Err(Error::new(ErrorKind::Protocol, "the response omits the partition"))),
        Err(error) => Err(error.clone()),
    };
    questions.keys().map(|partition| (partition.clone(), answer(partition))).collect_by_insert()
}

//! Calls that partition leaders serve: looking up offsets, deleting records and describing producers.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;

use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use milena_protocol::messages::describe_producers_response::{DescribeProducersResponse, ProducerState};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_support::CollectByInsert;

use super::routing::{by_topic, indexes_by_topic, missing};
use super::{Admin, Each, ItemResults};
use crate::{Error, ErrorKind, Result, TopicPartition};

/// Which offset of a partition to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetSpec {
    /// The high watermark.
    Latest,
    Earliest,
    /// The record with the largest timestamp.
    MaxTimestamp,
    EarliestLocal,
    LatestTiered,
    EarliestPendingUpload,
    /// The first record at or after this time, in milliseconds since the epoch.
    Timestamp(i64),
}

impl OffsetSpec {
    /// The timestamp field of a ListOffsets request in `version`.
    fn to_wire(self, version: i16) -> Result<i64> {
        let (timestamp, since) = match self {
            Self::Latest => (-1, 0),
            Self::Earliest => (-2, 0),
            Self::MaxTimestamp => (-3, 7),
            Self::EarliestLocal => (-4, 8),
            Self::LatestTiered => (-5, 9),
            Self::EarliestPendingUpload => (-6, 11),
            Self::Timestamp(ms @ 0..) => (ms, 0),
            Self::Timestamp(ms) => return Err(Error::new(ErrorKind::InvalidArgument, format!("timestamp {ms} is negative"))),
        };
        if version < since {
            return Err(Error::new(
                ErrorKind::UnsupportedVersion,
                format!("{self:?} needs ListOffsets version {since}; the broker has {version}"),
            ));
        }
        Ok(timestamp)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedOffset {
    pub offset: i64,
    pub timestamp: Option<i64>,
    pub leader_epoch: Option<i32>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActiveProducer {
    pub id: i64,
    pub epoch: i32,
    pub last_sequence: i32,
    pub last_timestamp: i64,
    /// The epoch of the coordinator that wrote its last transaction marker.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of its open transaction.
    pub transaction_start: Option<i64>,
}

impl Admin {
    /// Looks up one offset in each partition; `None` where no record matches.
    pub async fn list_offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<Each<TopicPartition, Option<ListedOffset>>> {
        let build = |led: &[TopicPartition], version| {
            let timestamp = spec.to_wire(version)?;
            let partition = |partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
            let topic = |(name, indexes): (String, Vec<i32>)| ListOffsetsTopic {
                name,
                partitions: indexes.into_iter().map(partition).collect(),
                ..Default::default()
            };
            let topics = indexes_by_topic(led).map(topic).collect();
            Ok(ListOffsetsRequest { replica_id: -1, topics, timeout_ms: self.broker_timeout_ms(), ..Default::default() })
        };
        self.call_leaders(distinct(partitions), build, |response| {
            let mut results = Each::new();
            for topic in response.topics {
                for it in topic.partitions {
                    let listed = (it.offset >= 0).then_some(ListedOffset {
                        offset: it.offset,
                        timestamp: (it.timestamp >= 0).then_some(it.timestamp),
                        leader_epoch: (it.leader_epoch >= 0).then_some(it.leader_epoch),
                    });
                    results.insert(
                        TopicPartition::new(topic.name.as_str(), it.partition_index),
                        Error::check(it.error_code, None).map(|()| listed),
                    );
                }
            }
            results
        })
        .await
    }

    /// Deletes the records before each offset (-1 is the high watermark) and returns the new low watermarks.
    pub async fn try_delete_records(&self, before: &BTreeMap<TopicPartition, i64>) -> Result<ItemResults<TopicPartition, i64>> {
        let build = |led: &[TopicPartition], _| {
            let partitions = led
                .iter()
                .map(|it| (it, DeleteRecordsPartition { partition_index: it.partition(), offset: before[it], ..Default::default() }));
            let topics = by_topic(partitions).map(|(name, partitions)| DeleteRecordsTopic { name, partitions, ..Default::default() });
            Ok(DeleteRecordsRequest { topics: topics.collect(), timeout_ms: self.broker_timeout_ms(), ..Default::default() })
        };
        self.call_leaders(before.keys().cloned().collect(), build, |response| {
            let mut results = Each::new();
            for topic in response.topics {
                for it in topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), it.partition_index);
                    results.insert(partition, Error::check(it.error_code, None).map(|()| it.low_watermark));
                }
            }
            results
        })
        .await
        .map(ItemResults)
    }

    /// The idempotent and transactional producers that each leader remembers.
    pub async fn describe_producers(&self, partitions: &[TopicPartition]) -> Result<Each<TopicPartition, Vec<ActiveProducer>>> {
        self.call_leaders(distinct(partitions), |led, _| Ok(producers_request(led)), producers_of).await
    }

    /// Like [`Admin::describe_producers`], for the replicas on `broker`, whether they lead or follow.
    pub async fn describe_producers_on(
        &self,
        broker: i32,
        partitions: &[TopicPartition],
    ) -> Result<Each<TopicPartition, Vec<ActiveProducer>>> {
        let partitions = distinct(partitions);
        let mut found = self.call(&self.node(broker).await?, producers_request(&partitions), |response| Ok(producers_of(response))).await?;
        Ok(partitions.iter().map(|it| (it.clone(), found.remove(it).unwrap_or_else(|| Err(missing(it))))).collect_by_insert())
    }
}

fn producers_request(partitions: &[TopicPartition]) -> DescribeProducersRequest {
    let topics =
        indexes_by_topic(partitions).map(|(name, partition_indexes)| TopicRequest { name, partition_indexes, ..Default::default() });
    DescribeProducersRequest { topics: topics.collect(), ..Default::default() }
}

fn producers_of(response: DescribeProducersResponse) -> Each<TopicPartition, Vec<ActiveProducer>> {
    let mut results = Each::new();
    for topic in response.topics {
        for it in topic.partitions {
            let producers =
                Error::check(it.error_code, it.error_message.as_deref()).map(|()| it.active_producers.iter().map(producer).collect());
            results.insert(TopicPartition::new(topic.name.as_str(), it.partition_index), producers);
        }
    }
    results
}

/// Brokers reject a partition that occurs twice in a request.
fn distinct(partitions: &[TopicPartition]) -> Vec<TopicPartition> {
    let mut partitions = partitions.to_vec();
    partitions.sort();
    partitions.dedup();
    partitions
}

fn producer(state: &ProducerState) -> ActiveProducer {
    ActiveProducer {
        id: state.producer_id,
        epoch: state.producer_epoch,
        last_sequence: state.last_sequence,
        last_timestamp: state.last_timestamp,
        coordinator_epoch: (state.coordinator_epoch >= 0).then_some(state.coordinator_epoch),
        transaction_start: (state.current_txn_start_offset >= 0).then_some(state.current_txn_start_offset),
    }
}

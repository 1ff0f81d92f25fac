//! Replica placement: reassignments, leader elections and log directories.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::enums::ElectionType;
use milena_protocol::extensions;
use milena_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use milena_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest};
use milena_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use milena_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::fetch_response::FetchResponse;
use milena_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;

use super::routing::{by_topic, check, indexes_by_topic, routed};
use super::{Admin, Each, ItemResults};
use crate::cluster::{Lane, Route, Target};
use crate::{Error, ErrorKind, Result, TopicPartition};

/// Whether a reassignment may change the number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationFactorChange {
    Allow,
    Reject,
}

/// A reassignment in progress. `replicas` includes those being added and removed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reassignment {
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LogDir {
    pub path: String,
    /// Set if the directory is offline.
    pub error: Option<Error>,
    /// The size of the file system.
    pub total_bytes: Option<i64>,
    pub usable_bytes: Option<i64>,
    pub cordoned: bool,
    /// Ordered by partition.
    pub replicas: Vec<ReplicaLog>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaLog {
    pub partition: TopicPartition,
    /// In bytes.
    pub size: i64,
    pub offset_lag: i64,
    /// Whether this is the destination of a move between log directories.
    pub future: bool,
}

impl Admin {
    /// Starts moving each partition to the given replicas. `None` cancels the partition's reassignment.
    pub async fn try_alter_reassignments(
        &self,
        targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
        factor_change: ReplicationFactorChange,
    ) -> Result<ItemResults<TopicPartition, ()>> {
        let partitions = targets.iter().map(|(it, replicas)| {
            (it, ReassignablePartition { partition_index: it.partition(), replicas: replicas.clone(), ..Default::default() })
        });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.broker_timeout_ms(),
            allow_replication_factor_change: factor_change == ReplicationFactorChange::Allow,
            topics: by_topic(partitions).map(|(name, partitions)| ReassignableTopic { name, partitions, ..Default::default() }).collect(),
            ..Default::default()
        };
        self.call(&Target::Controller, request, |response| {
            check(response.error_code, response.error_message.as_deref())?;
            let mut results = Each::new();
            for topic in response.responses {
                let partition = |index| TopicPartition::new(topic.name.as_str(), index);
                results.extend(
                    topic.partitions.iter().map(|it| (partition(it.partition_index), check(it.error_code, it.error_message.as_deref()))),
                );
            }
            routed(results)
        })
        .await
        .map(ItemResults)
    }

    pub async fn list_reassignments(&self) -> Result<BTreeMap<TopicPartition, Reassignment>> {
        let request = ListPartitionReassignmentsRequest { timeout_ms: self.broker_timeout_ms(), ..Default::default() };
        self.call(&Target::Controller, request, |response| {
            check(response.error_code, response.error_message.as_deref())?;
            let mut reassignments = BTreeMap::new();
            for topic in response.topics {
                for it in topic.partitions {
                    let reassignment = Reassignment { replicas: it.replicas, adding: it.adding_replicas, removing: it.removing_replicas };
                    reassignments.insert(TopicPartition::new(topic.name.as_str(), it.partition_index), reassignment);
                }
            }
            Ok(reassignments)
        })
        .await
    }

    /// Elects leaders for `partitions`, or for all that need one. A named partition that needs none has `ELECTION_NOT_NEEDED`.
    pub async fn try_elect_leaders(
        &self,
        election: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<ItemResults<TopicPartition, ()>> {
        let topic = |(topic, partitions)| TopicPartitions { topic, partitions, ..Default::default() };
        let request = ElectLeadersRequest {
            election_type: election.to_wire(),
            topic_partitions: partitions.map(|partitions| indexes_by_topic(partitions).map(topic).collect()),
            timeout_ms: self.broker_timeout_ms(),
            ..Default::default()
        };
        self.call(&Target::Controller, request, |response| {
            check(response.error_code, None)?;
            let mut results = Each::new();
            for topic in response.replica_election_results {
                let partition = |index| TopicPartition::new(topic.topic.as_str(), index);
                results.extend(
                    topic.partition_result.iter().map(|it| (partition(it.partition_id), check(it.error_code, it.error_message.as_deref()))),
                );
            }
            routed(results)
        })
        .await
        .map(ItemResults)
    }

    /// The log directories of a broker, ordered by path.
    pub async fn describe_log_dirs(&self, broker: i32) -> Result<Vec<LogDir>> {
        let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
        let response = self.call(&self.node(broker).await?, request, Ok).await?;
        check(response.error_code, None)?;
        let mut directories: Vec<LogDir> = response.results.into_iter().map(log_dir).collect();
        directories.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(directories)
    }

    /// Sends `body` in the tagged field of DescribeLogDirs that Milena reserves, and returns that field of the response.
    #[doc(hidden)]
    pub async fn call_storage_extension(&self, broker: i32, body: Vec<u8>) -> Result<Option<bytes::Bytes>> {
        let unknown_tagged_fields = vec![extensions::STORAGE.with(body)];
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()), unknown_tagged_fields };
        let response = self.call(&self.node(broker).await?, request, Ok).await?;
        check(response.error_code, None)?;
        Ok(extensions::STORAGE.find(&response.unknown_tagged_fields).cloned())
    }

    /// Sends `body` to a broker in the tagged field of an empty CreateTopics request, which needs no permission on the cluster. Returns
    /// that field of the response, or `None` from a broker that ignores it.
    #[doc(hidden)]
    pub async fn call_topics_extension(&self, broker: Option<i32>, body: Vec<u8>) -> Result<Option<bytes::Bytes>> {
        let unknown_tagged_fields = vec![extensions::TOPICS.with(body)];
        let request = milena_protocol::messages::create_topics_request::CreateTopicsRequest { unknown_tagged_fields, ..Default::default() };
        let target = match broker {
            Some(broker) => self.node(broker).await?,
            None => Target::Any,
        };
        let response = self.call(&target, request, Ok).await?;
        Ok(extensions::TOPICS.find(&response.unknown_tagged_fields).cloned())
    }

    /// Makes one attempt to send `request` to `broker`, in `max_version` at most.
    #[doc(hidden)]
    pub async fn fetch_once(&self, broker: i32, request: FetchRequest, max_version: i16) -> Result<FetchResponse> {
        let route = Route { lane: Lane::Data, max_version, ..self.cluster.route(self.node(broker).await?) };
        self.cluster.attempt(&route, |_| Ok(request)).await
    }

    /// Like [`Admin::call_storage_extension`], but makes one attempt of at most `limit` at `address`, whether or not metadata lists it.
    /// A broker that ignores the tagged field returns its log directories instead.
    #[doc(hidden)]
    pub async fn probe_storage_extension(
        &self,
        address: &str,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<(Option<bytes::Bytes>, Vec<LogDir>)> {
        let unknown_tagged_fields = vec![extensions::STORAGE.with(body)];
        let request = DescribeLogDirsRequest { topics: None, unknown_tagged_fields };
        // A request that waits for the controller may be blocking the general connection.
        let route = Route { lane: Lane::Data, timeout: limit, ..self.cluster.route(Target::Address(address.to_owned())) };
        let late = |_| Error::new(ErrorKind::Timeout, format!("no response within {} ms", limit.as_millis()));
        let response = tokio::time::timeout(limit, self.cluster.attempt(&route, |_| Ok(request))).await.map_err(late)??;
        check(response.error_code, None)?;
        let extension = extensions::STORAGE.find(&response.unknown_tagged_fields).cloned();
        Ok((extension, response.results.into_iter().map(log_dir).collect()))
    }

    /// Starts moving a broker's replicas to the given log directories, which are absolute paths.
    pub async fn try_alter_replica_log_dirs(
        &self,
        broker: i32,
        moves: &BTreeMap<TopicPartition, String>,
    ) -> Result<ItemResults<TopicPartition, ()>> {
        let mut by_path: BTreeMap<&String, Vec<&TopicPartition>> = BTreeMap::new();
        moves.iter().for_each(|(partition, path)| by_path.entry(path).or_default().push(partition));
        let dirs = by_path.into_iter().map(|(path, partitions)| {
            let topics =
                indexes_by_topic(partitions).map(|(name, partitions)| AlterReplicaLogDirTopic { name, partitions, ..Default::default() });
            AlterReplicaLogDir { path: path.clone(), topics: topics.collect(), ..Default::default() }
        });
        let request = AlterReplicaLogDirsRequest { dirs: dirs.collect(), ..Default::default() };
        let mut results = Each::new();
        for topic in self.call(&self.node(broker).await?, request, Ok).await?.results {
            let partition = |index| TopicPartition::new(topic.topic_name.as_str(), index);
            results.extend(topic.partitions.iter().map(|it| (partition(it.partition_index), check(it.error_code, None))));
        }
        Ok(ItemResults(results))
    }
}

fn log_dir(result: DescribeLogDirsResult) -> LogDir {
    let mut replicas = Vec::new();
    for topic in result.topics {
        replicas.extend(topic.partitions.iter().map(|it| ReplicaLog {
            partition: TopicPartition::new(topic.name.as_str(), it.partition_index),
            size: it.partition_size,
            offset_lag: it.offset_lag,
            future: it.is_future_key,
        }));
    }
    replicas.sort_by(|a, b| a.partition.cmp(&b.partition));
    LogDir {
        path: result.log_dir,
        error: check(result.error_code, None).err(),
        total_bytes: (result.total_bytes >= 0).then_some(result.total_bytes),
        usable_bytes: (result.usable_bytes >= 0).then_some(result.usable_bytes),
        cordoned: result.is_cordoned,
        replicas,
    }
}

//! The cached view of the cluster, and the rules for merging responses into it.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_config::listener::join_address;
use milena_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;

use crate::{Error, ErrorKind, Result, TopicPartition};

/// A broker or controller.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    pub id: i32,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl Node {
    /// A port outside the valid range becomes 0, to which connecting fails.
    pub(crate) fn new(id: i32, host: String, port: i32, rack: Option<String>) -> Self {
        Self { id, host, port: port.try_into().unwrap_or(0), rack }
    }

    pub(crate) fn address(&self) -> String {
        join_address(&self.host, self.port)
    }
}

/// The topics that a metadata request covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Topics {
    None,
    All,
    Named(Vec<String>),
}

#[derive(Debug, Clone)]
pub(crate) struct Metadata {
    pub(crate) cluster_id: Option<String>,
    /// -1 if unknown.
    pub(crate) controller: i32,
    pub(crate) nodes: BTreeMap<i32, Node>,
    pub(crate) topics: BTreeMap<Arc<str>, Arc<TopicMetadata>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicMetadata {
    /// Zero if the broker has no topic IDs.
    pub(crate) id: Uuid,
    pub(crate) error: ErrorCode,
    pub(crate) internal: bool,
    /// By partition index.
    pub(crate) partitions: Vec<PartitionMetadata>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionMetadata {
    /// -1 if there is none.
    pub(crate) leader: i32,
    /// -1 if unknown.
    pub(crate) leader_epoch: i32,
    /// The replicas that are online.
    pub(crate) replicas: Vec<i32>,
}

impl Default for Metadata {
    fn default() -> Self {
        Self { cluster_id: None, controller: -1, nodes: BTreeMap::new(), topics: BTreeMap::new() }
    }
}

impl Metadata {
    pub(crate) fn topic(&self, name: &str) -> Result<&Arc<TopicMetadata>> {
        let code = match self.topics.get(name) {
            Some(topic) if topic.error != ErrorCode::None => topic.error,
            Some(topic) if !topic.partitions.is_empty() => return Ok(topic),
            _ => ErrorCode::UnknownTopicOrPartition,
        };
        Err(Error::from(code).context(format_args!("topic {name}")))
    }

    pub(crate) fn partition(&self, partition: &TopicPartition) -> Result<&PartitionMetadata> {
        let partitions = &self.topic(partition.topic())?.partitions;
        let found = usize::try_from(partition.partition).ok().and_then(|index| partitions.get(index));
        found.ok_or_else(|| Error::from(ErrorCode::UnknownTopicOrPartition).context(partition))
    }

    pub(crate) fn leader(&self, partition: &TopicPartition) -> Result<i32> {
        let leader = self.partition(partition)?.leader;
        if self.nodes.contains_key(&leader) { Ok(leader) } else { Err(Error::from(ErrorCode::LeaderNotAvailable).context(partition)) }
    }

    pub(crate) fn node(&self, id: i32) -> Result<&Node> {
        self.nodes.get(&id).ok_or_else(|| Error::new(ErrorKind::Connection, format!("node {id} is not among the cluster's live nodes")))
    }

    /// Applies a Metadata response. A broker that lags cannot move a partition back to an earlier leader (KIP-320).
    pub(super) fn merge(&mut self, response: MetadataResponse, requested: &Topics) {
        if self.cluster_id != response.cluster_id {
            self.topics.clear();
        }
        self.cluster_id = response.cluster_id;
        self.controller = response.controller_id;
        self.nodes = response
            .brokers
            .into_iter()
            .map(|node| (node.node_id, Node::new(node.node_id, node.host, node.port, node.rack)))
            .collect_by_insert();
        let mut received = BTreeMap::new();
        for mut topic in response.topics {
            let Some(name) = topic.name.take() else { continue };
            let merged = TopicMetadata::merge(topic, self.topics.get(name.as_str()).map(Arc::as_ref));
            received.insert(Arc::from(name), Arc::new(merged));
        }
        if *requested == Topics::All {
            self.topics = received;
        } else {
            self.topics.extend(received);
        }
    }

    /// Applies a leader hint from a Produce or Fetch response (KIP-951), and returns whether it was news.
    pub(super) fn apply_hint(&mut self, partition: &TopicPartition, leader: i32, leader_epoch: i32, endpoint: Option<Node>) -> bool {
        let Some(topic) = self.topics.get_mut(partition.topic()) else { return false };
        let index = usize::try_from(partition.partition).unwrap_or(usize::MAX);
        if topic.partitions.get(index).is_none_or(|known| known.leader_epoch >= leader_epoch) {
            return false;
        }
        self.nodes.extend(endpoint.map(|node| (node.id, node)));
        if !self.nodes.contains_key(&leader) {
            return false;
        }
        let known = &mut Arc::make_mut(topic).partitions[index];
        (known.leader, known.leader_epoch) = (leader, leader_epoch);
        true
    }
}

impl TopicMetadata {
    fn merge(response: MetadataResponseTopic, known: Option<&Self>) -> Self {
        // Epochs restart when a topic is recreated, and only topic IDs can tell that from a stale response.
        let known = known.filter(|known| known.id == response.topic_id && !known.id.is_zero());
        let mut partitions = known.map_or_else(Vec::new, |known| known.partitions.clone());
        let leaderless = PartitionMetadata { leader: -1, leader_epoch: -1, replicas: Vec::new() };
        partitions.resize(partitions.len().max(response.partitions.len()), leaderless);
        for mut partition in response.partitions {
            let slot = usize::try_from(partition.partition_index).ok().and_then(|index| partitions.get_mut(index));
            if let Some(slot) = slot.filter(|slot| partition.leader_epoch < 0 || slot.leader_epoch <= partition.leader_epoch) {
                partition.replica_nodes.retain(|replica| !partition.offline_replicas.contains(replica));
                *slot = PartitionMetadata {
                    leader: partition.leader_id,
                    leader_epoch: partition.leader_epoch,
                    replicas: partition.replica_nodes,
                };
            }
        }
        let error = ErrorCode::from_i16(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        Self { id: response.topic_id, error, internal: response.is_internal, partitions }
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponsePartition};

    use super::*;

    fn response(topic_id: u8, leader_id: i32, leader_epoch: i32) -> MetadataResponse {
        let partitions = vec![MetadataResponsePartition { leader_id, leader_epoch, ..Default::default() }];
        MetadataResponse {
            brokers: (1..=3).map(|node_id| MetadataResponseBroker { node_id, ..Default::default() }).collect(),
            topics: vec![MetadataResponseTopic {
                name: Some("t".into()),
                topic_id: Uuid([topic_id; 16]),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn a_stale_epoch_is_ignored_unless_the_topic_was_recreated() {
        let (mut metadata, partition) = (Metadata::default(), TopicPartition::new("t", 0));
        for (response, leader) in [(response(1, 1, 5), 1), (response(1, 2, 4), 1), (response(1, 3, 6), 3), (response(2, 2, 0), 2)] {
            metadata.merge(response, &Topics::All);
            assert_eq!(metadata.leader(&partition).unwrap(), leader);
        }
    }

    #[test]
    fn a_hint_needs_a_newer_epoch_and_a_known_address() {
        let (mut metadata, partition) = (Metadata::default(), TopicPartition::new("t", 0));
        metadata.merge(response(1, 1, 5), &Topics::All);
        assert!(!metadata.apply_hint(&partition, 2, 5, None));
        assert!(!metadata.apply_hint(&partition, 9, 6, None));
        assert!(metadata.apply_hint(&partition, 9, 6, Some(Node::new(9, "new".into(), 1, None))));
        assert_eq!(metadata.leader(&partition).unwrap(), 9);
    }
}

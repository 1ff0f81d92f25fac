//! DescribeQuorum (55): the voters and observers of the metadata log, and how far each has replicated it.
//!
//! Behaviour
//! - Only `__cluster_metadata`, partition 0, alone in the request, exists: anything else is answered UNKNOWN_TOPIC_OR_PARTITION for each
//!   partition asked for.
//! - A broker listener forwards the request to the leader. Another controller answers NOT_LEADER_OR_FOLLOWER for the partition.
//! - Voters have directory ids only in a dynamic quorum. A voter's last caught-up time is -1 while it lags.
//! - A node without a controller listener has no listeners.
//!
//! Versions
//! - 0: KIP-595. 1: when each voter last fetched and last had everything (KIP-836). 2: messages, directory ids, nodes (KIP-853).
//!
//! Source: KIP-595, KIP-836, KIP-853.

use std::time::Duration;

use milena_control::controller::Replica;
use milena_protocol::messages::describe_quorum_request::{self as asked, DescribeQuorumRequest};
use milena_protocol::messages::describe_quorum_response::{DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState, TopicData};
use milena_protocol::{ErrorCode, Uuid};

use super::quorum_leader::forward;
use crate::api::context::Context;

const METADATA_TOPIC: &str = "__cluster_metadata";

pub(super) async fn handle(context: &Context<'_>, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    // An empty message stands for none, as in Kafka.
    let response = DescribeQuorumResponse { error_message: Some(String::new()), ..DescribeQuorumResponse::default() };
    let alone = match request.topics.as_slice() {
        [topic] if topic.topic_name == METADATA_TOPIC => matches!(topic.partitions.as_slice(), [only] if only.partition_index == 0),
        _ => false,
    };
    if !alone {
        return DescribeQuorumResponse { topics: request.topics.into_iter().map(unknown_topic).collect(), ..response };
    }
    match forward(context, &request, context.node.config.connections.request_timeout, is_not_leader).await {
        Ok(Some(response)) => response,
        Ok(None) => {
            let (partition, nodes) = metadata_log(context);
            let topics = vec![TopicData { topic_name: METADATA_TOPIC.to_owned(), partitions: vec![partition], ..TopicData::default() }];
            DescribeQuorumResponse { topics, nodes: if context.version >= 2 { nodes } else { vec![] }, ..response }
        }
        Err((code, message)) => DescribeQuorumResponse { error_code: code.code(), error_message: Some(message), ..response },
    }
}

fn is_not_leader(response: &DescribeQuorumResponse) -> bool {
    response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|partition| partition.error_code == ErrorCode::NotLeaderOrFollower.code())
}

fn unknown_topic(topic: asked::TopicData) -> TopicData {
    let unknown = |index| refused(index, ErrorCode::UnknownTopicOrPartition, "only partition 0 of __cluster_metadata has a quorum");
    let partitions = topic.partitions.iter().map(|partition| unknown(partition.partition_index)).collect();
    TopicData { topic_name: topic.topic_name, partitions, ..TopicData::default() }
}

fn refused(partition_index: i32, error: ErrorCode, message: &str) -> PartitionData {
    PartitionData { partition_index, error_code: error.code(), error_message: Some(message.to_owned()), ..PartitionData::default() }
}

fn metadata_log(context: &Context<'_>) -> (PartitionData, Vec<Node>) {
    let cluster = &context.node.cluster;
    let Some(quorum) = cluster.controller.describe() else {
        return (refused(0, ErrorCode::NotLeaderOrFollower, "this node is not the leader of the metadata quorum"), vec![]);
    };
    let now = context.now().wall.get();
    let timestamp = |age: Option<Duration>| age.and_then(|age| i64::try_from(age.as_millis()).ok()).map_or(-1, |age| now - age);
    let state = |replica: &Replica| ReplicaState {
        replica_id: replica.id.get(),
        replica_directory_id: if context.version >= 2 { Uuid(replica.directory) } else { Uuid::default() },
        log_end_offset: replica.log_end.unwrap_or(-1),
        last_fetch_timestamp: timestamp(replica.since_contact),
        last_caught_up_timestamp: timestamp(replica.since_caught_up),
        ..ReplicaState::default()
    };
    let partition = PartitionData {
        leader_id: cluster.node.get(),
        leader_epoch: quorum.epoch,
        high_watermark: quorum.high_watermark,
        current_voters: quorum.voters.iter().map(state).collect(),
        observers: quorum.observers.iter().map(state).collect(),
        ..refused(0, ErrorCode::None, "")
    };
    (partition, quorum.voters.iter().map(|voter| node(context, voter)).collect())
}

fn node(context: &Context<'_>, voter: &Replica) -> Node {
    let listener = |name: &str, host: String, port| Listener { name: name.to_owned(), host, port, ..Listener::default() };
    let known = voter.endpoint.as_ref().map(|endpoint| listener(&endpoint.listener, endpoint.address.host.clone(), endpoint.address.port));
    // Only a sole voter that listens on every interface has no endpoint. It is where the client reached it.
    let here = || {
        Some(listener(
            &context.node.config.controller_listener()?.name,
            context.facts.local.ip().to_canonical().to_string(),
            context.node.config.controller_listener()?.port,
        ))
    };
    Node { node_id: voter.id.get(), listeners: known.or_else(here).into_iter().collect(), ..Node::default() }
}

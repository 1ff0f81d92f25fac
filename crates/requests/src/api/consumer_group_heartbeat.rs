//! ConsumerGroupHeartbeat (68): the one request of members of the consumer protocol (KIP-848).
//!
//! Behaviour
//! - Epoch 0 joins, -1 leaves, -2 leaves for a while (static members). What is null is as last said. The answer carries the assignment
//!   when it has changed, and to whoever joins or says everything.
//! - A member that waits for what others give up is asked to come again sooner than the group's interval, unless it is librdkafka's: one that
//!   subscribes, unsubscribes and subscribes at once while it is told to give something up joins with half a request, and takes the refusal
//!   for its end (2.12). Members that get their partitions early meet that where Kafka's have none yet.
//! - A malformed request INVALID_REQUEST, no such group GROUP_ID_NOT_FOUND, no such member or instance UNKNOWN_MEMBER_ID, another epoch
//!   than the member's FENCED_MEMBER_EPOCH, an instance in use UNRELEASED_INSTANCE_ID, a replaced one FENCED_INSTANCE_ID, a full group
//!   GROUP_MAX_SIZE_REACHED, an unknown assignor UNSUPPORTED_ASSIGNOR, a pattern that is none or too large INVALID_REGULAR_EXPRESSION.
//! - Where `group.version` is below 1, or `group.coordinator.rebalance.protocols` is without `consumer`: UNSUPPORTED_VERSION.
//! - Needs Read on the group and Describe on each topic that it names. A pattern matches only topics that the client may describe.
//!
//! Versions
//! - 0: the broker makes the id of a member that has none. 1: the member makes it (KIP-1082); a regular expression.
//!
//! Source: semantics rules 50, 107-112; observed 18, 20.

use std::collections::BTreeSet;

use milena_control::cluster::NodeContext;
use milena_engine::group::{Assignment, Beat, ConsumerHeartbeat, GroupId, InstanceId, MemberId, Reply, Request, TopicName};
use milena_engine::types::{PartitionIndex, TopicId, Waiter};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions as Owned};
use milena_protocol::messages::consumer_group_heartbeat_response as response;
use milena_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use milena_protocol::{ErrorCode, Uuid};

use super::access::{Operation, Resource};
use super::as_java::{hyphenated, java_address};
use super::fenced::StaticMember;
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
    let member_epoch = request.member_epoch;
    let member = StaticMember::of(&request.group_id, request.instance_id.as_deref());
    let beat = heartbeat(context, request).await.inspect_err(|refusal| member.log_if_fenced(context, refusal.error));
    match beat.map_err(|refusal| super::link_extension::for_moved_member(context, member_epoch, refusal)) {
        Ok(beat) => told(beat),
        Err(refusal) => ConsumerGroupHeartbeatResponse {
            error_code: refusal.error.code(),
            error_message: refusal.message,
            ..ConsumerGroupHeartbeatResponse::default()
        },
    }
}

/// Whether groups of the consumer protocol are served.
pub(super) fn is_served(node: &NodeContext) -> bool {
    let is_on = node.config.groups.rebalance_protocols.iter().any(|name| name == "consumer");
    is_on && node.image().feature_level("group.version") >= 1
}

async fn heartbeat(context: &Context<'_>, request: ConsumerGroupHeartbeatRequest) -> Result<Beat, Refusal> {
    let broker = context.broker;
    if !is_served(&broker.node) {
        return Err(Refusal::of(ErrorCode::UnsupportedVersion));
    }
    context.authorize(Operation::Read, Resource::group(&request.group_id))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        context.authorize(Operation::Describe, Resource::topic(topic))?;
    }
    super::link_extension::check_not_held(context, &request.group_id)?;
    let makes_id = context.version == 0 && request.member_epoch == 0 && request.member_id.is_empty();
    let member = if makes_id { hyphenated(broker.node.os.entropy.uuid()) } else { request.member_id };
    let shard = broker.coordinator.shard(&broker.node, &request.group_id)?;
    let ask = |waiter: Waiter| {
        let heartbeat = ConsumerHeartbeat {
            waiter,
            group: GroupId::from(request.group_id),
            member: MemberId::from(member),
            epoch: request.member_epoch,
            instance: request.instance_id.map(InstanceId::from),
            client_id: context.client_id().into_owned(),
            client_host: java_address(context.facts.peer.ip()),
            may_hurry: !context.facts.is_librdkafka(),
            rack: request.rack_id,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            topics: request.subscribed_topic_names.map(|names| names.into_iter().map(TopicName::from).collect()),
            regex: request.subscribed_topic_regex,
            assignor: request.server_assignor,
            owned: request.topic_partitions.map(owned),
        };
        match context.subject() {
            Some(subject) => Request::ConsumerHeartbeatAs(heartbeat, subject.clone()),
            None => Request::ConsumerHeartbeat(heartbeat),
        }
    };
    match shard.ask(&broker.replicas, ask).await? {
        Reply::ConsumerHeartbeat(result) => Ok(result?),
        other => unreachable!("unexpected reply to a heartbeat: {other:?}"),
    }
}

fn owned(topics: Vec<Owned>) -> Assignment {
    let mut owned = Assignment::new();
    for topic in topics {
        owned.entry(TopicId(topic.topic_id.0)).or_default().extend(topic.partitions.into_iter().map(PartitionIndex));
    }
    owned
}

fn told(beat: Beat) -> ConsumerGroupHeartbeatResponse {
    let topic = |(id, partitions): (TopicId, BTreeSet<PartitionIndex>)| response::TopicPartitions {
        topic_id: Uuid(id.0),
        partitions: partitions.into_iter().map(PartitionIndex::get).collect(),
        ..response::TopicPartitions::default()
    };
    let assignment = beat.assignment.map(|assignment| response::Assignment {
        topic_partitions: assignment.into_iter().map(topic).collect(),
        ..response::Assignment::default()
    });
    ConsumerGroupHeartbeatResponse {
        member_id: Some(beat.member.to_string()),
        member_epoch: beat.epoch,
        heartbeat_interval_ms: i32::try_from(beat.interval.as_millis()).unwrap_or(i32::MAX),
        assignment,
        ..ConsumerGroupHeartbeatResponse::default()
    }
}

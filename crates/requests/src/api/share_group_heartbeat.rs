//! ShareGroupHeartbeat (76): joins, stays in or leaves a share group (KIP-932).
//!
//! Behaviour
//! - Epoch 0 joins and -1 leaves. A null field is unchanged. The response has the assignment if the member may not know it.
//! - A heartbeat that finds partitions without state initializes them before it responds, so a new group is assigned at once. The first
//!   one creates `__share_group_state`.
//! - A malformed request: INVALID_REQUEST. No such group, or one of another type: GROUP_ID_NOT_FOUND. No such member: UNKNOWN_MEMBER_ID.
//!   A stale epoch: FENCED_MEMBER_EPOCH. A full group: GROUP_MAX_SIZE_REACHED. With `share.version` 0: UNSUPPORTED_VERSION.
//! - Needs Read on the group, and Describe on each topic that it names.

use std::collections::BTreeMap;

use milena_engine::group::share::{ShareHeartbeat, ShareOperation, ShareReply};
use milena_engine::group::{GroupId, TopicName};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::Uuid;
use milena_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use milena_protocol::messages::share_group_heartbeat_response::{Assignment, ShareGroupHeartbeatResponse, TopicPartitions};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::as_java::java_address;
use super::share_groups::{ask, perform, require_feature, to_wire};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
    let (member_id, member_epoch) = (Some(request.member_id.clone()), request.member_epoch);
    let result =
        heartbeat(context, request).await.map_err(|refusal| super::link_extension::for_moved_member(context, member_epoch, refusal));
    let (error_code, error_message) = to_wire(&result);
    let Ok(reply) = result else { return ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() } };
    let assignment = reply.assignment.map(|assignment| {
        let topics = assignment.into_iter().map(|(topic, indexes)| TopicPartitions {
            topic_id: Uuid(topic.0),
            partitions: indexes.into_iter().map(|index| index.get()).collect(),
            ..Default::default()
        });
        Assignment { topic_partitions: topics.collect(), ..Default::default() }
    });
    let heartbeat_interval_ms = i32::try_from(reply.interval.as_millis()).unwrap_or(i32::MAX);
    ShareGroupHeartbeatResponse { member_id, member_epoch: reply.member_epoch, heartbeat_interval_ms, assignment, ..Default::default() }
}

async fn heartbeat(context: &Context<'_>, request: ShareGroupHeartbeatRequest) -> Result<ShareReply, Refusal> {
    require_feature(context)?;
    context.authorize(Operation::Read, Resource::group(&request.group_id))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        context.authorize(Operation::Describe, Resource::topic(topic))?;
    }
    super::link_extension::check_not_held(context, &request.group_id)?;
    let group = GroupId::from(request.group_id);
    let heartbeat = ShareHeartbeat {
        member: request.member_id.into(),
        epoch: request.member_epoch,
        client_id: context.client_id().into_owned(),
        client_host: java_address(context.facts.peer.ip()),
        rack: request.rack_id,
        topics: request.subscribed_topic_names.map(|names| names.into_iter().map(TopicName::from).collect_by_insert()),
        is_repeated: false,
    };
    heartbeat.validate(&group)?;
    let first = ask(context, &group, ShareOperation::Heartbeat(heartbeat.clone())).await?;
    if first.work.is_empty() {
        return Ok(first);
    }
    // The next heartbeat tries the partitions again that fail now.
    Box::pin(perform(context, &group, first.work, &BTreeMap::new())).await?;
    let repeated = ShareHeartbeat { epoch: first.member_epoch, is_repeated: true, ..heartbeat };
    let second = ask(context, &group, ShareOperation::Heartbeat(repeated)).await?;
    Ok(ShareReply { assignment: second.assignment.or(first.assignment), ..second })
}

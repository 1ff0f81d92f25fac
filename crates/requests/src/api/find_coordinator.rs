//! FindCoordinator (10): which broker coordinates a group, a transactional ID or a share partition.
//!
//! Behaviour
//! - The first question about any group makes the topic `__consumer_offsets`, with offsets.topic.num.partitions partitions.
//!   The first about a transactional ID creates `__transaction_state`.
//! - The broker that is named can be asked: no answer tells of a partition whose groups are not here yet.
//! - While the group's partition has no leader: COORDINATOR_NOT_AVAILABLE.
//! - Each key is answered alone; the empty group id has a coordinator too (it holds offsets).
//! - The key of a share coordinator is `group:topic-id:partition`, and needs ClusterAction. The first creates `__share_group_state`.
//! - Other kinds of key, and malformed share keys: INVALID_REQUEST.
//!
//! Versions
//! - 1: kinds of keys. 3: flexible encoding. 4: many keys, one result each (KIP-699). 5: TRANSACTION_ABORTABLE. 6: share groups (KIP-932).
//!
//! Source: semantics rules 56, 96, 131; observed 16.

use milena_coordinator::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, partition_of};
use milena_engine::metadata::Image;
use milena_protocol::ErrorCode;
use milena_protocol::enums::AclResourceType;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};

use super::access::{Operation, Resource};
use super::create_topics;
use crate::api::context::Context;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(super) async fn handle(context: &Context<'_>, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let keys = if context.version < 4 { std::slice::from_ref(&request.key) } else { &request.coordinator_keys };
    let allows_any = |kind| keys.iter().any(|name| context.allows_silently(Operation::Describe, Resource { kind, name }));
    match request.key_type {
        GROUP if allows_any(AclResourceType::Group) => create_if_missing(context, OFFSETS_TOPIC).await,
        TRANSACTION if allows_any(AclResourceType::TransactionalId) => create_if_missing(context, TRANSACTIONS_TOPIC).await,
        SHARE if context.version >= 6 && context.allows_silently(Operation::ClusterAction, Resource::CLUSTER) => {
            create_if_missing(context, SHARE_STATE_TOPIC).await;
        }
        _ => {}
    }
    if context.version >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            coordinators.push(find(context, request.key_type, key).await);
        }
        return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
    }
    let found = find(context, request.key_type, request.key).await;
    FindCoordinatorResponse {
        error_code: found.error_code,
        // Kafka's words where there is no error.
        error_message: if found.error_code == 0 { Some("NONE".to_owned()) } else { found.error_message },
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

/// Creates a coordinator's topic. A failure is logged, and the topic stays missing.
pub(super) async fn create_if_missing(context: &Context<'_>, name: &str) {
    if context.node.image().topic(name).is_none() {
        for (topic, refusal) in create_topics::on_first_use(context, &[name]).await {
            // The request waits only briefly, and the creation goes on.
            if refusal.error == ErrorCode::RequestTimedOut {
                tracing::info!(topic, error = refusal.message, "topic_not_created");
            } else {
                tracing::warn!(topic, error = refusal.message, "topic_not_created");
            }
        }
    }
}

async fn find(context: &Context<'_>, kind: i8, key: String) -> Coordinator {
    let found = match kind {
        GROUP if !context.allows(Operation::Describe, Resource::group(&key)) => Err(ErrorCode::GroupAuthorizationFailed),
        TRANSACTION if !context.allows(Operation::Describe, Resource::transactional_id(&key)) => {
            Err(ErrorCode::TransactionalIdAuthorizationFailed)
        }
        GROUP => find_in(context, OFFSETS_TOPIC, &key).await,
        TRANSACTION => find_in(context, TRANSACTIONS_TOPIC, &key).await,
        SHARE if !context.allows(Operation::ClusterAction, Resource::CLUSTER) => Err(ErrorCode::ClusterAuthorizationFailed),
        SHARE if context.version >= 6 && is_share_key(&key) => find_in(context, SHARE_STATE_TOPIC, &key).await,
        _ => Err(ErrorCode::InvalidRequest),
    };
    match found {
        Ok(coordinator) => Coordinator { key, ..coordinator },
        Err(error) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: error.code(),
            error_message: Some(error.meaning().to_owned()),
            ..Coordinator::default()
        },
    }
}

fn is_share_key(key: &str) -> bool {
    let mut parts = key.rsplitn(3, ':');
    parts.next().is_some_and(|partition| partition.parse::<i32>().is_ok())
        && parts.next().is_some_and(|topic| topic.parse::<milena_protocol::Uuid>().is_ok())
        && parts.next().is_some_and(|group| !group.is_empty())
}

async fn find_in(context: &Context<'_>, topic: &str, key: &str) -> Result<Coordinator, ErrorCode> {
    let image = context.node.image();
    // Its shards come while the image is being published, and who is sent here asks at once.
    context.node.cluster.published.reached(image.offset()).await;
    leader(context, &image, topic, key).ok_or(ErrorCode::CoordinatorNotAvailable)
}

fn leader(context: &Context<'_>, image: &Image, topic: &str, key: &str) -> Option<Coordinator> {
    let topic = image.topic(topic)?;
    let index = partition_of(topic, key);
    let leader = context.replicas.leader_for_clients(topic, index, topic.partitions.get(&index)?)?;
    let (host, port) = context.node.cluster.endpoint_of(image.broker(leader)?, &context.facts.listener, context.facts.local.ip())?;
    let error_message = Some(String::new());
    Some(Coordinator { node_id: leader.get(), host, port: i32::from(port), error_message, ..Coordinator::default() })
}

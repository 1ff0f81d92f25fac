//! ShareAcknowledge (79): accepts, releases or rejects records, or renews their locks, without fetching.
//!
//! Behaviour
//! - It continues a share session or, with epoch -1, closes it and releases the member's other records. Epoch 0: INVALID_SHARE_SESSION_EPOCH.
//! - The acknowledgements of a partition succeed or fail together. INVALID_RECORD_STATE unless the member holds every lock.
//! - The response waits for the share coordinator. After REQUEST_TIMED_OUT or NOT_LEADER_OR_FOLLOWER the outcome is unknown.
//!
//! Versions
//! - 2: renewals and the lock timeout (KIP-1222).

use std::collections::BTreeMap;

use milena_coordinator::queues::sessions::{CLOSING_EPOCH, OPENING_EPOCH, PARTITIONS_MAX};
use milena_coordinator::queues::share_config;
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use milena_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};
use milena_protocol::{ErrorCode, Uuid};

use super::share_acknowledgements::{Batch, acknowledge, leader_hint, lock_timeout_ms, session_id, too_many_partitions};
use super::share_groups::to_wire;
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
    let result = serve(context, &request).await;
    let (error_code, error_message) = to_wire(&result);
    ShareAcknowledgeResponse { error_code, error_message, ..result.unwrap_or_default() }
}

async fn serve(context: &Context<'_>, request: &ShareAcknowledgeRequest) -> Result<ShareAcknowledgeResponse, Refusal> {
    let broker = context.broker;
    let epoch = request.share_session_epoch;
    let id = session_id(context, request.group_id.as_deref(), request.member_id.as_deref())?;
    if epoch == OPENING_EPOCH {
        return Err(Refusal::of(ErrorCode::InvalidShareSessionEpoch));
    }
    let mut batches: BTreeMap<_, Vec<Batch<'_>>> = BTreeMap::new();
    for (topic, partition) in request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition))) {
        let of_partition = partition.acknowledgement_batches.iter().map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
        batches.entry((TopicId(topic.topic_id.0), PartitionIndex(partition.partition_index))).or_default().extend(of_partition);
        if batches.len() > PARTITIONS_MAX {
            return Err(too_many_partitions());
        }
    }
    let session = broker.coordinator.queues.sessions.enter(&broker.node, context.facts.connection(), &id, epoch).map_err(Refusal::of)?;
    let named: Vec<_> = batches.keys().copied().collect();
    let acknowledged = acknowledge(context, &id, request.is_renew_ack, batches).await;
    if epoch == CLOSING_EPOCH {
        session.release(&broker.node, &id.member);
    } else {
        // The window measures the time until now, and the next fetch may come much later.
        session.standing(broker.node.monotonic(), &id.member);
    }
    let acquisition_lock_timeout_ms = lock_timeout_ms(&share_config(context.node, &id.group));
    let mut response = ShareAcknowledgeResponse { acquisition_lock_timeout_ms, ..Default::default() };
    for of_topic in named.chunk_by(|a, b| a.0 == b.0) {
        let mut topic = ShareAcknowledgeTopicResponse { topic_id: Uuid(of_topic[0].0.0), ..Default::default() };
        for partition in of_topic {
            let (error_code, error_message) = acknowledged.get(partition).map_or((0, None), to_wire);
            let mut data = PartitionData { partition_index: partition.1.get(), error_code, error_message, ..Default::default() };
            if let Some(hint) = leader_hint(context, *partition, &[error_code]) {
                data.current_leader = LeaderIdAndEpoch { leader_id: hint.leader, leader_epoch: hint.epoch, ..Default::default() };
                response.node_endpoints.retain(|known| known.node_id != hint.leader);
                let (node_id, host, port, rack) = (hint.leader, hint.host, hint.port, hint.rack);
                response.node_endpoints.push(NodeEndpoint { node_id, host, port, rack, ..Default::default() });
            } else if error_code != 0 {
                data.current_leader = LeaderIdAndEpoch { leader_id: -1, leader_epoch: -1, ..Default::default() };
            }
            topic.partitions.push(data);
        }
        response.responses.push(topic);
    }
    Ok(response)
}

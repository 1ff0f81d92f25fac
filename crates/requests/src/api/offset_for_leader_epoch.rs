//! OffsetForLeaderEpoch (23): where the records of a leader epoch end, by which readers find out whether their history parted from ours.
//!
//! Behaviour
//! - Answers the largest known epoch that is not above the asked one, and where the next one begins; for the latest, the log end.
//! - An epoch later than any known, or nothing known: -1 and -1, without an error.
//! - On a linked partition, the latest and later epochs end at the largest offset, because a consumer may be ahead of the copy.
//! - The client's current leader epoch is held against ours: older FENCED_LEADER_EPOCH, newer UNKNOWN_LEADER_EPOCH.
//! - Needs Describe on each topic, or ClusterAction.
//! - With ClusterAction, a tagged field carries the requests of other replicas (`peer_extension`), of a link's driver
//!   (`link_extension`) or of a share group's coordinators (`coordinator/queues/calls`).
//!
//! Versions
//! - 2: current leader epoch (KIP-320). 3: replica id; -2, its default, is a tool. 4: flexible.
//!
//! Source: KIP-101, KIP-279, KIP-320; semantics rules 31, 89; observed 15.

use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex};
use milena_link::nodes::request_in;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::extensions;
use milena_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderEpochRequest, OffsetForLeaderPartition};
use milena_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use milena_storage::replica::partition::table::HostedTopic;
use milena_storage::replica::peers::PeerResponse;

use super::access::{Operation, Resource};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    let mut response = OffsetForLeaderEpochResponse::default();
    let is_node = context.allows_silently(Operation::ClusterAction, Resource::CLUSTER);
    if let Some(body) = extensions::PEER_REQUEST.find(&request.unknown_tagged_fields).filter(|_| is_node) {
        let served = Box::pin(super::peer_extension::handle(&context.broker.maintenance, body)).await;
        response.unknown_tagged_fields = served.map(PeerResponse::into_fields).unwrap_or_default();
    }
    if let Some(body) = request_in(&request.unknown_tagged_fields).filter(|_| is_node) {
        response.unknown_tagged_fields =
            vec![extensions::PEER_RESPONSE.with(Box::pin(super::link_extension::serve_encoded(context.broker, body)).await)];
    }
    if let Some(body) = extensions::QUEUE_REQUEST.find(&request.unknown_tagged_fields).filter(|_| is_node) {
        let served = Box::pin(context.broker.coordinator.serve_queue_request(&context.broker.replicas, body)).await;
        response.unknown_tagged_fields = served.map(|body| extensions::PEER_RESPONSE.with(body)).into_iter().collect();
    }
    for topic in request.topics {
        let allowed = if is_node { Ok(()) } else { context.authorize(Operation::Describe, Resource::topic(&topic.topic)) };
        let mut answer = OffsetForLeaderTopicResult::default();
        for asked in &topic.partitions {
            let mut told = EpochEndOffset { partition: asked.partition, ..EpochEndOffset::default() };
            match allowed.clone().and_then(|()| find(context, &topic.topic, asked)) {
                Ok(found) => {
                    let (epoch, end) = found.unwrap_or((LeaderEpoch::NONE, Offset::NONE));
                    told.leader_epoch = epoch.get();
                    told.end_offset = end.get();
                }
                Err(refusal) => told.error_code = refusal.error.code(),
            }
            answer.partitions.push(told);
        }
        answer.topic = topic.topic;
        response.topics.push(answer);
    }
    response
}

/// As in Kafka, a follower refuses a wrong leader epoch before it says that it does not lead.
pub(super) fn check_epoch_first(topic: &HostedTopic, index: PartitionIndex, current_leader_epoch: i32) -> Result<(), Refusal> {
    let followed = topic.find(index).ok().filter(|partition| !partition.is_leader());
    followed.and_then(|partition| partition.view().ok()).map_or(Ok(()), |view| Ok(view.check_epoch(current_leader_epoch)?))
}

fn find(context: &Context<'_>, topic: &str, asked: &OffsetForLeaderPartition) -> Result<Option<(LeaderEpoch, Offset)>, Refusal> {
    let hosted = context.replicas.partitions.hosted();
    let topic = hosted.by_name(topic).ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?;
    check_epoch_first(topic, PartitionIndex(asked.partition), asked.current_leader_epoch)?;
    let partition = topic.led(PartitionIndex(asked.partition))?;
    let (epoch, follows_source) = (LeaderEpoch(asked.leader_epoch), partition.follows_source());
    let (view, found, latest) = partition.look(|log, view| (view, log.end_offset_for(epoch), log.epochs().latest()))?;
    view.check_epoch(asked.current_leader_epoch)?;
    let is_open = follows_source && epoch >= latest.map_or(LeaderEpoch(0), |latest| latest.epoch);
    Ok(if is_open { Some((epoch, Offset(i64::MAX))) } else { found })
}

//! WriteTxnMarkers (27): appends the markers that end transactions. Sent by coordinators, and by an administrator to abort a hanging one.
//!
//! Behaviour
//! - Each partition succeeds or fails alone, and succeeds once its marker is committed. Results are in the order of the request.
//! - A producer epoch below the partition's: INVALID_PRODUCER_EPOCH. A coordinator epoch below it: TRANSACTION_COORDINATOR_FENCED.
//! - A repeated marker is appended again and ends nothing.
//! - A negative producer ID or epoch: INVALID_REQUEST.
//! - Needs ClusterAction, or Alter on the cluster.
//!
//! Versions
//! - 1: flexible encoding. 2: the transaction version; from 2, a marker ends only a transaction of a lower epoch (KIP-1228).
//!
//! Source: KIP-98, KIP-664; semantics rules 62, 129.

use milena_coordinator::markers::{AppendedMarker, Marker, wait_for_markers};
use milena_engine::transaction::{Identity, Outcome, Protocol};
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::extensions;
use milena_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WriteTxnMarkersRequest};
use milena_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult, WriteTxnMarkersResponse,
};
use milena_storage::replica::partition::turn::Turns;

use super::access::{Operation, Resource};
use crate::api::context::{Broker, Context};

/// Markers that are appended before they are waited for. Bounds the memory of a request that names a partition many times.
const APPENDS_MAX: usize = 4096;

/// A marker and one of its partitions.
type Target<'a> = (&'a WritableTxnMarker, (&'a str, Option<TopicId>, PartitionIndex));

pub(super) async fn handle(context: &Context<'_>, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    if !context.allows_silently(Operation::Alter, Resource::CLUSTER) && !context.allows(Operation::ClusterAction, Resource::CLUSTER) {
        return refused(request, ErrorCode::ClusterAuthorizationFailed);
    }
    let mut targets: Vec<Target<'_>> = Vec::new();
    for marker in &request.markers {
        for topic in &marker.topics {
            let id = extensions::MARKED_TOPIC.find(&topic.unknown_tagged_fields).and_then(|id| id[..].try_into().ok()).map(TopicId);
            targets.extend(topic.partition_indexes.iter().map(|index| (marker, (topic.name.as_str(), id, PartitionIndex(*index)))));
        }
    }
    let mut codes = Vec::with_capacity(targets.len());
    for targets in targets.chunks(APPENDS_MAX) {
        codes.extend(wait_for_markers(context.replicas, append(context.broker, targets)).await);
    }
    let mut codes = codes.into_iter();
    let markers = request.markers.into_iter().map(|marker| result_of(marker, &mut codes)).collect();
    WriteTxnMarkersResponse { markers, ..WriteTxnMarkersResponse::default() }
}

pub(super) fn refused(request: WriteTxnMarkersRequest, error: ErrorCode) -> WriteTxnMarkersResponse {
    let markers = request.markers.into_iter().map(|marker| result_of(marker, &mut std::iter::repeat(error))).collect();
    WriteTxnMarkersResponse { markers, ..WriteTxnMarkersResponse::default() }
}

fn append(broker: &Broker, targets: &[Target<'_>]) -> Vec<Result<AppendedMarker, Refusal>> {
    let mut turns = Turns::of(&broker.replicas);
    let append_one = |&(marker, partition): &Target<'_>| {
        if marker.producer_id < 0 || marker.producer_epoch < 0 {
            return Err(Refusal::of(ErrorCode::InvalidRequest));
        }
        let marker = Marker {
            producer: Identity::from_wire(marker.producer_id, marker.producer_epoch),
            outcome: if marker.transaction_result { Outcome::Commit } else { Outcome::Abort },
            protocol: if marker.transaction_version >= 2 { Protocol::V2 } else { Protocol::V1 },
            coordinator_epoch: marker.coordinator_epoch,
        };
        broker.coordinator.append_marker(&broker.replicas, marker, partition, &mut turns)
    };
    let appended = targets.iter().map(append_one).collect();
    turns.perform(&[], &broker.replicas);
    appended
}

fn result_of(marker: WritableTxnMarker, codes: &mut impl Iterator<Item = ErrorCode>) -> WritableTxnMarkerResult {
    let topics = marker.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().zip(&mut *codes).map(|(partition_index, code)| {
            WritableTxnMarkerPartitionResult { partition_index, error_code: code.code(), ..WritableTxnMarkerPartitionResult::default() }
        });
        WritableTxnMarkerTopicResult { name: topic.name, partitions: partitions.collect(), ..WritableTxnMarkerTopicResult::default() }
    });
    WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect(), ..WritableTxnMarkerResult::default() }
}

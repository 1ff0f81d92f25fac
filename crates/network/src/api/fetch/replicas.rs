//! The parts of a fetch that concern other brokers: follower progress and leader hints.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_engine::replica::fetch_session::{SessionEpoch, Want};
use milena_engine::replica::isr::FollowerFetch;
use milena_engine::replica::pipeline::{Cursor, Written};
use milena_engine::types::{BrokerId, LeaderEpoch, Monotonic, Offset, PartitionIndex, TopicId};
use milena_protocol::ErrorCode;
use milena_protocol::extensions;
use milena_protocol::messages::fetch_request::FetchRequestView;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::messages::fetch_response::{FetchResponse, LeaderIdAndEpoch, NodeEndpoint};
use milena_requests::api::context::Facts;
use milena_requests::api::leader_hint::LeaderHint;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::pipeline::written_in;

use super::PendingFetch;

/// Records a follower's progress, and decides where each partition is read.
pub(super) fn begin(replicas: &Replicas, now: Monotonic, replica: BrokerId, request: &FetchRequestView<'_>, pending: &mut PendingFetch) {
    let written = note_partitions(replicas, replica, request);
    note_progress(replicas, now, replica, request, pending);
    let is_pipelined = pending.is_pipelined();
    let Some(session) = &mut pending.session else { return };
    // This fetch may make a restarted follower electable, so it must learn the log starts and high watermarks first.
    if !session.is_incremental() && pending.follower.is_some_and(|follower| follower.mode.is_some()) {
        pending.deadline = now;
    }
    for (nth, item) in pending.items.iter_mut().enumerate() {
        match session.nth(nth) {
            Some(partition) if is_pipelined => {
                let reported = written.get(&(partition.topic.id, partition.index));
                let cursor = reported.map_or(partition.cursor(), |written| partition.cursor().with(*written));
                item.want = cursor.next(item.want);
                session.set_cursor(nth, cursor);
            }
            _ => session.set_cursor(nth, Cursor::default()),
        }
    }
}

/// Takes the offsets of a follower's fetch as acknowledgements, including those in its session that the request leaves out.
fn note_progress(replicas: &Replicas, now: Monotonic, replica: BrokerId, request: &FetchRequestView<'_>, pending: &mut PendingFetch) {
    let (image, broker_epoch) = (replicas.node.image(), request.replica_state.replica_epoch);
    let eligible = image.is_live(replica) && image.broker(replica).is_some_and(|known| known.epoch == broker_epoch);
    let mut woken = Vec::new();
    let mut note = |partition: &Arc<Partition>, want: Want| {
        let fetch = FollowerFetch { replica, broker_epoch, offset: want.fetch_offset, eligible };
        partition.on_follower_fetch(replicas, now, (fetch, want), &mut woken);
    };
    if let (Some(session), Some(idle)) = (&mut pending.session, &mut pending.idle) {
        idle.begin(now, session, SessionEpoch(request.session_epoch));
        if now - idle.swept_at() >= replicas.node.config.replication().fetch_wait_max {
            // For a quiet partition only the time of the fetch is news, and only `replication/isolation` reads it.
            let skips_quiet = replicas.node.cluster.controller.active().borrow().is_some();
            let unchanged = |partition: &Arc<Partition>, want: Want| {
                if !(skips_quiet && partition.is_quiet()) {
                    note(partition, want);
                }
            };
            if idle.sweep(now, session, unchanged) {
                // The change has already waited for this sweep.
                pending.deadline = now;
            }
        }
    }
    super::listing::list_activated(replicas, pending);
    for (item, partition) in pending.items.iter().filter_map(|item| Some((item, item.place.as_ref().ok()?))) {
        note(partition, item.want);
    }
    replicas.waiters.wake(&woken);
}

/// Records the log starts and the written ends of the partitions that the request names, and returns the latter.
fn note_partitions(replicas: &Replicas, replica: BrokerId, request: &FetchRequestView<'_>) -> BTreeMap<(TopicId, PartitionIndex), Written> {
    let mut ends = BTreeMap::new();
    let hosted = replicas.partitions.hosted();
    for topic in &request.topics {
        let Some(hosted) = hosted.by_id(TopicId(topic.topic_id.0)) else { continue };
        for asked in &topic.partitions {
            let Some(partition) = hosted.partition(PartitionIndex(asked.partition)) else { continue };
            partition.on_follower_log_start(replica, Offset(asked.log_start_offset));
            if let Some(written) = written_in(asked.replica_directory_id) {
                let follower = (replica, request.replica_state.replica_epoch);
                partition.on_follower_written(follower, LeaderEpoch(asked.current_leader_epoch), written);
                ends.insert((partition.topic_id, partition.index), written);
            }
        }
    }
    ends
}

/// Sets the log start in a follower's response. One that nothing vouches for goes only to a follower without records (R9).
pub(super) fn report_log_start(partition: &Partition, want: Want, data: &mut PartitionData) {
    let is_out_of_range = data.error_code == ErrorCode::OffsetOutOfRange.code();
    if is_out_of_range {
        (data.log_start_offset, data.high_watermark) = (partition.log_start().get(), partition.high_watermark().get());
    }
    if !(partition.is_start_confirmed() || (is_out_of_range && want.last_fetched_epoch < 0)) {
        data.log_start_offset = Offset::NONE.get();
    }
}

/// Tells a follower that tombstones after its position may be gone, so that it notices if it was restored from a backup.
pub(super) fn report_purge(partition: &Partition, want: Want, data: &mut PartitionData) {
    if data.error_code == 0 && want.fetch_offset < partition.purged_to() {
        data.unknown_tagged_fields =
            vec![extensions::CONTINUATION.with(partition.purged_to().min(partition.log_end()).get().to_be_bytes().to_vec())];
    }
}

/// Tells a follower that it copies compacted batches, so that its scrub does not take their gaps for damage. Call it after the read.
///
/// The follower also learns the leader epochs that begin in those gaps.
pub(super) fn report_compaction(partition: &Partition, want: Want, data: &mut PartitionData) {
    let compacted_below = partition.compacted_below();
    if data.error_code == 0 && want.fetch_offset < compacted_below {
        let end = compacted_below.min(partition.log_end()).get().to_be_bytes();
        data.unknown_tagged_fields.push(extensions::COMPACTED_TO.with(end.to_vec()));
        let epochs = partition.look(|log, _| log.epochs().beginning_in(want.fetch_offset..compacted_below)).unwrap_or_default();
        if epochs.latest().is_some() {
            data.unknown_tagged_fields.push(extensions::COMPACTED_EPOCHS.with(epochs.to_text()));
        }
    }
}

/// Tells a follower or a link from when the retention of the records counts, if that is not from their timestamps.
pub(super) fn report_arrival(partition: &Partition, want: Want, data: &mut PartitionData) {
    if let Ok(Some(time)) = partition.look(|log, _| log.arrival_at(want.fetch_offset)) {
        data.unknown_tagged_fields.push(extensions::ARRIVED_AT.with(time.get().to_be_bytes().to_vec()));
    }
}

pub(super) fn add_leader_hints(node: &NodeContext, facts: &Facts, response: &mut FetchResponse) {
    for topic in &mut response.responses {
        for data in topic.partitions.iter_mut().filter(|data| LeaderHint::accompanies(data.error_code)) {
            let image = node.image();
            let hint = image
                .topic_or_held(TopicId(topic.topic_id.0))
                .and_then(|it| LeaderHint::of(&image, node.id(), it, data.partition_index, facts));
            let Some(LeaderHint { leader, epoch, host, port, rack }) = hint else { continue };
            data.current_leader = LeaderIdAndEpoch { leader_id: leader, leader_epoch: epoch, ..LeaderIdAndEpoch::default() };
            if response.node_endpoints.iter().all(|known| known.node_id != leader) {
                response.node_endpoints.push(NodeEndpoint { node_id: leader, host, port, rack, ..NodeEndpoint::default() });
            }
        }
    }
}

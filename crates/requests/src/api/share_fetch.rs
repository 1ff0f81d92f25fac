//! ShareFetch (78): acknowledges records and acquires more, for a member of a share group (KIP-932).
//!
//! Behaviour
//! - Epoch 0 opens a share session, and may have no acknowledgements (INVALID_REQUEST). Epoch -1 closes it, releases the member's records
//!   and fetches nothing. Otherwise the named partitions are added to the session, and all of its partitions are fetched.
//! - SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH and SHARE_SESSION_LIMIT_REACHED fail the whole request.
//! - Acknowledgements are as in ShareAcknowledge, and are committed before anything is acquired.
//! - A partition that the group has not initialized: UNKNOWN_TOPIC_OR_PARTITION.
//! - The returned batches may hold records that are not acquired. `batch_size` is a hint, and is not used.
//! - In a work queue, the record limit is exact, the member's window lowers it, and the wait is at most 100 ms.
//! - The records count against the consumer byte rate quota.
//!
//! Versions
//! - 2: an exact record limit (KIP-1206); renewals, in a request that fetches nothing (KIP-1222).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_config::group_config::ShareConfig;
use milena_coordinator::queues::fetch::{self, Limits, Part};
use milena_coordinator::queues::sessions::{CLOSING_EPOCH, OPENING_EPOCH, PARTITIONS_MAX, Session, SessionId, TopicPartition};
use milena_coordinator::queues::share_config;
use milena_engine::quota::QuotaKind;
use milena_engine::share::{Acquisition, RecordLimit};
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::observability::client_table::Access;
use milena_node::observability::metrics::racks::Flow;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::share_fetch_request::ShareFetchRequest;
use milena_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchResponse, ShareFetchableTopicResponse,
};
use milena_protocol::{ErrorCode, Records, Uuid};
use milena_support::CollectByInsert;

use super::share_acknowledgements::{
    Acknowledged, Batch, acknowledge, check_access, invalid, leader_hint, lock_timeout_ms, session_id, too_many_partitions,
};
use super::share_groups::to_wire;
use crate::api::context::Context;

/// How long a client that finds no free session waits for its error, because it retries at once.
const SESSION_LIMIT_DELAY: Duration = Duration::from_millis(500);
/// A fetch that waits does not notice that its connection has closed, and keeps its session until it ends.
const WAIT_MAX: Duration = Duration::from_secs(30);

type Fetched = BTreeMap<TopicPartition, PartitionData>;

pub(super) async fn handle(context: &Context<'_>, request: ShareFetchRequest) -> ShareFetchResponse {
    let result = serve(context, &request).await;
    let (error_code, error_message) = to_wire(&result);
    if error_code == ErrorCode::ShareSessionLimitReached.code() {
        context.node.os.clock.sleep(max_wait(&request).min(SESSION_LIMIT_DELAY)).await;
    }
    ShareFetchResponse { error_code, error_message, ..result.unwrap_or_default() }
}

async fn serve(context: &Context<'_>, request: &ShareFetchRequest) -> Result<ShareFetchResponse, Refusal> {
    let broker = context.broker;
    let epoch = request.share_session_epoch;
    let id = session_id(context, request.group_id.as_deref(), request.member_id.as_deref())?;
    let (batches, limits) = (validate(request)?, limits(context, request));
    let named: BTreeSet<_> = batches.keys().copied().collect_by_insert();
    let session = broker.coordinator.queues.sessions.enter(&broker.node, context.facts.connection(), &id, epoch).map_err(Refusal::of)?;
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten = forgotten.flat_map(|topic| topic.partitions.iter().map(|index| (TopicId(topic.topic_id.0), PartitionIndex(*index))));
    let forgotten: BTreeSet<_> = forgotten.take(PARTITIONS_MAX).collect_by_insert();
    let is_forgotten = |partition: &_| forgotten.contains(partition) || (epoch == OPENING_EPOCH && !named.contains(partition));
    if epoch != CLOSING_EPOCH && !session.update(&named, is_forgotten) {
        return Err(too_many_partitions());
    }
    let acknowledged = acknowledge(context, &id, request.is_renew_ack, batches).await;
    let config = share_config(context.node, &id.group);
    let mut fetched: Fetched = named.iter().map(|partition| (*partition, PartitionData::default())).collect_by_insert();
    if epoch == CLOSING_EPOCH {
        session.release(&broker.node, &id.member);
    } else if !request.is_renew_ack {
        fetched.append(&mut acquire(context, request, (&id, &session), &config, &acknowledged, limits).await);
    }
    Ok(ShareFetchResponse { acquisition_lock_timeout_ms: lock_timeout_ms(&config), ..respond(context, fetched, &acknowledged) })
}

/// Returns the named partitions with their acknowledgements.
fn validate(request: &ShareFetchRequest) -> Result<BTreeMap<TopicPartition, Vec<Batch<'_>>>, Refusal> {
    if request.is_renew_ack && [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records] != [0; 4] {
        return Err(invalid("a request that renews locks must have no wait time and no limits"));
    }
    if !matches!(request.share_acquire_mode, 0 | 1) {
        return Err(invalid("unknown acquire mode"));
    }
    let mut batches: BTreeMap<_, Vec<Batch<'_>>> = BTreeMap::new();
    for (topic, partition) in request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition))) {
        if request.share_session_epoch == OPENING_EPOCH && !partition.acknowledgement_batches.is_empty() {
            return Err(invalid("a request that opens a share session cannot acknowledge records"));
        }
        let of_partition = partition.acknowledgement_batches.iter().map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
        batches.entry((TopicId(topic.topic_id.0), PartitionIndex(partition.partition_index))).or_default().extend(of_partition);
        if batches.len() > PARTITIONS_MAX {
            return Err(too_many_partitions());
        }
    }
    Ok(batches)
}

fn max_wait(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX)
}

fn limits(context: &Context<'_>, request: &ShareFetchRequest) -> Limits {
    let broker = context.broker;
    let quota = usize::try_from(context.caller.lock_meters().fetch_limit(broker)).unwrap_or(usize::MAX);
    Limits {
        deadline: broker.node.monotonic() + max_wait(request),
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0),
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(broker.node.config.fetch.max_bytes).min(quota),
        max_records: request.max_records.into(),
    }
}

/// Returns the partitions that have records or an error.
async fn acquire(
    context: &Context<'_>,
    request: &ShareFetchRequest,
    (id, session): (&SessionId, &Session),
    config: &ShareConfig,
    acknowledged: &Acknowledged,
    mut limits: Limits,
) -> Fetched {
    let broker = context.broker;
    let image = context.node.image();
    let limit = if request.share_acquire_mode == 1 { RecordLimit::Exact } else { RecordLimit::WholeBatches };
    let mut attached =
        session.attach(&broker.replicas, &broker.coordinator.queues, id, |partition| check_access(context, &image, partition));
    // Each request begins with another partition, so that a busy one does not starve the others.
    let first = usize::try_from(request.share_session_epoch).unwrap_or(0) % attached.len().max(1);
    attached.rotate_left(first);
    let failed =
        |code: ErrorCode| PartitionData { error_code: code.code(), error_message: Some(code.meaning().to_owned()), ..Default::default() };
    let (mut fetched, mut partitions, mut parts) = (Fetched::new(), Vec::new(), Vec::new());
    for (partition, attachment) in attached {
        match attachment {
            Ok(attachment) => {
                context.caller.lock_meters().activity.on_topic(&broker.client_table, partition.0, Access::Read);
                let written = acknowledged.get(&partition).and_then(|result| result.as_ref().ok()?.as_ref());
                parts.push(Part::new(attachment, written, Acquisition::new(id.member.clone(), limit)));
                partitions.push(partition);
            }
            Err(code) => _ = fetched.insert(partition, failed(code)),
        }
    }
    if !fetched.is_empty() || acknowledged.values().any(Result::is_err) {
        limits.deadline = broker.node.monotonic();
    }
    let standing = session.standing(broker.node.monotonic(), &id.member);
    fetch::fetch(&broker.replicas, &mut parts, limits, config, standing).await;
    session.on_fetched(broker.node.monotonic(), &parts);
    if session.has_ended() {
        parts.iter_mut().for_each(|part| part.fail(&broker.node, ErrorCode::NotLeaderOrFollower));
    }
    for (partition, part) in partitions.into_iter().zip(parts) {
        if let Some(code) = part.error {
            fetched.insert(partition, failed(code));
        } else if !part.records.is_empty() {
            let acquired = part.acquisition.acquired().iter().map(|(span, count)| AcquiredRecords {
                first_offset: span.first.get(),
                last_offset: span.last.get(),
                delivery_count: *count,
                ..Default::default()
            });
            let (acquired_records, records) = (acquired.collect(), Records::Bytes(part.records.into()));
            fetched.insert(partition, PartitionData { records, acquired_records, ..Default::default() });
        }
    }
    fetched
}

fn respond(context: &Context<'_>, fetched: Fetched, acknowledged: &Acknowledged) -> ShareFetchResponse {
    let (mut response, mut bytes) = (ShareFetchResponse::default(), 0);
    for (partition, mut data) in fetched {
        data.partition_index = partition.1.get();
        (data.acknowledge_error_code, data.acknowledge_error_message) = acknowledged.get(&partition).map_or((0, None), to_wire);
        if data.records == Records::Null {
            data.records = Records::Bytes(bytes::Bytes::new());
        }
        bytes += data.records.size();
        if let Some(all) = &context.broker.traffic {
            all.note_fetch(Ok(data.records.size() as u64));
            context
                .replicas
                .partitions
                .hosted()
                .by_id(partition.0)
                .inspect(|topic| topic.traffic().note_fetch(Ok(data.records.size() as u64)));
        }
        if let Some(hint) = leader_hint(context, partition, &[data.error_code, data.acknowledge_error_code]) {
            data.current_leader = LeaderIdAndEpoch { leader_id: hint.leader, leader_epoch: hint.epoch, ..Default::default() };
            response.node_endpoints.retain(|known| known.node_id != hint.leader);
            let (node_id, host, port, rack) = (hint.leader, hint.host, hint.port, hint.rack);
            response.node_endpoints.push(NodeEndpoint { node_id, host, port, rack, ..Default::default() });
        } else if data.error_code != 0 || data.acknowledge_error_code != 0 {
            data.current_leader = LeaderIdAndEpoch { leader_id: -1, leader_epoch: -1, ..Default::default() };
        }
        let topic_id = Uuid(partition.0.0);
        match response.responses.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(data),
            _ => response.responses.push(ShareFetchableTopicResponse { topic_id, partitions: vec![data], ..Default::default() }),
        }
    }
    context.node.metrics.fetch_bytes.add(bytes as u64);
    let rack = context.node.client_racks.rack_of(context.facts.peer.ip()).map(|rack| &**rack);
    context.node.metrics.rack_bytes.of(Flow::Fetch, context.node.proximity_of(rack)).add(bytes as u64);
    let delay = context.caller.lock_meters().charge(context.node, QuotaKind::Fetch, bytes);
    ShareFetchResponse { throttle_time_ms: i32::try_from(delay.as_millis()).unwrap_or(i32::MAX), ..response }
}

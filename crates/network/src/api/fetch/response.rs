//! Makes the response to a settled fetch, and counts it in the quotas and metrics.

use std::sync::Arc;

use milena_config::throttle::Throttle as Side;
use milena_engine::log;
use milena_engine::replica::fetch_session::Answer;
use milena_engine::replica::view::Isolation;
use milena_engine::types::{BrokerId, Offset, TopicId, Waiter};
use milena_node::observability::metrics::racks::Flow;
use milena_node::observability::traffic::Traffic;
use milena_protocol::api::{self as wire, ApiKey};
use milena_protocol::messages::fetch_response::{AbortedTransaction, EpochEndOffset, FetchResponse, PartitionData};
use milena_protocol::{EncodeError, ErrorCode, Records, Uuid, extensions};
use milena_requests::api::access::Caller;
use milena_requests::api::context::{Broker, Facts};
use milena_storage::replica::{Replicas, pipeline};
use milena_support::lock;

use super::reading::unpark;
use super::{Found, IdlePartitions, Item, PendingFetch, Scratch, deny_unreadable, replicas, route, tiered};
use crate::api::reply::Output;

/// Applies a consumer's quotas to its settled fetch, and its ACLs to the partitions that became active while the fetch waited.
/// [`finish`] follows.
pub(crate) fn admit(broker: &Broker, caller: &mut Caller, facts: &Facts, pending: &mut PendingFetch) {
    if pending.follower.is_some() {
        return caller.meters().exempt();
    }
    deny_unreadable(broker, caller, &facts.peer, pending);
    let bytes = pending.items.iter().map(|item| item.found.bytes()).sum();
    let delay = caller.meters().admit_fetch(&broker.node, bytes).err();
    pending.is_over_quota = delay.is_some();
    pending.throttle_time_ms = caller.meters().throttle(broker, delay.unwrap_or_default());
}

/// Answers what was found; of a session only the news. Returns the idle partitions to their connection.
pub(crate) fn finish(
    broker: &Broker,
    facts: &Facts,
    mut pending: Box<PendingFetch>,
    scratch: &mut Scratch,
    output: &mut Output,
    (by, idle): (Waiter, &mut Option<Box<IdlePartitions>>),
) -> Result<(), EncodeError> {
    let Some(reply) = pending.reply else { return Ok(()) };
    unpark(&mut pending, by);
    let header = wire::response_header_version(ApiKey::Fetch, reply.version);
    if pending.follower.is_some_and(|follower| follower.is_compressed) {
        output.try_to_compress(&broker.node.admission, pending.proximity);
    }
    let route = route::choose(&broker.replicas, &pending, output);
    output.begin_frame(reply.correlation_id, header);
    scratch.response.error_code = pending.error.map_or(0, ErrorCode::code);
    scratch.response.session_id = 0;
    scratch.response.throttle_time_ms = pending.throttle_time_ms;
    if !pending.is_over_quota {
        count(&broker.replicas, &pending);
        if let Some(all) = &broker.traffic {
            count_traffic(all, &pending);
        }
        fill(&broker.replicas, &mut pending, scratch, output);
    } else if let Some(session) = pending.session.take_if(|session| !session.is_incremental()) {
        // A session begins with a response that has every partition. The client opens a new one.
        lock(&broker.fetch_sessions).drop_session(session.id());
    }
    *idle = pending.idle.take();
    let knows_pipelining = pending.follower.is_some_and(|follower| follower.mode.is_some());
    scratch.response.unknown_tagged_fields =
        if knows_pipelining { pipeline::response_fields(broker.node.monotonic() - reply.began) } else { Vec::new() };
    if route.makes_offer {
        scratch.response.unknown_tagged_fields.push(extensions::STORE_OFFER.with(Vec::new()));
    }
    if reply.version < 6 {
        look_elsewhere(&mut scratch.response);
    }
    scratch.response.node_endpoints.clear();
    if reply.version >= 16 {
        replicas::add_leader_hints(&broker.node, facts, &mut scratch.response);
    }
    if let Some(session) = pending.session.take() {
        let mut sessions = lock(&broker.fetch_sessions);
        scratch.response.session_id = sessions.put_back(session).0;
    }
    let encoded = scratch.response.encode(output.encoder(), reply.version);
    output.end_frame();
    let flow = if pending.follower.is_some() { Flow::Replication } else { Flow::Fetch };
    let plain_bytes = output.note_plain_frame();
    let is_diverted = route.store.is_some_and(|tier| output.try_to_divert(tier, reply, pending.proximity));
    if !is_diverted {
        broker.node.metrics.rack_bytes.of(flow, pending.proximity).add(plain_bytes);
    }
    for mut topic in scratch.response.responses.drain(..) {
        topic.partitions.clear();
        scratch.topics.give(topic);
    }
    scratch.recycle(pending);
    encoded
}

fn count(replicas: &Replicas, pending: &PendingFetch) {
    if let Some(error) = pending.error {
        replicas.node.metrics.errors.count(error);
    }
    for item in &pending.items {
        match &item.found {
            Found::Read(_) | Found::Tiered(_) => {
                let bytes = item.found.bytes();
                if item.throttled {
                    replicas.throttles.charge(Side::Leader, bytes);
                }
                if bytes > 0 && pending.follower.is_some() {
                    replicas.node.metrics.replication_sent_bytes.add(bytes);
                } else if bytes > 0
                    && let Ok(partition) = &item.place
                {
                    replicas.node.metrics.fetch_bytes.add(bytes);
                    partition.note_sent(bytes);
                }
            }
            Found::Refused(error) => replicas.node.metrics.errors.count(*error),
            Found::NotYet => replicas.node.metrics.errors.count(ErrorCode::UnknownServerError),
        }
    }
}

fn count_traffic(all: &Traffic, pending: &PendingFetch) {
    for item in &pending.items {
        let outcome = match &item.found {
            Found::Read(_) | Found::Tiered(_) => Ok(if pending.follower.is_some() { 0 } else { item.found.bytes() }),
            Found::Refused(error) => Err(*error),
            Found::NotYet => Err(ErrorCode::UnknownServerError),
        };
        all.note_fetch(outcome);
        item.hosted.iter().for_each(|topic| topic.traffic().note_fetch(outcome));
    }
}

fn fill(replicas: &Replicas, pending: &mut PendingFetch, scratch: &mut Scratch, output: &mut Output) {
    scratch.got_data.clear();
    let isolation = pending.isolation.unwrap_or(Isolation::ReadUncommitted);
    let committed = isolation == Isolation::ReadCommitted;
    // A consumer without records fetches rarely, so its next fetch would be a sweep.
    let may_idle = pending.follower.is_some() || pending.items.iter().any(|item| item.found.bytes() > 0);
    let is_pipelined = pending.is_pipelined();
    let serves_consumers = pending.follower.is_some_and(|follower| follower.serves_consumers);
    for nth in 0..pending.items.len() {
        let item = &mut pending.items[nth];
        let found = std::mem::take(&mut item.found);
        let answer = answer(&found);
        let answer = Answer { directs: answer.directs || item.preferred.is_some(), ..answer };
        if let Some(session) = pending.session.as_mut().filter(|_| serves_consumers && answer.records_bytes > 0) {
            session.on_records(nth, replicas.node.monotonic(), item.want.fetch_offset);
        }
        let news = pending.session.as_mut().is_none_or(|session| session.tell(nth, answer));
        scratch.got_data.push(answer.records_bytes > 0);
        if let (Some(session), Ok(partition), Found::Read(read)) = (&mut pending.session, &item.place, &found) {
            if answer.records_bytes > 0 && is_pipelined {
                session.set_cursor(nth, item.cursor_after(partition, read));
            } else if let Some(idle) = pending.idle.as_mut().filter(|_| may_idle && answer.records_bytes == 0 && !answer.directs) {
                idle.park(session, nth, partition, read.view, isolation);
            }
        }
        if !news {
            continue;
        }
        let mut data = told(item, found, committed, output);
        if let (Some(_), Ok(partition)) = (pending.follower, &item.place) {
            replicas::report_log_start(partition, item.want, &mut data);
            tiered::report_move(replicas, partition, &mut data);
            replicas::report_purge(partition, item.want, &mut data);
            if answer.records_bytes > 0 && is_pipelined {
                data.unknown_tagged_fields.push(pipeline::start_field(item.want.fetch_offset));
            }
            replicas::report_compaction(partition, item.want, &mut data);
        }
        if answer.records_bytes > 0
            && (pending.follower.is_some() || pending.is_link)
            && let Ok(partition) = &item.place
        {
            replicas::report_arrival(partition, item.want, &mut data);
        }
        let in_session = pending.session.as_ref().and_then(|session| session.nth(nth)).map(|partition| &partition.topic);
        let (name, id) = match (&item.hosted, in_session.or(item.named.as_ref())) {
            (Some(hosted), _) => (&*hosted.name, hosted.id),
            (None, Some(topic)) => (&*topic.name, topic.id),
            (None, None) => ("", TopicId::NONE),
        };
        push(scratch, name, id, data);
    }
    if let Some(session) = &mut pending.session {
        let got_data = &scratch.got_data;
        session.turn(|nth| got_data.get(nth).copied().unwrap_or(false));
    }
}

/// Readers that do not know KAFKA_STORAGE_ERROR are to ask who leads now.
fn look_elsewhere(response: &mut FetchResponse) {
    for data in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if data.error_code == ErrorCode::KafkaStorageError.code() {
            data.error_code = ErrorCode::NotLeaderOrFollower.code();
        }
    }
}

fn answer(found: &Found) -> Answer {
    match found {
        Found::Tiered(found) => Answer {
            high_watermark: found.0.view.high_watermark,
            log_start: found.0.view.log_start,
            records_bytes: u32::try_from(found.1.len()).unwrap_or(u32::MAX),
            error: false,
            directs: false,
        },
        Found::Read(read) => Answer {
            high_watermark: read.view.high_watermark,
            log_start: read.view.log_start,
            records_bytes: read.slice.as_ref().map_or(0, |slice| slice.length),
            error: false,
            directs: read.diverging.is_some(),
        },
        Found::NotYet | Found::Refused(_) => {
            Answer { high_watermark: Offset::NONE, log_start: Offset::NONE, records_bytes: 0, error: true, directs: false }
        }
    }
}

/// Partitions of one topic that follow one another share its entry.
fn push(scratch: &mut Scratch, name: &str, id: TopicId, data: PartitionData) {
    let id = Uuid(id.0);
    if let Some(last) = scratch.response.responses.last_mut()
        && last.topic_id == id
        && last.topic == name
    {
        last.partitions.push(data);
        return;
    }
    let mut topic = scratch.topics.take();
    topic.topic.clear();
    topic.topic.push_str(name);
    topic.topic_id = id;
    topic.partitions.push(data);
    scratch.response.responses.push(topic);
}

fn told(item: &Item, found: Found, committed: bool, output: &mut Output) -> PartitionData {
    let mut data = PartitionData {
        partition_index: item.index.get(),
        high_watermark: -1,
        records: Records::Bytes(bytes::Bytes::new()),
        ..PartitionData::default()
    };
    match found {
        Found::Tiered(found) => {
            let (read, records) = *found;
            data = PartitionData { records: Records::Bytes(records), ..told(item, Found::Read(read), committed, output) };
        }
        Found::NotYet => data.error_code = ErrorCode::UnknownServerError.code(),
        Found::Refused(error) => data.error_code = error.code(),
        Found::Read(read) => {
            data.high_watermark = read.view.high_watermark.get();
            data.last_stable_offset = read.view.last_stable.get();
            data.log_start_offset = read.view.log_start.get();
            data.preferred_read_replica = item.preferred.map_or(-1, BrokerId::get);
            if let Some((epoch, end)) = read.diverging {
                data.diverging_epoch = EpochEndOffset { epoch: epoch.get(), end_offset: end.get(), ..EpochEndOffset::default() };
            }
            data.aborted_transactions = committed.then(|| read.aborted.iter().map(told_aborted).collect());
            if let Some(slice) = read.slice {
                let length = slice.length;
                let truncatable = item.place.as_ref().ok().filter(|partition| partition.is_replicated()).map(Arc::clone);
                data.records = Records::Splice { length, token: output.add_slice_of(truncatable, slice, read.fresh) };
            }
        }
    }
    data
}

fn told_aborted(aborted: &log::AbortedTransaction) -> AbortedTransaction {
    let (producer_id, first_offset) = (aborted.producer.get(), aborted.first_offset.get());
    AbortedTransaction { producer_id, first_offset, ..AbortedTransaction::default() }
}

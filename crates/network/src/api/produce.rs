//! Produce (0): appends one batch to each of the named partitions.
//!
//! Behaviour
//! - Each partition succeeds or fails alone; answers stand in the request's order.
//! - `acks` is 0 (no answer; a failure closes the connection), 1 (this broker has written it) or -1 (every in-sync replica has);
//!   anything else: INVALID_REQUIRED_ACKS for every partition.
//! - One whole batch of magic 2 a partition; bytes behind it that are less than a batch are dropped. What may be wrong with a
//!   batch and how it is called: `refusal`.
//! - A topic with schema validation refuses invalid records with INVALID_RECORD (`schema_validation`).
//! - A repeat of a batch that the log remembers (rule 17) is answered like the first time and not stored again.
//! - A batch that directly follows one that was refused with a retriable error gets the same error (`order`).
//! - The wait for acknowledgement ends with REQUEST_TIMED_OUT, and the data stays. It lasts `timeout_ms` if it is for other replicas,
//!   and at least `WRITE_PATIENCE` otherwise.
//! - It also ends if leadership is lost (NOT_LEADER_OR_FOLLOWER, with the new leader from version 10) or the ISR falls below its minimum
//!   (NOT_ENOUGH_REPLICAS_AFTER_APPEND).
//! - Needs Write on each topic, and on the transactional id if there is one. The whole frame counts against `producer_byte_rate`.
//! - Clients do not write internal topics (INVALID_TOPIC_EXCEPTION), except with the client id `__admin_client`. Nobody writes the
//!   audit log.
//! - A transactional batch in a request without transactional id: TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
//! - A batch that opens a transaction is verified with the coordinator first (`verify`). A non-transactional batch of a producer whose
//!   transaction is open: INVALID_TXN_STATE.
//!
//! Versions
//! - 3: magic 2, transactional id. 4: KAFKA_STORAGE_ERROR. 5: log_start_offset. 7: zstd (KIP-110). 8: the records at fault, a
//!   message (KIP-467). 9: flexible encoding. 10: current leader (KIP-951). 12: implicit transaction (KIP-890). 13: topic ids.
//!
//! Budget of a warm request: no allocation; per partition one checksum, one walk over the records, two short locks.
//!
//! Source: semantics rules 6, 10-18, 76-80, 128, 141; observed 6-11.

mod order;
mod verify;

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use milena_config::TopicConfig;
use milena_config::topic_config::{CompressionType, TimestampType};
use milena_control::cluster::NodeContext;
use milena_engine::log::overtaking::Refusals;
use milena_engine::log::transactions::Verification;
use milena_engine::quota::QuotaKind;
use milena_engine::types::{Monotonic, Now, Offset, PartitionIndex, Timestamp, TopicId, Waiter};
use milena_node::observability::client_table;
use milena_node::observability::metrics::Metrics;
use milena_node::observability::traffic::Traffic;
use milena_node::runtime::admission::Charge;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::api::{self as wire, ApiKey};
use milena_protocol::batch::compression::check_portable;
use milena_protocol::batch::validate::{self, BatchError, Checked, Checks, FAULTS_KEPT};
use milena_protocol::batch::{self, BatchHeader, Codec, Target, recompress};
use milena_protocol::messages::produce_request::ProduceRequestView;
use milena_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
};
use milena_protocol::{DecodeError, EncodeError, ErrorCode, Uuid};
use milena_requests::api::access::{Caller, Operation, Resource};
use milena_requests::api::context::{Broker, Facts};
use milena_requests::api::leader_hint::LeaderHint;
use milena_requests::api::limits;
use milena_requests::api::refused_batches::RefusedBatches;
use milena_requests::api::schema_validation::InstalledValidator;
use milena_storage::replica::partition::role::{Tenure, Unacknowledged};
use milena_storage::replica::partition::table::HostedTopic;
use milena_storage::replica::partition::transactions::Origin;
use milena_storage::replica::partition::turn::Turns;
use milena_storage::replica::partition::{Acks, Incoming, Partition};

use self::order::Addressed;
pub(crate) use self::verify::{Plan, Verified, Verifier};
use crate::api::reply::{Output, ReplyHead};
use crate::api::spare::{KEEP_BYTES, Roomy, Spare};

/// The client id of those who may write internal topics (rule 141).
pub(crate) const ADMIN_CLIENT: &[u8] = b"__admin_client";

/// A request in its connection's received bytes.
#[derive(Debug)]
pub(crate) struct Request<'a> {
    pub reply: ReplyHead,
    pub now: Now,
    /// Sent by `ADMIN_CLIENT`.
    pub admin: bool,
    /// How many produce requests the connection has brought before; 0 once a batch was refused or corrected.
    pub number: u64,
    /// Header and body; batches are patched in place.
    pub frame: &'a mut [u8],
    /// Where the body begins in `frame`.
    pub body: usize,
    /// Where `frame` begins in the received bytes.
    pub at: usize,
    pub by: Waiter,
    pub peer: &'a SocketAddr,
    pub verified: Verified,
    /// The connection's earlier batches that their producers have yet to send again.
    pub refusals: &'a mut Refusals<ErrorCode>,
}

/// Most bytes that one batch, or all of an ordinary request, may inflate to: far above what any client sends, and little for a broker.
const INFLATED_MAX: usize = 256 * 1024 * 1024;
/// Bytes that records may inflate to for each byte that a batch may have, or a large request has.
const INFLATED_FOLD: usize = 64;
/// The least time that this broker has to write a batch, to its segment and to the journal: far longer than that takes.
const WRITE_PATIENCE: Duration = Duration::from_secs(30);
/// Room for inflated records that is kept between requests.
const KEEP_CAPACITY: usize = 1024 * 1024;

/// One partition's part of a request, and what became of it.
#[derive(Debug)]
struct Item {
    index: i32,
    /// Where its records lie in the frame; `None` for null.
    records: Option<Range<usize>>,
    outcome: Outcome,
}

#[derive(Debug)]
enum Outcome {
    NotYet,
    Refused(Refusal),
    Appended {
        partition: Arc<Partition>,
        tenure: Tenure,
        base_offset: Offset,
        counts_at: Offset,
        /// With acks=1, it waits for its commit because the leader may change.
        is_held: bool,
        stamped: Option<Timestamp>,
        log_start: Offset,
    },
}

#[derive(Debug)]
struct Topic {
    id: TopicId,
    /// In `PendingProduce::names`.
    name: Range<usize>,
    items: Range<usize>,
}

/// A produce request that has begun.
#[derive(Debug, Default)]
pub(crate) struct PendingProduce {
    reply: Option<ReplyHead>,
    acks: i16,
    transactional: bool,
    throttle_time_ms: i32,
    /// A batch failed validation, or a compressed one had to be corrected. Ends sampling for the connection.
    misdescribed: bool,
    deadline: Monotonic,
    topics: Vec<Topic>,
    items: Vec<Item>,
    names: String,
    /// For what it holds and its answer will, where that is more than may be kept: a partition without records takes six bytes of a
    /// request, and many times that here.
    charge: Option<Charge>,
}

/// What the produce requests of a thread use again.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    idle: Spare<Box<PendingProduce>>,
    /// The last answer: most are like the one before, which is written over.
    response: ProduceResponse,
    /// Topics that the last answer had no use for.
    topics: Spare<TopicProduceResponse>,
    validation: Validation,
}

impl Scratch {
    /// `pending` is done with, and so is its answer.
    fn rest(&mut self, mut pending: Box<PendingProduce>) {
        let answered = &mut self.response.responses;
        let room = answered.capacity() * size_of::<TopicProduceResponse>() + answered.iter().map(Roomy::room).sum::<usize>();
        if room > KEEP_BYTES {
            *answered = Vec::new();
        }
        pending.clear();
        self.idle.give(pending);
    }
}

impl Roomy for PendingProduce {
    fn room(&self) -> usize {
        let lists = self.items.capacity() * size_of::<Item>() + self.topics.capacity() * size_of::<Topic>();
        size_of::<Self>() + lists + self.names.capacity()
    }
}

impl Roomy for TopicProduceResponse {
    fn room(&self) -> usize {
        size_of::<Self>() + self.name.capacity() + self.partition_responses.capacity() * size_of::<PartitionProduceResponse>()
    }
}

/// Room for records that are inflated to be checked, and for batches that are packed anew; and what a request may still ask for. It may name a partition
/// thousands of times, with a batch of some bytes that inflates to megabytes, or has a thousand records at fault.
#[derive(Debug, Default)]
struct Validation {
    inflated: Vec<u8>,
    repacked: Vec<u8>,
    /// Bytes to inflate.
    left: usize,
    /// Records at fault to be named.
    faults_left: usize,
    misdescribed: bool,
}

impl Validation {
    /// For a request of so many bytes.
    fn begin(&mut self, length: usize) {
        self.left = INFLATED_MAX.max(length.saturating_mul(INFLATED_FOLD));
        self.faults_left = FAULTS_KEPT;
        self.misdescribed = false;
    }

    /// Validates a batch, and checks that Java consumers can decompress it.
    fn accept(&mut self, batch: &mut [u8], checks: &Checks) -> Result<Checked, Refusal> {
        let checked = self.check(batch, checks)?;
        // Kafka returns this code for any frame that it cannot decompress.
        check_portable(checked.codec, &batch[batch::HEADER_SIZE..checked.size])
            .map_err(|fault| Refusal::because(ErrorCode::UnknownServerError, &fault))?;
        Ok(checked)
    }

    fn check(&mut self, batch: &mut [u8], checks: &Checks) -> Result<Checked, BatchError> {
        self.inflated.clear();
        let checked = validate::produced(batch, checks, &mut self.inflated);
        // What fails has cost as much as there is room for it, and leaves nothing.
        let has_failed = matches!(checked, Err(BatchError::CannotDecompress(_)));
        self.left = self.left.saturating_sub(if has_failed { self.inflated.capacity() } else { self.inflated.len() });
        self.misdescribed |= checked.as_ref().is_ok_and(|checked| checked.misdescribed && checked.codec != Codec::None);
        checked
    }

    /// Room that one large batch has needed is given up: else every idle connection could hold `INFLATED_MAX`.
    fn rest(&mut self) {
        for room in [&mut self.inflated, &mut self.repacked] {
            if room.capacity() > KEEP_CAPACITY {
                *room = Vec::new();
            }
        }
    }
}

impl PendingProduce {
    /// Everything it waits for has come, or the time is over.
    pub(crate) fn is_ready(&self, now: Monotonic) -> bool {
        let done = |item: &Item| match &item.outcome {
            Outcome::Appended { partition, tenure, counts_at, is_held, .. } => {
                reached(partition, self.acks, *is_held, *tenure, *counts_at) != Ok(false)
            }
            Outcome::NotYet | Outcome::Refused(_) => true,
        };
        // With acks=0 too: what queues at a partition whose turn another connection has stays bounded by its client's ring.
        now >= self.deadline || self.items.iter().all(done)
    }

    /// The partitions that it has appended to.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.items.iter().filter_map(|item| match &item.outcome {
            Outcome::Appended { partition, .. } => Some(&**partition),
            Outcome::NotYet | Outcome::Refused(_) => None,
        })
    }

    /// Whether it comes from a transactional producer with an outdated epoch.
    pub(crate) fn is_fenced(&self) -> bool {
        let is_fenced = |item: &Item| matches!(&item.outcome, Outcome::Refused(it) if it.error == ErrorCode::InvalidProducerEpoch);
        self.transactional && self.items.iter().any(is_fenced)
    }

    /// Whether its client packs batches that say what is not so.
    pub(crate) fn is_misdescribed(&self) -> bool {
        self.misdescribed
    }

    /// To what it is the answer; `None` once that is made.
    pub(crate) fn reply(&self) -> Option<ReplyHead> {
        self.reply
    }

    pub(crate) fn deadline(&self) -> Monotonic {
        self.deadline
    }

    fn clear(&mut self) {
        self.topics.clear();
        self.items.clear();
        self.names.clear();
        self.charge = None;
    }

    /// Bytes of its answer before that is on the wire.
    fn answer_room(&self) -> usize {
        let lists = self.items.len() * size_of::<PartitionProduceResponse>() + self.topics.len() * size_of::<TopicProduceResponse>();
        lists + self.names.len()
    }
}

/// Validates and appends every partition's batch; nothing here waits.
///
/// Errors: the body is not a Produce request; nothing has changed.
pub(crate) fn begin(
    broker: &Broker,
    caller: &mut Caller,
    request: Request<'_>,
    scratch: &mut Scratch,
    turns: &mut Turns,
) -> Result<Box<PendingProduce>, DecodeError> {
    let mut pending = scratch.idle.take();
    let transactional_id = read(&mut pending, &broker.node, &request)?;
    let is_id_denied = transactional_id.is_some_and(|id| !caller.allows_transactional_id(broker, request.peer, id));
    let delay = caller.meters().charge(&broker.node, QuotaKind::Produce, request.frame.len());
    pending.throttle_time_ms = caller.meters().throttle(broker, delay);
    let Request { reply: ReplyHead { version, .. }, now, frame, at, by, admin, number, peer, verified, refusals, .. } = request;
    scratch.validation.begin(frame.len());
    let PendingProduce { topics, items, names, acks, transactional, .. } = &mut *pending;
    let hosted = broker.replicas.partitions.hosted();
    for topic in topics.iter() {
        let there = if version >= 13 { hosted.by_id(topic.id) } else { hosted.by_name(&names[topic.name.clone()]) };
        let there = there.filter(|topic| !topic.is_held);
        let name = (version < 13).then(|| &names[topic.name.clone()]);
        let denied =
            if is_id_denied { Some(ErrorCode::TransactionalIdAuthorizationFailed) } else { denial(broker, caller, peer, there, name) };
        note_written(broker, caller, there.filter(|_| denied.is_none()));
        for item in &mut items[topic.items.clone()] {
            let bytes = item.records.clone().map(|it| Received { at: at + it.start..at + it.end, batch: &mut frame[it] });
            let number = if scratch.validation.misdescribed { 0 } else { number };
            let check_compressed_records = broker.node.config.log.compressed_records_check.looks_into(number);
            let ask = Ask {
                now,
                version,
                acks: *acks,
                verified: transactional.then_some(&verified),
                admin,
                by,
                check_compressed_records,
                metrics: &broker.node.metrics,
                node: &broker.node,
                handovers: &broker.replicas.replication.handovers,
                traffic: broker.traffic.as_deref(),
                peer,
                refused: &broker.refused_batches,
                schemas: &broker.schema_validator,
            };
            let allowed = denied.map_or(Ok(()), |error| Err(Refusal::of(error)));
            let addressed = Addressed { id: topic.id, name, index: PartitionIndex(item.index), hosted: there };
            let append = |bytes| append(there, item.index, bytes, &ask, &mut scratch.validation, turns);
            item.outcome = match allowed.and_then(|()| order::append_in_order(refusals, addressed, bytes, append)) {
                Ok(appended) => appended,
                Err(mut refusal) => {
                    refusal.records.truncate(scratch.validation.faults_left);
                    scratch.validation.faults_left -= refusal.records.len();
                    broker.node.metrics.produce_refused.increment();
                    if denied.is_none() {
                        count_traffic(ask.traffic, there, Err(refusal.error));
                    }
                    broker.node.metrics.errors.count(refusal.error);
                    Outcome::Refused(refusal)
                }
            };
        }
    }
    scratch.validation.rest();
    pending.misdescribed = scratch.validation.misdescribed;
    let is_replicated = |item: &Item| matches!(&item.outcome, Outcome::Appended { partition, .. } if partition.is_replicated());
    if pending.acks != -1 || !pending.items.iter().any(is_replicated) {
        // `timeout_ms` is for other replicas. Kafka does not limit the time for the leader's own write.
        pending.deadline = pending.deadline.max(now.monotonic + WRITE_PATIENCE);
    }
    Ok(pending)
}

fn note_written(broker: &Broker, caller: &mut Caller, topic: Option<&Arc<HostedTopic>>) {
    if let Some(topic) = topic {
        caller.meters().activity.on_topic(&broker.client_table, topic.id, client_table::Access::Write);
    }
}

/// A topic that is named and does not exist is denied like one that does. `name` is `None` if the request has ids.
fn denial(
    broker: &Broker,
    caller: &mut Caller,
    peer: &SocketAddr,
    topic: Option<&Arc<HostedTopic>>,
    name: Option<&str>,
) -> Option<ErrorCode> {
    let is_allowed = match topic {
        Some(topic) => caller.allows_topic(broker, peer, Operation::Write, topic),
        None => name.is_none_or(|name| caller.allows(broker, peer, Operation::Write, Resource::topic(name))),
    };
    (!is_allowed).then_some(ErrorCode::TopicAuthorizationFailed)
}

/// Takes the request apart: names, ids, and where the records lie. Returns the transactional id.
fn read<'a>(pending: &mut PendingProduce, node: &NodeContext, request: &'a Request<'_>) -> Result<Option<&'a str>, DecodeError> {
    let frame = &request.frame[..];
    let body = &frame[request.body..];
    let view = ProduceRequestView::decode(&mut limits::cursor(node, body), request.reply.version)?;
    pending.reply = Some(request.reply);
    pending.acks = view.acks;
    pending.transactional = view.transactional_id.is_some();
    let timeout = Duration::from_millis(u64::try_from(view.timeout_ms).unwrap_or(0));
    pending.deadline = request.now.monotonic + timeout;
    for topic in &view.topic_data {
        let name = pending.names.len()..pending.names.len() + topic.name.len();
        pending.names.push_str(topic.name);
        let first = pending.items.len();
        pending.items.reserve(topic.partition_data.len());
        for partition in &topic.partition_data {
            let records = partition.records.map(|records| {
                let start = records.as_ptr().addr() - frame.as_ptr().addr();
                start..start + records.len()
            });
            pending.items.push(Item { index: partition.index, records, outcome: Outcome::NotYet });
        }
        pending.topics.push(Topic { id: TopicId(topic.topic_id.0), name, items: first..pending.items.len() });
    }
    let bytes = pending.room() + pending.answer_room();
    pending.charge = (bytes > KEEP_BYTES).then(|| node.admission.enter(bytes));
    Ok(view.transactional_id)
}

/// The records of one partition in a request.
struct Received<'a> {
    batch: &'a mut [u8],
    /// Where they are in the connection's received bytes.
    at: Range<usize>,
}

/// What holds for the whole request.
struct Ask<'a> {
    now: Now,
    version: i16,
    acks: i16,
    /// `None` if the request has no transactional ID.
    verified: Option<&'a Verified>,
    admin: bool,
    by: Waiter,
    /// Whether `milena.compressed.records.check` wants it.
    check_compressed_records: bool,
    metrics: &'a Metrics,
    node: &'a milena_control::cluster::NodeContext,
    handovers: &'a milena_storage::replica::handover::Handovers,
    /// Of all topics, if Kafka's metrics are on.
    traffic: Option<&'a Traffic>,
    peer: &'a SocketAddr,
    refused: &'a RefusedBatches,
    schemas: &'a InstalledValidator,
}

/// Refusals come in Kafka's order: acks, topic, partition, then what is wrong with the batch, then what the log says.
fn append(
    hosted: Option<&Arc<HostedTopic>>,
    index: i32,
    bytes: Option<Received<'_>>,
    ask: &Ask<'_>,
    scratch: &mut Validation,
    turns: &mut Turns,
) -> Result<Outcome, Refusal> {
    if !(-1..=1).contains(&ask.acks) {
        return Err(Refusal::of(ErrorCode::InvalidRequiredAcks));
    }
    let unknown = if ask.version >= 13 { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition };
    let hosted = hosted.ok_or(Refusal::of(unknown))?;
    if hosted.internal && (!ask.admin || *hosted.name == *milena_engine::metadata::AUDIT_TOPIC) {
        return Err(Refusal::of(ErrorCode::InvalidTopicException));
    }
    let partition = hosted.led(PartitionIndex(index))?;
    // Read before the append, so that any later loss of leadership is noticed.
    let tenure = partition
        .certain_tenure()
        .ok_or_else(|| partition.out_of_service().map_or(Refusal::of(ErrorCode::NotLeaderOrFollower), Refusal::from))?;
    let config = hosted.config();
    let Received { batch, at } = bytes.ok_or(Refusal::of(ErrorCode::InvalidRecord))?;
    let checks = checks(&config, ask, scratch.left);
    let checked = scratch.accept(batch, &checks).inspect_err(|refusal| {
        scratch.misdescribed = true;
        ask.refused.log(ask.now.monotonic, ask.peer, &hosted.name, index, refusal);
    })?;
    if config.schema_validation.is_enabled() {
        let verdict = ask.schemas.check(&hosted.name, config.schema_validation, &checked, batch, &scratch.inflated);
        verdict.inspect_err(|refusal| ask.refused.log(ask.now.monotonic, ask.peer, &hosted.name, index, refusal))?;
    }
    let verification = match ask.verified {
        _ if !checked.header.is_transactional() => Verification::None,
        Some(verified) => verified.of(partition, &checked.header)?,
        None => return Err(Refusal::of(ErrorCode::TransactionalIdAuthorizationFailed)),
    };
    let acks = match ask.acks {
        0 => Acks::None,
        1 => Acks::Leader,
        _ => Acks::All,
    };
    let length = checked.size;
    let (bytes, at, stored) = match repack(&config, &checks, &checked, &batch[..length], scratch)? {
        None => (&mut batch[..length], Some(at.start..at.start + length), None),
        Some(repacked) => (&mut scratch.repacked[..], None, Some(repacked)),
    };
    let stored = stored.as_ref().unwrap_or(&checked);
    let mut append_as = |origin| {
        let incoming = Incoming { bytes: &mut *bytes, at: at.clone(), checked: stored, acks, by: ask.by };
        partition.append(ask.now, incoming, origin, turns).map_err(Refusal::from)
    };
    let appended = match append_as(Origin::Client(verification)) {
        Err(refusal) if refusal.error == ErrorCode::OutOfOrderSequenceNumber => {
            let end = partition.undeleted_at().or_else(|| failover_end(ask.node, partition, &checked.header)).ok_or(refusal)?;
            append_as(Origin::AfterGap { end, verification })?
        }
        appended => appended?,
    };
    count_batch(ask, hosted, &checked);
    Ok(Outcome::Appended {
        partition: Arc::clone(partition),
        tenure,
        base_offset: appended.base_offset,
        counts_at: appended.counts_at,
        is_held: ask.acks == 1 && partition.holds_for_handover(ask.handovers, appended.counts_at, ask.by),
        stamped: appended.log_append_time,
        log_start: appended.log_start,
    })
}

fn count_batch(ask: &Ask<'_>, topic: &Arc<HostedTopic>, batch: &Checked) {
    let bytes = u64::try_from(batch.size).unwrap_or(0);
    let records = u64::try_from(batch.header.records_count).unwrap_or(0);
    ask.metrics.produce_bytes.add(bytes);
    ask.metrics.produce_records.add(records);
    count_traffic(ask.traffic, Some(topic), Ok((bytes, records)));
}

fn count_traffic(all: Option<&Traffic>, topic: Option<&Arc<HostedTopic>>, outcome: Result<(u64, u64), ErrorCode>) {
    let Some(all) = all else { return };
    all.note_produce(outcome);
    topic.inspect(|topic| topic.traffic().note_produce(outcome));
}

/// `left`: bytes that the request may still inflate.
fn checks(config: &TopicConfig, ask: &Ask<'_>, left: usize) -> Checks {
    let max_message_bytes = usize::try_from(config.max_message_bytes).unwrap_or(0);
    Checks {
        produce_version: ask.version,
        max_message_bytes,
        timestamp_type: match config.message_timestamp_type {
            TimestampType::CreateTime => batch::TimestampType::CreateTime,
            TimestampType::LogAppendTime => batch::TimestampType::LogAppendTime,
        },
        now_ms: ask.now.wall.get(),
        before_max_ms: config.message_timestamp_before_max_ms,
        after_max_ms: config.message_timestamp_after_max_ms,
        compacted: config.cleanup_policy.compact,
        // What is packed anew has to be looked at anyway.
        check_compressed_records: ask.check_compressed_records
            || config.compression_type != CompressionType::Producer
            || config.schema_validation.is_enabled(),
        inflated_limit: max_message_bytes.saturating_mul(INFLATED_FOLD).clamp(INFLATED_MAX / 4, INFLATED_MAX).min(left),
    }
}

/// Packs a batch into the topic's codec, or anew if its offsets do not count up inside a compressed block (rule 14).
///
/// Returns what `scratch.repacked` holds; `None`: the batch is stored as it came. Errors: also where it has grown beyond `max.message.bytes`.
fn repack(
    config: &TopicConfig,
    checks: &Checks,
    checked: &Checked,
    batch: &[u8],
    scratch: &mut Validation,
) -> Result<Option<Checked>, Refusal> {
    let (codec, level) = match config.compression_type {
        CompressionType::Producer => (checked.codec, None),
        CompressionType::Uncompressed => (Codec::None, None),
        CompressionType::Gzip => (Codec::Gzip, Some(config.compression_gzip_level)),
        CompressionType::Snappy => (Codec::Snappy, None),
        CompressionType::Lz4 => (Codec::Lz4, Some(config.compression_lz4_level)),
        CompressionType::Zstd => (Codec::Zstd, Some(config.compression_zstd_level)),
    };
    if codec == checked.codec && (checked.dense || codec == Codec::None) {
        return Ok(None);
    }
    scratch.repacked.clear();
    let target = Target { codec, level, inflated_limit: checks.inflated_limit };
    recompress(batch, &target, &mut scratch.inflated, &mut scratch.repacked)?;
    let (size, limit) = (scratch.repacked.len(), checks.max_message_bytes);
    if size > limit {
        return Err(BatchError::TooLarge { size, limit }.into());
    }
    let header = BatchHeader::parse(&scratch.repacked).map_err(|_| Refusal::of(ErrorCode::UnknownServerError))?;
    Ok(Some(Checked { header, size, codec, dense: true, ..*checked }))
}

/// Why a reply is not made.
#[derive(Debug)]
pub(crate) enum NoReply {
    /// acks=0 and something failed, which only closing the connection can tell (rule 6).
    OnlyClosingTells,
    Encode(EncodeError),
}

/// Answers in the request's order.
pub(crate) fn finish(
    node: &NodeContext,
    facts: &Facts,
    mut pending: Box<PendingProduce>,
    scratch: &mut Scratch,
    output: &mut Output,
) -> Result<(), NoReply> {
    let Some(reply) = pending.reply else { return Ok(()) };
    let failed = pending.items.iter().any(|item| matches!(item.outcome, Outcome::Refused(_)));
    if pending.acks == 0 {
        scratch.rest(pending);
        return if failed { Err(NoReply::OnlyClosingTells) } else { Ok(()) };
    }
    fill(&node.metrics, &mut pending, scratch);
    scratch.response.throttle_time_ms = pending.throttle_time_ms;
    let hinted = reply.version >= 10 && add_leader_hints(node, facts, &mut scratch.response);
    let encoder = output.begin_frame(reply.correlation_id, wire::response_header_version(ApiKey::Produce, reply.version));
    let encoded = scratch.response.encode(encoder, reply.version);
    output.end_frame();
    if failed || hinted {
        // What was wrong with records may be long, and is not for the next one.
        scratch.response.responses.clear();
        scratch.response.node_endpoints.clear();
    }
    scratch.rest(pending);
    encoded.map_err(NoReply::Encode)
}

/// acks=1 and 0 are content with the segment; acks=all waits until the batch counts. So does a held batch, unless nothing can be committed.
fn reached(partition: &Partition, acks: i16, is_held: bool, tenure: Tenure, counts_at: Offset) -> Result<bool, Unacknowledged> {
    let awaits_commit = acks == -1 || (is_held && !partition.is_under_min_isr());
    if awaits_commit { partition.is_committed(tenure, counts_at) } else { partition.is_written(tenure, counts_at) }
}

/// Returns whether it added any.
fn add_leader_hints(node: &NodeContext, facts: &Facts, response: &mut ProduceResponse) -> bool {
    for topic in &mut response.responses {
        for result in topic.partition_responses.iter_mut().filter(|result| LeaderHint::accompanies(result.error_code)) {
            let image = node.image();
            let published = image.topic_by_id(TopicId(topic.topic_id.0)).or_else(|| image.topic(&topic.name));
            let hint = published.and_then(|published| LeaderHint::of(&image, node.id(), published, result.index, facts));
            let Some(LeaderHint { leader, epoch, host, port, rack }) = hint else { continue };
            result.current_leader = LeaderIdAndEpoch { leader_id: leader, leader_epoch: epoch, ..LeaderIdAndEpoch::default() };
            if response.node_endpoints.iter().all(|known| known.node_id != leader) {
                response.node_endpoints.push(NodeEndpoint { node_id: leader, host, port, rack, ..NodeEndpoint::default() });
            }
        }
    }
    !response.node_endpoints.is_empty()
}

/// Writes the answer over the last one.
fn fill(metrics: &Metrics, pending: &mut PendingProduce, scratch: &mut Scratch) {
    let PendingProduce { topics, items, names, acks, .. } = pending;
    let answers = &mut scratch.response.responses;
    while answers.len() > topics.len() {
        answers.pop().into_iter().for_each(|answer| scratch.topics.give(answer));
    }
    answers.resize_with(topics.len(), || scratch.topics.take());
    for (topic, answer) in topics.iter().zip(answers) {
        answer.name.clear();
        answer.name.push_str(&names[topic.name.clone()]);
        answer.topic_id = Uuid(topic.id.0);
        let items = &mut items[topic.items.clone()];
        answer.partition_responses.resize_with(items.len(), PartitionProduceResponse::default);
        for (item, told) in items.iter_mut().zip(&mut answer.partition_responses) {
            tell(metrics, item, *acks, told);
        }
    }
}

/// Where a failover has ended the copied records, unless the batch is transactional. The log knows whether its producer has written below.
#[cold]
fn failover_end(node: &milena_control::cluster::NodeContext, partition: &Partition, header: &BatchHeader) -> Option<Offset> {
    node.image().failover_end(partition.topic_id, partition.index).filter(|_| !header.is_transactional())
}

/// What was refused at once is counted already; what fails after it was appended is counted here.
/// `told`: the answer to another, in which no record was at fault.
fn tell(metrics: &Metrics, item: &mut Item, acks: i16, told: &mut PartitionProduceResponse) {
    let refused = |error: ErrorCode| (error.code(), -1, -1, -1);
    let failed = |error| {
        metrics.errors.count(error);
        refused(error)
    };
    told.index = item.index;
    let outcome = std::mem::replace(&mut item.outcome, Outcome::NotYet);
    (told.error_code, told.base_offset, told.log_append_time_ms, told.log_start_offset) = match outcome {
        Outcome::NotYet => failed(ErrorCode::UnknownServerError),
        Outcome::Refused(refusal) => {
            let at_fault = |(index, message)| BatchIndexAndErrorMessage {
                batch_index: index,
                batch_index_error_message: Some(message),
                ..BatchIndexAndErrorMessage::default()
            };
            told.error_message = refusal.message;
            told.record_errors = refusal.records.into_iter().map(at_fault).collect();
            refused(refusal.error)
        }
        Outcome::Appended { partition, tenure, base_offset, counts_at, is_held, stamped, log_start } => {
            match reached(&partition, acks, is_held, tenure, counts_at) {
                Ok(true) => (0, base_offset.get(), stamped.unwrap_or(Timestamp::NONE).get(), log_start.get()),
                Ok(false) => failed(ErrorCode::RequestTimedOut),
                Err(why) => failed(why.into()),
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use milena_protocol::batch::builder::{BatchBuilder, BatchOptions};

    use super::*;

    /// A partition may be named thousands of times, each time with a batch of some bytes that inflates to megabytes.
    #[test]
    fn what_cannot_be_inflated_counts_too() {
        let mut builder = BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..BatchOptions::default() });
        builder.append(0, None, Some(&vec![0; 2 << 20]), &[]).expect("small enough");
        let batch = builder.build();
        let mut validation = Validation { left: 3 << 19, ..Validation::default() };
        let check = |validation: &mut Validation| {
            let checks = Checks {
                produce_version: 13,
                max_message_bytes: 1 << 20,
                timestamp_type: batch::TimestampType::CreateTime,
                now_ms: 0,
                before_max_ms: i64::MAX,
                after_max_ms: i64::MAX,
                compacted: false,
                check_compressed_records: true,
                inflated_limit: validation.left.min(1 << 20),
            };
            let refused = validation.check(&mut batch.clone(), &checks).expect_err("too large");
            assert_eq!(Refusal::from(refused).error, ErrorCode::MessageTooLarge, "clients split it");
        };
        check(&mut validation);
        assert!(validation.left <= 1 << 19);
        check(&mut validation);
        assert_eq!(validation.left, 0);
        check(&mut validation);
        assert!(validation.inflated.capacity() <= 1);
    }

    /// What a request of 100 MiB may name, in small.
    #[test]
    fn a_wide_request_leaves_nothing_behind() {
        let wide = |items: usize, names: usize| {
            let (items, names) = (Vec::with_capacity(items), String::with_capacity(names));
            Box::new(PendingProduce { items, names, ..PendingProduce::default() })
        };
        let mut scratch = Scratch::default();
        for (items, names) in [(1_000_000, 0), (0, 2 * KEEP_BYTES)] {
            scratch.response.responses = (0..items.max(1)).map(|_| TopicProduceResponse::default()).collect();
            scratch.response.responses[0].partition_responses = Vec::with_capacity(items);
            scratch.rest(wide(items, names));
            assert!(scratch.response.responses.capacity() * size_of::<TopicProduceResponse>() <= KEEP_BYTES);
            assert_eq!(scratch.idle.take().room(), size_of::<PendingProduce>());
        }
        scratch.rest(wide(100, 100));
        assert!(scratch.idle.take().items.capacity() >= 100, "the usual one is kept");
    }
}

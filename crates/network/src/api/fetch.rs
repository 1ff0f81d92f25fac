//! Fetch (1): gives the bytes of partitions from an offset on, waiting for them if there are too few.
//!
//! Behaviour
//! - A position inside a batch gives the whole batch; the client drops the lead. Bytes go out as they lie in the segment.
//! - `max_bytes` and `partition_max_bytes` are soft for the first partition that has records: one batch always comes.
//! - Waits until `min_bytes` are there, a partition has an error, or `max_wait_ms` is over; then answers what there is.
//! - Sessions (KIP-227): only news is answered; wrong epoch 71, unknown session 70, both with session id 0 and no partition.
//! - A position at the log end waits, above it or below the log start: OFFSET_OUT_OF_RANGE, also where the log start has passed it during the wait.
//! - The client's leader epoch is held against ours: older FENCED_LEADER_EPOCH, newer UNKNOWN_LEADER_EPOCH. A last fetched epoch
//!   that diverged from our log is told with the place to go back to, and no records; one later than any of ours: OFFSET_OUT_OF_RANGE.
//! - Records that come from the disk are verified first. A position where the segment is damaged gets KAFKA_STORAGE_ERROR until another
//!   replica leads or has repaired it, or CORRUPT_MESSAGE if there is no other replica.
//! - What is not in memory is read off the connection's task and waited for, whatever `max_wait_ms` says.
//! - Records that are only in the object store are waited for up to `remote.fetch.max.wait.ms`. A follower gets OFFSET_MOVED_TO_TIERED_STORAGE.
//! - Where the process has few descriptors left, some partitions give their records to a later request.
//! - A follower reads from the leader up to the log end, and its fetch offset acknowledges what it has stored. With OFFSET_OUT_OF_RANGE it
//!   also gets the leader's log start and high watermark. A follower of another cluster gets INCONSISTENT_CLUSTER_ID.
//! - A Milena follower may pipeline its fetches (`replica/pipeline`), and its responses may go through the object store (`route`).
//! - A session's idle partitions are not read (`idle`).
//! - From version 11, followers serve consumers up to their own high watermark, and with the rack-aware selector the leader directs a consumer
//!   to one in its rack (`racks`). Earlier versions get NOT_LEADER_OR_FOLLOWER from a follower.
//! - A consumer needs Read on each topic. A follower needs ClusterAction, or each partition gets TOPIC_AUTHORIZATION_FAILED.
//! - A consumer whose records would exceed `consumer_byte_rate` gets an empty response with a throttle time. Followers have no quota.
//! - Aborted transactions: null for read_uncommitted, a list (empty if none) for read_committed.
//!
//! Versions
//! - 4: isolation level. 5: log start. 6: KAFKA_STORAGE_ERROR, before it NOT_LEADER_OR_FOLLOWER. 7: sessions. 9: leader epoch (KIP-320). 10: zstd.
//!   11: rack. 12: flexible, divergence.
//!   13: topic ids (KIP-516). 15: replica state. 16: node endpoints. 17: directory id. 18: the follower's high watermark.
//!
//! Budget of a warm request: no allocation; per partition one short lock; records are sent from the page cache, never copied.
//!
//! Source: semantics rules 23-28, 31-34, 72, 85-87, 91-93; observed 12, 14.

mod idle;
mod listing;
mod racks;
mod reading;
mod replicas;
mod response;
mod route;
mod tiered;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use milena_engine::replica::fetch_session::{FetchSession, Reader, SessionEpoch, TopicKey, Want};
use milena_engine::replica::view::Isolation;
use milena_engine::types::{BrokerId, Monotonic, PartitionIndex, TopicId, Waiter};
use milena_node::observability::client_table;
use milena_node::observability::metrics::racks::Proximity;
use milena_node::runtime::admission::Charge;
use milena_node::runtime::compression;
use milena_node::runtime::waiters::Signal;
use milena_protocol::api::ApiKey;
use milena_protocol::messages::fetch_request::FetchRequestView;
use milena_protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use milena_protocol::{DecodeError, ErrorCode};
use milena_requests::api::access::{Caller, Operation, Resource};
use milena_requests::api::context::Broker;
use milena_requests::api::limits;
use milena_storage::replica::cold_reads::Searching;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::read::Read;
use milena_storage::replica::partition::table::HostedTopic;
use milena_storage::replica::pipeline::FetchMode;
use milena_support::lock;

pub(crate) use self::idle::IdlePartitions;
use self::listing::{charge_list, list, list_activated, open_session, session_error};
pub(crate) use self::racks::{Client, InferredRack};
pub(crate) use self::reading::look_again;
use self::reading::unpark;
pub(crate) use self::response::{admit, finish};
use super::spare::{Roomy, Spare};
use crate::api::reply::ReplyHead;

/// What a request for more partitions than this has needed is given up once it is answered.
const KEEP_PARTITIONS: usize = 4096;
/// Bytes of records in one reply at most, whatever `fetch.max.bytes` allows: a frame's size is an int32.
const RECORDS_MAX: u64 = 1 << 30;

/// A request in its connection's received bytes.
#[derive(Debug)]
pub(crate) struct Request<'a> {
    pub reply: ReplyHead,
    pub body: &'a [u8],
    pub by: Waiter,
    pub client: Client<'a>,
    /// What `by` raises.
    pub signal: &'a Arc<Signal>,
    /// The connection keeps them between requests.
    pub idle: &'a mut Option<Box<IdlePartitions>>,
}

/// One partition that is asked for, and what it has to say.
#[derive(Debug)]
struct Item {
    /// As the client named it, shared by its partitions, where no topic or session can say it.
    named: Option<Arc<TopicKey>>,
    index: PartitionIndex,
    want: Want,
    /// Where it lives, or why it cannot be read.
    place: Result<Arc<Partition>, ErrorCode>,
    /// Its topic, if there is one: gives the name without copying it.
    hosted: Option<Arc<HostedTopic>>,
    found: Found,
    /// Woken when it moves on from what was found.
    parked: bool,
    /// What must be read to find something was cold, and is being read elsewhere.
    cold: Option<Searching>,
    /// Its records are only in the object store.
    download: Option<Box<tiered::Download>>,
    /// The follower that the consumer is to read from instead.
    preferred: Option<BrokerId>,
    /// What it returns counts against the replication throttle.
    throttled: bool,
    /// What was found extends to the log end.
    is_whole: bool,
}

#[derive(Debug, Default)]
enum Found {
    #[default]
    NotYet,
    Read(Read),
    /// Records from the object store; none while they are downloaded.
    Tiered(Box<(Read, bytes::Bytes)>),
    Refused(ErrorCode),
}

impl Found {
    fn bytes(&self) -> u64 {
        match self {
            Self::Read(read) => read.bytes(),
            Self::Tiered(found) => found.1.len() as u64,
            Self::NotYet | Self::Refused(_) => 0,
        }
    }
}

/// The broker that fetches as a follower.
#[derive(Debug, Clone, Copy)]
struct Follower {
    id: BrokerId,
    /// Consumers read from it, so a new high watermark is worth a response of its own.
    serves_consumers: bool,
    /// `None` for a follower that does not know pipelining.
    mode: Option<FetchMode>,
    /// Both ends want the responses to be compressed.
    is_compressed: bool,
}

/// A fetch request that has begun.
#[derive(Debug, Default)]
pub(crate) struct PendingFetch {
    reply: Option<ReplyHead>,
    session: Option<Box<FetchSession>>,
    /// Answered at the top: the session could not be had.
    error: Option<ErrorCode>,
    isolation: Option<Isolation>,
    follower: Option<Follower>,
    /// The consumer is a link of another cluster.
    is_link: bool,
    proximity: Proximity,
    idle: Option<Box<IdlePartitions>>,
    max_bytes: u64,
    min_bytes: u64,
    deadline: Monotonic,
    items: Vec<Item>,
    /// How many of `items` were checked against a consumer's ACLs.
    checked: usize,
    /// What was found is to be answered as it is.
    settled: bool,
    /// For some of `items` something is read from the disk.
    cold: bool,
    /// Replaces `deadline` while some of `items` are downloaded.
    download_deadline: Option<Monotonic>,
    /// For `items` and their answers, where they are more than may be kept.
    charge: Option<Charge>,
    throttle_time_ms: i32,
    /// The response is empty, because its records would exceed the quota.
    is_over_quota: bool,
}

/// Finished fetches that a thread keeps. Without a limit, they collect on the thread that finishes more than it begins.
const KEEP_FETCHES: usize = 32;

/// What the fetch requests of a thread use again.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    /// A delayed fetch can finish on another thread than it began on, so a thread may get more than it takes.
    idle: Spare<Box<PendingFetch>>,
    topic: TopicKey,
    response: FetchResponse,
    topics: Spare<FetchableTopicResponse>,
    got_data: Vec<bool>,
}

impl Scratch {
    /// Keeps a finished request's allocations for reuse, within the limits.
    fn recycle(&mut self, mut pending: Box<PendingFetch>) {
        pending.clear();
        if pending.items.capacity() > KEEP_PARTITIONS {
            *self = Self::default();
        } else if self.idle.len() < KEEP_FETCHES {
            self.idle.give(pending);
        }
    }
}

impl Roomy for PendingFetch {
    fn room(&self) -> usize {
        size_of::<Self>() + self.items.capacity() * size_of::<Item>()
    }
}

impl Roomy for FetchableTopicResponse {
    fn room(&self) -> usize {
        size_of::<Self>() + self.topic.capacity() + self.partitions.capacity() * size_of::<PartitionData>()
    }
}

impl PendingFetch {
    /// Not by its deadline alone: what it has found may have been deleted while it waited, so that it is looked into once more.
    pub(crate) fn is_ready(&self) -> bool {
        self.settled
    }

    /// To what it is the answer; `None` once that is made.
    pub(crate) fn reply(&self) -> Option<ReplyHead> {
        self.reply
    }

    /// What is read from the disk for it is waited for whatever `max_wait_ms` says: the records are there, and it does not wait for others.
    pub(crate) fn deadline(&self) -> Monotonic {
        if self.cold { Monotonic(Duration::MAX) } else { self.download_deadline.unwrap_or(self.deadline) }
    }

    /// The client has sent its next request. The fetch of a Milena follower then stops waiting, because that request carries
    /// acknowledgements or makes way for a new partition.
    pub(crate) fn on_next_request(&mut self) {
        if self.follower.is_some_and(|follower| follower.mode.is_some()) {
            self.deadline = Monotonic::default();
        }
    }

    /// Activates the session's idle partitions. Returns whether it had any.
    fn activate_all(&mut self) -> bool {
        let Some(session) = self.session.as_mut().filter(|session| session.has_idle()) else { return false };
        session.activate_all();
        true
    }

    fn is_pipelined(&self) -> bool {
        self.follower.is_some_and(|follower| follower.mode == Some(FetchMode::Pipelined))
    }

    fn clear(&mut self) {
        *self = Self { items: std::mem::take(&mut self.items), ..Self::default() };
        self.items.clear();
    }
}

/// Finds what is asked for; what has too little parks at its partitions.
///
/// Errors: the body is not a Fetch request; nothing has changed.
pub(crate) fn begin(
    broker: &Broker,
    caller: &mut Caller,
    Request { reply, body, by, client, signal, idle }: Request<'_>,
    scratch: &mut Scratch,
) -> Result<Box<PendingFetch>, DecodeError> {
    let request = FetchRequestView::decode(&mut limits::cursor(&broker.node, body), reply.version)?;
    let peer = &client.facts.peer;
    let is_follower = replica_id(&request) >= 0 && caller.allows(broker, peer, Operation::ClusterAction, Resource::CLUSTER);
    let quota_limit = if is_follower { RECORDS_MAX } else { caller.meters().fetch_limit(broker).min(RECORDS_MAX) };
    let mut pending = scratch.idle.take();
    pending.clear();
    let now = reply.began;
    // Replication would otherwise fill the top of the client table.
    if !is_follower {
        caller.count_request(broker, client.facts, now, ApiKey::Fetch, client.id);
    }
    pending.reply = Some(reply);
    pending.isolation = Some(isolation(&request));
    pending.max_bytes = u64::try_from(request.max_bytes).unwrap_or(0).min(broker.node.config.fetch.max_bytes as u64).min(quota_limit);
    pending.min_bytes = u64::try_from(request.min_bytes).unwrap_or(0).min(pending.max_bytes);
    pending.deadline = now + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let reader = if is_follower { Reader::Follower } else { Reader::Consumer };
    let is_foreign = is_follower && request.cluster_id.is_some_and(|id| id != broker.node.cluster.id);
    let opening = if is_foreign {
        Err(ErrorCode::InconsistentClusterId)
    } else {
        open_session(broker, now, &request, reply.version, reader).map_err(session_error)
    };
    match opening {
        Err(error) => {
            pending.error = Some(error);
            pending.settled = true;
            return Ok(pending);
        }
        Ok(opening) => {
            if let Err(error) = list(&mut pending, broker, &request, reply.version, opening, &mut scratch.topic) {
                pending.error = Some(error);
                pending.settled = true;
                return Ok(pending);
            }
        }
    }
    charge_list(&broker.replicas, &mut pending);
    if pending.session.is_some() && (!is_follower || reply.version >= 13) {
        pending.idle = Some(idle.take().unwrap_or_else(|| Box::new(IdlePartitions::new(Arc::clone(signal), by))));
    }
    if is_follower {
        let id = BrokerId(replica_id(&request));
        let mode = FetchMode::from_rack(request.rack_id);
        let is_compressed = client.id == compression::CLIENT_ID.as_bytes() && broker.node.compresses_replication_with(id);
        pending.follower = Some(Follower { id, serves_consumers: broker.replicas.selects_replicas, mode, is_compressed });
        pending.proximity = broker.node.proximity_of_broker(id);
        if let Some(tier) = broker.replicas.tier.as_ref().filter(|_| pending.asks_for_store()) {
            pending.max_bytes = pending.max_bytes.min(tier.transit_bytes_max().unsigned_abs().into());
        }
        replicas::begin(&broker.replicas, now, id, &request, &mut pending);
    } else if replica_id(&request) >= 0 {
        deny_all(broker, &mut pending);
    } else {
        pending.is_link = reply.version >= 12 && client.id == milena_link::source::CLIENT_ID.as_bytes();
        list_for_consumer(broker, now, SessionEpoch(request.session_epoch), &mut pending);
        deny_unreadable(broker, caller, peer, &mut pending);
        note_topics_read(broker, caller, &pending.items);
        racks::locate(&broker.replicas, client, &request, &mut pending);
    }
    look_again(&broker.replicas, &mut pending, by);
    Ok(pending)
}

/// Adds the idle partitions of a consumer's session that have changed, or all of them in a sweep.
fn list_for_consumer(broker: &Broker, now: Monotonic, epoch: SessionEpoch, pending: &mut PendingFetch) {
    if let (Some(session), Some(idle)) = (&mut pending.session, &mut pending.idle) {
        idle.begin_for_consumer(now, session, epoch);
    }
    list_activated(&broker.replicas, pending);
}

/// Refuses every partition to a client that fetches as a replica without the permission.
fn deny_all(broker: &Broker, pending: &mut PendingFetch) {
    pending.activate_all();
    list_activated(&broker.replicas, pending);
    pending.items.iter_mut().for_each(|item| item.place = Err(ErrorCode::TopicAuthorizationFailed));
    pending.checked = pending.items.len();
}

fn note_topics_read(broker: &Broker, caller: &mut Caller, items: &[Item]) {
    let mut previous = None;
    for topic in items.iter().filter(|item| item.place.is_ok()).filter_map(|item| item.hosted.as_ref()) {
        if previous.replace(topic.id) != Some(topic.id) {
            caller.meters().activity.on_topic(&broker.client_table, topic.id, client_table::Access::Read);
        }
    }
}

/// Checks the partitions that were listed since the last call. Those include the session's partitions that the request leaves out, so
/// that removing an ACL ends a session's access.
fn deny_unreadable(broker: &Broker, caller: &mut Caller, peer: &SocketAddr, pending: &mut PendingFetch) {
    if !broker.access.is_enabled() {
        return;
    }
    let mut previous: Option<(TopicId, bool)> = None;
    let checked = std::mem::replace(&mut pending.checked, pending.items.len());
    for (nth, item) in pending.items.iter_mut().enumerate().skip(checked) {
        let is_allowed = match (&item.hosted, previous) {
            (Some(topic), Some((id, is_allowed))) if id == topic.id => is_allowed,
            (Some(topic), _) => previous.insert((topic.id, caller.allows_topic(broker, peer, Operation::Read, topic))).1,
            // An unknown id stays UNKNOWN_TOPIC_ID. An unknown name is denied like one that exists.
            (None, _) if item.place.as_ref().is_err_and(|error| *error == ErrorCode::UnknownTopicId) => true,
            (None, _) => {
                let in_session = pending.session.as_ref().and_then(|session| session.nth(nth)).map(|partition| &partition.topic);
                in_session
                    .or(item.named.as_ref())
                    .is_some_and(|key| caller.allows(broker, peer, Operation::Read, Resource::topic(&key.name)))
            }
        };
        if !is_allowed {
            item.place = Err(ErrorCode::TopicAuthorizationFailed);
            item.found = Found::Refused(ErrorCode::TopicAuthorizationFailed);
        }
    }
}

fn isolation(request: &FetchRequestView<'_>) -> Isolation {
    if replica_id(request) >= 0 {
        Isolation::Replica
    } else if request.isolation_level == 1 {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    }
}

/// From version 15 on it stands in the replica state (KIP-903).
fn replica_id(request: &FetchRequestView<'_>) -> i32 {
    request.replica_id.max(request.replica_state.replica_id)
}

/// The client is gone.
pub(crate) fn abandon(broker: &Broker, mut pending: Box<PendingFetch>, by: Waiter) {
    unpark(&mut pending, by);
    if let Some(session) = pending.session.take() {
        lock(&broker.fetch_sessions).drop_session(session.id());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetches_that_began_on_other_threads_do_not_accumulate() {
        let mut scratch = Scratch::default();
        for _ in 0..10_000 {
            scratch.recycle(Box::new(PendingFetch { items: Vec::with_capacity(8), ..PendingFetch::default() }));
        }
        let kept = std::iter::repeat_with(|| scratch.idle.take()).take_while(|pending| pending.items.capacity() > 0);
        assert_eq!(kept.count(), KEEP_FETCHES);
    }
}

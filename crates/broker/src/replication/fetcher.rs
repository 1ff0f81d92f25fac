//! Copies partitions from one leader over one connection.
//!
//! Each round fetches, appends and waits until the appends are durable; the next fetch offset is the acknowledgement. The leader serves
//! records as soon as they are in its segment, so its fsync overlaps the followers'.
//!
//! Budget per round: one buffer for the response, one CRC per batch, one write per partition and one journal frame.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_config::broker::PEER_STALL_TIMEOUT_MS;
use milena_config::broker_config::ReplicationConfig;
use milena_config::throttle::Throttle as Side;
use milena_engine::journal::Key;
use milena_engine::replica::follower::{self, Fetched, InvalidRecords};
use milena_engine::types::{BrokerId, LeaderEpoch, Monotonic, Offset, PartitionIndex, TopicId};
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest, ReplicaState};
use milena_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use milena_protocol::{ErrorCode, Records};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

use super::patience::Patience;
use super::session::Session;
use super::silence::Silence;
use crate::cluster::link::extension_of;
use crate::controller::stall_timeout;
use crate::replica::Replicas;
use crate::replica::partition::Partition;
use crate::replica::partition::following::{Position, Readiness, Response};
use crate::replica::partition::turn::Turns;
use crate::replica::peers::{Action, Peers};
use crate::runtime::peer::{Peer, PeerError};
use crate::runtime::waiters::{Registration, Signal};

/// Topic IDs, the broker epoch and leader hints.
const FETCH_VERSION: i16 = 17;
/// The first pause after an error. Usually one side has yet to see the latest metadata, which takes milliseconds.
const FIRST_BACKOFF: Duration = Duration::from_millis(5);
/// How long a round waits for the disk before it continues without the partitions that are still flushing.
const FLUSH_WAIT: Duration = Duration::from_millis(200);
/// How soon a partition that is throttled or flushing is considered again.
const RECHECK: Duration = Duration::from_millis(50);

/// Further reports wait for the next failed fetch.
const REPORTS_MAX: usize = 8;

/// See the module documentation.
pub(super) struct Fetcher {
    replicas: Arc<Replicas>,
    leader: BrokerId,
    silence: Arc<Silence>,
    config: ReplicationConfig,
    peer: Option<Peer>,
    session: Session,
    request: FetchRequest,
    slots: BTreeMap<Key, Slot>,
    /// The partitions that the last response appended to.
    flushing: Vec<Arc<Partition>>,
    backoff: Backoff,
    patience: Patience,
    turns: Turns,
    signal: Arc<Signal>,
    registration: Registration,
    /// Reports of invalid batches that are on their way to the leader.
    reports: JoinSet<()>,
}

struct Slot {
    partition: Arc<Partition>,
    /// Its position in the request in flight.
    sent: Option<Position>,
    is_throttled: bool,
    backoff: Backoff,
}

#[derive(Debug, Default)]
struct Backoff {
    pause: Duration,
    until: Monotonic,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("the leader has no address on the inter-broker listener")]
    NoAddress,
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("the leader responded with {}", ErrorCode::from_i16(*.0).map_or("an unknown error", |error| error.name()))]
    Refused(i16),
    #[error(transparent)]
    Records(#[from] InvalidRecords),
    #[error("the leader refused the fetch offset without naming an earlier one, or lacks committed records")]
    Inconsistent,
    #[error("this broker's disk is full")]
    DiskFull,
}

impl Fetcher {
    pub(super) fn new(replicas: Arc<Replicas>, leader: BrokerId, silence: Arc<Silence>) -> Self {
        let signal = Arc::new(Signal::default());
        Self {
            leader,
            silence,
            config: replicas.node.config.replication(),
            peer: None,
            session: Session::new(),
            request: FetchRequest::default(),
            slots: BTreeMap::new(),
            flushing: Vec::new(),
            backoff: Backoff::default(),
            patience: Patience::new(stall_timeout(replicas.node.config.settings.get(PEER_STALL_TIMEOUT_MS))),
            turns: Turns::of(&replicas),
            registration: replicas.waiters.register(Arc::clone(&signal)),
            reports: JoinSet::new(),
            signal,
            replicas,
        }
    }

    /// Runs until `added` is closed.
    pub(super) async fn run(mut self, mut added: UnboundedReceiver<Arc<Partition>>) {
        loop {
            while let Ok(partition) = added.try_recv() {
                self.add(partition);
            }
            // A new partition cancels the fetch in flight, which could otherwise delay a failover by `replica.fetch.wait.max.ms`.
            tokio::select! {
                biased;
                partition = added.recv() => {
                    let Some(partition) = partition else { return };
                    self.add(partition);
                    self.session.reset();
                }
                () = self.round() => tokio::task::coop::consume_budget().await,
            }
        }
    }

    fn add(&mut self, partition: Arc<Partition>) {
        let key = Key { topic: partition.topic_id, partition: partition.index };
        // A partition that was queued before its truncation may arrive after its replacement.
        if !partition.is_out_of_service() {
            self.slots.insert(key, Slot { partition, sent: None, is_throttled: false, backoff: Backoff::default() });
        }
        self.backoff = Backoff::default();
    }

    /// Cancel-safe, provided that the session is reset afterwards.
    async fn round(&mut self) {
        let clock = self.replicas.node.os.clock.clone();
        if self.backoff.until > self.replicas.node.monotonic() {
            clock.sleep_until(self.backoff.until.0).await;
        }
        self.await_flush().await;
        let recheck = self.prepare();
        if self.session.is_empty() {
            self.session.reset();
            self.silence.end();
            self.peer = self.peer.take().filter(|_| !self.slots.is_empty());
            tokio::select! {
                biased;
                () = self.signal.raised() => {}
                () = clock.sleep_until(recheck.map_or(Duration::MAX, |at| at.0)) => {}
            }
            return;
        }
        self.silence.on_request();
        let fetched = self.fetch(recheck).await;
        match &fetched {
            Ok(_) | Err(FetchError::Refused(_)) => self.silence.on_response(),
            Err(FetchError::Peer(PeerError::TimedOut(_))) => self.patience.on_timeout(self.replicas.node.monotonic()),
            // A leader that is merely slow may have caused the reconnection.
            Err(FetchError::Peer(PeerError::Connect(error))) if error.kind() == io::ErrorKind::TimedOut && self.patience.is_raised() => {}
            Err(error) => self.silence.set_unreachable(matches!(error, FetchError::NoAddress | FetchError::Peer(PeerError::Connect(_)))),
        }
        match fetched {
            Ok((response, frame)) => {
                self.backoff = Backoff::default();
                self.session.on_response(response.session_id);
                self.apply(&response, &frame);
            }
            Err(error) => {
                self.session.reset();
                if self.backoff.fail(self.replicas.node.monotonic(), self.config.fetch_backoff) {
                    tracing::warn!(leader = self.leader.get(), %error, "replica_fetch_failed");
                }
            }
        }
    }

    async fn await_flush(&mut self) {
        let deadline = self.replicas.node.monotonic() + FLUSH_WAIT;
        while let Some(partition) = self.flushing.last() {
            if partition.readiness(&self.replicas, self.leader, self.registration.waiter()) != Readiness::Flushing {
                self.flushing.pop();
                continue;
            }
            tokio::select! {
                biased;
                () = self.signal.raised() => {}
                () = self.replicas.node.os.clock.sleep_until(deadline.0) => self.flushing.clear(),
            }
        }
    }

    /// Builds the next request and drops the partitions that are gone. Returns when a partition that it leaves out is due.
    fn prepare(&mut self) -> Option<Monotonic> {
        let Self { replicas, leader, config, session, request, slots, registration, .. } = self;
        let (now, mut recheck) = (replicas.node.monotonic(), None);
        session.begin(request);
        slots.retain(|key, slot| {
            let readiness = slot.partition.readiness(replicas, *leader, registration.waiter());
            let allowance = replicas.allowance(Side::Follower, &slot.partition, replicas.node.id());
            let (sent, due) = match readiness {
                Readiness::Ready(_) if slot.backoff.until > now => (None, Some(slot.backoff.until)),
                Readiness::Ready(position) if allowance != Some(0) => (Some(position), None),
                Readiness::Ready(_) | Readiness::Flushing | Readiness::Repairing => (None, Some(now + RECHECK)),
                Readiness::Gone => (None, None),
            };
            recheck = recheck.into_iter().chain(due).min();
            (slot.sent, slot.is_throttled) = (sent, allowance.is_some());
            session.update(request, *key, sent.map(|position| slot.wanted(position, config.fetch_max_bytes)));
            readiness != Readiness::Gone
        });
        recheck
    }

    async fn fetch(&mut self, recheck: Option<Monotonic>) -> Result<(FetchResponse, Bytes), FetchError> {
        let Self { replicas, config, request, silence, patience, .. } = self;
        let timeout = patience.timeout(replicas.node.monotonic()).min(config.socket_timeout);
        let address = replicas.node.cluster.peer_address(&replicas.node.image(), self.leader).ok_or(FetchError::NoAddress)?;
        let connected = self.peer.take().filter(|peer| *peer.address() == address);
        let peer = self
            .peer
            .insert(connected.unwrap_or_else(|| Peer::new(replicas.node.cluster.security.to_brokers(), address, "replica-fetcher")));
        if !peer.is_connected() {
            // A firewall that drops packets never refuses the connection.
            silence.set_unreachable(!patience.is_raised());
            peer.open(if patience.is_raised() { timeout } else { config.socket_timeout }).await?;
            silence.set_unreachable(false);
        }
        let wait = recheck.map_or(config.fetch_wait_max, |at| config.fetch_wait_max.min(at - replicas.node.monotonic()));
        let (replica_id, replica_epoch) = (replicas.node.id().get(), replicas.node.cluster.broker_epoch().unwrap_or(-1));
        request.replica_state = ReplicaState { replica_id, replica_epoch, ..ReplicaState::default() };
        request.cluster_id.get_or_insert_with(|| replicas.node.cluster.id.clone());
        request.max_wait_ms = i32::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(i32::MAX);
        (request.min_bytes, request.max_bytes) = (config.fetch_min_bytes, config.fetch_response_max_bytes);
        let (response, frame) = peer.call_with_frame(request, FETCH_VERSION, wait + timeout).await?;
        if response.error_code == 0 { Ok((response, frame)) } else { Err(FetchError::Refused(response.error_code)) }
    }

    fn apply(&mut self, response: &FetchResponse, frame: &[u8]) {
        for topic in &response.responses {
            for data in &topic.partitions {
                let key = Key { topic: TopicId(topic.topic_id.0), partition: PartitionIndex(data.partition_index) };
                let applied = self.apply_to(key, data, frame);
                let Some(slot) = self.slots.get_mut(&key) else { continue };
                match applied {
                    Ok(()) => slot.backoff = Backoff::default(),
                    Err(error) if slot.backoff.fail(self.replicas.node.monotonic(), self.config.fetch_backoff) => {
                        let (topic, partition) = (&*slot.partition.topic, data.partition_index);
                        tracing::warn!(leader = self.leader.get(), topic, partition, %error, "replica_fetch_failed");
                    }
                    Err(_) => {}
                }
            }
        }
        self.turns.perform(frame, &self.replicas);
    }

    fn apply_to(&mut self, key: Key, data: &PartitionData, frame: &[u8]) -> Result<(), FetchError> {
        let Self { replicas, slots, turns, .. } = self;
        let Some((sent, slot)) = slots.get_mut(&key).and_then(|slot| Some((slot.sent.take()?, slot))) else { return Ok(()) };
        let (log_start, high_watermark) = (Offset(data.log_start_offset), Offset(data.high_watermark));
        let reported = (sent, log_start, high_watermark);
        let truncated = |has_effect: bool| if has_effect { Ok(()) } else { Err(FetchError::Inconsistent) };
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return truncated(
                slot.partition.truncate(replicas, reported, |log| follower::after_out_of_range(log, log_start, high_watermark)),
            );
        }
        if let Some(continues_at) = offset_in_extension(data).filter(|_| data.error_code == ErrorCode::OffsetMovedToTieredStorage.code()) {
            slot.partition.on_moved_to_tier(replicas, sent, (log_start, continues_at));
        }
        if data.error_code != 0 {
            return Err(FetchError::Refused(data.error_code));
        }
        if data.diverging_epoch.end_offset >= 0 {
            let (epoch, end) = (LeaderEpoch(data.diverging_epoch.epoch), Offset(data.diverging_epoch.end_offset));
            return truncated(slot.partition.truncate(replicas, reported, |log| follower::after_divergence(log, epoch, end)));
        }
        if offset_in_extension(data).is_some_and(|purged_to| slot.partition.on_leader_purged(replicas, purged_to)) {
            return Ok(());
        }
        let bytes: &[u8] = if let Records::Bytes(bytes) = &data.records { bytes } else { &[] };
        let verified = Fetched::verify(bytes, sent.leader_epoch);
        if verified.is_err() {
            slot.report_invalid(replicas, self.leader, sent.fetch_offset, &mut self.reports);
        }
        let records = verified?;
        let is_stalled = records.is_some() && !slot.partition.takes_copies();
        let records = records.filter(|_| !is_stalled);
        if records.is_some() {
            replicas.node.metrics.replication_fetched_bytes.add(bytes.len() as u64);
            self.flushing.push(Arc::clone(&slot.partition));
        }
        if slot.is_throttled {
            replicas.throttles.charge(Side::Follower, bytes.len() as u64);
        }
        let response = Response { records, frame, high_watermark, log_start };
        truncated(slot.partition.copy(replicas, (replicas.node.now(), self.registration.waiter()), (sent, response), turns))?;
        if is_stalled {
            slot.partition.on_stalled(replicas);
            return Err(FetchError::DiskFull);
        }
        Ok(())
    }
}

/// The offset that a Milena leader adds to a partition's response.
fn offset_in_extension(data: &PartitionData) -> Option<Offset> {
    Some(Offset(i64::from_be_bytes(extension_of(&data.unknown_tagged_fields)?.try_into().ok()?)))
}

impl Slot {
    /// Asks `leader` to check its segment at `offset`.
    fn report_invalid(&self, replicas: &Replicas, leader: BrokerId, offset: Offset, reports: &mut JoinSet<()>) {
        while reports.try_join_next().is_some() {}
        if reports.len() < REPORTS_MAX {
            let mut peers = Peers::of(&replicas.node, &self.partition);
            reports.spawn(async move { drop(peers.call(leader, Action::Suspect { offset: offset.get() }).await) });
        }
    }

    fn wanted(&self, position: Position, max_bytes: i32) -> FetchPartition {
        FetchPartition {
            partition: self.partition.index.get(),
            current_leader_epoch: position.leader_epoch.get(),
            fetch_offset: position.fetch_offset.get(),
            last_fetched_epoch: position.last_epoch.get(),
            log_start_offset: position.log_start.get(),
            partition_max_bytes: max_bytes,
            ..FetchPartition::default()
        }
    }
}

impl Backoff {
    /// Doubles the pause. Returns `true` once, when it reaches `limit`: by then the failure is worth logging.
    fn fail(&mut self, now: Monotonic, limit: Duration) -> bool {
        let (before, limit) = (self.pause, limit.max(FIRST_BACKOFF));
        self.pause = (before * 2).clamp(FIRST_BACKOFF, limit);
        self.until = now + self.pause;
        before < limit && self.pause == limit
    }
}

//! Copies partitions from one leader over one connection.
//!
//! A fetch offset acknowledges what is durable. The leader serves records as soon as they are in its segment, so its fsync overlaps the
//! followers'. The fetcher chooses between two modes whenever no request is in flight:
//!
//! - In lock step, it fetches, appends, waits until the appends are durable, and fetches again. This needs the fewest requests and fsyncs.
//! - If the round trip is long, or its disk is slow or shared with bulk work, it pipelines (`engine/replica/pipeline`): the leader continues after what it has sent,
//!   and a request follows each write. Over a long distance, requests also follow at a fixed pace while records arrive.
//!
//! A fetcher with a partition of `durability=majority` always pipelines, so that it can report records that are written but not durable.
//! It does so only if their fsync takes longer than [`WRITTEN_DELAY`], which spares a healthy disk the extra requests.
//!
//! A fetcher on the route through the object store stays in lock step, and paces the requests that ask for that route.
//!
//! With `milena.replication.interval.ms`, a fetcher in either mode keeps that interval between its requests while the responses are small.
//!
//! A new partition joins the open session. So that it does not wait for a parked fetch, the fetcher sends another request behind that one,
//! which makes the leader answer it.
//!
//! A fetcher without anything to fetch probes the leader with ApiVersions while another fetcher awaits its route (`lane`).
//!
//! Budget per response: one buffer, one CRC per batch, one write per partition, and one journal frame for each piece between two yields.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_config::broker::{PEER_STALL_TIMEOUT_MS, REPLICATION_INTERVAL_MS};
use milena_config::broker_config::ReplicationConfig;
use milena_control::controller::stall_timeout;
use milena_engine::planted::Planted;
use milena_engine::replica::bulk::LARGE_RESPONSE_BYTES;
use milena_engine::replica::pipeline::{REQUESTS_PER_ROUND_TRIP, RoundTrip};
use milena_engine::replica::transit::{Pace, Reference};
use milena_engine::types::{BrokerId, Monotonic};
use milena_node::observability::metrics::racks::Proximity;
use milena_node::runtime::compression::{self, Decompressor};
use milena_node::runtime::peer::{PeerError, Pipelined};
use milena_node::runtime::waiters::{Registration, Signal};
use milena_protocol::extensions;
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::fetch_request::{FetchRequest, ReplicaState};
use milena_protocol::messages::fetch_response::FetchResponse;
use milena_storage::replica::Replicas;
use milena_storage::replica::pipeline::{FetchMode, held_in};
use milena_storage::replica::tier::Tier;
use milena_storage::replica::tier::transit::TransitError;
use tokio::sync::mpsc::UnboundedReceiver;

use super::backoff::Backoff;
use super::claims::Assigned;
use super::lane::Lane;
use super::patience::Patience;
use super::route::{Route, Router};
use super::route_health::{RouteHealth, Standby};
use super::session::Session;
use super::silence::Silence;
use super::slots::{Next, Slots, bytes_by_topic, error_name};

/// Topic IDs, the broker epoch and leader hints.
const FETCH_VERSION: i16 = 17;
/// How long a fetcher in lock step waits for the disk before it continues without the partitions that are still flushing.
const FLUSH_WAIT: Duration = Duration::from_millis(200);
/// How long a fetcher waits for an fsync before it reports the records as written.
const WRITTEN_DELAY: Duration = Duration::from_millis(2);
/// Leaves room for requests whose responses are queued behind large ones.
const IN_FLIGHT_MAX: usize = REQUESTS_PER_ROUND_TRIP as usize + 4;
/// A pipelined response has this fraction of `replica.fetch.response.max.bytes`, which bounds the bytes in flight.
const PIPELINED_RESPONSE_DIVISOR: i32 = 4;
/// A response of this size suspends the interval for one interval. Requests then cost little, and the follower may have a backlog.
const UNPACED_RESPONSE_BYTES: usize = 256 << 10;

/// See the module documentation.
pub(crate) struct Fetcher {
    replicas: Arc<Replicas>,
    router: Arc<Router>,
    leader: BrokerId,
    route: Route,
    health: RouteHealth,
    pace: Pace,
    silence: Arc<Silence>,
    config: ReplicationConfig,
    connection: Option<Pipelined>,
    session: Session,
    request: FetchRequest,
    slots: Slots,
    in_flight: VecDeque<InFlight>,
    /// The number of requests sent.
    sent: u64,
    /// The mode of the last request.
    mode: FetchMode,
    /// The leader's cursors are ahead of the logs. A request in lock step resets them.
    has_discarded: bool,
    /// A partition was added since the last request.
    has_added: bool,
    /// An ApiVersions request was sent as a probe or behind the fetch in flight, and its response has not been read.
    has_interrupted: bool,
    /// A request is being prepared or written, or a response is being read from the object store. Cancelling that leaves the session and
    /// the connection in an unknown state.
    is_in_transfer: bool,
    /// Some append is not acknowledged yet.
    owes_acknowledgement: bool,
    /// When the next request must report written records, if their fsync has not caused one by then.
    written_due: Option<Monotonic>,
    /// Until then, more records are likely.
    busy_until: Monotonic,
    /// No request is sent before this time, except for a new partition.
    interval_ends: Monotonic,
    /// When the last response of [`UNPACED_RESPONSE_BYTES`] arrived.
    large_response_at: Monotonic,
    /// When the last response arrived.
    heard_at: Monotonic,
    round_trip: RoundTrip,
    backoff: Backoff,
    patience: Patience,
    signal: Arc<Signal>,
    _registration: Registration,
}

struct InFlight {
    number: u64,
    sent_at: Monotonic,
    /// Includes the time for which the leader may hold it.
    timeout: Duration,
}

struct Received {
    response: FetchResponse,
    /// The buffer that holds the response's records.
    frame: Bytes,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("the leader has no address on the inter-broker listener")]
    NoAddress,
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("the leader responded with {}", error_name(*.0))]
    Refused(i16),
    #[error(transparent)]
    Transit(#[from] TransitError),
}

impl Fetcher {
    pub(crate) fn new(replicas: Arc<Replicas>, router: Arc<Router>, lane: Arc<Lane>, route: Route, silence: Arc<Silence>) -> Self {
        let leader = lane.leader;
        let signal = Arc::new(Signal::default());
        let registration = replicas.waiters.register(Arc::clone(&signal));
        Self {
            leader,
            route,
            health: RouteHealth::new(lane, route),
            pace: Pace::default(),
            silence,
            config: replicas.node.config.replication(),
            connection: None,
            session: Session::default(),
            request: FetchRequest::default(),
            slots: Slots::new(Arc::clone(&replicas), leader, registration.waiter(), route),
            in_flight: VecDeque::new(),
            sent: 0,
            mode: FetchMode::LockStep,
            has_discarded: false,
            has_added: false,
            has_interrupted: false,
            is_in_transfer: false,
            owes_acknowledgement: false,
            written_due: None,
            busy_until: Monotonic::default(),
            interval_ends: Monotonic::default(),
            large_response_at: Monotonic::default(),
            heard_at: Monotonic::default(),
            round_trip: RoundTrip::default(),
            backoff: Backoff::default(),
            patience: Patience::new(stall_timeout(replicas.node.config.settings.get(PEER_STALL_TIMEOUT_MS))),
            signal,
            _registration: registration,
            router,
            replicas,
        }
    }

    /// Runs until `added` is closed.
    pub(crate) async fn run(mut self, mut added: UnboundedReceiver<Assigned>) {
        loop {
            tokio::select! {
                biased;
                assigned = added.recv() => {
                    let Some(assigned) = assigned else { return };
                    self.on_added(assigned);
                }
                stepped = self.step() => {
                    // Outside `step`, because a new partition must not cancel it halfway through a response.
                    let handled = match stepped {
                        Ok(Some(Received { response, frame })) => self.on_response(&response, &frame).await,
                        Ok(None) => Ok(()),
                        Err(error) => Err(error),
                    };
                    if let Err(error) = handled {
                        self.on_error(&error);
                    }
                    tokio::task::coop::consume_budget().await;
                }
            }
        }
    }

    /// Sees to it that a parked fetch does not delay the partition, and with it a failover, by `replica.fetch.wait.max.ms`.
    fn on_added(&mut self, assigned: Assigned) {
        let is_new = self.slots.add(assigned);
        self.backoff = Backoff::default();
        self.has_added = true;
        let can_interrupt = self.connection.as_ref().is_some_and(|connection| !connection.needs_login());
        if !is_new || self.is_in_transfer || !(self.in_flight.is_empty() || can_interrupt) {
            self.reset();
        }
    }

    /// Abandons the requests in flight. The next one opens a session.
    fn reset(&mut self) {
        if !self.in_flight.is_empty() || self.has_interrupted {
            self.in_flight.clear();
            self.connection = None;
        }
        self.has_interrupted = false;
        self.is_in_transfer = false;
        self.session.reset();
        self.pace.forget_offer();
        self.mode = FetchMode::LockStep;
        self.release_departed();
    }

    fn release_departed(&mut self) {
        self.slots.release_departed(self.in_flight.front().map(|request| request.number));
    }

    /// Receives a response or sends a request. Cancel-safe, provided that [`Fetcher::reset`] follows if `is_in_transfer` is set.
    async fn step(&mut self) -> Result<Option<Received>, FetchError> {
        if self.in_flight.is_empty() {
            self.skip_interruption().await?;
            let continues = self.choose_mode().await;
            return self.send(continues).await.map(|()| None);
        }
        if self.has_added && self.mode != FetchMode::Pipelined && !self.has_interrupted {
            return self.interrupt().await.map(|()| None);
        }
        let Some((response, frame)) = self.receive().await? else { return self.send(true).await.map(|()| None) };
        match extensions::STORE_REFERENCE.find(&response.unknown_tagged_fields) {
            Some(reference) => Box::pin(self.on_reference(reference)).await.map(Some),
            None => Ok(Some(Received { response, frame })),
        }
    }

    /// The object store, if this fetcher's route goes through it.
    fn store(&self) -> Option<&Arc<Tier>> {
        self.replicas.tier.as_ref().filter(|_| self.route == Route::Store)
    }

    /// Reads the response from the object store. A failure closes the connection, whose session and compression have moved on.
    async fn on_reference(&mut self, reference: &[u8]) -> Result<Received, FetchError> {
        let invalid = || PeerError::Io(io::Error::new(io::ErrorKind::InvalidData, "invalid reference to the object store"));
        let reference = Reference::parse(reference).ok_or_else(invalid)?;
        self.silence.on_response();
        self.health.on_fetched(self.replicas.node.monotonic());
        self.is_in_transfer = true;
        let mut parcel = self.store().ok_or_else(invalid)?.get_response(&reference).await?;
        self.pace.on_success();
        let connection = self.connection.as_mut().expect("a request is in flight");
        let (response, frame) = connection.receive_instead::<FetchRequest>(parcel.take_parts()).await?;
        self.is_in_transfer = false;
        Ok(Received { response, frame })
    }

    /// Makes the leader answer the fetch in flight. A second fetch would do that too, but in lock step it would get the same records again.
    async fn interrupt(&mut self) -> Result<(), FetchError> {
        let connection = self.connection.as_mut().expect("a request is in flight");
        let request = ApiVersionsRequest::default();
        let timeout = self.config.socket_timeout;
        self.is_in_transfer = true;
        self.replicas.node.os.clock.timeout(timeout, connection.send(&request, 0)).await.ok_or(PeerError::TimedOut(timeout))??;
        self.is_in_transfer = false;
        self.has_interrupted = true;
        Ok(())
    }

    async fn skip_interruption(&mut self) -> Result<(), FetchError> {
        let Some(connection) = self.connection.as_mut().filter(|_| self.has_interrupted) else { return Ok(()) };
        let timeout = self.patience.timeout(self.replicas.node.monotonic()).min(self.config.socket_timeout);
        let received = self.replicas.node.os.clock.timeout(timeout, connection.receive::<ApiVersionsRequest>()).await;
        received.ok_or(PeerError::TimedOut(timeout))??;
        self.has_interrupted = false;
        self.silence.on_response();
        self.health.on_answer(self.replicas.node.monotonic());
        Ok(())
    }

    /// Waits until there may be something to fetch, at most until `recheck`. It probes the leader instead if that is due.
    async fn stand_by(&mut self, recheck: Option<Monotonic>) -> Result<(), FetchError> {
        self.reset();
        self.silence.end();
        let wake_at = match self.health.standby(self.replicas.node.monotonic(), !self.slots.is_empty()) {
            Standby::Probe => {
                self.connection = self.connect().await?;
                return if self.connection.is_some() { self.interrupt().await } else { Ok(()) };
            }
            Standby::WaitUntil(at) => Some(at),
            Standby::Disconnect => {
                self.connection = None;
                None
            }
        };
        let wake_at = wake_at.into_iter().chain(recheck).min().map_or(Duration::MAX, |at| at.0);
        tokio::select! {
            biased;
            () = self.signal.raised() => {}
            () = self.health.lane.newly_awaited(self.route) => {}
            () = self.replicas.node.os.clock.sleep_until(wake_at) => {}
        }
        Ok(())
    }

    /// Waits until the next request is due. Returns whether the leader will continue after its last response.
    async fn choose_mode(&mut self) -> bool {
        let clock = self.replicas.node.os.clock.clone();
        let hands_over = !self.slots.is_empty() && self.health.has_fallback();
        if !hands_over && self.backoff.until() > self.replicas.node.monotonic() {
            clock.sleep_until(self.backoff.until().0).await;
        }
        let has_slow_disk = self.replicas.log_directories.journals().any(|journal| journal.is_slow_for_lock_step());
        let gains = self.round_trip.is_worth_pipelining() || (has_slow_disk && self.round_trip.is_known());
        let reports_written = self.slots.has_majority() && self.round_trip.is_known();
        let pipelines = !self.has_discarded && self.session.is_open() && (gains || reports_written);
        let continues = pipelines && self.mode == FetchMode::Pipelined;
        let deadline = self.replicas.node.monotonic() + if continues { WRITTEN_DELAY } else { FLUSH_WAIT };
        while !(continues && gains) && self.slots.is_flushing() {
            if clock.timeout_at(deadline.0, self.signal.raised()).await.is_none() {
                self.slots.forget_flushes();
            }
        }
        // A new partition may be in a failover, and does not wait.
        let paced_until = self.store().filter(|_| !self.has_added).and_then(|tier| self.pace.next_fetch(tier.transit_interval()));
        if let Some(due) = paced_until {
            clock.sleep_until(due.0).await;
        } else if !self.has_added && self.replicas.node.monotonic() < self.interval_ends {
            clock.sleep_until(self.interval_ends.0).await;
        }
        // Only after the waits, which a new partition may cancel.
        self.has_discarded = false;
        self.mode = match paced_until {
            Some(_) => FetchMode::Store,
            None if pipelines => FetchMode::Pipelined,
            None => FetchMode::LockStep,
        };
        continues
    }

    async fn send(&mut self, continues: bool) -> Result<(), FetchError> {
        let clock = self.replicas.node.os.clock.clone();
        self.sent += 1;
        self.has_added = false;
        self.written_due = None;
        self.is_in_transfer = true;
        self.session.begin_after(&mut self.request, self.in_flight.len());
        if !self.slots.is_empty() {
            self.health.on_use(self.replicas.node.monotonic());
        }
        let routes = self.router.routes(&self.replicas, &self.health.lane);
        let prepared = self.slots.prepare(&mut self.session, &mut self.request, Next { number: self.sent, continues }, routes);
        self.health.set_awaited(self.slots.awaited());
        self.release_departed();
        self.owes_acknowledgement = prepared.owes_acknowledgement;
        if self.session.is_empty() {
            return self.stand_by(prepared.recheck).await;
        }
        self.silence.on_request();
        let timeout = self.patience.timeout(self.replicas.node.monotonic()).min(self.config.socket_timeout);
        // It is put back only after a complete write.
        let connection = if self.in_flight.is_empty() { self.connect().await? } else { self.connection.take() };
        let Some(mut connection) = connection else {
            self.reset();
            return Ok(());
        };
        let Self { replicas, config, request, mode, .. } = self;
        let sent_at = replicas.node.monotonic();
        let wait = prepared.recheck.map_or(config.fetch_wait_max, |at| config.fetch_wait_max.min(at - sent_at));
        let (replica_id, replica_epoch) = (replicas.node.id().get(), replicas.node.cluster.broker_epoch().unwrap_or(-1));
        request.replica_state = ReplicaState { replica_id, replica_epoch, ..ReplicaState::default() };
        request.cluster_id.get_or_insert_with(|| replicas.node.cluster.id.clone());
        mode.as_rack().clone_into(&mut request.rack_id);
        request.max_wait_ms = i32::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(i32::MAX);
        request.min_bytes = config.fetch_min_bytes;
        request.max_bytes = match (*mode, &replicas.tier) {
            (FetchMode::Store, Some(tier)) => tier.transit_bytes_max(),
            (FetchMode::Pipelined, _) => config.fetch_response_max_bytes / PIPELINED_RESPONSE_DIVISOR,
            (FetchMode::LockStep | FetchMode::Store, _) => config.fetch_response_max_bytes,
        };
        tokio::select! {
            biased;
            written = connection.send(request, FETCH_VERSION) => written?,
            () = clock.sleep(wait + timeout) => return Err(PeerError::TimedOut(wait + timeout).into()),
        }
        self.connection = Some(connection);
        self.is_in_transfer = false;
        let interval = self.interval();
        let has_backlog = sent_at < self.large_response_at + interval;
        self.interval_ends = if has_backlog { Monotonic::default() } else { sent_at + interval };
        self.in_flight.push_back(InFlight { number: self.sent, sent_at, timeout: wait + timeout + self.route.delay() });
        Ok(())
    }

    /// The least time between two requests.
    fn interval(&self) -> Duration {
        let node = &self.replicas.node;
        let millis = node.options.config().settings.get(REPLICATION_INTERVAL_MS);
        let applies = millis > 0 && node.proximity_of_broker(self.leader) != Proximity::SameRack;
        if applies { Duration::from_millis(millis.unsigned_abs().into()) } else { Duration::ZERO }
    }

    /// Takes the connection if it is still usable, or else opens one. `None` if that takes so long that the partitions go elsewhere.
    async fn connect(&mut self) -> Result<Option<Pipelined>, FetchError> {
        let Self { replicas, silence, patience, health, slots, .. } = self;
        let node = &replicas.node;
        let timeout = patience.timeout(node.monotonic()).min(self.config.socket_timeout);
        let address = node.cluster.peer_address(&node.image(), self.leader).ok_or(FetchError::NoAddress)?;
        match self.connection.take().filter(|connection| *connection.address() == address) {
            Some(connection) if connection.needs_login() => return Ok(Some(Box::pin(connection.log_in(timeout)).await?)),
            Some(connection) => return Ok(Some(connection)),
            None => {}
        }
        // A firewall that drops packets never refuses the connection.
        silence.set_unreachable(!patience.is_raised());
        let is_compressed = node.compresses_replication_with(self.leader);
        let decompressor = is_compressed.then(|| Decompressor::new(&node.admission)).flatten().map(Box::new);
        let client_id = if decompressor.is_some() { compression::CLIENT_ID } else { compression::PLAIN_CLIENT_ID };
        let timeout = if patience.is_raised() { timeout } else { self.config.socket_timeout };
        let mut opening = Box::pin(Pipelined::open(node.cluster.peer(self.leader, address, client_id), timeout, decompressor));
        loop {
            let check_at = health.on_trouble(node.monotonic());
            if !slots.is_empty() && health.has_fallback() {
                return Ok(None);
            }
            if let Some(opened) = node.os.clock.timeout_at(check_at.0, &mut opening).await {
                let connection = opened?;
                silence.set_unreachable(false);
                return Ok(Some(connection));
            }
        }
    }

    /// Waits for the next response. Returns `None` if another request is due first.
    async fn receive(&mut self) -> Result<Option<(FetchResponse, Bytes)>, FetchError> {
        let (Some(connection), Some(oldest), Some(latest)) = (&mut self.connection, self.in_flight.front(), self.in_flight.back()) else {
            unreachable!("a request is in flight")
        };
        let now = self.replicas.node.monotonic();
        let may_send = self.mode == FetchMode::Pipelined && self.in_flight.len() < IN_FLIGHT_MAX && !connection.needs_login();
        let is_busy = self.owes_acknowledgement || now < self.busy_until;
        let is_in_interval = now < self.interval_ends;
        let paced_until = if is_in_interval { self.interval_ends } else { latest.sent_at + self.round_trip.pace() };
        let has_room = self.in_flight.len() < REQUESTS_PER_ROUND_TRIP as usize / 2;
        let written_due = self.written_due.filter(|_| has_room && !is_in_interval);
        let due = (may_send && is_busy).then_some(written_due.map_or(paced_until, |due| due.min(paced_until)));
        if due.is_some_and(|due| due <= now) || (may_send && self.has_added) {
            return Ok(None);
        }
        // Sparse records are acknowledged at once. Under load, that would use up the window in bursts.
        let awaits_flush = may_send && self.owes_acknowledgement && has_room && !is_in_interval;
        let deadline = oldest.sent_at.max(self.heard_at) + oldest.timeout;
        let until = due.map_or(deadline, |due| due.min(deadline));
        tokio::select! {
            biased;
            received = connection.receive::<FetchRequest>() => Ok(Some(received?)),
            () = self.signal.raised(), if awaits_flush => Ok(None),
            () = self.replicas.node.os.clock.sleep_until(until.0) => {
                if until < deadline { Ok(None) } else { Err(PeerError::TimedOut(oldest.timeout).into()) }
            }
        }
    }

    async fn on_response(&mut self, response: &FetchResponse, frame: &[u8]) -> Result<(), FetchError> {
        let request = self.in_flight.pop_front().expect("a request is in flight");
        self.heard_at = self.replicas.node.monotonic();
        self.health.on_fetched(self.heard_at);
        if frame.len() >= UNPACED_RESPONSE_BYTES.min(self.config.fetch_max_bytes.unsigned_abs() as usize / 2) {
            self.large_response_at = self.heard_at;
            self.interval_ends = Monotonic::default();
        }
        self.silence.on_response();
        if response.error_code != 0 {
            return Err(FetchError::Refused(response.error_code));
        }
        self.pace.on_response(request.sent_at, extensions::STORE_OFFER.find(&response.unknown_tagged_fields).is_some());
        // Without a known round trip, a fetcher stays in lock step.
        match held_in(&response.unknown_tagged_fields).filter(|_| self.route != Route::Store) {
            Some(held) => self.round_trip.on_response(self.heard_at - request.sent_at, held),
            None => self.round_trip = RoundTrip::default(),
        }
        self.backoff = Backoff::default();
        self.session.on_response(response.session_id);
        if frame.len() >= LARGE_RESPONSE_BYTES && matches!(self.route, Route::Direct | Route::Bulk) {
            self.router.on_large_response(self.heard_at, &bytes_by_topic(response));
        }
        let applied = self.slots.apply(request.number, response, frame).await;
        self.release_departed();
        if applied.has_appended {
            (self.owes_acknowledgement, self.busy_until) = (true, self.heard_at + self.round_trip.get());
        }
        if applied.has_written {
            self.written_due.get_or_insert(self.heard_at + WRITTEN_DELAY);
        }
        self.has_discarded |= applied.has_discarded;
        if !self.in_flight.is_empty() {
            self.silence.on_request();
            if self.has_discarded || !self.session.is_open() {
                self.reset();
            }
        }
        Ok(())
    }

    fn on_error(&mut self, error: &FetchError) {
        let now = self.replicas.node.monotonic();
        if matches!(error, FetchError::Peer(error) if error.is_invalid_response()) {
            self.replicas.node.metrics.replication_invalid_responses.increment();
        }
        match error {
            FetchError::Refused(_) => {}
            FetchError::Transit(_) if Planted::KeepConnectionAfterFailedGet.is_on() => {
                self.in_flight.clear();
                return self.reset();
            }
            FetchError::Transit(_) => self.pace.on_failure(now),
            FetchError::Peer(PeerError::TimedOut(_)) => self.patience.on_timeout(now),
            // A leader that is merely slow may have caused the reconnection.
            FetchError::Peer(PeerError::Connect(error)) if error.kind() == io::ErrorKind::TimedOut && self.patience.is_raised() => {}
            error => self.silence.set_unreachable(matches!(error, FetchError::NoAddress | FetchError::Peer(PeerError::Connect(_)))),
        }
        if !matches!(error, FetchError::Refused(_)) {
            self.connection = None;
            self.health.on_trouble(now);
        }
        self.reset();
        if self.backoff.fail(now, self.config.fetch_backoff) {
            tracing::warn!(leader = self.leader.get(), %error, "replica_fetch_failed");
        }
    }
}

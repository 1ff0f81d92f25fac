//! One client's connection: its own task reads frames, begins requests in arrival order and sends replies in that order.
//!
//! Produce, Fetch and OffsetCommit have two halves: `begin` does at once all that may happen under a lock, and `finish` makes the reply when
//! what it waits for has come. Between the two, a request stands in a bounded ring. Produce requests may follow one another into the ring,
//! and so may offset commits, so that waiting for the disk does not stop the next. Any other request begins when the ring is empty. Every
//! other API has a single `handle`, awaited here.
//!
//! Deliberately not here: what a request means (`api`), which connections are taken (`listener`).
//!
//! Budget: at low load one wake-up, one read and one write a request; nothing is handed to another thread, nothing allocated
//! once warm on the produce and fetch path.
//!
//! Invariants: C1: replies leave in the order of their requests. C2: staged writes are performed before anything is awaited.
//! C3: an append turn is never held across an await. C4: a throttled connection begins no request until its throttle time is over.

pub mod head;
mod login;
pub mod receive;
mod sasl;
mod scope;
mod scratch;
mod waiting;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_control::cluster::user_connections::UserWatch;
use milena_control::controller::is_quorum_request;
use milena_engine::journal::gathering::Urgency;
use milena_engine::types::{Monotonic, Now};
use milena_node::observability::metrics::racks::Flow;
use milena_node::runtime::YIELD_BYTES;
use milena_node::runtime::shutdown::Stopping;
use milena_node::runtime::transport::Transport;
use milena_node::runtime::waiters::{Registration, Signal};
use milena_os::clock::Alarm;
use milena_os::net::Stream;
use milena_protocol::api::{self as wire, ApiKey};
use milena_protocol::{DecodeError, EncodeError};
use milena_requests::api;
use milena_requests::api::access::{Operation, Resource};
use milena_requests::api::context::{Broker, Caller, Context, Facts, ListenerKind, Principal, RequestInfo};
use milena_storage::replica::journal::Pause;
use milena_storage::replica::partition::turn::Turns;

use self::head::{Head, HeadError};
pub use self::login::AuthenticationError;
use self::receive::{FrameError, Receive};
pub(crate) use self::scope::Scope;
use crate::api::produce::NoReply;
use crate::api::reply::{Output, ReplyHead};
use crate::api::{fetch, pipelined_commit, produce};

/// Requests of one connection that may wait for their reply at once (Java's producer sends five).
const RING_MAX: usize = 64;

/// How long a connection that ends by a fault, or with the broker, may take to hand over its last replies.
const LAST_WORDS_MAX: Duration = Duration::from_secs(1);
/// Reply bytes that may be made before they are sent: pipelined requests share a write, and a client that does not read holds little.
const OUTPUT_MAX: usize = 64 * 1024;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum End {
    #[error("the client closed it")]
    ClosedByClient,
    #[error("the broker is stopping")]
    Stopping,
    #[error("idle for longer than connections.max.idle.ms")]
    Idle,
    #[error("a request of {frame} bytes held memory and received no data for {limit:?}")]
    Stalled { frame: usize, limit: Duration },
    #[error("a request of {frame} bytes waited for memory, and no request got any or made progress for {limit:?}")]
    NoMemory { frame: usize, limit: Duration },
    #[error("a request of {frame} bytes was still incomplete after other requests had waited for memory for {limit:?}")]
    SlowUpload { frame: usize, limit: Duration },
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Head(#[from] HeadError),
    #[error("a {key:?} request, version {version}: {error}")]
    Decode { key: ApiKey, version: i16, error: DecodeError },
    #[error("the reply to {key:?}, version {version}: {error}")]
    Encode { key: ApiKey, version: i16, error: EncodeError },
    #[error("{0:?} is not served")]
    NotServed(ApiKey),
    #[error("a produce request with acks=0 failed, which can only be reported by closing the connection")]
    UnansweredFailure,
    #[error("its user has been deleted")]
    UserDeleted,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Authentication(#[from] AuthenticationError),
}

impl End {
    /// Whether the client did something that an operator may want to see.
    pub fn is_clients_fault(&self) -> bool {
        matches!(
            self,
            Self::Frame(_) | Self::Head(_) | Self::Decode { .. } | Self::NotServed(_) | Self::Stalled { .. } | Self::Authentication(_)
        )
    }
}

/// A request whose reply is not made yet.
#[derive(Debug)]
pub(crate) enum Pending {
    Produce(Box<produce::PendingProduce>),
    Fetch(Box<fetch::PendingFetch>),
    Commit(Box<pipelined_commit::PendingCommit>),
}

impl Pending {
    /// If it is not, `signal` is raised when that may have changed.
    fn is_ready(&mut self, now: Monotonic, signal: &Arc<Signal>) -> bool {
        match self {
            Self::Produce(pending) => pending.is_ready(now),
            Self::Fetch(pending) => pending.is_ready(),
            Self::Commit(pending) => pending.is_ready(&Waker::from(Arc::clone(signal))),
        }
    }

    /// Its key, and to what it is the answer, until that is made.
    fn head(&self) -> (ApiKey, Option<ReplyHead>) {
        match self {
            Self::Produce(pending) => (ApiKey::Produce, pending.reply()),
            Self::Fetch(pending) => (ApiKey::Fetch, pending.reply()),
            Self::Commit(pending) => (ApiKey::OffsetCommit, Some(pending.reply)),
        }
    }

    fn deadline(&self) -> Option<Monotonic> {
        match self {
            Self::Produce(pending) => Some(pending.deadline()),
            Self::Fetch(pending) => Some(pending.deadline()),
            // The coordinator keeps its time.
            Self::Commit(_) => Some(Monotonic(Duration::MAX)),
        }
    }
}

/// What `begin_frames` stopped at.
enum Stopped {
    /// No whole frame is there, or the next one must wait for the ring.
    Here,
    /// This frame's request is handled alone.
    AtSingle(Range<usize>),
    /// The next frame is a Produce request that cannot begin until the transaction coordinator has responded.
    AtVerification(Box<produce::Plan>),
}

pub(crate) struct Connection {
    broker: Arc<Broker>,
    node: Arc<NodeContext>,
    scope: Scope,
    facts: Facts,
    caller: Caller,
    /// `None` on a listener without SASL.
    sasl: Option<Box<login::Sasl>>,
    /// From then on, requests go to `login`.
    session_ends: Monotonic,
    /// Present after a SCRAM login.
    user_watch: Option<UserWatch>,
    stream: Transport,
    signal: Arc<Signal>,
    registration: Registration,
    receive: Receive,
    output: Output,
    ring: VecDeque<Pending>,
    /// Of the session that fetches on this connection.
    idle: Option<Box<fetch::IdlePartitions>>,
    rack: fetch::InferredRack,
    turns: Turns,
    verifier: produce::Verifier,
    refusals: milena_engine::log::overtaking::Refusals<milena_protocol::ErrorCode>,
    /// A Produce has begun since `pause` was last decided.
    produced: bool,
    /// Must be over before more is read.
    pause: Option<Pause>,
    /// How many Produce requests have begun; `None`: a batch was refused or corrected, which ends sampling.
    produce_requests: Option<u64>,
    /// When the client last sent something, or got an answer: who waits for one is not silent.
    last_heard: Monotonic,
    /// When the last request in the ring was answered.
    answered_at: Monotonic,
    /// When the last read brought something, until that is begun.
    just_read: Option<Now>,
    read_since_yield: usize,
    /// For the deadlines of `wait`.
    alarm: Alarm,
    /// Of the large request that is being read, or that waits for memory.
    period: Option<waiting::Period>,
}

impl Connection {
    pub(crate) fn new(broker: Arc<Broker>, stream: Stream, facts: Facts) -> Self {
        Self::in_scope(broker, Scope::Broker, stream, facts)
    }

    pub(crate) fn in_scope(broker: Arc<Broker>, scope: Scope, stream: Stream, facts: Facts) -> Self {
        let signal = Arc::new(Signal::default());
        let registration = broker.replicas.waiters.register(Arc::clone(&signal));
        let receive = scope.receive(&broker.node);
        let last_heard = broker.node.now().monotonic;
        let turns = Turns::of_client(&broker.replicas);
        let alarm = Alarm::new(broker.node.os.clock.clone());
        Self {
            rack: fetch::InferredRack::of(&broker.node, facts.peer.ip()),
            node: Arc::clone(&broker.node),
            broker,
            scope,
            facts,
            caller: Caller::new(Principal::ANONYMOUS),
            sasl: None,
            session_ends: login::NEVER,
            user_watch: None,
            stream: Transport::plain(stream),
            signal,
            registration,
            receive,
            output: Output::default(),
            ring: VecDeque::new(),
            idle: None,
            turns,
            verifier: produce::Verifier::default(),
            refusals: Default::default(),
            produced: false,
            pause: None,
            produce_requests: Some(0),
            last_heard,
            answered_at: last_heard,
            just_read: None,
            read_since_yield: 0,
            alarm,
            period: None,
        }
    }

    /// Serves the client until either side ends it.
    pub(crate) async fn run(&mut self) -> End {
        match self.serve().await {
            Ok(never) => match never {},
            Err(end) => {
                // Who waits for records to come gets none from a broker that stops; who has sent some is answered.
                let owes = matches!(end, End::Stopping) && matches!(self.ring.front(), Some(Pending::Produce(_)));
                // A user who deletes itself gets the response, but a waiting fetch of a deleted user gets no more records.
                let owes = owes || matches!(end, End::UserDeleted) && !matches!(self.ring.front(), Some(Pending::Fetch(_)));
                if owes || end.is_clients_fault() || matches!(end, End::UnansweredFailure) {
                    self.answer_before_leaving().await;
                }
                self.abandon_ring();
                end
            }
        }
    }

    /// What was asked before the fault, or before the broker stopped, is still answered, if that can be told and the client takes it soon: a record
    /// that is committed and never acknowledged is sent again.
    async fn answer_before_leaving(&mut self) {
        let node = Arc::clone(&self.node);
        tokio::select! {
            biased;
            _ = self.answer_all() => {}
            () = silence(&node, Some(LAST_WORDS_MAX)) => {}
        }
    }

    async fn answer_all(&mut self) -> Result<(), End> {
        loop {
            let answered = self.answer_ready();
            self.send().await?;
            answered?;
            let Some(pending) = self.ring.front() else { return Ok(()) };
            let deadline = pending.deadline().map_or(Duration::MAX, |deadline| deadline.0);
            self.node.os.clock.timeout_at(deadline, self.signal.raised()).await;
        }
    }

    async fn serve(&mut self) -> Result<std::convert::Infallible, End> {
        if self.node.cluster.security.is_secured(&self.facts.listener) {
            Box::pin(self.log_in()).await?;
        }
        loop {
            // Who always has more to say lets the others of this thread have their turn too.
            tokio::task::coop::consume_budget().await;
            if self.read_since_yield >= YIELD_BYTES {
                self.read_since_yield = 0;
                tokio::task::yield_now().await;
            }
            self.check_user()?;
            match self.begin_frames()? {
                Stopped::Here => {}
                Stopped::AtVerification(plan) => {
                    self.verify_transaction(*plan).await?;
                    continue;
                }
                Stopped::AtSingle(frame) => {
                    self.handle_single(frame).await?;
                    if self.output.len() < OUTPUT_MAX {
                        continue;
                    }
                }
            }
            self.receive.rest();
            if self.answer_ready()? && self.may_begin_more() && self.output.len() < OUTPUT_MAX {
                continue;
            }
            self.send().await?;
            if self.ring.is_empty() && self.caller.meters().is_muted() {
                self.wait_while_muted().await?;
            } else if !self.may_begin_more() {
                self.wait().await?;
            }
        }
    }

    /// C4. Nothing is read meanwhile, so only the idle limit ends the connection of a client that is gone.
    async fn wait_while_muted(&mut self) -> Result<(), End> {
        let Some(until) = self.caller.meters().unmute() else { return Ok(()) };
        tokio::select! {
            biased;
            _ = self.scope.stopping(&self.node).begun() => return Err(End::Stopping),
            () = self.node.os.clock.sleep_until(until.0) => {}
            () = silence(&self.node, self.node.config.connections.max_idle) => return Err(End::Idle),
        }
        (self.last_heard, self.just_read) = (self.node.monotonic(), None);
        Ok(())
    }

    /// Sends what is made. A client that takes nothing is not waited for longer than one that says nothing, and not by a broker that
    /// stops.
    async fn send(&mut self) -> Result<(), End> {
        let Self { broker, node, scope, output, stream, last_heard, .. } = self;
        output.send_now_on(stream)?;
        if output.is_empty() {
            return Ok(());
        }
        while !output.is_empty() {
            let limit = node.config.connections.max_idle;
            tokio::select! {
                biased;
                sent = output.send_piece_on(stream, &broker.replicas) => sent?,
                () = last_words(node, scope.stopping(node)) => return Err(End::Stopping),
                () = silence(node, limit) => return Err(End::Idle),
            }
        }
        *last_heard = node.monotonic();
        Ok(())
    }

    /// Begins every whole frame whose turn it is, then performs the writes that were staged (C2).
    fn begin_frames(&mut self) -> Result<Stopped, End> {
        let started = self.caller.meters().start_timer(&self.node);
        let stopped = self.begin_until_stopped();
        let urgency = Urgency::of_client(self.last_heard, self.answered_at);
        self.turns.perform_with(urgency, self.receive.bytes(), &self.broker.replicas);
        if std::mem::take(&mut self.produced) {
            self.decide_pause();
        }
        self.caller.meters().stop_timer(&self.node, started);
        stopped
    }

    fn begin_until_stopped(&mut self) -> Result<Stopped, End> {
        let mut scratch = scratch::borrow();
        scratch.lend_ring(&mut self.ring);
        // One moment for all that one read has brought.
        let now = self.just_read.take().unwrap_or_else(|| self.node.now());
        while self.ring.len() < RING_MAX && !self.caller.meters().is_muted() {
            let Some(range) = self.receive.next_frame()? else { break };
            if self.scope.kind() == ListenerKind::Controller || now.monotonic >= self.session_ends {
                if self.ring.is_empty() {
                    return Ok(Stopped::AtSingle(range));
                }
                self.receive.untake(&range);
                break;
            }
            let frame = &mut self.receive.bytes()[range.clone()];
            let head = Head::parse(frame)?;
            let Head { key, version, correlation_id, body, .. } = head;
            let reply = ReplyHead { correlation_id, version, began: now.monotonic };
            let by = self.registration.waiter();
            let follows_own_kind = self.ring.back().is_none_or(|last| last.head().0 == key);
            if key == ApiKey::Produce && follows_own_kind {
                self.caller.begin_request(&self.broker, head.client_id);
                let admin = head.client_id == produce::ADMIN_CLIENT;
                if let Some(plan) = self.verifier.plan(&self.broker, &mut self.caller, &self.facts.peer, version, &frame[body..]) {
                    self.receive.untake(&range);
                    return Ok(Stopped::AtVerification(plan));
                }
                self.caller.count_request(&self.broker, &self.facts, now.monotonic, key, head.client_id);
                let (number, peer, verified) = (self.produce_requests.unwrap_or(0), &self.facts.peer, self.verifier.take());
                self.node.metrics.rack_bytes.of(Flow::Produce, self.rack.proximity()).add(frame.len() as u64);
                let refusals = &mut self.refusals;
                let request = produce::Request { reply, now, admin, number, frame, body, at: range.start, by, peer, verified, refusals };
                let pending = produce::begin(&self.broker, &mut self.caller, request, &mut scratch.produce, &mut self.turns)
                    .map_err(|error| End::Decode { key, version, error })?;
                self.node.metrics.requests.count(key, version);
                self.produced = true;
                self.produce_requests = self.produce_requests.filter(|_| !pending.is_misdescribed()).map(|begun| begun + 1);
                self.push_produce(pending, range)?;
            } else if key == ApiKey::OffsetCommit && follows_own_kind && frame.len() <= pipelined_commit::PIPELINED_BYTES_MAX {
                self.caller.begin_request(&self.broker, head.client_id);
                self.caller.count_request(&self.broker, &self.facts, now.monotonic, key, head.client_id);
                let request = RequestInfo { broker: &self.broker, facts: &self.facts, client_id: head.client_id, version };
                let pending = pipelined_commit::begin(&Context::new(request, &self.caller), reply, &frame[body..]);
                self.ring.push_back(Pending::Commit(pending.map_err(|error| End::Decode { key, version, error })?));
                self.node.metrics.requests.count(key, version);
            } else if !self.ring.is_empty() {
                self.receive.untake(&range);
                break;
            } else if key == ApiKey::Fetch {
                self.caller.begin_request(&self.broker, head.client_id);
                let client = fetch::Client { id: head.client_id, facts: &self.facts, inferred: &mut self.rack };
                let request = fetch::Request { reply, body: &frame[body..], by, client, signal: &self.signal, idle: &mut self.idle };
                let pending = fetch::begin(&self.broker, &mut self.caller, request, &mut scratch.fetch).map_err(|error| End::Decode {
                    key,
                    version,
                    error,
                })?;
                self.node.metrics.requests.count(key, version);
                self.ring.push_back(Pending::Fetch(pending));
            } else {
                return Ok(Stopped::AtSingle(range));
            }
        }
        Ok(Stopped::Here)
    }

    async fn verify_transaction(&mut self, plan: produce::Plan) -> Result<(), End> {
        self.receive.rest();
        self.answer_ready()?;
        self.send().await?;
        tokio::select! {
            biased;
            () = self.verifier.verify(&self.broker, plan) => Ok(()),
            _ = self.node.stopping.begun() => Err(End::Stopping),
        }
    }

    /// Handles a request that is alone: everything before it is answered, nothing after it has begun.
    async fn handle_single(&mut self, range: Range<usize>) -> Result<(), End> {
        // It may wait for long (a JoinGroup until its members are there), and is charged as long; the shared buffer goes back first.
        let frame = self.receive.take_out(range);
        // What is answered already does not wait with it.
        self.send().await?;
        match frame.content() {
            frame if self.is_for_login(frame) => Box::pin(self.on_login_frame(frame)).await,
            frame if self.scope.kind() == ListenerKind::Controller && is_quorum_request(frame) => self.handle_quorum_request(frame).await,
            frame if self.scope.kind() == ListenerKind::Controller => self.handle_frame(frame).await,
            frame => self.handle_client_frame(frame).await,
        }
    }

    /// `range` is where the request lies in the received bytes.
    fn push_produce(&mut self, pending: Box<produce::PendingProduce>, range: Range<usize>) -> Result<(), End> {
        let is_fenced = pending.is_fenced();
        self.ring.push_back(Pending::Produce(pending));
        if is_fenced {
            let frame = &self.receive.bytes()[range];
            let Head { version, client_id, body, .. } = Head::parse(frame)?;
            let request = RequestInfo { broker: &self.broker, facts: &self.facts, client_id, version };
            api::fenced::log_fenced_produce(&Context::new(request, &self.caller), &frame[body..]);
        }
        Ok(())
    }

    /// Handles a request that follows the login on a broker listener, and counts it in the client table.
    async fn handle_client_frame(&mut self, frame: &[u8]) -> Result<(), End> {
        let Head { key, version, client_id, body, .. } = Head::parse(frame)?;
        let now = self.node.monotonic();
        // From version 3 on, ApiVersions names the client's software, which is part of its identity in the table.
        let names_software = key == ApiKey::ApiVersions && version >= 3;
        if !names_software {
            let kind = api::request_kind::of(&self.node, key, version, &frame[body..]);
            self.caller.count_request(&self.broker, &self.facts, now, kind, client_id);
        }
        self.handle_frame(frame).await?;
        if names_software && self.facts.software.get().is_some() {
            self.caller.count_request(&self.broker, &self.facts, now, key, client_id);
        }
        Ok(())
    }

    async fn handle_frame(&mut self, frame: &[u8]) -> Result<(), End> {
        let Self { broker, node, scope, facts, caller, output, last_heard, .. } = self;
        let head = Head::parse(frame)?;
        // ApiVersions has no quota, and is served before the login.
        if head.key != ApiKey::ApiVersions {
            caller.begin_request(broker, head.client_id);
        }
        let (key, asked_version) = (head.key, head.version);
        let Some(handle) = api::handler(key, scope.kind()) else { return Err(End::NotServed(key)) };
        // A version of ApiVersions that we do not know is answered in version 0 (rule 1).
        let (lowest, highest) = milena_protocol::api::info(key).accepts;
        let known = (lowest..=highest).contains(&asked_version);
        let version = if known { asked_version } else { 0 };
        output.begin_frame(head.correlation_id, wire::response_header_version(key, version));
        let context = Context::new(RequestInfo { broker, facts, client_id: head.client_id, version: asked_version }, caller);
        let began = node.now().monotonic;
        node.metrics.requests.count(key, asked_version);
        let handled = tokio::select! {
            biased;
            handled = handle(&context, &frame[head.body..], output.encoder()) => handled,
            // Who waits for others (a group, an acknowledgement) is not waited for by a broker that stops.
            _ = scope.stopping(node).begun() => return Err(End::Stopping),
        };
        if handled.is_err() {
            // What goes out before the connection ends is whole replies.
            output.abandon_frame();
        }
        match handled {
            Ok(()) => {
                output.end_frame();
                *last_heard = node.monotonic();
                let took = *last_heard - began;
                node.metrics.request_time.of(key).observe(took);
                tell_answered(facts, caller, key, asked_version, head.correlation_id, took);
                Ok(())
            }
            Err(api::HandleError::Decode(error)) => Err(End::Decode { key, version, error }),
            Err(api::HandleError::Encode(error)) => Err(End::Encode { key, version, error }),
        }
    }

    async fn handle_quorum_request(&mut self, frame: &[u8]) -> Result<(), End> {
        if !self.caller.allows(&self.broker, &self.facts.peer, Operation::ClusterAction, Resource::CLUSTER) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "quorum requests need ClusterAction on the cluster").into());
        }
        let correlation_id = frame.get(4..).and_then(<[u8]>::first_chunk).ok_or(HeadError::Malformed)?;
        let body = self.output.begin_frame(i32::from_be_bytes(*correlation_id), 0);
        self.node.cluster.controller.serve_quorum_request(frame, body).await?;
        self.output.end_frame();
        self.last_heard = self.node.monotonic();
        Ok(())
    }

    /// Makes the replies that can be made, in order (C1). Says whether any was.
    fn answer_ready(&mut self) -> Result<bool, End> {
        let mut scratch = scratch::borrow();
        let now = self.node.monotonic();
        let started = self.caller.meters().start_timer(&self.node);
        let mut answered = false;
        while let Some(pending) = self.ring.front_mut() {
            let ready = pending.is_ready(now, &self.signal);
            match pending {
                Pending::Fetch(fetch) if !ready => {
                    if self.receive.has_whole_frame() {
                        fetch.on_next_request();
                    }
                    // Woken, or its time is over: what has come is counted anew.
                    if !fetch::look_again(&self.broker.replicas, fetch, self.registration.waiter()) {
                        break;
                    }
                }
                Pending::Produce(_) | Pending::Commit(_) if !ready => break,
                Pending::Produce(_) | Pending::Fetch(_) | Pending::Commit(_) => {}
            }
            answered = true;
            self.last_heard = now;
            self.answered_at = now;
            let (key, head) = pending.head();
            if let Some(head) = head {
                let took = now - head.began;
                self.node.metrics.request_time.of(key).observe(took);
                tell_answered(&self.facts, &self.caller, key, head.version, head.correlation_id, took);
            }
            let finished = match self.ring.pop_front() {
                Some(Pending::Produce(pending)) => {
                    produce::finish(&self.node, &self.facts, pending, &mut scratch.produce, &mut self.output)
                }
                Some(Pending::Fetch(mut pending)) => {
                    fetch::admit(&self.broker, &mut self.caller, &self.facts, &mut pending);
                    let connection = (self.registration.waiter(), &mut self.idle);
                    fetch::finish(&self.broker, &self.facts, pending, &mut scratch.fetch, &mut self.output, connection)
                        .map_err(NoReply::Encode)
                }
                Some(Pending::Commit(pending)) => {
                    let connection = RequestInfo { broker: &self.broker, facts: &self.facts, client_id: &[], version: 0 };
                    pending.finish(Context::new(connection, &self.caller), &mut self.output).map_err(NoReply::Encode)
                }
                None => break,
            };
            finished.map_err(|none| match none {
                NoReply::OnlyClosingTells => End::UnansweredFailure,
                NoReply::Encode(error) => End::Encode { key, version: head.map_or(-1, |head| head.version), error },
            })?;
        }
        scratch.take_ring_back(&mut self.ring);
        self.caller.meters().stop_timer(&self.node, started);
        Ok(answered)
    }

    fn may_begin_more(&self) -> bool {
        self.ring.is_empty() && self.receive.has_whole_frame()
    }

    /// The client is gone: what waits for it is taken out of the partitions and the session cache.
    fn abandon_ring(&mut self) {
        let waiter = self.registration.waiter();
        for pending in self.ring.drain(..) {
            if let Pending::Fetch(pending) = pending {
                fetch::abandon(&self.broker, pending, waiter);
            }
        }
    }
}

/// The line a request of `log.level=debug`.
fn tell_answered(facts: &Facts, caller: &Caller, key: ApiKey, version: i16, correlation_id: i32, took: Duration) {
    tracing::debug!(peer = %facts.peer, principal = %caller.principal(), api = ?key, version, correlation_id, took_us = took.as_micros(), "request_answered");
}

/// Returns when the broker stops and has waited for the client for `LAST_WORDS_MAX`.
async fn last_words(node: &NodeContext, stopping: &Stopping) {
    stopping.begun().await;
    silence(node, Some(LAST_WORDS_MAX)).await;
}

/// Returns after `limit`; never for `None`.
async fn silence(node: &NodeContext, limit: Option<Duration>) {
    match limit {
        Some(limit) => node.os.clock.sleep_until((node.now().monotonic + limit).0).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;

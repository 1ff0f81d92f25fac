//! The task that finds positions and fetches records ahead of the application.
//!
//! Each node has at most two responses in flight or unconsumed, and each may be at most its share of `fetch.max.bytes`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::fetch_response::FetchResponse;
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Shared;
use super::lookup::Answers;
use super::plan::{Plan, Planner, Readiness};
use super::session::{Session, Wanted};
use super::state::{Membership, Phase, Position, State};
use crate::backoff::deadline_after;
use crate::cluster::{Demand, Node, Query, Routed, Router, Topics, WakeAt};
use crate::config::property::wire_millis;
use crate::connection::{Connection, SendOptions};
use crate::{Error, ErrorKind, MemoryBudget, Result, TopicPartition, lock};

const RESPONSES_PER_NODE: usize = 2;

/// Counts a response as unconsumed for as long as any of its data is buffered.
#[derive(Debug)]
pub(super) struct ResponseSlot {
    unconsumed: Arc<AtomicUsize>,
    wake_fetcher: Arc<Notify>,
    /// Under a memory budget, a single response can hold up the next fetch.
    has_budget: bool,
}

impl Drop for ResponseSlot {
    fn drop(&mut self) {
        if self.unconsumed.fetch_sub(1, Ordering::AcqRel) >= RESPONSES_PER_NODE || self.has_budget {
            self.wake_fetcher.notify_one();
        }
    }
}

#[derive(Default)]
struct Source {
    session: Session,
    connection: Option<Connection>,
    fetching: bool,
    /// The fetch in flight asks only for the ends of partitions, so the broker holds it for up to `fetch.max.wait.ms`.
    is_held: bool,
    is_abandoned: bool,
    unconsumed: Arc<AtomicUsize>,
    /// Offset lookups in flight. A fetch waits for them, because their partitions could not join it until it returns.
    lookups: usize,
}

/// A finished lookup.
struct Lookup {
    /// The leader that was asked, or `None` for the coordinator.
    node: Option<i32>,
    tokens: BTreeMap<TopicPartition, u64>,
    answers: Answers<Found>,
}

enum Found {
    Phase(Phase),
    EpochEnd { leader_epoch: i32, end: Position },
}

type Response = (i32, Result<FetchResponse>);

pub(super) struct Fetcher {
    shared: Arc<Shared>,
    router: Router,
    sources: BTreeMap<i32, Source>,
    lookups: JoinSet<Lookup>,
    /// Holds at most one response for each node.
    responses: (mpsc::UnboundedSender<Response>, mpsc::UnboundedReceiver<Response>),
    /// The topics of the last metadata request.
    requested: BTreeSet<String>,
}

impl Fetcher {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let router = Router::new(shared.cluster.clone());
        Self {
            shared,
            router,
            sources: BTreeMap::new(),
            lookups: JoinSet::new(),
            responses: mpsc::unbounded_channel(),
            requested: BTreeSet::new(),
        }
    }

    /// Runs until the consumer is dropped.
    pub(super) async fn run(mut self) {
        while let Some(wake_at) = self.start_requests() {
            tokio::select! {
                biased;
                routed = self.router.next() => self.on_routed(routed),
                Some(lookup) = self.lookups.join_next() => self.on_lookup(lookup.expect("a lookup does not panic")),
                Some((node, response)) = self.responses.1.recv() => self.on_response(node, response),
                () = self.shared.wake_fetcher.notified() => {}
                () = wake_at.sleep() => {}
            }
        }
        for source in self.sources.values() {
            if let (Some(connection), Some((request, version))) = (&source.connection, source.session.closing_request()) {
                drop(connection.call(&request, version, self.shared.config.fetch_max_wait.saturating_add(Duration::from_secs(1))).await);
            }
        }
    }

    /// Returns when to plan again, or `None` when the task is finished.
    fn start_requests(&mut self) -> Option<WakeAt> {
        let (shared, now) = (self.shared.clone(), Instant::now());
        let metadata = shared.cluster.cached();
        let is_tight = shared.config.client.budget.as_ref().is_some_and(MemoryBudget::is_tight);
        let max_unconsumed = if is_tight { 1 } else { RESPONSES_PER_NODE };
        let readiness = |node| match self.sources.get(&node) {
            Some(source) if source.unconsumed.load(Ordering::Acquire) >= max_unconsumed => Readiness::Buffered,
            Some(source) if source.fetching || source.lookups > 0 => Readiness::Fetching,
            _ => Readiness::Ready,
        };
        let mut state = lock(&shared.state);
        if state.closed {
            return None;
        }
        let mut plan = Planner { now, config: &shared.config, metadata: &metadata, readiness }.plan(&mut state);
        self.start_lookups(&mut plan, &mut state);
        self.abandon_void_fetches(&plan, &mut state);
        if plan.needs_metadata {
            let is_new = state.partitions.keys().any(|partition| !self.requested.contains(partition.topic()));
            self.router.demand(if is_new { Demand::NewTopic } else { Demand::Stale });
        }
        if !state.partitions.is_empty() {
            plan.wake_at.include(self.router.maintain(now, || {
                self.requested = state.partitions.keys().map(|partition| partition.topic().to_owned()).collect_by_insert();
                // Subscribed topics are created by the group task. Here, a deleted topic that matched a pattern would come back.
                let auto_create = shared.config.auto_create && state.membership == Membership::Standalone;
                Query { auto_create, ..Query::new(Topics::Named(self.requested.iter().cloned().collect())) }
            }));
        }
        drop(state);
        shared.positions_changed.notify_waiters();
        let max_bytes = shared.config.fetch_max_bytes / (RESPONSES_PER_NODE * plan.sources.len().max(1));
        for (node, wanted) in plan.fetches {
            self.fetch(&metadata.nodes[&node], wanted, max_bytes);
        }
        Some(plan.wake_at)
    }

    /// A broker serves a connection's requests in order, so a fetch that nobody wants any more would delay the next one.
    fn abandon_void_fetches(&mut self, plan: &Plan, state: &mut State) {
        for (node, source) in self.sources.iter_mut().filter(|(node, source)| source.is_held && plan.sources.contains(node)) {
            if source.session.partitions.iter().all(|(name, wanted)| state.expects(name, wanted).is_none()) {
                (source.is_held, source.is_abandoned) = (false, true);
                self.router.abandon(*node);
            }
        }
    }

    fn start_lookups(&mut self, plan: &mut Plan, state: &mut State) {
        if !plan.committed.is_empty() {
            let (shared, partitions) = (self.shared.clone(), std::mem::take(&mut plan.committed));
            self.spawn_lookup(None, mark(state, &partitions), async move {
                let committed = shared.committed(&partitions, deadline_after(shared.config.client.api_timeout / 2)).await;
                let phase = |partition: &TopicPartition| match committed.as_ref().map_err(Error::clone)?.get(partition) {
                    Some(committed) => Ok(Phase::at(Position { offset: committed.offset, epoch: committed.leader_epoch.unwrap_or(-1) })),
                    None => Ok(Phase::Reset(shared.config.first_reset())),
                };
                partitions.iter().map(|partition| (partition.clone(), phase(partition).map(Found::Phase))).collect_by_insert()
            });
        }
        for (node, questions) in std::mem::take(&mut plan.resets) {
            plan.fetches.remove(&node);
            let shared = self.shared.clone();
            self.spawn_lookup(Some(node), mark(state, questions.keys()), async move {
                let answers = shared.reset_offsets(node, &questions).await.into_iter();
                answers.map(|(partition, answer)| (partition, answer.map(|position| Found::Phase(Phase::at(position))))).collect_by_insert()
            });
        }
        for (node, questions) in std::mem::take(&mut plan.validations) {
            plan.fetches.remove(&node);
            let shared = self.shared.clone();
            self.spawn_lookup(Some(node), mark(state, questions.keys()), async move {
                let answers = shared.epoch_ends(node, &questions).await.into_iter().zip(questions.values());
                answers
                    .map(|((partition, answer), &(leader_epoch, _))| (partition, answer.map(|end| Found::EpochEnd { leader_epoch, end })))
                    .collect_by_insert()
            });
        }
    }

    fn spawn_lookup(
        &mut self,
        node: Option<i32>,
        tokens: BTreeMap<TopicPartition, u64>,
        lookup: impl Future<Output = Answers<Found>> + Send + 'static,
    ) {
        if let Some(node) = node {
            self.sources.entry(node).or_default().lookups += 1;
        }
        self.lookups.spawn(async move { Lookup { node, tokens, answers: lookup.await } });
    }

    fn fetch(&mut self, node: &Node, wanted: BTreeMap<TopicPartition, Wanted>, max_bytes: usize) {
        let Some(connection) = self.router.connection(node) else { return };
        let config = &self.shared.config;
        let highest = match connection.version::<FetchRequest>() {
            Ok(highest) => highest,
            Err(error) => return wanted.keys().for_each(|partition| lock(&self.shared.state).fail(partition, error.clone())),
        };
        let wire_size = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
        let mut request = FetchRequest {
            max_wait_ms: wire_millis(config.fetch_max_wait),
            min_bytes: wire_size(config.fetch_min_bytes),
            max_bytes: wire_size(max_bytes.max(config.fetch_min_bytes.min(config.fetch_max_bytes))),
            isolation_level: config.isolation_code(),
            rack_id: config.rack.clone().unwrap_or_default(),
            ..Default::default()
        };
        let source = self.sources.entry(node.id).or_default();
        let state = lock(&self.shared.state);
        let end = |name: &TopicPartition| state.partitions.get(name).and_then(|partition| partition.end_offset);
        source.is_held = wanted.iter().all(|(name, wanted)| end(name).is_some_and(|end| wanted.offset >= end));
        drop(state);
        let version = source.session.prepare(&mut request, wanted, highest, wire_size(config.partition_max_bytes));
        (source.fetching, source.connection) = (true, Some(connection.clone()));
        let options =
            SendOptions { version, timeout: config.client.request_timeout.saturating_add(config.fetch_max_wait), splices: Vec::new() };
        let (responses, id) = (self.responses.0.clone(), node.id);
        connection.send(&request, &options, move |response| drop(responses.send((id, response))));
    }

    fn on_response(&mut self, node: i32, response: Result<FetchResponse>) {
        let source = self.sources.entry(node).or_default();
        (source.fetching, source.is_held) = (false, false);
        if std::mem::take(&mut source.is_abandoned) {
            source.session.on_failure();
            return;
        }
        let error = match response.and_then(|response| Error::check(response.error_code, None).map(|()| response)) {
            Ok(response) => {
                source.session.on_response(response.session_id);
                return self.on_partitions(node, response);
            }
            Err(error) => error,
        };
        let was_incremental = source.session.on_failure();
        if was_incremental && matches!(error.code(), Some(ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch)) {
            return;
        }
        self.router.demand(Demand::Stale);
        let mut state = lock(&self.shared.state);
        state.counters.fetch_failures += 1;
        for (partition, wanted) in &source.session.partitions {
            if state.expects(partition, wanted).is_some() {
                state.fail(partition, error.clone());
            }
        }
    }

    fn on_partitions(&mut self, node: i32, response: FetchResponse) {
        let (source, config) = (&self.sources[&node], &self.shared.config);
        source.unconsumed.fetch_add(1, Ordering::AcqRel);
        let slot = Arc::new(ResponseSlot {
            unconsumed: source.unconsumed.clone(),
            wake_fetcher: self.shared.wake_fetcher.clone(),
            has_budget: config.client.budget.is_some(),
        });
        let mut received = BTreeMap::new();
        for topic in &response.responses {
            received.extend(topic.partitions.iter().map(|data| ((topic.topic.as_str(), topic.topic_id, data.partition_index), data)));
        }
        let mut state = lock(&self.shared.state);
        state.counters.fetches += 1;
        let mut stuck = Vec::new();
        for (name, wanted) in &source.session.partitions {
            let Some(partition) = state.expects(name, wanted) else { continue };
            let found =
                received.get(&("", wanted.topic_id, name.partition)).or_else(|| received.get(&(name.topic(), Uuid::ZERO, name.partition)));
            match found {
                // An incremental response omits the partitions that have nothing new.
                None => {
                    partition.on_success();
                    partition.end_offset.get_or_insert(wanted.offset);
                }
                Some(data) if data.error_code == 0 => stuck.extend(state.on_data(name, data, &slot, config).then_some((name, wanted))),
                Some(data) => {
                    state.on_fetch_error(name, wanted.offset, data.error_code, config);
                    let hint = &data.current_leader;
                    let endpoint = response.node_endpoints.iter().find(|node| node.node_id == hint.leader_id);
                    let endpoint = endpoint.map(|node| Node::new(node.node_id, node.host.clone(), node.port, node.rack.clone()));
                    if self.shared.cluster.apply_hint(name, hint.leader_id, hint.leader_epoch, endpoint) {
                        state.current(name, wanted.token).into_iter().for_each(|partition| partition.retry_at = None);
                    }
                    self.router.demand(Demand::Stale);
                    continue;
                }
            }
            if config.partition_eof {
                state.mark_end(name);
            }
        }
        // Size limits can cut any batch but the first of a response, which is always whole.
        let all_stuck = stuck.len() == received.values().filter(|data| data.records.size() > 0).count();
        for (name, wanted) in stuck.into_iter().filter(|_| all_stuck) {
            let message = format!("the data at offset {} is not a whole batch; seek past it to continue", wanted.offset);
            state.fail(name, Error::new(ErrorKind::CorruptRecord, message));
        }
        if !state.ready.is_empty() {
            state.wake();
        }
    }

    fn on_lookup(&mut self, Lookup { node, tokens, answers }: Lookup) {
        if let Some(node) = node {
            self.sources.entry(node).or_default().lookups -= 1;
        }
        let mut state = lock(&self.shared.state);
        for (name, answer) in answers {
            let Some(partition) = state.current(&name, tokens[&name]) else { continue };
            partition.looking_up = false;
            match answer {
                Ok(Found::Phase(phase)) => {
                    (partition.phase, partition.waiting) = (phase, None);
                    // A position beyond the end has skipped nothing.
                    if partition.out_of_range.take().zip(partition.consumed()).is_some_and(|(position, start)| position >= start.offset) {
                        partition.phase = Phase::Reset(super::OffsetReset::Latest);
                    }
                }
                Ok(Found::EpochEnd { leader_epoch, end }) => state.on_epoch_end(&name, leader_epoch, end, &self.shared.config),
                Err(error) => {
                    self.router.demand(Demand::Stale);
                    state.fail(&name, error);
                }
            }
        }
    }

    fn on_routed(&mut self, routed: Routed) {
        let (node, error) = match routed {
            Routed::Metadata(Ok(_)) | Routed::Connected => return,
            Routed::Metadata(Err(error)) => (None, error),
            Routed::ConnectFailed(node, error) => (Some(node), error),
        };
        let metadata = self.shared.cluster.cached();
        let mut state = lock(&self.shared.state);
        for (name, partition) in state.partitions.iter_mut().filter(|(_, partition)| partition.waiting.is_some()) {
            let source = partition.read_replica.take_if(|(replica, _)| Some(*replica) == node).map(|(replica, _)| replica);
            if node.is_none() || source.or(metadata.leader(name).ok()) == node {
                partition.note(error.clone());
            }
        }
        if !error.is_retriable() {
            state.report(error);
        }
    }
}

impl Drop for Fetcher {
    /// Also runs when the runtime shuts down or the task panics, so no caller waits forever.
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// Marks `partitions` as being looked up, and returns their tokens.
fn mark<'a>(state: &mut State, partitions: impl IntoIterator<Item = &'a TopicPartition>) -> BTreeMap<TopicPartition, u64> {
    let mut token = |name: &TopicPartition| {
        let partition = state.partitions.get_mut(name).expect("planned under the same lock");
        partition.looking_up = true;
        partition.token
    };
    partitions.into_iter().map(|name| (name.clone(), token(name))).collect_by_insert()
}

//! The loop that follows the leaders of the assigned partitions, fetches when the application asks, and sends acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::share_acknowledge_response::ShareAcknowledgeResponse;
use milena_protocol::messages::share_fetch_response::ShareFetchResponse;
use milena_support::CollectByInsert;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::acknowledgements::Acknowledgements;
use super::acquired::Acquired;
use super::buffer_locks::BufferLocks;
use super::session::{Purpose, Response, Responses, Session};
use super::state::{ACKNOWLEDGE_DELAY, Key, Origin, Shared, State};
use super::{AcknowledgementMode, AcquireMode};
use crate::backoff::Backoff;
use crate::cluster::{Demand, Metadata, Node, Query, Routed, Router, Topics, WakeAt};
use crate::{Error, ErrorKind, Result, TopicPartition, lock};

/// The partitions that can be fetched now, by leader.
type Plan = BTreeMap<i32, BTreeMap<Key, TopicPartition>>;

pub(super) struct Fetcher {
    shared: Arc<Shared>,
    topics: watch::Receiver<Vec<String>>,
    router: Router,
    sessions: BTreeMap<i32, Session>,
    responses: (Responses, mpsc::UnboundedReceiver<(i32, Result<Response>)>),
    assigned: BTreeMap<Key, TopicPartition>,
    /// The assigned partitions whose last fetch failed.
    failing: BTreeMap<Key, Outage>,
    /// In record-limit mode, the nodes are fetched in turn: the last one, and how many fetches in a row had no records.
    last_node: i32,
    empty_fetches: usize,
    buffer_locks: BufferLocks,
    closing: bool,
}

struct Outage {
    backoff: Backoff,
    retry_at: Instant,
    reported_at: Instant,
}

impl Fetcher {
    pub(super) fn new(shared: Arc<Shared>, topics: watch::Receiver<Vec<String>>) -> Self {
        let mut router = Router::new(shared.cluster.clone());
        router.demand(Demand::NewTopic);
        Self {
            shared,
            topics,
            router,
            sessions: BTreeMap::new(),
            responses: mpsc::unbounded_channel(),
            assigned: BTreeMap::new(),
            failing: BTreeMap::new(),
            last_node: -1,
            empty_fetches: 0,
            buffer_locks: BufferLocks::default(),
            closing: false,
        }
    }

    /// Runs until the subscription has ended and every session is closed.
    pub(super) async fn run(mut self) {
        while let Some(wake_at) = self.start_requests() {
            tokio::select! {
                biased;
                changed = self.topics.changed(), if !self.closing => match changed {
                    Ok(()) => self.router.demand(Demand::NewTopic),
                    Err(_) => self.closing = true,
                },
                Some((node, response)) = self.responses.1.recv() => self.on_response(node, response),
                routed = self.router.next() => self.on_routed(routed),
                () = self.shared.wake_fetcher.notified() => {}
                () = wake_at.sleep() => {}
            }
        }
    }

    /// Returns when to plan again, or `None` when the task is finished.
    fn start_requests(&mut self) -> Option<WakeAt> {
        let (shared, now, mut wake_at) = (self.shared.clone(), Instant::now(), WakeAt::default());
        let (metadata, mut state) = (shared.cluster.cached(), lock(&shared.state));
        for (_, session) in self.sessions.extract_if(.., |_, session| session.in_flight.is_none() && !session.connection.is_open()) {
            let message = format!("the connection to {} closed, which released its records", session.connection.address());
            state.end_lease(&session.lease, Error::new(ErrorKind::Connection, message));
            self.router.demand(Demand::Stale);
        }
        let mut plan = Plan::new();
        if !self.closing {
            self.resolve_assignment(&mut state, &metadata);
            plan = self.plan(now, &mut state, &metadata, &mut wake_at);
            let is_free = |node| self.sessions.get(&node).is_some_and(|session| session.in_flight.is_none());
            self.buffer_locks.renew(now, &mut state, is_free, &mut wake_at);
            let (topics, auto_create) = (&self.topics, shared.config.consumer.auto_create);
            wake_at.include(self.router.maintain(now, || Query { auto_create, ..Query::new(Topics::Named(topics.borrow().clone())) }));
        }
        if state.wanted {
            self.start_fetches(&mut state, &metadata, &plan);
        }
        for (node, session) in self.sessions.iter_mut().filter(|(_, session)| session.in_flight.is_none()) {
            let wanted = state.wanted;
            let outbox = state.outboxes.entry(*node).or_default();
            if !outbox.renewals.is_empty() {
                session.acknowledge(Purpose::Renew, std::mem::take(&mut outbox.renewals));
            }
            if session.in_flight.is_some() {
                continue;
            }
            if self.closing || !(plan.contains_key(node) || session.has_records()) {
                session.acknowledge(Purpose::Close, outbox.take_acknowledgements());
                state.end_lease(&session.lease, Error::new(ErrorKind::Closed, "the consumer has unsubscribed, which released its records"));
            } else if outbox.due.is_some_and(|due| due <= now || wanted || outbox.committing) {
                session.acknowledge(Purpose::Acknowledge, outbox.take_acknowledgements());
            } else {
                wake_at.include(outbox.due);
            }
        }
        (!self.closing || !self.sessions.is_empty()).then_some(wake_at)
    }

    /// Finds the names of the assigned topic IDs.
    fn resolve_assignment(&mut self, state: &mut State, metadata: &Metadata) {
        let topics = self.topics.borrow();
        let names: BTreeMap<_, _> = topics
            .iter()
            .filter_map(|name| metadata.topics.get_key_value(name.as_str()))
            .map(|(name, topic)| (topic.id, name))
            .collect_by_insert();
        let known = || state.target.iter().filter(|key| names.contains_key(&key.0));
        if !known().eq(self.assigned.keys()) {
            self.assigned =
                known().map(|key| (*key, TopicPartition { topic: names[&key.0].clone(), partition: key.1 })).collect_by_insert();
            self.failing.retain(|key, _| self.assigned.contains_key(key));
            state.assignment = self.assigned.values().cloned().collect();
            state.assignment.sort();
            tracing::info!(group = self.shared.config.group(), partitions = ?state.assignment, "share_assignment_changed");
        }
        if self.assigned.len() < state.target.len() {
            self.router.demand(Demand::Stale);
        }
    }

    fn plan(&mut self, now: Instant, state: &mut State, metadata: &Metadata, wake_at: &mut WakeAt) -> Plan {
        let (mut plan, mut leaderless) = (Plan::new(), Vec::new());
        for (key, partition) in self.assigned.iter().filter(|(key, _)| self.failing.get(key).is_none_or(|it| it.retry_at <= now)) {
            match metadata.leader(partition) {
                Ok(leader) => drop(plan.entry(leader).or_default().insert(*key, partition.clone())),
                Err(error) => leaderless.push((*key, error)),
            }
        }
        leaderless.into_iter().for_each(|(key, error)| self.fail(state, key, error));
        wake_at.include(self.failing.values().map(|outage| outage.retry_at).filter(|retry_at| *retry_at > now).min());
        plan
    }

    fn start_fetches(&mut self, state: &mut State, metadata: &Metadata, plan: &Plan) {
        let wait = self.shared.config.consumer.fetch_max_wait;
        if self.shared.config.acquire_mode != Some(AcquireMode::RecordLimit) {
            for (node, wanted) in plan {
                self.fetch(state, &metadata.nodes[node], wanted, wait);
            }
            return;
        }
        // Concurrent fetches could each acquire the limit. No node is waited at until all of them have been found empty.
        if plan.is_empty() || self.sessions.values().any(|session| matches!(session.in_flight, Some((Purpose::Fetch, _)))) {
            return;
        }
        let wait = if self.empty_fetches + 1 < plan.len() { Duration::ZERO } else { wait / plan.len() as u32 };
        for (node, wanted) in plan.range(self.last_node.saturating_add(1)..).chain(plan.range(..=self.last_node)) {
            if self.fetch(state, &metadata.nodes[node], wanted, wait) {
                self.last_node = *node;
                return;
            }
        }
    }

    /// Returns whether it sent a fetch. It does not while the node is being connected, is busy or has a request to send first.
    fn fetch(&mut self, state: &mut State, node: &Node, wanted: &BTreeMap<Key, TopicPartition>, mut wait: Duration) -> bool {
        if !self.sessions.contains_key(&node.id) {
            let Some(connection) = self.router.connection(node).cloned() else { return false };
            match Session::new(self.shared.clone(), node.id, connection, self.responses.0.clone()) {
                Ok(session) => drop(self.sessions.insert(node.id, session)),
                Err(error) => {
                    wanted.keys().for_each(|key| self.fail(state, *key, error.clone()));
                    // The plan's timer does not cover these failures yet.
                    self.shared.wake_fetcher.notify_one();
                    return false;
                }
            }
        }
        let acquisition = state.acquisition;
        let (session, outbox) = (self.sessions.get_mut(&node.id).expect("it was just added"), state.outboxes.entry(node.id).or_default());
        let is_carried =
            outbox.renewals.is_empty() && !outbox.committing && outbox.acknowledgements.keys().all(|key| wanted.contains_key(key));
        if session.in_flight.is_some() || !is_carried {
            return false;
        }
        // Other tasks are still processing records, and their acknowledgements cannot overtake this fetch.
        if self.shared.config.acknowledgement_mode == AcknowledgementMode::Explicit && session.has_records() {
            wait = wait.min(ACKNOWLEDGE_DELAY);
        }
        session.fetch(wanted.clone(), acquisition, wait, outbox.take_acknowledgements());
        true
    }

    fn on_response(&mut self, node: i32, response: Result<Response>) {
        let shared = self.shared.clone();
        let mut session = self.sessions.remove(&node).expect("a session outlives its request");
        let (purpose, sent) = session.in_flight.take().expect("a response follows a request");
        let mut state = lock(&shared.state);
        let checked = response.and_then(|response| {
            match &response {
                Response::Fetch(it) => Error::check(it.error_code, it.error_message.as_deref()),
                Response::Acknowledge(it) => Error::check(it.error_code, it.error_message.as_deref()),
            }
            .map(|()| response)
        });
        match checked {
            Ok(Response::Fetch(response)) => self.on_fetch(&mut state, &session, sent, response),
            Ok(Response::Acknowledge(response)) => self.on_acknowledge(sent, &response),
            Err(error) => {
                sent.fail(&error);
                state.end_lease(&session.lease, error.clone());
                // The broker may still have the session. Losing the connection makes it release the records.
                session.connection.close();
                return session.partitions.keys().for_each(|key| self.fail(&mut state, *key, error.clone()));
            }
        }
        if purpose != Purpose::Close {
            self.sessions.insert(node, session);
        }
    }

    fn on_fetch(&mut self, state: &mut State, session: &Session, sent: Acknowledgements, response: ShareFetchResponse) {
        let lock_duration = u64::try_from(response.acquisition_lock_timeout_ms).ok().filter(|millis| *millis > 0);
        let lock_duration = lock_duration.map_or(Duration::MAX, Duration::from_millis);
        let mut received = BTreeMap::new();
        for topic in response.responses {
            received.extend(topic.partitions.into_iter().map(|data| ((topic.topic_id, data.partition_index), data)));
        }
        sent.complete(|key| {
            let data = received.get(key).ok_or_else(omitted)?;
            Error::check(data.acknowledge_error_code, data.acknowledge_error_message.as_deref())
        });
        self.empty_fetches = self.empty_fetches.saturating_add(1);
        for (key, partition) in &session.partitions {
            // A response may omit the partitions that have nothing new.
            let data = received.remove(key).unwrap_or_default();
            if let Err(error) = Error::check(data.error_code, data.error_message.as_deref()) {
                let (hint, moved) = (data.current_leader, is_leader_change(&error));
                let endpoint = response.node_endpoints.iter().find(|node| node.node_id == hint.leader_id);
                let endpoint = endpoint.map(|node| Node::new(node.node_id, node.host.clone(), node.port, node.rack.clone()));
                if !(moved && self.shared.cluster.apply_hint(partition, hint.leader_id, hint.leader_epoch, endpoint)) {
                    self.fail(state, *key, error);
                }
                continue;
            }
            self.failing.remove(key);
            if !data.acquired_records.is_empty() {
                let origin = Origin::new(*key, partition.clone(), session.lease.clone(), lock_duration);
                let acquired = Acquired::new(origin, data.records.bytes().cloned().unwrap_or_default(), data.acquired_records);
                if state.acquisition.is_paced && session.can_renew() {
                    self.buffer_locks.add(Instant::now(), &acquired);
                }
                state.ready.push_back(acquired);
                self.empty_fetches = 0;
            }
        }
        state.wanted = false;
        state.wake();
    }

    fn on_acknowledge(&mut self, sent: Acknowledgements, response: &ShareAcknowledgeResponse) {
        let mut results = BTreeMap::new();
        for topic in &response.responses {
            let result = |code, message: &Option<String>| Error::check(code, message.as_deref());
            results
                .extend(topic.partitions.iter().map(|it| ((topic.topic_id, it.partition_index), result(it.error_code, &it.error_message))));
        }
        if results.values().any(|result| result.as_ref().is_err_and(is_leader_change)) {
            self.router.demand(Demand::Stale);
        }
        sent.complete(|key| results.get(key).ok_or_else(omitted)?.clone());
    }

    fn on_routed(&mut self, routed: Routed) {
        let shared = self.shared.clone();
        let (metadata, mut state) = (shared.cluster.cached(), lock(&shared.state));
        match routed {
            Routed::Connected => {}
            // The coordinator does not say why it assigns nothing of a topic.
            Routed::Metadata(Ok(_)) => {
                let refused = self.topics.borrow().iter().filter_map(|topic| metadata.topic(topic).err()).find(|it| !it.is_retriable());
                refused.into_iter().for_each(|error| state.report(error));
            }
            // Heartbeats report a cluster that stays unreachable.
            Routed::Metadata(Err(error)) if error.is_retriable() => {}
            Routed::Metadata(Err(error)) => state.report(error),
            Routed::ConnectFailed(node, error) => {
                let led = self.assigned.iter().filter(|(_, partition)| metadata.leader(partition).is_ok_and(|leader| leader == node));
                Vec::from_iter(led.map(|(key, _)| *key)).into_iter().for_each(|key| self.fail(&mut state, key, error.clone()));
            }
        }
    }

    /// Backs off from a partition. The application learns of a permanent error at once, and of others every `default.api.timeout.ms`.
    fn fail(&mut self, state: &mut State, key: Key, error: Error) {
        self.router.demand(Demand::Stale);
        let Some(partition) = self.assigned.get(&key) else { return };
        tracing::debug!(%partition, %error, "share_fetch_failed");
        let (cluster, now) = (&self.shared.cluster, Instant::now());
        let outage = self.failing.entry(key).or_insert_with(|| Outage { backoff: cluster.backoff(), retry_at: now, reported_at: now });
        // At least a millisecond, so that the next plan sets a timer instead of failing again at once.
        outage.retry_at = outage.backoff.next_attempt().max(now + Duration::from_millis(1));
        if !error.is_retriable() && !is_leader_change(&error) {
            state.report(error.about(partition));
        } else if now - outage.reported_at >= cluster.config().api_timeout {
            outage.reported_at = now;
            state.report(Error::timeout("cannot fetch", Some(error)).about(partition));
        }
    }
}

impl Drop for Fetcher {
    /// Sessions are left only if the runtime shuts down. Commits and polls on other runtimes must still end.
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        for session in std::mem::take(&mut self.sessions).into_values() {
            session.in_flight.into_iter().for_each(|(_, sent)| sent.fail(&Error::closed()));
            state.end_lease(&session.lease, Error::closed());
        }
        state.closed = true;
        state.ready.clear();
        state.wake();
    }
}

fn is_leader_change(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch))
}

fn omitted() -> Error {
    Error::new(ErrorKind::Protocol, "the response omits the partition")
}

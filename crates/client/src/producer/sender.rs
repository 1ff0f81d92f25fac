//! The task that sends batches and handles their responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::produce_response::ProduceResponse;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Shared;
use super::batch::Identity;
use super::request::{self, Completed, Sent};
use crate::backoff::deadline_after;
use crate::cluster::{Cluster, Demand, Query, Routed, Router, Target, WakeAt};
use crate::connection::Connection;
use crate::{Error, Result, lock};

type Response = (Sent, Result<Option<ProduceResponse>>);

pub(super) struct Sender {
    shared: Arc<Shared>,
    cluster: Cluster,
    router: Router,
    /// The number of requests in flight, by node.
    in_flight: BTreeMap<i32, usize>,
    /// Holds at most `max.in.flight.requests.per.connection` responses for each node.
    responses: (mpsc::UnboundedSender<Response>, mpsc::UnboundedReceiver<Response>),
    /// The InitProducerId request, if one is running.
    identifying: JoinSet<Result<Identity>>,
}

impl Sender {
    pub(super) fn new(shared: Arc<Shared>, cluster: Cluster) -> Self {
        let router = Router::new(cluster.clone());
        Self { shared, cluster, router, in_flight: BTreeMap::new(), responses: mpsc::unbounded_channel(), identifying: JoinSet::new() }
    }

    /// Runs until the producer is closed and every batch has a result.
    pub(super) async fn run(mut self) {
        while let Some(wake_at) = self.send_due() {
            tokio::select! {
                biased;
                routed = self.router.next() => self.on_routed(routed),
                Some(Ok(identity)) = self.identifying.join_next() => self.on_identity(identity),
                Some(response) = self.responses.1.recv() => {
                    self.on_response(response);
                    while let Ok(response) = self.responses.1.try_recv() {
                        self.on_response(response);
                    }
                }
                () = self.shared.wake_sender.notified() => {}
                () = wake_at.sleep() => {}
            }
        }
    }

    /// Sends every request that may go now. Returns when to look again, or `None` when the task is finished.
    fn send_due(&mut self) -> Option<WakeAt> {
        let config = self.shared.config.clone();
        loop {
            let (now, metadata) = (Instant::now(), self.cluster.cached());
            let mut connections: Vec<(i32, Connection)> = Vec::new();
            let mut state = lock(&self.shared.state);
            let mut drained = state.drain(now, &metadata, |node| {
                if connections.iter().any(|(id, _)| *id == node.id) {
                    return true;
                }
                let has_room = self.in_flight.get(&node.id).is_none_or(|count| *count < config.max_in_flight);
                has_room && self.router.connection(node).map(|connection| connections.push((node.id, connection.clone()))).is_some()
            });
            if drained.requests.is_empty() {
                if state.closed && !state.is_active() {
                    return None;
                }
                if config.is_idempotent() && state.identity.is_none() && state.is_active() && self.identifying.is_empty() {
                    self.identifying.spawn(init_producer_id(self.cluster.clone(), deadline_after(config.client.request_timeout)));
                }
                self.router.demand(std::mem::replace(&mut state.demand, Demand::Periodic));
                drained
                    .wake_at
                    .include(self.router.maintain(now, || Query { auto_create: true, ..Query::new(state.topics_to_refresh(now)) }));
                return Some(drained.wake_at);
            }
            drop(state);
            for (node, connection) in connections {
                let Some(attempts) = drained.requests.remove(&node) else { continue };
                *self.in_flight.entry(node).or_default() += 1;
                let responses = self.responses.0.clone();
                request::send((node, &connection), attempts, &metadata, &config, move |sent, result| drop(responses.send((sent, result))));
            }
        }
    }

    fn on_response(&mut self, (sent, response): Response) {
        *self.in_flight.entry(sent.node).or_default() -= 1;
        let completed = sent.complete(response, &self.cluster);
        let now = Instant::now();
        let mut state = lock(&self.shared.state);
        for Completed { attempt, result, redirected } in completed {
            if let Err(failure) = &result {
                tracing::debug!(partition = %attempt.partition, error = %failure.error, "produce_attempt_failed");
                self.router.demand(if failure.error.is_retriable() { Demand::Stale } else { Demand::Periodic });
            }
            let queue = state.queue(&attempt.partition);
            let failed = queue.on_result(now, attempt, result, self.shared.config.retries);
            if redirected {
                queue.retry_now();
            }
            if let Some(error) = failed {
                state.failure.get_or_insert(error);
            }
        }
    }

    fn on_routed(&mut self, routed: Routed) {
        match routed {
            Routed::Metadata(result) => {
                lock(&self.shared.state).on_metadata(&result);
                self.shared.metadata_changed.notify_waiters();
            }
            Routed::Connected => {}
            Routed::ConnectFailed(_, error) => lock(&self.shared.state).last_error = Some(error),
        }
    }

    fn on_identity(&mut self, identity: Result<Identity>) {
        let mut state = lock(&self.shared.state);
        match identity.map_err(|error| error.context("cannot get a producer ID for enable.idempotence")) {
            Ok(identity) => state.identity = Some(identity),
            Err(error) if error.is_retriable() => state.last_error = Some(error),
            Err(error) => state.fail_all(&error),
        }
    }
}

impl Drop for Sender {
    /// Also runs when the runtime shuts down or the task panics, so no caller waits forever.
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        state.closed = true;
        state.fail_all(&Error::closed());
        self.shared.memory.close();
        self.shared.metadata_changed.notify_waiters();
    }
}

async fn init_producer_id(cluster: Cluster, deadline: Instant) -> Result<Identity> {
    let request = |_| Ok(InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: i32::MAX, ..Default::default() });
    cluster
        .call(&Target::Any, deadline, request, |response| {
            Error::check(response.error_code, None).map(|()| Identity { id: response.producer_id, epoch: response.producer_epoch })
        })
        .await
}

//! Keeps connections open and reopens them with back-off.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_security::ClientSecurity;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::advertised::FirstCluster;
use crate::backoff::Backoff;
use crate::connection::Connection;
use crate::{ClientConfig, Error, ErrorKind, Result, lock};

/// How long an attempt may stay unanswered before the next address is tried alongside it.
const STAGGER: Duration = Duration::from_millis(250);

/// A broker answers the requests of a connection in order, so requests that wait at the broker get their own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    General,
    /// Produce or Fetch.
    Data,
    /// JoinGroup, SyncGroup and heartbeats.
    Group,
}

#[derive(Debug)]
pub(super) struct Pool {
    config: Arc<ClientConfig>,
    security: ClientSecurity,
    first_cluster: Arc<FirstCluster>,
    slots: Mutex<BTreeMap<(String, Lane), Arc<Slot>>>,
}

#[derive(Debug)]
struct Slot {
    /// Held for a whole attempt, so that concurrent callers share its result.
    connecting: tokio::sync::Mutex<()>,
    first_cluster: Arc<FirstCluster>,
    state: Mutex<SlotState>,
}

#[derive(Debug)]
struct SlotState {
    result: Option<Result<Connection>>,
    backoff: Backoff,
    /// When the last attempt ended.
    finished_at: Instant,
    retry_at: Instant,
}

impl Pool {
    pub(super) fn new(config: Arc<ClientConfig>, security: ClientSecurity) -> Self {
        Self { config, security, first_cluster: Arc::default(), slots: Mutex::default() }
    }

    /// The open connection to `address`, or the result of one attempt to open it.
    pub(super) async fn get(&self, address: &str, lane: Lane) -> Result<Connection> {
        self.slot(address, lane).connect(address, &self.config, &self.security).await
    }

    /// An open general connection to one of `addresses`.
    pub(super) fn find_open(&self, addresses: &[String]) -> Option<Connection> {
        let slots = lock(&self.slots);
        addresses.iter().find_map(|address| slots.get(&(address.clone(), Lane::General))?.open())
    }

    /// Connects to the first of `addresses` that answers, starting with those that failed least often.
    pub(super) async fn race(&self, addresses: Vec<String>) -> Result<Connection> {
        let mut waiting: Vec<_> = addresses.into_iter().map(|address| (self.slot(&address, Lane::General), address)).collect();
        waiting.sort_by_cached_key(|(slot, _)| lock(&slot.state).backoff.failures());
        let mut waiting = waiting.into_iter();
        let mut attempts = JoinSet::new();
        let mut errors = Vec::new();
        loop {
            if let Some((slot, address)) = waiting.next() {
                let (config, security) = (self.config.clone(), self.security.clone());
                attempts.spawn(async move { slot.connect(&address, &config, &security).await });
            }
            tokio::select! {
                biased;
                finished = attempts.join_next() => match finished {
                    Some(Ok(Ok(connection))) => return Ok(connection),
                    Some(Ok(Err(error))) => errors.push(error),
                    Some(Err(_)) => return Err(Error::closed()),
                    None => return Err(combine(errors)),
                },
                () = tokio::time::sleep(STAGGER), if waiting.len() > 0 => {}
            }
        }
    }

    /// Forgets the addresses that `keep` rejects. Their connections close once no request uses them.
    pub(super) fn retain(&self, keep: impl Fn(&str) -> bool) {
        lock(&self.slots).retain(|(address, _), _| keep(address));
    }

    pub(super) fn close_lane(&self, lane: Lane) {
        for (_, slot) in lock(&self.slots).extract_if(.., |(_, slot_lane), _| *slot_lane == lane) {
            slot.open().inspect(Connection::close);
        }
    }

    /// The next connection to `address` on `lane` is opened without a back-off.
    pub(super) fn close(&self, address: &str, lane: Lane) {
        lock(&self.slots).remove(&(address.to_owned(), lane)).and_then(|slot| slot.open()).inspect(Connection::close);
    }

    fn slot(&self, address: &str, lane: Lane) -> Arc<Slot> {
        let create = || {
            let backoff = Backoff::new(self.config.reconnect_backoff, self.config.reconnect_backoff_max);
            let state = SlotState { result: None, backoff, finished_at: Instant::now(), retry_at: Instant::now() };
            Arc::new(Slot { connecting: tokio::sync::Mutex::new(()), first_cluster: self.first_cluster.clone(), state: Mutex::new(state) })
        };
        lock(&self.slots).entry((address.to_owned(), lane)).or_insert_with(create).clone()
    }
}

impl Slot {
    fn open(&self) -> Option<Connection> {
        lock(&self.state).result.as_ref()?.as_ref().ok().filter(|connection| connection.is_open()).cloned()
    }

    async fn connect(&self, address: &str, config: &ClientConfig, security: &ClientSecurity) -> Result<Connection> {
        let called_at = Instant::now();
        let _connecting = self.connecting.lock().await;
        let retry_at = match &*lock(&self.state) {
            SlotState { result: Some(Ok(connection)), .. } if connection.is_open() => return Ok(connection.clone()),
            SlotState { result: Some(Err(error)), finished_at, .. } if *finished_at > called_at => return Err(error.clone()),
            state => state.retry_at,
        };
        if retry_at > Instant::now() {
            tokio::time::sleep_until(retry_at).await;
        }
        {
            // The attempt counts as failed until it succeeds: one that loses a race is dropped before it can report.
            let mut state = lock(&self.state);
            state.retry_at = state.backoff.next_attempt();
        }
        let result = match Connection::open(address, config, security).await {
            Ok(connection) => self.first_cluster.check(&connection, config).await.map(|()| connection),
            Err(error) => Err(error),
        };
        let mut state = lock(&self.state);
        match &result {
            Ok(_) => state.backoff.reset(),
            Err(error) => tracing::debug!(%error, "connect_failed"),
        }
        state.finished_at = Instant::now();
        state.result.insert(result).clone()
    }
}

/// One error for a race that every address lost. A refused login decides; otherwise it is retriable if any of them is.
fn combine(mut errors: Vec<Error>) -> Error {
    if errors.len() == 1 {
        return errors.remove(0);
    }
    let reasons: Vec<String> = errors.iter().map(Error::to_string).collect();
    let message = format!("no broker is reachable: {}", reasons.join("; "));
    if let Some(refusal) = errors.iter().find(|error| error.kind() == ErrorKind::Authentication) {
        return refusal.clone();
    }
    match errors.first() {
        Some(first) if !errors.iter().any(Error::is_retriable) => Error::new(first.kind(), message).permanent(),
        _ => Error::new(ErrorKind::Connection, message),
    }
}

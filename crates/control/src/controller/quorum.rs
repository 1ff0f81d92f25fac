//! This node's Raft instance and the state that the quorum's tasks share.
//!
//! How openraft is run, and why:
//! - Its timers are off. `election` sends heartbeats and starts elections, because it also reacts to a closed connection, and because a
//!   sole voter must not wake up.
//! - Only a node whose log was never shared campaigns at once at startup. Any other may have lost entries, which `election` checks.
//! - Observers run the same instance without being members, and feed it the entries that they fetch.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use milena_config::BrokerConfig;
use milena_config::broker_config::RaftConfig;
use milena_config::listener::HostPort;
use milena_engine::planted::Planted;
use milena_node::runtime::peer::Address;
use milena_node::runtime::resolver::Resolver;
use milena_node::runtime::security::Dialer;
use milena_node::runtime::watch;
use milena_protocol::Uuid;
use milena_support::{Backoff, CollectByInsert, Limiter, lock};
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::raft::Raft;
use openraft::raft::TransferLeaderRequest;
use openraft::{Config, ServerState, SnapshotPolicy};

use super::ActiveController;
use super::discovery::Discovered;
use super::machine::Machine;
use super::network::{Network, Origin};
use super::publisher::Mailbox;
use super::relay::Relays;
use super::snapshot::{Applied, Download};
use super::store::Store;
use super::types::{Ballot, Identity, LogId, Runtime, StoredMembership, Types, broker_id, epoch_of};

/// Lower bound of the timeouts, which the options allow to be 0.
const MIN_TIMEOUT: Duration = Duration::from_millis(40);
/// Upper bound of `controller.quorum.fetch.max.bytes` and `controller.quorum.fetch.snapshot.max.bytes`.
pub(super) const MAX_FETCH_BYTES: usize = 16 << 20;

/// The quorum cannot be started, or has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the metadata quorum stopped: {reason}")]
pub struct QuorumStopped {
    pub reason: String,
}

pub(crate) fn stopped(error: impl fmt::Display) -> QuorumStopped {
    QuorumStopped { reason: error.to_string() }
}

pub(super) struct Quorum {
    pub(super) origin: Arc<Origin>,
    pub(super) config: Arc<BrokerConfig>,
    pub(super) options: RaftConfig,
    pub(super) is_controller: bool,
    /// See `runtime/letter_case`.
    pub(super) ignores_letter_case: bool,
    pub(super) raft: Raft<Types, Machine>,
    pub(super) store: Store,
    pub(super) applied: watch::Receiver<Applied>,
    pub(super) active: watch::Sender<Option<ActiveController>>,
    /// Another voter that has contacted this node although its log was never shared.
    pub(super) rival: watch::Sender<Option<u64>>,
    /// Set before the Raft instance shuts down, which logs an error for every request that it can no longer answer.
    pub(super) stopping: watch::Sender<bool>,
    /// The port of the controller listener, once it is bound.
    pub(super) port: OnceLock<u16>,
    /// Since the last scrape.
    pub(super) leader_changes: AtomicU64,
    pub(super) relays: Relays,
    state: Mutex<State>,
}

/// Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct State {
    /// When a leader last replicated to this node, or answered its fetch.
    pub(super) last_contact: Duration,
    /// When a leader last replicated to this node as to a voter.
    pub(super) last_push: Duration,
    /// The newest epoch in which a leader was known.
    pub(super) known_epoch: Option<i32>,
    pub(super) download: Download,
    /// The nodes that have fetched from this one.
    pub(super) observers: BTreeMap<u64, Observer>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Observer {
    pub(super) identity: Identity,
    pub(super) log_end: u64,
    pub(super) fetched_at: Duration,
    pub(super) caught_up_at: Option<Duration>,
}

impl Quorum {
    /// Starts the Raft instance on the current runtime.
    pub(super) async fn start(
        dialer: Dialer,
        config: Arc<BrokerConfig>,
        cluster_id: String,
        node: u64,
        store: Store,
        mailbox: Arc<Mailbox>,
    ) -> Result<Self, QuorumStopped> {
        let (os, options, log) = (dialer.os().clone(), config.raft(), store.log_state());
        let origin = Arc::new(Origin {
            os: os.clone(),
            resolver: Resolver::new(os.clone()),
            dialer,
            cluster_id,
            node,
            identity: log.identity,
            static_voters: options.voters.iter().map(|voter| (voter.id.unsigned_abs().into(), address(&voter.address))).collect_by_insert(),
            discovered: Discovered::default(),
            server: OnceLock::new(),
            request_timeout: options.request_timeout.max(MIN_TIMEOUT),
            snapshot_chunk_bytes: options.fetch_snapshot_max_bytes.min(MAX_FETCH_BYTES),
            warnings: Limiter::default(),
            incarnation: OnceLock::new(),
            is_superseded: watch::Sender::new(false),
        });
        let (machine, applied) = Machine::new(store.clone(), mailbox);
        let raft_config = Arc::new(raft_config(&config, &options, !log.shared).validate().map_err(stopped)?);
        let starting = Box::pin(Raft::new(node, raft_config, Network(Arc::clone(&origin)), store.clone(), machine));
        // With ticks off, openraft's random numbers decide nothing; they only have to repeat.
        let raft = Runtime::scope(node, starting).await.map_err(stopped)?;
        origin.server.get_or_init(|| raft.server_metrics());
        // The metrics are valid once the instance has handled a request.
        let vote = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        // openraft renews the last leader's lease at startup. That would delay the election after a restart of the whole cluster, and
        // protects only lease reads, which no node makes.
        if vote.committed && vote.leader_id.voted_for != node {
            end_lease(&raft, vote).await?;
        }
        let state = Mutex::new(State { last_push: os.clock.monotonic(), ..State::default() });
        let (active, is_controller) = (watch::Sender::new(None), config.roles().controller);
        let stopping = watch::Sender::new(false);
        let (rival, port, leader_changes) = (watch::Sender::new(None), OnceLock::new(), AtomicU64::new(0));
        Ok(Self {
            ignores_letter_case: milena_node::runtime::letter_case::is_ignored(&os.disk, &config),
            origin,
            config,
            options,
            is_controller,
            raft,
            store,
            applied,
            active,
            rival,
            stopping,
            port,
            leader_changes,
            relays: Relays::default(),
            state,
        })
    }

    pub(super) fn node(&self) -> u64 {
        self.origin.node
    }

    pub(super) fn incarnation(&self) -> Uuid {
        Uuid(*self.origin.incarnation.get_or_init(|| self.origin.os.entropy.uuid()))
    }

    pub(super) fn now(&self) -> Duration {
        self.origin.os.clock.monotonic()
    }

    pub(super) async fn sleep(&self, duration: Duration) {
        self.origin.os.clock.sleep(duration).await;
    }

    pub(super) async fn sleep_until(&self, deadline: Duration) {
        self.origin.os.clock.sleep_until(deadline).await;
    }

    /// The result of `future`, or `None` after `timeout`.
    pub(super) async fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
        self.origin.os.clock.timeout(timeout, future).await
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn fetch_timeout(&self) -> Duration {
        fetch_timeout(&self.config)
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        self.fetch_timeout() / 8
    }

    /// The pause before a failed request is repeated for the `attempt`th time.
    pub(super) fn retry_backoff(&self, attempt: u32) -> Duration {
        let first = self.options.retry_backoff.max(Duration::from_millis(1));
        Backoff::new(first, self.heartbeat_interval().max(first)).nth(attempt)
    }

    /// The newest membership in the log, committed or not.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config)
    }

    /// Whether this node, with this disk, is a voter of `membership`.
    pub(super) fn is_voter_of(&self, membership: &StoredMembership) -> bool {
        let membership = membership.membership();
        let is_own = membership.get_node(&self.node()).is_some_and(|voter| voter.identity.token == self.origin.identity.token);
        self.is_controller && is_own && membership.voter_ids().any(|id| id == self.node())
    }

    pub(super) fn is_voter(&self) -> bool {
        self.is_voter_of(&self.membership())
    }

    /// Whether this node may help a log that ends with `last` to win an election (K5).
    pub(super) fn may_elect(&self, last: Option<LogId>) -> bool {
        !self.store.is_short() || last >= self.store.promised() || Planted::VoteWhileDamaged.is_on()
    }

    pub(super) fn is_sole_member(&self) -> bool {
        let membership = self.membership();
        self.is_voter_of(&membership) && membership.membership().nodes().count() == 1 && !self.store.is_short()
    }

    pub(super) fn address_of(&self, node: u64) -> Option<Address> {
        self.origin.address_of(node)
    }

    /// The controller addresses in this node's options.
    pub(super) fn configured_addresses(&self) -> Vec<Address> {
        self.origin.static_voters.values().cloned().chain(self.options.bootstrap_servers.iter().map(address)).collect()
    }

    pub(super) fn applied_log_id(&self) -> Option<LogId> {
        self.applied.borrow().log_id
    }

    /// The vote and the last log entry after all requests that were sent to Raft before.
    pub(super) async fn position(&self) -> Result<(Ballot, Option<LogId>), QuorumStopped> {
        self.raft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied())).await.map_err(stopped)
    }

    /// Waits until `check` returns a value for the server state, the vote and the membership.
    pub(super) async fn wait_for<T>(&self, mut check: impl FnMut(&RaftServerMetrics<Types>) -> Option<T>) -> Result<T, QuorumStopped> {
        let mut metrics = self.raft.server_metrics();
        loop {
            // The borrow ends before `check`, which may read the same metrics again.
            let server = metrics.borrow_and_update().clone();
            if let Some(found) = check(&server) {
                return Ok(found);
            }
            metrics.changed().await.map_err(|_| self.failure())?;
        }
    }

    /// As [`Quorum::wait_for`], but checks after every event. `check` runs under the metrics' lock, and must not call the quorum.
    pub(super) async fn wait_for_progress(&self, mut check: impl FnMut(&RaftMetrics<Types>) -> bool) -> Result<(), QuorumStopped> {
        let mut metrics = self.raft.metrics();
        while !check(&metrics.borrow_and_update()) {
            metrics.changed().await.map_err(|_| self.failure())?;
        }
        Ok(())
    }

    /// A new leader's commit index is only complete once it includes an entry of its own term.
    pub(super) fn has_applied_committed(&self) -> bool {
        let (committed, term) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.cluster_committed, metrics.current_term)
        };
        let has_leader = self.active.borrow().is_some();
        has_leader && committed.is_some_and(|committed| super::types::term_of(&committed) == term) && self.applied_log_id() >= committed
    }

    pub(super) fn is_raft_leader(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state == ServerState::Leader
    }

    /// Why the Raft instance has stopped.
    pub(super) fn failure(&self) -> QuorumStopped {
        self.raft.metrics().borrow_watched().running_state.clone().err().map_or_else(|| stopped("the Raft task has ended"), stopped)
    }

    /// The term in which this node is the active controller.
    pub(super) fn active_term(&self) -> Option<u64> {
        let active = self.active.borrow();
        active.as_ref().filter(|active| active.node == broker_id(self.node())).map(|active| active.epoch.unsigned_abs().into())
    }

    /// Records that the leader of `vote` has just replicated to this node.
    pub(super) fn on_leader_contact(&self, vote: &Ballot, address: Option<Address>) {
        self.state().last_contact = self.now();
        if address.is_some() {
            self.set_active(vote.leader_id.voted_for, vote.leader_id.term, address);
        }
    }

    pub(super) fn set_active(&self, node: u64, term: u64, address: Option<Address>) {
        let new = ActiveController { node: broker_id(node), epoch: epoch_of(term), address };
        let known = {
            let mut state = self.state();
            let known = state.known_epoch;
            state.known_epoch = known.max(Some(new.epoch));
            known
        };
        if known > Some(new.epoch) {
            return;
        }
        if known < Some(new.epoch) && !self.is_sole_member() {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
            tracing::info!(leader = new.node.get(), epoch = new.epoch, "quorum_leader_changed");
        }
        // The address of a known leader stays, or two names for it would alternate.
        let is_known = |active: &ActiveController| (active.node, active.epoch) == (new.node, new.epoch);
        self.active.send_if_modified(|active| {
            let changed = !active.as_ref().is_some_and(is_known);
            if changed {
                *active = Some(new.clone());
            }
            changed
        });
    }

    /// Forgets the active controller if it is still the one of `epoch`.
    pub(super) fn clear_active(&self, epoch: i32) {
        self.active.send_if_modified(|active| active.take_if(|active| active.epoch == epoch).is_some());
    }

    pub(super) async fn shutdown(&self) {
        self.stopping.send_replace(true);
        self.active.send_replace(None);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "metadata_quorum_ended_badly");
        }
    }
}

/// Lets this node vote and campaign although it follows the leader of `vote`. It has no effect if the vote has changed meanwhile.
pub(super) async fn end_lease(raft: &Raft<Types, Machine>, vote: Ballot) -> Result<(), QuorumStopped> {
    // A transfer to another node ends the lease and does nothing else.
    let transfer = TransferLeaderRequest::new(vote, vote.leader_id.voted_for, None);
    raft.handle_transfer_leader(transfer).await.map(drop).map_err(stopped)
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum").field("node", &self.node()).finish_non_exhaustive()
    }
}

pub(super) fn address(place: &HostPort) -> Address {
    Address { host: place.host.clone(), port: place.port }
}

fn fetch_timeout(config: &BrokerConfig) -> Duration {
    config.quorum.fetch_timeout.max(MIN_TIMEOUT)
}

fn raft_config(config: &BrokerConfig, options: &RaftConfig, restore_leader: bool) -> Config {
    let timeout_ms = u64::try_from(fetch_timeout(config).as_millis()).unwrap_or(u64::MAX);
    let backoff_ms = options.retry_backoff.as_millis().max(1);
    Config {
        cluster_name: "metadata".to_owned(),
        enable_tick: false,
        enable_elect: false,
        // Without ticks these three are only the leader lease and the timeouts of votes and of heartbeats.
        election_timeout_max: timeout_ms,
        election_timeout_min: timeout_ms - 1,
        heartbeat_interval: timeout_ms / 2,
        backoff: Some(format!("{backoff_ms}ms ...{}ms", backoff_ms.max((timeout_ms / 2).into()))),
        // `trimming` takes snapshots and purges by size.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 4096,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(restore_leader),
        // A voter that lost entries catches up again. K5 keeps it from electing a leader that lacks them meanwhile.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
}

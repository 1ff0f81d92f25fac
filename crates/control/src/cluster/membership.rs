//! A broker's membership in a cluster of several nodes: registration, heartbeats and controlled shutdown (rules 39, 101).
//!
//! A broker registers once per process. If the controller no longer knows that registration, another process has taken the node id or an
//! operator has removed it, and the broker stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use milena_config::broker::{BROKER_SESSION_TIMEOUT_MS, CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS, CONTROLLER_QUORUM_FETCH_TIMEOUT_MS};
use milena_engine::metadata::{
    BrokerEpochError, BrokerStatus, DirectoryId, Heartbeat, Image, ImpairedReplica, LoadReport, LogPosition, RegisterBroker,
    RegisterBrokerError, Suspicion, WantedState,
};
use milena_engine::types::{BrokerId, Monotonic, Offset};
use milena_node::runtime::watch;
use milena_protocol::ErrorCode;
use milena_reports::health::BrokenLink;
use milena_support::{Backoff, CollectByInsert, lock};
use tokio::sync::Notify;

use crate::cluster::Cluster;
use crate::cluster::link::{Location, RETRY_PAUSE};
use crate::cluster::remote::{Remote, RemoteError};
use crate::controller::{ControllerError, Observations};
use crate::startup::lifecycle::forget_clean_stop;

/// How often a node that waits during startup logs why.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// What the broker's heartbeats say.
#[derive(Debug)]
pub(super) struct Standing {
    pub epoch: OnceLock<i64>,
    wanted: Mutex<WantedState>,
    offline_directories: Mutex<BTreeSet<DirectoryId>>,
    /// The offline directories that the controller has acknowledged.
    acknowledged: watch::Sender<Vec<DirectoryId>>,
    suspicions: Mutex<Vec<Suspicion>>,
    /// The brokers that this one cannot connect to, with their epochs.
    cuts: Mutex<Vec<(BrokenLink, i64)>>,
    /// Since when each of those has been reported without a pause.
    cut_since: Mutex<BTreeMap<BrokerId, Monotonic>>,
    /// For the next heartbeat only.
    load: Mutex<Option<LoadReport>>,
    /// When the controller last answered a heartbeat.
    answered_at: Mutex<Option<Monotonic>>,
    changed: Notify,
}

impl Default for Standing {
    fn default() -> Self {
        Self {
            epoch: OnceLock::new(),
            wanted: Mutex::new(WantedState::Fenced),
            offline_directories: Mutex::default(),
            acknowledged: watch::Sender::default(),
            suspicions: Mutex::default(),
            cuts: Mutex::default(),
            cut_since: Mutex::default(),
            load: Mutex::default(),
            answered_at: Mutex::default(),
            changed: Notify::new(),
        }
    }
}

impl Standing {
    /// Adds `directories` to every heartbeat from now on, and returns once the controller has acknowledged one.
    pub(super) async fn report_offline(&self, directories: &[DirectoryId]) {
        lock(&self.offline_directories).extend(directories);
        self.changed.notify_one();
        // The sender is a field of `self`, so the channel stays open.
        let _ = self.acknowledged.subscribe().wait_for(|known| directories.iter().all(|id| known.contains(id))).await;
    }
}

/// Why a broker is not, or is no longer, a member of its cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("{0}")]
    Storage(String),
    #[error(transparent)]
    Refused(#[from] RegisterBrokerError),
    #[error("the log directories belong to cluster {cluster_id}, and the controller to another; check the quorum options and log.dirs")]
    OtherCluster { cluster_id: String },
    #[error("the cluster uses a feature level that this release does not support; the controller's log names it")]
    UnsupportedFeature,
    #[error("the controller refused the request with {}", .0.name())]
    Other(ErrorCode),
    #[error(
        "no active controller could be reached; start a majority of the controllers, and check the quorum options and that their names resolve"
    )]
    NoController,
    #[error("broker {0} was unregistered; restart it to register again")]
    Unregistered(BrokerId),
    #[error("another process has registered with node.id={0}; give each broker its own node.id")]
    Replaced(BrokerId),
}

impl Cluster {
    /// Registers as a fenced broker, retrying until `initial.broker.registration.timeout.ms`.
    pub async fn register_fenced(&self, ports: &[(String, u16)], directories: Vec<DirectoryId>) -> Result<i64, MembershipError> {
        let ask = RegisterBroker { caught_up: false, ..self.registration(ports, directories) };
        let started = self.link.now();
        let deadline = started + self.config.leadership().initial_registration_timeout;
        let mut next_log = started + WAIT_LOG_INTERVAL / 5;
        let mut duplicate_since = None;
        loop {
            let location = self.link.locate();
            if location != Location::Unknown {
                forget_clean_stop(&self.os, &self.config).map_err(|error| MembershipError::Storage(error.to_string()))?;
            }
            let error = match self.try_register(&location, &ask).await {
                Ok(epoch) => return Ok(self.on_registered(epoch)),
                Err(error) => error,
            };
            let now = self.link.now();
            let is_final = match &error {
                // A dead predecessor's session ends within the timeout, or twice that if the controller changes.
                MembershipError::Refused(RegisterBrokerError::Duplicate { .. }) => {
                    now - *duplicate_since.get_or_insert(now) > 2 * self.config.quorum.broker_session_timeout
                }
                // Every new controller starts that session again.
                MembershipError::Refused(RegisterBrokerError::NotYet { .. }) | MembershipError::NoController => {
                    duplicate_since = None;
                    false
                }
                _ => true,
            };
            if is_final || now >= deadline {
                return Err(error);
            }
            if now >= next_log {
                tracing::warn!(reason = %error, "waiting_to_register");
                next_log = now + WAIT_LOG_INTERVAL;
            }
            self.link.pause(&location, RETRY_PAUSE).await;
        }
    }

    async fn try_register(&self, location: &Location, ask: &RegisterBroker) -> Result<i64, MembershipError> {
        let controller = match location {
            Location::Remote(controller) => controller.clone(),
            Location::Unknown => return Err(MembershipError::NoController),
            Location::Local => {
                let registered = self.forward.register_broker(ask.clone()).await.map_err(|_| MembershipError::NoController)?;
                return Ok(registered?.epoch);
            }
        };
        Remote { link: &self.link, controller }.register(&self.id, ask).await.map_err(|error| match error {
            RemoteError::Controller(_) => MembershipError::NoController,
            RemoteError::Refused(ErrorCode::DuplicateBrokerRegistration) => RegisterBrokerError::Duplicate { id: self.node }.into(),
            RemoteError::Refused(ErrorCode::BrokerNotAvailable) => RegisterBrokerError::NotYet { id: self.node }.into(),
            RemoteError::Refused(ErrorCode::InconsistentClusterId) => MembershipError::OtherCluster { cluster_id: self.id.clone() },
            RemoteError::Refused(ErrorCode::UnsupportedVersion) => MembershipError::UnsupportedFeature,
            RemoteError::Refused(code) => MembershipError::Other(code),
        })
    }

    /// Sets the state that heartbeats ask for, and sends one at once.
    pub fn want(&self, wanted: WantedState) {
        *lock(&self.standing.wanted) = wanted;
        self.heartbeat_now();
    }

    pub fn heartbeat_now(&self) {
        self.standing.changed.notify_one();
    }

    /// Whether the controller has counted this broker as live within a session timeout. A lone node needs no controller's word.
    pub fn is_in_contact(&self) -> bool {
        let is_recent = |at: Monotonic| self.link.now() - at < self.config.quorum.broker_session_timeout;
        self.is_lone() || lock(&self.standing.answered_at).is_some_and(is_recent)
    }

    /// Replaces the suspicions in the heartbeats. While there are any, each call sends a heartbeat, so that the controller checks them again.
    pub fn report_suspicions(&self, suspicions: Vec<Suspicion>) {
        let is_urgent = !suspicions.is_empty();
        *lock(&self.standing.suspicions) = suspicions;
        if is_urgent {
            self.heartbeat_now();
        }
    }

    /// Replaces the broken links in the heartbeats, and sends one at once if other brokers are affected than before.
    pub fn report_cuts(&self, cuts: Vec<(BrokenLink, i64)>) {
        let before = self.cut_brokers();
        *lock(&self.standing.cuts) = cuts;
        let after = self.cut_brokers();
        let now = Monotonic(self.os.clock.monotonic());
        let mut cut_since = lock(&self.standing.cut_since);
        *cut_since = after.iter().map(|(broker, _)| (*broker, cut_since.get(broker).copied().unwrap_or(now))).collect_by_insert();
        if after != before {
            self.heartbeat_now();
        }
    }

    /// Whether this node has been cut from `broker` for longer than the election of a controller and the failover of a broker take.
    /// The cluster then keeps that broker, so others can probably reach it.
    pub fn is_lastingly_cut_from(&self, broker: BrokerId) -> bool {
        let Some(since) = lock(&self.standing.cut_since).get(&broker).copied() else {
            return false;
        };
        let steps = [CONTROLLER_QUORUM_FETCH_TIMEOUT_MS, CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS, BROKER_SESSION_TIMEOUT_MS];
        let failover_ms: u64 = steps.into_iter().map(|option| u64::from(self.config.settings.get(option).unsigned_abs())).sum();
        Monotonic(self.os.clock.monotonic()) - since >= Duration::from_millis(failover_ms)
    }

    pub(crate) fn cut_brokers(&self) -> Vec<(BrokerId, i64)> {
        lock(&self.standing.cuts).iter().map(|(link, epoch)| (BrokerId(link.node), *epoch)).collect()
    }

    /// The links that this node has found to be broken in the course of its work.
    pub fn known_broken_links(&self) -> Vec<BrokenLink> {
        let relayed = self.controller.route().borrow().clone().zip(self.controller.active().borrow().clone()).map(|(relay, active)| {
            let mut link = BrokenLink::default();
            (link.node, link.is_controller, link.reason) = (active.node.get(), true, format!("{relay} relays its requests"));
            link.address = active.address.map(|address| address.to_string()).unwrap_or_default();
            link
        });
        lock(&self.standing.cuts).iter().map(|(link, _)| link.clone()).chain(relayed).collect()
    }

    /// Adds `load` to the next heartbeat.
    pub fn report_load(&self, load: LoadReport) {
        *lock(&self.standing.load) = Some(load);
    }

    /// Sends heartbeats for the registration with `epoch`, and returns when that is lost.
    ///
    /// The only broker, in the active controller's process, has no session to renew. It sends a heartbeat only when the brokers change.
    pub async fn send_heartbeats(&self, epoch: i64, report: impl Fn() -> (Vec<LogPosition>, Vec<ImpairedReplica>)) -> MembershipError {
        let interval = self.config.quorum.broker_heartbeat_interval.max(RETRY_PAUSE / 5);
        let mut active = self.controller.active();
        let mut retry_pause = RETRY_PAUSE / 5;
        loop {
            active.mark_unchanged();
            let location = self.link.locate();
            let is_only_broker = self.image().brokers().all(|broker| broker.id == self.node);
            let (ask, observed) = self.next_heartbeat(epoch, &report);
            let answer = self.try_heartbeat(&location, &ask, observed).await;
            if matches!(answer, Ok(Ok(status)) if !status.is_fenced) {
                *lock(&self.standing.answered_at) = Some(self.link.now());
            }
            let pause = match answer {
                Ok(Err(lost)) => return lost,
                Ok(Ok(status)) if status.is_fenced != (ask.wanted == WantedState::Serving) => {
                    retry_pause = RETRY_PAUSE / 5;
                    self.standing.acknowledged.send_replace(ask.offline_directories);
                    (location != Location::Local || !is_only_broker).then_some(interval)
                }
                Ok(Ok(_)) | Err(_) => {
                    retry_pause = Backoff::new(RETRY_PAUSE / 5, interval / 4).after(retry_pause);
                    Some(retry_pause)
                }
            };
            tokio::select! {
                biased;
                () = self.standing.changed.notified() => {}
                Ok(()) = active.changed() => {}
                () = async { self.os.clock.sleep(pause.unwrap_or_default()).await }, if pause.is_some() => {}
            }
        }
    }

    fn next_heartbeat(
        &self,
        broker_epoch: i64,
        report: impl Fn() -> (Vec<LogPosition>, Vec<ImpairedReplica>),
    ) -> (Heartbeat, Observations) {
        let wanted = *lock(&self.standing.wanted);
        // After reading `wanted`, so that a request to be unfenced comes with the damage of every opened partition.
        let (positions, impaired) = report();
        let offline = lock(&self.standing.offline_directories);
        let offline_directories = offline.iter().copied().collect();
        let image = self.image();
        let is_cordoned = image.broker_levels(&self.config.settings, Some(self.node)).cordons_everything();
        let cordoned_directories = image.broker(self.node).filter(|_| is_cordoned).map(|own| own.directories.clone()).unwrap_or_default();
        let ask = Heartbeat {
            broker: self.node,
            broker_epoch,
            metadata_offset: image.offset(),
            wanted,
            offline_directories,
            cordoned_directories,
            positions,
        };
        let suspicions = lock(&self.standing.suspicions).clone();
        let load = lock(&self.standing.load).take();
        (ask, Observations { impaired, suspicions, cuts: self.cut_brokers(), load })
    }

    async fn try_heartbeat(
        &self,
        location: &Location,
        ask: &Heartbeat,
        observed: Observations,
    ) -> Result<Result<BrokerStatus, MembershipError>, ControllerError> {
        let (unregistered, replaced) = (MembershipError::Unregistered(self.node), MembershipError::Replaced(self.node));
        match location {
            Location::Unknown => Err(ControllerError::NotController),
            Location::Local => Ok(self.forward.heartbeat(ask.clone(), observed).await?.map_err(|error| match error {
                BrokerEpochError::NotRegistered { .. } => unregistered,
                BrokerEpochError::Stale { .. } => replaced,
            })),
            Location::Remote(controller) => {
                match (Remote { link: &self.link, controller: controller.clone() }).heartbeat(ask, &observed).await {
                    Ok(status) => Ok(Ok(status)),
                    Err(RemoteError::Refused(ErrorCode::BrokerIdNotRegistered)) => Ok(Err(unregistered)),
                    Err(RemoteError::Refused(ErrorCode::StaleBrokerEpoch)) => Ok(Err(replaced)),
                    Err(error) => Err(error.into()),
                }
            }
        }
    }

    /// Returns once an image that satisfies `condition` is published, and logs `reason` while that takes long.
    pub async fn wait_for_image(&self, reason: &'static str, condition: impl Fn(&Image) -> bool) {
        let mut next_log: Monotonic = self.link.now() + WAIT_LOG_INTERVAL;
        loop {
            let image = self.image();
            let is_met = condition(&image);
            let offset: Offset = if is_met { image.offset() } else { image.offset().plus(1) };
            tokio::select! {
                biased;
                () = self.published.reached(offset) => if is_met { return },
                () = self.os.clock.sleep_until(next_log.0) => {
                    tracing::warn!(reason, metadata_offset = image.offset().get(), "waiting_for_metadata");
                    next_log = self.link.now() + WAIT_LOG_INTERVAL;
                }
            }
        }
    }
}

//! A distributed worker's membership of its group. Metadata and assignments are JSON.
//!
//! The protocol name is Milena's own, so the coordinator keeps Java and Milena workers out of each other's groups.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use milena_client::{ErrorCode, Membership, MembershipConfig};
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::assignor::assign;
use super::lease::Lease;
use super::supervisor::{Assigned, Supervisor};
use super::{Health, Shared};
use crate::storage::Job;
use crate::{Error, ErrorKind, Result, stable_hash};

const RETRY_PAUSE: Duration = Duration::from_millis(250);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Metadata {
    owned: BTreeSet<Job>,
    /// Makes the metadata differ on each join. For unchanged metadata, the coordinator would not start a rebalance.
    generation: i32,
    /// Only a leader of release 0.12.0 reads it, to compute `are_all_current`.
    #[serde(skip_deserializing)]
    release: &'static str,
}

#[derive(Serialize, Deserialize)]
struct Assignment {
    jobs: BTreeSet<Job>,
    /// A hash of all jobs that the leader knew. A member that sees other jobs rejoins, without waiting for a heartbeat to tell it.
    basis: u64,
    rejoin_in_ms: Option<u64>,
    /// Always true. A member of release 0.12.0 starts no capture with `faithful.copy` without it.
    #[serde(skip_deserializing)]
    are_all_current: bool,
}

/// Why a generation has ended early.
enum Interruption {
    Rebalance,
    /// The coordinator has removed this member, and others may already run its jobs.
    Evicted,
    Failed(Error),
}

pub(crate) struct Member {
    shared: Arc<Shared>,
    supervisor: Supervisor,
    session: Session,
    owned: BTreeSet<Job>,
}

struct Session {
    group: Membership,
    timeout: Duration,
    heartbeat_interval: Duration,
    /// When the coordinator last confirmed the membership.
    confirmed: Instant,
}

impl Member {
    pub(crate) fn new(shared: Arc<Shared>, supervisor: Supervisor) -> Result<Self> {
        let config = &shared.settings.config;
        let group = MembershipConfig {
            group_id: config.string("group.id")?.to_owned(),
            protocol_type: "connect".to_owned(),
            protocol_name: "milena-v1".to_owned(),
            session_timeout: config.millis("session.timeout.ms")?,
            rebalance_timeout: config.millis("rebalance.timeout.ms")?,
        };
        let session = Session {
            timeout: group.session_timeout,
            heartbeat_interval: config.millis("heartbeat.interval.ms")?,
            confirmed: Instant::now(),
            group: Membership::new(shared.settings.connection().client_config()?, group)?,
        };
        Ok(Self { shared, supervisor, session, owned: BTreeSet::new() })
    }

    /// Takes part in the group until a failure that a retry cannot fix.
    pub(crate) async fn run(&mut self) -> Error {
        loop {
            match self.take_part().await {
                Ok(()) | Err(Interruption::Rebalance) => {}
                Err(Interruption::Evicted) => self.release("the coordinator removed the worker from its group").await,
                Err(Interruption::Failed(error)) if error.kind() == ErrorKind::Retriable => {
                    if self.session.has_expired() {
                        self.release(&format!("cannot reach the group coordinator: {error}")).await;
                    }
                    sleep(RETRY_PAUSE).await;
                }
                Err(Interruption::Failed(error)) => return error.context("cannot take part in the workers' group"),
            }
        }
    }

    /// It keeps the lease meanwhile, so that they can flush.
    pub(crate) async fn stop_jobs(&mut self) {
        let mut stopped = std::pin::pin!(self.supervisor.assign(Assigned::Jobs(BTreeSet::new())));
        let rebalancing = Notify::new();
        tokio::select! {
            biased;
            () = &mut stopped => {}
            _ = self.session.keep_alive(&self.shared.lease, &rebalancing) => stopped.await,
        }
    }

    pub(crate) async fn leave(self) {
        if !matches!(timeout(LEAVE_TIMEOUT, self.session.group.leave()).await, Ok(Ok(()))) {
            tracing::warn!("group_not_left");
        }
    }

    /// Joins a generation, and returns when this member wants the next one.
    async fn take_part(&mut self) -> Result<(), Interruption> {
        let assignment = self.join().await?;
        let generation = self.session.group.generation();
        tracing::info!(generation, jobs = assignment.jobs.len(), "jobs_assigned");
        self.shared.metrics.rebalances.add(1);
        self.shared.generation.store(generation, Ordering::Relaxed);
        self.shared.health.send_replace(Health::Healthy);
        self.owned = assignment.jobs;
        let applied = self.supervisor.assign(Assigned::Jobs(self.owned.clone()));
        let (shared, rebalancing) = (&self.shared, Notify::new());
        let wants_to_rejoin = async {
            applied.await;
            tokio::select! {
                biased;
                () = rebalancing.notified() => {}
                () = async { match assignment.rejoin_in_ms { Some(ms) => sleep(Duration::from_millis(ms)).await, None => pending().await } } => {}
                () = jobs_differ(shared, assignment.basis) => {}
            }
        };
        tokio::select! {
            biased;
            interruption = self.session.keep_alive(&shared.lease, &rebalancing) => Err(interruption),
            () = wants_to_rejoin => Ok(()),
        }
    }

    async fn join(&mut self) -> Result<Assignment, Interruption> {
        // A heartbeat failure may have interrupted the wait. The metadata must not omit a job that is still stopping.
        self.supervisor.assign(Assigned::Jobs(self.owned.clone())).await;
        let metadata = Metadata { owned: self.owned.clone(), generation: self.session.group.generation(), release: super::VERSION };
        let assignments = match self.session.group.join(json!(metadata).to_string().into()).await? {
            Some(members) => self.lead(members).await.map_err(Interruption::Failed)?,
            None => BTreeMap::new(),
        };
        let sent = Instant::now();
        let assignment = self.session.group.sync(assignments).await?;
        self.session.confirm(&self.shared.lease, sent);
        serde_json::from_slice(&assignment)
            .map_err(|error| Interruption::Failed(Error::retriable(format_args!("invalid assignment: {error}"))))
    }

    async fn lead(&self, members: BTreeMap<String, Bytes>) -> Result<BTreeMap<String, Bytes>> {
        self.shared.configs.read_to_end().await?;
        let jobs = self.shared.configs.read(|state| state.jobs());
        let owned = |metadata: &[u8]| serde_json::from_slice(metadata).map(|metadata: Metadata| metadata.owned).unwrap_or_default();
        let owned = members.into_iter().map(|(member, metadata)| (member, owned(&metadata))).collect_by_insert();
        let plan = assign(&jobs, owned);
        let (basis, rejoin_in_ms) = (basis(&jobs), plan.needs_another_round.then_some(0));
        let encode = |(member, jobs)| (member, json!(Assignment { jobs, basis, rejoin_in_ms, are_all_current: true }).to_string().into());
        Ok(plan.assigned.into_iter().map(encode).collect_by_insert())
    }

    async fn release(&mut self, reason: &str) {
        if !matches!(self.shared.health.send_replace(Health::Unhealthy(reason.to_owned())), Health::Unhealthy(_)) {
            tracing::warn!(reason, jobs = self.owned.len(), "group_membership_lost");
        }
        self.shared.lease.revoke();
        self.owned.clear();
        self.supervisor.assign(Assigned::Jobs(BTreeSet::new())).await;
    }
}

impl Session {
    fn has_expired(&self) -> bool {
        self.confirmed.elapsed() >= self.timeout
    }

    fn confirm(&mut self, lease: &Lease, sent: Instant) {
        self.confirmed = sent;
        lease.renew(sent, self.timeout);
    }

    /// Sends heartbeats, also during a rebalance that waits for this worker's jobs to stop.
    async fn keep_alive(&mut self, lease: &Lease, rebalancing: &Notify) -> Interruption {
        let mut pause = self.heartbeat_interval.saturating_sub(self.confirmed.elapsed());
        loop {
            sleep(pause).await;
            let sent = Instant::now();
            match self.group.heartbeat().await.map_err(Interruption::from) {
                Ok(()) => {}
                Err(Interruption::Rebalance) => rebalancing.notify_one(),
                Err(Interruption::Failed(error)) if error.kind() == ErrorKind::Retriable && !self.has_expired() => {
                    pause = RETRY_PAUSE;
                    continue;
                }
                Err(interruption) => return interruption,
            }
            self.confirm(lease, sent);
            pause = self.heartbeat_interval;
        }
    }
}

impl From<milena_client::Error> for Interruption {
    fn from(error: milena_client::Error) -> Self {
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => Self::Rebalance,
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => Self::Evicted,
            Some(ErrorCode::InconsistentGroupProtocol) => {
                Self::Failed(Error::config("Java workers or consumers are using this group.id; stop them first, or choose another"))
            }
            // The worker has logged in at startup, so its password is being rotated.
            _ if error.kind() == milena_client::ErrorKind::Authentication => Self::Failed(Error::retriable(error)),
            _ => Self::Failed(error.into()),
        }
    }
}

async fn jobs_differ(shared: &Shared, known: u64) {
    // Without this, a worker that lags behind the leader would start a rebalance for nothing.
    while shared.configs.read_to_end().await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
    drop(shared.configs.subscribe().wait_for(|state| basis(&state.jobs()) != known).await);
}

fn basis(jobs: &BTreeSet<Job>) -> u64 {
    stable_hash([json!(jobs).to_string().as_bytes()])
}

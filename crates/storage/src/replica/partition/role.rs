//! Applies the published role to a partition, and tells request handlers what it is without the state lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use milena_config::broker::PEER_STALL_TIMEOUT_MS;
use milena_config::throttle::Throttle as Side;
use milena_control::controller::stall_timeout;
use milena_engine::log;
use milena_engine::metadata::{Image, RecoveryState};
use milena_engine::planted::Planted;
use milena_engine::replica::follower;
use milena_engine::replica::state::{Assignment, Replica};
use milena_engine::replica::transit::LAG_ALLOWANCE;
use milena_engine::types::{BrokerId, LeaderEpoch, Offset, Waiter};

use super::quiet::{Listed, Quiet};
use super::{OutOfService, Partition};
use crate::replica::Replicas;
use crate::replica::handover::Handovers;

/// Paces `milena.maintenance.leave.isr` where the detection of stalls is turned off. It is the default of `milena.peer.stall.timeout.ms`.
const DEFAULT_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// One uninterrupted period of leadership. It may span several leader epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tenure(u64);

/// Copies of the replication state, written under the state lock, and of the topic's throttle lists and route.
#[derive(Debug, Default)]
pub(super) struct Status {
    /// Incremented when leadership is gained or lost, so it is odd while this broker leads.
    tenure: AtomicU64,
    epoch: AtomicI32,
    replicated: AtomicBool,
    under_min_isr: AtomicBool,
    in_doubt: AtomicBool,
    leader_throttled: AtomicBool,
    follower_throttled: AtomicBool,
    store_route: AtomicBool,
    by_majority: AtomicBool,
    expects_handover: AtomicBool,
    /// It follows a leader from outside the ISR.
    pub(super) catching_up: AtomicBool,
    pub(super) quiet: Quiet,
    pub(super) listed: Listed,
}

impl Status {
    fn throttled(&self, side: Side) -> &AtomicBool {
        match side {
            Side::Leader => &self.leader_throttled,
            Side::Follower => &self.follower_throttled,
        }
    }

    /// Returns the previous value.
    pub(super) fn replace_doubt(&self, is_in_doubt: bool) -> bool {
        self.in_doubt.swap(is_in_doubt, Ordering::AcqRel)
    }

    pub(super) fn publish(&self, replica: &Replica) {
        self.epoch.store(replica.epoch().get(), Ordering::Release);
        self.replicated.store(!replica.is_leader() || replica.followers().next().is_some(), Ordering::Release);
        self.under_min_isr.store(replica.is_under_min_isr(), Ordering::Release);
        if replica.is_leader() != (self.tenure.load(Ordering::Relaxed) % 2 == 1) {
            self.tenure.fetch_add(1, Ordering::Release);
        }
    }
}

/// Why an append that has its offsets is not acknowledged. It may still be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unacknowledged {
    NotLeader,
    TooFewReplicas,
    OutOfService(OutOfService),
}

impl Partition {
    /// Takes the role that the metadata assigns, and queues the work that follows from it. Waiters to wake are added to `woken`.
    pub(crate) fn assign(self: &Arc<Self>, replicas: &Replicas, image: &Image, assignment: Assignment<'_>, woken: &mut Vec<Waiter>) {
        let mut effects = log::Effects::default();
        // A partition that is out of service has no role.
        let Ok(_stays) = self.stay() else { return };
        let Ok(mut guard) = self.lock() else { return };
        let state = &mut *guard;
        if state.rewrite.is_some() {
            // Its replacement takes the role that is published by then.
            return;
        }
        let followed = (state.replica.following(), state.replica.epoch());
        let was_leader = state.replica.is_leader();
        state.released.clear();
        state.replica.set_link(image.link_mode(self.topic_id));
        self.status.by_majority.store(assignment.by_majority, Ordering::Relaxed);
        self.status.expects_handover.store(assignment.expects_handover(), Ordering::Release);
        let now = replicas.node.monotonic();
        state.replica.on_assignment(now, assignment, &mut state.log, &mut effects, &mut state.released);
        state.replica.set_lag_allowance(now, if self.has_store_route() { LAG_ALLOWANCE } else { Duration::ZERO });
        let stall = stall_timeout(replicas.node.config.settings.get(PEER_STALL_TIMEOUT_MS)).unwrap_or(DEFAULT_STALL_TIMEOUT);
        state.replica.set_leaving(now, assignment.published, |replica| image.is_leaving_isr(replica), stall);
        // On the store route, a follower in another zone is late by design.
        let measures_delay = state.replica.followers().next().is_some() && !self.has_store_route();
        state.delay_clock = measures_delay.then(|| replicas.node.os.clock.clone());
        woken.append(&mut state.released.wake);
        self.status.publish(&state.replica);
        if state.replica.is_leader() && !was_leader && assignment.published.recovery == RecoveryState::Recovering {
            self.on_elected_incomplete(replicas, state);
        }
        self.follow_isr(replicas, state, assignment);
        self.follow_pressure(replicas);
        self.on_ends(state, woken);
        if effects.epochs_changed {
            self.site().files.note_epochs();
        }
        let follows = state.replica.following().is_some() && followed != (state.replica.following(), state.replica.epoch());
        let (has_followers, proposes) = (state.replica.followers().next().is_some(), state.replica.proposal().is_some());
        drop(guard);
        if follows {
            replicas.replication.to_follow.push(Arc::clone(self));
        }
        if proposes {
            replicas.replication.to_propose.push(Arc::clone(self));
        }
        if has_followers {
            replicas.replication.has_followers.notify_one();
        }
    }

    /// `None` unless this broker leads the partition.
    pub fn tenure(&self) -> Option<Tenure> {
        let count = self.status.tenure.load(Ordering::Acquire);
        (count % 2 == 1).then_some(Tenure(count))
    }

    /// Whether its broker is cut off, so that its role may be obsolete (`doubt`).
    pub fn is_in_doubt(&self) -> bool {
        self.status.in_doubt.load(Ordering::Acquire)
    }

    /// As [`Partition::tenure`], for a client that would be better off with another leader if there is one.
    pub fn certain_tenure(&self) -> Option<Tenure> {
        self.tenure().filter(|_| !self.is_in_doubt())
    }

    pub fn is_leader(&self) -> bool {
        self.tenure().is_some()
    }

    /// The broker that this replica fetches from.
    pub fn following(&self) -> Option<BrokerId> {
        self.lock().ok()?.replica.following()
    }

    /// Whether the topic lists this replica for the throttle of `side`.
    pub(crate) fn is_throttled(&self, side: Side) -> bool {
        self.status.throttled(side).load(Ordering::Relaxed)
    }

    pub(crate) fn set_throttled(&self, side: Side, is_listed: bool) {
        self.status.throttled(side).store(is_listed, Ordering::Relaxed);
    }

    /// Whether the topic has `milena.replication.route=store`.
    pub fn has_store_route(&self) -> bool {
        self.status.store_route.load(Ordering::Acquire)
    }

    /// Call [`Partition::assign`] afterwards. Returns whether the partition needs another fetcher.
    pub(crate) fn set_store_route(&self, has_route: bool) -> bool {
        self.status.store_route.swap(has_route, Ordering::AcqRel) != has_route && self.following().is_some()
    }

    /// Gives up its role before the replica is removed, so that waiting clients look for the leader.
    pub(crate) fn resign(&self, woken: &mut Vec<Waiter>) {
        let Ok(mut guard) = self.lock() else { return };
        let state = &mut *guard;
        state.released.clear();
        state.replica.on_resign(&mut state.released);
        woken.append(&mut state.released.wake);
        self.status.publish(&state.replica);
    }

    /// The published leader epoch, whichever broker leads.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.status.epoch.load(Ordering::Acquire))
    }

    /// Whether commits depend on another broker.
    pub fn is_replicated(&self) -> bool {
        self.status.replicated.load(Ordering::Acquire)
    }

    pub fn is_under_min_isr(&self) -> bool {
        self.status.under_min_isr.load(Ordering::Acquire)
    }

    /// Whether a new leader cannot report its latest offset yet (KIP-207).
    pub fn is_high_watermark_stale(&self) -> bool {
        self.lock().is_ok_and(|state| state.replica.is_high_watermark_stale())
    }

    /// The epoch of the last record and the log end, by which the controller compares replicas. `None` if it is out of service.
    pub fn log_position(&self) -> Option<(LeaderEpoch, Offset)> {
        self.look(|log, _| (follower::last_epoch(log), log.end())).ok()
    }

    /// Whether the log was on stable storage whenever this replica acknowledged it. The topic's option may have changed since.
    pub fn is_durable(&self) -> bool {
        self.lock_to_read().is_ok_and(|state| state.integrity.is_durable(&state.log))
    }

    /// Whether commits may go without one replica's fsync.
    pub fn commits_by_majority(&self) -> bool {
        self.status.by_majority.load(Ordering::Relaxed)
    }

    /// Whether it leads, has followers, and has enough of them in sync to commit.
    pub(crate) fn can_commit_to_followers(&self) -> bool {
        self.is_leader() && self.is_replicated() && !self.is_under_min_isr()
    }

    /// Whether an append with acks=1 that ends at `end` waits for its commit (`handover`). If so, `by` is woken at the commit.
    pub fn holds_for_handover(&self, handovers: &Handovers, end: Offset, by: Waiter) -> bool {
        let is_expected = self.status.expects_handover.load(Ordering::Acquire) || handovers.is_any_in_progress();
        is_expected && self.can_commit_to_followers() && self.lock().is_ok_and(|mut state| state.replica.commits().park_duplicate(end, by))
    }

    /// Whether an append of `tenure` that ends at `end` is committed.
    ///
    /// Truncation replaces the whole `Partition`, so this one's high watermark can only pass the records that were appended to it.
    pub fn is_committed(&self, tenure: Tenure, end: Offset) -> Result<bool, Unacknowledged> {
        let is_committed = self.is_stored(tenure, self.high_watermark() >= end)?;
        if !is_committed && self.is_under_min_isr() { Err(Unacknowledged::TooFewReplicas) } else { Ok(is_committed) }
    }

    /// Whether an append of `tenure` that ends at `end` is in the leader's segment, which satisfies acks=1.
    pub fn is_written(&self, tenure: Tenure, end: Offset) -> Result<bool, Unacknowledged> {
        self.is_stored(tenure, self.log_end() >= end)
    }

    fn is_stored(&self, tenure: Tenure, reached: bool) -> Result<bool, Unacknowledged> {
        let leads = self.certain_tenure() == Some(tenure);
        match self.out_of_service() {
            Some(why) if leads => Err(Unacknowledged::OutOfService(why)),
            None if reached || leads => Ok(reached),
            _ if Planted::AckAfterResign.is_on() => Ok(true),
            Some(_) | None => Err(Unacknowledged::NotLeader),
        }
    }
}

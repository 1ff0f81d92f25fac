//! A leader's side of replication: follower fetches, lag checks and ISR proposals.

use std::sync::Arc;
use std::time::Duration;

use milena_engine::replica::delay::Wait;
use milena_engine::replica::fetch_session::Want;
use milena_engine::replica::isr::{FollowerFetch, Progress, Proposal, Verdict};
use milena_engine::replica::pipeline::Written;
use milena_engine::types::{BrokerId, LeaderEpoch, Monotonic, Offset, Waiter};

use super::{Partition, State};
use crate::replica::Replicas;

impl Partition {
    /// Records a follower's position, unless the fetch was meant for another leader epoch. Waiters to wake are added to `woken`.
    pub fn on_follower_fetch(
        self: &Arc<Self>,
        replicas: &Replicas,
        now: Monotonic,
        (fetch, want): (FollowerFetch, Want),
        woken: &mut Vec<Waiter>,
    ) {
        self.lead_with(replicas, woken, |State { replica, log, .. }| {
            want.current_leader_epoch == replica.epoch().get()
                && replica.on_follower_fetch(now, log, fetch, LeaderEpoch(want.last_fetched_epoch))
        });
    }

    /// Records what a follower has written, unless it follows another leader epoch. [`Partition::on_follower_fetch`] must follow.
    pub fn on_follower_written(&self, follower: (BrokerId, i64), leader_epoch: LeaderEpoch, written: Written) {
        if let Some(State { replica, log, .. }) = self.lock().ok().as_deref_mut().filter(|state| state.replica.epoch() == leader_epoch) {
            replica.on_follower_written(log, follower, written);
        }
    }

    pub fn on_follower_log_start(&self, follower: BrokerId, log_start: Offset) {
        if let Ok(mut state) = self.lock() {
            state.replica.on_follower_log_start(follower, log_start);
            self.confirm_start(&mut state, log_start);
        }
    }

    /// Proposes to remove followers that lag by more than `max_lag`, or by more than `stall` while others keep up.
    ///
    /// The caller may skip a quiet partition. `last_check` is when it last checked or skipped this one. The partition's long waits for
    /// one replica are added to `waits`.
    pub fn check_followers(
        self: &Arc<Self>,
        replicas: &Replicas,
        (last_check, now): (Monotonic, Monotonic),
        (max_lag, stall): (Duration, Option<Duration>),
        waits: &mut Vec<Wait>,
        woken: &mut Vec<Waiter>,
    ) {
        self.lead_with(replicas, woken, |state| {
            state.replica.on_skipped_ticks(last_check);
            state.replica.take_waits(waits);
            let proposes = state.replica.on_tick(now, max_lag) || stall.is_some_and(|stall| state.replica.on_stall_check(now, stall));
            let is_quiet = state.replica.check_quiet(&state.log);
            self.status.quiet.set(state, is_quiet);
            proposes
        });
    }

    /// Runs an event that may move the high watermark and returns whether it made a proposal.
    fn lead_with(self: &Arc<Self>, replicas: &Replicas, woken: &mut Vec<Waiter>, event: impl FnOnce(&mut State) -> bool) {
        // The partition that replaces this one would not know of a proposal.
        let Some(mut state) = self.lock().ok().filter(|state| state.rewrite.is_none()) else { return };
        let proposes = event(&mut state);
        self.on_ends(&mut state, woken);
        drop(state);
        if proposes {
            replicas.replication.to_propose.push(Arc::clone(self));
        }
    }

    /// The ISR change that the controller has yet to accept, and the current size of the ISR.
    pub fn proposal(&self) -> Option<(Proposal, usize)> {
        let state = self.lock().ok()?;
        Some((state.replica.proposal()?, 1 + state.replica.followers().filter(|follower| follower.in_sync).count()))
    }

    pub fn on_verdict(&self, sent: &Proposal, verdict: Verdict) {
        if let Ok(mut state) = self.lock() {
            state.replica.on_verdict(sent, verdict);
        }
    }

    /// Empty unless this broker leads.
    pub fn followers(&self) -> Vec<Progress> {
        self.lock_to_read().map(|state| state.replica.followers().collect()).unwrap_or_default()
    }
}

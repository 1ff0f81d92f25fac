//! A leader's view of its followers: their progress, the offset that they allow it to commit, and the ISR changes it proposes.
//!
//! The ISR itself changes only through published metadata. A proposal stays pending until the partition epoch moves, because a request that
//! seemed to fail may still reach the controller.
//!
//! Source: KIP-497, KIP-841, KIP-903, KIP-966; semantics rules 36, 37, 93. Invariant: R5.

mod leaving;
mod majority;

use std::collections::VecDeque;
use std::time::Duration;

use self::leaving::Leaving;
use self::majority::Commit;
use super::delay::{Probe, Wait};
use super::slowness::Slowness;
use crate::metadata::{Partition, RecoveryState};
use crate::planted::Planted;
use crate::types::{BrokerId, LeaderEpoch, Monotonic, Offset, PartitionEpoch};

/// How long a replica outside the ISR may hold back the high watermark without catching up again.
const JOIN_HOLD: Duration = Duration::from_secs(1);
/// A follower that was removed for a stall must keep up for this many stall timeouts before it may rejoin.
const PROBATION_STALLS: u32 = 3;
/// More than the fetches that a pipelining follower has in flight.
const UNREACHED_MAX: usize = 16;
/// The broker epoch that the controller does not check.
const ANY_BROKER_EPOCH: i64 = -1;

/// What a follower's fetch says about one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    pub replica: BrokerId,
    pub broker_epoch: i64,
    /// The follower has stored everything below this offset, as durably as the topic requires.
    pub offset: Offset,
    /// Whether the metadata shows this broker epoch as unfenced and not shutting down.
    pub eligible: bool,
}

/// The contents of an AlterPartition request for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// Each member with its broker epoch, or -1 if it is in the ISR already.
    pub isr: Vec<(BrokerId, i64)>,
}

/// The controller's response to a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Accepted,
    /// The added replica may not join.
    Ineligible,
}

/// A follower's position, for metrics and replica selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    pub replica: BrokerId,
    pub log_start: Offset,
    /// `Offset::NONE` until its first fetch in this leader epoch.
    pub end: Offset,
    pub in_sync: bool,
}

#[derive(Debug)]
struct Follower {
    progress: Progress,
    /// What it has written, if it has reported more than is durable. Only `durability=majority` has such reports.
    written: Offset,
    broker_epoch: i64,
    /// The latest time at which the leader's log ended at or below this follower's current end.
    caught_up_at: Monotonic,
    fetched_at: Option<Monotonic>,
    /// The leader's log ends that it had not reached at its fetches, each with the time, oldest first. A pipelined fetch acknowledges
    /// what was sent several fetches ago, so the previous one is not enough.
    unreached: VecDeque<(Monotonic, Offset)>,
    /// It is about to join the ISR. Under continuous load it could not reach a high watermark that keeps moving.
    joining: bool,
    /// Since when an operator has wanted it out of the ISR, and the ISR has been able to do without it.
    spare_since: Option<Monotonic>,
}

#[derive(Debug)]
struct Pending {
    isr: Vec<(BrokerId, i64)>,
    /// Counts as in sync even after a refusal, since an earlier attempt may be in flight.
    added: Option<BrokerId>,
    accepted: bool,
}

/// A follower that was removed for a stall. It would otherwise rejoin at its next fetch, and stall the producers again.
#[derive(Debug)]
struct Probation {
    replica: BrokerId,
    broker_epoch: i64,
    steady_since: Monotonic,
}

/// The followers of one leader in one leader epoch.
#[derive(Debug)]
pub(super) struct Isr {
    leader: BrokerId,
    leader_epoch: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    /// The log end when the epoch began. Earlier leaders may have committed anything below it.
    epoch_start: Offset,
    followers: Vec<Follower>,
    pending: Option<Pending>,
    probations: Vec<Probation>,
    /// The last [`Isr::check_quiet`] allowed the caller to skip ticks.
    was_quiet: bool,
    /// This much of a follower's lag does not count (X3).
    allowance: Duration,
    pub(super) slowness: Slowness,
    probe: Probe,
    /// `None` unless an operator wants one of the replicas out of the ISR.
    leaving: Option<Box<Leaving>>,
    commit: Commit,
}

impl Isr {
    pub(super) fn new(leader: BrokerId, leader_epoch: LeaderEpoch, epoch_start: Offset) -> Self {
        Self {
            leader,
            leader_epoch,
            partition_epoch: PartitionEpoch(-1),
            epoch_start,
            followers: Vec::new(),
            pending: None,
            probations: Vec::new(),
            was_quiet: false,
            allowance: Duration::ZERO,
            slowness: Slowness::default(),
            probe: Probe::default(),
            leaving: None,
            commit: Commit::All,
        }
    }

    /// Adopts the published replicas and ISR, unless they are known already.
    pub(super) fn on_metadata(&mut self, now: Monotonic, published: &Partition) {
        if published.epoch <= self.partition_epoch {
            return;
        }
        self.partition_epoch = published.epoch;
        self.probe.discard();
        let mut known = std::mem::take(&mut self.followers);
        for replica in published.replicas.iter().copied().filter(|replica| *replica != self.leader) {
            let in_sync = published.isr.contains(&replica);
            let place = known.iter().position(|follower| follower.progress.replica == replica);
            // A replica that left the ISR may come back with less data.
            let kept = place.map(|place| known.swap_remove(place)).filter(|follower| in_sync || !follower.progress.in_sync);
            let mut follower = kept.unwrap_or_else(|| Follower::new(replica, now));
            follower.progress.in_sync = in_sync;
            follower.joining &= !in_sync;
            self.followers.push(follower);
        }
        self.pending = None;
        // Recovery after an unclean election has nothing to do beyond opening the log (KIP-704).
        if published.recovery == RecoveryState::Recovering {
            self.propose(self.members(|_| true), None);
        }
    }

    /// Lag that an earlier allowance has covered remains excused.
    pub(super) fn set_allowance(&mut self, now: Monotonic, allowance: Duration) {
        let withdrawn = std::mem::replace(&mut self.allowance, allowance).saturating_sub(allowance);
        for follower in &mut self.followers {
            follower.caught_up_at = follower.caught_up_at.max(now.min(follower.caught_up_at + withdrawn));
        }
    }

    pub(super) fn in_sync(&self) -> usize {
        1 + self.followers.iter().filter(|follower| follower.progress.in_sync).count()
    }

    pub(super) fn progress(&self) -> impl Iterator<Item = Progress> {
        self.followers.iter().map(|follower| follower.progress)
    }

    /// The end of what the leader, with `stored` and `written` as its own ends, and the maximal ISR have in common (R5).
    pub(super) fn replicated(&self, stored: Offset, written: Offset) -> Offset {
        match self.commit {
            Commit::All => {}
            Commit::AllButOne => return self.replicated_but_one(stored, written),
            Commit::Suspended => return Offset::NONE,
        }
        let followers = awaited(&self.followers, self.pending.as_ref()).filter(|_| !Planted::CommitIgnoresFollowers.is_on());
        let followers = followers.filter(|follower| !(Planted::CommitBeforeRemoval.is_on() && follower.spare_since.is_some()));
        followers.map(|follower| follower.progress.end).fold(stored, Offset::min)
    }

    /// Notes whether commits wait for one replica alone. `stored` is the leader's own end.
    pub(super) fn measure_delay(&mut self, stored: Offset, now: impl Fn() -> Monotonic) {
        let followers = awaited(&self.followers, self.pending.as_ref()).map(|follower| (follower.progress.replica, follower.progress.end));
        self.probe.on_progress([(self.leader, stored)].into_iter().chain(followers), now);
    }

    pub(super) fn take_waits(&mut self, waits: &mut Vec<Wait>) {
        waits.append(&mut self.probe.waits);
    }

    /// Records a fetch whose offset is within the leader's log and history. Returns whether it led to a proposal.
    pub(super) fn on_fetch(&mut self, now: Monotonic, fetch: FollowerFetch, log_end: Offset, high_watermark: Offset) -> bool {
        assert!(fetch.offset <= log_end, "the caller validates the fetch offset");
        let is_on_probation = self.probations.iter().any(|it| (it.replica, it.broker_epoch) == (fetch.replica, fetch.broker_epoch));
        let join_hold = JOIN_HOLD + self.allowance;
        let Some(follower) = self.follower(fetch.replica) else { return false };
        // A request from before the follower's restart says nothing about its log now.
        if fetch.broker_epoch < follower.broker_epoch {
            return false;
        }
        // A restart or a truncation may have removed what it had written.
        if fetch.broker_epoch != follower.broker_epoch || (fetch.offset < follower.progress.end && !Planted::JoinBeforeDurable.is_on()) {
            follower.written = Offset::NONE;
        }
        follower.broker_epoch = fetch.broker_epoch;
        let counts_written = Planted::JoinBeforeDurable.is_on() && !follower.progress.in_sync;
        let fetch = FollowerFetch { offset: if counts_written { fetch.offset.max(follower.written) } else { fetch.offset }, ..fetch };
        follower.progress.end = fetch.offset;
        let has_advanced = follower.note_fetch(now, log_end);
        let is_candidate = fetch.eligible && !follower.progress.in_sync && !is_on_probation && follower.spare_since.is_none();
        follower.joining = is_candidate && (has_advanced || follower.joining) && now - follower.caught_up_at <= join_hold;
        if !is_candidate || self.pending.is_some() || fetch.offset < high_watermark.max(self.epoch_start) {
            return false;
        }
        let mut isr = self.members(|_| true);
        isr.push((fetch.replica, fetch.broker_epoch));
        self.propose(isr, Some(fetch.replica));
        true
    }

    pub(super) fn on_log_start(&mut self, replica: BrokerId, log_start: Offset) {
        if let Some(follower) = self.follower(replica) {
            follower.progress.log_start = log_start;
        }
    }

    /// Proposes to remove followers that have not caught up for `max_lag`. Returns whether it did.
    pub(super) fn on_tick(&mut self, now: Monotonic, log_end: Offset, max_lag: Duration) -> bool {
        for follower in &mut self.followers {
            follower.joining &= now - follower.caught_up_at <= JOIN_HOLD + self.allowance;
            if follower.progress.in_sync && follower.progress.end >= log_end {
                follower.caught_up_at = now;
            }
        }
        let max_lag = max_lag.saturating_add(self.allowance);
        let keeps_up = |follower: &Follower| now - follower.caught_up_at <= max_lag;
        if self.pending.is_some() || self.followers.iter().all(|follower| !follower.progress.in_sync || keeps_up(follower)) {
            return false;
        }
        self.propose(self.members(keeps_up), None);
        true
    }

    /// Proposes to remove followers that have held back the high watermark for `stall`, and returns whether it did. Call it after
    /// [`Isr::on_tick`].
    ///
    /// At least `min_isr` members, and at least one follower, must remain that lag by less than a quarter of `stall`. So a leader never
    /// isolates itself this way, and an overload that slows all followers removes none.
    pub(super) fn remove_stalled(
        &mut self,
        now: Monotonic,
        (log_end, high_watermark): (Offset, Offset),
        stall: Duration,
        min_isr: usize,
    ) -> bool {
        let needed = min_isr.max(2);
        let allowance = self.allowance;
        let lag = |follower: &Follower| follower.lag(now, log_end).saturating_sub(allowance);
        let is_short = self.pending.is_none() && self.in_sync() < needed;
        let followers = &self.followers;
        self.probations.retain_mut(|probation| {
            let Some(follower) = followers.iter().find(|it| it.progress.replica == probation.replica) else { return false };
            if lag(follower) > stall / 2 || follower.fetched_at.is_none() {
                probation.steady_since = now;
            }
            !is_short && now - probation.steady_since < stall * PROBATION_STALLS
        });
        let in_sync = || followers.iter().filter(|follower| follower.progress.in_sync);
        let leading = || in_sync().filter(|follower| lag(follower) <= stall / 4);
        let committable = leading().map(|follower| follower.progress.end).min().unwrap_or(Offset::NONE);
        // A follower that has not fetched in this epoch holds back what was appended in it, and what this leader has yet to commit of
        // earlier epochs. A coordinator cannot load before that.
        let committed = self.epoch_start.min(high_watermark);
        let is_stalled = |follower: &Follower| lag(follower) > stall && follower.progress.end.max(committed) < committable;
        if self.pending.is_some() || 1 + leading().count() < needed || !in_sync().any(is_stalled) {
            return false;
        }
        let isr = self.members(|follower| !is_stalled(follower));
        let stalled = in_sync().filter(|follower| is_stalled(follower));
        self.probations.extend(stalled.map(|it| Probation {
            replica: it.progress.replica,
            broker_epoch: it.broker_epoch,
            steady_since: now,
        }));
        self.propose(isr, None);
        true
    }

    /// Whether ticks would only note that every follower is caught up, until the next event.
    pub(super) fn check_quiet(&mut self, log_end: Offset) -> bool {
        let is_complete = |follower: &Follower| follower.progress.in_sync && follower.progress.end >= log_end;
        let has_work = self.pending.is_some() || !self.probations.is_empty() || self.leaving.is_some();
        self.was_quiet = !has_work && self.followers.iter().all(is_complete);
        self.was_quiet
    }

    /// Applies the ticks that were skipped since [`Isr::check_quiet`]. The last one was due `at` that time.
    pub(super) fn on_skipped_ticks(&mut self, at: Monotonic) {
        if std::mem::take(&mut self.was_quiet) {
            self.followers.iter_mut().for_each(|follower| follower.caught_up_at = follower.caught_up_at.max(at));
        }
    }

    /// Whether one of `holders` has not fetched for `stall`.
    pub(super) fn misses_any(&self, now: Monotonic, stall: Duration, holders: impl Fn(BrokerId) -> bool) -> bool {
        let heard_at = |follower: &Follower| follower.fetched_at.unwrap_or(follower.caught_up_at);
        self.followers.iter().any(|follower| holders(follower.progress.replica) && now - heard_at(follower) > stall + self.allowance)
    }

    /// Whether a change was proposed that the metadata does not show yet.
    pub(super) fn is_changing(&self) -> bool {
        self.pending.is_some()
    }

    /// The proposal that the controller has yet to accept.
    pub(super) fn proposal(&self) -> Option<Proposal> {
        let pending = self.pending.as_ref().filter(|pending| !pending.accepted)?;
        Some(Proposal { leader_epoch: self.leader_epoch, partition_epoch: self.partition_epoch, isr: pending.isr.clone() })
    }

    pub(super) fn on_verdict(&mut self, sent: &Proposal, verdict: Verdict) {
        if self.proposal().as_ref() != Some(sent) {
            return;
        }
        let unchanged = self.members(|_| true);
        let pending = self.pending.as_mut().expect("a proposal is pending");
        match verdict {
            Verdict::Accepted => pending.accepted = true,
            // Committing the unchanged ISR moves the partition epoch, which invalidates every earlier attempt.
            Verdict::Ineligible => pending.isr = unchanged,
        }
    }

    fn propose(&mut self, isr: Vec<(BrokerId, i64)>, added: Option<BrokerId>) {
        assert!(self.pending.is_none(), "one proposal at a time");
        self.pending = Some(Pending { isr, added, accepted: false });
    }

    /// The leader and the in-sync followers that `keep` selects.
    fn members(&self, keep: impl Fn(&Follower) -> bool) -> Vec<(BrokerId, i64)> {
        let followers = self.followers.iter().filter(|follower| follower.progress.in_sync && keep(follower));
        let members = [self.leader].into_iter().chain(followers.map(|follower| follower.progress.replica));
        members.map(|replica| (replica, ANY_BROKER_EPOCH)).collect()
    }

    fn follower(&mut self, replica: BrokerId) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.progress.replica == replica)
    }
}

/// The followers that commits wait for: those of the maximal ISR, and those that are about to join.
fn awaited<'a>(followers: &'a [Follower], pending: Option<&Pending>) -> impl Iterator<Item = &'a Follower> + Clone + use<'a> {
    let added = pending.and_then(|pending| pending.added);
    followers.iter().filter(move |follower| follower.progress.in_sync || follower.joining || Some(follower.progress.replica) == added)
}

impl Follower {
    fn new(replica: BrokerId, now: Monotonic) -> Self {
        let progress = Progress { replica, log_start: Offset::NONE, end: Offset::NONE, in_sync: false };
        Self {
            progress,
            written: Offset::NONE,
            broker_epoch: ANY_BROKER_EPOCH,
            caught_up_at: now,
            fetched_at: None,
            unreached: VecDeque::new(),
            joining: false,
            spare_since: None,
        }
    }

    fn lag(&self, now: Monotonic, log_end: Offset) -> Duration {
        if self.progress.end >= log_end { Duration::ZERO } else { now - self.caught_up_at }
    }

    /// Updates `caught_up_at` from `progress.end`. Returns whether the follower has reached the current log end or an earlier one.
    fn note_fetch(&mut self, now: Monotonic, log_end: Offset) -> bool {
        self.fetched_at = Some(now);
        let reached = if self.progress.end >= log_end {
            self.unreached.clear();
            Some(now)
        } else {
            let passed = self.unreached.partition_point(|(_, end)| *end <= self.progress.end);
            let reached = self.unreached.drain(..passed).next_back().map(|(at, _)| at);
            if self.unreached.len() == UNREACHED_MAX || self.unreached.back().is_some_and(|(_, end)| *end >= log_end) {
                self.unreached.pop_back();
            }
            self.unreached.push_back((now, log_end));
            reached
        };
        self.caught_up_at = self.caught_up_at.max(reached.unwrap_or_default());
        reached.is_some()
    }
}

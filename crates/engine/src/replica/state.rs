//! The role of a replica, and the high watermark that follows from it.
//!
//! The role comes from published metadata alone. Budget on the produce path: no allocation, one pass over the followers.
//!
//! Source: KIP-101, KIP-207, KIP-966; semantics rules 36, 98, 100. Invariants: R1, R2, R3, R5.

use std::time::Duration;

use super::delay::Wait;
use super::isr::{FollowerFetch, Isr, Progress, Proposal, Verdict};
use super::leader::TooFewReplicas;
use super::leader::{Effects, Ends, Leader};
use super::link::LinkMode;
use super::pipeline::Written;
use super::slowness::Sample;
use crate::log::{self, Log};
use crate::metadata::Partition;
use crate::planted::Planted;
use crate::types::{BrokerId, LeaderEpoch, Monotonic, Offset, PartitionEpoch, Waiter};

/// What the metadata says about a partition, as one replica needs it.
#[derive(Debug, Clone, Copy)]
pub struct Assignment<'a> {
    pub me: BrokerId,
    pub published: &'a Partition,
    /// `min.insync.replicas`, capped by the number of established replicas.
    pub min_isr: usize,
    /// See [`Image::commits_by_majority`](crate::metadata::Image::commits_by_majority).
    pub by_majority: bool,
}

impl Assignment<'_> {
    /// Whether the controller may at any moment replace this leader by plan: with the preferred replica, or to complete a reassignment.
    pub fn expects_handover(&self) -> bool {
        let Self { me, published, .. } = self;
        let prefers_other = published.replicas.first().is_some_and(|first| first != me && published.isr.contains(first));
        published.leader == Some(*me) && (prefers_other || published.removing.contains(me))
    }
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "every append of a leader reads its ISR, which a box would put behind a pointer")]
enum Role {
    Leader {
        isr: Isr,
        min_isr: usize,
        /// The log end when this replica took over. The previous leader may have committed anything below it.
        inherited: Offset,
    },
    Follower {
        /// `None` while the partition has no leader, or this replica is no longer assigned.
        leader: Option<BrokerId>,
        /// The highest high watermark that a leader has reported for this log's history.
        committed: Offset,
    },
}

/// One replica's replication state.
#[derive(Debug)]
pub struct Replica {
    /// The leader epoch, the high watermark and the requests that wait for it, in either role.
    commits: Leader,
    role: Role,
    partition_epoch: PartitionEpoch,
    /// Follower fetches that wait for the log end to move.
    fetchers: Vec<Waiter>,
    log_end: Offset,
    link: LinkMode,
}

impl Replica {
    /// A replica without a role. `checkpointed` is the high watermark of its last checkpoint.
    pub fn new(log: &Log, checkpointed: Offset) -> Self {
        let high_watermark = checkpointed.min(log.acknowledgeable()).max(log.start());
        Self {
            commits: Leader::new(LeaderEpoch::NONE, high_watermark),
            role: Role::Follower { leader: None, committed: high_watermark },
            partition_epoch: PartitionEpoch(-1),
            fetchers: Vec::new(),
            log_end: log.end(),
            link: LinkMode::Unlinked,
        }
    }

    /// Call it before [`Replica::on_assignment`], with the mode from the same metadata.
    pub fn set_link(&mut self, link: LinkMode) {
        self.link = link;
    }

    pub fn link(&self) -> LinkMode {
        self.link
    }

    /// Where this log's records of `epoch` end.
    ///
    /// The leader of a copy has no epoch of its own, so a follower may have records of a later one. They lie beyond this log.
    pub fn end_offset_for(&self, log: &Log, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let latest = || (log.epochs().latest().map_or(epoch, |latest| latest.epoch), log.end());
        log.end_offset_for(epoch).or_else(|| self.link.follows_source().then(latest))
    }

    /// Makes this the only replica and the leader in `epoch`, unless it knows a later epoch.
    pub fn lead_alone(&mut self, epoch: LeaderEpoch, log: &mut Log, log_effects: &mut log::Effects) {
        if epoch >= self.epoch() {
            self.commits.renew(epoch);
            self.role = Role::Leader { isr: Isr::new(BrokerId(-1), epoch, log.end()), min_isr: 1, inherited: log.start() };
            log.on_leader_epoch(epoch, log_effects);
        }
    }

    /// Takes the role that the metadata gives it. Call [`Replica::on_log`] afterwards. An older assignment is ignored.
    pub fn on_assignment(
        &mut self,
        now: Monotonic,
        assignment: Assignment<'_>,
        log: &mut Log,
        log_effects: &mut log::Effects,
        effects: &mut Effects,
    ) {
        let Assignment { me, published, min_isr, by_majority } = assignment;
        if published.epoch < self.partition_epoch || published.leader_epoch < self.epoch() {
            return;
        }
        self.partition_epoch = published.epoch;
        let is_new_epoch = published.leader_epoch > self.epoch();
        self.commits.renew(published.leader_epoch);
        if published.leader != Some(me) {
            if is_new_epoch || self.is_leader() {
                self.on_resign(effects);
            }
            self.role = Role::Follower { leader: published.leader, committed: self.high_watermark() };
            return;
        }
        if is_new_epoch || !self.is_leader() {
            let inherited = match self.role {
                Role::Leader { inherited, .. } => inherited,
                Role::Follower { .. } => log.reserved_end(),
            };
            self.role = Role::Leader { isr: Isr::new(me, published.leader_epoch, log.reserved_end()), min_isr, inherited };
            if !self.link.follows_source() || Planted::LinkStartsOwnEpoch.is_on() {
                log.on_leader_epoch(published.leader_epoch, log_effects);
            }
            self.commits.wake_readers(effects);
            effects.wake.append(&mut self.fetchers);
        }
        let Role::Leader { isr, min_isr: known, .. } = &mut self.role else { unreachable!("it became the leader above") };
        *known = min_isr;
        isr.on_metadata(now, published);
        isr.set_majority(by_majority, published, min_isr);
        if self.is_under_min_isr() {
            self.commits.wake_acks(effects);
        }
    }

    /// Sets how much of a follower's lag a leader does not count. Call it after [`Replica::on_assignment`].
    pub fn set_lag_allowance(&mut self, now: Monotonic, allowance: Duration) {
        if let Role::Leader { isr, .. } = &mut self.role {
            isr.set_allowance(now, allowance);
        }
    }

    /// Sets the replicas that an operator wants out of the ISR. Call it after [`Replica::set_lag_allowance`], with the same metadata.
    pub fn set_leaving(&mut self, now: Monotonic, published: &Partition, is_marked: impl Fn(BrokerId) -> bool, stall: Duration) {
        if let Role::Leader { isr, min_isr, .. } = &mut self.role {
            isr.set_leaving(published, is_marked, stall);
            isr.review_spares(now, self.log_end, *min_isr);
        }
    }

    /// Notes whether commits wait for one replica alone. Call it after each [`Replica::on_log`]. `now` is called only if it is needed.
    pub fn measure_delay(&mut self, log: &Log, now: impl Fn() -> Monotonic) {
        if let Role::Leader { isr, .. } = &mut self.role {
            isr.measure_delay(log.acknowledgeable(), now);
        }
    }

    /// Moves the long waits that [`Replica::measure_delay`] has found to `waits`.
    pub fn take_waits(&mut self, waits: &mut Vec<Wait>) {
        if let Role::Leader { isr, .. } = &mut self.role {
            isr.take_waits(waits);
        }
    }

    /// Stops leading and following, and wakes every waiter.
    pub fn on_resign(&mut self, effects: &mut Effects) {
        self.role = Role::Follower { leader: None, committed: self.high_watermark() };
        self.commits.on_resign(effects);
        effects.wake.append(&mut self.fetchers);
    }

    /// Advances the high watermark as far as the log and the other replicas allow, and releases the waiters.
    pub fn on_log(&mut self, log: &Log, effects: &mut Effects) {
        let stored = log.acknowledgeable();
        let committed = match &self.role {
            Role::Leader { .. } if self.is_under_min_isr() => Offset::NONE,
            Role::Leader { isr, .. } => isr.replicated(stored, log.end()),
            Role::Follower { committed, .. } => stored.min(*committed),
        };
        let ends = Ends { log_start: log.start(), acknowledgeable: committed.max(self.high_watermark()), log_end: log.end() };
        self.commits.on_log_end(ends, effects);
        if std::mem::replace(&mut self.log_end, log.end()) < log.end() {
            effects.wake.append(&mut self.fetchers);
        }
        assert!(self.high_watermark() <= log.end(), "R1");
    }

    /// Records a follower's progress, if its position is part of this leader's history. Returns whether an ISR change is to be sent.
    ///
    /// `last_epoch` is the epoch of the follower's last record, or `NONE` if it has no record with one.
    pub fn on_follower_fetch(&mut self, now: Monotonic, log: &Log, fetch: FollowerFetch, last_epoch: LeaderEpoch) -> bool {
        let high_watermark = self.high_watermark();
        let is_valid = self.is_in_history(log, fetch.offset, last_epoch);
        let Role::Leader { isr, .. } = &mut self.role else { return false };
        is_valid && isr.on_fetch(now, fetch, log.end(), high_watermark)
    }

    /// Records what a follower has written beyond its fetch offset, if that is part of this leader's history.
    pub fn on_follower_written(&mut self, log: &Log, (replica, broker_epoch): (BrokerId, i64), written: Written) {
        if self.is_in_history(log, written.end, written.last_epoch)
            && let Role::Leader { isr, .. } = &mut self.role
        {
            isr.on_written(replica, broker_epoch, written.end);
        }
    }

    /// Whether a log that ends at `offset` in `last_epoch` is a prefix of `log`.
    fn is_in_history(&self, log: &Log, offset: Offset, last_epoch: LeaderEpoch) -> bool {
        let shares_history = last_epoch < LeaderEpoch(0)
            || self.end_offset_for(log, last_epoch).is_some_and(|(epoch, end)| epoch == last_epoch && offset <= end);
        shares_history && (log.start()..=log.end()).contains(&offset)
    }

    /// Records a follower's log start offset, which DeleteRecords waits for.
    pub fn on_follower_log_start(&mut self, replica: BrokerId, log_start: Offset) {
        if let Role::Leader { isr, .. } = &mut self.role {
            isr.on_log_start(replica, log_start);
        }
    }

    /// Checks for followers that lag, or that an operator wants out of the ISR. Returns whether an ISR change is to be sent. Call [`Replica::on_log`] afterwards.
    pub fn on_tick(&mut self, now: Monotonic, max_lag: Duration) -> bool {
        let Role::Leader { isr, min_isr, .. } = &mut self.role else { return false };
        let removes_lagging = isr.on_tick(now, self.log_end, max_lag);
        isr.review_spares(now, self.log_end, *min_isr);
        removes_lagging || isr.remove_spares(now, *min_isr)
    }

    /// Checks for followers that have stalled the producers for `stall` while others keep up. Otherwise like [`Replica::on_tick`], which
    /// comes first.
    pub fn on_stall_check(&mut self, now: Monotonic, stall: Duration) -> bool {
        let high_watermark = self.high_watermark();
        let Role::Leader { isr, min_isr, .. } = &mut self.role else { return false };
        isr.remove_stalled(now, (self.log_end, high_watermark), stall, *min_isr)
    }

    /// Whether this replica leads, and all replicas are in sync and have committed the whole log. If so, the caller may skip the periodic
    /// checks until the next event, and calls [`Replica::on_skipped_ticks`] before the next one.
    pub fn check_quiet(&mut self, log: &Log) -> bool {
        let is_committed = self.high_watermark() == log.reserved_end();
        let Role::Leader { isr, .. } = &mut self.role else { return false };
        is_committed && isr.check_quiet(log.reserved_end())
    }

    /// Notes that the followers were still caught up at `last_tick`, if [`Replica::check_quiet`] returned `true` at the last check.
    pub fn on_skipped_ticks(&mut self, last_tick: Monotonic) {
        if let Role::Leader { isr, .. } = &mut self.role {
            isr.on_skipped_ticks(last_tick);
        }
    }

    /// Checks a leader's own disk. Returns the number of consecutive checks at which it has held the partition back.
    pub fn on_disk_check(&mut self, log: &Log) -> u32 {
        let Role::Leader { isr, .. } = &mut self.role else { return 0 };
        let Some(copied) = isr.progress().filter(|follower| follower.in_sync).map(|follower| follower.end).max() else { return 0 };
        isr.slowness.check(Sample {
            reserved: log.reserved_end(),
            written: log.end(),
            stored: log.acknowledgeable().min(log.end()),
            copied,
        })
    }

    /// Whether this replica leads, and one that the controller could elect instead has not fetched for `stall`.
    ///
    /// A leader without a controller cannot commit anything in that state, and cannot know whether it has been replaced.
    pub fn may_be_replaced(&self, now: Monotonic, stall: Duration, published: &Partition) -> bool {
        self.isr().is_some_and(|isr| isr.misses_any(now, stall, |id| published.isr.contains(&id) || published.elr.contains(&id)))
    }

    /// Wakes the requests that wait for a commit, so that they look at the partition again.
    pub fn wake_acks(&self, effects: &mut Effects) {
        self.commits.wake_acks(effects);
    }

    /// The ISR change to send, until the controller accepts it or the metadata supersedes it.
    pub fn proposal(&self) -> Option<Proposal> {
        self.isr()?.proposal()
    }

    /// Whether an ISR change is in flight, which a new state machine for the same leader epoch would not know about.
    pub fn is_changing_isr(&self) -> bool {
        self.isr().is_some_and(Isr::is_changing)
    }

    pub fn on_verdict(&mut self, sent: &Proposal, verdict: Verdict) {
        if let Role::Leader { isr, .. } = &mut self.role {
            isr.on_verdict(sent, verdict);
        }
    }

    /// The leader reported its high watermark in a response that continued this log. Call [`Replica::on_log`] afterwards.
    pub fn on_leader_high_watermark(&mut self, reported: Offset) {
        if let Role::Follower { committed, .. } = &mut self.role {
            *committed = reported.max(*committed);
        }
    }

    /// Parks a follower's fetch until the log end passes `seen`. Returns `false` if it already has, or this replica does not lead.
    pub fn park_fetcher(&mut self, seen: Offset, waiter: Waiter) -> bool {
        let parks = seen >= self.log_end && self.is_leader();
        if parks && self.fetchers.last() != Some(&waiter) {
            self.fetchers.push(waiter);
        }
        parks
    }

    /// Removes a parked fetch of either kind.
    pub fn unpark(&mut self, waiter: Waiter) {
        self.commits.unpark_reader(waiter);
        self.fetchers.retain(|parked| *parked != waiter);
    }

    /// For parking requests that wait for the high watermark.
    pub fn commits(&mut self) -> &mut Leader {
        &mut self.commits
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.commits.epoch()
    }

    pub fn high_watermark(&self) -> Offset {
        self.commits.high_watermark()
    }

    /// The part of the high watermark that a power failure cannot take from `log`. With `durability=majority`, a leader may have committed more.
    pub fn stored_high_watermark(&self, log: &Log) -> Offset {
        self.high_watermark().min(log.acknowledgeable().max(log.start()))
    }

    pub fn is_leader(&self) -> bool {
        self.isr().is_some()
    }

    /// The broker to fetch from.
    pub fn following(&self) -> Option<BrokerId> {
        match self.role {
            Role::Leader { .. } => None,
            Role::Follower { leader, .. } => leader,
        }
    }

    /// The followers of a leader; none for a follower.
    pub fn followers(&self) -> impl Iterator<Item = Progress> {
        self.isr().into_iter().flat_map(Isr::progress)
    }

    /// Whether it leads with too few in-sync replicas to commit anything.
    pub fn is_under_min_isr(&self) -> bool {
        matches!(&self.role, Role::Leader { isr, min_isr, .. } if isr.in_sync() < *min_isr)
    }

    /// Whether a batch with acks=all may be appended (rule 16).
    pub fn accepts_acks_all(&self) -> Result<(), TooFewReplicas> {
        match &self.role {
            Role::Leader { isr, min_isr, .. } if isr.in_sync() < *min_isr => {
                Err(TooFewReplicas { in_sync: isr.in_sync(), needed: *min_isr })
            }
            Role::Leader { .. } | Role::Follower { .. } => Ok(()),
        }
    }

    /// Whether a new leader's high watermark may still be below one that its predecessor showed to clients (KIP-207).
    pub fn is_high_watermark_stale(&self) -> bool {
        matches!(self.role, Role::Leader { inherited, .. } if self.high_watermark() < inherited)
    }

    fn isr(&self) -> Option<&Isr> {
        match &self.role {
            Role::Leader { isr, .. } => Some(isr),
            Role::Follower { .. } => None,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;

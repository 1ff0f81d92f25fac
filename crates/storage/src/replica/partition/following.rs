//! A follower's side of replication: its fetch position, and what it does with the leader's response.

use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use milena_engine::log::{self, Epochs, Log};
use milena_engine::planted::Planted;
use milena_engine::replica::follower::{self, Fetched, Truncation};
use milena_engine::replica::pipeline::Written;
use milena_engine::types::{BrokerId, LeaderEpoch, Now, Offset, Timestamp, Waiter};

use super::turn::{Place, Taken, Turns};
use super::{Partition, State};
use crate::replica::Replicas;

/// Where a follower's log stood when it sent a fetch. A response applies only if it still stands there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub leader_epoch: LeaderEpoch,
    end: Offset,
    /// Usually `end`. An empty log may start at the base of the batch that contains the leader's log start, and fetches from the latter.
    pub fetch_offset: Offset,
    pub last_epoch: LeaderEpoch,
    pub log_start: Offset,
}

impl Position {
    /// The position after pipelined responses have extended the log to `end`.
    pub fn extended_to(self, end: Offset) -> Self {
        if end > self.end { Self { end, fetch_offset: end, ..self } } else { self }
    }
}

/// Whether a follower can fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    Ready(Position),
    /// The last append is not durable yet. The position is the end of what is durable, and all that a fetch may acknowledge.
    Flushing(Position),
    /// It must be repaired first.
    Repairing,
    /// It has another leader or none, is out of service, or is being replaced by a truncated copy.
    Gone,
}

/// One partition's part of a successful fetch response.
#[derive(Debug, Clone, Copy)]
pub struct Response<'a> {
    pub records: Option<Fetched<'a>>,
    /// The buffer that holds `records`, and that `Turns::perform` will be given.
    pub frame: &'a [u8],
    pub high_watermark: Offset,
    pub log_start: Offset,
    /// When the records arrived at the leader, if they were not on time.
    pub arrived: Option<Timestamp>,
}

impl State {
    fn readiness(&mut self, replicas: &Replicas, leader: BrokerId, by: Waiter) -> Readiness {
        if self.rewrite.is_some() || self.replica.following() != Some(leader) {
            return Readiness::Gone;
        }
        // Here rather than with the response, because the high watermark may reach it only after the flush.
        let (leader_epoch, (reported_in, leader_start)) = (self.replica.epoch(), self.leader_start);
        let start = leader_start.min(self.replica.high_watermark());
        if self.advance_start(start) {
            replicas.replication.log_start_moved.notify_one();
        }
        if !self.integrity.may_fetch(self.is_in_sync) {
            return Readiness::Repairing;
        }
        let log = &self.log;
        let stored = if Planted::FetchBeforeDurable.is_on() { log.end() } else { log.acknowledgeable() };
        if stored < log.reserved_end() {
            let (last_epoch, log_start) = (log.epochs().epoch_of(stored.plus(-1)).unwrap_or(LeaderEpoch::NONE), self.first_offset());
            self.awaits_flush = Some(by);
            return Readiness::Flushing(Position { leader_epoch, end: stored, fetch_offset: stored, last_epoch, log_start });
        }
        let last_epoch = if Planted::SkipTruncation.is_on() { LeaderEpoch::NONE } else { follower::last_epoch(log) };
        let fetch_offset = if log.start() == stored && reported_in == leader_epoch { stored.max(leader_start) } else { stored };
        Readiness::Ready(Position { leader_epoch, end: stored, fetch_offset, last_epoch, log_start: self.first_offset() })
    }
}

impl Partition {
    /// Whether it can fetch from `leader`, whose log start it adopts. If it is flushing, `by` is woken when more is durable.
    pub fn readiness(&self, replicas: &Replicas, leader: BrokerId, by: Waiter) -> Readiness {
        self.lock().map_or(Readiness::Gone, |mut state| state.readiness(replicas, leader, by))
    }

    /// As [`Partition::readiness`], for the fetcher that remembers the result. It need not ask again while the partition is quiet.
    pub fn watch_readiness(&self, replicas: &Replicas, leader: BrokerId, by: Waiter) -> Readiness {
        let Ok(mut state) = self.lock() else { return Readiness::Gone };
        let readiness = state.readiness(replicas, leader, by);
        // A throttle can start to apply to a replica outside the ISR without any change here.
        self.status.quiet.set(&state, matches!(readiness, Readiness::Ready(_)) && state.is_in_sync);
        readiness
    }

    /// What the leader may count of records that are not durable yet. `None` unless the topic commits by majority.
    pub fn written(&self) -> Option<Written> {
        let state = self.commits_by_majority().then(|| self.lock_to_read().ok()).flatten()?;
        let end = state.log.end();
        Some(Written { end, last_epoch: state.log.epochs().epoch_of(end.plus(-1))? })
    }

    /// Whether a response to `sent` would apply.
    pub fn is_at(&self, sent: Position) -> bool {
        self.lock_at(sent).is_some()
    }

    /// Appends the leader's records and adopts its high watermark. The caller performs `turns` before it awaits anything.
    ///
    /// Returns `false` if the records would replace committed ones.
    pub fn copy(
        self: &Arc<Self>,
        replicas: &Replicas,
        (now, by): (Now, Waiter),
        (sent, response): (Position, Response<'_>),
        leader_epochs: &Epochs,
        turns: &mut Turns,
    ) -> bool {
        let Some(mut state) = self.lock_at(sent) else { return true };
        state.leader_start = (sent.leader_epoch, response.log_start);
        self.confirm_start(&mut state, response.log_start);
        if let Some(records) = response.records {
            if records.first < sent.end {
                // An empty log starts at the leader's log start offset, which may be inside a batch.
                let truncation = follower::truncate_to(&state.log, records.first);
                return self.queue_truncation(replicas, state, truncation, response.high_watermark);
            }
            self.stage_copies(&mut state, (now, by), (records, response.frame), (leader_epochs, response.arrived), turns);
            state.awaits_flush = Some(by);
        }
        state.integrity.on_following();
        state.replica.on_leader_high_watermark(response.high_watermark);
        let mut woken = Vec::new();
        self.on_ends(&mut state, &mut woken);
        drop(state);
        replicas.waiters.wake(&woken);
        true
    }

    pub(super) fn stage_copies(
        self: &Arc<Self>,
        state: &mut State,
        (now, by): (Now, Waiter),
        (records, frame): (Fetched<'_>, &[u8]),
        (leader_epochs, arrived): (&Epochs, Option<Timestamp>),
        turns: &mut Turns,
    ) {
        let mut effects = log::Effects::default();
        let bypasses_journal = self.journaled && !records.is_journalable(state.log.reserved_end());
        if bypasses_journal {
            self.unjournaled_end.store(records.end.get(), Ordering::Release);
        }
        for batch in records.batches() {
            let adopted_epochs = state.log.adopt_epochs_before(batch, leader_epochs);
            let appended = state.log.append_copy(now, batch, &mut effects).expect("verified batches continue the log, which is in service");
            if let Some(time) = arrived {
                state.log.note_copy_arrival(time, batch);
            }
            let sync = bypasses_journal || adopted_epochs || (state.log.flush_is_due() && !self.journaled);
            let (segment, position, counts_at) = (appended.segment, appended.position, appended.last_offset.plus(1));
            let place =
                Place { segment, position, roll: appended.rolled, epoch_began: appended.epoch_began || adopted_epochs, sync, counts_at };
            let bytes = batch.bytes();
            let start = bytes.as_ptr().addr() - frame.as_ptr().addr();
            match state.turn.take(by) {
                Taken::Mine => turns.stage(self, place, bytes, Some(start..start + bytes.len())),
                Taken::Anothers => state.turn.queue(place, bytes, None),
            }
        }
        state.unindexed_aborts.append(&mut effects.aborted);
    }

    /// Queues the truncation that `decide` derives from the log, unless the response to `sent` is outdated.
    ///
    /// Returns `false` if the truncation would change nothing, which means that the leader's response is inconsistent,
    /// or if it is refused.
    pub fn truncate(
        self: &Arc<Self>,
        replicas: &Replicas,
        (sent, leader_start, leader_high_watermark): (Position, Offset, Offset),
        decide: impl FnOnce(&Log) -> Truncation,
    ) -> bool {
        let Some(mut state) = self.lock_at(sent) else { return true };
        state.leader_start = (sent.leader_epoch, leader_start);
        let truncation = decide(&state.log);
        let has_effect = match truncation {
            Truncation::From(offset) => offset < sent.end,
            Truncation::Restart(offset) => offset >= Offset::ZERO && offset != sent.end,
        };
        has_effect && self.queue_truncation(replicas, state, truncation, leader_high_watermark)
    }

    /// The state, if the partition still follows the same leader from the same offset.
    pub(super) fn lock_at(&self, sent: Position) -> Option<MutexGuard<'_, State>> {
        self.lock().ok().filter(|state| {
            let follows = state.rewrite.is_none() && state.replica.following().is_some();
            follows && (state.replica.epoch(), state.log.reserved_end()) == (sent.leader_epoch, sent.end)
        })
    }
}

//! The state that the application's calls, the fetcher and the group task share. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;
use std::task::Waker;

use milena_protocol::Uuid;
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::commit::Commit;
use super::fetched::Fetched;
use super::rebalance::Notice;
use super::unfinished::Unfinished;
use super::{CommittedOffset, ConsumerConfig, ConsumerMetrics, OffsetReset};
use crate::backoff::Backoff;
use crate::{Error, ErrorKind, Result, TopicPartition};

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) partitions: BTreeMap<TopicPartition, Partition>,
    /// Fetched data in arrival order. The fetcher bounds it.
    pub(super) ready: VecDeque<Fetched>,
    /// An error that concerns no single partition. Until the application has taken it, later ones are dropped.
    error: Option<Error>,
    /// Set if a partition may hold an error, so that a poll need not scan them.
    partition_failed: bool,
    pub(super) notice: Option<Notice>,
    /// The task that is waiting for records.
    pub(super) waker: Option<Waker>,
    /// Counts the application's polls, for `max.poll.interval.ms`.
    pub(super) polls: u64,
    pub(super) membership: Membership,
    /// The latest member ID and generation. Unlike `membership`, it outlives removal from the group.
    pub(super) last_member: Option<(String, i32)>,
    /// The positions of the partitions that were lost, until a poll has told the application.
    pub(super) lost_positions: BTreeMap<TopicPartition, CommittedOffset>,
    pub(super) auto_commit: AutoCommit,
    /// `enable.auto.offset.store` is off.
    has_offset_store: bool,
    /// `auto.offset.reset` is not `earliest`.
    reset_skips: bool,
    /// The source of partition tokens and commit sequence numbers.
    counter: u64,
    pub(super) closed: bool,
    /// The counters of [`Consumer::metrics`](super::Consumer::metrics).
    pub(super) counters: ConsumerMetrics,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) enum Membership {
    /// Not subscribed. Commits are accepted only while the group has no members.
    #[default]
    Standalone,
    Joining,
    /// `generation` is the member epoch in a KIP-848 group.
    Member {
        id: String,
        generation: i32,
    },
    /// Removed from the group, and the application has not polled since.
    Lost,
}

#[derive(Debug, Default)]
pub(super) enum AutoCommit {
    #[default]
    Idle,
    /// The next poll takes the positions: by asking for more, the application shows that it has processed the earlier records.
    Due,
    Taken(Commit),
}

/// An offset, and the leader epoch of the record before it (-1 if unknown).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) epoch: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The committed offset must be looked up.
    New,
    Reset(OffsetReset),
    Known {
        /// The next record for the application.
        consumed: Position,
        /// The next record to fetch. The records from `consumed` up to here are buffered.
        fetched: Position,
        /// The leader epoch under which `fetched` was checked for truncation.
        validated: i32,
    },
}

impl Phase {
    pub(super) fn at(position: Position) -> Self {
        Self::Known { consumed: position, fetched: position, validated: -1 }
    }
}

#[derive(Debug)]
pub(super) struct Partition {
    /// Changes whenever buffered data and requests in flight become void.
    pub(super) token: u64,
    /// The first token. It differs if the partition was removed and assigned again.
    assignment: u64,
    pub(super) phase: Phase,
    pub(super) paused: bool,
    /// False until the assignment callback has run, and again from the start of revocation.
    pub(super) active: bool,
    /// The revocation callback has started, so only it and the revocation itself may still commit the position.
    pub(super) released: bool,
    pub(super) topic_id: Uuid,
    /// The end of the readable records, as of the last fetch, or of the last lookup during a pause.
    pub(super) end_offset: Option<i64>,
    /// The offset of the last end marker under this token.
    pub(super) marked_end: Option<i64>,
    /// The position that was outside the log, while the log start is looked up without a stated `auto.offset.reset`.
    pub(super) out_of_range: Option<i64>,
    /// Empty unless `enable.auto.offset.store` is off.
    pub(super) unfinished: Unfinished,
    /// An offset lookup for this token is in flight.
    pub(super) looking_up: bool,
    /// The replica that the leader told this consumer to read from, and until when (KIP-392).
    pub(super) read_replica: Option<(i32, Instant)>,
    pub(super) retry_at: Option<Instant>,
    pub(super) backoff: Backoff,
    /// Since when the fetcher has been trying without a successful response, and the last failure.
    pub(super) waiting: Option<(Instant, Option<Error>)>,
    /// Unlike `waiting`, it outlasts the timeouts that the application is told of.
    pub(super) failing: Option<Failing>,
    /// The partition stops until the application has taken this error.
    pub(super) error: Option<Error>,
}

/// An unbroken series of failed attempts.
#[derive(Debug)]
pub(super) struct Failing {
    pub(super) since: Instant,
    pub(super) last: Error,
}

impl Partition {
    pub(super) fn is_readable(&self) -> bool {
        self.active && !self.paused
    }

    pub(super) fn consumed(&self) -> Option<Position> {
        match self.phase {
            Phase::Known { consumed, .. } => Some(consumed),
            Phase::New | Phase::Reset(_) => None,
        }
    }

    /// How far the position was behind the end at the last fetch.
    pub(super) fn lag(&self) -> Option<i64> {
        Some((self.end_offset? - self.consumed()?.offset).max(0))
    }

    pub(super) fn has_buffered(&self) -> bool {
        matches!(self.phase, Phase::Known { consumed, fetched, .. } if consumed.offset < fetched.offset)
    }

    pub(super) fn on_success(&mut self) {
        (self.waiting, self.failing, self.retry_at) = (None, None, None);
        self.backoff.reset();
    }

    /// Remembers why the partition is not making progress, to explain a later timeout.
    pub(super) fn note(&mut self, error: Error) {
        let since = self.failing.as_ref().map_or_else(Instant::now, |failing| failing.since);
        self.failing = Some(Failing { since, last: error.clone() });
        self.waiting.get_or_insert_with(|| (Instant::now(), None)).1 = Some(error);
    }
}

impl State {
    pub(super) fn new(config: &ConsumerConfig) -> Self {
        Self { has_offset_store: !config.auto_offset_store, reset_skips: config.first_reset() != OffsetReset::Earliest, ..Self::default() }
    }

    pub(super) fn partition(&mut self, partition: &TopicPartition) -> Result<&mut Partition> {
        let unassigned = || Error::new(ErrorKind::InvalidState, format!("{partition} is not assigned to this consumer"));
        self.partitions.get_mut(partition).ok_or_else(unassigned)
    }

    /// The partition, if it has not been moved or removed since it had `token`.
    pub(super) fn current(&mut self, partition: &TopicPartition, token: u64) -> Option<&mut Partition> {
        self.partitions.get_mut(partition).filter(|state| state.token == token)
    }

    /// Adds `partition`, inactive, unless it is already assigned.
    pub(super) fn add(&mut self, partition: TopicPartition, backoff: Backoff) -> &mut Partition {
        let token = self.next_number();
        self.partitions.entry(partition).or_insert(Partition {
            token,
            assignment: token,
            phase: Phase::New,
            paused: false,
            active: false,
            released: false,
            topic_id: Uuid::ZERO,
            end_offset: None,
            marked_end: None,
            out_of_range: None,
            unfinished: Unfinished::default(),
            looking_up: false,
            read_replica: None,
            retry_at: None,
            backoff,
            waiting: None,
            failing: None,
            error: None,
        })
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&TopicPartition) -> bool) {
        self.partitions.retain(|partition, _| keep(partition));
        self.ready.retain(|fetched| keep(&fetched.partition));
    }

    /// Moves a partition to `phase`, discarding its buffered records and any error.
    pub(super) fn reposition(&mut self, partition: &TopicPartition, phase: Phase) {
        let token = self.next_number();
        if let Some(state) = self.partitions.get_mut(partition) {
            let had_buffered = state.has_buffered();
            (state.token, state.phase, state.looking_up, state.error) = (token, phase, false, None);
            (state.waiting, state.retry_at, state.marked_end, state.out_of_range) = (None, None, None, None);
            state.unfinished.forget_from(state.consumed().map_or(i64::MIN, |position| position.offset));
            if had_buffered {
                self.ready.retain(|fetched| fetched.partition != *partition);
            }
        }
    }

    /// Discards the buffered records of a partition, so that they are fetched again.
    pub(super) fn rewind(&mut self, partition: &TopicPartition) {
        if let Some(Phase::Known { consumed, validated, .. }) = self.partitions.get(partition).map(|state| state.phase) {
            self.reposition(partition, Phase::Known { consumed, fetched: consumed, validated });
        }
    }

    /// Schedules a retry. If a retry cannot help, the application gets the error first.
    pub(super) fn fail(&mut self, partition: &TopicPartition, error: Error) {
        let Some(state) = self.partitions.get_mut(partition) else { return };
        state.retry_at = Some(state.backoff.next_attempt());
        state.read_replica = None;
        if error.is_retriable() {
            tracing::debug!(%partition, %error, "fetch_attempt_failed");
            state.note(error);
        } else {
            self.report_partition(partition, error);
        }
    }

    pub(super) fn report_partition(&mut self, partition: &TopicPartition, error: Error) {
        if let Some(state) = self.partitions.get_mut(partition) {
            (state.error, state.waiting) = (Some(error.about(partition)), None);
            self.partition_failed = true;
            self.wake();
        }
    }

    pub(super) fn report(&mut self, error: Error) {
        self.error.get_or_insert(error);
        self.wake();
    }

    pub(super) fn take_error(&mut self) -> Option<Error> {
        if self.error.is_some() || !self.partition_failed {
            return self.error.take();
        }
        let error = self.partitions.values_mut().find_map(|state| state.error.take());
        self.partition_failed = error.is_some();
        error
    }

    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// A commit of the positions of the partitions that `include` accepts.
    pub(super) fn commit_positions(&mut self, include: impl Fn(&TopicPartition, &Partition) -> bool) -> Commit {
        self.commit_of(self.positions(include))
    }

    pub(super) fn positions(&self, include: impl Fn(&TopicPartition, &Partition) -> bool) -> BTreeMap<TopicPartition, CommittedOffset> {
        let positions = self.partitions.iter().filter(|(partition, state)| include(partition, state)).filter_map(|(partition, state)| {
            let consumed = state.consumed()?;
            let Position { offset, epoch } =
                if self.has_offset_store { state.unfinished.committable(consumed, self.reset_skips)? } else { consumed };
            Some((partition.clone(), CommittedOffset { leader_epoch: (epoch >= 0).then_some(epoch), ..CommittedOffset::new(offset) }))
        });
        positions.collect_by_insert()
    }

    pub(super) fn commit_of(&mut self, offsets: BTreeMap<TopicPartition, CommittedOffset>) -> Commit {
        let owned = offsets.keys().filter_map(|name| Some((name.clone(), self.partitions.get(name)?.assignment))).collect();
        let id_of =
            |name: &TopicPartition| Some((name.topic().to_owned(), self.partitions.get(name)?.topic_id)).filter(|(_, id)| !id.is_zero());
        let topic_ids = offsets.keys().filter_map(id_of).collect_by_insert();
        Commit { offsets, owned, topic_ids, sequence: self.next_number(), membership: discriminant(&self.membership) }
    }

    /// The member ID and generation to send `commit` with, or `None` if another member may have committed its partitions since.
    pub(super) fn committer(&self, commit: &Commit) -> Option<(String, i32)> {
        let kept = |(name, assignment): &(_, u64)| self.partitions.get(name).is_some_and(|state| state.assignment == *assignment);
        match &self.membership {
            membership if discriminant(membership) != commit.membership => None,
            Membership::Standalone => Some((String::new(), -1)),
            Membership::Member { id, generation } => commit.owned.iter().all(kept).then(|| (id.clone(), *generation)),
            Membership::Joining | Membership::Lost => None,
        }
    }

    /// Removes the partitions from `commit` that the consumer has given up since the commit was requested.
    pub(super) fn omit_revoked(&self, commit: &mut Commit) {
        commit.offsets.retain(|name, _| self.has_had_since(name, commit.sequence));
        commit.owned.retain(|(name, _)| commit.offsets.contains_key(name));
    }

    /// Whether `partition` was assigned before `next_number` returned `number`, and still is.
    pub(super) fn has_had_since(&self, partition: &TopicPartition, number: u64) -> bool {
        self.partitions.get(partition).is_some_and(|state| state.assignment < number)
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }
}

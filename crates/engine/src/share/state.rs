//! The share coordinator's state machine for one partition of `__share_group_state`. It has no soft state and no timers.
//!
//! Reads and writes always append a record, even one that changes nothing. A deposed coordinator cannot commit it, so a successful reply
//! proves that the caller was the newest leader of its partition.

use std::collections::BTreeMap;

use super::ranges::RangeMap;
use super::record::{Snapshot, Value};
use super::{Change, DeliveryState, Record, ShareKey, Span};
use crate::types::{LeaderEpoch, Offset, Timestamp, TopicId, Waiter};

/// The most state batches in a snapshot record, which keeps it near 300 KiB.
pub(super) const SNAPSHOT_RUNS_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq)]
pub struct StateShard {
    partitions: BTreeMap<ShareKey, State>,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    updates_per_snapshot: usize,
    /// The topic is compacted, which would discard updates, so only whole snapshots are written.
    is_compacted: bool,
}

#[derive(Debug, Clone, PartialEq, Default)]
struct State {
    state_epoch: i32,
    /// `NONE` until a leader has read this incarnation of the state.
    leader_epoch: LeaderEpoch,
    snapshot_epoch: i32,
    created: Timestamp,
    start: Offset,
    runs: RangeMap<DeliveryState>,
    /// Finished records in `runs`.
    finished: i64,
    /// Since the last snapshot.
    updates: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub waiter: Waiter,
    pub key: ShareKey,
    pub operation: Operation,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Creates or resets the state. With `Offset::NONE` the leader chooses the start offset, and an existing state is kept.
    Initialize {
        state_epoch: i32,
        start: Offset,
    },
    /// Loads the state for a partition leader, and fences earlier leaders.
    Read {
        leader_epoch: LeaderEpoch,
    },
    Write {
        state_epoch: i32,
        leader_epoch: LeaderEpoch,
        start: Offset,
        changes: Vec<Change>,
    },
    Delete,
    /// Writes the state again from this offset on, so that older records can be pruned.
    Restate {
        from: Offset,
    },
}

pub type Reply = Result<Stored, StateError>;

/// The result of an operation. Only `Read` returns `changes`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stored {
    pub state_epoch: i32,
    /// `NONE` until the first leader has chosen it.
    pub start: Offset,
    pub changes: Vec<Change>,
    /// Where a `Restate` has to continue.
    pub rest: Option<Offset>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error("the share partition is not initialized")]
    Uninitialized,
    #[error("the share partition has been reset; its state epoch is {current}")]
    FencedStateEpoch { current: i32 },
    #[error("a leader with epoch {current} has loaded the share partition")]
    FencedLeaderEpoch { current: LeaderEpoch },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    /// Finished records after the start offset (KIP-1226).
    pub finished: i64,
}

impl Summary {
    /// Unfinished offsets below `end`; `None` while there is no start offset.
    pub fn lag(&self, end: Offset) -> Option<i64> {
        (self.start >= Offset::ZERO).then(|| (end - self.start).saturating_sub(self.finished).max(0))
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Decision {
    pub records: Vec<Record>,
    pub replies: Vec<(Waiter, Reply)>,
}

impl StateShard {
    pub fn new(updates_per_snapshot: usize) -> Self {
        Self { partitions: BTreeMap::new(), updates_per_snapshot, is_compacted: false }
    }

    pub fn set_compacted(&mut self, is_compacted: bool) {
        self.is_compacted = is_compacted;
    }

    pub fn decide(&self, now: Timestamp, Request { waiter, key, operation }: Request) -> Decision {
        let state = self.partitions.get(&key);
        let outcome = match (operation, state) {
            (Operation::Initialize { state_epoch, start }, _) => initialize(now, state, state_epoch, start),
            (Operation::Delete, Some(_)) => {
                return Decision { records: vec![Record { key, value: None }], replies: vec![(waiter, Ok(Stored::default()))] };
            }
            (Operation::Delete | Operation::Restate { .. }, None) => Ok((None, Stored::default())),
            (Operation::Read { .. } | Operation::Write { .. }, None) => Err(StateError::Uninitialized),
            (Operation::Read { leader_epoch }, Some(state)) => state.check_leader(leader_epoch).map(|()| {
                let value = self.update(now, state, state.value(leader_epoch, Vec::new()));
                (Some(value), Stored { changes: state.changes(Offset::ZERO).collect(), ..state.stored() })
            }),
            (Operation::Write { state_epoch, leader_epoch, start, changes }, Some(state)) => {
                state.check_writer(state_epoch, leader_epoch).map(|()| {
                    let update = Value { start: start.max(state.start), ..state.value(leader_epoch, changes) };
                    (Some(self.update(now, state, update)), state.stored())
                })
            }
            (Operation::Restate { from }, Some(state)) => Ok(self.restate(now, state, from)),
        };
        match outcome {
            Ok((value, stored)) => {
                let records = value.map(|value| Record { key, value: Some(value) }).into_iter().collect();
                Decision { records, replies: vec![(waiter, Ok(stored))] }
            }
            Err(error) => Decision { records: Vec::new(), replies: vec![(waiter, Err(error))] },
        }
    }

    /// As [`StateShard::decide`]. The first `Read` of a leader epoch also discards the state from `reused_from` on, because an unclean
    /// election has given those offsets to other records. One record both rewinds and fences, so no failover can separate the two.
    pub fn decide_rewinding(&self, now: Timestamp, request: Request, reused_from: Offset) -> Decision {
        let (Operation::Read { leader_epoch }, Some(state)) = (&request.operation, self.partitions.get(&request.key)) else {
            return self.decide(now, request);
        };
        let is_first_read = state.leader_epoch != LeaderEpoch::NONE && state.leader_epoch < *leader_epoch;
        let is_affected = state.start > reused_from || state.changes(reused_from).next().is_some();
        if !is_first_read || !is_affected || reused_from < Offset::ZERO {
            return self.decide(now, request);
        }
        // Records whose state does not fit into the snapshot are delivered again.
        let kept = state.runs.within(Span::until(Offset::ZERO, reused_from)).take(SNAPSHOT_RUNS_MAX);
        let changes: Vec<Change> = kept.map(|(span, state)| Change { span, state: *state }).collect();
        let fresh = State::new(state.state_epoch, state.created, state.start.min(reused_from));
        let mut next = State { snapshot_epoch: state.snapshot_epoch, ..fresh };
        next.merge(&next.value(*leader_epoch, changes));
        assert!(next.start <= reused_from, "no reused offset is finished");
        let changes: Vec<Change> = next.changes(Offset::ZERO).collect();
        let record = Record { key: request.key, value: Some(next.snapshot(now, changes.clone(), false)) };
        Decision { records: vec![record], replies: vec![(request.waiter, Ok(Stored { changes, ..next.stored() }))] }
    }

    pub fn replay(&mut self, Record { key, value }: Record) {
        let Some(value) = value else { return drop(self.partitions.remove(&key)) };
        let Some(snapshot) = value.snapshot else {
            // After pruning, updates may precede the first snapshot, which includes them.
            return self.partitions.get_mut(&key).into_iter().for_each(|state| state.merge(&value));
        };
        let fresh = || State::new(snapshot.state_epoch, snapshot.created, Offset::NONE);
        let state = self.partitions.entry(key).or_insert_with(fresh);
        if !snapshot.is_partial {
            *state = fresh();
        }
        state.merge(&value);
        (state.snapshot_epoch, state.updates) = (value.snapshot_epoch, 0);
    }

    pub fn summary(&self, key: &ShareKey) -> Option<Summary> {
        self.partitions.get(key).map(State::summary)
    }

    pub fn summaries(&self) -> impl Iterator<Item = (&ShareKey, Summary)> {
        self.partitions.iter().map(|(key, state)| (key, state.summary()))
    }

    /// Tombstones for up to `limit` share partitions whose topics `is_deleted`.
    pub fn drop_topics(&self, is_deleted: impl Fn(TopicId) -> bool, limit: usize) -> Decision {
        let keys = self.partitions.keys().filter(|key| is_deleted(key.topic)).take(limit);
        Decision { records: keys.map(|key| Record { key: key.clone(), value: None }).collect(), replies: Vec::new() }
    }

    /// Turns `update` into a snapshot if one is due. A large state gets its snapshots only from `Restate`.
    fn update(&self, now: Timestamp, state: &State, update: Value) -> Value {
        let is_due = state.updates >= self.updates_per_snapshot && state.runs.run_count() + update.changes.len() <= SNAPSHOT_RUNS_MAX;
        if !is_due && !self.is_compacted {
            return update;
        }
        let mut next = state.clone();
        next.merge(&update);
        next.snapshot(now, next.changes(Offset::ZERO).collect(), false)
    }

    fn restate(&self, now: Timestamp, state: &State, from: Offset) -> (Option<Value>, Stored) {
        let mut all = state.changes(from);
        let changes = all.by_ref().take(if self.is_compacted { usize::MAX } else { SNAPSHOT_RUNS_MAX }).collect();
        let rest = all.next().map(|change| change.span.first);
        let value =
            if from == Offset::ZERO { state.snapshot(now, changes, rest.is_some()) } else { state.value(state.leader_epoch, changes) };
        (Some(value), Stored { rest, ..state.stored() })
    }
}

fn initialize(now: Timestamp, state: Option<&State>, state_epoch: i32, start: Offset) -> Result<(Option<Value>, Stored), StateError> {
    match state {
        // A late or repeated request must not undo the progress made since the first one.
        Some(state) if start < Offset::ZERO || state_epoch == state.state_epoch => Ok((None, state.stored())),
        Some(state) if state_epoch < state.state_epoch => Err(StateError::FencedStateEpoch { current: state.state_epoch }),
        Some(_) | None => {
            let snapshot_epoch = state.map_or(-1, |state| state.snapshot_epoch);
            let fresh = State { snapshot_epoch, ..State::new(state_epoch, now, start.max(Offset::NONE)) };
            Ok((Some(fresh.snapshot(now, Vec::new(), false)), fresh.stored()))
        }
    }
}

impl State {
    fn new(state_epoch: i32, created: Timestamp, start: Offset) -> Self {
        Self { state_epoch, created, start, leader_epoch: LeaderEpoch::NONE, ..Self::default() }
    }

    fn check_leader(&self, leader_epoch: LeaderEpoch) -> Result<(), StateError> {
        if leader_epoch < self.leader_epoch { Err(StateError::FencedLeaderEpoch { current: self.leader_epoch }) } else { Ok(()) }
    }

    fn check_writer(&self, state_epoch: i32, leader_epoch: LeaderEpoch) -> Result<(), StateError> {
        // A recreated group repeats the epochs of its predecessor, whose leader has not read the new state.
        if state_epoch != self.state_epoch || self.leader_epoch == LeaderEpoch::NONE {
            return Err(StateError::FencedStateEpoch { current: self.state_epoch });
        }
        self.check_leader(leader_epoch)
    }

    /// Q3. The start offset then passes the finished prefix.
    fn merge(&mut self, value: &Value) {
        self.updates += 1;
        self.leader_epoch = self.leader_epoch.max(value.leader_epoch);
        for change in &value.changes {
            for (part, old) in self.runs.take_with_gaps(change.span.intersect(Span::onward(self.start))) {
                if change.state == DeliveryState::Finished && old != Some(DeliveryState::Finished) {
                    self.finished += part.count();
                }
                self.runs.insert(part, old.map_or(change.state, |old| old.max(change.state)));
            }
        }
        // Q4: a dead letter is owed even for a record that has been deleted.
        let owed = self.runs.within(Span::until(Offset::ZERO, value.start)).find(|(_, it)| matches!(it, DeliveryState::Archiving { .. }));
        let start = owed.map_or(value.start, |(span, _)| span.first);
        self.advance(start);
        let prefix = self.runs.iter().next().filter(|(span, state)| span.first == self.start && **state == DeliveryState::Finished);
        if let Some(end) = prefix.map(|(span, _)| span.end()) {
            self.advance(end);
        }
    }

    fn advance(&mut self, start: Offset) {
        if start > self.start {
            self.start = start;
            let passed = self.runs.take(Span::until(Offset::ZERO, start));
            self.finished -=
                passed.iter().filter(|(_, state)| *state == DeliveryState::Finished).map(|(span, _)| span.count()).sum::<i64>();
        }
    }

    fn changes(&self, from: Offset) -> impl Iterator<Item = Change> {
        self.runs.within(Span::onward(from)).map(|(span, state)| Change { span, state: *state })
    }

    fn value(&self, leader_epoch: LeaderEpoch, changes: Vec<Change>) -> Value {
        let finished = i32::try_from(self.finished).unwrap_or(i32::MAX);
        Value { snapshot: None, snapshot_epoch: self.snapshot_epoch, leader_epoch, start: self.start, finished, changes }
    }

    fn snapshot(&self, now: Timestamp, changes: Vec<Change>, is_partial: bool) -> Value {
        let snapshot = Snapshot { state_epoch: self.state_epoch, created: self.created, written: now, is_partial };
        Value { snapshot: Some(snapshot), snapshot_epoch: self.snapshot_epoch.wrapping_add(1), ..self.value(self.leader_epoch, changes) }
    }

    fn stored(&self) -> Stored {
        Stored { state_epoch: self.state_epoch, start: self.start, changes: Vec::new(), rest: None }
    }

    fn summary(&self) -> Summary {
        Summary { state_epoch: self.state_epoch, leader_epoch: self.leader_epoch, start: self.start, finished: self.finished }
    }
}

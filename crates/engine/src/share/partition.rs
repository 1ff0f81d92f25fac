//! One partition of one share group, on the partition's leader: where each unfinished record is (Q1), and the writes that store changes.
//!
//! Finished records take no memory. The start offset is not kept here either: the share coordinator derives it from the changes.

pub(super) mod acknowledge;
pub(super) mod acquire;
mod due;
mod keys;
pub(super) mod locks;
mod scan;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use milena_config::group_config::ShareConfig;

use self::keys::Keys;
use self::locks::Holding;
use super::inspect::Key;
use super::ranges::RangeMap;
use super::{Cause, Change, DeliveryState, Span};
use crate::group::MemberId;
use crate::planted::Planted;
use crate::types::{Monotonic, Now, Offset, Timestamp};

/// Delays follow the wall clock, which may jump while a timer runs.
const WALL_CLOCK_CHECK: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct SharePartition {
    config: Arc<ShareConfig>,
    /// The first offset that has not been scanned.
    scanned: Offset,
    /// Everything below has been deleted from the log, or precedes the start offset.
    floor: Offset,
    /// The loaded state of offsets that have not been scanned.
    restored: RangeMap<DeliveryState>,
    ready: RangeMap<Ticket>,
    locked: RangeMap<Lock>,
    holdings: BTreeMap<MemberId, Holding>,
    /// No lock expires earlier.
    next_expiry: Option<Monotonic>,
    delayed: BinaryHeap<Reverse<Delayed>>,
    delayed_count: i64,
    keys: Keys,
    dead: VecDeque<(Span, Ticket, Cause)>,
    /// Includes those that have been taken and are not settled.
    dead_count: i64,
    /// For the next write.
    changes: Vec<(Change, Key)>,
    /// The changes of the write in flight.
    writing: Option<Vec<(Change, Key)>>,
    /// The next write is needed even without changes.
    is_write_wanted: bool,
    written: WriteId,
    losses: Losses,
}

/// What a record carries from place to place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ticket {
    /// Deliveries so far, including the one in progress.
    count: i16,
    key: Key,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Lock {
    member: MemberId,
    expires: Monotonic,
    ticket: Ticket,
    is_last_attempt: bool,
}

/// Flattened to 32 bytes, because there may be a million.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Delayed {
    due: Timestamp,
    first: Offset,
    records: u32,
    count: i16,
    key: Key,
}

impl Delayed {
    fn span(self) -> Span {
        Span::until(self.first, self.first.plus(self.records.into()))
    }

    fn ticket(self) -> Ticket {
        Ticket { count: self.count, key: self.key }
    }
}

/// Numbers the writes of one [`SharePartition`], from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct WriteId(u64);

/// What to store at the share coordinator. It is repeated until it succeeds or is fenced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The start offset is at least this.
    pub start: Offset,
    pub changes: Vec<Change>,
}

/// A record to copy to the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetter {
    pub offset: Offset,
    pub delivery_count: i16,
    pub cause: Cause,
    key: Key,
}

/// Counts of records that did not go the usual way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Losses {
    /// Deleted from the log before they were finished.
    pub expired: u64,
    pub invalid_delays: u64,
    pub lock_timeouts: u64,
    /// Rejected, or out of deliveries.
    pub given_up: u64,
}

impl SharePartition {
    /// `stored` is what the share coordinator holds from `start` on, without overlaps.
    pub fn new(config: Arc<ShareConfig>, start: Offset, stored: &[Change]) -> Self {
        let mut restored = RangeMap::default();
        for change in stored.iter().filter(|_| !Planted::ForgetDeliveryState.is_on()) {
            // Another broker sent them, so an overlap must not fail an assertion.
            restored.take(change.span);
            restored.insert(change.span, change.state);
        }
        restored.take(Span::until(Offset::ZERO, start));
        let mut partition = Self {
            config,
            scanned: start,
            floor: start,
            restored,
            ready: RangeMap::default(),
            locked: RangeMap::default(),
            holdings: BTreeMap::new(),
            next_expiry: None,
            delayed: BinaryHeap::new(),
            delayed_count: 0,
            keys: Keys::default(),
            dead: VecDeque::new(),
            dead_count: 0,
            changes: Vec::new(),
            writing: None,
            is_write_wanted: false,
            written: WriteId::default(),
            losses: Losses::default(),
        };
        partition.scan_to(start);
        partition
    }

    pub fn config(&self) -> &Arc<ShareConfig> {
        &self.config
    }

    /// Returns `false`, and changes nothing, if the records would have to be scanned again. The partition must be reloaded then.
    pub fn reconfigure(&mut self, config: Arc<ShareConfig>) -> bool {
        let is_compatible = config.key_order == self.config.key_order && config.delay_max.is_some() == self.config.delay_max.is_some();
        if is_compatible {
            self.config = config;
        }
        is_compatible
    }

    /// Expires locks, readies the delayed records that are due, and drops those below `log_start`.
    pub fn on_time(&mut self, now: Now, log_start: Offset) {
        self.expire_locks(now);
        self.on_log_start(now.wall, log_start);
        while self.ready.count() < self.config.max_locks
            && let Some(Reverse(next)) = self.delayed.peek().copied()
            && next.due <= now.wall
        {
            self.delayed.pop();
            self.delayed_count -= i64::from(next.records);
            self.ready.insert(next.span(), next.ticket());
            self.on_log_start(now.wall, log_start);
        }
        if self.delayed.capacity() > 4 * self.delayed.len().max(256) {
            self.delayed.shrink_to(2 * self.delayed.len());
        }
    }

    /// When [`SharePartition::on_time`] has work next.
    pub fn next_deadline(&self, now: Now) -> Option<Monotonic> {
        let next = self.delayed.peek().filter(|_| self.ready.count() < self.config.max_locks);
        let wait = |due: Timestamp| Duration::from_millis(u64::try_from(due.get().saturating_sub(now.wall.get())).unwrap_or(0));
        let due = next.map(|Reverse(next)| now.monotonic + wait(next.due).min(WALL_CLOCK_CHECK));
        due.into_iter().chain(self.next_expiry).min()
    }

    /// Asks for a write that begins after this call. Once it is durable, so are all changes made until now, and no other leader had
    /// loaded this partition when it began.
    pub fn request_write(&mut self) -> WriteId {
        self.is_write_wanted = true;
        WriteId(self.written.0 + 1 + u64::from(self.writing.is_some()))
    }

    /// Whether [`SharePartition::begin_write`] would return a write.
    pub fn needs_write(&self) -> bool {
        self.writing.is_none() && (self.is_write_wanted || !self.changes.is_empty())
    }

    pub fn begin_write(&mut self) -> Option<Write> {
        if !self.needs_write() {
            return None;
        }
        let mut taken = std::mem::take(&mut self.changes);
        taken.sort_by_key(|(change, _)| change.span);
        let mut changes: Vec<Change> = Vec::new();
        for (change, _) in &taken {
            match changes.last_mut() {
                Some(last) if last.span.end() == change.span.first && last.state == change.state => last.span.last = change.span.last,
                _ => changes.push(*change),
            }
        }
        (self.writing, self.is_write_wanted) = (Some(taken), false);
        Some(Write { start: self.floor, changes })
    }

    /// The write in flight is durable, so its changes take effect (Q2).
    pub fn on_written(&mut self, now: Timestamp) -> WriteId {
        self.written.0 += 1;
        for (Change { span, state }, key) in self.writing.take().expect("a write is in flight") {
            match state {
                DeliveryState::Available { count, not_before } => self.schedule(now, span, Ticket { count, key }, not_before),
                DeliveryState::Archiving { count, cause } => self.await_dead_letter(span, Ticket { count, key }, cause),
                DeliveryState::Finished => self.pass_key_on(now, key),
            }
        }
        self.written
    }

    pub fn has_dead_letters(&self) -> bool {
        self.dead_count > 0
    }

    /// Up to `limit` records, in offset order. Each must come back through one of the next two methods.
    pub fn take_dead_letters(&mut self, limit: usize) -> Vec<DeadLetter> {
        let mut letters = Vec::new();
        // Otherwise fast dead letters and a slow share coordinator would make one write too large.
        let limit = limit.min(scan::CHANGES_MAX.saturating_sub(self.changes.len()));
        while letters.len() < limit
            && let Some((span, ticket, cause)) = self.dead.front_mut()
        {
            letters.push(DeadLetter { offset: span.first, delivery_count: ticket.count, cause: *cause, key: ticket.key });
            span.first = span.first.plus(1);
            self.dead.pop_front_if(|(span, ..)| span.is_empty());
        }
        letters.sort_by_key(|letter| letter.offset);
        letters
    }

    /// Q4.
    pub fn on_dead_letter_committed(&mut self, letter: DeadLetter) {
        self.dead_count -= 1;
        self.change(Span::one(letter.offset), DeliveryState::Finished, letter.key);
    }

    /// It goes behind the others, so that one record that cannot be written does not hold them up.
    pub fn on_dead_letter_failed(&mut self, letter: DeadLetter) {
        self.dead.push_back((Span::one(letter.offset), Ticket { count: letter.delivery_count, key: letter.key }, letter.cause));
    }

    /// Whether dropping it would lose neither a lock nor a change.
    pub fn is_idle(&self) -> bool {
        self.locked.is_empty() && self.writing.is_none() && !self.needs_write()
    }

    pub fn locked_count(&self) -> i64 {
        self.locked.count()
    }

    /// Records that wait for their time, their key or their dead letter.
    pub fn waiting_count(&self) -> i64 {
        self.delayed_count + self.keys.waiting_count() + self.dead_count
    }

    /// The counts since the previous call.
    pub fn take_losses(&mut self) -> Losses {
        std::mem::take(&mut self.losses)
    }

    fn change(&mut self, span: Span, state: DeliveryState, key: Key) {
        self.changes.push((Change { span, state }, key));
    }

    /// For records that hold their key, or need none.
    fn schedule(&mut self, now: Timestamp, span: Span, ticket: Ticket, due: Timestamp) {
        if due <= now || span.last < self.floor || Planted::DeliverEarly.is_on() {
            return self.ready.insert(span, ticket);
        }
        self.delayed_count += span.count();
        let mut rest = span;
        while !rest.is_empty() {
            let records = u32::try_from(rest.count()).unwrap_or(u32::MAX);
            self.delayed.push(Reverse(Delayed { due, first: rest.first, records, count: ticket.count, key: ticket.key }));
            rest.first = rest.first.plus(records.into());
        }
    }

    fn await_dead_letter(&mut self, span: Span, ticket: Ticket, cause: Cause) {
        self.dead_count += span.count();
        self.dead.push_back((span, ticket, cause));
    }

    fn pass_key_on(&mut self, now: Timestamp, key: Key) {
        if let Some((offset, next)) = key.and_then(|key| self.keys.release(key)) {
            self.schedule(now, Span::one(offset), Ticket { count: next.count, key }, next.due);
        }
    }

    /// Panics if a record is in two places (Q1), or a key has two holders.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let changes = self.changes.iter().chain(self.writing.iter().flatten()).map(|(change, key)| (change.span, *key));
        let places = changes
            .chain(self.ready.iter().map(|(span, ticket)| (span, ticket.key)))
            .chain(self.locked.iter().map(|(span, lock)| (span, lock.ticket.key)))
            .chain(self.delayed.iter().map(|Reverse(it)| (it.span(), it.key)))
            .chain(self.dead.iter().map(|(span, ticket, _)| (*span, ticket.key)));
        let (mut seen, mut holders) = (RangeMap::default(), std::collections::BTreeSet::new());
        for (span, key) in places {
            assert!(span.last < self.scanned, "only scanned records have a place");
            seen.insert(span, ());
            assert!(key.is_none_or(|key| span.count() == 1 && holders.insert(key)), "a key has one holder");
        }
        assert!(self.locked.count() <= self.config.max_locks, "Q5");
        assert_eq!(self.holdings.values().map(|holding| holding.records).sum::<i64>(), self.locked.count());
        assert!(self.holdings.values().all(|holding| holding.last_attempts == 0 || holding.records == 1), "Q6");
    }
}

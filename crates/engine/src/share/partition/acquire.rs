//! Acquisition: locks ready records for one fetch, batch by batch.
//!
//! Source: KIP-932, KIP-1206.

use super::{Lock, SharePartition, Ticket};
use crate::group::MemberId;
use crate::share::Span;
use crate::types::{Monotonic, Offset};

/// How a fetch's `max_records` applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordLimit {
    /// The last batch is acquired to its end, except with key order and in a work queue.
    WholeBatches,
    Exact,
}

/// What one fetch has acquired of one partition. Its offsets only rise, as clients require.
#[derive(Debug, Clone)]
pub struct Acquisition {
    member: MemberId,
    limit: RecordLimit,
    /// How many more records the fetch wants.
    pub wanted: i64,
    /// Share sessions that fetch from the partition.
    pub consumers: usize,
    /// Whether the member holds records of other partitions, and so must not get a last attempt (Q6).
    pub is_busy_elsewhere: bool,
    /// The first offset that the group's isolation level hides. A work queue shares out the records below it.
    pub end: Offset,
    /// With their delivery counts.
    acquired: Vec<(Span, i16)>,
    count: i64,
    /// The end of the last batch that contributed.
    from: Offset,
    is_complete: bool,
}

impl Acquisition {
    pub fn new(member: MemberId, limit: RecordLimit) -> Self {
        Self {
            member,
            limit,
            wanted: 0,
            consumers: 1,
            is_busy_elsewhere: false,
            end: Offset::ZERO,
            acquired: Vec::new(),
            count: 0,
            from: Offset::ZERO,
            is_complete: false,
        }
    }

    /// The offsets, with their delivery counts.
    pub fn acquired(&self) -> &[(Span, i16)] {
        &self.acquired
    }

    /// The member that fetches.
    pub fn member(&self) -> &MemberId {
        &self.member
    }

    /// How many records it has.
    pub fn count(&self) -> i64 {
        self.count
    }

    /// Whether it takes no further records.
    pub fn is_complete(&self) -> bool {
        self.is_complete || self.wanted <= 0
    }

    fn add(&mut self, span: Span, count: i16) {
        self.count += span.count();
        self.wanted -= span.count();
        match self.acquired.last_mut() {
            Some((last, last_count)) if last.end() == span.first && *last_count == count => last.last = span.last,
            _ => self.acquired.push((span, count)),
        }
    }
}

impl SharePartition {
    /// Whether a new fetch would get a record without scanning.
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty() && self.locked.count() < self.config.max_locks
    }

    /// Whether the next ready record is given up if its delivery fails. A member that holds records gets nothing until then (Q6).
    pub fn is_last_attempt_next(&self) -> bool {
        self.ready.iter().next().is_some_and(|(_, ticket)| self.is_last_attempt(*ticket))
    }

    /// Where the fetch has to read the log next. `end` is the first offset that the group's isolation level hides.
    pub fn next_read(&self, acquisition: &Acquisition, end: Offset) -> Option<Offset> {
        if acquisition.is_complete() || self.locked.count() >= self.config.max_locks {
            return None;
        }
        let ready = self.ready.within(Span::onward(acquisition.from)).next().map(|(span, _)| span.first);
        ready.or_else(|| self.scan_position()).filter(|offset| (acquisition.from..end).contains(offset))
    }

    /// Locks ready records of `batch`, and returns how many.
    pub fn acquire(&mut self, now: Monotonic, acquisition: &mut Acquisition, batch: Span) -> i64 {
        if acquisition.is_complete() || batch.first < acquisition.from {
            return 0;
        }
        let holding = self.holding(&acquisition.member);
        let is_busy = acquisition.is_busy_elsewhere || holding.records > 0;
        if holding.last_attempts > 0 || (is_busy && self.is_last_attempt_next()) {
            acquisition.is_complete = acquisition.count > 0;
            return 0;
        }
        let (before, mut room) = (acquisition.count, self.room_for(acquisition));
        let expires = now + self.config.lock_duration;
        while room > 0
            && let Some((run, ticket)) = self.first_ready(batch)
        {
            let is_last_attempt = self.is_last_attempt(ticket);
            if is_last_attempt && is_busy {
                acquisition.is_complete = acquisition.count > 0;
                break;
            }
            let throttle = if is_last_attempt {
                Some(1)
            } else {
                self.throttle(ticket.count, if self.config.is_work_queue { run } else { batch }.count())
            };
            acquisition.is_complete = throttle.is_some();
            if throttle.is_some() && acquisition.count > 0 {
                break;
            }
            let span = run.prefix(throttle.unwrap_or(room).min(room));
            let ticket = Ticket { count: ticket.count.saturating_add(1), ..ticket };
            self.ready.take(span);
            self.add_lock(span, Lock { member: acquisition.member.clone(), expires, ticket, is_last_attempt });
            acquisition.add(span, ticket.count);
            room = if acquisition.is_complete { 0 } else { room - span.count() };
        }
        acquisition.is_complete |= room <= 0 && acquisition.count > 0;
        if acquisition.count > before {
            acquisition.from = batch.end();
        }
        acquisition.count - before
    }

    /// Takes back an acquisition that its member will not hear of.
    pub fn cancel(&mut self, acquisition: &Acquisition) {
        acquisition.acquired.iter().for_each(|(span, _)| self.refund(&acquisition.member, *span));
    }

    fn first_ready(&self, batch: Span) -> Option<(Span, Ticket)> {
        self.ready.within(batch).next().map(|(span, ticket)| (span, *ticket))
    }

    fn room_for(&self, acquisition: &Acquisition) -> i64 {
        let mut room = self.config.max_locks - self.locked.count();
        let is_shared_out = self.config.key_order || self.config.is_work_queue;
        if acquisition.limit == RecordLimit::Exact || is_shared_out {
            room = room.min(acquisition.wanted);
        }
        if is_shared_out {
            // A member works through its records one by one. If it took them all, the others would have nothing to do.
            let consumers = i64::try_from(acquisition.consumers.max(1)).unwrap_or(i64::MAX);
            let may_wait = self.config.key_order || self.config.delay_max.is_some();
            let unscanned = if may_wait { 0 } else { (acquisition.end - self.scanned).max(0) };
            let fair_share = (self.ready.count() + self.locked.count() + unscanned - 1) / consumers + 1;
            let taken = if self.config.is_work_queue { self.holding(&acquisition.member).records } else { acquisition.count };
            room = room.min(fair_share - taken);
        }
        room
    }

    /// As in Kafka, a group with a limit of 2 returns a released batch whole, unless it is a work queue.
    fn is_last_attempt(&self, ticket: Ticket) -> bool {
        let isolates = self.config.is_work_queue || self.config.delivery_limit > 2;
        isolates && ticket.count >= (self.config.delivery_limit - 1).max(1)
    }

    /// How many of `records` with `count` failed deliveries a fetch may take, and then nothing else. One poison record must not use up
    /// the attempts of its neighbours, so the number halves with each attempt.
    fn throttle(&self, count: i16, records: i64) -> Option<i64> {
        let limit = self.config.delivery_limit;
        let threshold = (limit / 2 + limit % 2).max(2);
        (count >= threshold).then(|| (records >> (count - threshold + 1).min(62)).max(1))
    }
}

//! Scanning: gives each record of the log its first place, in offset order, taking the loaded state into account.

use std::cmp::Reverse;

use super::keys::Waiting;
use super::{SharePartition, Ticket};
use crate::planted::Planted;
use crate::share::inspect::Inspected;
use crate::share::{Contents, DeliveryState, Span};
use crate::types::{Offset, Timestamp};

/// Scanning pauses at this many unwritten changes, which bounds the size of a write.
pub(super) const CHANGES_MAX: usize = 4096;

impl SharePartition {
    /// The first offset that has not been scanned, unless a limit stops the scan (Q5).
    pub fn scan_position(&self) -> Option<Offset> {
        let has_room = self.ready.count() < self.config.max_locks && self.locked.count() < self.config.max_locks;
        (has_room && self.waiting_count() < self.config.max_waiting && self.changes.len() < CHANGES_MAX).then_some(self.scanned)
    }

    /// Scans `contents` as far as the limits allow. Does nothing unless it includes the scan position.
    pub fn on_records(&mut self, now: Timestamp, contents: &Contents) {
        let Some(from) = self.scan_position().filter(|from| contents.span.contains(*from)) else { return };
        let Some(records) = &contents.records else {
            let plain = Inspected { offset: from, key: None, due: Timestamp(0), fault: None };
            return self.admit(now, Span { first: from, last: contents.span.last }, plain);
        };
        for record in records {
            if self.scan_position().is_none() {
                return;
            }
            self.skip_to(record.offset);
            if self.scanned == record.offset {
                self.admit(now, Span::one(record.offset), *record);
            }
        }
        self.skip_to(contents.span.end());
    }

    /// `span` holds nothing to deliver: a transaction marker, aborted records, or offsets that compaction has removed.
    pub fn on_gap(&mut self, span: Span) {
        for (part, ticket) in self.ready.take(span) {
            self.change(part, DeliveryState::Finished, ticket.key);
        }
        if self.scan_position().is_some_and(|from| span.contains(from)) {
            self.skip_to(span.end());
        }
    }

    /// Drops the records below `log_start`, except those that are locked or owe a dead letter.
    pub(super) fn on_log_start(&mut self, now: Timestamp, log_start: Offset) {
        if log_start > self.floor {
            (self.floor, self.is_write_wanted) = (log_start, true);
            for Reverse(delayed) in std::mem::take(&mut self.delayed).into_vec() {
                self.delayed_count -= i64::from(delayed.records);
                self.schedule(now, delayed.span(), delayed.ticket(), delayed.due);
            }
        }
        if self.scanned < log_start {
            for (part, state) in self.restored.take_with_gaps(Span::until(self.scanned, log_start)) {
                match state {
                    Some(DeliveryState::Archiving { count, cause }) => self.await_dead_letter(part, Ticket { count, key: None }, cause),
                    Some(DeliveryState::Finished) => {}
                    Some(DeliveryState::Available { .. }) | None => self.losses.expired += part.count().unsigned_abs(),
                }
            }
            self.scan_to(log_start);
        }
        // A key that passes on may ready another deleted record.
        while self.ready.iter().next().is_some_and(|(span, _)| span.first < self.floor) {
            for (span, ticket) in self.ready.take(Span::until(Offset::ZERO, self.floor)) {
                self.losses.expired += span.count().unsigned_abs();
                self.pass_key_on(now, ticket.key);
            }
        }
    }

    /// Also passes the records after `offset` that were loaded as finished, so they are never read.
    pub(super) fn scan_to(&mut self, offset: Offset) {
        self.scanned = offset;
        let next = self.restored.iter().next().filter(|(span, state)| span.first == offset && **state == DeliveryState::Finished);
        if let Some(span) = next.map(|(span, _)| span) {
            self.restored.take(span);
            self.scanned = span.end();
        }
    }

    /// Finishes the offsets up to `end`, so that the start offset can pass them.
    fn skip_to(&mut self, end: Offset) {
        let span = Span::until(self.scanned, end);
        if span.is_empty() {
            return;
        }
        for (part, state) in self.restored.take_with_gaps(span) {
            match state {
                // Compaction has removed the record, but its dead letter is still owed (Q4).
                Some(DeliveryState::Archiving { count, cause }) => self.await_dead_letter(part, Ticket { count, key: None }, cause),
                Some(DeliveryState::Finished) => {}
                Some(DeliveryState::Available { .. }) | None => self.change(part, DeliveryState::Finished, None),
            }
        }
        self.scan_to(end);
    }

    /// `span` begins at the scan position, and is one offset if `record` has a key.
    fn admit(&mut self, now: Timestamp, span: Span, record: Inspected) {
        if self.restored.is_empty() {
            self.admit_new(now, span, record);
        } else {
            for (part, state) in self.restored.take_with_gaps(span) {
                match state {
                    None => self.admit_new(now, part, record),
                    Some(DeliveryState::Available { count, not_before }) => {
                        let due = match (count, record.fault) {
                            (0, _) => record.due,
                            // The previous leader's clock may have been ahead of this one's.
                            (_, None) => record.due.max(not_before),
                            // An invalid delay has been served once and does not start again.
                            (_, Some(_)) => not_before,
                        };
                        self.enter(now, part, Ticket { count, key: record.key }, due);
                    }
                    Some(DeliveryState::Archiving { count, cause }) => {
                        let key = record.key.filter(|key| self.keys.claim(*key));
                        self.await_dead_letter(part, Ticket { count, key }, cause);
                    }
                    Some(DeliveryState::Finished) => {}
                }
            }
        }
        self.scan_to(span.end());
    }

    fn admit_new(&mut self, now: Timestamp, span: Span, record: Inspected) {
        self.losses.invalid_delays += u64::from(record.fault.is_some());
        match record.fault.filter(|_| self.config.dead_letter_topic.is_some()) {
            // It is never delivered, so it does not wait for its key.
            Some(cause) => self.change(span, DeliveryState::Archiving { count: 0, cause }, None),
            None => self.enter(now, span, Ticket { count: 0, key: record.key }, record.due),
        }
    }

    fn enter(&mut self, now: Timestamp, span: Span, ticket: Ticket, due: Timestamp) {
        let ticket = Ticket { key: ticket.key.filter(|_| !Planted::IgnoreKeyOrder.is_on()), ..ticket };
        match ticket.key {
            Some(key) if !self.keys.claim(key) => self.keys.wait(key, span.first, Waiting { count: ticket.count, due }),
            Some(_) | None => self.schedule(now, span, ticket, due),
        }
    }
}

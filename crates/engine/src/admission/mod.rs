//! Decides which large requests may be read into memory.
//!
//! A connection reads the first [`HEAD_BYTES`] of any request freely. It then asks a [`Queue`] for the whole request, and reads on once that is
//! granted. The rest of a waiting request stays in its socket.
//!
//! Invariants
//! - A1: requests are granted whole, in arrival order.
//! - A2: a queue with a waiter has a grant out, so a request of any size is granted in the end.
//! - A3: the grants without the largest fit the budget. One upload therefore never blocks the others, however large and slow it is.
//!
//! Not here: buffers and wake-ups (`runtime/admission` and `network/connection/receive` in the broker).

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The size field and 16 KiB. A request that is no longer needs no grant.
pub const HEAD_BYTES: usize = 4 + 16 * 1024;
/// A waiter is disconnected if its queue grants nothing for this long. By then its client has given up (`request.timeout.ms`).
pub const STANDSTILL: Duration = Duration::from_secs(30);
/// The progress of a granted upload is judged after each period of this length.
pub const UPLOAD_PERIOD: Duration = Duration::from_secs(5);
/// An upload that needs more periods would exceed its client's default timeout.
const UPLOAD_PERIODS_MAX: usize = 6;

/// One request of a queue. Tickets are ordered by size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    bytes: usize,
    number: u64,
}

/// The state of a queue at one moment, against which its progress is measured later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    arrivals: u64,
    grants: u64,
}

/// The requests that share one budget.
#[derive(Debug)]
pub struct Queue {
    budget: usize,
    /// In arrival order.
    waiting: VecDeque<Ticket>,
    granted: BTreeSet<Ticket>,
    granted_bytes: usize,
    so_far: Mark,
}

impl Queue {
    pub fn new(budget: usize) -> Self {
        Self { budget, waiting: VecDeque::new(), granted: BTreeSet::new(), granted_bytes: 0, so_far: Mark { arrivals: 0, grants: 0 } }
    }

    /// The head of a request of `bytes` has arrived. Call [`Queue::next_grant`] afterwards.
    pub fn on_arrived(&mut self, bytes: usize) -> Ticket {
        let ticket = Ticket { bytes, number: self.so_far.arrivals };
        self.so_far.arrivals += 1;
        self.waiting.push_back(ticket);
        ticket
    }

    /// The request is done, or its connection has ended. Call [`Queue::next_grant`] afterwards.
    pub fn on_ended(&mut self, ticket: Ticket) {
        if self.granted.remove(&ticket) {
            self.granted_bytes -= ticket.bytes;
            return;
        }
        let place = self.waiting.binary_search_by_key(&ticket.number, |waiter| waiter.number).expect("a ticket ends once");
        self.waiting.remove(place);
    }

    /// Grants the oldest waiter if it fits beside the `held` bytes that count against the budget without a grant. Call it until it returns
    /// `None`, also whenever `held` has fallen.
    pub fn next_grant(&mut self, held: usize) -> Option<Ticket> {
        let next = *self.waiting.front()?;
        if let Some(largest) = self.granted.last() {
            let without_largest = self.granted_bytes + next.bytes - next.bytes.max(largest.bytes);
            if held.saturating_add(without_largest) > self.budget {
                return None;
            }
        }
        self.waiting.pop_front();
        self.granted.insert(next);
        self.granted_bytes += next.bytes;
        self.so_far.grants += 1;
        assert!(self.granted_bytes - self.granted.last().map_or(0, |largest| largest.bytes) <= self.budget, "A3");
        Some(next)
    }

    pub fn is_granted(&self, ticket: Ticket) -> bool {
        self.granted.contains(&ticket)
    }

    pub fn granted_bytes(&self) -> usize {
        self.granted_bytes
    }

    pub fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn mark(&self) -> Mark {
        self.so_far
    }

    /// Whether a waiter that took `mark` a [`STANDSTILL`] ago is to be disconnected.
    pub fn stands_still_since(&self, mark: Mark) -> bool {
        self.so_far.grants == mark.grants
    }

    /// Whether a granted upload is to be disconnected. It took `mark` an [`UPLOAD_PERIOD`] ago, and has `received` bytes since. A slow upload
    /// is left alone unless another request has waited for that whole period.
    pub fn is_held_up_by(&self, upload: Ticket, received: usize, mark: Mark) -> bool {
        let has_old_waiter = self.waiting.front().is_some_and(|oldest| oldest.number < mark.arrivals);
        has_old_waiter && received.saturating_mul(UPLOAD_PERIODS_MAX) < upload.bytes
    }
}

#[cfg(test)]
mod tests;

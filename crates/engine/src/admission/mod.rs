//! Decides which large requests may be read into memory.
//!
//! A connection reads the first [`HEAD_BYTES`] of any request freely. It then asks a [`Queue`] for the whole request, and reads on once that is
//! granted. The rest of a waiting request stays in its socket.
//!
//! A grant lasts as long as its client's link needs for the request. A waiter of up to [`SMALL_BYTES`] whose socket holds the whole request
//! therefore moves to a queue of such requests, whose grants depend on no link.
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
/// The size field and 256 KiB, which is about the most that a socket is asked to hold.
pub const SMALL_BYTES: usize = 4 + 256 * 1024;
/// A large request is judged after each period of this length. A waiter is disconnected if its queue has neither granted a request nor
/// received a byte of one for a whole period. By then its client has given up (`request.timeout.ms`).
pub const PERIOD: Duration = Duration::from_secs(30);
/// An upload that makes progress is disconnected once it has held its grant for this long while other requests wait.
pub const CONTENDED_MAX: Duration = Duration::from_secs(600);

/// When a waiter looks again whether its socket holds the whole request. The intervals grow with the wait, so that many slow clients
/// cost little.
pub fn next_look(waited: Duration) -> Duration {
    (waited / 2).clamp(Duration::from_millis(1), Duration::from_secs(1))
}

/// One request of a queue. Tickets are ordered by size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    bytes: usize,
    number: u64,
}

/// The state of a queue at one moment, against which its progress is measured later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// Counts grants, and reads of granted requests.
    advances: u64,
}

/// The requests that share one budget.
#[derive(Debug)]
pub struct Queue {
    budget: usize,
    /// In arrival order.
    waiting: VecDeque<Ticket>,
    granted: BTreeSet<Ticket>,
    granted_bytes: usize,
    arrivals: u64,
    so_far: Mark,
}

impl Queue {
    pub fn new(budget: usize) -> Self {
        Self { budget, waiting: VecDeque::new(), granted: BTreeSet::new(), granted_bytes: 0, arrivals: 0, so_far: Mark { advances: 0 } }
    }

    /// The head of a request of `bytes` has arrived. Call [`Queue::next_grant`] afterwards.
    pub fn on_arrived(&mut self, bytes: usize) -> Ticket {
        let ticket = Ticket { bytes, number: self.arrivals };
        self.arrivals += 1;
        self.waiting.push_back(ticket);
        ticket
    }

    /// More bytes of a granted request have been read.
    pub fn on_received(&mut self) {
        self.so_far.advances += 1;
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
        self.so_far.advances += 1;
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

    /// Whether a waiter that took `mark` a [`PERIOD`] ago is to be disconnected.
    pub fn stands_still_since(&self, mark: Mark) -> bool {
        self.so_far == mark
    }
}

#[cfg(test)]
mod tests;

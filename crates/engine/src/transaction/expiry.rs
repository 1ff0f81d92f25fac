//! The periodic sweeps that abort timed-out transactions and remove unused transactional IDs.
//!
//! A sweep has a timer only while there is something to check. It proceeds in bounded steps, because each holds the shard's lock.
//!
//! Source: semantics rules 60, 130, 132.

use std::ops::Bound;

use super::{Decision, Record, TransactionShard, TransactionalId};
use crate::types::{Monotonic, Now};

/// The most IDs that one step visits.
pub(super) const STEP_IDS: usize = 1000;
/// The bytes of expired IDs after which a step ends, to keep its batch small.
const STEP_BYTES: usize = 64 * 1024;

#[derive(Debug, Clone, Default)]
pub(super) struct Sweep {
    pub(super) due: Option<Monotonic>,
    /// The last ID that the sweep in progress has visited.
    after: Option<TransactionalId>,
}

impl Sweep {
    /// Pauses a sweep in progress. It continues after the IDs whose write failed, so they cannot hold up the others; the next sweep
    /// visits them again.
    pub(super) fn postpone(&mut self, until: Monotonic) {
        if self.after.is_some() {
            self.due = Some(until);
        }
    }

    fn remaining(&self) -> (Bound<TransactionalId>, Bound<TransactionalId>) {
        (self.after.clone().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
    }

    /// A step that visits nothing ends the sweep.
    fn advance(&mut self, last_visited: Option<TransactionalId>) {
        self.due = self.due.filter(|_| last_visited.is_some());
        self.after = last_visited;
    }
}

impl TransactionShard {
    pub(super) fn arm_sweeps(&mut self, now: Now, decision: &Decision) {
        if !self.deadlines.is_empty() {
            self.timeouts.due.get_or_insert(now.monotonic + self.options.timeout_check);
        }
        if !self.transactions.is_empty() || !decision.records.is_empty() {
            self.expirations.due.get_or_insert(now.monotonic + self.options.expiration_check);
        }
    }

    /// Aborts at most one transaction, whose record may fill half a batch.
    pub(super) fn abort_timed_out(&mut self, now: Now, decision: &mut Decision) {
        let mut visited = None;
        for (id, deadline) in self.deadlines.range(self.timeouts.remaining()).take(STEP_IDS) {
            visited = Some(id);
            if *deadline <= now.monotonic {
                let ongoing = &self.transactions[id];
                self.record(now, id, self.fenced(ongoing, Some(ongoing.producer)), decision);
                decision.timed_out = Some(id.clone());
                break;
            }
        }
        self.timeouts.advance(visited.cloned());
    }

    pub(super) fn expire_ids(&mut self, now: Now, decision: &mut Decision) {
        let (mut visited, mut bytes) = (None, 0);
        for (id, transaction) in self.transactions.range(self.expirations.remaining()).take(STEP_IDS) {
            visited = Some(id);
            if transaction.state.is_idle() && transaction.updated_at.plus(self.options.id_expiration) <= now.wall {
                decision.records.push(Record { id: id.clone(), value: None, is_flexible: false });
                bytes += id.len();
                if bytes >= STEP_BYTES {
                    break;
                }
            }
        }
        self.expirations.advance(visited.cloned());
    }
}

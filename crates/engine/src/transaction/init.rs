//! InitProducerId: gives a producer a new epoch, which fences the ID's earlier producers.
//!
//! Source: KIP-98, KIP-360; semantics rules 58, 125.

use std::time::Duration;

use super::{Decision, Identity, Partitions, Protocol, Reply, State, Transaction, TransactionError, TransactionShard, TransactionalId};
use crate::types::{Now, ProducerId, Timestamp};

impl TransactionShard {
    pub(super) fn init(
        &self,
        now: Now,
        id: &TransactionalId,
        (timeout_ms, claimed): (i32, Option<Identity>),
        fresh_id: Option<ProducerId>,
        decision: &mut Decision,
    ) -> Reply {
        let max = self.options.max_timeout;
        let timeout = u64::try_from(timeout_ms).ok().map(Duration::from_millis).filter(|timeout| !timeout.is_zero() && *timeout <= max);
        let timeout = timeout.ok_or(TransactionError::InvalidTimeout { max })?;
        let fresh = || fresh_id.map(Identity::first_of).ok_or(TransactionError::NeedsProducerId);
        let (producer, previous_id) = match self.transactions.get(id) {
            None => (fresh()?, ProducerId::NONE),
            Some(known) => {
                if claimed.is_some_and(|claimed| !known.may_continue_from(claimed)) {
                    return Err(TransactionError::Fenced);
                }
                match known.state {
                    State::Prepare(_) => return Err(TransactionError::Concurrent),
                    State::Ongoing => {
                        self.record(now, id, self.fenced(known, claimed), decision);
                        return Err(TransactionError::Concurrent);
                    }
                    // A retry: the response with the current epoch was lost.
                    State::Empty if claimed.is_some_and(|claimed| claimed != known.producer) => return Ok(known.producer),
                    State::Empty | State::Complete(_) if known.producer.is_exhausted() => (fresh()?, known.producer.id),
                    State::Empty | State::Complete(_) => (known.producer.bumped(), ProducerId::NONE),
                }
            }
        };
        let value = Transaction {
            producer,
            state: State::Empty,
            timeout,
            partitions: Partitions::new(),
            started_at: Timestamp::NONE,
            updated_at: now.wall,
            protocol: Protocol::V1,
            previous_id,
            next_id: ProducerId::NONE,
            bumped_from: claimed,
        };
        self.record(now, id, value, decision);
        Ok(producer)
    }
}

impl Transaction {
    /// Whether no other producer has taken over since `claimed` was current.
    fn may_continue_from(&self, claimed: Identity) -> bool {
        let was_rotated = self.was_rotated_from(claimed) && matches!(self.state, State::Complete(_)) && self.protocol == Protocol::V2;
        claimed == self.producer || self.bumped_from == Some(claimed) || was_rotated
    }
}

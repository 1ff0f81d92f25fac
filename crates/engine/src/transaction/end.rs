//! Ends a transaction: EndTxn under both protocols, the coordinator's own aborts, and completion after the markers.
//!
//! Source: KIP-98, KIP-890; semantics rules 59-62, 123, 124.

use super::state::FENCING_EPOCH;
use super::{
    Decision, Identity, Outcome, Partitions, Protocol, Reply, State, Transaction, TransactionError, TransactionShard, TransactionalId,
};
use crate::planted::Planted;
use crate::types::{Now, ProducerId};

/// The reply to EndTxn, and the state to record first.
type Ended = Result<(Identity, Option<Transaction>), TransactionError>;

impl TransactionShard {
    pub(super) fn end(
        &self,
        now: Now,
        id: &TransactionalId,
        (producer, outcome, protocol): (Identity, Outcome, Protocol),
        fresh_id: Option<ProducerId>,
        decision: &mut Decision,
    ) -> Reply {
        let known = self.transactions.get(id).ok_or(TransactionError::UnknownProducer)?;
        let (next, value) = match protocol {
            Protocol::V1 => end_v1(known, producer, outcome)?,
            Protocol::V2 if is_one_bump_behind(known, producer) => retry_v2(known, producer, outcome, fresh_id)?,
            Protocol::V2 => end_v2(now, known, producer, outcome, fresh_id)?,
        };
        if let Some(value) = value {
            self.record(now, id, value, decision);
        }
        Ok(next)
    }

    /// The state that aborts an ongoing transaction without its producer. `bumped_from` may claim the next epoch afterwards.
    pub(super) fn fenced(&self, ongoing: &Transaction, bumped_from: Option<Identity>) -> Transaction {
        let protocol = if self.feature_level >= 2 { Protocol::V2 } else { Protocol::V1 };
        Transaction { producer: ongoing.producer.bumped(), state: State::Prepare(Outcome::Abort), protocol, bumped_from, ..ongoing.clone() }
    }

    pub(super) fn complete(&self, now: Now, id: &TransactionalId, decision: &mut Decision) {
        let prepared = &self.transactions[id];
        let State::Prepare(outcome) = prepared.state else { panic!("T1: the markers of {id} were written in state {:?}", prepared.state) };
        let mut value = Transaction { state: State::Complete(outcome), partitions: Partitions::new(), ..*prepared };
        if prepared.next_id != ProducerId::NONE {
            value = rotated(value, prepared.next_id);
        }
        self.record(now, id, value, decision);
    }
}

fn end_v1(known: &Transaction, producer: Identity, outcome: Outcome) -> Ended {
    known.check_producer(producer)?;
    match known.state {
        State::Ongoing => Ok((producer, Some(Transaction { state: State::Prepare(outcome), protocol: Protocol::V1, ..known.clone() }))),
        State::Prepare(decided) if decided == outcome => Err(TransactionError::Concurrent),
        // The state is written again because a deposed coordinator cannot commit the write. Without it, that coordinator would take
        // the EndTxn of a later transaction for a retry and report success.
        State::Complete(decided) if decided == outcome => Ok((producer, Some(known.clone()))),
        State::Empty | State::Prepare(_) | State::Complete(_) => Err(TransactionError::InvalidState),
    }
}

fn end_v2(now: Now, known: &Transaction, producer: Identity, outcome: Outcome, fresh_id: Option<ProducerId>) -> Ended {
    if matches!(known.state, State::Prepare(_)) && producer == Identity::first_of(known.next_id) {
        return Err(TransactionError::Concurrent);
    }
    known.check_producer(producer)?;
    let started_at = match (known.state, outcome) {
        (State::Ongoing, _) => known.started_at,
        (State::Prepare(_), _) => return Err(TransactionError::Concurrent),
        // The producer cannot know whether a Produce request has begun the transaction. The bump fences one that is still in flight.
        (State::Empty | State::Complete(_), Outcome::Abort) => now.wall,
        (State::Empty | State::Complete(_), Outcome::Commit) => return Err(TransactionError::InvalidState),
    };
    let next_id = producer.is_exhausted().then(|| fresh_id.ok_or(TransactionError::NeedsProducerId)).transpose()?;
    let value = Transaction {
        producer: producer.bumped(),
        state: State::Prepare(outcome),
        protocol: Protocol::V2,
        started_at,
        next_id: next_id.unwrap_or(ProducerId::NONE),
        bumped_from: Some(producer),
        ..known.clone()
    };
    Ok((next_id.map_or(value.producer, Identity::first_of), Some(value)))
}

/// Handles the EndTxn of a producer that missed the latest bump: its response was lost, or the coordinator aborted the transaction.
fn retry_v2(known: &Transaction, producer: Identity, outcome: Outcome, fresh_id: Option<ProducerId>) -> Ended {
    match known.state {
        State::Ongoing if Planted::AcceptDelayedEndTxn.is_on() => end_v1(known, known.producer, outcome),
        State::Empty | State::Ongoing => Err(TransactionError::Fenced),
        State::Prepare(Outcome::Abort) | State::Complete(Outcome::Abort) if outcome == Outcome::Commit => Err(TransactionError::Aborted),
        State::Prepare(decided) | State::Complete(decided) if decided != outcome => Err(TransactionError::InvalidState),
        State::Prepare(_) => Err(TransactionError::Concurrent),
        // The coordinator's abort took the last epoch.
        State::Complete(_) if known.producer.epoch == FENCING_EPOCH => {
            let value = rotated(known.clone(), fresh_id.ok_or(TransactionError::NeedsProducerId)?);
            Ok((value.producer, Some(Transaction { bumped_from: Some(producer), ..value })))
        }
        State::Complete(_) => Ok((known.producer, None)),
    }
}

fn is_one_bump_behind(known: &Transaction, producer: Identity) -> bool {
    let was_bumped = producer.epoch.get() >= 0 && producer.epoch != FENCING_EPOCH && producer.bumped() == known.producer;
    // After a v1 transaction, the latest bump was that of another producer's InitProducerId.
    let ended_with_bump = known.protocol == Protocol::V2 || known.bumped_from == Some(producer);
    (was_bumped || known.was_rotated_from(producer)) && ended_with_bump
}

/// Replaces a producer ID whose epochs have run out.
fn rotated(value: Transaction, id: ProducerId) -> Transaction {
    Transaction {
        producer: Identity::first_of(id),
        previous_id: value.producer.id,
        next_id: ProducerId::NONE,
        protocol: Protocol::V2,
        ..value
    }
}

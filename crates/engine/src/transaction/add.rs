//! Adds partitions to a transaction, which the first one begins, and verifies that partitions belong to it.
//!
//! Source: KIP-98, KIP-890; semantics rules 126, 128, 132.

use super::{Decision, Identity, Partitions, Reply, State, Transaction, TransactionError, TransactionShard, TransactionalId};
use crate::types::Now;

/// The most bytes that a transaction's partitions may take in its record. Half the default `max.message.bytes`, so that the
/// record which ends the transaction always fits.
pub(super) const PARTITION_BYTES_MAX: usize = 512 * 1024;

impl TransactionShard {
    /// Returns those of `partitions` that are not part of the producer's ongoing transaction.
    pub fn verify(&self, id: &str, producer: Identity, partitions: &Partitions) -> Result<Partitions, TransactionError> {
        let known = self.open_for(id, producer)?;
        let mut missing = partitions.clone();
        missing.retain(|topic, indexes| {
            indexes.retain(|index| !known.contains(topic, *index));
            !indexes.is_empty()
        });
        Ok(missing)
    }

    pub(super) fn add(
        &mut self,
        now: Now,
        id: &TransactionalId,
        producer: Identity,
        partitions: Partitions,
        decision: &mut Decision,
    ) -> Reply {
        let known = self.open_for(id, producer)?;
        let is_known = partitions.iter().all(|(topic, indexes)| indexes.iter().all(|index| known.contains(topic, *index)));
        if known.state == State::Ongoing && is_known {
            return Ok(producer);
        }
        let mut value = known.clone();
        for (topic, indexes) in partitions.into_iter().filter(|(_, indexes)| !indexes.is_empty()) {
            value.partitions.entry(topic).or_default().extend(indexes);
        }
        if value.partitions.iter().map(|(topic, indexes)| topic.len() + 6 + 4 * indexes.len()).sum::<usize>() > PARTITION_BYTES_MAX {
            return Err(TransactionError::TooManyPartitions { limit: PARTITION_BYTES_MAX });
        }
        if value.state != State::Ongoing {
            (value.state, value.started_at, value.bumped_from) = (State::Ongoing, now.wall, None);
            self.deadlines.insert(id.clone(), now.monotonic + value.timeout);
        }
        self.record(now, id, value, decision);
        Ok(producer)
    }

    /// The state of `id`, if `producer` may write to it now.
    fn open_for(&self, id: &str, producer: Identity) -> Result<&Transaction, TransactionError> {
        let known = self.transactions.get(id).ok_or(TransactionError::UnknownProducer)?;
        let is_preparing = matches!(known.state, State::Prepare(_));
        // EndTxn has already returned the next producer ID.
        if !(is_preparing && producer == Identity::first_of(known.next_id)) {
            known.check_producer(producer)?;
        }
        if is_preparing { Err(TransactionError::Concurrent) } else { Ok(known) }
    }
}

//! A leader's checks of transactional batches and markers, and the last stable offset (LSO).
//!
//! A batch may open a transaction only after the coordinator has confirmed that the partition belongs to it. The confirmation takes
//! a round trip, so the leader takes a [`VerificationGuard`] first and rejects the batch if a marker has arrived since.
//!
//! Source: KIP-98, KIP-890, KIP-1228; semantics rules 18, 27, 62, 79, 128, 129.

use milena_protocol::batch::EndTxnMarker;
use milena_protocol::batch::header::BatchHeader;

use super::Log;
use crate::types::{LeaderEpoch, Monotonic, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

/// Where the log stood before the leader asked the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationGuard {
    leader_epoch: LeaderEpoch,
    end: Offset,
    coordinator_epoch: i32,
}

impl VerificationGuard {
    /// The coordinator epoch of the producer's last marker, or -1. An earlier coordinator may not know that its transaction has ended.
    pub fn coordinator_epoch(self) -> i32 {
        self.coordinator_epoch
    }
}

/// What the coordinator has confirmed about a transactional batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verification {
    /// Nothing: the batch may only continue an open transaction.
    #[default]
    None,
    /// `transaction.partition.verification.enable=false`.
    Disabled,
    /// The partition belongs to the producer's transaction.
    Confirmed(VerificationGuard),
    /// As `Confirmed`, for a v2 producer, whose sequences start at 0 in every transaction.
    ConfirmedFromZero(VerificationGuard),
}

/// Why a leader rejects a batch or a marker. Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    #[error("the partition is not part of an ongoing transaction of producer {producer}")]
    NotInTransaction { producer: ProducerId },
    #[error("producer {producer} has another transaction open since offset {first_offset}")]
    AnotherIsOpen { producer: ProducerId, first_offset: Offset },
    /// The leadership changed, or the open transaction ended, after the leader had decided what to verify. A retry is verified again.
    #[error("the partition changed while the transaction was being verified")]
    Unverified,
    #[error("the first batch of producer {producer} in a transaction has sequence {found} instead of 0")]
    FirstSequence { producer: ProducerId, found: Sequence },
    #[error("stale epoch {found} of producer {producer}: the partition is at epoch {current}")]
    FencedProducer { producer: ProducerId, found: ProducerEpoch, current: ProducerEpoch },
    #[error("stale coordinator epoch {found} for producer {producer}: the partition has seen epoch {current}")]
    FencedCoordinator { producer: ProducerId, found: i32, current: i32 },
}

/// The producer epoch that a marker carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerEpoch {
    /// That of the transaction's batches, or a later one (v1).
    Same,
    /// Above that of the transaction's batches (v2), so the marker cannot be mistaken for the next transaction's.
    Bumped,
}

/// The oldest open transaction of a partition, which holds back its `read_committed` consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    pub producer: ProducerId,
    pub first_offset: Offset,
    /// When this process appended its first batch. `None` if it was open at startup.
    pub opened: Option<Monotonic>,
    /// The timestamp of its newest batch.
    pub last_timestamp: Timestamp,
}

/// A transaction whose marker may not be committed yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    pub(super) first_offset: Offset,
    pub(super) marker: Offset,
}

impl Log {
    /// Every transaction with records below this offset has a marker below `high_watermark`. Never below the log start.
    pub fn last_stable(&self, high_watermark: Offset) -> Offset {
        let ending = self.ending.iter().filter(|ending| ending.marker >= high_watermark).map(|ending| ending.first_offset);
        let unstable = ending.chain(self.producers.first_unstable()).min();
        unstable.map_or(high_watermark, |first| first.max(self.start).min(high_watermark))
    }

    /// Forgets the transactions whose markers are committed.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        while self.ending.pop_front_if(|ending| ending.marker < high_watermark).is_some() {}
    }

    pub fn oldest_open_transaction(&self) -> Option<OpenTransaction> {
        let (first_offset, producer) = self.producers.oldest_open()?;
        let state = self.producers.get(producer)?;
        Some(OpenTransaction { producer, first_offset, opened: state.opened, last_timestamp: state.last_timestamp })
    }

    /// The guard for a verification. `None` if the log can decide alone, because the transaction is open or the epoch is stale.
    pub fn verification_guard(&self, leader_epoch: LeaderEpoch, producer: ProducerId, epoch: ProducerEpoch) -> Option<VerificationGuard> {
        let known = self.producers.get(producer);
        let is_decided = known.is_some_and(|known| epoch < known.epoch || (epoch == known.epoch && known.transaction.is_some()));
        let coordinator_epoch = known.map_or(-1, |known| known.coordinator_epoch);
        (!is_decided).then_some(VerificationGuard { leader_epoch, end: self.next, coordinator_epoch })
    }

    /// Checks a data batch against its producer's transaction, before [`Log::append`] checks its sequence.
    pub fn check_transaction(
        &self,
        leader_epoch: LeaderEpoch,
        header: &BatchHeader,
        verification: Verification,
    ) -> Result<(), TransactionError> {
        if !header.is_transactional() && self.producers.first_unstable().is_none() {
            return Ok(());
        }
        let (producer, epoch) = (ProducerId(header.producer_id), ProducerEpoch(header.producer_epoch));
        let known = self.producers.get(producer);
        if let Some(known) = known {
            if epoch < known.epoch {
                return Err(TransactionError::FencedProducer { producer, found: epoch, current: known.epoch });
            }
            // Joining the transaction of an earlier epoch would let the new epoch's marker commit it.
            if let Some(first_offset) = known.transaction {
                let continues = header.is_transactional() && epoch == known.epoch;
                return if continues { Ok(()) } else { Err(TransactionError::AnotherIsOpen { producer, first_offset }) };
            }
        }
        if !header.is_transactional() {
            return Ok(());
        }
        let guard = match verification {
            _ if !header.has_producer_id() => return Err(TransactionError::NotInTransaction { producer }),
            Verification::None => return Err(TransactionError::Unverified),
            Verification::Disabled => return Ok(()),
            Verification::ConfirmedFromZero(_) if known.is_none() && header.base_sequence != 0 => {
                return Err(TransactionError::FirstSequence { producer, found: Sequence(header.base_sequence) });
            }
            Verification::Confirmed(guard) | Verification::ConfirmedFromZero(guard) => guard,
        };
        if guard.leader_epoch != leader_epoch {
            return Err(TransactionError::Unverified);
        }
        let has_ended = known.and_then(|known| known.same_epoch_marker).is_some_and(|marker| marker >= guard.end);
        if has_ended { Err(TransactionError::NotInTransaction { producer }) } else { Ok(()) }
    }

    /// Checks a marker before [`Log::append_marker`]. A duplicate passes, and ends nothing.
    pub fn check_marker(&self, marker: &EndTxnMarker, kind: MarkerEpoch) -> Result<(), TransactionError> {
        let (producer, found) = (ProducerId(marker.producer_id), ProducerEpoch(marker.producer_epoch));
        let Some(known) = self.producers.get(producer) else { return Ok(()) };
        let is_of_earlier_transaction = kind == MarkerEpoch::Bumped && found == known.epoch && known.transaction.is_some();
        if found < known.epoch || is_of_earlier_transaction {
            return Err(TransactionError::FencedProducer { producer, found, current: known.epoch });
        }
        if marker.coordinator_epoch < known.coordinator_epoch {
            let (found, current) = (marker.coordinator_epoch, known.coordinator_epoch);
            return Err(TransactionError::FencedCoordinator { producer, found, current });
        }
        Ok(())
    }

    /// Invalidates the verifications in flight after a leader has appended a marker at `offset`.
    ///
    /// A marker with a bumped epoch fences the ended transaction by itself, and the next one may already be in verification.
    pub fn on_marker_appended(&mut self, producer: ProducerId, offset: Offset, kind: MarkerEpoch) {
        if kind == MarkerEpoch::Same {
            self.producers.note_same_epoch_marker(producer, offset);
        }
    }

    /// Keeps the transaction that `marker` ends unstable until the marker is committed.
    pub(super) fn note_ending(&mut self, first_offset: Option<Offset>, marker: &BatchHeader) {
        let has_ended = self.producers.get(ProducerId(marker.producer_id)).is_some_and(|producer| producer.transaction.is_none());
        if let Some(first_offset) = first_offset.filter(|_| has_ended) {
            self.ending.push_back(Ending { first_offset, marker: Offset(marker.base_offset) });
        }
    }

    pub(super) fn open_transaction_of(&self, header: &BatchHeader) -> Option<Offset> {
        self.producers.get(ProducerId(header.producer_id))?.transaction
    }
}

#[cfg(test)]
mod tests;

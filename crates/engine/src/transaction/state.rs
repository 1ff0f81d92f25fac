//! What the coordinator stores for one transactional ID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::TransactionError;
use crate::types::{PartitionIndex, ProducerEpoch, ProducerId, Timestamp};

/// `transactional.id`.
pub type TransactionalId = Arc<str>;

/// Partition indexes by topic name.
pub type Partitions = BTreeMap<Arc<str>, BTreeSet<PartitionIndex>>;

/// The epoch that only fences (T5).
pub(super) const FENCING_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX);

/// A producer ID with its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Identity {
    pub fn from_wire(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    pub(super) fn first_of(id: ProducerId) -> Self {
        Self { id, epoch: ProducerEpoch(0) }
    }

    pub(super) fn bumped(self) -> Self {
        Self { epoch: ProducerEpoch(self.epoch.get().saturating_add(1)), ..self }
    }

    /// Whether its next epoch cannot be given to a producer.
    pub(super) fn is_exhausted(self) -> bool {
        self.bumped().epoch == FENCING_EPOCH
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Commit,
    Abort,
}

/// The version of the transaction protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// KIP-98: a producer keeps its epoch from one transaction to the next.
    V1,
    /// KIP-890: the end of every transaction bumps the epoch.
    V2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No transaction has begun since InitProducerId.
    Empty,
    Ongoing,
    /// The outcome is decided, and markers are being written.
    Prepare(Outcome),
    Complete(Outcome),
}

impl State {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::Prepare(Outcome::Commit),
        Self::Prepare(Outcome::Abort),
        Self::Complete(Outcome::Commit),
        Self::Complete(Outcome::Abort),
    ];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(Outcome::Commit) => "PrepareCommit",
            Self::Prepare(Outcome::Abort) => "PrepareAbort",
            Self::Complete(Outcome::Commit) => "CompleteCommit",
            Self::Complete(Outcome::Abort) => "CompleteAbort",
        }
    }

    pub(super) fn is_idle(self) -> bool {
        matches!(self, Self::Empty | Self::Complete(_))
    }
}

/// The state of one transactional ID.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transaction {
    pub producer: Identity,
    pub state: State,
    pub timeout: Duration,
    /// Empty unless the state is `Ongoing` or `Prepare`.
    pub partitions: Partitions,
    /// When the first partition of the latest transaction was added, or `NONE`.
    pub started_at: Timestamp,
    pub(super) updated_at: Timestamp,
    /// The protocol by which the latest transaction ended.
    pub(super) protocol: Protocol,
    /// The producer ID whose epochs ran out before the current one, or `NONE`.
    pub(super) previous_id: ProducerId,
    /// The producer ID that takes over when the prepared transaction completes, or `NONE`.
    pub(super) next_id: ProducerId,
    /// The identity before the latest bump, if its holder may still claim the new one. Kafka's record has no field for it, so
    /// that producer is fenced after a coordinator failover.
    pub(super) bumped_from: Option<Identity>,
}

impl Transaction {
    /// Accepts only the current producer.
    pub(super) fn check_producer(&self, producer: Identity) -> Result<(), TransactionError> {
        if producer.id != self.producer.id {
            let is_previous = producer.id == self.previous_id && producer.is_exhausted();
            return Err(if is_previous { TransactionError::Fenced } else { TransactionError::UnknownProducer });
        }
        if producer.epoch != self.producer.epoch || producer.epoch == FENCING_EPOCH { Err(TransactionError::Fenced) } else { Ok(()) }
    }

    /// Whether the current identity is the one that replaced `exhausted`.
    pub(super) fn was_rotated_from(&self, exhausted: Identity) -> bool {
        let is_previous = self.previous_id != ProducerId::NONE && exhausted.id == self.previous_id;
        is_previous && exhausted.is_exhausted() && self.producer == Identity::first_of(self.producer.id)
    }

    pub(super) fn contains(&self, topic: &str, index: PartitionIndex) -> bool {
        self.partitions.get(topic).is_some_and(|indexes| indexes.contains(&index))
    }
}

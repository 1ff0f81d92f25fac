//! The records of `__transaction_state`, in Kafka's format (`protocol/facts/records/transaction_state.msg`).
//!
//! The value has version 1 from `transaction.version` 1 on, and whenever a v2 transaction needs its tagged fields.

use std::time::Duration;

use milena_protocol::records::transaction_state::TransactionStateKey;
use milena_protocol::records::transaction_state::transaction_log_key::TransactionLogKey;
use milena_protocol::records::transaction_state::transaction_log_value::{PartitionsSchema, TransactionLogValue};
use milena_protocol::{Cursor, DecodeError, EncodeError, Encoder};

use super::{Identity, Outcome, Partitions, Protocol, State, Transaction, TransactionalId};
use crate::group::records::Encoded;
use crate::types::{PartitionIndex, ProducerId, Timestamp};

/// Status numbers of Kafka that no [`State`] has.
const DEAD: i8 = 6;
const PREPARE_EPOCH_FENCE: i8 = 7;

/// The new state of one transactional ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub id: TransactionalId,
    /// `None` removes the ID.
    pub value: Option<Transaction>,
    pub(super) is_flexible: bool,
}

impl Record {
    /// Appends the key and the value to `out`.
    pub fn encode(&self, out: &mut Encoder) -> Result<Encoded, EncodeError> {
        let start = out.size();
        TransactionLogKey { transactional_id: self.id.to_string() }.encode_framed(out)?;
        let middle = out.size();
        if let Some(value) = &self.value {
            let is_flexible = self.is_flexible || value.protocol == Protocol::V2;
            to_stored(value, is_flexible).encode_framed(out, i16::from(is_flexible))?;
        }
        Ok(Encoded { key: start..middle, value: self.value.is_some().then(|| middle..out.size()) })
    }

    /// Returns `None` for a record type or status that this release does not know.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let Some(TransactionStateKey::TransactionLog(key)) = TransactionStateKey::decode(&mut Cursor::new(key))? else { return Ok(None) };
        let (id, is_flexible) = (key.transactional_id.into(), value.is_some_and(|value| !value.starts_with(&[0, 0])));
        let stored = value.map(|value| TransactionLogValue::decode_framed(&mut Cursor::new(value))).transpose()?;
        Ok(match stored.filter(|stored| stored.transaction_status != DEAD) {
            None => Some(Self { id, value: None, is_flexible }),
            Some(stored) => from_stored(stored).map(|value| Self { id, value: Some(value), is_flexible }),
        })
    }
}

fn status_of(state: State) -> i8 {
    match state {
        State::Empty => 0,
        State::Ongoing => 1,
        State::Prepare(Outcome::Commit) => 2,
        State::Prepare(Outcome::Abort) => 3,
        State::Complete(Outcome::Commit) => 4,
        State::Complete(Outcome::Abort) => 5,
    }
}

fn to_stored(value: &Transaction, is_flexible: bool) -> TransactionLogValue {
    let topics = value.partitions.iter().map(|(topic, indexes)| PartitionsSchema {
        topic: topic.to_string(),
        partition_ids: indexes.iter().map(|index| index.get()).collect(),
        ..PartitionsSchema::default()
    });
    TransactionLogValue {
        producer_id: value.producer.id.get(),
        previous_producer_id: if is_flexible { value.previous_id.get() } else { -1 },
        next_producer_id: value.next_id.get(),
        producer_epoch: value.producer.epoch.get(),
        transaction_timeout_ms: i32::try_from(value.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_status: status_of(value.state),
        transaction_partitions: (value.state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: value.updated_at.get(),
        transaction_start_timestamp_ms: value.started_at.get(),
        client_transaction_version: if value.protocol == Protocol::V2 { 2 } else { 0 },
        ..TransactionLogValue::default()
    }
}

fn from_stored(stored: TransactionLogValue) -> Option<Transaction> {
    let state = match stored.transaction_status {
        // The transaction was about to be aborted, which its timeout or the next InitProducerId does now.
        PREPARE_EPOCH_FENCE => State::Ongoing,
        status => State::ALL.into_iter().find(|state| status_of(*state) == status)?,
    };
    let mut partitions = Partitions::new();
    for topic in stored.transaction_partitions.into_iter().flatten().filter(|_| !state.is_idle()) {
        partitions.entry(topic.topic.into()).or_default().extend(topic.partition_ids.into_iter().map(PartitionIndex));
    }
    Some(Transaction {
        producer: Identity::from_wire(stored.producer_id, stored.producer_epoch),
        state,
        timeout: Duration::from_millis(u64::try_from(stored.transaction_timeout_ms).unwrap_or(0)),
        partitions,
        started_at: Timestamp(stored.transaction_start_timestamp_ms),
        updated_at: Timestamp(stored.transaction_last_update_timestamp_ms),
        protocol: if stored.client_transaction_version >= 2 { Protocol::V2 } else { Protocol::V1 },
        previous_id: ProducerId(stored.previous_producer_id),
        next_id: ProducerId(stored.next_producer_id),
        bumped_from: None,
    })
}

//! Which transactions of clients are open, by the records of `__transaction_state` and by the partitions themselves.
//!
//! One that is open holds up its readers until a coordinator ends it, and one that was decided may lack some of its markers. One that hangs is open in a partition,
//! and no coordinator knows of it: before KIP-890 what a producer had under way could arrive behind the marker.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::records::transaction_state::TransactionStateKey;
use milena_protocol::records::transaction_state::transaction_log_value::TransactionLogValue;
use milena_protocol::{Cursor, DecodeError};
use milena_support::CollectByInsert;

use super::Obstacle;
use crate::log::Producers;
use crate::types::ProducerId;

/// Kafka's numbers of the states in which nothing is open: Empty, CompleteCommit, CompleteAbort, Dead.
const AT_REST: [i8; 4] = [0, 4, 5, 6];

/// What is open: the partitions of `__transaction_state`, read record by record, and all partitions, in any order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Transactions {
    /// By transactional id, as the coordinators have it: the producer, and the directory names of the partitions.
    open: BTreeMap<String, (ProducerId, BTreeSet<String>)>,
    /// Partitions with an open transaction, and whose it is.
    unended: Vec<(String, ProducerId)>,
}

impl Transactions {
    /// A record of `__transaction_state`; the last one of a transactional id counts. One of an unknown kind says nothing, as in Kafka.
    pub fn on_record(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        let Some(TransactionStateKey::TransactionLog(key)) = TransactionStateKey::decode(&mut Cursor::new(key))? else { return Ok(()) };
        let id = key.transactional_id;
        let value = value.map(|value| TransactionLogValue::decode_framed(&mut Cursor::new(value))).transpose()?;
        match value.filter(|value| !AT_REST.contains(&value.transaction_status)) {
            Some(open) => {
                let topics = open.transaction_partitions.iter().flatten();
                let names = topics.flat_map(|topic| topic.partition_ids.iter().map(|index| format!("{}-{index}", topic.topic)));
                self.open.insert(id, (ProducerId(open.producer_id), names.collect_by_insert()))
            }
            None => self.open.remove(&id),
        };
        Ok(())
    }

    /// What a partition knows of its producers. `name`: as its folder is called.
    pub fn on_partition(&mut self, name: &str, producers: &Producers) {
        let open = producers.iter().filter(|(_, producer)| producer.transaction.is_some());
        self.unended.extend(open.map(|(id, _)| (name.to_owned(), id)));
    }

    /// The hanging transactions, which have to be aborted in Kafka first. The transaction coordinator ends all others.
    pub fn obstacles(self) -> Vec<Obstacle> {
        let known = |name: &str, id: ProducerId| self.open.values().any(|(producer, names)| *producer == id && names.contains(name));
        let mut hanging: Vec<String> = self.unended.into_iter().filter(|(name, id)| !known(name, *id)).map(|(name, _)| name).collect();
        hanging.sort();
        hanging.dedup();
        (!hanging.is_empty()).then_some(Obstacle::HangingTransactions { partitions: hanging }).into_iter().collect()
    }
}

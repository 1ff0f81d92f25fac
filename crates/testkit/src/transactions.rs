//! The requests of a transactional producer, and what a `read_committed` consumer keeps of a fetch response.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeSet;

use milena_protocol::batch::builder::BatchOptions;
use milena_protocol::batch::split;
use milena_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use milena_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use milena_protocol::messages::end_txn_request::EndTxnRequest;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

use crate::batches::{self, BatchesError, Stored};
use crate::requests;

/// A topic and a partition index.
pub type Partition<'a> = (&'a str, i32);

/// Builds the requests of one producer epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transactor {
    pub id: String,
    pub producer_id: i64,
    pub epoch: i16,
}

/// FindCoordinator for a transactional ID, for version 4 and later.
pub fn find_coordinator(id: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![id.to_owned()], ..Default::default() }
}

/// InitProducerId of a new producer.
pub fn init(id: &str, timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest { transactional_id: Some(id.to_owned()), transaction_timeout_ms: timeout_ms, ..Default::default() }
}

impl Transactor {
    /// For versions 0 to 3.
    pub fn add_partition(&self, (topic, index): Partition<'_>) -> AddPartitionsToTxnRequest {
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: topic.to_owned(), partitions: vec![index], ..Default::default() }],
            ..Default::default()
        }
    }

    pub fn add_offsets(&self, group: &str) -> AddOffsetsToTxnRequest {
        let Self { id: transactional_id, producer_id, epoch: producer_epoch } = self.clone();
        AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id: group.to_owned(), ..Default::default() }
    }

    /// One record whose key is its value. Version 12 adds the partition; versions below it only verify.
    pub fn produce(&self, (topic, index): Partition<'_>, base_sequence: i32, timestamp: i64, value: &[u8]) -> ProduceRequest {
        let (producer_id, producer_epoch) = (self.producer_id, self.epoch);
        let options = BatchOptions { producer_id, producer_epoch, base_sequence, transactional: true, ..BatchOptions::default() };
        let mut request = requests::produce(topic, batches::of_keys_with(options, timestamp, &[(value, Some(value))]));
        request.topic_data[0].partition_data[0].index = index;
        ProduceRequest { transactional_id: Some(self.id.clone()), ..request }
    }

    /// From outside the group.
    pub fn commit_offset(&self, group: &str, (topic, index): Partition<'_>, offset: i64) -> TxnOffsetCommitRequest {
        let Self { id: transactional_id, producer_id, epoch: producer_epoch } = self.clone();
        let partition = TxnOffsetCommitRequestPartition { partition_index: index, committed_offset: offset, ..Default::default() };
        let topics = vec![TxnOffsetCommitRequestTopic { name: topic.to_owned(), partitions: vec![partition], ..Default::default() }];
        TxnOffsetCommitRequest { transactional_id, producer_id, producer_epoch, group_id: group.to_owned(), topics, ..Default::default() }
    }

    pub fn end(&self, committed: bool) -> EndTxnRequest {
        let Self { id: transactional_id, producer_id, epoch: producer_epoch } = self.clone();
        EndTxnRequest { transactional_id, producer_id, producer_epoch, committed, ..Default::default() }
    }
}

/// The records that are not aborted, and the offset after the last whole batch if there is one.
pub fn read_committed(data: &PartitionData) -> Result<(Vec<Stored>, Option<i64>), BatchesError> {
    let unreadable = |error: &dyn std::fmt::Display| BatchesError::Unreadable(error.to_string());
    let mut aborted = data.aborted_transactions.iter().flatten().peekable();
    let (mut aborting, mut records, mut end) = (BTreeSet::new(), Vec::new(), None);
    for batch in split::batches(data.records.bytes().map_or(&[], |bytes| bytes)) {
        let batch = batch.map_err(|error| unreadable(&error))?;
        let header = batch.header().map_err(|error| unreadable(&error))?;
        while let Some(transaction) = aborted.next_if(|transaction| transaction.first_offset <= header.last_offset()) {
            aborting.insert(transaction.producer_id);
        }
        if header.is_control() {
            aborting.remove(&header.producer_id);
        } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
            records.extend(batches::read_bytes(batch.bytes())?);
        }
        end = Some(header.last_offset() + 1);
    }
    Ok((records, end))
}

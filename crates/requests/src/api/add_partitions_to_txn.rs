//! AddPartitionsToTxn (24): adds partitions to a transaction, or verifies that they belong to it.
//!
//! Behaviour
//! - The first partition begins the transaction and its timeout.
//! - All or nothing: an unknown partition gets UNKNOWN_TOPIC_OR_PARTITION, and the others OPERATION_NOT_ATTEMPTED.
//! - An unknown transactional or producer ID: INVALID_PRODUCER_ID_MAPPING. Another epoch: PRODUCER_FENCED.
//! - While the previous transaction completes, the request waits for up to `add.partitions.to.txn.retry.backoff.max.ms`, and then gets
//!   CONCURRENT_TRANSACTIONS.
//! - A client needs Write on the transactional ID and on each topic; a denied topic fails like an unknown one. A broker needs ClusterAction.
//!
//! Versions
//! - 0 to 3 are for clients. 2: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH. 3: flexible encoding.
//! - 4 and 5 are for brokers: several transactions, answered in order, and `verify_only`. 5: TRANSACTION_ABORTABLE.
//!
//! Source: KIP-98, KIP-890; semantics rules 126, 127, 132.

use futures_util::{StreamExt, stream};
use milena_coordinator::verification::Enlistment;
use milena_engine::transaction::{Identity, Partitions};
use milena_engine::types::PartitionIndex;
use milena_protocol::ErrorCode;
use milena_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnRequest, AddPartitionsToTxnTransaction};
use milena_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};

use super::access::{Operation, Resource};
use super::errors::transaction::{abortable_as, fenced_as};
use super::fenced;
use crate::api::context::Context;

/// The transactions of one request that are in progress together.
const CONCURRENCY: usize = 128;

pub(super) async fn handle(context: &Context<'_>, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    if context.version >= 4 {
        if let Err(refusal) = context.authorize(Operation::ClusterAction, Resource::CLUSTER) {
            return AddPartitionsToTxnResponse { error_code: refusal.error.code(), ..AddPartitionsToTxnResponse::default() };
        }
        context.exempt_from_quotas();
        let results = stream::iter(request.transactions).map(|transaction| enlist(context, transaction)).buffered(CONCURRENCY);
        return AddPartitionsToTxnResponse { results_by_transaction: results.collect().await, ..AddPartitionsToTxnResponse::default() };
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
        ..AddPartitionsToTxnTransaction::default()
    };
    let results_by_topic_v3_and_below = match denied(context, &transaction) {
        Some(results) => results,
        None => enlist(context, transaction).await.topic_results,
    };
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..AddPartitionsToTxnResponse::default() }
}

/// The results for a client that lacks a permission.
fn denied(context: &Context<'_>, transaction: &AddPartitionsToTxnTransaction) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    let of_id = context.authorize(Operation::Write, Resource::transactional_id(&transaction.transactional_id)).err().map(|it| it.error);
    let denial = |name: &str| of_id.or_else(|| Some(context.authorize(Operation::Write, Resource::topic(name)).err()?.error));
    let denials: Vec<Option<ErrorCode>> = transaction.topics.iter().map(|topic| denial(&topic.name)).collect();
    if of_id.is_none() && denials.iter().all(Option::is_none) {
        return None;
    }
    let results = transaction.topics.iter().zip(denials).map(|(topic, denial)| {
        let partition_error_code = denial.unwrap_or(ErrorCode::OperationNotAttempted).code();
        let result =
            |index: &i32| AddPartitionsToTxnPartitionResult { partition_index: *index, partition_error_code, ..Default::default() };
        let results_by_partition = topic.partitions.iter().map(result).collect();
        AddPartitionsToTxnTopicResult { name: topic.name.clone(), results_by_partition, ..Default::default() }
    });
    Some(results.collect())
}

async fn enlist(context: &Context<'_>, transaction: AddPartitionsToTxnTransaction) -> AddPartitionsToTxnResult {
    let AddPartitionsToTxnTransaction { transactional_id, producer_id, producer_epoch, verify_only, topics, .. } = transaction;
    let mut partitions = Partitions::new();
    for topic in &topics {
        partitions.entry(topic.name.as_str().into()).or_default().extend(topic.partitions.iter().copied().map(PartitionIndex));
    }
    let producer = Identity::from_wire(producer_id, producer_epoch);
    let enlistment = Enlistment { id: transactional_id.clone(), producer, partitions, verify_only };
    let enlisted = context.broker.coordinator.enlist(context.replicas, enlistment).await;
    // Later versions come from a partition's leader, which logs its client itself.
    if context.version < 4 {
        fenced::log_if_producer_fenced(context, &transactional_id, producer, enlisted.common_code());
    }
    let topic_results = topics.into_iter().map(|topic| {
        let results = topic.partitions.iter().map(|index| {
            let code = fenced_as(enlisted.code(&topic.name, PartitionIndex(*index)), context.version >= 2);
            AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: abortable_as(code, context.version >= 5).code(),
                ..AddPartitionsToTxnPartitionResult::default()
            }
        });
        AddPartitionsToTxnTopicResult {
            results_by_partition: results.collect(),
            name: topic.name,
            ..AddPartitionsToTxnTopicResult::default()
        }
    });
    AddPartitionsToTxnResult { transactional_id, topic_results: topic_results.collect(), ..AddPartitionsToTxnResult::default() }
}

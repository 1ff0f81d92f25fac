//! DescribeTransactions (65): the state of transactional IDs that this broker coordinates.
//!
//! Behaviour
//! - Each ID succeeds or fails alone: NOT_COORDINATOR, TRANSACTIONAL_ID_NOT_FOUND, or INVALID_REQUEST for the empty ID.
//! - An ID that is named more than once is answered once.
//! - While markers are being written, all partitions of the transaction are listed. (Kafka lists those that still lack one.)
//! - Topics that the client may not describe are left out.
//!
//! Source: KIP-664.

use std::collections::BTreeSet;

use milena_engine::transaction::Transaction;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use milena_protocol::messages::describe_transactions_response::{DescribeTransactionsResponse, TopicData, TransactionState};

use super::access::{Operation, Resource};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse {
    let (mut transaction_states, mut seen) = (Vec::new(), BTreeSet::new());
    for id in &request.transactional_ids {
        if seen.insert(id) {
            let state = match find(context, id).await {
                Ok(transaction) => described(context, &transaction),
                Err(refusal) => TransactionState { error_code: refusal.error.code(), ..TransactionState::default() },
            };
            transaction_states.push(TransactionState { transactional_id: id.clone(), ..state });
        }
    }
    DescribeTransactionsResponse { transaction_states, ..DescribeTransactionsResponse::default() }
}

async fn find(context: &Context<'_>, id: &str) -> Result<Transaction, Refusal> {
    context.authorize(Operation::Describe, Resource::transactional_id(id))?;
    if id.is_empty() {
        return Err(Refusal::of(ErrorCode::InvalidRequest));
    }
    let shard = context.broker.coordinator.transaction_shard(context.node, id)?;
    shard.read(|machine| machine.get(id).cloned()).await?.ok_or(Refusal::of(ErrorCode::TransactionalIdNotFound))
}

fn described(context: &Context<'_>, transaction: &Transaction) -> TransactionState {
    let visible = transaction.partitions.iter().filter(|(topic, _)| context.allows_silently(Operation::Describe, Resource::topic(topic)));
    let topics = visible.map(|(topic, indexes)| TopicData {
        topic: topic.to_string(),
        partitions: indexes.iter().map(|index| index.get()).collect(),
        ..TopicData::default()
    });
    TransactionState {
        transaction_state: transaction.state.name().to_owned(),
        transaction_timeout_ms: i32::try_from(transaction.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_start_time_ms: transaction.started_at.get(),
        producer_id: transaction.producer.id.get(),
        producer_epoch: transaction.producer.epoch.get(),
        topics: topics.collect(),
        ..TransactionState::default()
    }
}

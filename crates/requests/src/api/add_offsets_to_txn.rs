//! AddOffsetsToTxn (25): adds a group's partition of `__consumer_offsets` to a transaction.
//!
//! Behaviour
//! - As AddPartitionsToTxn for that partition. The topic is created if no group has used it yet.
//!
//! Versions
//! - 2: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH. 3: flexible encoding. 4: TRANSACTION_ABORTABLE.
//!
//! Source: KIP-98; semantics rules 63, 126.

use milena_coordinator::verification::Enlistment;
use milena_coordinator::{OFFSETS_TOPIC, partition_of};
use milena_engine::transaction::{Identity, Partitions};
use milena_protocol::ErrorCode;
use milena_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use milena_protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use milena_support::{ByInsert, CollectByInsert};

use super::errors::transaction::fenced_as;
use super::{fenced, find_coordinator};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let error_code = fenced_as(add(context, request).await, context.version >= 2).code();
    AddOffsetsToTxnResponse { error_code, ..AddOffsetsToTxnResponse::default() }
}

async fn add(context: &Context<'_>, request: AddOffsetsToTxnRequest) -> ErrorCode {
    if let Err(refusal) = context.authorize_offsets_in_transaction(&request.transactional_id, &request.group_id) {
        return refusal.error;
    }
    find_coordinator::create_if_missing(context, OFFSETS_TOPIC).await;
    let Some(index) = context.node.image().topic(OFFSETS_TOPIC).map(|topic| partition_of(topic, &request.group_id)) else {
        return ErrorCode::CoordinatorNotAvailable;
    };
    let producer = Identity::from_wire(request.producer_id, request.producer_epoch);
    let enlistment = Enlistment {
        id: request.transactional_id.clone(),
        producer,
        partitions: Partitions::by_insert([(OFFSETS_TOPIC.into(), [index].into_iter().collect_by_insert())]),
        verify_only: false,
    };
    let code = context.broker.coordinator.enlist(context.replicas, enlistment).await.code(OFFSETS_TOPIC, index);
    fenced::log_if_producer_fenced(context, &request.transactional_id, producer, code);
    code
}

//! EndTxn (26): commits or aborts a transaction.
//!
//! Behaviour
//! - The response means that the outcome is durable. The markers follow, and consumers see the records once they are committed.
//! - A retry with the same outcome succeeds; the other outcome, or no transaction to commit, is INVALID_TXN_STATE.
//! - An unknown transactional or producer ID: INVALID_PRODUCER_ID_MAPPING. Another epoch: PRODUCER_FENCED.
//! - A version 5 commit of a transaction that has timed out: PRODUCER_FENCED, from which Kafka Streams recovers (KAFKA-20785). Milena's
//!   own client takes that code as fatal, so it gets INVALID_TXN_STATE, after which it aborts and continues.
//!
//! Versions
//! - 2: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH. 3: flexible encoding. 4: TRANSACTION_ABORTABLE.
//! - 5 is protocol v2: it bumps the epoch, returns the producer's next ID and epoch, and may abort when no transaction has begun.
//!
//! Source: KIP-98, KIP-890; semantics rules 59, 123, 124.

use milena_engine::transaction::{Identity, Operation, Outcome, Protocol};
use milena_protocol::ErrorCode;
use milena_protocol::messages::end_txn_request::EndTxnRequest;
use milena_protocol::messages::end_txn_response::EndTxnResponse;

use super::access::{self, Resource};
use super::errors::transaction::fenced_as;
use super::fenced;
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: EndTxnRequest) -> EndTxnResponse {
    let producer = Identity::from_wire(request.producer_id, request.producer_epoch);
    let operation = Operation::End {
        producer,
        outcome: if request.committed { Outcome::Commit } else { Outcome::Abort },
        protocol: if context.version >= 5 { Protocol::V2 } else { Protocol::V1 },
    };
    let ended = match request.transactional_id.as_str() {
        id if !context.allows(access::Operation::Write, Resource::transactional_id(id)) => {
            Err(ErrorCode::TransactionalIdAuthorizationFailed)
        }
        "" => Err(ErrorCode::InvalidRequest),
        id => context.broker.coordinator.transact(context.replicas, id, operation).await,
    };
    match ended.inspect_err(|code| fenced::log_if_producer_fenced(context, &request.transactional_id, producer, *code)) {
        Ok(next) if context.version >= 5 => {
            EndTxnResponse { producer_id: next.id.get(), producer_epoch: next.epoch.get(), ..EndTxnResponse::default() }
        }
        Ok(_) => EndTxnResponse::default(),
        Err(ErrorCode::TransactionAbortable) => {
            let code = if context.facts.is_milena_client() { ErrorCode::InvalidTxnState } else { ErrorCode::ProducerFenced };
            EndTxnResponse { error_code: code.code(), ..EndTxnResponse::default() }
        }
        Err(code) => EndTxnResponse { error_code: fenced_as(code, context.version >= 2).code(), ..EndTxnResponse::default() },
    }
}

//! InitProducerId (22): the ID and epoch of an idempotent or transactional producer.
//!
//! Behaviour
//! - Without a transactional ID: a new producer ID with epoch 0, whatever ID and epoch the client sends.
//! - With one: its producer ID and the next epoch, which fences earlier producers, or a new producer ID when the epochs have run out.
//!   An ongoing transaction is aborted first; if that takes long, the response is CONCURRENT_TRANSACTIONS.
//! - A new instance also gets a new producer ID if the old one is not this cluster's own, because the source of a cluster link may
//!   have gone on with it.
//! - A client that sends its ID and epoch gets PRODUCER_FENCED if another producer has taken over since.
//! - An empty transactional ID, or only one of producer ID and epoch: INVALID_REQUEST. A timeout that is not positive or is above
//!   `transaction.max.timeout.ms`: INVALID_TRANSACTION_TIMEOUT.
//! - While the controller cannot allocate producer IDs: COORDINATOR_LOAD_IN_PROGRESS.
//! - Needs Write on the transactional ID; without one, Write on any topic or IdempotentWrite on the cluster.
//!
//! Versions
//! - 1: throttling. 2: flexible encoding. 3: the ID and epoch to continue from (KIP-360). 4: PRODUCER_FENCED. 5: TRANSACTION_ABORTABLE.
//!   6 (two-phase commit, KIP-939) is not accepted.
//!
//! Source: KIP-98, KIP-360, KIP-730; semantics rules 58, 125.

use std::time::Duration;

use milena_coordinator::transactions::fresh_producer_id;
use milena_engine::transaction::{Identity, Imported, Operation, Protocol};
use milena_engine::types::ProducerEpoch;
use milena_protocol::ErrorCode;
use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::init_producer_id_response::InitProducerIdResponse;

use super::access::{self, Resource};
use super::errors::transaction::fenced_as;
use super::fenced;
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let (error, producer_id, producer_epoch) = match init(context, &request).await {
        Ok(producer) => (ErrorCode::None, producer.id.get(), producer.epoch.get()),
        Err(error) => (fenced_as(error, context.version >= 4), -1, -1),
    };
    InitProducerIdResponse { error_code: error.code(), producer_id, producer_epoch, ..InitProducerIdResponse::default() }
}

async fn init(context: &Context<'_>, request: &InitProducerIdRequest) -> Result<Identity, ErrorCode> {
    let allowed = match &request.transactional_id {
        Some(id) => context.authorize(access::Operation::Write, Resource::transactional_id(id)),
        None => context.authorize_idempotence(),
    };
    allowed.map_err(|refusal| refusal.error)?;
    if (request.producer_id == -1) != (request.producer_epoch == -1) {
        return Err(ErrorCode::InvalidRequest);
    }
    match request.transactional_id.as_deref() {
        None => Ok(Identity { id: fresh_producer_id(context.node).await?, epoch: ProducerEpoch(0) }),
        Some("") => Err(ErrorCode::InvalidRequest),
        Some(id) => {
            let current = (request.producer_id != -1).then(|| Identity::from_wire(request.producer_id, request.producer_epoch));
            let operation = Operation::Init { timeout_ms: request.transaction_timeout_ms, current };
            let transact = |operation| context.broker.coordinator.transact(context.replicas, id, operation);
            let timeout = Duration::from_millis(u64::try_from(request.transaction_timeout_ms).unwrap_or(0));
            if current.is_none() && !timeout.is_zero() && timeout <= context.node.config.transactions.max_timeout {
                fenced::note_successor(context, id);
            }
            let log = |code: &ErrorCode| current.into_iter().for_each(|it| fenced::log_if_producer_fenced(context, id, it, *code));
            let producer = transact(operation.clone()).await.inspect_err(log)?;
            let image = context.node.image();
            // An ID from a block that was allocated just now may lie beyond the image's range.
            let is_foreign = image.has_been_linked() && producer.id < image.own_producer_ids().start;
            if current.is_some() || !(is_foreign || image.is_ambiguous_producer(producer.id)) {
                return Ok(producer);
            }
            transact(renewal(context, request).await?).await?;
            transact(operation).await
        }
    }
}

/// Gives the transactional ID a new producer ID, unless it has one of this cluster's by now.
async fn renewal(context: &Context<'_>, request: &InitProducerIdRequest) -> Result<Operation, ErrorCode> {
    Ok(Operation::Import(Imported {
        producer: Identity { id: fresh_producer_id(context.node).await?, epoch: ProducerEpoch(0) },
        timeout: Duration::from_millis(request.transaction_timeout_ms.unsigned_abs().into()),
        outcome: None,
        protocol: Protocol::V1,
        own_ids: context.node.image().own_producer_ids(),
    }))
}

//! ListTransactions (66): the transactional IDs that this broker coordinates.
//!
//! Behaviour
//! - An ID must pass every filter that is given. Unknown state names match nothing and are returned.
//! - While any shard is loading: COORDINATOR_LOAD_IN_PROGRESS.
//! - IDs that the client may not describe are left out.
//!
//! Versions
//! - 1: only IDs whose latest transaction began more than a duration ago (KIP-994).
//! - 2: an RE2 pattern for the whole ID; INVALID_REGULAR_EXPRESSION if it is malformed (KIP-1152).
//!
//! Source: KIP-664.

use milena_coordinator::CoordinatorError;
use milena_engine::transaction::{ListFilter, Listed};
use milena_engine::types::Timestamp;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::list_transactions_request::ListTransactionsRequest;
use milena_protocol::messages::list_transactions_response::{ListTransactionsResponse, TransactionState};

use super::access::{Operation, Resource};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: ListTransactionsRequest) -> ListTransactionsResponse {
    match list(context, &request).await {
        Ok(mut transaction_states) => {
            transaction_states.retain(|it| context.allows_silently(Operation::Describe, Resource::transactional_id(&it.transactional_id)));
            let unknown_state_filters = request.state_filters.into_iter().filter(|name| !ListFilter::is_state_name(name)).collect();
            ListTransactionsResponse { transaction_states, unknown_state_filters, ..ListTransactionsResponse::default() }
        }
        Err(refusal) => ListTransactionsResponse { error_code: refusal.error.code(), ..ListTransactionsResponse::default() },
    }
}

async fn list(context: &Context<'_>, request: &ListTransactionsRequest) -> Result<Vec<TransactionState>, Refusal> {
    let started_before =
        (request.duration_filter >= 0).then(|| Timestamp(context.now().wall.get().saturating_sub(request.duration_filter)));
    let pattern = request.transactional_id_pattern.as_deref().unwrap_or_default();
    let filter = ListFilter::new(&request.state_filters, &request.producer_id_filters, started_before, pattern)
        .map_err(|error| Refusal::because(ErrorCode::InvalidRegularExpression, &error))?;
    let mut states = Vec::new();
    for shard in context.broker.coordinator.transaction_shards() {
        match shard.read(|machine| machine.list(&filter)).await {
            Ok(listed) => states.extend(listed.iter().filter(|listed| filter.matches_id(&listed.id)).map(to_wire)),
            // Its new coordinator lists it.
            Err(CoordinatorError::NotCoordinator) => {}
            Err(error @ (CoordinatorError::Loading | CoordinatorError::TooLarge | CoordinatorError::TooFewReplicas)) => {
                return Err(error.into());
            }
        }
    }
    Ok(states)
}

fn to_wire(listed: &Listed) -> TransactionState {
    TransactionState {
        transactional_id: listed.id.to_string(),
        producer_id: listed.producer.get(),
        transaction_state: listed.state.name().to_owned(),
        ..TransactionState::default()
    }
}

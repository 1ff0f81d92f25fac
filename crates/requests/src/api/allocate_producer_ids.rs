//! AllocateProducerIds (67): gives a broker a block of producer ids. Controller listeners only.
//!
//! Behaviour
//! - An unknown broker, or another epoch than the registered one: STALE_BROKER_EPOCH.
//! - A request with Milena's tagged field changes a cluster link or restores a topic instead (`cluster/extensions`).
//!
//! Source: KIP-730.

use milena_engine::types::BrokerId;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use milena_protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;

use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: AllocateProducerIdsRequest) -> AllocateProducerIdsResponse {
    if let Some(unknown_tagged_fields) = Box::pin(context.node.cluster.serve_extension(&request.unknown_tagged_fields)).await {
        return AllocateProducerIdsResponse { unknown_tagged_fields, ..AllocateProducerIdsResponse::default() };
    }
    let allocated = context.node.cluster.forward.allocate_locally(BrokerId(request.broker_id), request.broker_epoch).await;
    match allocated.map_err(Refusal::from).and_then(|block| Ok(block?)) {
        Ok(block) => AllocateProducerIdsResponse {
            producer_id_start: block.first.get(),
            producer_id_len: i32::try_from(block.size).unwrap_or(i32::MAX),
            ..AllocateProducerIdsResponse::default()
        },
        Err(refusal) => AllocateProducerIdsResponse { error_code: refusal.error.code(), ..AllocateProducerIdsResponse::default() },
    }
}

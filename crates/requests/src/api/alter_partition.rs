//! AlterPartition (56): a leader changes the ISR or the recovery state of its partitions. Controller listeners only.
//!
//! Behaviour
//! - A stale or unknown broker epoch fails the whole request with STALE_BROKER_EPOCH; otherwise each partition succeeds or fails alone.
//! - An accepted change always raises the partition epoch, even if the ISR stays the same.
//! - The translation is in `cluster/alter_partition`, and the checks in `engine/metadata/isr`.
//!
//! Versions
//! - 2: topic ids (KIP-841). 3: the broker epoch of each ISR member (KIP-903).
//!
//! Source: KIP-497, KIP-704, KIP-841, KIP-903; semantics rule 37.

use milena_control::cluster::ControllerRequest;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::alter_partition_request::AlterPartitionRequest;
use milena_protocol::messages::alter_partition_response::AlterPartitionResponse;

use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: AlterPartitionRequest) -> AlterPartitionResponse {
    let served = request.serve(&context.node.cluster.controller, context.version).await;
    served.unwrap_or_else(|error| AlterPartitionResponse { error_code: Refusal::from(error).error.code(), ..Default::default() })
}

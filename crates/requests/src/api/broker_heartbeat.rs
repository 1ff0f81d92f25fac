//! BrokerHeartbeat (63): renews a broker's session, and fences, unfences or shuts down the broker. Controller listeners only.
//!
//! Behaviour
//! - An unknown broker: BROKER_ID_NOT_REGISTERED. Another epoch than the registered one: STALE_BROKER_EPOCH.
//! - A broker is unfenced once it has applied its registration, or the entry that last fenced it.
//! - A controlled shutdown completes in one heartbeat: the response comes when the leaderships have moved.
//! - A tagged field carries the log positions of leaderless partitions (`cluster/positions`); a malformed one is INVALID_REQUEST.
//!   Others carry the replicas that are damaged or out of space, suspected leaders and the broker's load (`cluster/observations`).
//!
//! Versions
//! - 1: offline log directories (KIP-858). 2: cordoned log directories (KIP-1066).
//!
//! Source: KIP-631; semantics rules 39, 101.

use milena_control::cluster::{observations, positions};
use milena_engine::metadata::{BrokerStatus, DirectoryId, Heartbeat, WantedState};
use milena_engine::types::{BrokerId, Offset};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use milena_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;

use super::broker_registration::LISTED_MAX;
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
    match heartbeat(context, request).await {
        Ok(BrokerStatus { is_caught_up, is_fenced, should_shut_down }) => {
            BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..BrokerHeartbeatResponse::default() }
        }
        Err(refusal) => BrokerHeartbeatResponse { error_code: refusal.error.code(), ..BrokerHeartbeatResponse::default() },
    }
}

async fn heartbeat(context: &Context<'_>, request: BrokerHeartbeatRequest) -> Result<BrokerStatus, Refusal> {
    if request.offline_log_dirs.len().max(request.cordoned_log_dirs.as_ref().map_or(0, Vec::len)) > LISTED_MAX {
        return Err(Refusal::of(ErrorCode::InvalidRequest));
    }
    let wanted = match (request.want_shut_down, request.want_fence) {
        (true, _) => WantedState::ShutDown,
        (false, true) => WantedState::Fenced,
        (false, false) => WantedState::Serving,
    };
    let ask = Heartbeat {
        broker: BrokerId(request.broker_id),
        broker_epoch: request.broker_epoch,
        metadata_offset: Offset(request.current_metadata_offset),
        wanted,
        offline_directories: request.offline_log_dirs.iter().map(|id| DirectoryId(id.0)).collect(),
        cordoned_directories: request.cordoned_log_dirs.iter().flatten().map(|id| DirectoryId(id.0)).collect(),
        positions: positions::decode(&request.unknown_tagged_fields).ok_or(Refusal::of(ErrorCode::InvalidRequest))?,
    };
    Ok(context.node.cluster.forward.heartbeat(ask, observations::decode(&request.unknown_tagged_fields)).await??)
}

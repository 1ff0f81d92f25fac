//! WriteShareGroupState (85): a partition leader stores changes to share partitions.
//!
//! Behaviour
//! - The state of a record and the start offset only advance. The start offset also passes every finished record at its front.
//! - Another state epoch, or a state that no leader has read: FENCED_STATE_EPOCH. An older leader epoch: FENCED_LEADER_EPOCH.
//!
//! Versions
//! - 1: the number of finished records (KIP-1226), which is not needed because the coordinator counts them.

use milena_engine::from_state_batch;
use milena_engine::share::Operation;
use milena_engine::types::{LeaderEpoch, Offset};
use milena_protocol::ErrorCode;
use milena_protocol::messages::write_share_group_state_request::WriteShareGroupStateRequest;
use milena_protocol::messages::write_share_group_state_response::{PartitionResult, WriteShareGroupStateResponse, WriteStateResult};

use super::share_state::{serve, state_api};

state_api!(WriteShareGroupStateRequest => WriteShareGroupStateResponse { WriteStateResult }, |context, key, asked| {
    let changes = asked.state_batches.iter().map(|batch| from_state_batch!(batch)).collect::<Option<_>>().ok_or(ErrorCode::InvalidRequest)?;
    let (leader_epoch, start) = (LeaderEpoch(asked.leader_epoch), Offset(asked.start_offset));
    serve(context, key, Operation::Write { state_epoch: asked.state_epoch, leader_epoch, start, changes }).await?;
    Ok(PartitionResult::default())
});

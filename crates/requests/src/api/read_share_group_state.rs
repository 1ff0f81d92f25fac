//! ReadShareGroupState (84): a partition leader loads the state of share partitions, and fences earlier leaders.
//!
//! An older leader epoch: FENCED_LEADER_EPOCH. A share partition that is not initialized: INVALID_REQUEST. Finished records are reported as
//! acknowledged, also those that were archived.

use milena_coordinator::share_state::StateCall;
use milena_coordinator::share_state::remote::reused_from;
use milena_engine::share::Operation;
use milena_engine::to_state_batch;
use milena_engine::types::LeaderEpoch;
use milena_protocol::messages::read_share_group_state_request::ReadShareGroupStateRequest;
use milena_protocol::messages::read_share_group_state_response::{
    PartitionResult, ReadShareGroupStateResponse, ReadStateResult, StateBatch,
};

use super::share_state::{serve, state_api};

state_api!(ReadShareGroupStateRequest => ReadShareGroupStateResponse { ReadStateResult }, |context, key, asked| {
    let operation = Operation::Read { leader_epoch: LeaderEpoch(asked.leader_epoch) };
    let stored = serve(context, key, StateCall { operation, reused_from: reused_from(&asked) }).await?;
    let state_batches = stored.changes.into_iter().map(|change| to_state_batch!(StateBatch, change)).collect();
    Ok(PartitionResult { state_epoch: stored.state_epoch, start_offset: stored.start.get(), state_batches, ..Default::default() })
});

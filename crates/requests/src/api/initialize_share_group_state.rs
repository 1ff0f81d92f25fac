//! InitializeShareGroupState (83): the group coordinator creates or resets the state of share partitions.
//!
//! With start offset -1, or with the current state epoch, an existing state is kept. An older state epoch: FENCED_STATE_EPOCH.

use milena_engine::share::Operation;
use milena_engine::types::Offset;
use milena_protocol::messages::initialize_share_group_state_request::InitializeShareGroupStateRequest;
use milena_protocol::messages::initialize_share_group_state_response::{
    InitializeShareGroupStateResponse, InitializeStateResult, PartitionResult,
};

use super::share_state::{serve, state_api};

state_api!(InitializeShareGroupStateRequest => InitializeShareGroupStateResponse { InitializeStateResult }, |context, key, asked| {
    serve(context, key, Operation::Initialize { state_epoch: asked.state_epoch, start: Offset(asked.start_offset) }).await?;
    Ok(PartitionResult::default())
});

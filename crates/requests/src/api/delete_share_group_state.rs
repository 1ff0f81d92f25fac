//! DeleteShareGroupState (86): the group coordinator deletes the state of share partitions. It succeeds where there is none.

use milena_engine::share::Operation;
use milena_protocol::messages::delete_share_group_state_request::DeleteShareGroupStateRequest;
use milena_protocol::messages::delete_share_group_state_response::{DeleteShareGroupStateResponse, DeleteStateResult, PartitionResult};

use super::share_state::{serve, state_api};

state_api!(DeleteShareGroupStateRequest => DeleteShareGroupStateResponse { DeleteStateResult }, |context, key, asked| {
    serve(context, key, Operation::Delete).await?;
    Ok(PartitionResult::default())
});

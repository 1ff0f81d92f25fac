//! RemoveRaftVoter (81): removes a voter from the metadata quorum. If it is still running, it becomes an observer.
//!
//! Behaviour
//! - A broker listener forwards the request to the leader. Another controller answers NOT_LEADER_OR_FOLLOWER.
//! - No voter with that id and directory: VOTER_NOT_FOUND.
//! - The last voter, or one without which no majority would be reachable: INVALID_REQUEST.
//! - An id that `controller.quorum.voters` names: UNSUPPORTED_VERSION.
//! - A leader that removes itself hands over its leadership after the commit.
//!
//! Source: KIP-853.

use milena_protocol::ErrorCode;
use milena_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use milena_protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;

use super::quorum_leader::{Failure, check_voter, failure, forward, forwarding_mark};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
    remove(context, &request).await.unwrap_or_else(|(code, message)| RemoveRaftVoterResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..RemoveRaftVoterResponse::default()
    })
}

async fn remove(context: &Context<'_>, request: &RemoveRaftVoterRequest) -> Result<RemoveRaftVoterResponse, Failure> {
    let id = check_voter(context, request.cluster_id.as_deref(), request.voter_id)?;
    let is_not_leader = |response: &RemoveRaftVoterResponse| response.error_code == ErrorCode::NotLeaderOrFollower.code();
    let marked = RemoveRaftVoterRequest { unknown_tagged_fields: forwarding_mark(), ..request.clone() };
    if let Some(response) = forward(context, &marked, context.node.config.connections.request_timeout, is_not_leader).await? {
        return Ok(response);
    }
    let removed = context.node.cluster.controller.remove_voter(id, request.voter_directory_id.0).await;
    removed.map(|()| RemoveRaftVoterResponse { error_message: None, ..RemoveRaftVoterResponse::default() }).map_err(|error| failure(&error))
}

//! AddRaftVoter (80): makes a running controller a voter of the metadata quorum.
//!
//! Behaviour
//! - A broker listener forwards the request to the leader. Another controller answers NOT_LEADER_OR_FOLLOWER.
//! - The leader uses the listener that has the name of its own, checks that the node answers there, and waits up to the request's
//!   timeout for it to catch up. Otherwise: REQUEST_TIMED_OUT.
//! - An id that is a voter already, even with another directory: DUPLICATE_VOTER.
//! - An id that `controller.quorum.voters` does not name, if that option is set: UNSUPPORTED_VERSION.
//! - A leader whose options name no other controller: INVALID_REQUEST.
//!
//! Versions
//! - 1: the client may ask not to wait for the commit. The response waits for it anyway.
//!
//! Source: KIP-853.

use std::time::Duration;

use milena_control::controller::VoterEndpoint;
use milena_node::runtime::peer::Address;
use milena_protocol::ErrorCode;
use milena_protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use milena_protocol::messages::add_raft_voter_response::AddRaftVoterResponse;

use super::quorum_leader::{Failure, check_voter, failure, forward, forwarding_mark};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
    add(context, &request).await.unwrap_or_else(|(code, message)| AddRaftVoterResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..AddRaftVoterResponse::default()
    })
}

async fn add(context: &Context<'_>, request: &AddRaftVoterRequest) -> Result<AddRaftVoterResponse, Failure> {
    let id = check_voter(context, request.cluster_id.as_deref(), request.voter_id)?;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let is_not_leader = |response: &AddRaftVoterResponse| response.error_code == ErrorCode::NotLeaderOrFollower.code();
    let marked = AddRaftVoterRequest { unknown_tagged_fields: forwarding_mark(), ..request.clone() };
    if let Some(response) = forward(context, &marked, timeout, is_not_leader).await? {
        return Ok(response);
    }
    let invalid = |message: String| (ErrorCode::InvalidRequest, message);
    let own = context.node.config.controller_listener();
    let name = &own.ok_or_else(|| invalid("this node has no controller listener, so its quorum cannot grow".to_owned()))?.name;
    let listener = request.listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name));
    let listener = listener.ok_or_else(|| invalid(format!("the new voter needs a listener named {name}")))?;
    let endpoint = VoterEndpoint { listener: name.clone(), address: Address { host: listener.host.clone(), port: listener.port } };
    let added = context.node.cluster.controller.add_voter(id, request.voter_directory_id.0, endpoint, timeout).await;
    added.map(|()| AddRaftVoterResponse { error_message: None, ..AddRaftVoterResponse::default() }).map_err(|error| failure(&error))
}

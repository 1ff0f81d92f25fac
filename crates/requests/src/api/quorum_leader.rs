//! Sends a request about the quorum to its leader, and maps the errors of voter changes.

use std::time::Duration;

use milena_client::wire::Request;
use milena_control::controller::VoterError;
use milena_node::runtime::peer::PeerError;
use milena_protocol::extensions;
use milena_protocol::{ErrorCode, RawTaggedField};

use crate::api::access::{Operation, Resource};
use crate::api::context::{Context, ListenerKind};

const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Lets the leader's own timeout response arrive.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// An error code and its message.
pub(super) type Failure = (ErrorCode, String);

/// The leader's response; `None` if this node is to answer. A controller listener never forwards, so no request travels twice.
pub(super) async fn forward<R: Request>(
    context: &Context<'_>,
    request: &R,
    timeout: Duration,
    is_not_leader: fn(&R::Response) -> bool,
) -> Result<Option<R::Response>, Failure> {
    let node = context.node;
    let cluster = &context.node.cluster;
    let deadline = node.monotonic() + timeout;
    loop {
        let leader = cluster.controller.active().borrow().clone();
        if context.listener_kind() == ListenerKind::Controller || leader.as_ref().is_some_and(|leader| leader.node == cluster.node) {
            return Ok(None);
        }
        if let Some(mut peer) = leader.and_then(|leader| Some(cluster.controller.peer(Some(leader.node), leader.address?))) {
            match peer.call(request, context.version, (deadline - node.monotonic()) + RESPONSE_MARGIN).await {
                Ok(response) if !is_not_leader(&response) => return Ok(Some(response)),
                Ok(_) | Err(PeerError::Connect(_)) => {}
                Err(error) => return Err((ErrorCode::RequestTimedOut, format!("no response from the active controller: {error}"))),
            }
        }
        if node.monotonic() >= deadline {
            return Err((ErrorCode::RequestTimedOut, "the metadata quorum has no reachable leader".to_owned()));
        }
        node.os.clock.sleep(RETRY_PAUSE).await;
    }
}

/// The tagged fields of a voter change that a broker has recorded in the audit log, and passes on in its own name.
pub(super) fn forwarding_mark() -> Vec<RawTaggedField> {
    vec![extensions::FORWARDED.with(Vec::new())]
}

/// Whether `fields` have the [`forwarding_mark`], from a sender that may act as a broker.
pub(super) fn is_forwarded(context: &Context<'_>, fields: &[RawTaggedField]) -> bool {
    extensions::FORWARDED.find(fields).is_some()
        && context.listener_kind() == ListenerKind::Controller
        && context.allows_silently(Operation::ClusterAction, Resource::CLUSTER)
}

/// Checks the cluster id and the voter id of a voter change, and returns the latter.
pub(super) fn check_voter(context: &Context<'_>, cluster_id: Option<&str>, voter_id: i32) -> Result<u64, Failure> {
    let own = &context.node.cluster.id;
    if let Some(other) = cluster_id.filter(|id| id != own) {
        return Err((ErrorCode::InconsistentClusterId, format!("the request is for cluster {other}, but this is cluster {own}")));
    }
    u64::try_from(voter_id).map_err(|_| (ErrorCode::InvalidRequest, format!("the voter id {voter_id} is negative")))
}

pub(super) fn failure(error: &VoterError) -> Failure {
    let code = match error {
        VoterError::NotLeader => ErrorCode::NotLeaderOrFollower,
        VoterError::Static { .. } | VoterError::OldRelease { .. } => ErrorCode::UnsupportedVersion,
        VoterError::Duplicate { .. } => ErrorCode::DuplicateVoter,
        VoterError::NotFound { .. } => ErrorCode::VoterNotFound,
        VoterError::OtherNode { .. } | VoterError::NoMajority | VoterError::NoOwnAddress | VoterError::Standalone => {
            ErrorCode::InvalidRequest
        }
        VoterError::Unreachable { .. } | VoterError::Lagging { .. } | VoterError::Unknown => ErrorCode::RequestTimedOut,
    };
    (code, error.to_string())
}

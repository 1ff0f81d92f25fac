//! Stops a voter whose metadata directory is a copy of one that another process uses.
//!
//! Both processes have the same identity, so the quorum would count them as one voter that can vote twice. The process at the recorded
//! address keeps running. A copy that is frozen or cut off is not detected.

use std::time::Duration;

use milena_node::runtime::peer::Address;
use milena_protocol::Uuid;

use super::network::Link;
use super::quorum::{Quorum, QuorumStopped, stopped};
use super::report::VoterReport;
use super::rpc::{Request, Response};

/// Bounds the delay of a startup while the recorded address is unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Must run before the controller listener is open, so that any response comes from another process.
pub(super) async fn check_at_startup(quorum: &Quorum) -> Result<(), QuorumStopped> {
    let Some(mut link) = link_to_own_address(quorum) else { return Ok(()) };
    if has_own_identity(quorum, &mut link).await { Err(already_running(quorum, link.address())) } else { Ok(()) }
}

/// Runs before this voter requests a new address. The recorded one may be another name for this process.
pub(super) async fn check_before_move(quorum: &Quorum) -> Result<(), QuorumStopped> {
    let Some(mut link) = link_to_own_address(quorum) else { return Ok(()) };
    if !has_own_identity(quorum, &mut link).await {
        return Ok(());
    }
    let is_other_process = match link.call_quietly(&Request::Report, Duration::ZERO).await {
        Ok(Response::Report(json)) => {
            let incarnation = serde_json::from_slice::<VoterReport>(&json).ok().and_then(|report| report.node.incarnation);
            incarnation != Some(quorum.incarnation().to_string())
        }
        Ok(_) | Err(_) => false,
    };
    if is_other_process { Err(already_running(quorum, link.address())) } else { Ok(()) }
}

fn link_to_own_address(quorum: &Quorum) -> Option<Link> {
    let address = quorum.address_of(quorum.node()).filter(|_| quorum.is_voter() && !quorum.is_sole_member())?;
    Some(Link::new(&quorum.origin, address, None))
}

async fn has_own_identity(quorum: &Quorum, link: &mut Link) -> bool {
    let status = quorum.within(PROBE_TIMEOUT, link.status()).await.and_then(Result::ok);
    status.is_some_and(|status| (status.node, status.identity) == (quorum.node(), quorum.origin.identity))
}

fn already_running(quorum: &Quorum, address: &Address) -> QuorumStopped {
    let (node, directory) = (quorum.node(), Uuid(quorum.origin.identity.directory));
    stopped(format!(
        "node {node} with directory {directory} is already running at {address}, so one of the two disks is a clone of the other; to add \
         a node, format an empty directory with a new node.id; to move this one, stop the other process first"
    ))
}

//! The rules for the metadata quorum and its voters.

use crate::health::finding::Finding;
use crate::health::view::{ClusterView, Contact, NodeView};
use crate::health::wording::count;

/// Reports a lost majority or a missing leader.
pub(in crate::health) fn leadership(view: &ClusterView) -> Option<Finding> {
    let quorum = view.quorum.as_ref()?;
    if view.has_lost_majority() {
        let lost: Vec<String> =
            view.voters().filter(|(_, voter)| voter.contact.has_failed()).map(|(node, _)| node.id.to_string()).collect();
        let (voters, needed) = (view.voters().count(), view.majority());
        let message = format!(
            "no active controller: the quorum needs {needed} of {} and has {}; missing: {}",
            count(voters, "voter"),
            voters - lost.len(),
            lost.join(", ")
        );
        let remedy = "Start the missing voters. If their disks are lost, see `milena storage recover-quorum --help`.";
        return Some(Finding::problem("quorum_lost", message, remedy));
    }
    let remedy = "An election takes seconds. If this lasts, check the voters' logs and the network between their controller listeners.";
    quorum.leader.is_none().then(|| Finding::problem("no_controller", "no active controller responds", remedy))
}

/// Reports a voter that is down, replaced or behind.
pub(in crate::health) fn voter(view: &ClusterView, node: &NodeView) -> Option<Finding> {
    let (id, voter) = (node.id, node.voter.as_ref().filter(|voter| !voter.is_healthy())?);
    let at = if voter.address.is_empty() { String::new() } else { format!(" at {}", voter.address) };
    let replace = format!("`milena cluster replace-voter {id}`");
    let lagging = |message: String| {
        let remedy = format!("Wait for it to catch up. If it does not, check the log, disk and network of node {id}.");
        Finding::problem("voter_lagging", message, remedy)
    };
    let finding = match &voter.contact {
        Contact::Unreachable { reason } if view.is_leader_heard() && !voter.is_silent => Finding::problem(
            "voter_unreachable",
            format!("the quorum works, but a new connection to voter {id} fails{at}: {reason}"),
            format!(
                "Check the name servers and the firewalls between the nodes, and that node {id} is running. Restart no node until then."
            ),
        ),
        Contact::Unreachable { reason } => Finding::problem(
            "voter_down",
            format!("voter {id} is down or unreachable{at}: {reason}"),
            format!("Start node {id}. If its disk is lost, format a new one, start the node and run {replace}."),
        ),
        Contact::OtherNode { responder } => Finding::problem(
            "voter_down",
            format!("voter {id} is down or has moved: {responder} responds{at}"),
            format!("Start node {id}, and check its controller listener and controller.quorum.voters."),
        ),
        Contact::Replaced => Finding::problem(
            "voter_replaced",
            format!("node {id} has a new metadata directory, so it does not count as voter {id}"),
            format!("Run {replace}."),
        ),
        _ if voter.is_repairing => lagging(format!("voter {id} is repairing its metadata log")),
        _ if voter.is_silent => lagging(format!("voter {id} does not respond to the active controller")),
        _ => lagging(format!("voter {id} is {} entries behind the active controller", voter.lag.unwrap_or(0))),
    };
    Some(finding.about(id))
}

//! The rules for a broker's registration and reachability.

use crate::health::finding::Finding;
use crate::health::view::{ClusterView, Contact, NodeView};

/// Reports a broker that is fenced, down, or not at its advertised address.
pub(in crate::health) fn liveness(view: &ClusterView, node: &NodeView) -> Option<Finding> {
    let (id, broker) = (node.id, node.broker.as_ref()?);
    let address = &broker.address;
    let down = |detail: String| {
        let remedy = match node.rack().filter(|rack| super::racks::is_down(view, rack)) {
            Some(rack) => format!("Start broker {id} with the rest of rack {rack}."),
            None => format!("Start broker {id}, or check its log. If it is permanently lost, run `milena cluster decommission {id}`."),
        };
        Finding::problem("broker_down", format!("broker {id} is down{detail}"), remedy)
    };
    let misaddressed = |message: String| {
        let remedy =
            format!("If broker {id} is not starting or frozen, correct its advertised.listeners. `milena doctor` tests each step.");
        Finding::problem("broker_unreachable", message, remedy)
    };
    let voter = node.voter.as_ref().map(|voter| &voter.contact);
    let is_voter_down = matches!(voter, Some(Contact::Unreachable { .. } | Contact::OtherNode { .. }));
    // Without a controller, nothing fences a dead broker.
    let may_be_stale = view.active_controller().is_none() && voter != Some(&Contact::Reached);
    let is_heard = view.active_controller().is_some_and(|controller| controller != id)
        && node.voter.as_ref().is_some_and(|voter| !voter.is_silent && voter.lag.is_some());
    let finding = match &broker.contact {
        Contact::Reached if broker.is_fenced => Finding::problem(
            "broker_fenced",
            format!("broker {id} is down for clients: it is running, but fenced or shutting down"),
            format!("Check the log of broker {id} and its connection to the controllers."),
        ),
        _ if broker.is_fenced => down(String::new()),
        Contact::Unreachable { reason } if is_voter_down && is_heard && broker.has_timed_out => Finding::problem(
            "broker_unreachable",
            format!("broker {id} did not respond in time at {address}, although the controller still hears from it: {reason}"),
            format!("Check the network's latency to broker {id}, and the broker's load."),
        ),
        Contact::Unreachable { reason } if is_voter_down => down(format!(": {reason}")),
        Contact::Unreachable { reason } if may_be_stale => down(format!(" or unreachable at {address}: {reason}")),
        Contact::Unreachable { reason } => misaddressed(format!(
            "broker {id} is not fenced, but is unreachable at {address}, its address in advertised.listeners: {reason}"
        )),
        Contact::OtherNode { responder } => {
            misaddressed(format!("{responder} responds at {address}, which broker {id} has in advertised.listeners"))
        }
        _ => return None,
    };
    Some(finding.about(id))
}

pub(super) fn maintenance(node: &NodeView) -> Option<Finding> {
    let broker = node.broker.as_ref().filter(|broker| broker.in_maintenance || broker.leaves_isr)?;
    let id = node.id;
    if broker.leaves_isr {
        let message = format!("broker {id} is in maintenance and stays out of the ISRs that can spare it");
        return Some(Finding::warning("broker_in_maintenance", message, readmit(id)).about(id));
    }
    let remedy = "End the maintenance when the work is done; see `milena cluster maintenance --help`.";
    Some(Finding::warning("broker_in_maintenance", format!("broker {id} is in maintenance"), remedy).about(id))
}

/// The remedy for the copies that are missing because broker `id` is kept out of the ISRs.
pub(in crate::health) fn readmit(id: i32) -> String {
    format!("When broker {id} is repaired, let it rejoin the ISRs with `milena cluster maintenance disable {id}`.")
}

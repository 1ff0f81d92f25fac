//! The rules for names of running nodes that no longer resolve. The nodes go on with the last addresses, but lose those in a restart.

use crate::health::finding::Finding;
use crate::health::report::FailedLookup;
use crate::health::view::{ClusterView, NodeView};

const REMEDY: &str = "Repair the name servers or the DNS record before you restart a node.";

pub(super) fn findings(view: &ClusterView) -> Vec<Finding> {
    let finding = |node: &NodeView| {
        let failed = failed_lookups(view, node);
        let hosts = crate::health::wording::list(failed.iter().map(|lookup| lookup.host.clone()).collect())?;
        let message = format!("node {} cannot resolve {hosts}: {}", node.id, failed.first()?.reason);
        Some(Finding::warning("name_unresolved", message, REMEDY).about(node.id))
    };
    view.nodes.values().filter_map(finding).collect()
}

/// A node needs the names of the others to rejoin. They need its name, because a restart may change its address.
pub(in crate::health) fn restart_obstacle(view: &ClusterView, id: i32) -> Option<Finding> {
    let mut all = view.nodes.values().flat_map(|node| failed_lookups(view, node).into_iter().map(|lookup| (node.id, lookup)));
    let (from, lookup) = all.find(|(from, lookup)| *from == id || lookup.node == id)?;
    let message =
        format!("node {id} may not rejoin after a restart, because node {from} cannot resolve {}: {}", lookup.host, lookup.reason);
    Some(Finding::problem("cannot_rejoin", message, REMEDY).about(id))
}

/// The name of a node that is down is often absent.
fn failed_lookups<'a>(view: &ClusterView, node: &'a NodeView) -> Vec<&'a FailedLookup> {
    let lookups = node.report.iter().flat_map(|report| &report.failed_lookups);
    lookups.filter(|lookup| view.nodes.contains_key(&lookup.node) && !view.is_down(lookup.node)).collect()
}

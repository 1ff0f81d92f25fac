//! The rule for cluster links that need attention.

use crate::health::finding::Finding;
use crate::health::view::NodeView;

/// Warnings, because the brokers keep serving and must stay ready.
pub(super) fn findings(node: &NodeView) -> impl Iterator<Item = Finding> {
    node.report.iter().flat_map(|report| &report.cluster_links).map(|(name, cause)| {
        // The cause may quote names from another cluster.
        let message = format!("cluster link {name} needs attention: {}", cause.replace(char::is_control, "\u{fffd}"));
        Finding::warning("cluster_link_failing", message, format!("Run `milena link status {name}`."))
    })
}

//! The rules for logins and ACLs that cannot work.

use crate::health::finding::Finding;
use crate::health::report::AclsWithoutEffect;
use crate::health::view::{ClusterView, NodeView};
use crate::health::wording::count;

const REACH_PROVIDER: &str =
    "Start the identity provider, or make sasl.oauthbearer.jwks.endpoint.url reachable. The node tries again every few seconds.";

pub(super) fn findings(view: &ClusterView) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in view.nodes.values() {
        for (listener, reason) in node.report.iter().flat_map(|report| &report.missing_key_sets) {
            let message = format!("node {} admits no OAuth client on listener {listener}, because it lacks the keys: {reason}", node.id);
            findings.push(Finding::problem("key_set_missing", message, REACH_PROVIDER).about(node.id));
        }
    }
    findings.extend(brokers_without_groups(view));
    findings.extend(view.acls_without_effect.iter().map(without_effect));
    findings
}

/// A client's permissions would depend on the broker that it asks.
fn brokers_without_groups(view: &ClusterView) -> Option<Finding> {
    let brokers = || view.nodes.values().filter(|node| node.broker.is_some()).filter_map(|node| Some((node.id, node.report.as_ref()?)));
    let lacking: Vec<String> = brokers().filter(|(_, report)| !report.has_groups).map(|(id, _)| id.to_string()).collect();
    let message = format!("ACLs for groups have no effect on broker {}, which lacks milena.oauth.groups.claim.name", lacking.join(", "));
    let finding = Finding::warning("groups_claim_differs", message, "Set that option on every broker or on none, and restart them.");
    (!lacking.is_empty() && brokers().any(|(_, report)| report.has_groups)).then_some(finding)
}

fn without_effect(acls: &AclsWithoutEffect) -> Finding {
    let more = acls.count.saturating_sub(acls.examples.len());
    let rest = if more > 0 { format!(", and {more} more") } else { String::new() };
    let message = format!("{} without effect, because {}: {}{rest}", count(acls.count, "ACL"), acls.reason, acls.examples.join(", "));
    Finding::warning("acls_without_effect", message, &acls.remedy)
}

/// While one node cannot fetch the keys, a broker that has them would probably lose them in a restart.
pub(in crate::health) fn restart_obstacle(view: &ClusterView, node: &NodeView) -> Option<Finding> {
    let lacks_keys = |node: &NodeView| node.report.as_ref().is_some_and(|report| !report.missing_key_sets.is_empty());
    let other = view.nodes.values().find(|other| lacks_keys(other)).filter(|_| node.broker.is_some() && !lacks_keys(node))?;
    let message = format!("node {} cannot fetch the identity provider's keys, so node {} may lose its own in a restart", other.id, node.id);
    Some(Finding::problem("key_set_missing", message, REACH_PROVIDER).about(other.id))
}

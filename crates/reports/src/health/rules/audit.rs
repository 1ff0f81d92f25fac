//! Whether the audit log is complete and current.

use crate::health::finding::Finding;
use crate::health::view::{ClusterView, NodeView};

pub(super) fn findings(view: &ClusterView) -> Vec<Finding> {
    let reports = || view.nodes.values().filter_map(|node| node.report.as_ref());
    let mut findings = Vec::new();
    let silent: Vec<String> = view.nodes.values().filter(|node| has_auditing_off(node)).map(|node| node.id.to_string()).collect();
    if !silent.is_empty() && reports().any(|report| report.is_auditing) {
        let message = format!("the audit log lacks what clients do through node {}, where milena.audit.enable is false", silent.join(", "));
        let remedy = "Set it for all nodes with `milena configs --alter --entity-type brokers --entity-default --add-config \
                      milena.audit.enable=true`, and remove any node's own value.";
        findings.push(Finding::problem("audit_incomplete", message, remedy));
    }
    if let Some(events) = reports().filter_map(|report| report.stalled_audit_events).max() {
        let message = format!("{events} audit events are waiting in the metadata, because the topic __milena_audit takes no writes");
        let remedy = "Start the topic's brokers; it is created with offsets.topic.replication.factor replicas. The events are kept, \
                      but changes are refused once 32 MiB of them are waiting.";
        findings.push(Finding::problem("audit_stalled", message, remedy));
    }
    findings
}

fn has_auditing_off(node: &NodeView) -> bool {
    node.report.as_ref().is_some_and(|report| !report.is_auditing)
}

//! The rules for retention that waits, and for brokers whose defaults would delete different records.

use std::collections::BTreeMap;

use crate::health::finding::Finding;
use crate::health::report::RetentionWait;
use crate::health::view::{ClusterView, NodeView};
use crate::health::wording::count;

/// Warnings, because the broker keeps serving and must stay ready.
pub(super) fn waits(node: &NodeView) -> impl Iterator<Item = Finding> {
    node.report.iter().flat_map(|report| &report.retention_waits).map(|wait| waiting(node.id, wait))
}

fn waiting(id: i32, wait: &RetentionWait) -> Finding {
    let (cause, remedy) = match wait.reason.as_str() {
        "no_replica" => ("no other replica is available to confirm the deletion", "Start another replica of these partitions."),
        "options_differ" => (
            "the other replicas' options keep them",
            "Give all brokers the same retention defaults, and check that this broker reaches the controller.",
        ),
        "clocks_differ" => ("another broker's clock is over a minute behind its own", "Find out which clock is wrong, and correct it."),
        "records_differ" => ("another replica has newer records at the same offsets", "Run `milena cluster scrub`."),
        "replicas_behind" => ("no other replica has copied them yet", "Wait for the followers to catch up, or raise their throttle."),
        "paused" => (
            "their topic's retention is paused, as it is for a day after a restore",
            "Raise the topic's retention to keep the records, or delete its option milena.retention.paused.until.ms to let them expire now.",
        ),
        "future_timestamp" => (
            "a record of their oldest segment has a timestamp in the future",
            "Correct the producer's clock. Once you need no record before the named offset, delete them with `milena trim-prefix`.",
        ),
        other => (other, "The broker's log has the details."),
    };
    let more = if wait.count > wait.examples.len() { ", ..." } else { "" };
    let partitions = format!("{} ({}{more})", count(wait.count, "partition"), wait.examples.join(", "));
    let message = format!("broker {id} keeps records beyond their retention in {partitions}, because {cause}");
    Finding::warning("retention_waits", message, remedy).about(id)
}

/// One finding for each option whose default is not the same on all brokers that report it.
pub(super) fn differing_defaults(view: &ClusterView) -> Vec<Finding> {
    let mut brokers: BTreeMap<&str, BTreeMap<&str, Vec<String>>> = BTreeMap::new();
    for node in view.nodes.values() {
        for (name, value) in node.report.iter().flat_map(|report| &report.retention_defaults) {
            brokers.entry(name).or_default().entry(value).or_default().push(node.id.to_string());
        }
    }
    let mut findings = Vec::new();
    for (name, by_value) in brokers.iter().filter(|(_, by_value)| by_value.len() > 1) {
        let values: Vec<String> = by_value.iter().map(|(value, ids)| format!("{value} on broker {}", ids.join(", "))).collect();
        let message = format!("the brokers have different defaults for {name}: {}", values.join("; "));
        let remedy =
            "Correct the brokers' files, or store one value for all with `milena configs --alter --entity-type brokers --entity-default`.";
        findings.push(Finding::warning("defaults_differ", message, remedy));
    }
    findings
}

//! Turns a view into findings. Each submodule has the rules for one subject.

pub(super) mod access;
mod audit;
pub(super) mod brokers;
mod cluster_links;
mod delays;
pub(super) mod links;
pub(super) mod names;
mod options;
mod partitions;
pub(super) mod quorum;
mod racks;
pub(super) mod resources;
mod retention;

use self::links::Links;
use super::finding::{Finding, Health, Severity, Status};
use super::view::{BrokerView, ClusterView, Gap, NodeView};

/// The problems that make a cluster unavailable instead of degraded.
const OUTAGES: [&str; 7] = [
    "quorum_lost",
    "no_controller",
    "partitions_offline",
    "partitions_under_min_isr",
    "coordinators_unavailable",
    "coordinators_failed",
    "offsets_topic_impossible",
];

/// Applies every rule to `view`.
pub fn assess(view: &ClusterView) -> Health {
    Assessor::default().assess(view)
}

/// Assesses successive views that have the same topics and throttles. It visits the partitions again only when a broker has changed.
#[derive(Debug, Default)]
pub struct Assessor {
    premises: Option<Premises>,
    about_partitions: Vec<Finding>,
    about_racks: Vec<Finding>,
}

/// All that the rules for partitions read, apart from the topics and the throttles.
#[derive(Debug, PartialEq, Eq)]
struct Premises {
    has_broken_links: bool,
    nodes: Vec<NodePremises>,
}

#[derive(Debug, PartialEq, Eq)]
struct NodePremises {
    id: i32,
    broker: Option<BrokerView>,
    rack: Option<String>,
    offsets_replication_factor: Option<usize>,
}

impl Assessor {
    /// As [`assess`].
    pub fn assess(&mut self, view: &ClusterView) -> Health {
        let links = Links::of(view);
        let node = |node: &NodeView| NodePremises {
            id: node.id,
            broker: node.broker.clone(),
            rack: node.rack().map(str::to_owned),
            offsets_replication_factor: node.report.as_ref().and_then(|report| report.offsets_replication_factor),
        };
        let premises = Some(Premises { has_broken_links: !links.is_empty(), nodes: view.nodes.values().map(node).collect() });
        if self.premises != premises {
            self.premises = premises;
            self.about_partitions = partitions::findings(view, !links.is_empty()).collect();
            self.about_racks = racks::held_partitions(view);
        }
        combine(view, &links, self)
    }
}

fn combine(view: &ClusterView, links: &Links<'_>, known: &Assessor) -> Health {
    let mut findings: Vec<Finding> = links.findings(view).into_iter().chain(quorum::leadership(view)).collect();
    findings.extend(racks::down(view));
    for node in view.nodes.values() {
        findings.extend(brokers::liveness(view, node));
        findings.extend(quorum::voter(view, node));
        findings.extend(resources::findings(node));
        findings.extend(brokers::maintenance(node));
        findings.extend(retention::waits(node));
        findings.extend(cluster_links::findings(node));
    }
    findings.extend(delays::findings(view));
    findings.extend(audit::findings(view));
    findings.extend(access::findings(view));
    findings.extend(names::findings(view));
    findings.extend(super::registry::deleted_schemas(view));
    findings.extend(options::unknown(view));
    findings.extend(retention::differing_defaults(view));
    findings.extend_from_slice(&known.about_partitions);
    findings.extend(racks::held_quorum(view));
    findings.extend_from_slice(&known.about_racks);
    findings.extend(racks::advice(view));
    findings.extend(unknowns(view));
    findings.sort_by_key(|finding| finding.severity);
    let status = match findings.first().map(|finding| finding.severity) {
        Some(Severity::Problem) if findings.iter().any(|finding| OUTAGES.contains(&finding.code)) => Status::Unavailable,
        Some(Severity::Problem) => Status::Degraded,
        Some(Severity::Unknown) => Status::Unknown,
        Some(Severity::Warning) | None => Status::Healthy,
    };
    Health { status, findings }
}

/// One finding for each gap (H3).
pub(super) fn unknowns(view: &ClusterView) -> Vec<Finding> {
    const RETRY: &str = "Run `milena doctor` to check the connections, then try again.";
    const GRANT: &str = "Grant Describe on the cluster: `milena acls --add --allow-principal User:NAME --operation Describe --cluster`.";
    const GRANT_TOPICS: &str = "Run `milena acls --add --allow-principal User:NAME --operation Describe --topic '*'`, and remove denials.";
    let finding = |gap: &Gap| {
        let (code, remedy) = match gap {
            Gap { is_denied: true, hides_topics: true, .. } => (Finding::NOT_AUTHORIZED, GRANT_TOPICS),
            Gap { is_denied: true, .. } => (Finding::NOT_AUTHORIZED, GRANT),
            Gap { is_unsupported: true, .. } => (Finding::NOT_SUPPORTED, "This check needs Milena, or Kafka in KRaft mode."),
            _ => ("not_collected", RETRY),
        };
        Finding { node: gap.node, ..Finding::unknown(code, &gap.message, remedy) }
    };
    if view.gaps.is_empty() && (view.quorum.is_none() || view.topics.is_none()) {
        return vec![Finding::unknown("not_collected", "the state of the quorum or of the topics is unknown", RETRY)];
    }
    view.gaps.iter().map(finding).collect()
}

//! The rules for racks: whether one is down, whether the loss of one would stop the cluster, and whether an option that saves traffic has no effect.

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use crate::health::finding::Finding;
use crate::health::view::{BrokerView, ClusterView, Contact, NodeView, PartitionView};
use crate::health::wording::{count, partitions, summary};

/// One finding for each rack whose brokers are all down.
pub(super) fn down(view: &ClusterView) -> Vec<Finding> {
    let finding = |rack: &str| {
        let brokers = view.brokers().filter(|(node, _)| node.rack() == Some(rack));
        let brokers = summary("broker", brokers, |(node, _)| node.id.to_string())?;
        let remedy =
            "Check the rack's power and network, and start its brokers. Do not decommission them unless the rack is lost for good.";
        Some(Finding::problem("rack_down", format!("rack {rack} is down: none of its {brokers} is running and reachable"), remedy))
    };
    of_brokers(view).into_iter().filter(|rack| is_down(view, rack)).filter_map(finding).collect()
}

/// A rack of one broker is only that broker, and the only rack is the cluster.
pub(super) fn is_down(view: &ClusterView, rack: &str) -> bool {
    let inside = || view.brokers().filter(|(node, _)| node.rack() == Some(rack));
    let is_gone = |(node, broker): (&NodeView, &BrokerView)| !view.is_serving(node.id) && broker.contact != Contact::Reached;
    inside().all(is_gone) && (2..view.brokers().count()).contains(&inside().count())
}

fn of_brokers(view: &ClusterView) -> BTreeSet<&str> {
    view.brokers().filter_map(|(node, _)| node.rack()).collect_by_insert()
}

/// A cluster in one rack is not meant to survive its loss.
pub(super) fn held_quorum(view: &ClusterView) -> Vec<Finding> {
    let has_racks = of_brokers(view).len() > 1;
    let of_nodes: BTreeSet<&str> = view.nodes.values().filter_map(NodeView::rack).collect_by_insert();
    of_nodes.into_iter().filter(|_| has_racks).filter_map(|rack| holds_quorum(view, rack)).collect()
}

/// As [`held_quorum`], for the partitions.
pub(super) fn held_partitions(view: &ClusterView) -> Vec<Finding> {
    let racks = of_brokers(view);
    racks.iter().filter(|_| racks.len() > 1).filter_map(|rack| holds_partitions(view, rack, racks.len())).collect()
}

pub(super) fn advice(view: &ClusterView) -> Vec<Finding> {
    let of_brokers = of_brokers(view);
    let mut findings = unknown_leader_racks(view, &of_brokers);
    findings.extend(unknown_client_racks(view, &of_brokers));
    findings.extend(view.nodes.values().filter_map(store_route_failing));
    findings
}

fn store_route_failing(node: &NodeView) -> Option<Finding> {
    let problem = node.report.as_ref()?.store_route_problem.as_ref()?;
    let message = format!("replication through the object store fails on broker {}: {problem}", node.id);
    let remedy = "No record is at risk, but failed transfers cross zones directly, and objects that are not deleted stay billed. \
                  Remove the cause, or end the transfers with `milena configs --alter --topic NAME --delete-config milena.replication.route`.";
    Some(Finding::warning("store_route_failing", message, remedy))
}

fn holds_quorum(view: &ClusterView, rack: &str) -> Option<Finding> {
    let inside: Vec<String> = view.voters().filter(|(node, _)| node.rack() == Some(rack)).map(|(node, _)| node.id.to_string()).collect();
    let voters = view.voters().count();
    if inside.is_empty() || voters - inside.len() >= view.majority() {
        return None;
    }
    let message = format!(
        "the loss of rack {rack} would stop the metadata quorum, and so every failover: the rack has {} of {} ({})",
        inside.len(),
        count(voters, "voter"),
        inside.join(", ")
    );
    let remedy = "Run the voters in three racks, with fewer than half of them in each. Restart a voter's node in another rack, or \
                  change the voters as the manual's page \"The metadata quorum\" describes.";
    Some(Finding::warning("rack_holds_quorum", message, remedy))
}

/// A partition that the loss of one broker stops as well has a low replication factor, which is no matter of racks.
fn holds_partitions(view: &ClusterView, rack: &str, racks: usize) -> Option<Finding> {
    let is_stopped = |partition: &PartitionView| {
        let kept = || partition.replicas.iter().filter(|id| !partition.removing.contains(id));
        let outside = kept().filter(|id| view.nodes.get(id).and_then(NodeView::rack) != Some(rack)).count();
        let needed = partition.min_isr.max(1);
        outside < needed && kept().count() > needed
    };
    let stopped = partitions(view, |_, partition| is_stopped(partition))?;
    let message = format!("the loss of rack {rack} would leave {stopped} with fewer replicas than min.insync.replicas");
    let remedy = if racks > 2 {
        "Run `milena cluster rebalance`, which spreads the replicas over the racks."
    } else {
        "Add a broker in a third rack, and run `milena cluster rebalance`, which spreads the replicas over the racks."
    };
    Some(Finding::warning("rack_holds_partitions", message, remedy))
}

fn unknown_leader_racks(view: &ClusterView, known: &BTreeSet<&str>) -> Vec<Finding> {
    let topics = || view.topics.iter().flatten();
    let unknown: BTreeSet<&String> =
        topics().flat_map(|topic| &topic.leader_racks).filter(|rack| !known.contains(rack.as_str())).collect_by_insert();
    let warning = |rack: &String| {
        let naming = summary("topic", topics().filter(|topic| topic.leader_racks.contains(rack)), |topic| topic.name.clone())?;
        let message = format!("no broker is in rack {rack}, which milena.leader.racks names for {naming}");
        let remedy = "Compare the option with the brokers' broker.rack. Correct it with `milena configs --alter --topic NAME --add-config \
                      milena.leader.racks=RACK`, and run `milena cluster rebalance`.";
        Some(Finding::warning("leader_rack_unknown", message, remedy))
    };
    unknown.into_iter().filter_map(warning).collect()
}

fn unknown_client_racks(view: &ClusterView, known: &BTreeSet<&str>) -> Option<Finding> {
    let named = view.nodes.values().filter_map(|node| node.report.as_ref()).flat_map(|report| &report.client_racks);
    let unknown: BTreeSet<&String> = named.filter(|rack| !known.contains(rack.as_str())).collect_by_insert();
    let racks = summary("rack", unknown, String::clone)?;
    let message = format!("milena.client.racks names {racks} without a broker, so consumers there read from the leaders");
    let remedy = "Compare the option with the brokers' broker.rack. If the name is right, no change is needed.";
    Some(Finding::warning("client_rack_unknown", message, remedy))
}

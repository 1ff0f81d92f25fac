//! The checks before and after a restart: whether a node can stop, and whether it has rejoined.

use std::collections::BTreeSet;

use super::finding::Finding;
use super::rules::links::Links;
use super::rules::{access, brokers, names, quorum, resources, unknowns};
use super::view::{ClusterView, NodeView, PartitionView, TopicView};
use super::wording::{count, partitions};

const RESOLVE: &str = "Resolve the problems that `milena cluster status` reports, or wait for the other nodes to catch up.";

/// The reasons not to stop node `id`. Empty if the quorum and every partition stay writable without it, or if it is already down.
///
/// `allow_downtime` accepts the outage of a quorum or partition that is too small to spare any node, if its other members are healthy.
/// It also ignores partitions that have no replica on the node.
pub fn can_stop(view: &ClusterView, id: i32, allow_downtime: bool) -> Vec<Finding> {
    let mut obstacles = unknowns(view);
    let Some(node) = view.nodes.get(&id) else { return missing(obstacles, id) };
    if view.is_down(id) {
        return Vec::new();
    }
    match quorum::leadership(view) {
        Some(finding) => obstacles.push(finding),
        None => obstacles.extend(quorum_obstacle(view, node, allow_downtime)),
    }
    obstacles.extend(partition_obstacles(view, id, allow_downtime).into_iter().flatten());
    obstacles.extend(link_obstacles(view, id).into_iter().flatten());
    obstacles.extend(security_obstacle(node));
    obstacles.extend(names::restart_obstacle(view, id));
    obstacles.extend(access::restart_obstacle(view, node));
    obstacles.sort_by_key(|finding| finding.severity);
    obstacles
}

/// What node `id` still lacks after a restart. Empty if there is an active controller, the node is up and in all its ISRs, its voter
/// has caught up and its coordinators have loaded.
pub fn rejoin_obstacles(view: &ClusterView, id: i32) -> Vec<Finding> {
    let mut obstacles = unknowns(view);
    let Some(node) = view.nodes.get(&id) else { return missing(obstacles, id) };
    obstacles.retain(|finding| finding.node.is_none_or(|about| about == id));
    obstacles.extend([quorum::leadership(view), brokers::liveness(view, node), quorum::voter(view, node)].into_iter().flatten());
    let behind = partitions(view, |_, it| it.replicas.contains(&id) && !it.isr.contains(&id) && !it.adding.contains(&id));
    let catch_up =
        if view.leaving_isr().any(|leaving| leaving == id) { brokers::readmit(id) } else { "Wait for it to catch up.".to_owned() };
    obstacles
        .extend(behind.map(|found| {
            Finding::problem("replicas_out_of_sync", format!("broker {id} is not in the ISR of {found}"), catch_up).about(id)
        }));
    obstacles.extend(node.report.iter().flat_map(|report| resources::coordinators(id, report)));
    obstacles
}

/// The gaps may be why the view lacks the node.
fn missing(unknowns: Vec<Finding>, id: i32) -> Vec<Finding> {
    let message = format!("node {id} is neither a registered broker nor a voter");
    if unknowns.is_empty() { vec![Finding::problem("unknown_node", message, "`milena cluster status` lists the nodes.")] } else { unknowns }
}

/// The obstacle of [`can_stop`] that an operator accepts with an intended change of security files.
pub fn security_obstacle(node: &NodeView) -> Option<Finding> {
    let refused = node.report.as_ref()?.refused_reloads.iter().find(|reload| reload.prevents_rejoining)?;
    let message = format!(
        "with the new security files of listener {}, node {} may not start, or other nodes and clients may refuse it: {}",
        refused.listener, node.id, refused.reason
    );
    let remedy = "Correct the files. The node reloads them within seconds. If the change is intended, and the other nodes, the clients \
                  and the ACLs are ready for it, add --allow-security-change.";
    Some(Finding::problem("cannot_rejoin", message, remedy).about(node.id))
}

fn quorum_obstacle(view: &ClusterView, node: &NodeView, allow_downtime: bool) -> Option<Finding> {
    view.quorum.as_ref()?;
    // Without a report, only the leader vouches for the voter, and it notices a failure later than the probe of the broker.
    let is_doubtful = |other: &NodeView| other.report.is_none() && other.broker.as_ref().is_some_and(|broker| broker.contact.has_failed());
    let others = || view.voters().filter(|(other, _)| other.id != node.id);
    let healthy = others().filter(|(other, voter)| voter.is_healthy() && !is_doubtful(other)).count();
    let needed = view.majority();
    let message = format!("without node {}, the quorum has {} and needs {needed}", node.id, count(healthy, "healthy voter"));
    match healthy == others().count() {
        _ if healthy >= needed => None,
        true if allow_downtime => None,
        true => Some(Finding::problem("quorum_too_small", message, "Use three voters, or accept the outage with --allow-downtime.")),
        false => Some(Finding::problem("quorum_at_risk", message, RESOLVE)),
    }
}

/// The remaining nodes may be healthy only because node `id` connects them.
fn link_obstacles(view: &ClusterView, id: i32) -> [Option<Finding>; 2] {
    const REPAIR: &str = "Repair the broken links that `milena cluster status` names.";
    let links = Links::of(view);
    let is_split =
        |nodes: Vec<i32>, is_controller: bool, needed: usize| nodes.len() >= needed && links.largest_star(&nodes, is_controller) < needed;
    let voters = view.voters().filter(|(other, voter)| other.id != id && voter.is_healthy()).map(|(other, _)| other.id);
    let quorum = is_split(voters.collect(), true, view.majority())
        .then(|| Finding::problem("quorum_at_risk", format!("without node {id}, no majority of the voters can reach each other"), REPAIR));
    let split = partitions(view, |_, it| {
        it.replicas.contains(&id) && is_split(view.live_isr(it).filter(|other| *other != id).collect(), false, it.min_isr)
    });
    let message = |found: String| format!("without node {id}, too few in-sync replicas can reach each other for {found}");
    [quorum, split.map(|found| Finding::problem("partitions_at_risk", message(found), REPAIR))]
}

fn partition_obstacles(view: &ClusterView, id: i32, allow_downtime: bool) -> [Option<Finding>; 2] {
    let (mut damaged, mut full) = (BTreeSet::new(), BTreeSet::new());
    for (node, storage) in view.nodes.values().filter_map(|node| Some((node.id, node.report.as_ref()?.storage.as_ref()?))) {
        let replicas = storage.replicas.iter().filter(|replica| !replica.problems().is_empty());
        damaged.extend(replicas.map(|replica| (node, replica.topic.as_str(), replica.partition)));
        // The report does not say which replicas are in which directory.
        full.extend(storage.directories.iter().any(|directory| directory.is_full).then_some(node));
    }
    let remaining = |topic: &TopicView, partition: &PartitionView| {
        let counts =
            |other: &i32| *other != id && !full.contains(other) && !damaged.contains(&(*other, topic.name.as_str(), partition.index));
        view.live_isr(partition).filter(counts).count()
    };
    let fails = |topic: &TopicView, partition: &PartitionView| remaining(topic, partition) < partition.min_isr.max(1);
    let is_by_design = |topic: &TopicView, partition: &PartitionView| {
        partition.replicas.contains(&id) && remaining(topic, partition) + 1 == partition.replicas.len()
    };
    let matters = |partition: &PartitionView| !allow_downtime || partition.replicas.contains(&id);
    let at_risk = partitions(view, |topic, it| matters(it) && fails(topic, it) && !is_by_design(topic, it)).map(|found| {
        let remedy = view.leaving_isr().find(|leaving| *leaving != id).map_or_else(|| RESOLVE.to_owned(), brokers::readmit);
        Finding::problem("partitions_at_risk", format!("without node {id}, too few healthy replicas are in sync for {found}"), remedy)
    });
    let too_small = partitions(view, |topic, it| !allow_downtime && fails(topic, it) && is_by_design(topic, it)).map(|found| {
        let remedy = "Add replicas with `milena cluster rebalance --replication-factor 3`, or accept the outage with --allow-downtime.";
        Finding::problem(
            "partitions_too_small",
            format!("every replica, including that on node {id}, is needed for writes to {found}"),
            remedy,
        )
    });
    [at_risk, too_small]
}

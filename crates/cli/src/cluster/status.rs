//! `milena cluster status`: the quorum, the brokers and any problems.

use indicatif::HumanBytes;
use milena_admin::health::{self, BrokerView, ClusterView, Contact, DiskReport, Health, NodeState, NodeView, Severity, Status};
use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_tools::RegistryHealth;
use serde_json::{Value, json};

use super::findings::{self, Format, TIMEOUT};
use super::plan::Goal;
use super::snapshot::Snapshot;
use super::{Connection, count};

const PARTITIONS_NAMED: usize = 5;

/// Show the metadata quorum, the brokers and any problems.
///
/// Exits with code 1 if it finds a problem or cannot check something. Problems include a missing controller, a voter, broker or log
/// directory that is down, a full disk, a corrupt replica, an expired certificate, a partition that is offline or under-replicated, and a
/// schema registry that responds with an error.
#[derive(Debug, clap::Args)]
#[command(visible_aliases = ["info", "health"])]
pub(super) struct Arguments {
    /// The format of the result.
    #[arg(long, alias = "format", value_name = "FORMAT", value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let admin = arguments.connection.admin(TIMEOUT)?;
    let view = health::collect(&admin).await;
    let mut health = health::assess(&view);
    // A broker that is down would delay the search for registries, and is a problem already.
    let mut registries = Vec::new();
    if health.status == Status::Healthy {
        registries = milena_tools::registry_health(&admin, arguments.connection.registry_options()?).await;
    }
    health.add_registries(&registries);
    match (arguments.output, view.gaps.first()) {
        (Format::Json, _) => {
            let mut document = document(&view, &health);
            document["registries"] =
                registries.iter().map(|it| json!({"url": it.url, "ready": it.is_ready, "detail": it.detail})).collect();
            println!("{document:#}");
        }
        (Format::Text, Some(gap)) if view.cluster_id.is_empty() && view.nodes.is_empty() => anyhow::bail!("{}", gap.message),
        (Format::Text, _) => print(&admin, &view, &health, &registries).await,
    }
    if health.status == Status::Healthy { Ok(()) } else { Err(crate::Told.into()) }
}

async fn print(admin: &Admin, view: &ClusterView, health: &Health, registries: &[RegistryHealth]) {
    println!("Cluster {}", view.cluster_id);
    for line in quorum_line(view).into_iter().chain(controller_versions(view)) {
        println!("{line}");
    }
    if let Some((topics, partitions)) = totals(view) {
        println!("{}, {}", count(topics, "topic"), count(partitions, "partition"));
    }
    if let topics @ 1.. = view.held_topics.len() {
        let size = held_bytes(view).map_or_else(|| "an unknown size".to_owned(), |bytes| HumanBytes(bytes).to_string());
        println!("Held for undelete: {} with {size} on disk; see `milena topics deleted`", count(topics, "deleted topic"));
    }
    let directories = view.nodes.values().filter_map(|node| node.report.as_ref()?.storage.as_ref()).flat_map(|it| &it.directories);
    if let bytes @ 1.. = directories.map(|directory| directory.held_record_bytes).sum::<u64>() {
        println!("Held for recovery: {} of removed records on disk; see `milena topics deleted`", HumanBytes(bytes));
    }
    println!("\n{}", broker_table(view));
    // The others are among the findings.
    registries
        .iter()
        .filter(|registry| registry.is_ready == Some(true))
        .for_each(|registry| println!("Schema registry {}: {}", registry.url, registry.detail));
    let moving = view.partitions().filter(|(_, partition)| partition.is_reassigning());
    let moving: Vec<TopicPartition> = moving.map(|(topic, partition)| TopicPartition::new(topic.name.as_str(), partition.index)).collect();
    if !moving.is_empty() {
        println!("Being reassigned: {}", summary(moving.iter().collect()));
    } else if health.status == Status::Healthy {
        let snapshot = Snapshot::take(admin).await.and_then(|snapshot| snapshot.with_leader_racks(view));
        match snapshot.and_then(|snapshot| Ok(snapshot.plan(Goal::Balance { replication_factor: None })?)) {
            Ok(moves) if moves.is_empty() => {}
            Ok(moves) => println!("`milena cluster rebalance` would change {}.", count(moves.len(), "partition")),
            Err(error) => eprintln!("milena: warning: the balance was not checked: {error:#}"),
        }
    }
    let (warnings, others): (Vec<_>, Vec<_>) = health.findings.iter().partition(|finding| finding.severity == Severity::Warning);
    let warning_count = warnings.len();
    findings::print(others.into_iter().chain(warnings));
    match (health.status, warning_count) {
        (Status::Healthy, 0) => println!("No problems found."),
        (Status::Healthy, _) => println!("No problems found, but see the {} above.", count(warning_count, "warning")),
        _ => {}
    }
}

/// The numbers of topics and partitions.
fn totals(view: &ClusterView) -> Option<(usize, usize)> {
    view.topics.as_ref().map(|topics| (topics.len(), view.partitions().count()))
}

/// `None` if a broker has not reported.
fn held_bytes(view: &ClusterView) -> Option<u64> {
    let brokers = view.nodes.values().filter(|node| node.broker.is_some());
    brokers.map(|node| Some(node.report.as_ref()?.storage.as_ref()?.held_bytes.values().sum::<u64>())).sum()
}

fn document(view: &ClusterView, health: &Health) -> Value {
    let node = |node: &NodeView| {
        let mut document = json!({"id": node.id, "host": node.host, "state": node.state(), "incarnation": node.incarnation, "broker": node.broker, "voter": node.voter});
        document["version"] = json!(node.version());
        if node.broker.is_some() {
            let (replicas, leaders) = load(view, node.id).unzip();
            (document["broker"]["replicas"], document["broker"]["leaders"]) = (json!(replicas), json!(leaders));
            document["broker"]["size_bytes"] = json!(size(node));
        }
        document
    };
    json!({
        "status": health.status,
        "cluster_id": Some(&view.cluster_id).filter(|id| !id.is_empty()),
        "active_controller": view.active_controller(),
        "topics": totals(view).map(|(topics, _)| topics),
        "partitions": totals(view).map(|(_, partitions)| partitions),
        "held_topics": view.topics.as_ref().map(|_| view.held_topics.len()),
        "held_bytes": held_bytes(view),
        "nodes": view.nodes.values().map(node).collect::<Vec<_>>(),
        "findings": health.findings,
    })
}

fn quorum_line(view: &ClusterView) -> Option<String> {
    let voters = view.voters().map(|(node, voter)| match (&voter.contact, voter.lag) {
        (Contact::Replaced, _) => format!("{} (replaced)", node.id),
        (contact, _) if contact.has_failed() => format!("{} (down)", node.id),
        (_, Some(lag)) if lag > 0 => format!("{} ({lag} behind)", node.id),
        _ => node.id.to_string(),
    });
    let voters = voters.collect::<Vec<_>>().join(", ");
    match view.active_controller() {
        Some(leader) => Some(format!("Active controller {leader} in epoch {}; voters {voters}", view.quorum.as_ref()?.epoch)),
        None => (!voters.is_empty()).then(|| format!("No active controller; voters {voters}")),
    }
}

/// The numbers of replicas and leaders that the metadata assigns to broker `id`.
fn load(view: &ClusterView, id: i32) -> Option<(usize, usize)> {
    let replicas = view.partitions().filter(|(_, partition)| partition.replicas.contains(&id)).count();
    let leaders = view.partitions().filter(|(_, partition)| partition.leader == Some(id)).count();
    view.topics.as_ref().map(|_| (replicas, leaders))
}

/// The broker's online log directories.
fn log_directories(node: &NodeView) -> Vec<&DiskReport> {
    node.report.iter().flat_map(|report| &report.disks).filter(|disk| !disk.is_metadata_only && !disk.is_offline).collect()
}

fn size(node: &NodeView) -> Option<u64> {
    log_directories(node).into_iter().map(|disk| disk.log_bytes).reduce(u64::saturating_add)
}

fn version(node: &NodeView) -> Option<String> {
    node.version().map(str::to_owned)
}

/// The broker table has no row for a dedicated controller.
fn controller_versions(view: &ClusterView) -> Option<String> {
    let dedicated = view.voters().map(|(node, _)| node).filter(|node| node.broker.is_none());
    let entry = |node: &NodeView| format!("{} (version {})", node.id, version(node).unwrap_or_else(|| "unknown".to_owned()));
    let entries: Vec<String> = dedicated.map(entry).collect();
    (!entries.is_empty()).then(|| format!("Dedicated controllers: {}", entries.join(", ")))
}

fn broker_table(view: &ClusterView) -> String {
    let row = |(node, broker): (&NodeView, &BrokerView)| {
        let directories = log_directories(node);
        let state = match node.state() {
            NodeState::Up if broker.in_maintenance => "maintenance",
            NodeState::Up if !directories.is_empty() && directories.iter().all(|disk| disk.is_cordoned) => "cordoned",
            NodeState::Up => "up",
            NodeState::Fenced => "fenced",
            _ => "unreachable",
        };
        let (replicas, leaders) = load(view, node.id).map(|(replicas, leaders)| (replicas.to_string(), leaders.to_string())).unzip();
        let address = Some(broker.address.clone()).filter(|address| !address.is_empty());
        let size = size(node).map(|size| HumanBytes(size).to_string());
        [Some(node.id.to_string()), address, broker.rack.clone(), Some(state.to_owned()), replicas, leaders, size, version(node)]
            .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
            .into()
    };
    milena_tools::spaced_table("BROKER ADDRESS RACK STATE REPLICAS LEADERS SIZE VERSION", view.brokers().map(row))
}

/// The number of partitions and the first few names.
pub(super) fn summary(partitions: Vec<&TopicPartition>) -> String {
    let names: Vec<String> = partitions.iter().take(PARTITIONS_NAMED).map(ToString::to_string).collect();
    format!("{} ({}{})", count(partitions.len(), "partition"), names.join(", "), if partitions.len() > names.len() { ", ..." } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fenced_broker_is_shown_in_the_table_and_the_document() {
        let report = json!({
            "brokers": {"1": {}, "2": {"is_fenced": true}},
            "quorum": {"leader": 1, "epoch": 4},
            "voters": {"1": {"voter": {"contact": {"result": "reached"}}, "report": {"version": "0.5.0", "disks": [{"path": "/data"}]}}},
            "topics": [{"name": "t", "partitions": [{"leader": 1, "replicas": [2, 1], "isr": [1], "min_isr": 1}]}],
        });
        let mut view = ClusterView::default();
        view.merge(serde_json::from_str(&report.to_string()).unwrap());
        view.nodes.values_mut().flat_map(|node| &mut node.broker).for_each(|broker| broker.address = "host:9092".to_owned());
        let table = [
            "BROKER  ADDRESS    RACK  STATE   REPLICAS  LEADERS  SIZE  VERSION",
            "1       host:9092  -     up      1         1        0 B   0.5.0",
            "2       host:9092  -     fenced  1         0        -     -",
        ];
        assert_eq!(broker_table(&view).lines().collect::<Vec<_>>(), table);
        assert_eq!(quorum_line(&view).unwrap(), "Active controller 1 in epoch 4; voters 1");
        let document = document(&view, &health::assess(&view));
        assert_eq!((&document["status"], &document["nodes"][1]["state"]), (&json!("degraded"), &json!("fenced")));
        assert_eq!(document["findings"][0]["message"], "broker 2 is down");
        assert_eq!((&document["nodes"][0]["version"], controller_versions(&view)), (&json!("0.5.0"), None));
    }

    #[test]
    fn a_dedicated_controller_shows_its_version() {
        let voters = json!({"1": {"report": {"version": "0.5.0"}}, "3": {}});
        let mut view = ClusterView::default();
        view.merge(serde_json::from_str(&json!({"voters": voters}).to_string()).unwrap());
        let expected = "Dedicated controllers: 1 (version 0.5.0), 3 (version unknown)";
        assert_eq!(controller_versions(&view).unwrap(), expected);
    }
}

//! `milena cluster status`: the quorum, the brokers and whatever needs attention.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::HumanBytes;
use milena_admin::storage::{StorageError, StorageRequest};
use milena_client::TopicPartition;
use milena_client::admin::{QuorumDescription, Reassignment};

use super::plan::{BrokerState, Goal};
use super::snapshot::{Broker, Partition, Snapshot};
use super::{Connection, count, join, storage};

/// Short, because this command is used while parts of the cluster are down.
const TIMEOUT: Duration = Duration::from_secs(6);
const PARTITIONS_NAMED: usize = 5;

/// Show the metadata quorum, the brokers and any partitions that need attention.
///
/// Exits with code 1 if it finds a problem: no active controller, a broker or log directory that is down, a full disk, a damaged
/// replica, or a partition that is offline or under-replicated.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let admin = arguments.connection.admin(TIMEOUT)?;
    let (snapshot, quorum, moving) = tokio::join!(Snapshot::take(&admin), admin.describe_quorum(), admin.list_reassignments());
    let snapshot = snapshot?;
    let mut problems = Vec::new();
    println!("Cluster {}", snapshot.cluster_id);
    match &quorum {
        Ok(quorum) => println!("{}", quorum_line(quorum)),
        Err(error) => problems.push(format!("no active controller responds: {error}")),
    }
    let moving = moving.unwrap_or_else(|error| {
        problems.extend(quorum.is_ok().then(|| format!("cannot list reassignments: {error}")));
        BTreeMap::new()
    });
    problems.extend(find_problems(&snapshot, &moving));
    let topics: BTreeSet<&str> = snapshot.partitions.keys().map(TopicPartition::topic).collect();
    println!("{}, {}\n\n{}", count(topics.len(), "topic"), count(snapshot.partitions.len(), "partition"), broker_table(&snapshot));
    if !moving.is_empty() {
        println!("Being reassigned: {}", summary(moving.keys().collect()));
    } else if let Ok(moves) = snapshot.plan(Goal::Balance { replication_factor: None })
        && !moves.is_empty()
    {
        println!("`milena cluster rebalance` would change {}.", count(moves.len(), "partition"));
    }
    for (id, report) in storage::ask_all(&admin, &snapshot, &StorageRequest::Describe).await {
        match report {
            Ok(report) => {
                problems.extend(storage::problems(id, &report));
                storage::warnings(id, &report).iter().for_each(|warning| println!("Warning: {warning}"));
            }
            Err(StorageError::Unsupported) => println!("Warning: broker {id} does not report damaged replicas or full disks"),
            Err(error) => problems.push(format!("broker {id} gave no storage report: {error}")),
        }
    }
    if problems.is_empty() {
        println!("No problems found.");
        return Ok(());
    }
    problems.iter().for_each(|problem| println!("Problem: {problem}"));
    Err(crate::Told.into())
}

fn quorum_line(quorum: &QuorumDescription) -> String {
    let voters = quorum.voters.iter().map(|voter| match quorum.high_watermark - voter.log_end_offset.max(0) {
        lag if lag > 0 => format!("{} ({lag} behind)", voter.id),
        _ => voter.id.to_string(),
    });
    format!("Active controller {} in epoch {}; voters {}", quorum.leader, quorum.leader_epoch, voters.collect::<Vec<_>>().join(", "))
}

fn broker_table(snapshot: &Snapshot) -> String {
    let row = |(id, broker): (&i32, &Broker)| {
        let state = match broker.state() {
            BrokerState::Active => "up",
            BrokerState::Cordoned => "cordoned",
            BrokerState::Down if broker.fenced => "fenced",
            _ => "unreachable",
        };
        let partitions = || snapshot.partitions.values();
        [
            id.to_string(),
            broker.address.clone(),
            broker.rack.clone().unwrap_or("-".to_owned()),
            state.to_owned(),
            partitions().filter(|partition| partition.replicas.contains(id)).count().to_string(),
            partitions().filter(|partition| partition.leader == Some(*id)).count().to_string(),
            broker.storage.as_ref().map_or("-".to_owned(), |storage| HumanBytes(storage.sizes.values().sum()).to_string()),
        ]
    };
    let header = ["BROKER", "ADDRESS", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE"].map(str::to_owned);
    let rows: Vec<[String; 7]> = [header].into_iter().chain(snapshot.brokers.iter().map(row)).collect();
    let widths: [usize; 7] = std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; 7]| row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  ")).collect::<String>();
    rows.iter().map(|row| format!("{}\n", line(row).trim_end())).collect()
}

fn find_problems(snapshot: &Snapshot, moving: &BTreeMap<TopicPartition, Reassignment>) -> Vec<String> {
    let mut problems = Vec::new();
    for (id, broker) in &snapshot.brokers {
        match &broker.storage {
            None => problems.push(format!("broker {id} is down")),
            Some(storage) if storage.offline_directories.is_empty() => {}
            Some(storage) => problems.push(format!("broker {id} has offline log directories: {}", join(&storage.offline_directories))),
        }
    }
    let mut report = |description: &str, applies: &dyn Fn(&TopicPartition, &Partition) -> bool| {
        let found: Vec<_> = snapshot.partitions.iter().filter(|(name, partition)| applies(name, partition)).map(|(name, _)| name).collect();
        problems.extend((!found.is_empty()).then(|| format!("{description}: {}", summary(found))));
    };
    report("offline", &|_, partition| partition.leader.is_none());
    report("under-replicated", &|name, partition| {
        let is_being_added = |replica: &i32| moving.get(name).is_some_and(|reassignment| reassignment.adding.contains(replica));
        partition.leader.is_some() && partition.replicas.iter().any(|replica| !partition.isr.contains(replica) && !is_being_added(replica))
    });
    report("internal topics have no second replica; run `milena cluster rebalance`", &|_, partition| {
        partition.internal && partition.replicas.len() == 1 && snapshot.brokers.len() > 1
    });
    problems
}

/// The number of partitions and the first few names.
pub(super) fn summary(partitions: Vec<&TopicPartition>) -> String {
    let names: Vec<String> = partitions.iter().take(PARTITIONS_NAMED).map(ToString::to_string).collect();
    format!("{} ({}{})", count(partitions.len(), "partition"), names.join(", "), if partitions.len() > names.len() { ", ..." } else { "" })
}

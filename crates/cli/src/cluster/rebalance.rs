//! `milena cluster rebalance` and `milena cluster decommission`: plan moves, show them and run them.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use indicatif::HumanBytes;
use milena_admin::storage::{self, StorageError, StorageRequest};
use milena_client::admin::{Admin, ConfigChange, ConfigResource};
use milena_support::CollectByInsert;

use super::moves::{self, Limits};
use super::plan::{BrokerState, Goal, Move};
use super::snapshot::Snapshot;
use super::status::summary;
use super::{Connection, count, join};

/// Longer than a controller failover.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Keeps the lists of throttled replicas within the size limit of an option value.
const BATCH_SIZE_MAX: i64 = 500;

/// Spread bytes, replicas and leaders evenly over the brokers and racks, copying as little as possible.
///
/// Internal topics are raised to three replicas if there are enough brokers. Ctrl-C cancels the moves in progress and keeps the
/// finished ones; run the command again to continue.
#[derive(Debug, clap::Args)]
pub(super) struct RebalanceArguments {
    /// Raise every topic with fewer replicas to this number. No topic is lowered.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    #[command(flatten)]
    common: Common,
}

/// Move all replicas off a broker, and unregister it once it is stopped.
///
/// A running broker is cordoned first, so that it receives no new partitions. Stop it when it is empty, then run the command again.
#[derive(Debug, clap::Args)]
pub(super) struct DecommissionArguments {
    /// The broker's node.id.
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    /// Lower the replication factor of partitions for which too few brokers remain.
    #[arg(long)]
    allow_fewer_replicas: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Common {
    /// Print the moves and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Bytes per second that each broker may send and receive for the moves, such as 50MiB [default: unlimited]
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// Number of partitions that move at the same time.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=BATCH_SIZE_MAX))]
    batch_size: u16,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn rebalance(arguments: &RebalanceArguments) -> anyhow::Result<()> {
    let admin = arguments.common.connection.admin(TIMEOUT)?;
    let goal = Goal::Balance { replication_factor: arguments.replication_factor.map(usize::from) };
    let (snapshot, moves) = prepare(&admin, goal).await?;
    print_plan(&snapshot, &moves, &arguments.common);
    if arguments.common.dry_run {
        return Ok(());
    }
    moves::run(&admin, &snapshot, &moves, arguments.common.limits()).await?;
    moves::elect_preferred_leaders(&admin, &snapshot).await?;
    match snapshot.restrictions().as_slice() {
        [] => println!("The cluster is balanced."),
        restrictions => println!("The cluster is as balanced as these constraints allow: {}.", restrictions.join("; ")),
    }
    Ok(())
}

pub(super) async fn decommission(arguments: &DecommissionArguments) -> anyhow::Result<()> {
    let (admin, id) = (arguments.common.connection.announced_admin(TIMEOUT)?, arguments.id);
    let goal = Goal::Drain { broker: id, allow_fewer_replicas: arguments.allow_fewer_replicas };
    let (mut snapshot, mut moves) = prepare(&admin, goal).await?;
    let broker = snapshot.brokers.get(&id);
    ensure!(broker.is_some() || !moves.is_empty(), "broker {id} is not registered; the brokers are {}", join(snapshot.brokers.keys()));
    ensure!(snapshot.brokers.keys().any(|other| *other != id), "broker {id} is the only broker");
    print_plan(&snapshot, &moves, &arguments.common);
    note_held_topics(&admin, id).await;
    if arguments.common.dry_run {
        return Ok(());
    }
    if broker.is_some_and(|broker| broker.state() == BrokerState::Active) {
        let cordon = [ConfigChange::set("cordoned.log.dirs", "*")];
        admin.alter_configs(&ConfigResource::broker(id), &cordon).await.with_context(|| format!("cannot cordon broker {id}"))?;
        println!("Cordoned broker {id}. To undo that, delete its dynamic option cordoned.log.dirs.");
    }
    // A topic may have been created on the broker before the cordon took effect.
    loop {
        moves::run(&admin, &snapshot, &moves, arguments.common.limits()).await?;
        (snapshot, moves) = prepare(&admin, goal).await?;
        if moves.is_empty() {
            break;
        }
    }
    match snapshot.brokers.get(&id) {
        Some(broker) if broker.fenced => {
            admin.unregister_broker(id).await.with_context(|| format!("cannot unregister broker {id}"))?;
            println!("Unregistered broker {id}.");
        }
        Some(_) => {
            println!("Broker {id} has no replicas left. Stop it, then run this command again to unregister it.");
            warn_of_held_records(&admin, id).await;
        }
        None => println!("Broker {id} has no replicas left."),
    }
    if admin.describe_quorum().await.context("cannot describe the quorum")?.voters.iter().any(|voter| voter.id == id) {
        println!("Node {id} is still a voter. Replace or remove it in the metadata quorum, or the quorum tolerates one failure fewer.");
    }
    Ok(())
}

/// No plan moves a deleted topic. It goes to standard error, so that the plan is the same with and without held topics.
async fn note_held_topics(admin: &Admin, id: i32) {
    let held = milena_admin::health::poll(admin).await.held_topics;
    let topics = held.iter().filter(|topic| topic.partitions.iter().any(|partition| partition.replicas.contains(&id))).count();
    if topics > 0 {
        eprintln!(
            "Broker {id} also has replicas of {}. They are dropped when it is unregistered, and a topic without another copy is purged. \
             To keep one, undelete it first; see `milena topics deleted`.",
            count(topics, "deleted topic")
        );
    }
}

/// Removed records do not move with their replica.
async fn warn_of_held_records(admin: &Admin, id: i32) {
    let remedy = "If you need them, run `milena topics recover` before you stop it.";
    match storage::call(admin, id, &StorageRequest::Describe).await {
        Ok(report) => {
            if let bytes @ 1.. = report.directories.iter().map(|directory| directory.held_record_bytes).sum::<u64>() {
                println!("Warning: broker {id} holds {} of segments with removed records, which do not move. {remedy}", HumanBytes(bytes));
            }
        }
        Err(StorageError::Unsupported) => {}
        Err(error) => println!("Warning: it is unknown whether broker {id} holds removed records: {error}. {remedy}"),
    }
}

/// Plans the moves, and refuses those that could not finish.
async fn prepare(admin: &Admin, goal: Goal) -> anyhow::Result<(Snapshot, Vec<Move>)> {
    let moving = admin.list_reassignments().await.context("cannot list reassignments")?;
    if !moving.is_empty() {
        bail!(
            "a reassignment of {} is in progress: wait for it, or cancel it with `milena reassign --cancel`",
            summary(moving.keys().collect())
        );
    }
    let snapshot = Snapshot::take(admin).await?.with_restrictions(admin).await?;
    // Without racks, the option has no effect.
    let has_racks = snapshot.brokers.values().any(|broker| broker.rack.is_some());
    let snapshot = if has_racks { snapshot.with_leader_racks(&milena_admin::health::poll(admin).await)? } else { snapshot };
    let moves = snapshot.plan(goal)?;
    let offline: Vec<_> = moves.iter().map(moves::partition_of).filter(|name| snapshot.partitions[name].leader.is_none()).collect();
    ensure!(offline.is_empty(), "cannot move {} without a leader: start a broker that has the data", summary(offline.iter().collect()));
    Ok((snapshot, moves))
}

fn print_plan(snapshot: &Snapshot, moves: &[Move], common: &Common) {
    if common.dry_run {
        for change in moves {
            println!("{}: {} -> {}", moves::partition_of(change), join(&change.from), join(&change.to));
        }
        let reasons: BTreeSet<_> = moves.iter().map(|change| change.reason).collect_by_insert();
        for reason in reasons {
            let changes = moves.iter().filter(|change| change.reason == reason).count();
            println!("Moving {} {}.", count(changes, "partition"), reason.explanation());
        }
    }
    let copies = moves.iter().map(|change| change.added().count()).sum();
    let bytes = HumanBytes(moves.iter().map(|change| moves::bytes_to_copy(snapshot, change)).sum());
    match moves.len() {
        0 => println!("No replicas have to move."),
        changes => println!("Plan: change {}, copy {} ({bytes}).", count(changes, "partition"), count(copies, "replica")),
    }
}

impl Common {
    fn limits(&self) -> Limits {
        Limits { bytes_per_second: self.throttle, batch_size: self.batch_size.into() }
    }
}

fn parse_rate(text: &str) -> anyhow::Result<u64> {
    let size = text.trim_end_matches("/s");
    let rate = size.parse().ok().or_else(|| milena_admin::units::bytes(size));
    let rate = rate.context("expected bytes per second, such as 1000000, 10MB or 50MiB")?;
    // Catches a forgotten unit.
    ensure!(rate >= 1024, "the rate is in bytes per second and must be at least 1KiB");
    Ok(rate.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_units_and_bounds() {
        assert_eq!(["4096", "10MB", "1.5 MiB/s"].map(|text| parse_rate(text).unwrap()), [4096, 10_000_000, 3 << 19]);
        for text in ["", "0", "50", "-1MB", "fast", "18446744073709551615"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}

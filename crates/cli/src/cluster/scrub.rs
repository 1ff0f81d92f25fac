//! `milena cluster scrub`: verifies the stored records now, and waits for the repairs.

use std::time::Duration;

use anyhow::{Context, bail};
use indicatif::HumanBytes;
use milena_admin::storage::{RepairReport, ReplicaReport, StorageReport, StorageRequest, call, offsets};
use milena_client::admin::Admin;
use tokio::task::JoinSet;

use super::snapshot::Snapshot;
use super::{Connection, count, storage, store};

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);
/// How often the command polls for a replica that is copying its lost end, before it reports that as a problem.
const CATCH_UP_POLLS: u32 = 150;

/// Verify the checksum of every stored batch on every broker, compare the replicas, and repair them.
///
/// Also reads the uploaded copies of the records that are still on disk, which their leader replaces if they are damaged.
/// Waits until the brokers have finished. Exits with code 1 if corruption remains, or if a broker could not be scrubbed. This scrub is not
/// rate-limited, and continues on the brokers if the command is interrupted.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Verify only this topic, and not the metadata log.
    #[arg(short, long)]
    topic: Option<String>,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let admin = arguments.connection.admin(TIMEOUT)?;
    let (snapshot, topic) = (Snapshot::take(&admin).await?, arguments.topic.as_deref());
    let partitions = || snapshot.partitions.iter().filter(|(name, _)| topic.is_none_or(|topic| topic == name.topic()));
    if let Some(topic) = topic.filter(|_| partitions().next().is_none()) {
        bail!("topic {topic} does not exist");
    }
    let (mut scrubs, mut problems) = (JoinSet::new(), Vec::new());
    for (&id, broker) in &snapshot.brokers {
        if topic.is_some() && !partitions().any(|(_, partition)| partition.replicas.contains(&id)) {
            continue;
        }
        let Some(disks) = &broker.storage else {
            problems.push(format!("broker {id} is down and was not scrubbed"));
            continue;
        };
        problems.extend(disks.offline_directories.iter().map(|path| format!("{path} on broker {id} is offline and was not scrubbed")));
        let (admin, topic) = (admin.clone(), arguments.topic.clone());
        scrubs.spawn(async move { (id, scrub(&admin, id, topic).await) });
    }
    for (name, partition) in partitions() {
        let unregistered = partition.replicas.iter().filter(|id| !snapshot.brokers.contains_key(id));
        problems
            .extend(unregistered.map(|id| format!("the replica of {name} on broker {id} was not scrubbed: the broker is not registered")));
    }
    let mut results = scrubs.join_all().await;
    results.sort_by_key(|(id, _)| *id);
    for (id, result) in results {
        match result {
            Ok((before, after)) => problems.extend(print_result(id, &before, &after, topic)),
            Err(error) => problems.push(format!("broker {id} was not scrubbed: {error:#}")),
        }
    }
    match store::scrub(&admin, topic).await {
        Ok(found) => problems.extend(found),
        Err(error) => problems.push(format!("the uploaded copies of the brokers' records were not verified: {error:#}")),
    }
    let voters = if topic.is_none() { admin.describe_quorum().await.map(|quorum| quorum.voters) } else { Ok(Vec::new()) };
    let voters = voters.inspect_err(|error| problems.push(format!("the controllers are unknown: {error}"))).unwrap_or_default();
    for voter in voters.iter().filter(|voter| !snapshot.brokers.contains_key(&voter.id)) {
        println!("Controller {} was not scrubbed: it has no broker, and verifies its metadata log in the background.", voter.id);
    }
    if problems.is_empty() {
        println!("No damage remains.");
        return Ok(());
    }
    problems.iter().for_each(|problem| println!("Problem: {problem}"));
    Err(crate::Told.into())
}

/// Returns the broker's reports from before and after.
async fn scrub(admin: &Admin, id: i32, topic: Option<String>) -> anyhow::Result<(StorageReport, StorageReport)> {
    let before = call(admin, id, &StorageRequest::Describe).await?;
    let queued = call(admin, id, &StorageRequest::Scrub { topic: topic.clone() })
        .await
        .context("the request, which needs Alter on the cluster, was refused")?;
    let mut polls_left = CATCH_UP_POLLS;
    loop {
        milena_os::clock::Clock::Real.sleep(POLL).await;
        let report = call(admin, id, &StorageRequest::Describe).await?;
        if report.scrub.broker_epoch != before.scrub.broker_epoch {
            bail!("it has restarted");
        }
        let replicas = || report.replicas.iter().filter(|replica| topic.as_ref().is_none_or(|topic| *topic == replica.topic));
        if report.scrub.completed < queued.scrub.requested || replicas().any(|replica| replica.is_repairing) {
            continue;
        }
        polls_left -= 1;
        if polls_left == 0 || !replicas().any(|replica: &ReplicaReport| replica.short_of.is_some() || replica.is_outdated) {
            return Ok((before, report));
        }
    }
}

/// Returns the problems that remain.
fn print_result(id: i32, before: &StorageReport, after: &StorageReport, topic: Option<&str>) -> Vec<String> {
    let replicas = usize::try_from(after.scrub.replicas - before.scrub.replicas).unwrap_or(usize::MAX);
    println!("Broker {id}: verified {}, {}.", count(replicas, "replica"), HumanBytes(after.scrub.bytes - before.scrub.bytes));
    let known = before.repairs.last().map_or(0, |repair| repair.sequence);
    let is_new = |repair: &&RepairReport| repair.sequence > known && topic.is_none_or(|topic| topic == repair.topic);
    for repair in after.repairs.iter().filter(is_new) {
        let what = if repair.offsets.is_empty() { "its files".to_owned() } else { offsets(&repair.offsets) };
        println!("  {} {}-{}: {what}", if repair.is_skipped { "Skipped" } else { "Repaired" }, repair.topic, repair.partition);
    }
    if let uncompared @ 1.. = usize::try_from(after.scrub.uncompared - before.scrub.uncompared).unwrap_or(usize::MAX) {
        println!("  Not compared in full: {}, because other replicas are out of sync.", count(uncompared, "replica"));
    }
    let failures = usize::try_from(after.scrub.failures - before.scrub.failures).unwrap_or(usize::MAX);
    let unread = (failures > 0).then(|| format!("broker {id} could not verify {}; see its log", count(failures, "log")));
    storage::damage(id, after, topic).into_iter().chain(unread).collect()
}

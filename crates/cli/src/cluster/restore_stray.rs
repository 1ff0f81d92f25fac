//! `milena cluster restore-stray`: recreates a topic from its stray directories.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use indicatif::HumanBytes;
use milena_admin::storage::{StorageRequest, StrayReport, call};
use milena_client::admin::Admin;
use milena_os::entropy::Entropy;
use milena_support::CollectByInsert;

use super::snapshot::Snapshot;
use super::{Connection, count, join};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
const POLLS_MAX: u32 = 300;

/// Recreate a topic from the stray directories that hold its records, with the same offsets.
///
/// Each partition gets one replica: its most complete stray. The topic keeps all records until you set its options again. Without --execute
/// it only prints the plan.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The name that the topic had.
    #[arg(short, long)]
    topic: String,
    /// Choose among the strays of several topics with that name.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    topic_id: Option<String>,
    /// Give the topic another name, because its own is in use.
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// The number of partitions that the topic had [default: as many as the strays show]
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    partitions: Option<i32>,
    /// Create the topic.
    #[arg(long)]
    execute: bool,
}

/// The broker and stray of each partition that has one.
type Plan = BTreeMap<i32, (i32, StrayReport)>;

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (admin, name) = (arguments.connection.admin(TIMEOUT)?, arguments.name.as_ref().unwrap_or(&arguments.topic));
    let snapshot = Snapshot::take(&admin).await?;
    let mut strays = Vec::new();
    for (&id, broker) in &snapshot.brokers {
        let is_whole = broker.storage.as_ref().is_some_and(|storage| storage.offline_directories.is_empty());
        ensure!(
            is_whole,
            "broker {id} is down or has an offline directory, and may hold the most complete copy; start it, or unregister it"
        );
        strays.extend(list(&admin, id, &arguments.topic).await?.into_iter().map(|stray| (id, stray)));
    }
    let plan = choose(strays, arguments)?;
    ensure!(snapshot.partitions.keys().all(|partition| partition.topic() != name), "topic {name} exists; choose another name with --as");
    let (&last, &(fallback, _)) = plan.last_key_value().context("a plan has a partition")?;
    let partitions = arguments.partitions.unwrap_or(last.saturating_add(1));
    ensure!(partitions > last, "--partitions {partitions} is too low: there is a stray of partition {last}");
    for (partition, (broker, stray)) in &plan {
        println!("{name}-{partition}: {} from {} on broker {broker}", HumanBytes(stray.bytes), stray.path);
    }
    let empty: Vec<i32> = (0..partitions).filter(|partition| !plan.contains_key(partition)).collect();
    if !empty.is_empty() {
        println!("Warning: these partitions have no stray, and start empty: {}", join(&empty));
    }
    if !arguments.execute {
        println!("Nothing was changed. Add --execute to create the topic.");
        return Ok(());
    }
    let placed =
        (0..partitions).map(|partition| plan.get(&partition).map_or((fallback, -1), |(broker, stray)| (*broker, stray.last_epoch)));
    restore(&admin, &arguments.topic, name, &plan, placed.collect()).await?;
    println!("Restored {name} with {}, each with one replica and no retention.", count(plan.len() + empty.len(), "partition"));
    println!("Set its options with `milena configs --alter`, and add replicas with `milena reassign`.");
    println!(
        "Check its records with `milena cluster scrub --topic {name}`, and look for open transactions with `milena transactions find-hanging`."
    );
    Ok(())
}

async fn list(admin: &Admin, id: i32, topic: &str) -> anyhow::Result<Vec<StrayReport>> {
    let report = call(admin, id, &StorageRequest::DescribeStrays { topic: topic.to_owned() }).await;
    Ok(report.with_context(|| format!("broker {id} did not list its strays"))?.stray_logs)
}

/// The most complete stray of each partition.
fn choose(mut strays: Vec<(i32, StrayReport)>, arguments: &Arguments) -> anyhow::Result<Plan> {
    strays.retain(|(_, stray)| arguments.topic_id.as_ref().is_none_or(|id| *id == stray.topic_id));
    let ids: BTreeSet<&String> = strays.iter().map(|(_, stray)| &stray.topic_id).collect_by_insert();
    match ids.len() {
        0 => bail!("no broker has a stray directory with the whole log of a partition of {}", arguments.topic),
        1 => {}
        _ => bail!("the strays belong to several topics named {}; choose one with --topic-id: {}", arguments.topic, join(ids)),
    }
    // An epoch without records must not win over a longer log, so the epoch only breaks ties.
    strays.sort_by_key(|(_, stray)| (stray.end, stray.bytes, stray.last_epoch));
    Ok(strays.into_iter().map(|(broker, stray)| (stray.partition, (broker, stray))).collect_by_insert())
}

async fn restore(admin: &Admin, old_name: &str, name: &str, plan: &Plan, partitions: Vec<(i32, i32)>) -> anyhow::Result<()> {
    let topic_id = Entropy::Real.uuid();
    let send = async |broker: i32, request| match call(admin, broker, &request).await?.refusal {
        Some(refusal) => bail!("{refusal}"),
        None => anyhow::Ok(()),
    };
    for (&partition, (broker, stray)) in plan {
        let request = StorageRequest::StageStray { path: stray.path.clone(), topic_id, partition };
        send(*broker, request).await.with_context(|| format!("broker {broker} cannot restore {}", stray.path))?;
    }
    let broker = partitions.first().context("a plan has a partition")?.0;
    let request = StorageRequest::RestoreTopic { topic: name.to_owned(), topic_id, partitions };
    send(broker, request).await.with_context(|| format!("cannot create {name}"))?;
    let mut polls_left = POLLS_MAX;
    for (partition, (broker, stray)) in plan {
        while list(admin, *broker, old_name).await?.iter().any(|left| left.path == stray.path) {
            ensure!(
                polls_left > 0,
                "{name}-{partition} is empty, and {} on broker {broker} is still a stray; see that broker's log",
                stray.path
            );
            polls_left -= 1;
            milena_os::clock::Clock::Real.sleep(POLL).await;
        }
    }
    Ok(())
}

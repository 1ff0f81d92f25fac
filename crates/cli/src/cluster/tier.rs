//! `milena cluster tier`: what the disks and the object store hold of each topic, and what a restore would return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use indicatif::HumanBytes;
use milena_admin::storage::verify::{self, Depth};
use milena_admin::storage::{RestoreOptions, StorageRequest, TierPartition, call, restore};
use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_support::CollectByInsert;

use super::snapshot::Snapshot;
use super::{Connection, count, store};

const TIMEOUT: Duration = Duration::from_secs(30);
const REHEARSAL: &str = "This cluster is a rehearsal: it reads the store, and uploads and deletes nothing.";
const UNSTAMPED: &str = "The store cannot tell this cluster from another one with its ID. Run \
                         `milena cluster tier claim --execute`.";
const UNFINISHED: &str = "the restore is unfinished, so the metadata is not backed up; run the same `milena cluster restore` again";

/// Show what the disks and the object store hold of each tiered or backed-up topic.
///
/// Sizes are those of one replica. Exits with 1 if a broker has a problem with the store, or a partition has no leader that responds.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    connection: Connection,
    /// Show the partitions of this topic, with their offsets.
    #[arg(short, long)]
    topic: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Verify(VerifyArguments),
    Claim(ClaimArguments),
    Upload(UploadArguments),
}

/// Upload every committed record now, and wait until a restore would return it. Use it before a planned move.
#[derive(Debug, clap::Args)]
struct UploadArguments {
    #[command(flatten)]
    connection: Connection,
}

/// Report what a restore would return now, how recent it is, and every object that is missing or corrupt. Changes nothing.
///
/// Exits with 1 if a restore would be incomplete, and with 3 if something could not be checked.
#[derive(Debug, clap::Args)]
struct VerifyArguments {
    #[command(flatten)]
    connection: Connection,
    /// Verify only this topic.
    #[arg(short, long)]
    topic: Option<String>,
    /// Download every record and check its checksum. Otherwise only the names and sizes of the objects are compared.
    #[arg(long)]
    deep: bool,
    /// Verify this backup of the metadata instead of the latest.
    #[arg(long, value_name = "NUMBER")]
    backup: Option<u64>,
}

/// Make this cluster the owner of the store's prefix, without restoring anything.
///
/// Use it when `milena cluster tier` advises it, after moving to another store, or to take the prefix back from a restored cluster.
/// The former owner can no longer upload or delete. Where its records differ from this cluster's, their objects are kept for seven days.
#[derive(Debug, clap::Args)]
struct ClaimArguments {
    #[command(flatten)]
    connection: Connection,
    /// Take the prefix although its owner is running.
    #[arg(long)]
    fence_live_owner: bool,
    /// Claim the prefix. Without this flag, nothing is changed.
    #[arg(long)]
    execute: bool,
}

/// The leaders' reports.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) partitions: BTreeMap<TopicPartition, TierPartition>,
    /// The partitions that no broker has reported.
    pub(super) missing: BTreeSet<TopicPartition>,
    pub(super) problems: Vec<String>,
    notes: BTreeSet<&'static str>,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.command {
        None => show(arguments).await,
        Some(Command::Verify(arguments)) => run_verify(arguments).await,
        Some(Command::Claim(arguments)) => run_claim(arguments).await,
        Some(Command::Upload(arguments)) => run_upload(arguments).await,
    }
}

async fn run_upload(arguments: &UploadArguments) -> anyhow::Result<()> {
    let admin = arguments.connection.admin(store::TIMEOUT)?;
    let brokers = store::Remote::new(&admin);
    let point = restore::upload(&brokers).await.map_err(anyhow::Error::msg)?;
    let backup = verify::describe(&brokers, &RestoreOptions::default()).await.map_err(anyhow::Error::msg)?;
    println!("The store has the tiered and compacted topics up to {}.", store::describe_time(point, backup.now_ms));
    for topic in backup.topics.iter().filter(|topic| !topic.has_records) {
        println!("  {} is neither tiered nor compacted, so it is restored EMPTY", topic.name);
    }
    Ok(())
}

async fn run_verify(arguments: &VerifyArguments) -> anyhow::Result<()> {
    let (admin, mut options) = (arguments.connection.admin(store::TIMEOUT)?, RestoreOptions::default());
    (options.topic, options.backup) = (arguments.topic.clone(), arguments.backup);
    let (brokers, depth) = (store::Remote::new(&admin), if arguments.deep { Depth::All } else { Depth::None });
    let backup = verify::describe(&brokers, &options).await.map_err(anyhow::Error::msg)?;
    let mut verification = verify::verify(&brokers, backup, depth).await.map_err(anyhow::Error::msg)?;
    // The store can be intact although this cluster no longer gets its records there.
    match Survey::take(&admin).await {
        Ok(survey) if verification.backup.is_owner || verification.backup.is_restored => {
            verification.findings.problems.extend(survey.problems)
        }
        Ok(survey) => verification.findings.warnings.extend(survey.problems),
        Err(error) => verification.findings.unchecked.push(format!("the brokers' own problems with the store: {error:#}")),
    }
    if verification.recovery_point().is_none() && verification.findings.problems.is_empty() {
        verification.findings.unchecked.push("the recovery point, which is known once every leader has caught up and reported".to_owned());
    }
    store::print_contents(&verification);
    store::conclude(&verification.findings, "A restore")?;
    match arguments.deep {
        true => println!("Every stored record was read, and is intact."),
        false => println!("Every object is present and has the right size. --deep also reads the records."),
    }
    Ok(())
}

async fn run_claim(arguments: &ClaimArguments) -> anyhow::Result<()> {
    let admin = arguments.connection.announced_admin(store::TIMEOUT)?;
    let brokers = store::Remote::new(&admin);
    if !arguments.execute {
        match verify::describe(&brokers, &RestoreOptions::default()).await {
            Ok(backup) => store::print_owner(&backup),
            Err(reason) => println!("No backup shows who uses the prefix: {reason}."),
        }
        println!("Nothing was changed. Add --execute to claim the prefix.");
        return Ok(());
    }
    restore::claim(&brokers, arguments.fence_live_owner).await.map_err(anyhow::Error::msg)?;
    println!("This cluster owns the store's prefix. `milena cluster tier verify` shows whether the store has all of its records.");
    Ok(())
}

async fn show(arguments: &Arguments) -> anyhow::Result<()> {
    let survey = Survey::take(&arguments.connection.admin(TIMEOUT)?).await?;
    match &arguments.topic {
        Some(topic) => {
            let partitions: Vec<_> = survey.partitions.values().filter(|partition| partition.topic == *topic).collect();
            ensure!(!partitions.is_empty() || survey.missing.iter().any(|it| it.topic() == topic), "topic {topic:?} does not exist");
            print_partitions(partitions);
        }
        None => print_topics(&survey),
    }
    survey.notes.iter().for_each(|note| println!("{note}"));
    survey.problems.iter().for_each(|problem| println!("Problem: {problem}"));
    if let Some(first) = survey.missing.first() {
        anyhow::bail!("no leader reported on {}, such as {first}", count(survey.missing.len(), "partition"));
    }
    ensure!(survey.problems.is_empty(), "the brokers have problems with the object store");
    Ok(())
}

impl Survey {
    pub(super) async fn take(admin: &Admin) -> anyhow::Result<Self> {
        let (snapshot, mut survey) = (Snapshot::take(admin).await?, Self::default());
        for (&id, _) in snapshot.brokers.iter().filter(|(_, broker)| !broker.fenced) {
            let report = call(admin, id, &StorageRequest::DescribeTier).await.with_context(|| format!("broker {id}"))?.tier;
            let report = report.with_context(|| format!("broker {id} has no object store; set remote.log.storage.system.enable=true"))?;
            survey.notes.extend(
                [(report.is_rehearsal, REHEARSAL), (report.lacks_owner_epochs, UNSTAMPED)]
                    .into_iter()
                    .filter_map(|(applies, note)| applies.then_some(note)),
            );
            survey
                .problems
                .extend((report.is_restore_unfinished && !survey.problems.contains(&UNFINISHED.to_owned())).then(|| UNFINISHED.to_owned()));
            let unnamed = report.problem_count.saturating_sub(report.problems.len() as u64);
            survey.problems.extend(report.problems.iter().map(|problem| format!("broker {id}: {problem}")));
            survey.problems.extend((unnamed > 0).then(|| format!("broker {id} has {unnamed} more")));
            let keyed = report.partitions.into_iter().map(|it| (TopicPartition::new(it.topic.as_str(), it.partition), it));
            survey.partitions.extend(keyed.filter(|(key, _)| snapshot.partitions.get(key).is_some_and(|it| it.leader == Some(id))));
        }
        survey.missing = snapshot.partitions.into_keys().filter(|key| !survey.partitions.contains_key(key)).collect_by_insert();
        Ok(survey)
    }
}

fn use_of(partition: &TierPartition) -> &'static str {
    match partition {
        TierPartition { is_restoring: true, .. } => "restoring",
        TierPartition { is_tiered: true, .. } => "tiered",
        TierPartition { is_backed_up: true, .. } => "backup",
        _ if partition.log_start < partition.local_start => "read-only",
        _ => "local",
    }
}

/// The bytes on disk and in the store, the offsets that are not uploaded, and the delay.
fn totals(partitions: &[&TierPartition]) -> [String; 4] {
    let stored: Option<u64> = partitions.iter().map(|it| it.stored_bytes.or((use_of(it) == "local").then_some(0))).sum();
    let pending: i64 =
        partitions.iter().map(|it| it.log_end - it.stored_end.unwrap_or(0).clamp(it.local_start, it.log_end.max(it.local_start))).sum();
    let delay = partitions.iter().map(|it| it.upload_delay_ms).max().unwrap_or(0) / 1000;
    [
        HumanBytes(partitions.iter().map(|it| it.local_bytes).sum()).to_string(),
        stored.map_or("unknown".to_owned(), |bytes| HumanBytes(bytes).to_string()),
        pending.to_string(),
        if stored.is_none() && delay == 0 { "unknown".to_owned() } else { format!("{delay} s") },
    ]
}

fn print_topics(survey: &Survey) {
    let mut topics: BTreeMap<&str, Vec<&TierPartition>> = BTreeMap::new();
    survey.partitions.values().for_each(|partition| topics.entry(&partition.topic).or_default().push(partition));
    topics.retain(|_, partitions| partitions.iter().any(|partition| use_of(partition) != "local"));
    if topics.is_empty() {
        if survey.problems.is_empty() && survey.missing.is_empty() {
            println!("No topic is tiered. Set remote.storage.enable=true on one.");
        }
        return;
    }
    let row = |(topic, partitions): (&str, Vec<&TierPartition>)| {
        let shown = partitions.iter().max_by_key(|it| (it.is_restoring, use_of(it) != "local")).map_or("", |it| use_of(it));
        [topic.to_owned(), shown.to_owned()].into_iter().chain(totals(&partitions)).collect()
    };
    print_table("TOPIC USE ON-DISK IN-STORE NOT-UPLOADED DELAY", topics.into_iter().map(row));
}

pub(super) fn print_partitions(partitions: Vec<&TierPartition>) {
    let row = |it: &TierPartition| {
        let offsets = [Some(it.log_start), Some(it.local_start), it.stored_end, Some(it.log_end)];
        let offsets = offsets.map(|offset| offset.map_or("-".to_owned(), |offset| offset.to_string()));
        [format!("{}-{}", it.topic, it.partition), use_of(it).to_owned()].into_iter().chain(offsets).chain(totals(&[it])).collect()
    };
    print_table("PARTITION USE START LOCAL-START STORED-END END ON-DISK IN-STORE NOT-UPLOADED DELAY", partitions.into_iter().map(row));
}

pub(super) fn print_table(headings: &str, rows: impl Iterator<Item = Vec<String>>) {
    print!("{}", milena_tools::spaced_table(headings, rows));
}

//! What the commands about the object store share: the brokers as `milena_admin::storage` sees them, and the printed results.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use chrono::{DateTime, SecondsFormat};
use indicatif::HumanBytes;
use milena_admin::storage::verify::CallError;
use milena_admin::storage::verify::{self, Brokers, Findings, Verification};
use milena_admin::storage::{BackupReport, BackupTopic, OwnerState, StorageReport, StorageRequest, TierPartition, call};
use milena_client::admin::Admin;
use milena_os::clock::Clock;

use super::count;
use super::tier::print_table;

/// For one request, which may wait for several requests to the store.
pub(super) const TIMEOUT: Duration = Duration::from_secs(240);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How often the scrub looks whether a leader has replaced damaged objects.
const REPAIR_POLLS: u32 = 20;
const REPAIR_POLL: Duration = Duration::from_secs(2);

/// The brokers of the cluster that `admin` connects to.
pub(super) struct Remote<'a> {
    admin: &'a Admin,
    shown_at: Cell<Duration>,
}

impl<'a> Remote<'a> {
    pub(super) fn new(admin: &'a Admin) -> Self {
        Self { admin, shown_at: Cell::new(Clock::Real.monotonic()) }
    }
}

impl Brokers for Remote<'_> {
    async fn live(&self) -> Result<Vec<i32>, String> {
        Ok(self.admin.describe_cluster().await.map_err(|error| error.to_string())?.nodes.iter().map(|node| node.id).collect())
    }

    async fn call(&self, broker: i32, request: &StorageRequest) -> Result<StorageReport, CallError> {
        call(self.admin, broker, request).await.map_err(CallError::from)
    }

    async fn sleep(&self, duration: Duration) {
        Clock::Real.sleep(duration).await;
    }

    fn show_progress(&self, text: &str) {
        if Clock::Real.monotonic() >= self.shown_at.get() + PROGRESS_INTERVAL {
            self.shown_at.set(Clock::Real.monotonic());
            eprintln!("{text}");
        }
    }
}

/// Such as "2026-01-02T03:04:05Z (7 min ago)".
pub(super) fn describe_time(time_ms: i64, now_ms: i64) -> String {
    let date =
        DateTime::from_timestamp_millis(time_ms).map_or_else(|| time_ms.to_string(), |it| it.to_rfc3339_opts(SecondsFormat::Secs, true));
    format!("{date} ({} ago)", age(time_ms, now_ms))
}

fn age(time_ms: i64, now_ms: i64) -> String {
    milena_tools::age(now_ms.saturating_sub(time_ms) as f64 / 1000.0)
}

pub(super) fn print_owner(backup: &BackupReport) {
    match backup.owner {
        OwnerState::This => println!("This cluster owns the store's prefix."),
        OwnerState::Running if backup.is_restored => println!("The cluster that owns the store's prefix is running."),
        OwnerState::Running => println!("The cluster that owns the store's prefix is running, so only --rehearse restores beside it."),
        OwnerState::Stopped => println!("The cluster that owns the store's prefix has stopped."),
        OwnerState::Undecided { .. } => {
            println!(
                "The cluster that owns the store's prefix has reported recently. A takeover first waits to be sure that it has stopped."
            );
        }
        _ => println!("It is not known whether the cluster that owns the store's prefix is running."),
    }
}

/// Prints the backup, and what the store has of each topic.
pub(super) fn print_contents(verification: &Verification) {
    let backup = &verification.backup;
    let (topics, acls) = (count(backup.topics.len(), "topic"), count(backup.acls as usize, "ACL"));
    let cluster = backup.cluster_id.as_deref().unwrap_or("unknown").escape_debug();
    println!("The backup of cluster {cluster} has {topics}, {acls} and {}.", count(backup.credentials as usize, "SCRAM credential"));
    let time = backup.complete_at_ms.map_or_else(|| "an unknown time".to_owned(), |time| describe_time(time, backup.now_ms));
    let first = backup.numbers.first().filter(|first| **first != backup.number);
    let others = first.map(|first| format!(" The store keeps earlier ones from {first} on.")).unwrap_or_default();
    println!("It is backup {}, and shows the metadata as of {time}.{others}", backup.number);
    let rows = backup.topics.iter().filter(|topic| topic.has_records).map(|topic| topic_row(verification, topic));
    print_table("TOPIC USE PARTITIONS IN-STORE OFFSETS RECORDS-READ AGE STATE", rows);
    for topic in &backup.topics {
        if !topic.has_records {
            let partitions = count(topic.partitions as usize, "partition");
            println!("  {}: {partitions}; it was neither tiered nor compacted, so it is restored EMPTY", topic.name);
        }
    }
    match verification.recovery_point() {
        Some(point) => println!("Recovery point: {}. A restore may lack any later record or change.", describe_time(point, backup.now_ms)),
        None => println!("Recovery point: unknown, because not every partition has a known age."),
    }
}

fn topic_row(verification: &Verification, topic: &BackupTopic) -> Vec<String> {
    let partitions = || verification.of_topic(&topic.name);
    let state = if partitions().any(|it| !it.stored.faults.is_empty()) {
        "DAMAGED"
    } else if partitions().any(|it| it.stored.error.is_some()) {
        "UNCHECKED"
    } else if partitions().all(|it| it.is_read) {
        "intact"
    } else {
        "present"
    };
    let records = partitions().map(|it| it.is_read.then_some(it.stored.records)).sum::<Option<u64>>();
    vec![
        topic.name.clone(),
        if topic.is_tiered { "tiered" } else { "backup" }.to_owned(),
        topic.partitions.to_string(),
        HumanBytes(partitions().map(|it| it.stored.bytes).sum()).to_string(),
        partitions().map(|it| it.stored.end - it.stored.start).sum::<i64>().to_string(),
        records.map_or_else(|| "-".to_owned(), |records| records.to_string()),
        verification.recovery_point_of(&topic.name).map_or_else(|| "unknown".to_owned(), |point| age(point, verification.backup.now_ms)),
        state.to_owned(),
    ]
}

pub(super) fn print_findings(findings: &Findings) {
    for (label, items) in [("Warning", &findings.warnings), ("Unchecked", &findings.unchecked), ("Problem", &findings.problems)] {
        by_cause(items).iter().for_each(|line| println!("{label}: {line}"));
    }
}

/// Merges the findings that differ only in the partition that they begin with.
fn by_cause(findings: &[String]) -> Vec<String> {
    fn cause(finding: &str) -> &str {
        let (name, rest) = finding.split_once(' ').unwrap_or_default();
        let is_partition = name.trim_end_matches(':').rsplit_once('-').is_some_and(|(_, index)| index.parse::<u32>().is_ok());
        if is_partition { rest } else { finding }
    }
    let mut counts = BTreeMap::<&str, usize>::new();
    findings.iter().for_each(|finding| *counts.entry(cause(finding)).or_default() += 1);
    let line = |finding: &String| match counts.remove(cause(finding))? {
        1 => Some(finding.clone()),
        all => Some(format!("{finding} (and the same for {})", count(all - 1, "more partition"))),
    };
    findings.iter().filter_map(line).collect()
}

/// Prints the findings, and fails with the exit code that they call for. `subject` is what they are about.
pub(super) fn conclude(findings: &Findings, subject: &str) -> anyhow::Result<()> {
    print_findings(findings);
    if !findings.problems.is_empty() {
        println!("{subject} has {}.", count(findings.problems.len(), "problem"));
        return Err(crate::Told.into());
    } else if !findings.unchecked.is_empty() {
        println!("{subject} has no known problem, but {} could not be checked.", count(findings.unchecked.len(), "item"));
        return Err(crate::Unchecked.into());
    }
    Ok(())
}

/// Reads the uploaded copies of the records that the leaders still have, and waits for their repair. Returns the problems that remain.
pub(super) async fn scrub(admin: &Admin, topic: Option<&str>) -> anyhow::Result<Vec<String>> {
    let (brokers, mut problems, mut copies) = (Remote::new(admin), Vec::new(), 0);
    for broker in brokers.live().await.map_err(anyhow::Error::msg)? {
        // A broker without a store has no report.
        let has_store = call(admin, broker, &StorageRequest::Describe).await?.tier.is_some_and(|tier| !tier.is_rehearsal);
        if !has_store {
            continue;
        }
        let report = call(admin, broker, &StorageRequest::DescribeTier).await.with_context(|| format!("broker {broker}"))?;
        let is_wanted = |it: &TierPartition| topic.is_none_or(|topic| it.topic == topic) && it.stored_end > Some(it.local_start);
        for partition in report.tier.into_iter().flat_map(|tier| tier.partitions).filter(is_wanted) {
            problems.extend(scrub_copy(&brokers, broker, &partition).await.map_err(anyhow::Error::msg)?);
            copies += 1;
        }
    }
    if copies > 0 {
        println!("Object store: read the uploaded copies of {}.", count(copies, "partition"));
    }
    Ok(problems)
}

async fn scrub_copy(brokers: &Remote<'_>, leader: i32, partition: &TierPartition) -> Result<Vec<String>, String> {
    let (name, mut damaged) = (format!("{}-{}", partition.topic, partition.partition), BTreeSet::new());
    let mut stored = verify::read_local_copy(brokers, leader, partition).await?;
    for _ in 0..REPAIR_POLLS {
        if stored.faults.is_empty() {
            break;
        }
        damaged.extend(stored.faults);
        brokers.sleep(REPAIR_POLL).await;
        stored = verify::read_local_copy(brokers, leader, partition).await?;
    }
    let remaining: Vec<String> =
        stored.faults.into_iter().chain(stored.error).map(|fault| format!("the uploaded copy of {name}: {fault}")).collect();
    damaged.iter().filter(|_| remaining.is_empty()).for_each(|fault| println!("  Uploaded {name} again: {fault}"));
    Ok(remaining)
}

#[cfg(test)]
mod tests {
    #[test]
    fn one_cause_is_one_line() {
        let findings =
            ["a-0: its leader is slow", "the report is old", "a-1: its leader is slow", "b-0: its leader is slow", "b-1 is lost"];
        let expected = ["a-0: its leader is slow (and the same for 2 more partitions)", "the report is old", "b-1 is lost"];
        assert_eq!(super::by_cause(&findings.map(str::to_owned)), expected);
    }
}

//! `milena cluster restore`: rebuilds a lost cluster from its object store.
//!
//! `milena_admin::storage::restore` restores the metadata and the records. Partitions are uploaded independently, so this module then
//! moves every reader back to the recovery point: `positions` with `groups`, `schemas`, `connectors` and `streams`.

mod connectors;
mod groups;
mod positions;
mod schemas;
mod state_topics;
mod streams;

use std::collections::BTreeSet;

use anyhow::Context;
use milena_admin::storage::restore::{self, Preview, Restored};
use milena_admin::storage::{BackupReport, RestoreOptions};
use milena_client::admin::Admin;
use milena_client::{ClientConfig, TopicPartition};
use milena_support::CollectByInsert;

use self::state_topics::StateTopics;
use super::tier::print_partitions;
use super::{Connection, store};

/// Rebuild a lost cluster from its object store: topics with their offsets, options, users, ACLs, quotas and group offsets.
///
/// Run it against a new cluster that has the same rsm.config options and no clients yet. Without --execute or --rehearse it only checks
/// what the store has. If it is interrupted, run it again. Exits with 1 if something is not restored, and with 3 if something is unchecked.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are the command's flags")]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Restore only this topic and its options, without users, ACLs or groups. The cluster may be in use.
    #[arg(short, long)]
    topic: Option<String>,
    /// Take the store over and restore. The former owner can no longer upload or delete anything.
    #[arg(long)]
    execute: bool,
    /// Restore without taking the store over. This cluster then reads the store, and can never write to it.
    #[arg(long)]
    rehearse: bool,
    /// Restore this backup of the metadata instead of the latest.
    #[arg(long, value_name = "NUMBER")]
    backup: Option<u64>,
    /// Restore what is intact although objects are missing or corrupt.
    #[arg(long)]
    allow_incomplete: bool,
    /// Take the store over although its owner is running.
    #[arg(long, conflicts_with = "rehearse")]
    fence_live_owner: bool,
    /// Do not read the tiered records afterwards. They count as unchecked.
    #[arg(long)]
    quick: bool,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (admin, client) = arguments.connection.connect_with_config(store::TIMEOUT, arguments.connection.target().announced())?;
    let (brokers, mut options) = (store::Remote::new(&admin), RestoreOptions::default());
    (options.topic, options.backup) = (arguments.topic.clone(), arguments.backup);
    (options.is_rehearsal, options.fences_live_owner) = (arguments.rehearse, arguments.fence_live_owner);
    let mut preview = restore::preview(&brokers, options).await.map_err(anyhow::Error::msg)?;
    if preview.verification.recovery_point().is_none() && preview.verification.findings.problems.is_empty() {
        let unknown = "the recovery point, so any number of the latest records may be missing; the AGE column shows the topics";
        preview.verification.findings.unchecked.push(unknown.to_owned());
    }
    print_preview(&preview);
    let findings = preview.verification.findings.clone();
    if !arguments.execute && !arguments.rehearse {
        let concluded = store::conclude(&findings, "The restore");
        preview.verification.backup.obstacle.map_or(Ok(()), |obstacle| Err(anyhow::Error::msg(obstacle)))?;
        println!("Nothing was changed. Add --execute to restore, or --rehearse to restore without taking the store over.");
        return concluded;
    }
    let earlier_topics = earlier_topics(&preview.verification.backup).filter(|_| arguments.topic.is_none()).collect_by_insert();
    let executed = restore::execute(&brokers, preview, arguments.allow_incomplete).await;
    let mut restored = executed.inspect_err(|_| store::print_findings(&findings)).map_err(anyhow::Error::msg)?;
    print_partitions(restored.partitions.values().filter(|partition| !partition.topic.starts_with("__")).collect());
    if restored.is_unfinished {
        let reconciled = reconcile(&admin, client, &mut restored, arguments.topic.is_none(), &earlier_topics).await;
        reconciled.inspect_err(|_| store::print_findings(&restored.verification.findings)).context("the restore is unfinished")?;
        restore::finish(&brokers).await.map_err(anyhow::Error::msg)?;
    }
    if restored.verification.backup.topics.iter().any(|topic| topic.is_tiered) {
        if arguments.quick {
            restored.verification.findings.unchecked.push("the tiered records; `milena cluster tier verify --deep` reads them".to_owned());
        } else {
            println!("Clients may use the cluster from now on. Reading the tiered records to verify them.");
            let records = restore::read_back(&brokers, &mut restored).await.map_err(anyhow::Error::msg)?;
            println!("Read {records} tiered records.");
        }
    }
    store::conclude(&restored.verification.findings, "The restore")?;
    println!("The restore is complete. Records at or after END were not in the store. Restart the producers and consumers.");
    if arguments.rehearse {
        println!("This is a rehearsal: the store was not changed, and what clients write here is never uploaded.");
    }
    Ok(())
}

/// The topics that a finished restore has brought into this cluster already, so that clients may have written to them.
fn earlier_topics(backup: &BackupReport) -> impl Iterator<Item = String> {
    let led = backup.topics.iter().filter(|topic| topic.reported.iter().any(|partition| partition.leader.is_some()));
    led.filter(|_| !backup.is_restore_unfinished).map(|topic| topic.name.clone())
}

fn print_preview(preview: &Preview) {
    let backup = &preview.verification.backup;
    store::print_contents(&preview.verification);
    if backup.is_restored {
        println!("The metadata is restored already.");
        return;
    }
    for topic in backup.topics.iter().filter(|topic| !topic.pinned.is_empty()) {
        println!("  {} gets {}, because this cluster has other defaults.", topic.name, topic.pinned.join(" and "));
    }
    for topic in &preview.options.paused_topics {
        println!(
            "  {topic} has records that expire within a day, or have expired. Its retention counts from the restore, and deletes \
             none for at least a day."
        );
    }
    let unknown = positions::oldest(&preview.verification).filter(|oldest| oldest.point_ms.is_none());
    if let Some(oldest) = unknown.filter(|_| positions::has_commits(&preview.verification)) {
        println!("  The recovery point of {} is unknown, so every group will start again at its first record.", oldest.partition);
    }
    store::print_owner(backup);
}

/// What cannot be reconciled becomes an unchecked item. With `is_whole`, more than one topic was restored.
async fn reconcile(
    admin: &Admin,
    client: ClientConfig,
    restored: &mut Restored,
    is_whole: bool,
    earlier_topics: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let served = restored.partitions.values().filter(|partition| !partition.is_restoring);
    let ranges = served.map(|it| (TopicPartition::new(it.topic.as_str(), it.partition), it.log_start..it.log_end)).collect_by_insert();
    let mut topics = StateTopics::find(client, restored).await.context("cannot read the restored compacted topics")?;
    let mut histories = positions::Histories::new();
    if let Some(oldest) = positions::oldest(&restored.verification) {
        histories = positions::read(&topics, restored, oldest.point_ms.unwrap_or(0)).await.context("cannot read the groups' commits")?;
        if oldest.point_ms.is_none() && !histories.is_empty() {
            println!("The recovery point of {} is unknown, so every group starts again at its first record.", oldest.partition);
        }
    }
    let (groups, mut lowered) = (admin.list_groups().await.context("cannot list the restored groups")?, BTreeSet::new());
    for group in &groups {
        let context = || format!("group {:?} may be ahead of the restored records", group.id);
        let offsets = groups::offsets(admin, group).await.with_context(context)?;
        restored.verification.findings.unchecked.extend(groups::in_earlier_topics(&group.id, &offsets, earlier_topics));
        let earlier = groups::earlier(group, &offsets, &histories.remove(&group.id).unwrap_or_default(), &ranges);
        if !earlier.is_empty() {
            groups::move_back(admin, group, &offsets, &earlier).await.with_context(context)?;
        }
        // Streams empties a repartition topic as it goes, and a partition without uploaded records is restored at offset 0.
        let is_purged = |topic: &str| topic.ends_with("-repartition") && restored.verification.recovery_point_of(topic).is_some();
        if earlier.keys().any(|partition| !is_purged(partition.topic())) {
            lowered.insert(group.id.as_str());
        }
    }
    schemas::skip_lost_ids(&mut topics).await.context("cannot reserve the IDs of lost schemas")?;
    let mut unchecked =
        connectors::rewind(&mut topics, &restored.verification).await.context("cannot reconcile the connectors' offsets")?;
    unchecked.extend(streams::inconsistent(&restored.verification, &groups, &lowered));
    restored.verification.findings.unchecked.extend(unchecked);
    if !is_whole && !topics.has_registry() {
        let warning = "if the topic's records name schema IDs, restore the registry's topic too, before any schema is registered here";
        restored.verification.findings.warnings.push(warning.to_owned());
    }
    Ok(())
}

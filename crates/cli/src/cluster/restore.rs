//! `milena cluster restore`: rebuilds a lost cluster from its object store.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use milena_admin::storage::{BackupReport, NOTHING_TO_RESTORE, StorageRequest, TierPartition, call};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, GroupListing};
use milena_os::clock::Clock;
use milena_protocol::ErrorCode;

use super::tier::{Survey, print_partitions};
use super::{Connection, count};

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);
/// After this long without progress, the command prints what it waits for.
const QUIET: Duration = Duration::from_secs(5);
/// How long partitions may be without a leader, or brokers may fail to read the store.
const STALL_LIMIT: Duration = Duration::from_secs(120);
/// The restored members of a group leave after their session timeout, which is at most this long by default.
const SESSION_LIMIT: Duration = Duration::from_secs(30 * 60);

/// Rebuild a lost cluster from its object store: topics with their offsets, options, users, ACLs, quotas and group offsets.
///
/// Run it against a new cluster that has the same rsm.config options and no clients yet. Stop whatever is left of the old cluster first.
/// Without --execute it only prints what the store has. If it is interrupted, run it again.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Restore only this topic and its options, without users, ACLs or groups. The cluster may be in use.
    #[arg(short, long)]
    topic: Option<String>,
    /// Take the store over and restore.
    #[arg(long)]
    execute: bool,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let admin = arguments.connection.announced_admin(TIMEOUT)?;
    let broker = admin.describe_cluster().await?.nodes.iter().map(|node| node.id).min().context("the cluster has no live broker")?;
    let request = StorageRequest::RestoreBackup { execute: arguments.execute, topic: arguments.topic.clone() };
    let report = call(&admin, broker, &request).await?;
    match (report.backup, report.refusal) {
        (Some(backup), _) => print_backup(&backup),
        // An earlier run was interrupted after this step.
        (None, Some(refusal)) if refusal == NOTHING_TO_RESTORE && arguments.execute => println!("The metadata is restored already."),
        (None, refusal) => bail!("{}", refusal.unwrap_or_default()),
    }
    if !arguments.execute {
        println!("Nothing was changed. Add --execute to restore.");
        return Ok(());
    }
    let mut survey = await_partitions(&admin).await?;
    survey.partitions.retain(|key, _| arguments.topic.as_deref().is_none_or(|topic| key.topic() == topic));
    print_partitions(survey.partitions.values().filter(|partition| !partition.topic.starts_with("__")).collect());
    let ends = survey.partitions.into_iter().map(|(key, partition)| (key, partition.log_end)).collect();
    for group in admin.list_groups().await.context("cannot list the restored groups")? {
        lower_offsets(&admin, &group, &ends).await.with_context(|| format!("group {:?} may be ahead of the restored records", group.id))?;
    }
    println!("The restore is complete. Records at or after END were not in the store. Restart the producers and consumers.");
    Ok(())
}

fn print_backup(backup: &BackupReport) {
    let (topics, acls) = (count(backup.topics.len(), "topic"), count(backup.acls as usize, "ACL"));
    let cluster = backup.cluster_id.as_deref().unwrap_or("unknown").escape_debug();
    println!("The backup of cluster {cluster} has {topics}, {acls} and {}.", count(backup.credentials as usize, "SCRAM credential"));
    for topic in &backup.topics {
        let records = if topic.has_records { "" } else { "; it was neither tiered nor compacted, so it is restored EMPTY" };
        println!("  {}: {}{records}", topic.name, count(topic.partitions as usize, "partition"));
        if !topic.pinned.is_empty() {
            println!("    It gets {}, because this cluster has other defaults.", topic.pinned.join(" and "));
        }
    }
}

/// Copying compacted topics takes as long as it takes, so only a lack of progress ends the wait.
async fn await_partitions(admin: &Admin) -> anyhow::Result<Survey> {
    let (clock, mut last, mut since, mut shown) = (Clock::Real, None, Clock::Real.monotonic(), None);
    // A group's offset is lowered to the end, which must therefore be final.
    let is_waiting = |partition: &&TierPartition| partition.is_restoring || partition.stored_end > Some(partition.log_end);
    loop {
        let survey = Survey::take(admin).await?;
        let waiting = survey.missing.len() + survey.partitions.values().filter(is_waiting).count();
        let progress = (waiting, survey.partitions.values().map(|partition| partition.log_end).fold(0, i64::wrapping_add));
        if waiting == 0 {
            return Ok(survey);
        } else if last.replace(progress) != Some(progress) {
            since = clock.monotonic();
        }
        let cause = survey.problems.first().map_or("see `milena cluster status`", String::as_str);
        if clock.monotonic() >= since + QUIET && shown.replace(cause.to_owned()).as_deref() != Some(cause) {
            println!("Waiting for {}: {cause}", count(waiting, "partition"));
        }
        ensure!(clock.monotonic() < since + STALL_LIMIT, "the restore of {} does not advance: {cause}", count(waiting, "partition"));
        clock.sleep(POLL).await;
    }
}

/// An offset beyond the restored end would make the group skip the records that are written next.
async fn lower_offsets(admin: &Admin, group: &GroupListing, ends: &BTreeMap<TopicPartition, i64>) -> anyhow::Result<()> {
    let (is_share, clock, id) = (group.group_type.eq_ignore_ascii_case("share"), Clock::Real, group.id.as_str());
    let mut offsets = BTreeMap::new();
    if is_share {
        for (key, offset) in admin.list_share_group_offsets(id).await? {
            offsets.extend(offset?.start_offset.map(|offset| (key, offset)));
        }
    } else {
        offsets.extend(admin.list_group_offsets(id).await?.into_iter().map(|(key, it)| (key, it.offset)));
    }
    let ahead = offsets.iter().filter_map(|(key, offset)| Some((key.clone(), *ends.get(key).filter(|end| offset > *end)?)));
    let (lowered, deadline): (BTreeMap<_, _>, _) = (ahead.collect(), clock.monotonic() + SESSION_LIMIT);
    for attempt in (0..).take_while(|_| !lowered.is_empty()) {
        let altered = if is_share {
            admin.try_alter_share_group_offsets(id, &lowered).await
        } else {
            admin.try_alter_group_offsets(id, &lowered).await
        };
        let Err(error) = altered.and_then(|results| results.all()) else { break };
        let has_members =
            matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup | ErrorCode::RebalanceInProgress));
        ensure!(has_members && clock.monotonic() < deadline, error);
        if attempt == 0 {
            println!("Waiting for the former members of group {id:?} to time out.");
        }
        clock.sleep(POLL).await;
    }
    lowered.iter().for_each(|(key, end)| println!("Group {id:?}: lowered the offset of {key} from {} to {end}.", offsets[key]));
    Ok(())
}

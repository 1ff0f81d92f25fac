//! Restores a cluster from its object store, and compares the result with what the store had.
//!
//! The steps are [`preview`], [`execute`], whatever the caller reconciles with the restored records, [`finish`] and [`read_back`]. Each
//! may be repeated after an interruption.

use std::collections::BTreeMap;
use std::time::Duration;

use super::verify::{self, Brokers, Depth, Findings, StoredPartition, Verification, first_broker};
use super::{
    BackupPartition, BackupReport, BackupTopic, OwnerState, RETENTION_PAUSE_MS, RestoreOptions, StorageReport, StorageRequest,
    TierPartition,
};

const POLL: Duration = Duration::from_millis(500);
/// How many polls may pass without progress. Copying compacted topics takes as long as it takes, so only that ends the wait.
const STALLED_POLLS: u32 = 240;
/// The same, while only partitions are left that have damaged objects.
const DAMAGED_POLLS: u32 = 20;
/// After this many polls without progress, the operator is told the cause.
const QUIET_POLLS: u32 = 10;
/// The clock of a worker or of another broker may be this far off, so a restore does not rely on later commits.
pub const CLOCK_MARGIN_MS: i64 = 5000;
/// Only this topic is replaced in a cluster that may be in use.
const REGISTRY_TOPIC: &str = "_schemas";
const GROUPS_TOPIC: &str = "__consumer_offsets";

/// A restore that has not changed anything yet.
#[derive(Debug, Clone)]
pub struct Preview {
    /// With the topics to replace and to pause.
    pub options: RestoreOptions,
    pub verification: Verification,
}

/// A restore whose partitions have continued the store, as far as they can.
#[derive(Debug, Clone)]
pub struct Restored {
    /// What the store had once its former owner could no longer change it. Its findings cover the whole restore.
    pub verification: Verification,
    /// The restored partitions, as their leaders report them.
    pub partitions: BTreeMap<(String, i32), TierPartition>,
    /// Groups, schemas and connectors have yet to be reconciled with the records.
    pub is_unfinished: bool,
}

/// Checks everything that can be checked without changing anything.
pub async fn preview(brokers: &impl Brokers, mut options: RestoreOptions) -> Result<Preview, String> {
    options.empty_topics = empty_topics(brokers, &options).await?;
    let backup = verify::describe(brokers, &options).await?;
    let verification = verify::verify(brokers, backup, Depth::Copied).await?;
    let expiring = verification.backup.topics.iter().filter(|topic| expires_soon(&verification, topic));
    options.paused_topics = expiring.map(|topic| topic.name.clone()).collect();
    Ok(Preview { options, verification })
}

/// A schema registry creates its topic as soon as it starts, and a look at the groups creates theirs.
async fn empty_topics(brokers: &impl Brokers, options: &RestoreOptions) -> Result<Vec<String>, String> {
    let (partitions, _) = leaders_reports(brokers).await?;
    let is_candidate = |topic: &str| options.topic.is_none() || topic == REGISTRY_TOPIC;
    let is_empty = |it: &TierPartition| it.log_end == 0 && it.is_backed_up && !it.is_restoring;
    let is_replaceable = |topic: &str| match topic {
        GROUPS_TOPIC => {
            partitions.values().filter(|it| it.topic == topic).zip(0..).all(|(it, index)| it.partition == index && is_empty(it))
        }
        _ => !partitions.contains_key(&(topic.to_owned(), 1)),
    };
    let empty = partitions.values().filter(|it| it.partition == 0 && is_empty(it));
    Ok(empty.map(|it| it.topic.clone()).filter(|topic| is_candidate(topic) && is_replaceable(topic)).collect())
}

fn expires_soon(verification: &Verification, topic: &BackupTopic) -> bool {
    let cutoff = topic.retention_ms.map(|limit| (verification.backup.now_ms + RETENTION_PAUSE_MS).saturating_sub(limit));
    verification.of_topic(&topic.name).any(|partition| {
        let is_old = partition.stored.oldest_ms.zip(cutoff).is_some_and(|(oldest, cutoff)| oldest < cutoff);
        is_old || topic.retention_bytes.is_some_and(|limit| partition.stored.bytes > limit)
    })
}

/// Restores the metadata, waits for the partitions, and compares them with the store.
///
/// Fails without changing anything if the preview has problems or objects that could not be checked, unless it `allows_incomplete`.
pub async fn execute(brokers: &impl Brokers, preview: Preview, allows_incomplete: bool) -> Result<Restored, String> {
    let Preview { mut options, verification: before } = preview;
    if let Some(obstacle) = &before.backup.obstacle {
        return Err(obstacle.clone());
    }
    let is_new = !before.backup.is_restored;
    if let Some(number) = options.backup.filter(|_| !is_new && !before.backup.is_restore_unfinished) {
        return Err(format!(
            "this cluster has the topics of backup {number} already, so nothing was changed; restore it into a new cluster"
        ));
    }
    let is_whole = before.findings.problems.is_empty() && before.partitions.values().all(StoredPartition::is_intact);
    if is_new && !is_whole && !allows_incomplete {
        return Err("the restore would be incomplete, so nothing was changed; repair the store, or add --allow-incomplete".to_owned());
    }
    let mut verification = before.clone();
    if is_new {
        let request = async || {
            // Again, so that no record is written between this check and the replacement.
            options.empty_topics = empty_topics(brokers, &options).await?;
            Ok(StorageRequest::Restore { options: options.clone() })
        };
        let backup = call_when_owner_is_known(brokers, request).await?.backup.ok_or("the broker did not describe the restored backup")?;
        verification = after_restore(brokers, &before, backup, options.is_rehearsal).await?;
    }
    if !is_new && options.is_rehearsal {
        // The owner has gone on since the first run, whose ends are no longer known.
        verification.partitions.values_mut().for_each(|partition| partition.stored.end = partition.stored.start);
        let ends = "the ends of the partitions, because the rehearsal was interrupted; rehearse again on a new cluster";
        verification.findings.unchecked.push(ends.to_owned());
    }
    let partitions = await_partitions(brokers, &mut verification, options.is_rehearsal).await?;
    Ok(Restored { verification, partitions, is_unfinished: is_new || before.backup.is_restore_unfinished })
}

/// Looks at the store again, because its former owner may have changed it after the preview.
async fn after_restore(
    brokers: &impl Brokers,
    before: &Verification,
    backup: BackupReport,
    is_rehearsal: bool,
) -> Result<Verification, String> {
    let mut after = verify::verify(brokers, backup, Depth::None).await?;
    for (key, partition) in &mut after.partitions {
        let Some(earlier) = before.partitions.get(key) else { continue };
        // The new leader's own manifest would hide the loss of a later one.
        if !earlier.is_intact() {
            *partition = earlier.clone();
        } else if is_rehearsal {
            // The owner goes on, and the rehearsal has at least what the preview saw.
            partition.stored.end = earlier.stored.end;
            partition.complete_at_ms = earlier.complete_at_ms;
            partition.stored.complete_at_ms = earlier.stored.complete_at_ms;
        }
        partition.is_read = earlier.is_read;
    }
    let mut findings = before.findings.clone();
    // The warnings would now be about this cluster's own changes.
    findings.merge(Findings { warnings: Vec::new(), ..after.findings });
    after.findings = findings;
    Ok(after)
}

/// Makes the cluster the owner of the store's prefix, without restoring anything.
pub async fn claim(brokers: &impl Brokers, fences_live_owner: bool) -> Result<(), String> {
    call_when_owner_is_known(brokers, async || Ok(StorageRequest::ClaimStore { fences_live_owner })).await.map(drop)
}

/// Sends a request that takes the prefix over, and repeats it while the broker watches whether the owner still reports.
async fn call_when_owner_is_known(
    brokers: &impl Brokers,
    mut request: impl AsyncFnMut() -> Result<StorageRequest, String>,
) -> Result<StorageReport, String> {
    let broker = first_broker(brokers).await?;
    loop {
        let report = brokers.call(broker, &request().await?).await?;
        match (report.owner, &report.refusal) {
            (Some(OwnerState::Undecided { left_ms }), _) => {
                let seconds = left_ms.div_ceil(1000);
                brokers.show_progress(&format!("Waiting {seconds} s more to be sure that the cluster that owns the store has stopped."));
                brokers.sleep(Duration::from_millis(left_ms / 4).clamp(POLL, POLL * 10)).await;
            }
            (_, Some(refusal)) => return Err(refusal.clone()),
            (_, None) => return Ok(report),
        }
    }
}

/// What the live brokers report about the partitions that they lead, and their first problem with the store.
async fn leaders_reports(brokers: &impl Brokers) -> Result<(BTreeMap<(String, i32), TierPartition>, Option<String>), String> {
    let (mut partitions, mut problem) = (BTreeMap::<(String, i32), TierPartition>::new(), None);
    for broker in brokers.live().await? {
        let report = brokers.call(broker, &StorageRequest::DescribeTier).await.map_err(|error| format!("broker {broker}: {error}"))?.tier;
        let report = report.ok_or_else(|| format!("broker {broker} has no object store; set remote.log.storage.system.enable=true"))?;
        problem = problem.or(report.loss.or(report.problems.into_iter().next()).map(|problem| format!("broker {broker}: {problem}")));
        for partition in report.partitions {
            let key = (partition.topic.clone(), partition.partition);
            // During an election, two brokers may report it.
            if partitions.get(&key).is_none_or(|other| !other.is_restoring) {
                partitions.insert(key, partition);
            }
        }
    }
    Ok((partitions, problem))
}

/// Why a restored partition does not serve what the store has.
fn shortfall(led: Option<&TierPartition>, stored: Option<&StoredPartition>) -> Option<String> {
    let offsets = stored.map(|partition| partition.stored.start..partition.stored.end).unwrap_or_default();
    match led {
        None => Some("it has no leader".to_owned()),
        Some(led) if led.is_restoring => Some("it is still waiting for the store".to_owned()),
        Some(led) if !offsets.is_empty() && (led.log_start > offsets.start || led.log_end < offsets.end) => Some(format!(
            "it has the offsets from {} to {}, but the store has those from {} to {}",
            led.log_start, led.log_end, offsets.start, offsets.end
        )),
        Some(_) => None,
    }
}

/// Waits until every partition has what the store has. Each one that does not get there becomes a problem.
async fn await_partitions(
    brokers: &impl Brokers,
    verification: &mut Verification,
    is_rehearsal: bool,
) -> Result<BTreeMap<(String, i32), TierPartition>, String> {
    let indexes = |topic: &BackupTopic| (0..).take(usize::try_from(topic.partitions).unwrap_or(usize::MAX));
    let topics = verification.backup.topics.iter();
    let keys: Vec<(String, i32)> = topics.flat_map(|topic| indexes(topic).map(|index| (topic.name.clone(), index))).collect();
    let (mut last_progress, mut idle_polls) = (None, 0);
    loop {
        // A broker that restarts meanwhile only delays the restore.
        let (mut led, cause) = leaders_reports(brokers).await.unwrap_or_else(|error| (BTreeMap::new(), Some(error)));
        let waiting: Vec<_> =
            keys.iter().filter_map(|key| Some((key, shortfall(led.get(key), verification.partitions.get(key))?))).collect();
        let progress = (waiting.len(), waiting.iter().filter_map(|(key, _)| led.get(*key)).map(|it| it.log_end).fold(0, i64::wrapping_add));
        idle_polls = if last_progress.replace(progress) == Some(progress) { idle_polls + 1 } else { 0 };
        let is_damaged = |key: &(String, i32)| verification.partitions.get(key).is_some_and(|it| !it.stored.faults.is_empty());
        let patience = if waiting.iter().all(|(key, _)| is_damaged(key)) { DAMAGED_POLLS } else { STALLED_POLLS };
        let cause = cause.unwrap_or_else(|| "see `milena cluster status`".to_owned());
        if waiting.is_empty() || idle_polls >= patience {
            let problems = waiting.iter().map(|((topic, index), why)| format!("{topic}-{index} is not restored: {why}; {cause}"));
            verification.findings.problems.extend(problems);
            led.retain(|(topic, _), _| verification.backup.topics.iter().any(|restored| restored.name == *topic));
            return Ok(led);
        }
        let cause = if idle_polls >= QUIET_POLLS { format!(": {cause}") } else { ".".to_owned() };
        brokers.show_progress(&format!("Waiting for {} of {} partitions{cause}", waiting.len(), keys.len()));
        brokers.sleep(POLL).await;
        if is_rehearsal && idle_polls % QUIET_POLLS == 1 {
            follow_retention(brokers, verification).await?;
        }
    }
}

/// Takes over the starts of the store's latest manifests, because a running owner keeps deleting its oldest records.
async fn follow_retention(brokers: &impl Brokers, verification: &mut Verification) -> Result<(), String> {
    let latest = verify::verify(brokers, verification.backup.clone(), Depth::None).await?;
    for (key, partition) in &mut verification.partitions {
        let start = latest.partitions.get(key).filter(|it| it.stored.error.is_none()).map(|it| it.stored.start);
        partition.stored.start = partition.stored.start.max(start.unwrap_or(0)).min(partition.stored.end);
    }
    Ok(())
}

/// Makes the leaders upload their committed records, and waits until the store has all that preceded the call. Returns the recovery point.
pub async fn upload(brokers: &impl Brokers) -> Result<i64, String> {
    let (mut wanted_ms, mut is_confirming, mut idle_polls, mut last_waiting) = (None, false, 0, usize::MAX);
    loop {
        for broker in brokers.live().await? {
            brokers.call(broker, &StorageRequest::UploadNow).await?.refusal.map_or(Ok(()), Err)?;
        }
        let backup = verify::describe(brokers, &RestoreOptions::default()).await?;
        if !backup.is_owner {
            return Err("this cluster does not own the store's prefix, so it uploads nothing".to_owned());
        }
        let wanted = *wanted_ms.get_or_insert(backup.now_ms + CLOCK_MARGIN_MS);
        let partitions = backup.topics.iter().flat_map(|topic| topic.reported.iter().map(|it| (topic.name.as_str(), it.complete_at_ms)));
        let points = partitions.chain([("the metadata", backup.complete_at_ms)]);
        let waiting: Vec<&str> = points.filter(|(_, point)| *point < Some(wanted)).map(|(name, _)| name).collect();
        idle_polls = if std::mem::replace(&mut last_waiting, waiting.len()) == waiting.len() { idle_polls + 1 } else { 0 };
        match waiting.first() {
            None if is_confirming => return Ok(wanted),
            // A recovery point after the last upload shows a restore that it need not move any group back.
            None => (wanted_ms, is_confirming) = (Some(backup.now_ms), true),
            Some(name) if idle_polls >= STALLED_POLLS => {
                return Err(format!("{name} is not uploaded; `milena cluster tier` shows the cause, unless it has an open transaction"));
            }
            Some(name) => {
                brokers.show_progress(&format!("Waiting for {} uploads or their reports, such as that of {name}.", waiting.len()))
            }
        }
        brokers.sleep(POLL * 4).await;
    }
}

/// Records that groups, schemas and connectors match the restored records, so that the cluster takes up its own backups.
pub async fn finish(brokers: &impl Brokers) -> Result<(), String> {
    brokers.call(first_broker(brokers).await?, &StorageRequest::FinishRestore).await?.refusal.map_or(Ok(()), Err)
}

/// Reads the records of the tiered topics, which a restore leaves in the store. Returns their number.
pub async fn read_back(brokers: &impl Brokers, restored: &mut Restored) -> Result<u64, String> {
    let mut backup = restored.verification.backup.clone();
    backup.topics.retain(|topic| topic.is_tiered);
    (backup.problems, backup.warnings) = (Vec::new(), Vec::new());
    // The comparison with the lost cluster's reports has been made.
    backup.topics.iter_mut().flat_map(|topic| &mut topic.reported).for_each(|reported| {
        *reported = BackupPartition { leader: reported.leader, is_reported: true, ..BackupPartition::default() };
    });
    backup.is_owner = false;
    let read = verify::verify(brokers, backup, Depth::Tiered).await?;
    restored.verification.findings.merge(Findings { warnings: Vec::new(), ..read.findings });
    Ok(read.partitions.values().map(|partition| partition.stored.records).sum())
}

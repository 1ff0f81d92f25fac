//! Takes the store's prefix over, and restores the metadata of a backup. The partitions' leaders then continue the records (`resume`).

use std::time::Duration;

use milena_config::broker::TIER_BACKUP_ENABLE;
use milena_engine::metadata::StoreChange;
use milena_engine::tier::names;
use milena_engine::tier::owner::Standing;
use milena_engine::types::{Timestamp, TopicId};
use milena_reports::storage::RETENTION_PAUSE_MS;
use milena_reports::storage::{BackupReport, NOTHING_TO_RESTORE, OwnerState, RestoreOptions};

use super::backup;
use super::describe::{Plan, Tenancy};
use super::refusal::Refused;
use crate::replica::tier::{Tier, TierError};

const PUBLICATION_PATIENCE: Duration = Duration::from_secs(30);
const PUBLICATION_POLL: Duration = Duration::from_millis(500);
/// The former owner writes at most one more backup after it is fenced, on each broker that took itself for the maintainer.
const FENCE_ATTEMPTS: usize = 4;

/// Restores the metadata. The report's problems include whatever differs from the backup afterwards.
///
/// The restore counts as unfinished until [`finish`], so that the caller can reconcile groups and schemas with the records.
pub async fn restore(tier: &Tier, options: &RestoreOptions) -> Result<BackupReport, Refused> {
    let before = restorable(tier, options).await?;
    let takes_over = !options.is_rehearsal && before.tenancy.state != OwnerState::This;
    // A second restore into the same cluster has no other owner to wait for.
    let is_own = before.tenancy.standing == Standing::Owner && before.report.topics.iter().any(|it| has_topic(tier, it.id));
    if options.is_rehearsal {
        change_role(tier, StoreChange::Rehearse { owner_epoch: before.tenancy.number }).await?;
        tier.store.forbid_writes();
    } else if takes_over {
        check_owner_stopped(&before.tenancy, options.fences_live_owner || is_own)?;
    }
    // Before the claim, because the mark keeps this cluster from replacing the backup and the reports.
    change_role(tier, StoreChange::MarkRestore { is_unfinished: true }).await?;
    if takes_over {
        tier.take_over(before.tenancy.number, false).await?;
        fence_backups(tier, options.backup.filter(|_| options.topic.is_none())).await?;
    } else if !options.is_rehearsal {
        tier.recheck_owner().await?;
    }
    // The former owner may have written another backup until it was fenced.
    let Plan { mut backup, mut report, .. } = restorable(tier, options).await?;
    backup.raise_leader_epochs(|key| before.backup.topic_or_held(key.topic)?.partitions.get(&key.partition).map(|it| it.leader_epoch));
    report.complete_at_ms = report.complete_at_ms.max(before.report.complete_at_ms);
    (report.cluster_id, report.owner) = (before.report.cluster_id, before.report.owner);
    let now = tier.node.now().wall.get();
    for topic in report.topics.iter().filter(|topic| options.paused_topics.contains(&topic.name)) {
        // The restore counts as the arrival of the records.
        let pause_ms = topic.retention_ms.unwrap_or(0).max(RETENTION_PAUSE_MS);
        backup.pause_retention(&topic.name, Timestamp(now.saturating_add(pause_ms)));
    }
    let image = tier.node.image();
    let empty_topic = |name: &str| image.topic(name).filter(|_| options.empty_topics.iter().any(|it| it == name)).map(|topic| topic.id);
    for request in backup.restore_requests_replacing(empty_topic).ok_or_else(|| "the backup cannot be encoded".to_owned())? {
        tier.node.cluster.call_extension(request).await.map_err(|error| error.to_string())??;
    }
    // A topic that was restored earlier may have been changed since.
    let differences = || tier.node.image().differences_from(&backup, |id| image.topic_or_held(id).is_none());
    // The active controller answers before its own broker has published the change.
    let deadline = tier.node.monotonic() + PUBLICATION_PATIENCE;
    while !differences().is_empty() && tier.node.monotonic() < deadline {
        tier.node.os.clock.sleep(PUBLICATION_POLL).await;
    }
    report.problems.extend(differences().into_iter().map(|difference| format!("the cluster lacks {difference}")));
    Ok(report)
}

/// Ends the state in which the cluster keeps the lost cluster's backup and reports.
pub async fn finish(tier: &Tier) -> Result<(), Refused> {
    change_role(tier, StoreChange::MarkRestore { is_unfinished: false }).await
}

/// Makes this cluster the owner with a stamped claim, whatever the prefix holds.
pub async fn claim(tier: &Tier, fences_live_owner: bool) -> Result<(), Refused> {
    let (tenancy, image) = (Tenancy::read(tier).await?, tier.node.image());
    if tenancy.standing == Standing::Fenced && tenancy.claim.as_ref().is_some_and(|claim| claim.reclaimed_in() > image.store_role().epoch())
    {
        let why = "another cluster has taken the prefix back from this one, and may have replaced its records";
        return Err(format!("{why}; give this cluster another rsm.config.key.prefix, and claim that").into());
    }
    let latest = backup::load_latest_intact(tier, &tier.numbers(names::METADATA).await?).await?;
    // The prefix of another cluster altogether would lose its owner and gain nothing.
    if let Some((_, backup)) = latest.filter(|(_, backup)| backup.topics_with_held().next().is_some())
        && !backup.topics_with_held().any(|topic| image.topic_or_held(topic.id).is_some() || image.is_deleted(topic.id))
    {
        let remedy = "run `milena cluster restore`, or set another rsm.config.key.prefix";
        return Err(format!("the store's backup has none of this cluster's topics; {remedy}").into());
    }
    // Reports under this cluster's own claim are its own, even if that claim is lost or has no stamp.
    let latest_epoch = tenancy.reports.0.keys().map(|(epoch, _)| *epoch).max().max(Some(tenancy.number));
    let owner = tier.recheck_owner().await.ok();
    let is_owner = owner.is_some();
    let is_own = is_owner || (tenancy.claim.is_none() && image.store_role().claim.map(|it| it.epoch) >= latest_epoch);
    check_owner_stopped(&tenancy, fences_live_owner || is_own)?;
    // An upgrade of the claim leaves the records as they are.
    tier.take_over(tenancy.number, owner.is_none_or(|owner| owner.manifest_epoch > 0)).await?;
    // The former owner's backup may have topics that this cluster will never have.
    if !is_owner && tier.option(TIER_BACKUP_ENABLE) {
        backup::overrule(tier).await?;
    }
    Ok(())
}

/// Fails if this cluster cannot restore the backup, or has done so.
async fn restorable(tier: &Tier, options: &RestoreOptions) -> Result<Plan, Refused> {
    let plan = Plan::make(tier, options).await?;
    match &plan.report.obstacle {
        Some(obstacle) => Err(obstacle.clone().into()),
        None if plan.report.is_restored => Err(NOTHING_TO_RESTORE.to_owned().into()),
        None => Ok(plan),
    }
}

fn has_topic(tier: &Tier, id: [u8; 16]) -> bool {
    tier.node.image().topic_or_held(TopicId(id)).is_some()
}

fn check_owner_stopped(tenancy: &Tenancy, fences_live_owner: bool) -> Result<(), Refused> {
    if matches!(tenancy.state, OwnerState::Running | OwnerState::Undecided { .. }) && !fences_live_owner {
        return Err(Refused::Owner(tenancy.state));
    }
    Ok(())
}

/// Takes the next backup number, which the former owner may be about to write. It gets a copy of `chosen`, or of the latest backup.
async fn fence_backups(tier: &Tier, chosen: Option<u64>) -> Result<(), TierError> {
    for _ in 0..FENCE_ATTEMPTS {
        let numbers = tier.numbers(names::METADATA).await?;
        let latest_intact = backup::load_latest_intact(tier, &numbers).await?.map(|(number, _)| number);
        let (Some(source), Some(last)) = (chosen.or(latest_intact), numbers.last()) else { return Ok(()) };
        let bytes = tier.read_numbered(names::METADATA, source).await?;
        match tier.append(names::METADATA, last + 1, bytes, usize::MAX).await {
            Err(TierError::Changed) => {}
            result => return result,
        }
    }
    Err(TierError::Changed)
}

async fn change_role(tier: &Tier, change: StoreChange) -> Result<(), Refused> {
    Ok(tier.change_role(change).await?.map_err(|error| error.to_string())?)
}

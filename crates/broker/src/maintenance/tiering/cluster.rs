//! The objects that belong to no replica: the backup of the metadata, and what deleted topics have left. Also the restore of that backup.
//!
//! The live broker with the lowest ID maintains them. Two brokers may briefly do so at once, which the numbering of the backups makes safe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_admin::storage::{BackupReport, BackupTopic};
use milena_config::TopicConfig;
use milena_config::broker::TIER_BACKUP_ENABLE;
use milena_engine::metadata::{Image, is_internal};
use milena_engine::tier::{Mode, names};
use milena_engine::types::{Monotonic, TopicId};

use crate::replica::tier::{Policy, Subject, Tier, TierError};

const BACKUPS_KEPT: usize = 10;
/// After a topic's deletion, uploads that were in flight can arrive for this long.
const LATE_UPLOADS: Duration = Duration::from_secs(300);
/// How often the store is checked although the metadata has not changed.
const RECHECK: Duration = Duration::from_secs(3600);

/// What this broker has done since it took on the work.
#[derive(Debug, Default)]
struct Done {
    backup: Option<Vec<u8>>,
    /// The topics of the last round.
    topics: BTreeSet<TopicId>,
    /// Deleted topics are looked for in every round until then.
    sweeps_until: Option<Monotonic>,
    recheck_at: Monotonic,
}

pub(super) async fn run(tier: &Arc<Tier>) {
    let mut done = Done::default();
    loop {
        let image = tier.node.image();
        let result = if image.brokers().map(|broker| broker.id).find(|id| image.is_live(*id)) == Some(tier.node.id()) {
            maintain(tier, &image, &mut done).await
        } else {
            done = Done::default();
            // So that every broker reports a store that it cannot reach, also before any topic needs it.
            tier.check_owner().await
        };
        match result {
            Ok(()) => tier.status.on_success(Subject::Cluster),
            Err(error) => tier.status.on_failure(&tier.node, Subject::Cluster, &error),
        }
        tier.node.os.clock.sleep(super::interval(tier)).await;
    }
}

async fn maintain(tier: &Tier, image: &Image, done: &mut Done) -> Result<(), TierError> {
    tier.check_owner().await?;
    let now = tier.node.monotonic();
    if now >= done.recheck_at {
        *done = Done { recheck_at: now + RECHECK, sweeps_until: Some(now + LATE_UPLOADS), ..Done::default() };
    }
    let topics = std::mem::replace(&mut done.topics, image.topics().map(|topic| topic.id).collect());
    if !topics.is_subset(&done.topics) {
        done.sweeps_until = Some(now + LATE_UPLOADS);
    }
    // First, so that a restore does not bring back a topic whose records are gone.
    let backed_up = if tier.option(TIER_BACKUP_ENABLE) { back_up(tier, image, done).await } else { Ok(()) };
    if let Some(until) = done.sweeps_until {
        let listed = tier.store.list(names::TOPICS).await?;
        // Only a recorded deletion counts. A topic can also be unknown because the metadata is older than the store.
        for id in listed.iter().filter_map(|entry| names::topic_of(entry)).filter(|id| image.is_deleted(*id)).collect::<Vec<_>>() {
            tier.recheck_owner().await?;
            tier.store.delete_directory(&names::topic(id)).await?;
        }
        done.sweeps_until = Some(until).filter(|until| now < *until);
    }
    backed_up
}

async fn back_up(tier: &Tier, image: &Image, done: &mut Done) -> Result<(), TierError> {
    let bytes =
        image.with_defaults(&topic_defaults(tier)).to_backup().ok_or_else(|| TierError::Backup("it cannot be encoded".to_owned()))?;
    if done.backup.as_ref() == Some(&bytes) {
        return Ok(());
    }
    let (number, stored) = load_backup(tier).await?;
    let is_unknown = |id: TopicId| image.topic_by_id(id).is_none() && !image.is_deleted(id);
    // Once this cluster has its own internal topic, the backup's can no longer be restored.
    let is_superseded = |name: &str| is_internal(name) && image.topic(name).is_some();
    if let Some(topic) = stored.iter().flat_map(Image::topics).find(|topic| is_unknown(topic.id) && !is_superseded(&topic.name)) {
        let remedy = "run `milena cluster restore`, or set another rsm.config.key.prefix";
        return Err(TierError::Backup(format!("the last backup has topic {}, which this cluster does not know; {remedy}", topic.name)));
    }
    if stored.and_then(|stored| stored.to_backup()).as_ref() != Some(&bytes) {
        tier.recheck_owner().await?;
        tier.append(names::METADATA, number + 1, bytes.clone().into(), BACKUPS_KEPT).await?;
    }
    done.backup = Some(bytes);
    Ok(())
}

fn topic_defaults(tier: &Tier) -> TopicConfig {
    TopicConfig::effective(&Default::default(), &tier.node.options.config().settings)
}

async fn load_backup(tier: &Tier) -> Result<(u64, Option<Image>), TierError> {
    let number = tier.latest_number(names::METADATA).await?;
    if number == 0 {
        return Ok((0, None));
    }
    let corrupt = || TierError::Corrupt(tier.store.full_name(&names::numbered(names::METADATA, number)));
    Ok((number, Some(Image::from_backup(&tier.read_numbered(names::METADATA, number).await?).ok_or_else(corrupt)?)))
}

/// Describes the backup. With `executes`, this cluster also takes the store's prefix over and gets the backup's metadata.
pub(crate) async fn restore(tier: &Tier, executes: bool, topic: Option<&str>) -> Result<BackupReport, String> {
    let (claim, owner) = tier.owner().await.map_err(|error| error.to_string())?;
    let backup = load_backup(tier).await.map_err(|error| error.to_string())?.1;
    let mut backup = backup.ok_or_else(|| format!("the store has no backup in {}", tier.store.full_name(names::METADATA)))?;
    let pinned = backup.pin_defaults(&topic_defaults(tier), topic.is_none());
    let backup = match topic {
        Some(name) => backup.with_only_topic(name).ok_or_else(|| format!("the backup has no user topic {name:?}"))?,
        None => backup,
    };
    let image = tier.node.image();
    check_restorable(&image, &backup, owner.as_ref() == Some(&tier.node.cluster.id))?;
    if executes {
        if owner.as_ref() != Some(&tier.node.cluster.id) {
            tier.claim(claim).await.map_err(|error| error.to_string())?;
            tier.recheck_owner().await.map_err(|error| error.to_string())?;
        }
        for request in backup.restore_requests().ok_or("the backup cannot be encoded")? {
            tier.node.cluster.call_extension(request).await.map_err(|error| error.to_string())??;
        }
    }
    let mut report = BackupReport::default();
    (report.cluster_id, report.acls, report.credentials) = (owner, backup.acls().len() as u64, backup.scram_credentials().count() as u64);
    for topic in backup.backed_up_topics() {
        let (mut listed, mode) = (BackupTopic::default(), Policy::of(&tier.node, &backup, &topic.name).mode);
        (listed.name, listed.partitions) = (topic.name.to_string(), topic.partitions.size() as u64);
        listed.has_records = matches!(mode, Mode::Tiered | Mode::Backup);
        listed.pinned = pinned.iter().filter(|(name, _)| *name == listed.name).map(|(_, option)| option.clone()).collect();
        report.topics.push(listed);
    }
    Ok(report)
}

/// Refuses a restore that could not be completed, before it changes anything.
fn check_restorable(image: &Image, backup: &Image, is_owner: bool) -> Result<(), String> {
    let is_missing = |id: TopicId| image.topic_by_id(id).is_none() && !image.is_deleted(id);
    let brokers = image.brokers().filter(|broker| image.is_live(broker.id)).count();
    for topic in backup.backed_up_topics().filter(|topic| is_missing(topic.id)) {
        let replicas = topic.partitions.values().map(|partition| partition.replicas.len()).min().unwrap_or(1);
        if image.topic(&topic.name).is_some() {
            let remedy = "restore into a new cluster before any client uses it, or restore single topics with --topic";
            return Err(format!("this cluster has its own topic {}; {remedy}", topic.name));
        } else if replicas > brokers {
            return Err(format!("topic {} has {replicas} replicas, but only {brokers} brokers are live", topic.name));
        }
    }
    // The backup's options and ACLs would undo what has changed here since.
    let is_complete = is_owner && backup.topics().next().is_some() && !backup.backed_up_topics().any(|topic| is_missing(topic.id));
    if is_complete { Err(milena_admin::storage::NOTHING_TO_RESTORE.to_owned()) } else { Ok(()) }
}

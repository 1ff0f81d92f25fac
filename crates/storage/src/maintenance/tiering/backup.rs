//! Keeps the backup of the metadata current, and removes what deleted topics and earlier owners have left in the store.
//!
//! Two brokers may briefly do so at once, which the numbering of the backups makes safe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_config::TopicConfig;
use milena_config::broker::TIER_BACKUP_ENABLE;
use milena_engine::metadata::{Image, is_internal};
use milena_engine::tier::names;
use milena_engine::tier::report::ReportedBackup;
use milena_engine::tier::upkeep::{LATE_UPLOADS_MS, may_delete_topic};
use milena_engine::types::{Monotonic, Timestamp, TopicId};
use milena_os::store::StoreError;
use milena_support::CollectByInsert;

use super::cluster::list_topics;
use crate::replica::tier::owner::Owner;
use crate::replica::tier::{Tier, TierError};

const BACKUPS_KEPT: usize = 10;
const LATE_UPLOADS: Duration = Duration::from_millis(LATE_UPLOADS_MS.unsigned_abs());
/// How often the store is checked although the metadata has not changed.
const RECHECK: Duration = Duration::from_secs(3600);
/// The note of a deleted topic while its objects are being removed for the first time.
const DELETION_BEGUN: &[u8] = b"begun";

/// What this broker has done since it took on the work.
#[derive(Debug, Default)]
pub(super) struct Backups {
    /// The number of the latest backup, and its contents without the time.
    written: Option<(u64, Vec<u8>)>,
    /// The topics of the last round.
    topics: BTreeSet<TopicId>,
    /// Deleted topics are looked for in every round until then.
    sweeps_until: Option<Monotonic>,
    recheck_at: Monotonic,
    /// The owner whose predecessors' reports are deleted.
    tidied_as: Option<Owner>,
    last_round: Option<Round>,
}

/// The metadata that a round has backed up.
#[derive(Debug)]
struct Round {
    image: Arc<Image>,
    /// The image has every change before this time.
    current_at: Timestamp,
}

impl Backups {
    pub(super) async fn maintain(&mut self, tier: &Tier, owner: Owner) -> Result<(), TierError> {
        let (now, is_current) = (tier.node.now(), tier.node.cluster.controller.has_current_metadata());
        let image = tier.node.image();
        if now.monotonic >= self.recheck_at || tier.faults.backup.swap(false, Ordering::Relaxed) {
            let last_round = self.last_round.take();
            *self = Self {
                recheck_at: now.monotonic + RECHECK,
                sweeps_until: Some(now.monotonic + LATE_UPLOADS),
                last_round,
                ..Self::default()
            };
        }
        let topics = std::mem::replace(&mut self.topics, image.topics_with_held().map(|topic| topic.id).collect_by_insert());
        if !topics.is_subset(&self.topics) {
            self.sweeps_until = Some(now.monotonic + LATE_UPLOADS);
        }
        let is_enabled = tier.option(TIER_BACKUP_ENABLE);
        // A backup with a partition whose recovery point is unknown would make a restore move every group to its start.
        if let Some(last) = self.last_round.as_ref().filter(|_| is_enabled) {
            tier.report_new_partitions(owner, &last.image, last.current_at, &image).await?;
        }
        let current_at = if is_current { Some(now.wall) } else { self.last_round.as_ref().map(|last| last.current_at) };
        self.last_round = current_at.map(|current_at| Round { image: image.clone(), current_at });
        // Before the deletions, so that a restore does not bring back a topic whose records are gone.
        let number = if is_enabled { self.back_up(tier, owner, (&image, now.wall)).await? } else { 0 };
        if is_current || !is_enabled {
            tier.status.set_backup(Some(ReportedBackup {
                is_enabled,
                is_stuck: false,
                number,
                current_at: is_enabled.then_some(now.wall),
            }));
        }
        if let Some(until) = self.sweeps_until {
            delete_topics(tier, owner, &image, is_enabled).await?;
            self.sweeps_until = Some(until).filter(|until| now.monotonic < *until);
        }
        if self.tidied_as != Some(owner) {
            tidy(tier, owner, &image).await?;
            self.tidied_as = Some(owner);
        }
        Ok(())
    }

    /// Returns the number of the backup that equals `image`.
    async fn back_up(&mut self, tier: &Tier, owner: Owner, (image, now): (&Image, Timestamp)) -> Result<u64, TierError> {
        let encode = |image: &Image| image.to_backup().ok_or_else(|| TierError::Backup("it cannot be encoded".to_owned()));
        let image = image.with_defaults(&topic_defaults(tier));
        let (bytes, numbers) = (encode(&image)?, tier.numbers(names::METADATA).await?);
        let mut number = numbers.last().copied().unwrap_or(0);
        if self.written.as_ref().is_some_and(|written| (written.0, &written.1) == (number, &bytes)) {
            return Ok(number);
        }
        let stored = load_latest_intact(tier, &numbers).await?;
        if let Some(topic) = stored.as_ref().and_then(|(_, stored)| unknown_topic(&image, stored)) {
            let remedy = "run `milena cluster restore`, or set another rsm.config.key.prefix";
            return Err(TierError::Backup(format!("the last backup has topic {topic}, which this cluster does not know; {remedy}")));
        }
        for topic in stored.iter().flat_map(|(_, stored)| stored.topics_with_held()).filter(|topic| image.is_deleted(topic.id)) {
            // This backup is older than the removal of the topic's objects, so somebody has put a copy of the store back.
            if emptied_at(tier, topic.id).await?.is_some() {
                note_emptied(tier, topic.id, Timestamp(0)).await?;
            }
        }
        let latest = stored.filter(|(intact, _)| *intact == number).and_then(|(_, stored)| stored.stamped(None).to_backup());
        if latest.as_ref() != Some(&bytes) {
            // A report may have promised a number that the store has lost.
            number = number.max(self.written.as_ref().map_or(0, |written| written.0)) + 1;
            tier.confirm_owner(owner).await?;
            tier.append(names::METADATA, number, encode(&image.stamped(Some(now)))?.into(), BACKUPS_KEPT).await?;
        }
        self.written = Some((number, bytes));
        Ok(number)
    }
}

/// Makes this cluster's metadata the latest backup, whatever topics the former owner's has.
pub(super) async fn overrule(tier: &Tier) -> Result<(), TierError> {
    let image = tier.node.image().with_defaults(&topic_defaults(tier)).stamped(Some(tier.node.now().wall));
    let bytes = image.to_backup().ok_or_else(|| TierError::Backup("it cannot be encoded".to_owned()))?;
    tier.append(names::METADATA, tier.latest_number(names::METADATA).await? + 1, bytes.into(), BACKUPS_KEPT).await
}

/// The name of a topic in `backup` that the cluster with `image` has yet to restore.
pub(super) fn unknown_topic(image: &Image, backup: &Image) -> Option<String> {
    let is_unknown = |id: TopicId| image.topic_or_held(id).is_none() && !image.is_deleted(id);
    // Once this cluster has its own internal topic, the backup's can no longer be restored.
    let is_superseded = |name: &str| is_internal(name) && image.topic(name).is_some();
    backup.topics_with_held().find(|topic| is_unknown(topic.id) && !is_superseded(&topic.name)).map(|topic| topic.name.to_string())
}

pub(super) fn topic_defaults(tier: &Tier) -> TopicConfig {
    TopicConfig::effective(&Default::default(), &tier.node.options.config().settings)
}

/// `None` if the backup is corrupt.
pub(super) async fn load(tier: &Tier, number: u64) -> Result<Option<Image>, TierError> {
    Ok(Image::from_backup(&tier.read_numbered(names::METADATA, number).await?))
}

/// The latest of the backups with the ascending `numbers` that is not corrupt.
pub(super) async fn load_latest_intact(tier: &Tier, numbers: &[u64]) -> Result<Option<(u64, Image)>, TierError> {
    for &number in numbers.iter().rev() {
        if let Some(backup) = load(tier, number).await? {
            return Ok(Some((number, backup)));
        }
    }
    Ok(None)
}

/// Only a recorded deletion counts (T8). A topic can also be unknown because the metadata is older than the store.
async fn delete_topics(tier: &Tier, owner: Owner, image: &Image, has_backups: bool) -> Result<(), TierError> {
    let deleted: Vec<TopicId> = list_topics(tier, names::TOPICS).await?.into_iter().filter(|id| image.is_deleted(*id)).collect();
    if deleted.is_empty() {
        return Ok(());
    }
    let backup = if has_backups { load_latest_intact(tier, &tier.numbers(names::METADATA).await?).await? } else { None };
    for id in deleted {
        let is_in_backup = backup.as_ref().is_some_and(|(_, backup)| backup.topic_or_held(id).is_some());
        let (now, emptied_at) = (tier.node.now().wall, emptied_at(tier, id).await?);
        if may_delete_topic(now, is_in_backup, emptied_at) {
            assert!(image.topic_or_held(id).is_none() && !is_in_backup, "T8: neither the cluster nor a restore has the topic");
            // A fence cannot stop the requests that follow the check, so a successor learns about them from the note.
            if emptied_at.is_none() {
                tier.store.put(&names::deleted(id), DELETION_BEGUN.into()).await?;
            }
            tier.confirm_owner(owner).await?;
            tier.store.delete_directory(&names::topic(id)).await?;
            if emptied_at.is_none() {
                note_emptied(tier, id, tier.node.now().wall).await?;
            }
        }
    }
    Ok(())
}

/// When the objects of a deleted topic were removed. A note that cannot be read counts as old, which deletes nothing.
async fn emptied_at(tier: &Tier, id: TopicId) -> Result<Option<Timestamp>, TierError> {
    match tier.store.get(&names::deleted(id), None).await {
        Ok(text) if text == DELETION_BEGUN => Ok(None),
        Ok(text) => Ok(Some(Timestamp(String::from_utf8_lossy(&text).parse().unwrap_or(0)))),
        Err(StoreError::NotFound(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Whether an owner has begun to remove the objects of a topic that has a note, and may still do so.
pub(super) async fn is_being_emptied(tier: &Tier, id: TopicId) -> Result<bool, TierError> {
    Ok(emptied_at(tier, id).await?.is_none())
}

async fn note_emptied(tier: &Tier, id: TopicId, time: Timestamp) -> Result<(), TierError> {
    Ok(tier.store.put(&names::deleted(id), time.get().to_string().into()).await?)
}

/// Deletes the reports of earlier owners and of removed brokers, and the notes about deletions that the metadata has forgotten.
async fn tidy(tier: &Tier, owner: Owner, image: &Image) -> Result<(), TierError> {
    let reports = tier.store.list(names::REPORTS).await?;
    let reports = reports.iter().filter_map(|entry| names::report_of(entry));
    let outdated = reports.filter(|(epoch, broker)| *epoch < owner.epoch || (*epoch == owner.epoch && image.broker(*broker).is_none()));
    let mut objects: Vec<String> = outdated.map(|(epoch, broker)| names::report(epoch, broker)).collect();
    objects.extend(list_topics(tier, names::DELETED).await?.into_iter().filter(|id| !image.is_deleted(*id)).map(names::deleted));
    if !objects.is_empty() {
        tier.confirm_owner(owner).await?;
    }
    for name in objects {
        tier.store.delete(&name).await?;
    }
    Ok(())
}

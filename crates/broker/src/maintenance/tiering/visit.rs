//! One visit to a partition, and the steps that every replica takes: reading the manifest, evicting, and a follower's restart.

use std::sync::Arc;
use std::time::Duration;

use milena_config::tiering::TopicTiering;
use milena_engine::journal::Key;
use milena_engine::log::reserve::Pressure;
use milena_engine::log::{Log, Producers};
use milena_engine::planted::Planted;
use milena_engine::tier::{Kind, Listing, Manifest, Mode, SegmentId, TierSegment, names, plan};
use milena_engine::types::{LeaderEpoch, Monotonic, Offset};

use super::Tiering;
use crate::replica::Replicas;
use crate::replica::partition::tiered::{Moved, Restart};
use crate::replica::partition::{OutOfService, Partition};
use crate::replica::tier::{Policy, Tier, TierError};

/// What one visit leaves for the next.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) backoff: Duration,
    /// The leader epoch in which this broker last compared the manifest with the store. Reset by any failure.
    pub(super) surveyed_in: Option<LeaderEpoch>,
    /// When the next comparison is due, even if nothing is uploaded.
    pub(super) survey_at: Monotonic,
    /// Since when stable records have not been uploaded.
    pub(super) unstored_since: Option<Monotonic>,
    /// Records that only the store had are gone from it.
    pub(super) loss: Option<TierError>,
}

/// When the partition needs its next visit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Soon,
    NextRound,
}

/// See the module documentation.
pub(super) struct Visit<'a> {
    pub(super) tiering: &'a Tiering,
    pub(super) tier: &'a Arc<Tier>,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) partition: &'a Arc<Partition>,
    pub(super) key: Key,
    pub(super) policy: Policy,
}

impl From<OutOfService> for TierError {
    fn from(_: OutOfService) -> Self {
        Self::Changed
    }
}

impl Visit<'_> {
    pub(super) async fn run(&self, progress: &mut Progress) -> Result<Next, TierError> {
        let partition = self.partition;
        let has_tiered = partition.log_start() < partition.local_start();
        if self.policy.tiering.deletes_on_disable && !self.policy.tiering.is_enabled && has_tiered {
            partition.drop_tiered_below(self.replicas, partition.local_start());
            return Ok(Next::Soon);
        }
        let start = partition.tier_start();
        if partition.is_out_of_service() {
            self.tier.status.set_pending(self.key, None);
            return Ok(Next::NextRound);
        } else if partition.awaits_store() {
            return self.resume().await;
        }
        let lacks_manifest = has_tiered && self.tier.known_manifest(self.key).is_none();
        if start.is_doubtful || start.is_unchecked || lacks_manifest {
            let manifest = self.load_manifest().await?;
            let has_listed = start.is_unchecked && partition.log_end() >= manifest.end() && !partition.is_leader();
            // As a leader it would take unlisted segments for garbage, so it stays unchecked until one has set them aside (T6).
            if has_listed && self.set_aside_unlisted(&manifest).await?.is_none() {
                partition.on_tier_continued(self.replicas);
            }
        }
        let next = if partition.is_leader() {
            self.lead(progress).await?
        } else {
            (progress.surveyed_in, progress.unstored_since, progress.loss) = (None, None, None);
            self.tier.status.set_pending(self.key, None);
            if let Some(moved) = partition.moved_to_tier() {
                return self.follow_into_tier(moved).await;
            }
            Next::NextRound
        };
        self.evict(progress).await.map(|()| next)
    }

    /// Reads the latest manifest, and takes the log start from it where the replica's own depends on the tier.
    pub(super) async fn load_manifest(&self) -> Result<Arc<Manifest>, TierError> {
        self.tier.check_owner().await?;
        let _lookup = self.tiering.lookups.acquire().await;
        let manifest = self.tier.load_manifest(self.key).await?;
        let is_tier = manifest.kind == Kind::Tier && !manifest.segments().is_empty();
        self.partition.on_tier_found(if is_tier { manifest.start()..manifest.end() } else { Offset::ZERO..Offset::ZERO });
        if is_tier && self.partition.log_start() < self.partition.local_start() {
            self.partition.drop_tiered_below(self.replicas, manifest.start());
        }
        Ok(manifest)
    }

    /// The segments that have objects in the store.
    pub(super) async fn list_segments(&self) -> Result<Listing, TierError> {
        let _lookup = self.tiering.lookups.acquire().await;
        Ok(Listing::new(&self.tier.store.list_all(&names::segments(self.key)).await?))
    }

    /// `manifest` with the unlisted segments beyond its end set aside, and the first of them. `None` if the store has none.
    pub(super) async fn set_aside_unlisted(&self, manifest: &Manifest) -> Result<Option<(Manifest, SegmentId)>, TierError> {
        let (mut next, present) = (manifest.clone(), self.list_segments().await?);
        Ok(next.set_aside_unlisted(self.tier.node.now().wall, present.ids()).map(|first| (next, first)))
    }

    /// The topic's options, except that a full disk keeps nothing that the store has.
    pub(super) fn tiering(&self) -> TopicTiering {
        let mut tiering = self.policy.tiering;
        if self.partition.pressure() > Pressure::None && !tiering.is_copy_disabled {
            tiering.local_retention_bytes = Some(0);
        }
        tiering
    }

    /// Applies the local retention, after it has seen the records' objects in the store (T3).
    async fn evict(&self, progress: &mut Progress) -> Result<(), TierError> {
        let (now, tiering) = (self.tier.node.now().wall, self.tiering());
        let damaged = self.partition.integrity(|integrity| integrity.next_segment(Offset::ZERO));
        let evictable = |log: &Log, stored_end: Offset| plan::evictable_to(now, log, &tiering, stored_end, damaged);
        let known_end = self.tier.known_manifest(self.key).filter(|_| self.partition.is_leader()).map(|manifest| manifest.end());
        let has_work = self.partition.look(|log, view| evictable(log, known_end.unwrap_or(view.last_stable)).is_some())?;
        if self.policy.mode == Mode::Tiered && Planted::EvictBeforeUpload.is_on() {
            self.partition.evict(self.replicas, |log, view| evictable(log, view.high_watermark));
        }
        if self.policy.mode != Mode::Tiered || !has_work {
            return Ok(());
        }
        let manifest = self.load_manifest().await?;
        let stored_end = |log: &Log| if manifest.segments().is_empty() { Offset::ZERO } else { manifest.agreed_end(log) };
        if manifest.kind != Kind::Tier || self.partition.look(|log, _| evictable(log, stored_end(log)).is_none())? {
            return Ok(());
        }
        let present = self.list_segments().await?;
        self.partition.evict(self.replicas, |log, view| {
            let missing = manifest.segments().iter().find(|segment| segment.end > log.start() && !present.has(segment));
            progress.surveyed_in = progress.surveyed_in.filter(|_| missing.is_none());
            evictable(log, stored_end(log).min(view.high_watermark).min(missing.map_or(view.log_end, |segment| segment.id.base)))
        });
        Ok(())
    }

    /// Restarts a follower at the end of the first tier segment from which the leader can continue.
    async fn follow_into_tier(&self, moved: Moved) -> Result<Next, TierError> {
        let manifest = self.load_manifest().await?;
        // After an unclean election, only the new leader's manifest is known to share its history.
        if Some(manifest.writer_epoch) < self.tier.node.image().unclean_epoch(self.key.topic, self.key.partition) {
            return Err(TierError::Changed);
        }
        let segment = manifest.segments().iter().find(|segment| segment.end >= moved.continues_at && manifest.kind == Kind::Tier);
        let segment = segment.ok_or_else(|| TierError::Unlisted(manifest.end().min(moved.continues_at.plus(-1))..moved.continues_at))?;
        let restart = Restart { stored: manifest.start()..segment.end, snapshot: self.producers_after(segment).await?.to_snapshot() };
        self.partition.restart_in_tier(self.replicas, Some(moved), restart);
        Ok(Next::NextRound)
    }

    /// The producer state at the end of `segment`. A truncated segment has none.
    pub(super) async fn producers_after(&self, segment: &TierSegment) -> Result<Producers, TierError> {
        if segment.is_truncated {
            return Ok(Producers::default());
        }
        let corrupt = || TierError::Corrupt(self.tier.store.full_name(&names::index(self.key, segment.id)));
        Producers::from_snapshot(self.tier.index(self.key, segment).await?.snapshot()).ok_or_else(corrupt)
    }
}

//! One visit to a partition, and the steps that every replica takes: reading the manifest, and a follower's restart.

use std::sync::Arc;
use std::time::Duration;

use milena_config::tiering::TopicTiering;
use milena_engine::journal::Key;
use milena_engine::log::Producers;
use milena_engine::log::reserve::Pressure;
use milena_engine::metadata::EPOCH_MARGIN;
use milena_engine::tier::point::RecoveryPoint;
use milena_engine::tier::{Kind, Listing, Manifest, SegmentId, TierSegment, names};
use milena_engine::types::{LeaderEpoch, Monotonic, Offset};

use super::Tiering;
use super::survey::Survey;
use crate::replica::Replicas;
use crate::replica::partition::tiered::{Moved, Restart};
use crate::replica::partition::{OutOfService, Partition};
use crate::replica::tier::owner::Owner;
use crate::replica::tier::{Policy, Tier, TierError};

/// The owner and the leader epoch in which a broker writes a partition's objects.
pub(super) type Writer = (Owner, LeaderEpoch);

/// What one visit leaves for the next.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) backoff: Duration,
    /// As this writer, the broker has read the latest manifest. Reset by any failure.
    pub(super) loaded_as: Option<Writer>,
    /// As this writer, the broker has fenced earlier owners and set unlisted segments aside.
    pub(super) secured_as: Option<Writer>,
    pub(super) survey: Survey,
    pub(super) point: RecoveryPoint,
    /// Since when stable records have not been uploaded.
    pub(super) unstored_since: Option<Monotonic>,
    /// How long they may have waited at the previous leader.
    pub(super) inherited_wait: Duration,
}

/// When the partition needs its next visit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Next {
    Soon,
    NextRound,
}

impl Next {
    pub(super) fn soon_if(has_work: bool) -> Self {
        if has_work { Self::Soon } else { Self::NextRound }
    }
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
            self.stop_leading(progress);
            return Ok(Next::NextRound);
        } else if partition.awaits_store() {
            return self.resume(progress).await;
        }
        let is_rehearsal = self.is_rehearsal();
        let known = self.tier.known_manifest(self.key);
        // Before any request, so that the delays grow while the store is down.
        if !is_rehearsal {
            self.note_overdue_eviction()?;
        }
        if known.is_none() && partition.is_leader() && !is_rehearsal {
            self.note_pending(progress, &Manifest::default())?;
        }
        // The owner's retention keeps deleting what a rehearsal reads.
        let is_outrun = is_rehearsal && known.as_ref().is_some_and(|known| known.start() > partition.log_start());
        if start.is_doubtful || start.is_unchecked || (has_tiered && (known.is_none() || is_outrun)) {
            let manifest = self.load_manifest().await?;
            let has_listed = start.is_unchecked && partition.log_end() >= manifest.end() && !partition.is_leader();
            // As a leader it would take unlisted segments for garbage, so it stays unchecked until one has set them aside (T6).
            if has_listed && self.set_aside_unlisted(&manifest).await?.is_none() {
                partition.on_tier_continued(self.replicas);
            }
        }
        let mut next = Next::NextRound;
        // A replicated log commits the restored records only after it has begun to serve its followers.
        if let Some(known) = known.filter(|known| is_outrun && partition.is_leader() && known.start() <= partition.log_end()) {
            self.skip_deleted(&known);
            next = if known.kind == Kind::Backup { Next::Soon } else { next };
        }
        if partition.is_leader() && !is_rehearsal {
            next = self.lead(progress).await?;
        } else {
            self.stop_leading(progress);
            if let Some(moved) = partition.moved_to_tier() {
                return self.follow_into_tier(moved).await;
            }
        }
        if is_rehearsal { Ok(next) } else { Ok(next.min(self.evict().await?)) }
    }

    /// What is wrong with the partition's objects or uploads, although the visit has succeeded.
    pub(super) fn lasting_problem(&self) -> Option<TierError> {
        let manifest = self.tier.known_manifest(self.key);
        let mut faults = manifest.map(|manifest| self.tier.faults.of(self.key, &manifest)).unwrap_or_default();
        // A follower matters only for the records that it keeps because of the damage.
        faults.retain(|id, _| self.partition.is_leader() || self.keeps_records_of(*id));
        faults.into_values().next().or_else(|| self.stopped_uploads().filter(|_| self.partition.is_leader()).map(TierError::Stopped))
    }

    fn keeps_records_of(&self, id: SegmentId) -> bool {
        let manifest = self.tier.known_manifest(self.key).filter(|manifest| manifest.kind == Kind::Tier);
        manifest.is_some_and(|manifest| manifest.segment(id).is_some_and(|segment| segment.end > self.partition.local_start()))
    }

    fn is_rehearsal(&self) -> bool {
        self.tier.node.image().store_role().is_rehearsal
    }

    pub(super) fn stop_leading(&self, progress: &mut Progress) {
        *progress = Progress { backoff: progress.backoff, secured_as: progress.secured_as, ..Progress::default() };
        self.tier.status.set_pending(self.key, None);
        self.tier.status.set_point(self.key, None);
    }

    /// Reads the latest manifest, and takes the log start from it where the replica's own depends on the tier.
    pub(super) async fn load_manifest(&self) -> Result<Arc<Manifest>, TierError> {
        let owner = self.tier.check_reader().await?;
        let _lookup = self.tiering.lookups.acquire().await;
        let manifest = self.tier.load_manifest(self.key).await?;
        if let Some(owner) = owner.filter(|owner| manifest.owner_epoch > owner.manifest_epoch) {
            self.tier.confirm_owner(owner).await?;
            return Err(TierError::LaterOwner);
        }
        let is_tier = manifest.kind == Kind::Tier && !manifest.segments().is_empty();
        self.partition.on_tier_found(if is_tier { manifest.start()..manifest.end() } else { Offset::ZERO..Offset::ZERO });
        let tiered = self.partition.log_start()..self.partition.local_start();
        if is_tier && !tiered.is_empty() {
            // After the prefix was taken back, the start is what another cluster has deleted to.
            if owner.is_some()
                && manifest.writer_epoch.get() >= self.partition.leader_epoch().get() + EPOCH_MARGIN / 2
                && manifest.start() > tiered.start
            {
                return Err(TierError::Unlisted(tiered.start..manifest.start().min(tiered.end)));
            }
            self.partition.drop_tiered_below(self.replicas, manifest.start());
        }
        Ok(manifest)
    }

    /// One page of the segments from `from` on that have objects in the store.
    pub(super) async fn list_segments(&self, from: Offset) -> Result<Listing, TierError> {
        let _lookup = self.tiering.lookups.acquire().await;
        self.tier.list_segments(self.key, from).await
    }

    /// `manifest` with the unlisted segments beyond its end set aside, and the first of them. `None` if the store has none.
    pub(super) async fn set_aside_unlisted(&self, manifest: &Manifest) -> Result<Option<(Manifest, SegmentId)>, TierError> {
        let (mut found, mut from) = (Vec::new(), Some(manifest.end()));
        while let Some(offset) = from {
            let page = self.list_segments(offset).await?;
            found.extend(page.ids());
            from = page.next();
        }
        let mut next = manifest.clone();
        Ok(next.set_aside_unlisted(self.tier.node.now().wall, found.into_iter()).map(|first| (next, first)))
    }

    /// The topic's options, except that a full disk keeps nothing that the store has.
    pub(super) fn tiering(&self) -> TopicTiering {
        let mut tiering = self.policy.tiering;
        if self.partition.pressure() > Pressure::None && !tiering.is_copy_disabled {
            tiering.local_retention_bytes = Some(0);
        }
        tiering
    }

    /// Restarts a follower at the end of the first tier segment from which the leader can continue.
    async fn follow_into_tier(&self, moved: Moved) -> Result<Next, TierError> {
        let (manifest, is_rehearsal) = (self.load_manifest().await?, self.is_rehearsal());
        // After an unclean election, only the new leader's manifest is known to share its history.
        if !is_rehearsal && Some(manifest.writer_epoch) < self.tier.node.image().unclean_epoch(self.key.topic, self.key.partition) {
            return Err(TierError::Changed);
        }
        let segment = manifest.segments().iter().find(|segment| segment.end >= moved.continues_at && manifest.kind == Kind::Tier);
        let segment = segment.ok_or_else(|| TierError::Unlisted(manifest.end().min(moved.continues_at.plus(-1))..moved.continues_at))?;
        // The owner may have merged the rehearsal's last segment with later ones, whose records the rehearsal must not get.
        let (end, producers) = if is_rehearsal && segment.end > moved.continues_at {
            (moved.continues_at, Producers::default())
        } else {
            (segment.end, self.producers_after(segment).await?)
        };
        let restart = Restart { stored: manifest.start().min(end)..end, snapshot: producers.to_snapshot() };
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

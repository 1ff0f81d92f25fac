//! A leader's visit: it derives the next manifest from its log, uploads what that adds, commits it, and deletes what it no longer lists.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::TIER_UPLOAD_DEADLINE_MS;
use milena_config::tiering::TopicTiering;
use milena_engine::log::Log;
use milena_engine::replica::view::View;
use milena_engine::tier::plan::{self, Urgency};
use milena_engine::tier::{Kind, Listing, Manifest, Mode, SegmentId, TierSegment, names};
use milena_engine::types::{LeaderEpoch, Offset};

use super::visit::{Next, Progress, Visit};
use crate::replica::tier::TierError;

/// How often the leader of an idle partition checks that the store still has its objects.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3600);

impl Visit<'_> {
    pub(super) async fn lead(&self, progress: &mut Progress) -> Result<Next, TierError> {
        let (partition, epoch) = (self.partition, self.partition.leader_epoch());
        let has_tiered = partition.log_start() < partition.local_start();
        let known = self.tier.known_manifest(self.key);
        if self.policy.mode == Mode::Off && !has_tiered && known.as_ref().is_none_or(|known| known.kind == Kind::Backup) {
            progress.loss = None;
            self.tier.status.set_pending(self.key, None);
            return Ok(Next::NextRound);
        }
        // Before any request, so that the delay grows while the store is down.
        self.note_pending(progress, known.as_deref().unwrap_or(&Manifest::default()))?;
        let (stored, present) =
            match known.filter(|_| progress.surveyed_in == Some(epoch) && self.tier.node.monotonic() < progress.survey_at) {
                Some(known) => (known, None),
                None => (self.load_manifest().await?, Some(self.list_segments().await?)),
            };
        if stored.writer_epoch > epoch {
            return Err(TierError::Fenced(stored.writer_epoch));
        }
        let awaits_start = self.adopt_backup_start(&stored)?;
        let mut next = Manifest::clone(&stored);
        self.reconcile(&mut next, present.as_ref())?;
        let ranges = self.plan(progress, &mut next)?;
        let has_uploaded = self.upload(&mut next, ranges, epoch).await?;
        let has_garbage = present.as_ref().is_some_and(|present| !garbage(&stored, present, epoch).is_empty());
        let is_unclean = Some(stored.writer_epoch) < self.tier.node.image().unclean_epoch(self.key.topic, self.key.partition);
        let (current, present) = if next != *stored || has_garbage || (is_unclean && stored.number > 0) {
            let (committed, present) = self.commit(next, epoch).await?;
            (committed, Some(present))
        } else {
            (stored, present)
        };
        progress.surveyed_in = Some(epoch);
        if let Some(present) = present {
            progress.survey_at = self.tier.node.monotonic() + SURVEY_INTERVAL;
            self.check_presence(progress, &current, &present);
        }
        self.tier.status.set_pending(self.key, None);
        if has_uploaded {
            progress.unstored_since =
                progress.unstored_since.filter(|_| !self.is_overdue(progress) || self.has_closed_after(current.end()));
        }
        self.note_pending(progress, &current)?;
        Ok(if awaits_start || (has_uploaded && self.has_closed_after(current.end())) { Next::Soon } else { Next::NextRound })
    }

    /// A restored log begins with a whole batch, so its start may lie before the backup's. Returns whether that is not committed yet.
    fn adopt_backup_start(&self, manifest: &Manifest) -> Result<bool, TierError> {
        let start = manifest.start();
        let (is_behind, is_committed) =
            self.partition.look(|log, view| (log.start() < start && start <= manifest.agreed_end(log), start <= view.high_watermark))?;
        let applies = is_behind && manifest.kind == Kind::Backup && !manifest.segments().is_empty();
        if applies && is_committed {
            self.partition.note_retained_from(start);
            self.replicas.replication.log_start_moved.notify_one();
        }
        Ok(applies && !is_committed)
    }

    fn has_closed_after(&self, offset: Offset) -> bool {
        self.partition.look(|log, view| log.segments().iter().any(|it| offset < it.base && it.base <= view.last_stable)).unwrap_or(false)
    }

    /// What is uploaded in the topic's mode. `None` if nothing is.
    fn upload_rules(&self) -> Option<TopicTiering> {
        let mut backup = TopicTiering::default();
        backup.copy_lag_ms = Some(0);
        match self.policy.mode {
            Mode::Tiered => Some(self.tiering()).filter(|tiering| !tiering.is_copy_disabled),
            // A backup would replace records that only the tier has.
            Mode::Backup => Some(backup).filter(|_| self.partition.log_start() == self.partition.local_start()),
            Mode::Off | Mode::Deleting => None,
        }
    }

    /// A topic that postpones its uploads has no deadline.
    fn is_overdue(&self, progress: &Progress) -> bool {
        let deadline = u64::try_from(self.tier.option(TIER_UPLOAD_DEADLINE_MS)).ok().map(Duration::from_millis);
        let is_prompt = self.upload_rules().is_some_and(|rules| rules.copy_lag_ms == Some(0) || rules.copy_lag_bytes == Some(0));
        is_prompt && progress.unstored_since.zip(deadline).is_some_and(|(since, limit)| self.tier.node.monotonic() >= since + limit)
    }

    fn ranges(&self, progress: &Progress, manifest: &Manifest, (log, view): (&Log, View), urgency: Option<Urgency>) -> Vec<Range<Offset>> {
        let urgency = urgency.unwrap_or(if self.is_overdue(progress) { Urgency::Overdue } else { Urgency::Normal });
        let from = if manifest.segments().is_empty() { log.start() } else { manifest.end() };
        self.upload_rules()
            .map(|rules| plan::uploads(self.tier.node.now().wall, log, &rules, from..view.last_stable, urgency))
            .unwrap_or_default()
    }

    fn note_pending(&self, progress: &mut Progress, manifest: &Manifest) -> Result<(), TierError> {
        let now = self.tier.node.monotonic();
        let is_behind = self.partition.look(|log, view| view.last_stable > manifest.end().max(log.start()))?;
        progress.unstored_since = progress.unstored_since.or(Some(now)).filter(|_| is_behind);
        let is_due = self.partition.look(|log, view| !self.ranges(progress, manifest, (log, view), None).is_empty())?;
        self.tier.status.set_pending(self.key, is_due.then_some(now));
        Ok(())
    }

    /// Removes from `next` what the log start, the topic's mode or the leader's history rule out (T4).
    fn reconcile(&self, next: &mut Manifest, present: Option<&Listing>) -> Result<(), TierError> {
        let (now, is_confirmed) = (self.tier.node.now().wall, self.partition.is_start_confirmed());
        let (start, local_start, agreed_end) = self.partition.look(|log, view| (view.log_start, log.start(), next.agreed_end(log)))?;
        let is_replaced = self.policy.mode == Mode::Deleting || self.policy.mode.kind().is_some_and(|kind| kind != next.kind);
        if is_replaced && start == local_start && (is_confirmed || next.kind == Kind::Backup || self.policy.tiering.deletes_on_disable) {
            next.clear();
        } else if agreed_end < next.end() && !next.segments().is_empty() {
            let (first_offset, last_offset) = (agreed_end.get(), next.end().get() - 1);
            let hint = "the leader lacks these uploaded records; their objects are kept for seven days";
            tracing::error!(topic = %self.partition.topic, partition = self.key.partition.get(), first_offset, last_offset, hint, "tier_set_aside");
            next.set_aside_from(now, agreed_end);
        }
        if is_confirmed {
            next.advance_start(start);
        }
        next.expire_set_aside(now);
        let is_lost = |it: &&TierSegment| it.id.base.max(next.start()) >= local_start && present.is_some_and(|present| !present.has(it));
        if let Some(lost) = next.segments().iter().find(is_lost).map(|segment| segment.id).filter(|_| self.upload_rules().is_some()) {
            tracing::warn!(object = self.tier.store.full_name(&names::segment(self.key, lost)), "tier_segment_uploaded_again");
            // A part of a backup would lack the tombstones that compaction has removed since.
            next.remove_from(if next.kind == Kind::Backup { next.start() } else { lost.base });
        }
        let end = if next.segments().is_empty() { start } else { next.end() };
        if end < local_start && next.kind == Kind::Backup && start == local_start {
            next.clear();
        } else if end < local_start {
            return Err(TierError::Unlisted(end..local_start));
        }
        Ok(())
    }

    /// The ranges to upload. Removes the segments that they replace from `next`.
    fn plan(&self, progress: &Progress, next: &mut Manifest) -> Result<Vec<Range<Offset>>, TierError> {
        let compacted_below = self.partition.compacted_below();
        let is_other_kind = self.policy.mode.kind() != Some(next.kind) && !next.segments().is_empty();
        // The other replicas would take the manifest's start for a confirmed one.
        if is_other_kind || (next.segments().is_empty() && self.partition.kept_elsewhere().is_some()) {
            return Ok(Vec::new());
        }
        Ok(self.partition.look(|log, view| {
            let mut ranges = self.ranges(progress, next, (log, view), None);
            let is_backup = self.policy.mode == Mode::Backup && view.last_stable >= next.end() && self.upload_rules().is_some();
            if is_backup && (next.segments().is_empty() && !ranges.is_empty() || plan::is_backup_outdated(next, log, compacted_below)) {
                next.remove_from(next.start());
                return self.ranges(progress, next, (log, view), Some(Urgency::Complete));
            }
            if let Some((first, base)) = ranges.first_mut().zip(plan::merge_base(next, log, compacted_below)) {
                next.remove_from(base);
                first.start = base;
            }
            ranges
        })?)
    }

    /// Commits `next`, and deletes the segments that it does not list (T5). Returns it with the segments that the store has.
    async fn commit(&self, mut next: Manifest, epoch: LeaderEpoch) -> Result<(Arc<Manifest>, Listing), TierError> {
        self.tier.check_owner().await?;
        if !self.partition.is_leader() || self.partition.leader_epoch() != epoch || self.partition.is_out_of_service() {
            return Err(TierError::Changed);
        }
        next.writer_epoch = epoch;
        let (committed, present) = (self.tier.commit(self.key, next).await?, self.list_segments().await?);
        let garbage = garbage(&committed, &present, epoch);
        if !garbage.is_empty() {
            self.tier.recheck_owner().await?;
        }
        for id in garbage {
            self.tier.store.delete_directory(&names::segment(self.key, id)).await?;
        }
        Ok((committed, present))
    }

    /// A missing segment that the disk still has is uploaded again by the next visit. Any other is reported.
    fn check_presence(&self, progress: &mut Progress, manifest: &Manifest, present: &Listing) {
        let mut missing = manifest.segments().iter().filter(|segment| !present.has(segment)).map(|segment| segment.id);
        let first = missing.next();
        progress.loss = first.map(|id| TierError::Incomplete(self.tier.store.full_name(&names::segment(self.key, id))));
        if missing.next_back().or(first).is_some_and(|id| id.base.max(manifest.start()) >= self.partition.local_start()) {
            progress.surveyed_in = None;
        }
    }
}

/// The segments that a writer in `epoch` may delete (T5).
fn garbage(manifest: &Manifest, present: &Listing, epoch: LeaderEpoch) -> Vec<SegmentId> {
    let referenced: BTreeSet<SegmentId> = manifest.referenced().collect();
    present.ids().filter(|id| id.epoch <= epoch && !referenced.contains(id)).collect()
}

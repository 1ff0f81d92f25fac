//! A leader's visit: it derives the next manifest from its log, uploads what that adds, commits it, and deletes what it no longer lists.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::TIER_UPLOAD_DEADLINE_MS;
use milena_config::tiering::TopicTiering;
use milena_engine::log::Log;
use milena_engine::replica::view::View;
use milena_engine::tier::plan::{self, Urgency};
use milena_engine::tier::report::ReportedPartition;
use milena_engine::tier::upkeep::{self, Mismatch, Precedence, Situation};
use milena_engine::tier::{Kind, Manifest, Mode, TierSegment, names};
use milena_engine::types::Offset;
use milena_support::CollectByInsert;

use super::survey::Repairs;
use super::visit::{Next, Progress, Visit, Writer};
use crate::replica::tier::{Point, TierError};

/// The schema registry's default topic. Records that reach the store before their schema cannot be decoded after a restore.
const SCHEMAS: &str = "_schemas";

impl Visit<'_> {
    pub(super) async fn lead(&self, progress: &mut Progress) -> Result<Next, TierError> {
        let (partition, epoch) = (self.partition, self.partition.leader_epoch());
        let has_tiered = partition.log_start() < partition.local_start();
        let known = self.tier.known_manifest(self.key);
        let has_objects = known.as_ref().map_or(self.tiering.has_objects(self.key.topic), |known| known.referenced().next().is_some());
        if self.policy.mode == Mode::Off && !has_tiered && !has_objects {
            self.stop_leading(progress);
            return Ok(Next::NextRound);
        }
        // Before any request, so that the delay grows while the store is down.
        self.note_pending(progress, known.as_deref().unwrap_or(&Manifest::default()))?;
        let (writer, mut repairs) = ((self.tier.check_owner().await?, epoch), Repairs::default());
        let stored = match known.filter(|_| progress.loaded_as == Some(writer)) {
            Some(known) => known,
            None => {
                let loaded = self.load_manifest().await?;
                progress.point.inherit(loaded.complete_at, loaded.end());
                self.inherit_deadline(progress, &loaded);
                self.survey_tail(&loaded, &mut repairs).await?;
                loaded
            }
        };
        if stored.fences(writer.0.manifest_epoch, epoch) {
            return Err(TierError::Fenced(stored.writer_epoch));
        }
        let is_repaired = self.tier.recheck_fault(self.key, &stored).await?;
        let awaits_start = self.adopt_backup_start(&stored)?;
        let (current, has_more) = self.advance_manifest(progress, (stored, writer), repairs).await?;
        progress.loaded_as = Some(writer);

        // Last, so that a store that refuses to read old objects does not stop the uploads.
        let mut repairs = Repairs::default();
        let surveyed = self.survey(&mut progress.survey, &current, &mut repairs).await;
        let current = if repairs.is_manifest_corrupt || !repairs.orphans.is_empty() {
            self.commit(progress, (&current, writer), Manifest::clone(&current), repairs).await?
        } else {
            current
        };
        self.note_point(progress, &current)?;
        Ok(Next::soon_if(surveyed? || is_repaired || awaits_start || has_more || self.can_replace_damage(&current)))
    }

    /// The records that the previous leader has not uploaded may have waited since its recovery point.
    fn inherit_deadline(&self, progress: &mut Progress, manifest: &Manifest) {
        let (Some(complete_at), Some(since)) = (manifest.complete_at, &mut progress.unstored_since) else { return };
        let now = self.tier.node.now();
        let waited = Duration::from_millis(now.wall.get().saturating_sub(complete_at.get()).max(0).unsigned_abs());
        if manifest.writer_epoch < self.partition.leader_epoch() {
            progress.inherited_wait = waited.saturating_sub(now.monotonic - *since);
        }
    }

    /// Uploads and commits what is due. Returns the latest manifest, and whether more is due.
    async fn advance_manifest(
        &self,
        progress: &mut Progress,
        (stored, writer): (Arc<Manifest>, Writer),
        repairs: Repairs,
    ) -> Result<(Arc<Manifest>, bool), TierError> {
        let mut next = Manifest::clone(&stored);
        let is_unclean = Some(stored.writer_epoch) < self.tier.node.image().unclean_epoch(self.key.topic, self.key.partition);
        let precedence = if stored.owner_epoch < writer.0.reclaimed_in {
            Precedence::LogThroughout
        } else if is_unclean || stored.owner_epoch < writer.0.manifest_epoch {
            Precedence::Log
        } else {
            Precedence::Neither
        };
        self.reconcile(&mut next, precedence)?;
        let ranges = self.plan(progress, &mut next)?;
        if stored.number == 0 && !ranges.is_empty() {
            // With a manifest from the start, objects without one always mean that it is lost.
            return Ok((self.commit(progress, (&stored, writer), next, repairs).await?, true));
        }
        let has_uploaded = self.upload(&mut next, ranges, writer.1).await?;
        if has_uploaded {
            self.merge(&mut next, writer.1).await?;
        }
        let must_fence = stored.number > 0 && (is_unclean || stored.owner_epoch < writer.0.manifest_epoch);
        let current = if next != *stored || must_fence || !repairs.orphans.is_empty() {
            self.commit(progress, (&stored, writer), next, repairs).await?
        } else {
            stored
        };
        self.tier.status.set_pending(self.key, None);
        let has_more = has_uploaded && self.has_closed_after(current.end());
        if has_uploaded {
            progress.unstored_since = progress.unstored_since.filter(|_| !self.is_overdue(progress) || has_more);
            progress.inherited_wait = Duration::ZERO;
        }
        self.note_pending(progress, &current)?;
        Ok((current, has_more))
    }

    /// Holds those of the `leaving` segments that DeleteRecords or a shortened retention has removed (`engine/metadata/grace`).
    fn hold_removed(&self, next: &mut Manifest, leaving: &[TierSegment]) {
        let (node, image) = (&self.tier.node, self.tier.node.image());
        let (now, file) = (node.now().wall, &node.config.settings);
        let removals = self.replicas.held.removals().of_partition(self.key);
        let is_off = image.undelete_period(file).is_zero();
        next.retain_held(|segment, until| !is_off && removals.in_held(now, self.key, segment.id.base..segment.end, until).is_some());
        let is_wanted = !leaving.is_empty() && next.kind == Kind::Tier && self.policy.tiering.is_enabled;
        let config = self.replicas.partitions.hosted().by_id(self.key.topic).filter(|_| is_wanted).map(|topic| topic.config());
        let Some(grace) = config.and_then(|config| image.grace(self.key.topic, &config, file, now)) else { return };
        let remaining = next.bytes() + self.partition.look(|log, _| log.size()).unwrap_or(0);
        for segment in leaving {
            let Some(removed) = removals.in_log(now, self.key, segment.id.base..segment.end) else { continue };
            if let Some(until) = grace.hold_until(segment.age_from(), remaining).filter(|_| !next.references(segment.id)) {
                next.hold(*segment, until.min(removed.until));
            }
        }
    }

    /// Why a topic that should be uploaded is not.
    pub(super) fn stopped_uploads(&self) -> Option<&'static str> {
        if self.upload_rules().is_some() || self.policy.tiering.is_copy_disabled {
            None
        } else if self.policy.tiering.is_enabled {
            Some("the topic is tiered, but the brokers' default makes it compacted; set its cleanup.policy to delete")
        } else {
            let why = "the topic is compacted, but has records that are only in the store; make it a tiered topic again";
            (self.policy.mode == Mode::Backup).then_some(why)
        }
    }

    fn can_replace_damage(&self, manifest: &Manifest) -> bool {
        let last = self.tier.faults.of(self.key, manifest).into_keys().next_back();
        last.is_some_and(|id| id.base.max(manifest.start()) >= self.partition.local_start()) && self.upload_rules().is_some()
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
            Mode::Backup => (self.partition.log_start() == self.partition.local_start()).then_some(backup),
            Mode::Off | Mode::Deleting => None,
        }
    }

    /// A topic that postpones its uploads has no deadline.
    fn is_overdue(&self, progress: &Progress) -> bool {
        if self.tier.is_in_a_hurry() {
            return progress.unstored_since.is_some();
        }
        let deadline = u64::try_from(self.tier.option(TIER_UPLOAD_DEADLINE_MS)).ok().map(Duration::from_millis);
        let is_prompt = self.upload_rules().is_some_and(|rules| rules.copy_lag_ms == Some(0) || rules.copy_lag_bytes == Some(0));
        let deadline = deadline.map(|deadline| if &*self.partition.topic == SCHEMAS { Duration::ZERO } else { deadline });
        is_prompt
            && progress
                .unstored_since
                .zip(deadline)
                .is_some_and(|(since, limit)| self.tier.node.monotonic() + progress.inherited_wait >= since + limit)
    }

    fn ranges(&self, progress: &Progress, manifest: &Manifest, (log, view): (&Log, View), urgency: Option<Urgency>) -> Vec<Range<Offset>> {
        let urgency = urgency.unwrap_or(if self.is_overdue(progress) { Urgency::Overdue } else { Urgency::Normal });
        let from = if manifest.segments().is_empty() { log.start() } else { manifest.end() };
        self.upload_rules()
            .map(|rules| plan::uploads(self.tier.node.now().wall, log, &rules, from..view.last_stable, urgency))
            .unwrap_or_default()
    }

    pub(super) fn note_pending(&self, progress: &mut Progress, manifest: &Manifest) -> Result<(), TierError> {
        let now = self.tier.node.monotonic();
        // The high watermark of a new or cut-off leader may lag behind what another leader has committed.
        if !self.partition.is_high_watermark_stale() && !self.partition.is_in_doubt() {
            progress.point.sample(self.tier.node.now().wall, self.partition.high_watermark());
        }
        let is_behind = self.partition.look(|log, view| view.last_stable > manifest.end().max(log.start()))?;
        progress.unstored_since = progress.unstored_since.or(Some(now)).filter(|_| is_behind);
        if !is_behind {
            progress.inherited_wait = Duration::ZERO;
        }
        let is_due = self.partition.look(|log, view| !self.ranges(progress, manifest, (log, view), None).is_empty())?;
        self.tier.status.set_pending(self.key, is_due.then_some(now));
        Ok(())
    }

    /// Publishes the recovery point for the metrics and for this broker's report.
    fn note_point(&self, progress: &mut Progress, manifest: &Manifest) -> Result<(), TierError> {
        let is_of_mode = self.policy.mode.kind() == Some(manifest.kind) && !manifest.segments().is_empty();
        let stored_end = if is_of_mode { manifest.end() } else { Offset::ZERO };
        let complete_at = progress.point.at(stored_end.max(self.partition.look(|_, view| view.log_start)?));
        let reported = ReportedPartition {
            leader_epoch: self.partition.leader_epoch(),
            is_stuck: false,
            manifest: manifest.number,
            end: stored_end,
            complete_at,
        };
        let point = Point { reported, is_surveyed: progress.survey.has_passed };
        self.tier.status.set_point(self.key, self.policy.mode.kind().is_some().then_some(point));
        Ok(())
    }

    /// See [`upkeep::reconcile`].
    pub(super) fn reconcile(&self, next: &mut Manifest, precedence: Precedence) -> Result<(), TierError> {
        let damaged = self.tier.faults.of(self.key, next).into_keys().collect_by_insert();
        let (is_start_confirmed, compacted_below) = (self.partition.is_start_confirmed(), self.partition.compacted_below());
        let (now, uploads) = (self.tier.node.now().wall, self.upload_rules().is_some());
        let (mode, deletes_on_disable) = (self.policy.mode, self.policy.tiering.deletes_on_disable);
        let start = self.partition.log_start();
        let leaving: Vec<TierSegment> = next.segments().iter().take_while(|segment| segment.end <= start).copied().collect();
        let reconciled = self.partition.look(|log, view| {
            let situation = Situation {
                now,
                log,
                start: view.log_start,
                is_start_confirmed,
                compacted_below,
                mode,
                deletes_on_disable,
                leader_epoch: view.epoch,
                precedence,
                uploads,
                damaged: &damaged,
            };
            upkeep::reconcile(next, &situation)
        })?;
        let reconciled = reconciled.map_err(|mismatch| match mismatch {
            Mismatch::Unlisted(offsets) => TierError::Unlisted(offsets),
            Mismatch::Unexplained(offsets) => TierError::Unexplained(offsets),
        })?;
        self.hold_removed(next, &leaving);
        if let Some(offsets) = reconciled.set_aside {
            let (first_offset, last_offset) = (offsets.start.get(), offsets.end.get() - 1);
            let hint = "the leader replaces these uploaded records by its own; their objects are kept for seven days";
            tracing::error!(topic = %self.partition.topic, partition = self.key.partition.get(), first_offset, last_offset, hint, "tier_set_aside");
        }
        if let Some(id) = reconciled.uploaded_again {
            tracing::warn!(object = self.tier.store.full_name(&names::segment(self.key, id)), "tier_segment_uploaded_again");
        }
        Ok(())
    }

    /// The ranges to upload. Removes the segments that they replace from `next`.
    fn plan(&self, progress: &Progress, next: &mut Manifest) -> Result<Vec<Range<Offset>>, TierError> {
        let (now, compacted_below) = (self.tier.node.now().wall, self.partition.compacted_below());
        let is_other_kind = self.policy.mode.kind() != Some(next.kind) && !next.segments().is_empty();
        // The other replicas would take the manifest's start for a confirmed one.
        if is_other_kind || (next.segments().is_empty() && self.partition.kept_elsewhere().is_some()) {
            return Ok(Vec::new());
        }
        Ok(self.partition.look(|log, view| {
            let mut ranges = self.ranges(progress, next, (log, view), None);
            let is_backup = self.policy.mode == Mode::Backup && view.last_stable >= next.end() && self.upload_rules().is_some();
            let is_outdated = |next: &Manifest| {
                plan::is_backup_outdated(next, log, compacted_below) || upkeep::is_erasure_due(now, next, log, compacted_below)
            };
            if is_backup && (next.segments().is_empty() && !ranges.is_empty() || is_outdated(next)) {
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

    /// Commits `next` as the successor of `stored`, and deletes the segments that it does not list (T5, T7).
    async fn commit(
        &self,
        progress: &mut Progress,
        (stored, writer): (&Manifest, Writer),
        mut next: Manifest,
        mut repairs: Repairs,
    ) -> Result<Arc<Manifest>, TierError> {
        // An unfinished restore still needs the lost cluster's point.
        if !self.tier.node.image().store_role().is_restore_unfinished {
            next.complete_at = progress.point.clone().at(next.end());
        }
        let committed = self.commit_as(writer, next).await?;
        let deleted = async {
            self.survey_tail(&committed, &mut repairs).await?;
            let garbage = upkeep::garbage(stored, &committed, repairs.orphans.into_iter(), (writer.0.manifest_epoch, writer.1));
            // After the listing, so that it cannot have shown an upload of a later owner.
            if !garbage.is_empty() {
                self.tier.confirm_owner(writer.0).await?;
            }
            for id in garbage {
                self.tier.store.delete_directory(&names::segment(self.key, id)).await?;
            }
            Ok::<(), TierError>(())
        };
        // Only a whole pass finds what remains.
        deleted.await.inspect_err(|_| progress.survey.restart())?;
        Ok(committed)
    }

    /// Stores `next`, if this broker still is `writer`.
    pub(super) async fn commit_as(&self, (owner, epoch): Writer, mut next: Manifest) -> Result<Arc<Manifest>, TierError> {
        assert!(!next.fences(owner.manifest_epoch, epoch), "T7: a later writer's manifest is never replaced");
        self.tier.confirm_owner(owner).await?;
        if !self.partition.is_leader() || self.partition.leader_epoch() != epoch || self.partition.is_out_of_service() {
            return Err(TierError::Changed);
        }
        (next.owner_epoch, next.reclaimed_in, next.writer_epoch) = (owner.manifest_epoch, owner.reclaimed_in, epoch);
        self.tier.commit(self.key, next).await
    }
}

//! A leader continues the records in the object store: after a restore, the loss of all replicas, or an unclean election.
//!
//! It serves nothing meanwhile. Each visit takes one step from the state of the log, so a crash or an election in between loses no progress.

use std::sync::Arc;

use milena_engine::tier::upkeep::Precedence;
use milena_engine::tier::{Kind, Manifest, TierSegment, names};
use milena_engine::types::Offset;
use milena_node::runtime::waiters::Signal;

use super::visit::{Next, Progress, Visit, Writer};
use crate::replica::partition::tiered::Restart;
use crate::replica::tier::TierError;

impl Visit<'_> {
    pub(super) async fn resume(&self, progress: &mut Progress) -> Result<Next, TierError> {
        let partition = self.partition;
        let (end, is_durable) = partition.look(|log, _| (log.reserved_end(), log.acknowledgeable() == log.reserved_end()))?;
        if !is_durable || partition.is_being_rewritten() {
            return Ok(Next::Soon);
        }
        let writer = self.tier.check_reader().await?.map(|owner| (owner, partition.leader_epoch()));
        let is_secured = writer.is_none() || progress.secured_as == writer;
        // No other writer is in this epoch, so a manifest that an earlier step has read is still the latest.
        let mut manifest = match self.tier.known_manifest(self.key).filter(|it| is_secured && it.kind == Kind::Backup && end < it.end()) {
            Some(known) => known,
            None => self.load_manifest().await?,
        };
        if let Some(writer) = writer.filter(|_| !is_secured) {
            manifest = self.secure(manifest, writer).await?;
            progress.secured_as = Some(writer);
        }
        // The owner has gone on since the rehearsal, and its later records are no part of this cluster.
        let has_rehearsed = writer.is_none() && !self.tier.node.image().store_role().is_restore_unfinished;
        let is_complete = match manifest.segments().last() {
            Some(_) if has_rehearsed && end == Offset::ZERO => return Err(TierError::RehearsalLost),
            Some(_) if has_rehearsed => true,
            Some(_) if self.keeps_own_log(&manifest).await? => {
                let mut next = Manifest::clone(&manifest);
                self.reconcile(&mut next, Precedence::Log)?;
                self.commit_as(writer.ok_or(TierError::Rehearsal)?, next).await.map(|_| true)?
            }
            Some(_) if self.truncate_divergence(&manifest)? => false,
            Some(last) if end < last.end => self.advance(&manifest, last, end).await.map(|()| false)?,
            Some(last) => self.close_transactions(last, end).await?,
            None if end < manifest.start() => self.restart(manifest.start(), manifest.start(), Vec::new()),
            None => true,
        };
        if !is_complete || (!has_rehearsed && self.skip_deleted(&manifest)) {
            return Ok(Next::Soon);
        }
        if !manifest.segments().is_empty() {
            tracing::info!(topic = %partition.topic, partition = self.key.partition.get(), log_end = end.get(), "partition_restored");
        }
        partition.on_tier_continued(self.replicas);
        Ok(Next::Soon)
    }

    /// Moves the log start to that of a backup, whose first batch may begin with deleted records. Returns whether it has yet to move.
    pub(super) fn skip_deleted(&self, manifest: &Manifest) -> bool {
        let start = manifest.start().min(self.partition.high_watermark());
        let is_due = manifest.kind == Kind::Backup && start > self.partition.log_start();
        if is_due {
            self.partition.note_retained_from(start);
            self.replicas.replication.log_start_moved.notify_one();
        }
        is_due
    }

    /// Fences earlier owners (T7), and sets aside the segments beyond the manifest's end (T6).
    ///
    /// Those come from an interrupted upload, or their manifest is missing.
    async fn secure(&self, manifest: Arc<Manifest>, writer: Writer) -> Result<Arc<Manifest>, TierError> {
        if manifest.fences(writer.0.manifest_epoch, writer.1) {
            return Err(TierError::Fenced(manifest.writer_epoch));
        }
        // After the prefix was taken back, the other cluster's records are no part of this partition.
        if let Some(first) = manifest.first_after_epoch(writer.1).filter(|_| manifest.owner_epoch < writer.0.reclaimed_in) {
            let mut next = Manifest::clone(&manifest);
            next.set_aside_from(self.tier.node.now().wall, first);
            return self.commit_as(writer, next).await;
        }
        match self.set_aside_unlisted(&manifest).await? {
            Some(_) if manifest.number == 0 => Err(TierError::NoManifest(self.tier.store.full_name(&names::segments(self.key)))),
            Some((next, first)) => {
                let (topic, hint) =
                    (&self.partition.topic, "no manifest lists these uploaded records; their objects are kept for seven days");
                tracing::error!(%topic, partition = self.key.partition.get(), first_offset = first.base.get(), hint, "tier_set_aside");
                self.commit_as(writer, next).await
            }
            None if manifest.number > 0 && manifest.owner_epoch < writer.0.manifest_epoch => {
                self.commit_as(writer, Manifest::clone(&manifest)).await
            }
            None => Ok(manifest),
        }
    }

    /// Whether an elected replica leads with the records that it has, although the store has others. It does so if its own are from a
    /// later leader, or if continuing the tier would replace its records by damaged objects.
    async fn keeps_own_log(&self, manifest: &Manifest) -> Result<bool, TierError> {
        let (local, agreed_end, last_epoch) =
            self.partition.look(|log, _| (log.start()..log.end(), manifest.agreed_end(log), log.epochs().epoch_of(log.end().plus(-1))))?;
        if local.is_empty() || agreed_end >= manifest.end() {
            return Ok(false);
        } else if agreed_end < local.end && last_epoch > manifest.epoch_of(manifest.end().plus(-1)) {
            return Ok(true);
        }
        let replaced = local.start..agreed_end;
        Ok(manifest.kind == Kind::Tier && self.read_back(manifest, replaced.clone()).await? < replaced.end)
    }

    /// Removes uncommitted records at offsets where the store has committed ones. Returns whether there are any.
    fn truncate_divergence(&self, manifest: &Manifest) -> Result<bool, TierError> {
        let (agreed_end, end) = self.partition.look(|log, _| (manifest.agreed_end(log), log.end()))?;
        // A log that ends within the tier is replaced as a whole.
        let is_replaced = manifest.kind == Kind::Tier && end < manifest.end();
        let diverges = !is_replaced && agreed_end < end.min(manifest.end());
        if diverges {
            self.partition.truncate_for_store(self.replicas, agreed_end);
        }
        Ok(diverges)
    }

    /// A tiered log restarts at the end of the tier. A backup is copied part by part.
    async fn advance(&self, manifest: &Manifest, last: &TierSegment, end: Offset) -> Result<(), TierError> {
        if manifest.kind == Kind::Tier {
            self.restart(manifest.start(), last.end, self.producers_after(last).await?.to_snapshot());
            return Ok(());
        }
        let from = end.max(manifest.start());
        let batches = self.tier.read(self.key, from..manifest.end()).await?.rest(from);
        // The batch that contains the log start may begin below it.
        let first = milena_protocol::batch::batches(&batches).next().and_then(Result::ok).map_or(from, |batch| Offset(batch.first_field()));
        if end < first.min(manifest.start()) {
            let start = first.min(manifest.start());
            self.restart(start, start, Vec::new());
            return Ok(());
        }
        self.append(&batches)
    }

    /// Returns `false`, since the log is not complete yet.
    fn restart(&self, start: Offset, end: Offset, snapshot: Vec<u8>) -> bool {
        let snapshot = if snapshot.is_empty() { milena_engine::log::Producers::default().to_snapshot() } else { snapshot };
        self.partition.restart_in_tier(self.replicas, None, Restart { stored: start..end, snapshot });
        false
    }

    /// Writes the markers that were beyond the uploaded records. Returns `true` if none was missing.
    async fn close_transactions(&self, last: &TierSegment, end: Offset) -> Result<bool, TierError> {
        let producers = self.partition.look(|log, _| log.producers().clone())?;
        // A longer log was copied from a leader, and its coordinator ends its transactions.
        if producers.first_unstable().is_none() || self.partition.integrity(|it| it.has_fetched()) && end > last.end {
            return Ok(true);
        }
        let index = self.tier.index(self.key, last).await?;
        let markers = index.closing_markers(&producers, last.end..end, (self.partition.leader_epoch(), self.tier.node.now().wall));
        if markers.is_empty() { Ok(true) } else { self.append(&markers).map(|()| false) }
    }

    fn append(&self, batches: &[u8]) -> Result<(), TierError> {
        if !self.partition.takes_copies() {
            return Err(TierError::Log("the disk is full".to_owned()));
        }
        let registration = self.replicas.waiters.register(Arc::new(Signal::default()));
        self.partition.append_restored(self.replicas, registration.waiter(), batches).then_some(()).ok_or(TierError::Changed)
    }
}

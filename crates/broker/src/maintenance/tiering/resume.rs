//! A leader whose log is new continues the records in the object store, after a restore or the loss of all replicas.
//!
//! It serves nothing meanwhile. Each visit takes one step from the state of the log, so a crash or an election in between loses no progress.

use std::sync::Arc;

use milena_engine::tier::{Kind, Manifest, TierSegment, names};
use milena_engine::types::Offset;

use super::visit::{Next, Visit};
use crate::replica::partition::tiered::Restart;
use crate::replica::tier::TierError;
use crate::runtime::waiters::Signal;

impl Visit<'_> {
    pub(super) async fn resume(&self) -> Result<Next, TierError> {
        let partition = self.partition;
        let (end, is_durable) = partition.look(|log, _| (log.reserved_end(), log.acknowledgeable() == log.reserved_end()))?;
        if !is_durable || partition.is_being_rewritten() {
            return Ok(Next::Soon);
        }
        // No other writer is in this epoch, so a manifest that an earlier step has read is still the latest.
        let manifest = match self.tier.known_manifest(self.key).filter(|known| known.kind == Kind::Backup && end < known.end()) {
            Some(known) => known,
            None => self.load_manifest().await?,
        };
        if manifest.writer_epoch > partition.leader_epoch() {
            return Err(TierError::Fenced(manifest.writer_epoch));
        }
        let is_complete = match manifest.segments().last() {
            Some(last) if end < last.end => self.advance(&manifest, last, end).await.map(|()| false)?,
            Some(last) => self.close_transactions(last, end).await?,
            None if end < manifest.start() => self.restart(manifest.start(), manifest.start(), Vec::new()),
            None => true,
        };
        if !is_complete {
            return Ok(Next::Soon);
        }
        self.keep_unlisted(&manifest).await?;
        if manifest.number > 0 {
            tracing::info!(topic = %partition.topic, partition = self.key.partition.get(), log_end = end.get(), "partition_restored");
        }
        partition.on_tier_continued(self.replicas);
        Ok(Next::Soon)
    }

    /// Segments beyond the manifest's end come from an interrupted upload, or their manifest is missing (T6).
    async fn keep_unlisted(&self, manifest: &Manifest) -> Result<(), TierError> {
        let Some((mut next, first)) = self.set_aside_unlisted(manifest).await? else { return Ok(()) };
        if manifest.number == 0 {
            return Err(TierError::NoManifest(self.tier.store.full_name(&names::segments(self.key))));
        }
        let (topic, hint) = (&self.partition.topic, "no manifest lists these uploaded records; their objects are kept for seven days");
        tracing::error!(%topic, partition = self.key.partition.get(), first_offset = first.base.get(), hint, "tier_set_aside");
        next.writer_epoch = self.partition.leader_epoch();
        self.tier.commit(self.key, next).await.map(drop)
    }

    /// A tiered log restarts at the end of the tier. A backup is copied part by part.
    async fn advance(&self, manifest: &Manifest, last: &TierSegment, end: Offset) -> Result<(), TierError> {
        if manifest.kind == Kind::Tier {
            self.restart(manifest.start(), last.end, self.producers_after(last).await?.to_snapshot());
            return Ok(());
        }
        let from = end.max(manifest.start());
        let batches = self.tier.read(self.key, from).await?.rest(from);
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

//! Copies offset ranges from the local log into tier segments. Every batch is verified as it is read.
//!
//! Also merges small tier segments, which it reads from the store.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND;
use milena_engine::log::Producers;
use milena_engine::log::scan::Scanned;
use milena_engine::tier::{Manifest, SegmentId, SegmentWriter, TierSegment, merge, names};
use milena_engine::types::{LeaderEpoch, Offset};
use milena_os::store::StoreError;

use super::visit::Visit;
use crate::replica::partition::Partition;
use crate::replica::tier::{Subject, TierError};

/// Why a read of the log stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    End,
    ObjectFull,
    Damage,
}

impl Visit<'_> {
    /// Uploads consecutive `ranges` and lists them in `next`. Returns whether any had batches.
    pub(super) async fn upload(&self, next: &mut Manifest, ranges: Vec<Range<Offset>>, epoch: LeaderEpoch) -> Result<bool, TierError> {
        let (Some(mut base), Some(kind)) = (ranges.first().map(|first| first.start), self.policy.mode.kind()) else { return Ok(false) };
        let _upload = self.tiering.uploads.acquire().await;
        let (node, first, compacted_below) = (&self.tier.node, base, self.partition.compacted_below());
        let (began, mut producers) = (node.monotonic(), self.producers_at_end(next).await?);
        let (epochs, options) = self.partition.look(|log, _| (log.epochs().clone(), *log.options()))?;
        for range in ranges {
            // Before the batches, because compaction removes an entry together with its records.
            let (aborted, arrived) = self.partition.look(|log, _| (log.aborted_within(base..range.end), log.arrival_at(range.start)))?;
            let id = SegmentId { base, epoch, random: node.os.entropy.next_u64() };
            let writer = self.upload_batches(id, SegmentWriter::new(id, producers), range.end).await?;
            let finished;
            (finished, producers) = writer.finish(node.now().wall, aborted, options.producer_id_expiration_ms);
            let Some((segment, index)) = finished else { continue };
            self.tier.store.put(&names::index(self.key, id), index.into()).await?;
            next.kind = kind;
            next.push(segment.arrived_at(arrived), &epochs);
            base = segment.end;
        }
        // A tombstone stays for `delete.retention.ms` after the pass that removed its values.
        let may_miss_tombstones = node.monotonic() - began >= Duration::from_millis(options.delete_retention_ms.unsigned_abs());
        let was_compacted = self.partition.compacted_below() > compacted_below.max(first);
        if self.partition.local_start() > first || (was_compacted && may_miss_tombstones) {
            return Err(TierError::Changed);
        }
        Ok(base > first)
    }

    /// Replaces one run of small segments in `next`, after it has read their replacement back.
    pub(super) async fn merge(&self, next: &mut Manifest, epoch: LeaderEpoch) -> Result<(), TierError> {
        let Some(run) = self.partition.look(|log, _| merge::mergeable(next, log))? else { return Ok(()) };
        if !self.tier.faults.of(self.key, next).is_empty() {
            return Ok(());
        }
        let _upload = self.tiering.uploads.acquire().await;
        match self.upload_merged(&next.segments()[run.clone()], epoch).await {
            Ok(merged) => next.replace(run, merged),
            // The upload that came before it must still be committed.
            Err(error) => self.tier.status.on_failure(&self.tier.node, Subject::Reads(self.key), &error),
        }
        Ok(())
    }

    async fn upload_merged(&self, segments: &[TierSegment], epoch: LeaderEpoch) -> Result<TierSegment, TierError> {
        let id = SegmentId { base: segments[0].id.base, epoch, random: self.tier.node.os.entropy.next_u64() };
        let corrupt = |source: &TierSegment| TierError::Corrupt(self.tier.store.full_name(&names::segment(self.key, source.id)));
        let mut merger = merge::Merger::new(id);
        for source in segments {
            let index = self.tier.fetch_index(self.key, source.id).await?;
            for part in index.parts_from(source.id.base) {
                let bytes = self.tier.fetch_part(self.key, source.id, *part).await?;
                for (number, object) in merger.on_part(&bytes).ok_or_else(|| corrupt(source))? {
                    self.put_batches(id, number, object).await?;
                }
            }
            merger.on_index(index);
        }
        if let Some((number, object)) = merger.last_object() {
            self.put_batches(id, number, object).await?;
        }
        let (merged, index) = merger.finish(self.tier.node.now().wall, segments).ok_or_else(|| corrupt(&segments[0]))?;
        self.tier.store.put(&names::index(self.key, id), index.into()).await?;
        self.tier.read_back(self.key, &merged, id.base..merged.end, u64::MAX).await?;
        Ok(merged)
    }

    async fn put_batches(&self, id: SegmentId, number: u32, object: Vec<u8>) -> Result<(), TierError> {
        let bytes = object.len() as u64;
        self.tier.pace(REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND, bytes).await;
        self.tier.store.put(&names::batches(self.key, id, number), object.into()).await?;
        self.tier.node.metrics.tier_uploaded_bytes.add(bytes);
        Ok(())
    }

    /// A lost index only costs the deduplication of idle producers, so it does not stop uploads.
    async fn producers_at_end(&self, manifest: &Manifest) -> Result<Producers, TierError> {
        let Some(last) = manifest.segments().last() else { return Ok(Producers::default()) };
        match self.producers_after(last).await {
            Err(error @ (TierError::Corrupt(_) | TierError::Store(StoreError::NotFound(_)))) => {
                self.tier.status.on_failure(&self.tier.node, Subject::Reads(self.key), &error);
                Ok(Producers::default())
            }
            producers => producers,
        }
    }

    async fn upload_batches(&self, id: SegmentId, mut writer: SegmentWriter, end: Offset) -> Result<SegmentWriter, TierError> {
        let mut stop = Stop::ObjectFull;
        while stop == Stop::ObjectFull {
            let (partition, folder) = (Arc::clone(self.partition), self.partition.site().files.folder().to_owned());
            let read = self.replicas.cold_reads.run(&folder, move |_| fill(&partition, &mut writer, end).map(|stop| (writer, stop)));
            (writer, stop) = read.await.map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => TierError::Changed,
                _ if self.partition.is_out_of_service() => TierError::Changed,
                _ => TierError::Log(error.to_string()),
            })?;
            self.check_complete(id.base..end, writer.end(), stop)?;
            if let Some((number, object)) = writer.take_object() {
                self.put_batches(id, number, object).await?;
            }
        }
        Ok(writer)
    }

    /// A gap in the upload would become permanent once the other replicas evict their intact copies.
    fn check_complete(&self, offsets: Range<Offset>, reached: Offset, stop: Stop) -> Result<(), TierError> {
        let may_have_gaps = self.partition.cleaned_to().is_some() || self.partition.look(|log, _| log.options().compact)?;
        let hole = self.partition.integrity(|integrity| {
            let mut holes = integrity.holes().iter().filter(|hole| hole.offsets.start < offsets.end && offsets.start < hole.offsets.end);
            holes.next().or(integrity.holes().iter().find(|hole| hole.needs_replay)).map(|hole| hole.offsets.start)
        });
        if self.partition.local_start() > offsets.start {
            return Err(TierError::Changed);
        } else if stop == Stop::Damage || (stop == Stop::End && reached < offsets.end && !may_have_gaps) {
            self.partition.suspect(self.replicas, reached);
        } else if hole.is_none() {
            return Ok(());
        }
        Err(TierError::Log(format!("it is damaged at offset {}; uploads continue after the repair", hole.unwrap_or(reached))))
    }
}

/// Reads batches below `end` until the writer's object is full.
fn fill(partition: &Partition, writer: &mut SegmentWriter, end: Offset) -> io::Result<Stop> {
    let mut stop = Stop::End;
    partition.walk(writer.end()..end, |scanned| {
        stop = match scanned {
            Scanned::Batch(_, batch) if writer.on_batch(batch) => Stop::ObjectFull,
            Scanned::Batch(..) => return ControlFlow::Continue(()),
            Scanned::Damage(damage) if damage.from >= end => Stop::End,
            Scanned::Damage(_) => Stop::Damage,
        };
        ControlFlow::Break(())
    })?;
    Ok(stop)
}

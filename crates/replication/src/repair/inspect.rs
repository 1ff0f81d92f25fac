//! Scans a whole segment to find its holes exactly.

use std::io;
use std::ops::Range;

use milena_engine::log::hole::Extent;
use milena_engine::log::scan::Scanned;
use milena_engine::log::verified::SegmentId;
use milena_engine::log::{FileKind, Log};
use milena_engine::types::{LeaderEpoch, Offset};
use milena_node::log::scanning::Caching;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;

use super::RepairError;

/// The scan checks for shutdown after this many bytes.
const TURN_BYTES: u64 = 8 << 20;

/// A segment as it is on the disk.
#[derive(Debug)]
pub(super) struct Inspection {
    pub(super) extent: Extent,
    /// In file order.
    pub(super) gaps: Vec<Gap>,
    /// The file has the name and length that the log expects, and its offset index exists.
    pub(super) has_file: bool,
    /// Only reopening the log completes the repair.
    pub(super) needs_replay: bool,
}

/// Invalid or missing bytes, and the offsets that belong there.
#[derive(Debug, Clone)]
pub(super) struct Gap {
    pub(super) bytes: Range<u64>,
    pub(super) offsets: Range<Offset>,
    /// Of the batch before it.
    pub(super) epoch: LeaderEpoch,
    /// The parts of `offsets` to copy from other replicas, in order. The rest is padded, and none is left of a trimmed gap.
    pub(super) needed: Vec<Range<Offset>>,
}

impl Gap {
    fn new(bytes: Range<u64>, offsets: Range<Offset>, epoch: LeaderEpoch) -> Self {
        Self { bytes, needed: vec![offsets.clone()], offsets, epoch }
    }

    /// Extends the gap of offsets that a comparison found missing over the batches that stand in their place.
    fn on_batch(&mut self, bytes: Range<u64>, offsets: Range<Offset>, epoch: LeaderEpoch) {
        if offsets.end <= self.offsets.start {
            (self.bytes, self.epoch) = (bytes.end..bytes.end, epoch);
        } else if offsets.start < self.offsets.end {
            self.bytes.end = bytes.end;
            self.offsets = self.offsets.start.min(offsets.start)..self.offsets.end.max(offsets.end);
        }
    }
}

/// Joins the gaps that lie in the same batch of padding.
fn joined(mut gaps: Vec<Gap>) -> Vec<Gap> {
    gaps.dedup_by(|later, earlier| {
        let overlaps = later.offsets.start < earlier.offsets.end;
        if overlaps {
            (earlier.bytes.end, earlier.offsets.end) = (later.bytes.end, later.offsets.end);
            earlier.needed.append(&mut later.needed);
        }
        overlaps
    });
    gaps
}

impl Inspection {
    pub(super) fn segment(&self) -> SegmentId {
        (self.extent.offsets.start, self.extent.generation)
    }
}

/// Scans `segment`, and records the result as the partition's holes in it.
pub(super) fn inspect(replicas: &Replicas, partition: &Partition, segment: Offset) -> Result<Inspection, RepairError> {
    let extent_of = |log: &Log| log.extent_at(segment).filter(|extent| extent.offsets.start == segment);
    let planned = partition.look(|log, _| Some((extent_of(log)?, log.epochs().epoch_of(segment)))).ok().flatten();
    let (extent, first_epoch) = planned.ok_or(RepairError::Changed)?;
    require_directory(partition)?;
    let site = partition.site();
    let length = site.files.disk().metadata(&site.files.folder().join(FileKind::Log.name(segment))).map(|found| found.len);
    let is_indexed = |log: &Log| log.segments().iter().rev().skip(1).any(|closed| closed.base == segment && closed.index_entries > 0);
    let lacks_index = partition.look(|log, _| is_indexed(log)).unwrap_or(false)
        && !site.files.disk().exists(&site.files.folder().join(FileKind::Index.name(segment)))?;
    let has_file = length.is_ok_and(|length| length >= extent.size) && !lacks_index;
    let mut inspection = Inspection { extent, gaps: Vec::new(), has_file, needs_replay: false };
    scan(replicas, partition, &mut inspection, first_epoch.unwrap_or(LeaderEpoch::NONE))?;
    let recorded = partition.change_integrity(replicas, |integrity, log| {
        extent_of(log).filter(|now| now.generation == inspection.extent.generation && std::sync::Arc::ptr_eq(&site, &partition.site()))?;
        // An empty hole keeps a segment with an unlinked file reported until it is rebuilt.
        let unlinked = (!has_file && inspection.gaps.is_empty()).then_some(segment..segment);
        let new = integrity.on_scanned(segment, inspection.gaps.iter().flat_map(|gap| gap.needed.clone()).chain(unlinked));
        Some((new, integrity.holes().iter().any(|hole| hole.segment == segment && hole.needs_replay)))
    });
    let (new, needs_replay) = recorded.ok().flatten().ok_or(RepairError::Changed)?;
    if !inspection.gaps.is_empty() {
        partition.distrust(segment)?;
        partition.report_holes(replicas, &new, partition.is_replicated());
        // The holes must be known after a crash, even if nothing is appended.
        replicas.written.iter().for_each(|flag| flag.set());
    }
    Ok(Inspection { needs_replay, ..inspection })
}

/// Only startup recreates a partition directory, because the replica must leave the ISR first.
fn require_directory(partition: &Partition) -> Result<(), RepairError> {
    let _stays = partition.stay().map_err(|_| RepairError::Changed)?;
    let site = partition.site();
    match site.files.disk().exists(site.files.folder())? {
        true => Ok(()),
        false => Err(io::Error::other("its directory was removed; restart the broker to repair it").into()),
    }
}

fn scan(replicas: &Replicas, partition: &Partition, inspection: &mut Inspection, mut epoch: LeaderEpoch) -> Result<(), RepairError> {
    let (segment, site) = (inspection.segment(), partition.site());
    let Inspection { extent, gaps, .. } = inspection;
    let mut scanner = partition.scanner(extent, 0);
    let mut differing: Vec<Gap> =
        partition.integrity(|it| it.missing_in(segment.0).iter().map(|offsets| Gap::new(0..0, offsets.clone(), epoch)).collect());
    while let Some((position, _)) = scanner.next_read() {
        if replicas.node.stopping.has_begun() {
            return Err(RepairError::Changed);
        }
        let _under_way = replicas.log_directories.calls_in(site.files.folder()).map(|calls| calls.begin());
        let scanned = site.files.scan(segment, &mut scanner, (position + TURN_BYTES, Caching::Keep), |scanned| match scanned {
            Scanned::Batch(position, batch) => {
                epoch = batch.header().map_or(epoch, |header| LeaderEpoch(header.partition_leader_epoch));
                let (end, offsets) =
                    (position + batch.bytes().len() as u64, Offset(batch.first_field())..Offset(batch.last_offset()).plus(1));
                differing.iter_mut().for_each(|gap| gap.on_batch(position..end, offsets.clone(), epoch));
            }
            Scanned::Damage(damage) => gaps.push(Gap::new(damage.bytes, damage.from..damage.to.unwrap_or(extent.offsets.end), epoch)),
        });
        match scanned {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                *gaps = vec![Gap::new(0..extent.size, extent.offsets.clone(), epoch)];
                return Ok(());
            }
            result => result?,
        }
    }
    let is_short = partition.integrity(|it| it.holes().iter().any(|hole| hole.segment == segment.0 && hole.is_short));
    let missing = scanner.next_offset()..extent.offsets.end;
    if is_short && !missing.is_empty() && gaps.last().is_none_or(|last| last.offsets.end < missing.end) {
        gaps.push(Gap::new(extent.size..extent.size, missing, epoch));
    }
    // Corrupt bytes are repaired first. The scrub then compares the segment again.
    if gaps.is_empty() {
        *gaps = joined(differing);
    }
    Ok(())
}

//! Writes the missing batches into a damaged segment.
//!
//! If they fit the invalid bytes exactly, they overwrite them, which needs no free space and does not interrupt the partition. Otherwise
//! the segment is rebuilt beside the original (`log/staging`), and the partition is reopened as after a truncation.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::time::Duration;

use milena_engine::log::hole::{self, Hole};
use milena_engine::log::lost_markers::{OpenTransactions, Settlement, Undecided};
use milena_engine::log::reserve::Pressure;
use milena_engine::log::scan::Scanned;
use milena_engine::types::{LeaderEpoch, Offset};
use milena_node::log::scanning::Caching;
use milena_node::log::staging::Staged;
use milena_protocol::batch::{RawBatch, batches};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::rewriting::Repair;

use super::inspect::{Gap, Inspection, inspect};
use super::source::{Sources, Supply};
use super::{Job, RepairError};

/// Larger gaps are not held in memory.
const IN_PLACE_BYTES: u64 = 16 << 20;
/// The copy checks for shutdown and free space after this many bytes.
const TURN_BYTES: u64 = 8 << 20;

/// How a repair ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Done {
    InPlace,
    /// The partition is being reopened.
    Replaced,
}

pub(super) async fn fill(job: &Job<'_>, sources: &mut Sources<'_>, mut inspection: Inspection) -> Result<Done, RepairError> {
    let is_compacted = job.partition.cleaned_to().is_some() || job.partition.look(|log, _| log.options().compact).unwrap_or(true);
    let mut has_patched = false;
    let is_corrupt = job.partition.integrity(|it| it.missing_in(inspection.segment().0).is_empty());
    for gap in inspection.gaps.clone().into_iter().filter(|_| inspection.has_file && is_corrupt && !is_compacted) {
        has_patched |= patch(job, sources, &inspection, gap).await?;
    }
    if has_patched {
        let segment = inspection.segment().0;
        inspection = job.on_disk(move |replicas, partition| inspect(replicas, partition, segment)).await?;
    }
    if inspection.gaps.is_empty() && inspection.has_file && !inspection.needs_replay {
        return Ok(Done::InPlace);
    }
    // Reopening the log would cut a corrupt end, so that is repaired first.
    let (segment, end) = (inspection.segment().0, job.partition.log_end());
    let is_at_end = |hole: &&Hole| hole.segment != segment && !hole.offsets.is_empty() && hole.offsets.end >= end;
    if let Some(from) = job.partition.integrity(|it| it.holes().iter().find(is_at_end).map(|hole| hole.offsets.start)) {
        return Err(RepairError::NoSource(from));
    }
    for offsets in inspection.gaps.iter().flat_map(|gap| &gap.needed) {
        sources.check(offsets).await?;
    }
    let mut repair = rebuild(job, sources, &inspection, is_compacted).await?;
    if repair.filled.is_empty() {
        repair.filled.push((segment..segment, false));
    }
    replace(job, repair).await
}

/// Reopens the partition with a rebuilt segment.
pub(super) async fn replace(job: &Job<'_>, repair: Repair) -> Result<Done, RepairError> {
    job.partition.reopen_with(job.replicas, repair).ok_or(RepairError::Changed)?;
    while !job.partition.queue_repair(job.replicas) {
        job.replicas.node.os.clock.sleep(Duration::from_millis(1)).await;
    }
    Ok(Done::Replaced)
}

/// Overwrites one gap. Returns `false` if the other replicas' batches do not fit it, or the disk does not take them.
async fn patch(job: &Job<'_>, sources: &mut Sources<'_>, inspection: &Inspection, gap: Gap) -> Result<bool, RepairError> {
    let (length, mut bytes, mut next) = (gap.bytes.end - gap.bytes.start, Vec::new(), gap.offsets.start);
    while next < gap.offsets.end && (bytes.len() as u64) < length && length <= IN_PLACE_BYTES {
        match sources.supply(next..gap.offsets.end).await {
            Ok(supply) if !supply.is_skipped => {
                next = supply.covers_to;
                bytes.extend(supply.bytes);
            }
            Ok(_) | Err(_) => return Ok(false),
        }
    }
    if next < gap.offsets.end || bytes.len() as u64 != length || bytes.is_empty() {
        return Ok(false);
    }
    let segment = inspection.segment().0;
    job.on_disk(move |replicas, partition| {
        let _not_truncating = partition.exclude_truncation();
        // A move may have copied the invalid bytes already.
        partition.call_move_off();
        let _stays = partition.stay().ok().filter(|_| !partition.is_out_of_service()).ok_or(RepairError::Changed)?;
        assert_eq!(gap.bytes.start + bytes.len() as u64, gap.bytes.end, "a repair overwrites only the invalid bytes");
        if partition.site().files.write(segment, gap.bytes.start, &mut [IoSlice::new(&bytes)]).is_err() {
            return Ok(false);
        }
        partition.sync_segments(replicas, vec![segment]).inspect_err(|error| replicas.on_disk_error(partition, error))?;
        partition.on_repaired(replicas, gap.offsets, false);
        Ok(true)
    })
    .await
}

/// A replacement segment in the making.
struct Rebuild {
    staged: Staged,
    /// The epoch of the last batch.
    epoch: LeaderEpoch,
    has_transactions: bool,
    /// As the batches so far leave them.
    open: OpenTransactions,
    /// Records that were given up have changed the transaction state.
    needs_replay: bool,
}

/// Writes the replacement of the inspected segment beside it.
pub(super) async fn rebuild(
    job: &Job<'_>,
    sources: &mut Sources<'_>,
    inspection: &Inspection,
    is_compacted: bool,
) -> Result<Repair, RepairError> {
    let (segment, size) = (inspection.segment(), inspection.extent.size);
    let trimmed: u64 = inspection.gaps.iter().filter(|gap| gap.needed.is_empty()).map(|gap| gap.bytes.end - gap.bytes.start).sum();
    let mut rebuild = job
        .on_disk(move |replicas, partition| {
            let segment_bytes = partition.look(|log, _| log.options().segment_bytes).map_err(|_| RepairError::Changed)?;
            let site = partition.site();
            let free = site.files.disk().free_bytes(site.files.folder())?;
            if free < size - trimmed + replicas.space.reserve_bytes(site.files.directory()) / 2 {
                return Err(RepairError::NoRoom);
            }
            Ok(Rebuild {
                staged: Staged::new(&site.files, segment, size, segment_bytes)?,
                epoch: LeaderEpoch::NONE,
                has_transactions: false,
                open: OpenTransactions::default(),
                needs_replay: false,
            })
        })
        .await?;
    let (mut position, mut filled) = (0, Vec::new());
    for gap in inspection.gaps.iter().map(Some).chain([None]) {
        let (extent, intact) = (inspection.extent.clone(), position..gap.map_or(size, |gap| gap.bytes.start));
        rebuild = job.on_disk(move |replicas, partition| rebuild.copy(replicas, partition, &extent, intact).map(|()| rebuild)).await?;
        let Some(gap) = gap else { break };
        (rebuild.epoch, position) = (gap.epoch, gap.bytes.end);
        let mut next = gap.offsets.start;
        while next < gap.offsets.end {
            let needed = gap.needed.iter().find(|needed| needed.end > next);
            let supply = match needed.filter(|needed| needed.start <= next) {
                Some(needed) => sources.supply(next..needed.end).await?,
                None => Supply::nothing(needed.map_or(gap.offsets.end, |needed| needed.start), gap.needed.is_empty()),
            };
            let covered = std::mem::replace(&mut next, supply.covers_to)..supply.covers_to;
            if needed.is_some_and(|needed| needed.start <= covered.start) {
                extend(&mut filled, covered.clone(), supply.is_skipped);
            }
            rebuild = job.on_disk(move |replicas, partition| rebuild.add(replicas, partition, &supply, covered).map(|()| rebuild)).await?;
        }
    }
    let Rebuild { staged, has_transactions, needs_replay, .. } =
        job.on_disk(move |_, _| Ok(rebuild.staged.sync().map(|()| rebuild)?)).await?;
    // A producer that retries a skipped batch must not get an acknowledgement.
    let committed = job.partition.high_watermark();
    let skips_uncommitted = filled.iter().any(|(offsets, is_skipped)| *is_skipped && offsets.end > committed);
    // The `.txnindex` no longer fits if another replica compacted the transactions differently, or markers moved to another file.
    let needs_replay =
        needs_replay || inspection.needs_replay || skips_uncommitted || (has_transactions && (is_compacted || staged.bases().len() > 1));
    Ok(Repair { staged, needs_replay, filled })
}

fn extend(filled: &mut Vec<(Range<Offset>, bool)>, offsets: Range<Offset>, is_skipped: bool) {
    match filled.last_mut() {
        Some((last, was_skipped)) if last.end == offsets.start && *was_skipped == is_skipped => last.end = offsets.end,
        Some(_) | None => filled.push((offsets, is_skipped)),
    }
}

impl Rebuild {
    fn push(&mut self, batch: RawBatch<'_>) -> io::Result<()> {
        if let Ok(header) = batch.header() {
            self.epoch = LeaderEpoch(header.partition_leader_epoch);
            self.has_transactions |= header.is_transactional() || header.is_control();
        }
        self.open.on_earlier_batch(batch);
        self.staged.push(batch)
    }

    /// Copies intact `bytes` of the original, and verifies them again.
    fn copy(&mut self, replicas: &Replicas, partition: &Partition, extent: &hole::Extent, bytes: Range<u64>) -> Result<(), RepairError> {
        let (site, mut end, mut pushed) = (partition.site(), bytes.start, Ok(()));
        let mut scanner = partition.scanner(extent, bytes.start);
        while let Some((start, _)) = scanner.next_read().filter(|(start, _)| *start < bytes.end) {
            let _under_way = replicas.log_directories.calls_in(site.files.folder()).map(|calls| calls.begin());
            site.files.scan(self.staged.source(), &mut scanner, (bytes.end.min(start + TURN_BYTES), Caching::Keep), |scanned| {
                if let Scanned::Batch(position, batch) = scanned
                    && position == end
                    && position < bytes.end
                    && pushed.is_ok()
                {
                    end += batch.bytes().len() as u64;
                    pushed = self.push(batch);
                }
            })?;
            std::mem::replace(&mut pushed, Ok(()))?;
            account(replicas, partition, TURN_BYTES)?;
        }
        if end == bytes.end { Ok(()) } else { Err(RepairError::Changed) }
    }

    /// Adds fetched batches, and pads what they leave of `covered`. Skipped offsets also get the transaction markers that they had.
    fn add(&mut self, replicas: &Replicas, partition: &Partition, supply: &Supply, covered: Range<Offset>) -> Result<(), RepairError> {
        let mut next = covered.start;
        for batch in batches(&supply.bytes).map_while(Result::ok) {
            next = Offset(batch.last_offset()).plus(1);
            self.push(batch)?;
        }
        let settlement = if supply.is_skipped { self.settle(partition, &covered)? } else { Settlement::default() };
        let padding = partition.look(|log, _| settlement.batches(log, next..covered.end, self.epoch)).map_err(|_| RepairError::Changed)?;
        batches(&padding).map_while(Result::ok).try_for_each(|batch| self.push(batch))?;
        account(replicas, partition, supply.bytes.len() as u64)
    }

    fn settle(&mut self, partition: &Partition, lost: &Range<Offset>) -> Result<Settlement, RepairError> {
        let hole = partition.integrity(|it| it.holes().iter().find(|hole| hole.offsets.contains(&lost.start)).cloned());
        // A trimmed range is no hole, and the log knows everything about it.
        let hole = hole.unwrap_or_else(|| Hole::corrupt(self.staged.source().0, lost.clone()));
        let settlement = partition.settle_loss(lost, &hole, self.open.clone())?;
        for Undecided { producer, first_offset, is_aborted, .. } in &settlement.undecided {
            let (topic, partition, producer_id, first_offset) =
                (&*partition.topic, partition.index.get(), producer.get(), first_offset.get());
            tracing::warn!(topic, partition, producer_id, first_offset, is_aborted, "transaction_outcome_lost");
        }
        self.needs_replay |= settlement.needs_replay;
        Ok(settlement)
    }
}

fn account(replicas: &Replicas, partition: &Partition, bytes: u64) -> Result<(), RepairError> {
    replicas.on_space_used(partition.site().files.directory(), bytes);
    if replicas.node.stopping.has_begun() {
        Err(RepairError::Changed)
    } else if partition.pressure() >= Pressure::Copies {
        Err(RepairError::NoRoom)
    } else {
        Ok(())
    }
}

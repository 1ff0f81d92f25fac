//! Frees the start of a partition's first segment on a full disk, where most of that segment is beyond `retention.bytes`.
//!
//! The log start advances to the batch from which the log still has `retention.bytes`, and the segment is rebuilt without the earlier ones.

use std::ops::ControlFlow;
use std::time::Duration;

use milena_engine::log::scan::Scanned;
use milena_engine::replica::integrity::Integrity;
use milena_engine::types::{LeaderEpoch, Offset};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;

use super::inspect::{Gap, Inspection};
use super::source::Sources;
use super::{Job, RepairError, fill};

const START_POLL: Duration = Duration::from_millis(20);

/// Does nothing if the partition needs no trim any more. After a failure, the full disk queues the partition again.
pub(super) async fn run(job: &Job<'_>) {
    let (topic, partition) = (&*job.partition.topic, job.partition.index.get());
    match trim(job).await {
        Ok(bytes) => tracing::info!(topic, partition, bytes, "segment_trimmed"),
        Err(RepairError::Changed) => {}
        Err(error) => tracing::warn!(topic, partition, reason = %error, "segment_not_trimmed"),
    }
}

/// Returns the bytes that it has freed.
async fn trim(job: &Job<'_>) -> Result<u64, RepairError> {
    let Job { replicas, partition, .. } = job;
    let inspection = job.on_disk(plan).await?;
    let (start, bytes) = inspection.gaps.first().map(|gap| (gap.offsets.end, gap.bytes.end)).ok_or(RepairError::Changed)?;
    partition.note_retained_from(start);
    replicas.replication.log_start_moved.notify_one();
    while partition.start_to_come().is_some() {
        replicas.node.os.clock.sleep(START_POLL).await;
    }
    if partition.local_start() < start {
        return Err(RepairError::Changed);
    }
    // The removed records will not exist any more, so they must not be listed as recoverable.
    if replicas.held.removals().forget(partition.key()) {
        // On a full disk, the table is stored with its next change.
        let _ = replicas.store_removals();
    }
    let repair = fill::rebuild(job, &mut Sources::new(replicas, partition), &inspection, false).await?;
    fill::replace(job, repair).await.map(|_| bytes)
}

/// The first segment, with the committed batches that are beyond `retention.bytes` as its only gap.
fn plan(replicas: &Replicas, partition: &Partition) -> Result<Inspection, RepairError> {
    let planned = partition.look(|log, _| Some((log.extent_at(log.segments().front()?.base)?, log.bytes_to_trim()?))).ok().flatten();
    let is_idle = partition.integrity(Integrity::is_healthy) && !partition.is_being_rewritten() && !partition.is_moving();
    let (extent, excess) = planned.filter(|_| is_idle).ok_or(RepairError::Changed)?;
    let (site, base) = (partition.site(), extent.offsets.start);
    // Before the scan, which is long.
    if site.files.disk().free_bytes(site.files.folder())?
        < extent.size - excess.min(extent.size) + replicas.space.reserve_bytes(site.files.directory()) / 2
    {
        return Err(RepairError::NoRoom);
    }
    let mut gap = Gap { bytes: 0..0, offsets: base..base, epoch: LeaderEpoch::NONE, needed: Vec::new() };
    let committed = partition.high_watermark();
    partition.walk(extent.offsets.clone(), |scanned| match scanned {
        Scanned::Batch(position, batch) if position + batch.bytes().len() as u64 <= excess && Offset(batch.last_offset()) < committed => {
            (gap.bytes.end, gap.offsets.end) = (position + batch.bytes().len() as u64, Offset(batch.last_offset()).plus(1));
            ControlFlow::Continue(())
        }
        Scanned::Batch(..) | Scanned::Damage(_) => ControlFlow::Break(()),
    })?;
    let gaps = if gap.bytes.end > extent.size / 4 { vec![gap] } else { Vec::new() };
    Ok(Inspection { extent, gaps, has_file: true, needs_replay: false })
}

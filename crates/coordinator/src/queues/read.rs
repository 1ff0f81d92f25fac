//! Reads the log for one partition of a share fetch: scans new batches, and acquires the ready records of what it has read.
//!
//! Budget: for a group without delays or key order, one read per fetch and no work per record.

use std::sync::Arc;

use milena_config::group_config::ShareConfig;
use milena_control::cluster::NodeContext;
use milena_engine::log::AbortedTransaction;
use milena_engine::replica::fetch_session::Want;
use milena_engine::replica::view::Isolation;
use milena_engine::share::{Span, due_times, inspect};
use milena_engine::types::{Offset, Timestamp};
use milena_protocol::ErrorCode;
use milena_protocol::batch::{self, BatchHeader, RawBatch};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::read::Ask;

use super::Queue;
use super::fetch::{Part, Progress};
use super::queue::{RELOAD, Unavailable};

/// What Produce lets a batch decompress to.
pub(crate) const DECOMPRESSED_MAX: usize = 256 << 20;
const READ_BYTES_MIN: u64 = 4096;
const READ_BYTES_MAX: u64 = 1 << 20;
/// The size of a read that no fetch waits for.
const READ_AHEAD_BYTES: u64 = 256 << 10;
/// After this many reads of one partition, a fetch that has records or has no time left reads no further.
const READS_MAX: usize = 8;

/// A batch that has been read.
struct Located<'a> {
    raw: RawBatch<'a>,
    span: Span,
    /// Offsets between the previous batch and this one.
    gap: Span,
    /// A transaction marker, aborted, or emptied by compaction.
    is_void: bool,
}

/// Acquires what the limits allow. An error of the log is reported like a closed queue.
pub(super) async fn acquire(replicas: &Replicas, part: &mut Part, progress: &mut Progress) -> Result<(), Unavailable> {
    let (queue, mut previous) = (Arc::clone(part.queue()), None);
    for reads in 0.. {
        let is_late = || progress.bytes > 0 || replicas.node.monotonic() >= progress.limits.deadline;
        if progress.is_full || progress.limits.max_records <= 0 || (reads >= READS_MAX && is_late()) {
            break;
        }
        if reads >= READS_MAX {
            tokio::task::yield_now().await;
        }
        let mut record_bytes = queue.read_turn.lock().await;
        let view = queue.partition.view().map_err(|_| Unavailable::Closed(RELOAD))?;
        (part.acquisition.wanted, part.acquisition.consumers) = (progress.limits.max_records, queue.lock().sessions);
        part.acquisition.is_busy_elsewhere = progress.is_busy();
        let (config, from) = queue.update(&replicas.node, |machine, _| {
            part.acquisition.end = view.end(isolation(machine.config()));
            (Arc::clone(machine.config()), machine.next_read(&part.acquisition, part.acquisition.end))
        })?;
        // If it is the same offset again, the log has nothing there yet.
        let Some(from) = from.filter(|from| previous.replace(*from) != Some(*from)) else { break };
        let max_bytes = record_bytes.saturating_mul(progress.limits.max_records.unsigned_abs()).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        let (bytes, aborted) = match queue.partition.read_bytes(replicas, ask(isolation(&config), from, max_bytes)).await {
            Ok(read) => read,
            // The log start has just moved.
            Err(refusal) if refusal.error == ErrorCode::OffsetOutOfRange => continue,
            Err(refusal) => return Err(Unavailable::Closed(refusal.error)),
        };
        let batches = locate(&bytes, from, &aborted).ok_or(Unavailable::Closed(ErrorCode::CorruptMessage))?;
        if let Some(first) = batches.iter().find(|batch| !batch.is_void) {
            *record_bytes = first.raw.bytes().len() as u64 / first.span.count().unsigned_abs().max(1) + 1;
        }
        let scanned = queue.peek(|machine| machine.scan_position()).flatten();
        if !scanned.is_some_and(|scanned| can_defer_scan(&config, Span::until(from, scanned), progress.limits.max_records)) {
            scan(&replicas.node, &queue, &config, &batches)?;
        }
        let taken = acquire_from(&replicas.node, part, progress, &batches)?;
        drop(record_bytes);
        for (batch, count) in taken {
            queue.trimmer.append(&mut part.records, batch.raw, count, part.acquisition.acquired());
        }
    }
    Ok(())
}

/// Scans the next batches without acquiring them. Returns whether the scan has advanced.
pub(super) async fn scan_ahead(replicas: &Replicas, queue: &Queue) -> Option<bool> {
    let _turn = queue.read_turn.lock().await;
    let view = queue.partition.view().ok()?;
    let (config, from) = queue.update(&replicas.node, |machine, _| (Arc::clone(machine.config()), machine.scan_position())).ok()?;
    let Some(from) = from.filter(|from| *from < view.end(isolation(&config))) else { return Some(false) };
    let (bytes, aborted) = queue.partition.read_bytes(replicas, ask(isolation(&config), from, READ_AHEAD_BYTES)).await.ok()?;
    scan(&replicas.node, queue, &config, &locate(&bytes, from, &aborted)?).ok()?;
    queue.peek(|machine| machine.scan_position() != Some(from))
}

/// Since when the records of one read at `from` have been due, if they are.
pub(super) async fn due_times_at(replicas: &Replicas, queue: &Queue, from: Offset) -> Option<Vec<(Offset, Timestamp)>> {
    let config = queue.peek(|machine| Arc::clone(machine.config()))?;
    let max_bytes = if config.delay_max.is_some() { READ_AHEAD_BYTES } else { READ_BYTES_MIN };
    let (bytes, aborted) = queue.partition.read_bytes(replicas, ask(isolation(&config), from, max_bytes)).await.ok()?;
    let mut times = Vec::new();
    for batch in locate(&bytes, from, &aborted)?.iter().filter(|batch| !batch.is_void) {
        times.append(&mut due_times(replicas.node.now().wall, &config, batch.raw)?);
    }
    Some(times)
}

pub fn ask(isolation: Isolation, from: Offset, max_bytes: u64) -> Ask {
    let want = Want { fetch_offset: from, max_bytes: i32::MAX, current_leader_epoch: -1, last_fetched_epoch: -1 };
    Ask { isolation, want, max_bytes, one_at_least: true }
}

pub(super) fn isolation(config: &ShareConfig) -> Isolation {
    if config.read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// `None` if the bytes are not batches.
fn locate<'a>(bytes: &'a [u8], from: Offset, aborted: &[AbortedTransaction]) -> Option<Vec<Located<'a>>> {
    let (mut batches, mut next) = (Vec::new(), from);
    for raw in batch::batches(bytes) {
        let raw = raw.ok()?;
        let header = raw.header().ok();
        let span = Span::checked(header.map_or(next.get(), |header| header.base_offset), raw.last_offset())?;
        let is_aborted = |header: &BatchHeader| {
            let covers = |txn: &AbortedTransaction| (txn.first_offset..=txn.last_offset).contains(&span.first);
            header.is_transactional() && aborted.iter().any(|txn| txn.producer.get() == header.producer_id && covers(txn))
        };
        let is_void = header.is_some_and(|header| header.is_control() || header.records_count == 0 || is_aborted(&header));
        batches.push(Located { raw, span, gap: Span::until(next, span.first), is_void });
        next = span.end();
    }
    Some(batches)
}

/// Whether the scan is far enough `ahead` of a read for `wanted` records. Each acquired record makes room for one more, and a scan of
/// that one would decompress its whole batch. With key order, the scanned records may all wait for one key, so the scan goes on.
fn can_defer_scan(config: &ShareConfig, ahead: Span, wanted: i64) -> bool {
    config.delay_max.is_some() && !config.key_order && ahead.count() >= wanted.max(config.max_locks / 2)
}

fn scan(node: &NodeContext, queue: &Queue, config: &ShareConfig, batches: &[Located<'_>]) -> Result<(), Unavailable> {
    // Decompression happens outside the lock, and stops where the scan does.
    let at_once = if config.key_order || config.delay_max.is_some() { 1 } else { batches.len().max(1) };
    let (mut position, now) = queue.update(node, |machine, now| (machine.scan_position(), now.wall))?;
    for batches in batches.chunks(at_once) {
        let unscanned = |batch: &Located<'_>| {
            let span = Span { first: position?.max(batch.span.first), ..batch.span };
            (!span.is_empty() && !batch.is_void).then(|| inspect(now, config, batch.raw, span))
        };
        let contents: Vec<_> = batches.iter().map(unscanned).collect();
        position = queue.update(node, |machine, now| {
            for (batch, contents) in batches.iter().zip(&contents) {
                machine.on_gap(if batch.is_void { Span { first: batch.gap.first.min(batch.span.first), ..batch.span } } else { batch.gap });
                contents.iter().for_each(|contents| machine.on_records(now.wall, contents));
            }
            machine.scan_position()
        })?;
    }
    Ok(())
}

/// Returns the batches that the response needs, with the number of records acquired from each.
fn acquire_from<'a>(
    node: &NodeContext,
    part: &mut Part,
    progress: &mut Progress,
    batches: &'a [Located<'a>],
) -> Result<Vec<(&'a Located<'a>, i64)>, Unavailable> {
    let queue: Arc<Queue> = Arc::clone(part.queue());
    queue.update(node, |machine, now| {
        let mut taken = Vec::new();
        for batch in batches.iter().filter(|batch| !batch.is_void) {
            let size = batch.raw.bytes().len();
            progress.is_full = progress.bytes > 0 && progress.bytes + size > progress.limits.max_bytes;
            if progress.is_full || part.acquisition.is_complete() {
                break;
            }
            let count = machine.acquire(now.monotonic, &mut part.acquisition, batch.span);
            if count > 0 {
                (progress.bytes, progress.limits.max_records) = (progress.bytes + size, progress.limits.max_records - count);
                taken.push((batch, count));
            }
        }
        progress.is_full |= machine.holding(part.acquisition.member()).last_attempts > 0;
        taken
    })
}

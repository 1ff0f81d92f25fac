//! Reads one replica from the device, verifies its batches, and checks the files that were derived from them (`engine/log/audit`).

use std::io;
use std::ops::Range;
use std::sync::Arc;

use milena_engine::log::audit::{Audit, Stale};
use milena_engine::log::hole::Extent;
use milena_engine::log::scan::{Scanned, Scanner};
use milena_engine::log::time_index::TIME_ENTRY;
use milena_engine::log::{FileKind, Log};
use milena_engine::replica::compare::{Span, Spans};
use milena_engine::types::Offset;
use milena_node::log::scanning::Caching;
use milena_os::thread::give_way;

use crate::replica::Replicas;
use crate::replica::partition::Partition;

/// The bytes between two pauses.
pub(super) const TURN_BYTES: u64 = 256 << 10;
/// The bytes that one digest covers.
const RUN_BYTES: usize = 4 << 20;

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Pass {
    pub(super) partition: Arc<Partition>,
    /// What has been read and not yet compared, with the base of its segment.
    pub(super) spans: Vec<(Offset, Span)>,
    pub(super) has_met_damage: bool,
    /// The pass does not follow appends beyond this offset.
    end: Offset,
    /// The base of the next segment.
    next: Offset,
    current: Option<Segment>,
    audit: Audit,
}

/// The segment that is being read.
#[derive(Debug)]
struct Segment {
    extent: Extent,
    scanner: Scanner,
    spans: Spans,
    /// It is closed and fsynced, so its time index is complete.
    is_final: bool,
    /// The first invalid bytes. Empty if the file is missing.
    damage: Option<Range<u64>>,
}

impl Pass {
    pub(super) fn new(partition: Arc<Partition>) -> Self {
        let (end, audit) = (partition.log_end(), Audit::default());
        Self { partition, spans: Vec::new(), has_met_damage: false, end, next: Offset::ZERO, current: None, audit }
    }

    /// Returns the bytes that it read, or `None` when the pass is complete.
    pub(super) fn turn(&mut self, replicas: &Replicas) -> io::Result<Option<u64>> {
        let site = self.partition.site();
        let _under_way = replicas.log_directories.calls_in(site.files.folder()).map(|calls| calls.begin());
        let Some(mut segment) = self.current.take().map_or_else(|| self.begin_segment(), |segment| Ok(Some(segment)))? else {
            return Ok(None);
        };
        let Segment { extent, scanner, spans, damage, .. } = &mut segment;
        let (id, position) = ((extent.offsets.start, extent.generation), scanner.next_read().map_or(0, |(position, _)| position));
        let scanned = site.files.scan(id, scanner, (position + TURN_BYTES, Caching::Bypass), |scanned| match scanned {
            Scanned::Batch(_, batch) => {
                self.audit.on_batch(batch);
                spans.on_batch(batch);
            }
            Scanned::Damage(found) => _ = damage.get_or_insert(found.bytes),
        });
        match scanned {
            Err(error) if error.kind() == io::ErrorKind::NotFound => *damage = Some(0..0),
            scanned => scanned?,
        }
        give_way();
        let reached = scanner.next_read().map_or(extent.size, |(position, _)| position);
        self.judge(replicas, segment)?;
        Ok(Some(reached.saturating_sub(position)))
    }

    fn begin_segment(&mut self) -> io::Result<Option<Segment>> {
        let plan = |log: &Log| {
            let extent = log.extent_at(self.next.max(log.start())).filter(|_| self.next < self.end)?;
            let base = extent.offsets.start;
            let is_final = base < log.indexed() && extent.offsets.end <= log.recovery_point();
            let entries = log.segments().binary_search_by_key(&base, |it| it.base).ok().map(|at| log.segments()[at].time_entries);
            Some((extent, entries.filter(|_| is_final), base.max(log.start())))
        };
        let planned = self.partition.look(|log, _| plan(log)).map_err(io::Error::other)?;
        let Some((extent, time_entries, first)) = planned else { return Ok(None) };
        let (site, id) = (self.partition.site(), (extent.offsets.start, extent.generation));
        self.next = extent.offsets.end.max(self.next.plus(1));
        let index = time_entries.map(|count| site.files.read_time_index(id, count as usize * TIME_ENTRY)).transpose()?;
        self.audit.begin_segment(id.0, index.as_deref().zip(time_entries));
        // An open file can outlive its name.
        let has_name = site.files.disk().exists(&site.files.folder().join(FileKind::Log.name(id.0)))?;
        let spans = Spans::new(first..extent.offsets.end.min(self.partition.high_watermark()), RUN_BYTES);
        let scanner = self.partition.scanner(&extent, 0);
        Ok(Some(Segment { extent, scanner, spans, is_final: time_entries.is_some(), damage: (!has_name).then_some(0..0) }))
    }

    /// Reports what the last turn has found, and keeps the segment if it has more to read.
    fn judge(&mut self, replicas: &Replicas, mut segment: Segment) -> io::Result<()> {
        let (partition, id) = (&self.partition, (segment.extent.offsets.start, segment.extent.generation));
        let (is_complete, is_replicated) = (segment.scanner.next_read().is_none(), partition.is_replicated());
        // A hole hides batches, and is being repaired already.
        let is_whole = !partition.is_damaged();
        let checked = partition.look(|log, _| {
            let stale = self.audit.check(log, partition.compacted_below(), is_replicated);
            log.extent_at(id.0).filter(|current| (current.offsets.start, current.generation) == id)?;
            Some(stale.or_else(|| is_complete.then(|| self.audit.end_segment(log, segment.is_final)).flatten()).filter(|_| is_whole))
        });
        // Compaction has verified and replaced the segment, or retention has deleted it.
        let Some(stale) = checked.map_err(io::Error::other)? else { return Ok(()) };
        self.has_met_damage |= segment.damage.is_some() || stale.is_some() || !is_whole;
        match (&segment.damage, stale) {
            (Some(bytes), _) if partition.site().files.is_cache_different(id, bytes).unwrap_or(false) => {
                partition.on_stale(replicas, id.0, Stale::Log);
            }
            (Some(_), _) => partition.suspect(replicas, id.0),
            (None, Some(stale)) => partition.on_stale(replicas, id.0, stale),
            (None, None) => {
                if is_complete {
                    segment.spans.close_at(segment.extent.offsets.end);
                }
                self.spans.extend(segment.spans.take().into_iter().map(|span| (id.0, span)));
                self.current = (!is_complete).then_some(segment);
            }
        }
        Ok(())
    }
}

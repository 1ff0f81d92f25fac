//! Reads the batches of an offset range across segments, for digests and for the outcomes of transactions.

use std::io;
use std::ops::{ControlFlow, Range};

use milena_engine::log::hole::Hole;
use milena_engine::log::lost_markers::{OpenTransactions, Settlement};
use milena_engine::log::scan::Scanned;
use milena_engine::log::{Ask, FileKind, Log, Producers};
use milena_engine::replica::compare::{Run, Span, Spans};
use milena_engine::types::Offset;
use milena_node::log::partition_files::Pages;
use milena_node::log::scanning::Caching;

use super::Partition;

/// One digest covers at most about this much. It is larger than the runs that the scrub asks about.
const DIGEST_BYTES_MAX: usize = 16 << 20;

impl Partition {
    /// Visits the batches that overlap `offsets`, and the damage among them, until `visit` breaks.
    pub fn walk(&self, offsets: Range<Offset>, mut visit: impl FnMut(Scanned<'_>) -> ControlFlow<()>) -> io::Result<()> {
        let (site, mut next, mut is_done) = (self.site(), offsets.start, false);
        while next < offsets.end && !is_done {
            let ask = |log: &Log| Ask { from: next, up_to: log.end(), max_bytes: 1, at_least_one: true };
            let planned = self.look(|log, _| Some((log.extent_at(next).filter(|_| next < log.end())?, log.read(ask(log)).ok())));
            let Some((extent, search)) = planned.map_err(io::Error::other)? else { break };
            let segment = (extent.offsets.start, extent.generation);
            let floor = search.filter(|search| search.segment() == segment && next > segment.0).and_then(|mut search| {
                // A search that fails at a damaged header has still found the floor.
                let _ = site.files.find_in(&mut search, Pages::All);
                search.floor()
            });
            let mut scanner = self.scanner(&extent, floor.map_or(0, u64::from));
            while let Some((position, _)) = scanner.next_read().filter(|_| !is_done) {
                site.files.scan(segment, &mut scanner, (position + 1, Caching::Evict), |scanned| match &scanned {
                    Scanned::Batch(_, batch) if Offset(batch.last_offset()) < next => {}
                    Scanned::Batch(_, batch) if Offset(batch.first_field()) >= offsets.end => is_done = true,
                    Scanned::Batch(..) | Scanned::Damage(_) => is_done = is_done || visit(scanned).is_break(),
                })?;
            }
            next = extent.offsets.end.max(next.plus(1));
        }
        if self.is_truncated() { Err(io::ErrorKind::NotFound.into()) } else { Ok(()) }
    }

    /// The first run of committed batches in `offsets`. `None` if there is none, or the replica may have another history.
    pub fn first_run(&self, offsets: Range<Offset>) -> io::Result<Option<Run>> {
        if self.integrity(|it| it.is_outdated() || it.short_of().is_some() || it.refused().is_some()) {
            return Ok(None);
        }
        let offsets = offsets.start.max(self.local_start())..offsets.end.min(self.high_watermark());
        let (mut spans, mut first) = (Spans::new(offsets.clone(), DIGEST_BYTES_MAX), None);
        let take_run =
            |spans: &mut Spans| spans.take().into_iter().find_map(|span| if let Span::Records(run) = span { Some(run) } else { None });
        self.walk(offsets, |scanned| {
            if let Scanned::Batch(_, batch) = scanned {
                spans.on_batch(batch);
                first = take_run(&mut spans);
            }
            if first.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        spans.close_at(Offset(i64::MAX));
        Ok(first.or_else(|| take_run(&mut spans)))
    }

    /// Decides what replaces `lost`, a part of `hole`. `repaired` has seen batches before it that the segment's file still lacks.
    pub fn settle_loss(&self, lost: &Range<Offset>, hole: &Hole, repaired: OpenTransactions) -> io::Result<Settlement> {
        let (from, mut open) = self.transactions_at(hole.segment)?;
        self.walk(from..lost.start, |scanned| {
            if let Scanned::Batch(_, batch) = scanned {
                open.on_earlier_batch(batch);
            }
            ControlFlow::Continue(())
        })?;
        open.overlay(repaired);
        let end = if open.awaits_markers() { self.log_end() } else { lost.end };
        self.walk(lost.end..end, |scanned| {
            if let Scanned::Batch(_, batch) = scanned {
                open.on_later_batch(batch);
            }
            if open.awaits_markers() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.look(|log, _| open.settle(log, lost, hole)).map_err(io::Error::other)
    }

    /// The latest segment up to `segment` that has an intact producer snapshot, or else the first, and the transactions open there.
    fn transactions_at(&self, segment: Offset) -> io::Result<(Offset, OpenTransactions)> {
        let bases = self.look(|log, _| log.segments().iter().map(|it| it.base).take_while(|base| *base <= segment).collect::<Vec<_>>());
        let (bases, site) = (bases.map_err(io::Error::other)?, self.site());
        let snapshot = |base: &Offset| {
            let bytes = site.files.disk().read(&site.files.folder().join(FileKind::Snapshot.name(*base))).ok()?;
            Some((*base, OpenTransactions::of(&Producers::from_snapshot(&bytes)?)))
        };
        Ok(bases.iter().rev().find_map(snapshot).unwrap_or((bases.first().copied().unwrap_or(segment), OpenTransactions::default())))
    }
}

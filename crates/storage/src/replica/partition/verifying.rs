//! Verifies stored batches: for readers, for the scrub and repair, and for other replicas.

use std::io;
use std::ops::Range;

use milena_engine::log::hole::Extent;
use milena_engine::log::scan::{Scanned, Scanner};
use milena_engine::log::verified::SegmentId;
use milena_engine::log::{self, Damaged, Search};
use milena_engine::planted::Planted;
use milena_engine::types::{LeaderEpoch, Offset};
use milena_node::log::Located;
use milena_node::log::partition_files::Pages;
use milena_node::log::scanning::{Caching, Prepare};
use milena_node::runtime::io_tracker::UnderWay;
use milena_os::disk::File;

use super::{Partition, State};
use crate::replica::cold_reads::load_in_turns;
use crate::replica::peers::PeerResponse;

/// A connection's task verifies at most this many cached bytes itself.
const INLINE_BYTES: u64 = 2 << 20;
/// The bytes that are checked when a search finds no batch although there must be one.
const NOTHING_BYTES: u64 = 64 << 10;
/// A response to another replica ends with the batch that reaches this size.
const PIECE_BYTES: usize = 4 << 20;

/// How a read treats bytes that may come from the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Returns `WouldBlock` instead of waiting for the disk.
    Warm,
    /// As `Warm`, for records that were committed while the reader waited. It skips the page cache check.
    Fresh,
    Blocking,
    /// As `Blocking`, and verifies even the bytes that this process wrote.
    Verified,
}

/// What a search is for.
#[derive(Debug, Clone, Copy)]
pub struct Sought {
    pub from: Offset,
    /// The result can be empty only if the log has no visible batch there.
    pub must_find: bool,
}

impl Partition {
    /// Carries out `search`, and ends the slice before the first invalid batch. Errors: [`Damaged`] if that leaves nothing.
    pub(crate) fn locate(&self, search: Search, sought: Sought, access: Access) -> io::Result<Located> {
        // Verification reads beyond the slice, to the end of its last batch, and those pages may be cold.
        let refuse_cold = |file: &File, range: Range<u64>| {
            let may_wait = matches!(access, Access::Blocking | Access::Verified);
            if may_wait || file.is_warm(range.start, range.end - range.start) { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
        };
        self.locate_prepared(search, sought, access, &refuse_cold)
    }

    fn locate_prepared(&self, mut search: Search, sought: Sought, access: Access, prepare: Prepare<'_>) -> io::Result<Located> {
        let (site, segment) = (self.site(), search.segment());
        let pages = if matches!(access, Access::Warm | Access::Fresh) { Pages::Warm } else { Pages::All };
        let would_block = || Err(io::ErrorKind::WouldBlock.into());
        let mut located = match site.files.find_in(&mut search, pages) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return self.distrust(segment.0).and_then(|()| would_block()),
            located => located?,
        };
        let Some(floor) = search.floor().map(u64::from).filter(|_| !Planted::ServeUnverified.is_on()) else { return Ok(located) };
        let (start, end) = match &located {
            Located::Slice(slice) if access == Access::Warm && !slice.file.is_warm(slice.position, slice.length.into()) => {
                return self.distrust(segment.0).and_then(|()| would_block());
            }
            Located::Slice(slice) => (slice.position, slice.position + u64::from(slice.length)),
            Located::NextSegment(_) => (u64::MAX, u64::MAX),
            Located::Nothing if sought.must_find => (u64::MAX, floor + NOTHING_BYTES),
            Located::Nothing => return Ok(located),
        };
        let unverified = {
            let state = self.lock().map_err(io::Error::other)?;
            if access != Access::Verified && state.verified.covers(segment, &(floor..end)) {
                return Ok(located);
            }
            state.log.extent_at(segment.0).filter(|extent| (extent.offsets.start, extent.generation) == segment)
        };
        let extent = unverified.ok_or(io::ErrorKind::NotFound)?;
        let end = end.min(extent.size);
        if self.is_verified(segment, floor..end, access) {
            return Ok(located);
        } else if pages == Pages::Warm && end.saturating_sub(floor) > INLINE_BYTES {
            return would_block();
        }
        let intact_end = self.verify(&extent, floor..end, (start, sought.from), prepare)?;
        match &mut located {
            _ if intact_end >= end => {}
            Located::Slice(slice) if intact_end > start => slice.length = u32::try_from(intact_end - start).unwrap_or(slice.length),
            Located::Slice(_) | Located::NextSegment(_) | Located::Nothing => {
                let damaged = Damaged { segment: segment.0, position: u32::try_from(intact_end).unwrap_or(u32::MAX) };
                return Err(io::Error::new(io::ErrorKind::InvalidData, damaged));
            }
        }
        Ok(located)
    }

    /// Loads and verifies what `search` finds, so that the reader's next attempt waits for nothing.
    pub(crate) fn prefetch(&self, search: Search, sought: Sought, under_way: &UnderWay) -> io::Result<()> {
        if let Located::Slice(slice) = self.site().files.find(search)? {
            load_in_turns(&slice.file, slice.position, slice.length.into(), under_way)?;
        }
        let load_cold = |file: &File, range: Range<u64>| {
            let length = range.end - range.start;
            if !file.is_warm(range.start, length) {
                load_in_turns(file, range.start, length, under_way)?;
            }
            // Verifying and sending each read a page. Without a further read, the kernel would keep sent pages and evict the unsent ones.
            file.mark_used(range.start, length);
            Ok(())
        };
        self.locate_prepared(search, sought, Access::Blocking, &load_cold).map(drop)
    }

    fn is_verified(&self, segment: SegmentId, bytes: Range<u64>, access: Access) -> bool {
        access != Access::Verified && self.lock().is_ok_and(|state| state.verified.covers(segment, &bytes))
    }

    /// Makes readers verify `segment` again.
    pub fn distrust(&self, segment: Offset) -> io::Result<()> {
        let State { verified, log, .. } = &mut *self.lock().map_err(io::Error::other)?;
        verified.distrust(log, segment);
        Ok(())
    }

    /// Returns where the intact batches from the start of `bytes` end. Damage before `found` is ignored if that batch contains `from`.
    fn verify(&self, extent: &Extent, bytes: Range<u64>, (found, from): (u64, Offset), prepare: Prepare<'_>) -> io::Result<u64> {
        let (segment, mut intact) = ((extent.offsets.start, extent.generation), bytes.start..bytes.start);
        let mut scanner = self.scanner(extent, bytes.start);
        self.site().files.scan_prepared(segment, &mut scanner, (bytes.end, Caching::Keep), prepare, |scanned| {
            let Scanned::Batch(position, batch) = scanned else { return };
            if position == found && intact.end < found && Offset(batch.first_field()) <= from {
                intact = found..found;
            }
            if position == intact.end {
                intact.end += batch.bytes().len() as u64;
            }
        })?;
        self.lock().map_err(io::Error::other)?.verified.on_verified(segment, intact.clone());
        Ok(intact.end)
    }

    pub fn scanner(&self, extent: &Extent, position: u64) -> Scanner {
        extent.scanner(position, self.latest_epoch())
    }

    /// The bound for the epochs of stored batches. They are checked only if another replica could correct one.
    pub(super) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        Some(self.leader_epoch()).filter(|epoch| self.is_replicated() && *epoch > LeaderEpoch::NONE)
    }

    /// This replica's state for another one.
    pub fn peer_status(&self, probe: Offset) -> Option<PeerResponse> {
        let state = self.lock().ok()?;
        let witness = state.log.witness(state.integrity.holes(), probe, state.replica.high_watermark());
        Some(PeerResponse {
            cleaned_to: self.cleaned_to().filter(|_| !state.integrity.is_outdated()).map_or(0, Offset::get),
            is_damaged: state.integrity.is_damaged(),
            high_watermark: witness.high_watermark.get(),
            witness_offset: witness.offset.get(),
            witness_epoch: witness.epoch.map(LeaderEpoch::get),
            log_start: state.first_offset().get(),
            compacted_below: self.compacted_below().get(),
            ..PeerResponse::default()
        })
    }

    /// The intact batches from the start of `wanted` to the first damage or the end of their segment.
    pub fn read_intact(&self, wanted: &Range<Offset>) -> io::Result<Piece> {
        let mut piece = Piece { bytes: Vec::new(), covers_to: wanted.start, resumes_at: None, is_damaged: false };
        let (extent, mut search, is_short) = {
            let State { log, integrity, .. } = &*self.lock().map_err(io::Error::other)?;
            let ask = log::Ask { from: wanted.start, up_to: log.end(), max_bytes: 1, at_least_one: true };
            let (Some(extent), Ok(search)) = (log.extent_at(wanted.start), log.read(ask)) else {
                return Ok(Piece { resumes_at: Some(log.start()).filter(|start| *start > wanted.start), ..piece });
            };
            let is_short = integrity.holes().iter().any(|hole| hole.is_short && hole.segment == extent.offsets.start);
            (extent, search, is_short)
        };
        let site = self.site();
        // A search that fails at a damaged header has still found the floor.
        let _ = site.files.find_in(&mut search, Pages::All);
        let mut scanner = self.scanner(&extent, search.floor().map_or(0, u64::from));
        let mut is_complete = false;
        while let Some((position, _)) = scanner.next_read().filter(|_| !is_complete) {
            site.files.scan(search.segment(), &mut scanner, (position + 1, Caching::Keep), |scanned| {
                is_complete = is_complete || piece.add(scanned, wanted);
            })?;
        }
        if !is_complete && (piece.is_damaged || is_short) {
            piece.resumes_at = Some(extent.offsets.end);
        } else if !is_complete {
            piece.covers_to = piece.covers_to.max(extent.offsets.end);
        }
        if self.is_truncated() { Err(io::ErrorKind::NotFound.into()) } else { Ok(piece) }
    }
}

/// The result of [`Partition::read_intact`].
#[derive(Debug)]
pub struct Piece {
    pub bytes: Vec<u8>,
    pub covers_to: Offset,
    pub resumes_at: Option<Offset>,
    pub is_damaged: bool,
}

impl Piece {
    /// Returns whether the piece is complete.
    fn add(&mut self, scanned: Scanned<'_>, wanted: &Range<Offset>) -> bool {
        match scanned {
            Scanned::Damage(damage) => {
                self.is_damaged = damage.to.is_none_or(|to| to > self.covers_to);
                self.resumes_at = damage.to.filter(|_| self.is_damaged);
                self.resumes_at.is_some()
            }
            Scanned::Batch(_, batch) if Offset(batch.last_offset()) < self.covers_to => false,
            Scanned::Batch(_, batch) if Offset(batch.first_field()) >= wanted.end => {
                self.covers_to = wanted.end;
                true
            }
            Scanned::Batch(_, batch) => {
                self.bytes.extend_from_slice(batch.bytes());
                self.covers_to = Offset(batch.last_offset()).plus(1);
                self.bytes.len() >= PIECE_BYTES || self.covers_to >= wanted.end
            }
        }
    }
}

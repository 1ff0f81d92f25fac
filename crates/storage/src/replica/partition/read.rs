//! Reading a partition: under the state lock a plan is made, outside it the files are looked into and the bytes' place is found.
//!
//! A plan stays good without the lock: bytes below the planned end are written and never change, and a segment that is deleted
//! meanwhile stays readable as long as its file is held. The exception is truncation, which a response checks for as it is sent.

use std::io;
use std::sync::Arc;

use milena_engine::log::{self, AbortedTransaction, Damaged, Log, Search};
use milena_engine::replica::fetch_session::Want;
use milena_engine::replica::state::Replica;
use milena_engine::replica::view::{Isolation, View};
use milena_engine::types::{LeaderEpoch, Offset, Waiter};
use milena_node::log::{FileSlice, Located};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;

use super::Partition;
use super::verifying::{Access, Sought};
use crate::replica::Replicas;

/// Plans of one read that may meet files which were taken meanwhile.
const TRIES_MAX: u32 = 100;

/// A slice up to this size is sent so soon after its page cache check that it needs no second one.
const CHECKED_ONCE_BYTES: u32 = 4 << 20;

/// A smaller slice is read by a consumer that keeps up, and a larger one would hold up the connection's thread.
const SPOT_CHECKED_BYTES: std::ops::RangeInclusive<u32> = 16 << 10..=2 << 20;

/// What a reader asks of one partition.
#[derive(Debug, Clone, Copy)]
pub struct Ask {
    pub isolation: Isolation,
    pub want: Want,
    /// Bytes at most.
    pub max_bytes: u64,
    /// One batch is given even if it is larger.
    pub one_at_least: bool,
}

/// What there is.
#[derive(Debug)]
pub struct Read {
    pub view: View,
    /// `None`: nothing to give.
    pub slice: Option<FileSlice>,
    /// For a reader of committed records: transactions whose records in the slice it is to leave out, by their first offsets (rule 28).
    pub aborted: Vec<AbortedTransaction>,
    /// Our log parted from the reader's before its position: the largest epoch we share with it at most, and where that ends.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The reader must be answered now, however little it is (divergence; a position in a segment that will not grow, rule 86).
    pub at_once: bool,
    /// What is to be read to find out is not in memory, and the reader did not want to wait.
    pub cold: Option<Box<Search>>,
    /// The slice is known to be in the page cache.
    pub fresh: bool,
}

impl Ask {
    pub(crate) fn sought(&self) -> Sought {
        Sought { from: self.want.fetch_offset, must_find: self.one_at_least }
    }
}

impl Read {
    /// Of the slice.
    pub fn bytes(&self) -> u64 {
        self.slice.as_ref().map_or(0, |slice| u64::from(slice.length))
    }
}

/// The events that wake a parked fetch, besides a change of the leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WakeOn {
    Commit,
    Append,
    AppendOrCommit,
}

/// What was found under the lock.
enum Planned {
    Nothing,
    Diverging(LeaderEpoch, Offset),
    /// `closed`: the range that is read will not grow.
    Plan {
        search: Search,
        closed: bool,
        aborted: Vec<AbortedTransaction>,
    },
}

impl Partition {
    /// Finds the bytes that `ask` may have.
    ///
    /// Errors: the reader's leader epoch or offset does not fit, the partition is out of service, its files cannot be read or are damaged where the
    /// reader is. OFFSET_MOVED_TO_TIERED_STORAGE: the records are only in the object store.
    pub fn read(&self, replicas: &Replicas, ask: Ask) -> Result<Read, Refusal> {
        self.read_with(replicas, ask, Access::Blocking)
    }

    /// As [`Partition::read`], but waits for no disk: see [`Read::cold`].
    pub fn read_warm(&self, replicas: &Replicas, ask: Ask) -> Result<Read, Refusal> {
        self.read_with(replicas, ask, Access::Warm)
    }

    /// The bytes that `ask` may have, and the aborted transactions among them, for a caller that looks into batches itself.
    pub async fn read_bytes(self: &Arc<Self>, replicas: &Replicas, ask: Ask) -> Result<(Vec<u8>, Vec<AbortedTransaction>), Refusal> {
        self.read_prefix(replicas, ask, u32::MAX).await
    }

    /// As [`Partition::read_bytes`], but copies at most `limit` bytes of a local segment, even if that ends within the first batch.
    pub async fn read_prefix(
        self: &Arc<Self>,
        replicas: &Replicas,
        ask: Ask,
        limit: u32,
    ) -> Result<(Vec<u8>, Vec<AbortedTransaction>), Refusal> {
        let mut read = match self.read_warm(replicas, ask) {
            Err(refusal) if refusal.error == ErrorCode::OffsetMovedToTieredStorage => return Box::pin(self.read_tier(replicas, ask)).await,
            read => read?,
        };
        if let Some(search) = read.cold {
            let (partition, folder) = (Arc::clone(self), self.site().files.folder().to_owned());
            // It only loads the pages. The second read reports any error.
            let _ = Box::pin(replicas.cold_reads.run(&folder, move |under_way| partition.prefetch(*search, ask.sought(), under_way))).await;
            read = self.read(replicas, ask)?;
        }
        let mut bytes = Vec::new();
        if let Some(slice) = &mut read.slice {
            slice.length = slice.length.min(limit);
            let warmed = replicas.cold_reads.warm(slice, slice.length.into()).await;
            warmed.and_then(|()| self.site().files.read(slice, &mut bytes)).map_err(|error| self.refuse_unreadable(replicas, &error))?;
        }
        Ok((bytes, read.aborted))
    }

    /// Parks a fetch that saw `seen`. Returns `false` if the partition has changed since, and the fetch must read again.
    pub fn park_fetch(&self, seen: View, wake_on: WakeOn, waiter: Waiter) -> bool {
        let Ok(mut state) = self.lock() else { return false };
        let replica = &mut state.replica;
        let parked = replica.epoch() == seen.epoch
            && (wake_on == WakeOn::Commit || replica.park_fetcher(seen.log_end, waiter))
            && (wake_on == WakeOn::Append || replica.commits().park_reader(seen.high_watermark, waiter));
        if !parked {
            replica.unpark(waiter);
        }
        parked
    }

    /// As [`Partition::read`], with a choice of how it treats bytes that are not in the page cache.
    pub fn read_with(&self, replicas: &Replicas, ask: Ask, access: Access) -> Result<Read, Refusal> {
        let mut from = ask.want.fetch_offset;
        let mut tries = 0;
        loop {
            let (view, planned, is_blocked) = {
                let state = self.lock()?;
                let view = state.view();
                state.check_local(view, ask)?;
                (
                    view,
                    plan((&state.log, &state.replica), view, ask, from),
                    state.integrity.blocks_read(ask.want.fetch_offset..=from, ask.isolation),
                )
            };
            let nothing = Read { view, slice: None, aborted: Vec::new(), diverging: None, at_once: false, cold: None, fresh: false };
            match planned? {
                Planned::Nothing | Planned::Plan { .. } if is_blocked => return Err(self.refuse_damaged()),
                Planned::Nothing => return Ok(nothing),
                Planned::Diverging(epoch, end) => return Ok(Read { diverging: Some((epoch, end)), at_once: true, ..nothing }),
                Planned::Plan { search, closed, aborted } => match self.locate(search, Sought { from, ..ask.sought() }, access) {
                    Ok(Located::Slice(slice)) if self.fails_spot_check(replicas, (search, &slice), (ask, from), access) => {}
                    Ok(Located::Slice(slice)) => {
                        let fresh = access == Access::Fresh || (access == Access::Warm && slice.length <= CHECKED_ONCE_BYTES);
                        return Ok(Read { slice: Some(slice), aborted, at_once: closed, fresh, ..nothing });
                    }
                    Ok(Located::Nothing) => return Ok(Read { at_once: closed, ..nothing }),
                    // Compaction left no batch of this segment for the reader, or retention took it: ask again.
                    Ok(Located::NextSegment(next)) => from = next,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Read { cold: Some(Box::new(search)), ..nothing }),
                    Err(error) if self.files_were_taken(&error, &mut tries) => {}
                    Err(error) if self.is_damage(&error) => {
                        self.suspect(replicas, search.segment().0);
                        return Err(self.refuse_damaged());
                    }
                    Err(error) => return Err(self.refuse_unreadable(replicas, &error)),
                },
            }
        }
    }
}

impl Partition {
    /// Verifies some of what lagging consumers read from the page cache. A follower verifies its own copy, but a consumer cannot report
    /// a corrupt batch. After a failure every read of the segment is verified, so the caller plans again.
    fn fails_spot_check(
        &self,
        replicas: &Replicas,
        (search, slice): (Search, &FileSlice),
        (ask, from): (Ask, Offset),
        access: Access,
    ) -> bool {
        let is_due = access == Access::Warm
            && ask.isolation != Isolation::Replica
            && SPOT_CHECKED_BYTES.contains(&slice.length)
            && replicas.damage.admits_spot_check(replicas.node.monotonic().0, slice.length.into());
        let is_intact = || matches!(self.locate(search, Sought { from, ..ask.sought() }, Access::Verified), Ok(Located::Slice(it)) if it.length == slice.length);
        is_due && !is_intact() && self.distrust(search.segment().0).is_ok()
    }

    /// Whether a search failed because retention or compaction took the files that it was planned for: then a new plan is for others.
    /// `tries`: counts; what is missing again and again is missing.
    pub(super) fn files_were_taken(&self, error: &std::io::Error, tries: &mut u32) -> bool {
        *tries += 1;
        error.kind() == std::io::ErrorKind::NotFound && *tries <= TRIES_MAX
    }

    /// Whether `error` concerns one segment, whose file is missing or has a bad sector, rather than the whole disk.
    fn is_damage(&self, error: &io::Error) -> bool {
        let site = self.site();
        let is_missing = error.kind() == io::ErrorKind::NotFound && site.files.disk().exists(site.files.folder()).unwrap_or(false);
        !self.is_out_of_service() && (is_missing || site.files.is_bad_sector(error))
    }

    /// The error for a failed search. Damaged records do not fail the log directory: the segment is repaired, and all others are served.
    pub(super) fn refuse_unreadable(&self, replicas: &Replicas, error: &io::Error) -> Refusal {
        if self.is_truncated() {
            return Refusal::of(ErrorCode::NotLeaderOrFollower);
        }
        let Some(damaged) = error.get_ref().and_then(|inner| inner.downcast_ref::<Damaged>()) else {
            // Nothing is in doubt after a file that could not be opened, and readers try again.
            if !milena_os::disk::is_out_of_descriptors(error) {
                replicas.on_disk_error(self, error);
            }
            return Refusal::storage();
        };
        self.suspect(replicas, damaged.segment);
        self.refuse_damaged()
    }
}

fn plan((log, replica): (&Log, &Replica), view: View, ask: Ask, from: Offset) -> Result<Planned, Refusal> {
    view.check_epoch(ask.want.current_leader_epoch)?;
    // A consumer that comes from a link's source may be ahead of the copy. OFFSET_OUT_OF_RANGE would reset its position.
    if replica.link().follows_source() && ask.isolation != Isolation::Replica && ask.want.fetch_offset > view.log_end {
        return Err(Refusal::of(ErrorCode::OffsetNotAvailable));
    }
    if ask.want.last_fetched_epoch >= 0 {
        let asked = LeaderEpoch(ask.want.last_fetched_epoch);
        // An epoch of which nothing is left, and a position below what is left, have nothing to go back to: the reader begins anew.
        let ended = replica.end_offset_for(log, asked).filter(|_| ask.want.fetch_offset >= view.log_start);
        let (epoch, end) = ended.ok_or(Refusal::of(ErrorCode::OffsetOutOfRange))?;
        if epoch < asked || end < ask.want.fetch_offset {
            return Ok(Planned::Diverging(epoch, end));
        }
    }
    view.check_offset(ask.want.fetch_offset)?;
    let visible = view.end(ask.isolation);
    let up_to = if ask.isolation == Isolation::ReadCommitted { log.committed_read_end(from, visible) } else { visible };
    if from >= up_to || (ask.max_bytes == 0 && !ask.one_at_least) {
        return Ok(Planned::Nothing);
    }
    let max_bytes = u32::try_from(ask.max_bytes).unwrap_or(u32::MAX);
    let search = log.read(log::Ask { from, up_to, max_bytes, at_least_one: ask.one_at_least })?;
    // Of this very moment, as the files of the plan are.
    let aborted = match ask.isolation {
        Isolation::ReadCommitted => log.aborted_transactions(from, up_to),
        Isolation::ReadUncommitted | Isolation::Replica => Vec::new(),
    };
    Ok(Planned::Plan { search, closed: up_to < visible || log.is_in_older_segment(from), aborted })
}

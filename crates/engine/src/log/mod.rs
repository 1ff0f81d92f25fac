//! One partition's log: which batches it has, where their bytes lie, and what may be appended next. Numbers only: no IO, no clock.
//!
//! The shell (`broker/disk`) holds the files and does what is said here. A batch goes through two events: [`Log::append`] reserves
//! its offsets and its place under the partition's lock; the shell writes the bytes without the lock, in the order of the
//! reservations; [`Log::on_written`] makes them visible. So a log has several ends: *reserved* (what the next batch gets), *log end*
//! (written; readers see no more), *durable end* (on stable storage), and acknowledgements follow the log end under `page-cache`,
//! the durable end under `power-safe`. Reads and searches by time are plans that the shell carries out: it reads what they ask for.
//!
//! Deliberately not here: validation of batches (`protocol::batch::validate`), high watermark and waiters (`replica`), tiering
//! (`tier`; a log starts at the first local offset), which bytes the journal holds (`journal`).
//!
//! Invariants, cited by assertions and tests:
//! - L1: log start ≤ log end ≤ reserved end; durable end, recovery point ≤ log end.
//! - L2: there is always a segment; bases rise; the last one is active, and only it is appended to.
//! - L3: the batches of a segment are contiguous from 0 to its size; a place is given once.
//! - L4: leader epochs and their starts both rise.
//! - L5: both parts of index entries rise; a missing or wrong index costs time, never records.
//! - L6: the remembered batches of a producer follow one another.
//! - L7: nothing at or above the log end is given to a reader.
//! - L8: after a failure nothing is taken or given until the log is loaded anew.
//! - L9: above the synced mark, recovery keeps everything up to the first invalid byte and nothing after it. Below it, damage becomes a hole.
//!
//! Reading order: this file, `segment`, `append`, `read`, `time_index`, `index`, `producers`, `transactions`, `aborted`, `epochs`, `retain`, `arrivals`,
//! `compact`, `recover`, `resume`, `closed`, `relocate`, `checkpoint`, `own_file`, `options`; for damage,
//! `scan`, `marks`, `manifest`, `hole`, `verified`, `age`, `audit` and `lost_markers`.

mod aborted;
pub mod age;
pub mod agreement;
pub mod append;
pub mod arrivals;
pub mod audit;
pub mod checkpoint;
pub mod closed;
pub mod compact;
pub mod epochs;
pub mod held_partitions;
pub mod hole;
pub mod index;
pub mod lost_markers;
pub mod manifest;
pub mod marks;
pub mod options;
pub mod overtaking;
pub mod own_file;
pub mod producers;
pub mod read;
pub mod recover;
pub mod relocate;
pub mod removals;
pub mod reserve;
pub mod resume;
pub mod retain;
pub mod scan;
pub mod segment;
pub mod space;
pub mod spare_room;
pub mod time_index;
pub mod transactions;
pub mod verified;

use std::collections::VecDeque;

use crate::types::{LeaderEpoch, Offset};

pub use append::{AppendError, Appended, Roll};
pub use closed::ClosedLog;
pub use epochs::Epochs;
pub use index::IndexWrite;
pub use options::{Durability, LogOptions};
pub use producers::{AbortedTransaction, ProducerError, Producers};
pub use read::{Ask, Damaged, FileRead, Found, ReadError, Search, Slice};
pub use recover::{Folder, FolderFile, Recovered, Recovery, Step};
pub use resume::ResumePoint;
pub use segment::{FileKind, Segment, TimeOffset};
pub use time_index::{TimeFound, TimeSearch};

use aborted::AbortedTransactions;
use append::Pending;
use index::RecentIndex;
use read::RecentBatch;

/// Batches whose places are kept in memory: readers at the end need no file to find them.
const RECENT_BATCHES: usize = 64;

/// What the shell does after an event. One is used again for every event; [`Effects::clear`] keeps its room.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    /// Index entries to write. Losing one costs time after a crash, nothing else.
    pub index: Vec<IndexWrite>,
    /// Segments to make, besides those that come with [`Appended`].
    pub rolled: Vec<Roll>,
    /// Segments whose files are to go.
    pub deleted: Vec<Offset>,
    /// Entries that the `.txnindex` of a segment gains.
    pub aborted: Vec<(Offset, AbortedTransaction)>,
    /// `leader-epoch-checkpoint` is to be written, from [`Log::epochs`].
    pub epochs_changed: bool,
}

impl Effects {
    /// Empties it for the next event.
    pub fn clear(&mut self) {
        self.index.clear();
        self.rolled.clear();
        self.deleted.clear();
        self.aborted.clear();
        self.epochs_changed = false;
    }
}

/// What a sync of every file covers: the log as it was when that began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Covered {
    /// The log end.
    pub end: Offset,
    indexed: Offset,
}

/// One partition's log. See the head of this file.
#[derive(Debug, Clone)]
pub struct Log {
    options: LogOptions,
    segments: VecDeque<Segment>,
    epochs: Epochs,
    producers: Producers,
    aborted: AbortedTransactions,
    /// In the order of their markers.
    ending: VecDeque<transactions::Ending>,
    start: Offset,
    /// Reserved end: the offset that the next batch gets.
    next: Offset,
    end: Offset,
    durable: Offset,
    /// What is on stable storage, which may be known before it is known that the segment has it too.
    stable: Offset,
    /// Everything below is in segments whose `.log` is synced.
    synced: Offset,
    recovery_point: Offset,
    /// Segment and position of the log end.
    written: (Offset, u32),
    /// Segments with lower bases are whole: the shell has written every index entry of theirs.
    indexed: Offset,
    pending: VecDeque<Pending>,
    recent: VecDeque<RecentBatch>,
    recent_index: RecentIndex,
    /// Index entries of written batches that were not given to the shell yet.
    unwritten: Vec<IndexWrite>,
    /// Segments or producers are not what a clean stop left.
    touched: bool,
    offline: bool,
}

impl Log {
    /// A log without records that begins at `start`, with one empty segment, whose files are the shell's to make.
    pub fn empty(options: LogOptions, start: Offset, now: crate::types::Now) -> Self {
        let segments = VecDeque::from([Segment::new(start, now.wall)]);
        Self::assemble(options, segments, Epochs::default(), Producers::default(), start, start)
    }

    fn assemble(
        options: LogOptions,
        segments: VecDeque<Segment>,
        epochs: Epochs,
        producers: Producers,
        start: Offset,
        end: Offset,
    ) -> Self {
        let active = segments.back().expect("L2");
        let written = (active.base, active.size);
        let mut recent_index = RecentIndex::default();
        recent_index.reset(active.index_entries);
        let log = Self {
            options,
            segments,
            epochs,
            producers,
            aborted: AbortedTransactions::default(),
            ending: VecDeque::new(),
            start,
            next: end,
            end,
            durable: end,
            stable: end,
            synced: end,
            recovery_point: end,
            indexed: written.0,
            written,
            pending: VecDeque::new(),
            recent: VecDeque::new(),
            recent_index,
            unwritten: Vec::new(),
            touched: false,
            offline: false,
        };
        log.check_invariants();
        log
    }

    /// First offset that may be read.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Log end, exclusive: everything below is written and may be read by replicas.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Reserved end: the offset that the next batch gets.
    pub fn reserved_end(&self) -> Offset {
        self.next
    }

    /// Durable end, exclusive: everything below is on stable storage.
    pub fn durable_end(&self) -> Offset {
        self.durable
    }

    /// The end that acks=all and the high watermark follow: see [`Durability`].
    pub fn acknowledgeable(&self) -> Offset {
        match self.options.durability {
            Durability::PageCache => self.end,
            Durability::PowerSafe => self.durable,
        }
    }

    /// Everything below is on disk, segments and all; recovery need not look at it.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Bytes of all segments, with what is reserved.
    pub fn size(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.size)).sum()
    }

    /// Oldest first; the last one is active.
    pub fn segments(&self) -> &VecDeque<Segment> {
        &self.segments
    }

    /// Whether `offset` lies in an older segment than the log end: a fetch there is answered at once (rule 86).
    pub fn is_in_older_segment(&self, offset: Offset) -> bool {
        offset < self.end && self.segments.get(self.segment_of(offset)).is_some_and(|segment| segment.base < self.written.0)
    }

    pub fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    pub fn options(&self) -> &LogOptions {
        &self.options
    }

    /// Takes new options; they apply from the next event on, to what is there already too (rule 81).
    ///
    /// But for `durability`, which is that of the start: acknowledged records could not become uncommitted again.
    pub fn set_options(&mut self, options: LogOptions) {
        self.options = LogOptions { durability: self.options.durability, ..options };
    }

    pub fn is_offline(&self) -> bool {
        self.offline
    }

    /// This broker leads in `epoch` from now on: the epoch begins at the log end, although it has no records yet.
    /// Nothing may be reserved and not written.
    pub fn on_leader_epoch(&mut self, epoch: LeaderEpoch, effects: &mut Effects) {
        effects.epochs_changed |= self.epochs.assign(epoch, self.next);
    }

    /// Where the records of `epoch` end: see [`Epochs::end_offset_for`].
    pub fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end_offset_for(epoch, self.end)
    }

    /// Everything below `up_to` is on stable storage. The durable end never moves back, and never beyond the log end: what is not yet
    /// known to be written counts once it is.
    pub fn on_durable(&mut self, up_to: Offset) {
        self.stable = self.stable.max(up_to.min(self.next));
        self.durable = self.durable.max(self.stable.min(self.end));
    }

    /// Everything below is in synced segments: whatever else holds it, a journal, may let go of it.
    pub fn synced(&self) -> Offset {
        self.synced
    }

    /// Segments below this base are closed and have all their index entries: once synced, recovery need not look at them.
    pub fn indexed(&self) -> Offset {
        self.indexed
    }

    /// What the last [`Log::on_written`] gave out is in its files.
    pub fn on_indexed(&mut self) {
        self.indexed = self.written.0;
    }

    /// What a sync covers that begins now, of every file: for [`Log::on_flushed`].
    pub fn covered(&self) -> Covered {
        Covered { end: self.end, indexed: self.indexed }
    }

    /// The files of every segment are synced as they were then: recovery begins at that end, or at the first segment before it whose last index
    /// entries were still on their way. They may have come since, and no sync has them.
    pub fn on_flushed(&mut self, covered: Covered) {
        let Covered { end, indexed } = covered;
        let unfinished = self.segments.iter().any(|segment| segment.base > indexed && segment.base <= end);
        self.on_synced_to(end, if unfinished { indexed } else { end });
    }

    /// The records below `up_to` are synced, and the indexes of closed segments below it. Nobody has asked for the closing index entry: the segment that
    /// would gain it is synced once more when that has come.
    pub fn on_records_flushed(&mut self, up_to: Offset) {
        self.on_synced_to(up_to, self.indexed);
    }

    /// The `.log` files hold everything below `up_to` durably. Indexes were not fsynced, so the recovery point stays.
    pub fn on_records_synced(&mut self, up_to: Offset) {
        self.on_synced_to(up_to, self.recovery_point);
    }

    /// Bases of the segments with written records that are not fsynced.
    pub fn segments_with_unsynced_records(&self) -> Vec<Offset> {
        if self.synced >= self.end {
            return Vec::new();
        }
        let bases = self.segments.iter().skip(self.segment_of(self.synced)).map(|segment| segment.base);
        bases.take_while(|base| *base < self.end).collect()
    }

    fn on_synced_to(&mut self, up_to: Offset, recovery_point: Offset) {
        let up_to = up_to.min(self.end);
        self.synced = self.synced.max(up_to);
        self.recovery_point = self.recovery_point.max(recovery_point.min(up_to));
        self.on_durable(up_to);
    }

    /// Bases of the segments that hold something above the recovery point; the active one always counts.
    pub fn unsynced_segments(&self) -> Vec<Offset> {
        let first = self.segment_of(self.recovery_point);
        self.segments.iter().skip(first).map(|segment| segment.base).collect()
    }

    /// Whether `flush.messages` asks for a sync once everything that has its offset is written.
    pub fn flush_is_due(&self) -> bool {
        self.next - self.synced >= self.options.flush_messages
    }

    /// Whether the folder is still as the last clean stop left it: then there is nothing to leave for the next life.
    pub fn is_as_found(&self) -> bool {
        !self.touched
    }

    /// What a clean stop leaves: the snapshot of the producers at the log end, and what the active segment's indexes gain, the last
    /// entry of the time index among it (`effects.index`).
    ///
    /// Nothing may be reserved and not written.
    pub fn on_stop(&mut self, effects: &mut Effects) -> Vec<u8> {
        self.take_closing_index(effects);
        self.producers.to_snapshot()
    }

    /// Gives the index entries that were kept back, for a checkpoint.
    pub fn take_index(&mut self, effects: &mut Effects) {
        effects.index.append(&mut self.unwritten);
    }

    /// As [`Log::take_index`], for who syncs the active segment too: with the entry that it would be closed with. The recovery point passes the
    /// segment then, and if it is closed without another record, nobody would sync an entry that it gained.
    pub fn take_closing_index(&mut self, effects: &mut Effects) {
        self.take_index(effects);
        // With batches on their way its largest timestamp may be of one that is not there yet; it is synced again behind those.
        if self.pending.is_empty()
            && let Some(active) = self.segments.back_mut()
        {
            let base = active.base;
            let closing = active.next_time_entry().map(|(place, entry)| IndexWrite::time(base, place, time_index::to_bytes(base, entry)));
            effects.index.extend(closing);
        }
    }

    /// Holds the invariants against the state. For tests and simulation, after every event.
    pub fn check_invariants(&self) {
        assert!(self.start <= self.end && self.end <= self.next, "L1: {} {} {}", self.start, self.end, self.next);
        assert!(self.durable <= self.end && self.recovery_point <= self.end && self.synced <= self.end, "L1");
        assert!(!self.segments.is_empty(), "L2");
        for (before, after) in self.segments.iter().zip(self.segments.iter().skip(1)) {
            assert!(before.base < after.base, "L2: {} before {}", before.base, after.base);
        }
        assert!(self.active().base <= self.next, "L2: the active segment begins within the log");
        assert_eq!(self.pending.is_empty(), self.end == self.next, "L3: what is not written is pending");
        self.epochs.check_invariants();
        self.producers.check_invariants();
    }

    fn active(&self) -> &Segment {
        self.segments.back().expect("L2")
    }

    /// Index of the segment that holds `offset`, or would.
    fn segment_of(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base <= offset).saturating_sub(1)
    }

    /// Bytes of a segment that are written.
    fn written_size(&self, index: usize) -> u32 {
        let Some(segment) = self.segments.get(index) else { return 0 };
        match segment.base.cmp(&self.written.0) {
            std::cmp::Ordering::Less => segment.size,
            std::cmp::Ordering::Equal => self.written.1,
            std::cmp::Ordering::Greater => 0,
        }
    }

    fn recent(&self) -> &VecDeque<RecentBatch> {
        &self.recent
    }

    fn recent_index(&self) -> &RecentIndex {
        &self.recent_index
    }

    fn remember(&mut self, batch: RecentBatch) {
        if self.recent.back().is_some_and(|last| last.segment != batch.segment) {
            self.recent.clear();
        }
        if self.recent.len() == RECENT_BATCHES {
            self.recent.pop_front();
        }
        self.recent.push_back(batch);
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod any_history;

#[cfg(test)]
mod old_formats;

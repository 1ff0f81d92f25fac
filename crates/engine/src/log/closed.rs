//! What a clean stop knows of its logs, so that later starts need not find it out: ten thousand folders are some eighty thousand small reads of a
//! disk that has forgotten them.
//!
//! ```text
//! milena-closed-logs (`own_file`), of each partition:   when its folder was modified 8, and the active segment 8, and its size 8; log end 8, last
//!                                                       batch 4 (as in `resume`; -1: none), segments 4, each made 8 and as in `segment`, the last
//!                                                       with its last index entry; leader epochs 4, each 4 and its start 8; snapshots that are
//!                                                       outdated 4, each 8; aborted transactions 4, each as in `.txnindex`; producers
//! ```
//!
//! A log counts as closed until it looks otherwise from outside, also after a kill or a power loss, and whoever has written there since: what changes
//! a log without changing its names appends to the active segment. One that looks otherwise is looked into.

#![deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::VecDeque;
use std::sync::Arc;

use milena_protocol::wire::Cursor;

use super::aborted::AbortedTransactions;
use super::epochs::EpochStart;
use super::index::IndexEntry;
use super::own_file::{self, ByPartition, OwnFileError};
use super::producers::{AbortedTransaction, Producers};
use super::recover::Recovered;
use super::resume::ResumePoint;
use super::segment::Segment;
use super::{Epochs, Log, LogOptions};
use crate::repairs::{Repair, Repairs};
use crate::types::{LeaderEpoch, Offset, Timestamp};

/// Name of the file in the log directory.
pub const CLOSED_LOGS: &str = "milena-closed-logs";

const FILE: own_file::Kind = own_file::Kind { magic: *b"milena-c", version: 1 };
/// In the place of the last batch where the active segment is empty.
const NO_BATCH: u32 = u32::MAX;

/// Tells whether a partition's folder has changed, by two looks at the disk from outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FolderStamp {
    /// When a name in the folder last came or went.
    pub folder_modified: Timestamp,
    /// When the `.log` of the active segment was last written to.
    pub active_modified: Timestamp,
    /// Its size.
    pub active_size: u64,
    /// Those of its `.index` and `.timeindex`; `None`: there is none. A power loss may leave entries of a batch that it took from the `.log`, with
    /// the time of its write. Not in the file: they follow from the number of entries.
    pub index_sizes: [Option<u64>; 2],
}

/// See the head of this file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedLog {
    pub stamp: FolderStamp,
    segments: VecDeque<Segment>,
    last_index: Option<IndexEntry>,
    /// Where the last batch begins; `None`: the active segment is empty.
    last_batch: Option<u32>,
    end: Offset,
    epochs: Epochs,
    outdated_snapshots: Vec<Offset>,
    aborted: AbortedTransactions,
    producers: Producers,
}

/// Those of a log directory.
pub type ClosedLogs = ByPartition<ClosedLog>;

impl Log {
    /// What later starts are to know, once a clean stop has left all files as they stay; `None`: not everything is known, and they look into the folder.
    ///
    /// `outdated_snapshots`: those in the folder that nobody needs any more, but for the one at the log end.
    pub fn closed(&self, stamp: FolderStamp, outdated_snapshots: Vec<Offset>) -> Option<ClosedLog> {
        let quiet = self.pending.is_empty() && self.unwritten.is_empty() && !self.offline && self.recovery_point == self.end;
        // Room may be reserved behind it.
        let whole = u64::from(self.active().size) == stamp.active_size && index_sizes(self.active()) == stamp.index_sizes;
        // Where whole seconds are counted (ext4 with small inodes), a name that came right after the stop would not be noticed.
        let tells_changes = stamp.folder_modified.get().checked_rem(1000) != Some(0);
        let (last_index, last_batch, producers) = if self.active().size == 0 {
            (None, None, self.producers.clone())
        } else {
            let ResumePoint { last_index, last_batch, producers, .. } = self.resume_point()?;
            (last_index, Some(last_batch), producers)
        };
        let (segments, epochs, aborted) = (self.segments.clone(), self.epochs.clone(), self.aborted.clone());
        let closed = ClosedLog { stamp, segments, last_index, last_batch, end: self.end, epochs, outdated_snapshots, aborted, producers };
        (quiet && whole && tells_changes).then_some(closed)
    }
}

impl ClosedLog {
    /// Base of the active segment.
    pub fn active(&self) -> Offset {
        self.segments.back().map_or(Offset::ZERO, |active| active.base)
    }

    /// The base offset and size of each closed segment.
    pub fn closed_segments(&self) -> impl Iterator<Item = (Offset, u32)> {
        self.segments.iter().rev().skip(1).map(|segment| (segment.base, segment.size))
    }

    /// The log as a recovery of its untouched folder would give it. `log_start`: from the directory's checkpoint. `None`: that takes a recovery,
    /// because segments are to go.
    pub fn open(self, options: LogOptions, log_start: Option<Offset>) -> Option<Recovered> {
        let Self { stamp: _, segments, last_index, last_batch, end, mut epochs, outdated_snapshots, aborted, producers } = self;
        let start = log_start.unwrap_or(Offset::ZERO).max(segments.front()?.base);
        if start > end || segments.get(1).is_some_and(|second| second.base <= start) {
            return None;
        }
        epochs.truncate_from_start(start);
        let resumed = last_batch.and_then(|at| Some(ResumePoint::new(end, segments.back()?.clone(), last_index, at, &producers)));
        let mut log = Log::assemble(options, segments, epochs, producers, start, end);
        log.aborted = aborted;
        if let Some(point) = &resumed {
            log.recall(point);
        }
        let mut repairs = Repairs::default();
        repairs.note(Repair::ClosedLogTaken);
        Some(Recovered {
            log,
            scanned_bytes: 0,
            cut_bytes: 0,
            resumed: resumed.map(Arc::new),
            resume_contradicted: false,
            // The checkpoint may lack the last of them: without records it was not written, and may get some now.
            epochs_changed: true,
            damaged: Vec::new(),
            outdated_snapshots,
            repairs,
        })
    }

    fn put(&self, bytes: &mut Vec<u8>) {
        let count = |length: usize| u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        bytes.extend(self.stamp.folder_modified.get().to_be_bytes());
        bytes.extend(self.stamp.active_modified.get().to_be_bytes());
        bytes.extend(self.stamp.active_size.to_be_bytes());
        bytes.extend(self.end.get().to_be_bytes());
        bytes.extend(self.last_batch.unwrap_or(NO_BATCH).to_be_bytes());
        bytes.extend(count(self.segments.len()));
        for (at, segment) in self.segments.iter().enumerate() {
            let is_active = at.saturating_add(1) == self.segments.len();
            bytes.extend(segment.created.get().to_be_bytes());
            segment.put(self.last_index.filter(|_| is_active), bytes);
        }
        bytes.extend(count(self.epochs.entries().len()));
        for EpochStart { epoch, start } in self.epochs.entries() {
            bytes.extend(epoch.get().to_be_bytes());
            bytes.extend(start.get().to_be_bytes());
        }
        bytes.extend(count(self.outdated_snapshots.len()));
        self.outdated_snapshots.iter().for_each(|offset| bytes.extend(offset.get().to_be_bytes()));
        bytes.extend(count(self.aborted.all().len()));
        self.aborted.all().iter().for_each(|aborted| bytes.extend(aborted.to_bytes()));
        self.producers.put(bytes);
    }

    /// `None`: it is cut short, or cannot be.
    fn take(fields: &mut Cursor<'_>) -> Option<Self> {
        let (folder_modified, active_modified) = (Timestamp(fields.i64()), Timestamp(fields.i64()));
        let active_size = u64::try_from(fields.i64()).ok()?;
        let end = Offset(fields.i64());
        let last_batch = Some(fields.u32()).filter(|at| *at != NO_BATCH);
        let (mut segments, mut last_index) = (VecDeque::<Segment>::new(), None);
        for _ in 0..fields.u32() {
            let created = Timestamp(fields.i64());
            let (segment, last) = Segment::take(fields)?;
            // L2.
            if fields.check().is_err() || segments.back().is_some_and(|before| before.base >= segment.base) {
                return None;
            }
            last_index = last;
            segments.push_back(Segment { created, ..segment });
        }
        let mut epochs = Epochs::default();
        for _ in 0..fields.u32() {
            epochs.assign(LeaderEpoch(fields.i32()), Offset(fields.i64()));
            fields.check().ok()?;
        }
        let mut outdated_snapshots = Vec::new();
        for _ in 0..fields.u32() {
            outdated_snapshots.push(Offset(fields.i64()));
            fields.check().ok()?;
        }
        let mut aborted = AbortedTransactions::default();
        for _ in 0..fields.u32() {
            aborted.push(AbortedTransaction::take(fields)?);
            fields.check().ok()?;
        }
        let producers = Producers::take(fields)?;
        let active = segments.back()?;
        let stamp = FolderStamp { folder_modified, active_modified, active_size, index_sizes: index_sizes(active) };
        let sound = active.base <= end && last_batch.map_or(active.size == 0, |at| at < active.size && active.base < end);
        let closed = Self { stamp, segments, last_index, last_batch, end, epochs, outdated_snapshots, aborted, producers };
        (sound && fields.check().is_ok()).then_some(closed)
    }
}

fn index_sizes(active: &Segment) -> [Option<u64>; 2] {
    [active.index_bytes(), active.time_index_bytes()].map(Some)
}

/// The content of the file.
pub fn to_bytes(logs: &ClosedLogs) -> Vec<u8> {
    FILE.to_bytes(logs, ClosedLog::put)
}

/// Reads the content of the file. Memory is bounded by its length.
pub fn parse(bytes: &[u8]) -> Result<ClosedLogs, OwnFileError> {
    FILE.parse(bytes, ClosedLog::take)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::arithmetic_side_effects, reason = "tests may panic")]
pub(super) mod tests {
    use super::super::FileKind;
    use super::super::tests::{LOG_START, Partition, batch, idempotent, small};
    use super::*;
    use crate::types::{PartitionIndex, TopicId};

    const KEY: (TopicId, PartitionIndex) = (TopicId([7; 16]), PartitionIndex(3));

    /// What the next start makes of what this one knows, once written and read.
    pub(in crate::log) fn reopened(partition: &Partition, options: LogOptions) -> Option<Recovered> {
        let closed = partition.log.closed(stamp(partition), outdated(partition))?;
        let logs = ClosedLogs::from([(KEY, closed)]);
        assert_eq!(parse(&to_bytes(&logs)).as_ref(), Ok(&logs));
        let log_start = partition.files.get(LOG_START).map(|text| Offset(str::from_utf8(text).unwrap().parse().unwrap()));
        logs.into_values().next().unwrap().open(options, log_start)
    }

    fn stamp(partition: &Partition) -> FolderStamp {
        let active = partition.log.active().base;
        let size = |kind: FileKind| partition.files.get(&kind.name(active)).map(|bytes| u64::try_from(bytes.len()).unwrap());
        FolderStamp {
            folder_modified: Timestamp(5),
            active_modified: Timestamp(6),
            active_size: u64::from(partition.log.active().size),
            index_sizes: [FileKind::Index, FileKind::TimeIndex].map(size),
        }
    }

    fn outdated(partition: &Partition) -> Vec<Offset> {
        let snapshots = partition.files.keys().filter_map(|name| FileKind::of_name(name)).filter(|(kind, _)| *kind == FileKind::Snapshot);
        let bases: Vec<Offset> = partition.log.segments().iter().map(|segment| segment.base).collect();
        snapshots.map(|(_, offset)| offset).filter(|offset| *offset != partition.log.end() && !bases.contains(offset)).collect()
    }

    /// As who looked into the folder has it. A snapshot remembers less of the producers, and what lies behind the last index entry of a closed
    /// segment is of no use.
    pub(in crate::log) fn assert_same(closed: &Recovered, looked: &Recovered) {
        let ends = |log: &Log| (log.start(), log.end(), log.recovery_point(), log.synced(), log.durable_end(), log.is_as_found());
        assert_eq!(ends(&closed.log), ends(&looked.log));
        let (ours, theirs) = (closed.log.segments(), looked.log.segments());
        assert_eq!(ours.len(), theirs.len());
        for (ours, theirs) in ours.iter().zip(theirs) {
            assert_eq!((ours.base, ours.size, ours.largest), (theirs.base, theirs.size, theirs.largest));
            assert_eq!((ours.index_entries, ours.time_entries), (theirs.index_entries, theirs.time_entries));
        }
        assert_eq!(closed.log.active().unindexed, looked.log.active().unindexed);
        assert_eq!(closed.log.epochs(), looked.log.epochs());
        assert_eq!(closed.log.producers().to_snapshot(), looked.log.producers().to_snapshot());
        assert_eq!(closed.log.aborted, looked.log.aborted);
        assert_eq!(closed.outdated_snapshots, looked.outdated_snapshots);
        let place = |recovered: &Recovered| recovered.resumed.as_ref().map(|point| (point.offset, point.last_batch, point.last_index));
        assert_eq!(place(closed), place(looked));
    }

    fn stopped() -> Partition {
        let mut partition = Partition::new(small());
        for sequence in 0..40 {
            partition.append(idempotent(7, 0, sequence, 1)).unwrap();
            partition.append(batch(2, 5000 + i64::from(sequence) * 10)).unwrap();
        }
        stop(partition)
    }

    fn stop(mut partition: Partition) -> Partition {
        let snapshot = partition.log.on_stop(&mut partition.effects);
        partition.perform();
        partition.files.insert(FileKind::Snapshot.name(partition.log.end()), snapshot);
        partition.log.on_flushed(partition.log.covered());
        partition
    }

    #[test]
    fn a_closed_log_opens_as_its_folder_would() {
        let partition = stopped();
        assert!(partition.log.segments().len() > 3);
        let opened = reopened(&partition, small()).expect("everything is known");
        assert_same(&opened, &Partition::recover(partition.files.clone(), small(), true, 0).1);
        assert_eq!(opened.log.producers(), partition.log.producers(), "all remembered batches");
        // Untouched, it can be closed as it is; with more records, too.
        let mut next = Partition { log: opened.log, ..partition };
        assert!(reopened(&next, small()).is_some());
        next.append(batch(1, 9000)).unwrap();
        let next = stop(next);
        let opened = reopened(&next, small()).expect("everything is known");
        assert_same(&opened, &Partition::recover(next.files, small(), true, 0).1);
    }

    #[test]
    fn what_is_on_its_way_or_to_go_takes_a_look_into_the_folder() {
        let mut partition = stopped();
        let closed = partition.log.closed(stamp(&partition), Vec::new()).expect("everything is known");
        let second = partition.log.segments()[1].base;
        let opens = |start| closed.clone().open(small(), start).is_some();
        assert_eq!([None, Some(Offset(1)), Some(second)].map(opens), [true, true, false], "the first segment is to go");
        assert!(!opens(Some(closed.end.plus(1))));
        partition.append(batch(1, 9000)).unwrap();
        assert_eq!(partition.log.closed(stamp(&partition), Vec::new()), None, "it is not synced");
    }

    /// The epoch of the last start has no records, and its checkpoint was not written. It goes on in the next life, and gets some.
    #[test]
    fn epochs_that_only_the_memory_had_are_to_be_noted() {
        let partition = stopped();
        let mut next = Partition { log: reopened(&partition, small()).expect("everything is known").log, ..partition };
        next.log.on_leader_epoch(LeaderEpoch(9), &mut next.effects);
        assert!(next.log.is_as_found(), "nothing is left by the stop");
        assert!(reopened(&next, small()).expect("everything is known").epochs_changed);
    }

    /// A later change would have the same time.
    #[test]
    fn a_file_system_that_counts_whole_seconds_tells_no_change() {
        let partition = stopped();
        let closed = |ms| partition.log.closed(FolderStamp { folder_modified: Timestamp(ms), ..stamp(&partition) }, Vec::new());
        assert_eq!([closed(7_000).is_some(), closed(7_001).is_some()], [false, true]);
    }

    #[test]
    fn an_empty_log_is_known_too() {
        let partition = stop(Partition::new(small()));
        let opened = reopened(&partition, small()).expect("everything is known");
        assert_same(&opened, &Partition::recover(partition.files, small(), true, 0).1);
    }

    #[test]
    fn damage_is_found() {
        let partition = stopped();
        let closed = partition.log.closed(stamp(&partition), vec![Offset(3)]).expect("everything is known");
        let bytes = to_bytes(&ClosedLogs::from([(KEY, closed)]));
        for at in 0..bytes.len() {
            assert!(parse(&bytes[..at]).is_err(), "cut at {at}");
            let mut wrong = bytes.clone();
            wrong[at] ^= 1;
            assert!(parse(&wrong).is_err(), "byte {at}");
        }
    }
}

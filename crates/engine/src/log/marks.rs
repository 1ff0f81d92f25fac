//! What a log directory has promised about each of its logs. Startup compares the files with these marks.
//!
//! The marks are outside the partition directories, so they also expose one that is missing or was restored from an older copy.
//!
//! ```text
//! milena-log-marks (`own_file`), per partition:  log start 8, synced end 8, committed end 8, last scrub 8, last abort 8 (or -1),
//!                                                an offset 8 (or -1) and its leader epoch 4,
//!                                                flags 1 (doubtful, outdated, compacted, unconfirmed start, epochs, purged,
//!                                                tier start, tier unchecked),
//!                                                if compacted: the manifest's end of compaction 8, if epochs: their CRC-32C 4,
//!                                                if purged: the end of the purged range 8, if tier start: that offset 8,
//!                                                damaged segments 4, each: base 8, flags 1 (short, needs replay)
//! milena-synced-ends, appended without fsync:    topic id 16, partition 4, synced end 8, CRC-32C of those 4
//! milena-copied-compaction (`own_file`):         per partition that has one, the end of the range that was copied compacted 8
//! milena-page-cache-logs (`own_file`):           the partitions with `LogMarks::is_page_cache`, without further fields
//! milena-arrivals (`own_file`):                  per partition that has any, its arrivals 4, each: the segment's base 8, the time 8
//! ```

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

use milena_protocol::hash::crc32c;
use milena_protocol::wire::Cursor;
use milena_support::CollectByInsert;

use super::arrivals::Arrival;
use super::own_file::{self, ByPartition, OwnFileError};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};

/// Replaced at each checkpoint.
pub const LOG_MARKS: &str = "milena-log-marks";
/// The ends that fsyncs outside the journal have reached since the last checkpoint.
pub const SYNCED_ENDS: &str = "milena-synced-ends";
/// Holds [`LogMarks::copied_compacted_to`]. It is apart from [`LOG_MARKS`] so that earlier releases can still read those.
pub const COPIED_COMPACTION: &str = "milena-copied-compaction";

/// Holds [`LogMarks::is_page_cache`], apart from [`LOG_MARKS`] for the same reason.
pub const PAGE_CACHE_LOGS: &str = "milena-page-cache-logs";
/// Holds [`LogMarks::arrivals`]. It is written before [`LOG_MARKS`], so it covers the records below [`LogMarks::committed`].
pub const ARRIVALS: &str = "milena-arrivals";
const ARRIVALS_FILE: own_file::Kind = own_file::Kind { magic: *b"milena-a", version: 1 };
const PAGE_CACHE_FILE: own_file::Kind = own_file::Kind { magic: *b"milena-u", version: 1 };
const COPIES_FILE: own_file::Kind = own_file::Kind { magic: *b"milena-k", version: 1 };
const FILE: own_file::Kind = own_file::Kind { magic: *b"milena-m", version: 1 };
/// The size of one record of [`SYNCED_ENDS`].
pub const SYNCED_END_BYTES: usize = 32;

/// The marks of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogMarks {
    pub start: Offset,
    /// Everything below was fsynced in its segment, so a bad batch there is damage and not a torn write.
    pub synced: Offset,
    /// The replica held every committed record below this offset.
    pub committed: Offset,
    /// When a scrub last completed; 0 if none has.
    pub scrubbed_at: Timestamp,
    /// The offset of the latest abort marker. It exposes a lost `.txnindex` of a segment that the manifest does not list yet.
    pub last_abort: Option<Offset>,
    /// The last offset below the recovery point, and its leader epoch. It exposes a lost or older `leader-epoch-checkpoint`.
    pub epoch_at: Option<(Offset, LeaderEpoch)>,
    /// Recovery cut a tail that may have held acknowledged records.
    pub is_doubtful: bool,
    /// The log may hold records whose tombstones or transaction markers the other replicas have removed.
    pub is_outdated: bool,
    pub suspects: Vec<Suspect>,
    /// The end of compaction that the manifest has durably recorded. It exposes an older copy of a compacted directory.
    pub compacted_to: Offset,
    /// The start comes from a file without a checksum, and no other replica has confirmed it.
    pub is_start_unconfirmed: bool,
    /// Covers the leader epochs from `start` to the offset of `epoch_at`. It exposes a corrupt `leader-epoch-checkpoint`.
    pub epochs_crc: Option<u32>,
    /// Compaction may have removed tombstones and markers below this offset, which every replica had reached.
    pub purged_to: Offset,
    /// The offsets from here to `start` are only in the object store.
    pub tier_start: Option<Offset>,
    /// The log is new, and the object store may hold earlier records of its partition.
    pub is_tier_unchecked: bool,
    /// A leader had compacted its log up to this offset when this replica copied from it, so gaps below it are no damage.
    pub copied_compacted_to: Offset,
    /// The log has acknowledged records without an fsync, whatever the topic's `durability` is at the next start.
    pub is_page_cache: bool,
    /// In the order of their segments.
    pub arrivals: Vec<Arrival>,
}

/// A segment that recovery must scan, because it is known to be damaged or has just been repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Suspect {
    pub segment: Offset,
    /// An offset gap at its end is lost data, and not the result of compaction.
    pub is_short: bool,
    /// The producer state and the aborted transactions must be rebuilt from this segment on.
    pub needs_replay: bool,
}

impl Suspect {
    /// A segment whose batches are replayed.
    pub fn to_replay(segment: Offset) -> Self {
        Self { segment, is_short: false, needs_replay: true }
    }
}

impl LogMarks {
    fn put(&self, bytes: &mut Vec<u8>) {
        let flags = |first: bool, second: bool| u8::from(first) | u8::from(second) << 1;
        let last_abort = self.last_abort.unwrap_or(Offset::NONE);
        for field in [self.start.get(), self.synced.get(), self.committed.get(), self.scrubbed_at.get(), last_abort.get()] {
            bytes.extend(field.to_be_bytes());
        }
        let (offset, epoch) = self.epoch_at.unwrap_or((Offset::NONE, LeaderEpoch::NONE));
        bytes.extend(offset.get().to_be_bytes().into_iter().chain(epoch.get().to_be_bytes()));
        let is_compacted = self.compacted_to > Offset::ZERO;
        bytes.push(
            flags(self.is_doubtful, self.is_outdated)
                | flags(is_compacted, self.is_start_unconfirmed) << 2
                | flags(self.epochs_crc.is_some(), self.purged_to > Offset::ZERO) << 4
                | flags(self.tier_start.is_some(), self.is_tier_unchecked) << 6,
        );
        bytes.extend(self.compacted_to.get().to_be_bytes().into_iter().filter(|_| is_compacted));
        bytes.extend(self.epochs_crc.into_iter().flat_map(u32::to_be_bytes));
        bytes.extend(self.purged_to.get().to_be_bytes().into_iter().filter(|_| self.purged_to > Offset::ZERO));
        bytes.extend(self.tier_start.into_iter().flat_map(|start| start.get().to_be_bytes()));
        bytes.extend(u32::try_from(self.suspects.len()).unwrap_or(u32::MAX).to_be_bytes());
        for suspect in &self.suspects {
            bytes.extend(suspect.segment.get().to_be_bytes());
            bytes.push(flags(suspect.is_short, suspect.needs_replay));
        }
    }

    fn take(fields: &mut Cursor<'_>) -> Option<Self> {
        let flags = |byte: i8| (byte & 1 != 0, byte & 2 != 0);
        let (start, synced, committed) = (Offset(fields.i64()), Offset(fields.i64()), Offset(fields.i64()));
        let (scrubbed_at, last_abort) = (Timestamp(fields.i64()), Some(Offset(fields.i64())).filter(|offset| *offset != Offset::NONE));
        let epoch_at = Some((Offset(fields.i64()), LeaderEpoch(fields.i32()))).filter(|(offset, _)| *offset != Offset::NONE);
        let bits = fields.i8();
        let (is_doubtful, is_outdated) = flags(bits);
        let compacted_to = if bits & 4 != 0 { Offset(fields.i64()) } else { Offset::ZERO };
        let epochs_crc = (bits & 16 != 0).then(|| fields.u32());
        let purged_to = if bits & 32 != 0 { Offset(fields.i64()) } else { Offset::ZERO };
        let tier_start = (bits & 64 != 0).then(|| Offset(fields.i64()));
        let mut suspects = Vec::new();
        for _ in 0..fields.u32() {
            let (segment, (is_short, needs_replay)) = (Offset(fields.i64()), flags(fields.i8()));
            fields.check().ok()?;
            suspects.push(Suspect { segment, is_short, needs_replay });
        }
        fields.check().ok().map(|()| Self {
            start,
            synced,
            committed,
            scrubbed_at,
            last_abort,
            epoch_at,
            is_doubtful,
            is_outdated,
            suspects,
            compacted_to,
            is_start_unconfirmed: bits & 8 != 0,
            epochs_crc,
            purged_to,
            tier_start,
            is_tier_unchecked: bits < 0,
            copied_compacted_to: Offset::ZERO,
            is_page_cache: false,
            arrivals: Vec::new(),
        })
    }

    /// The log start, given the one in `log-start-offset-checkpoint`, which has no checksum.
    ///
    /// The marks are written first, so a later start there comes from corruption, from older marks, or from a release without marks.
    /// It counts only as far as the segments below it are gone already.
    pub fn start_with(&self, checkpointed: Offset, first_segment: Option<Offset>) -> Offset {
        self.start.max(checkpointed.min(first_segment.unwrap_or(self.start)))
    }
}

/// The contents of [`LOG_MARKS`].
pub fn to_bytes(marks: &ByPartition<LogMarks>) -> Vec<u8> {
    FILE.to_bytes(marks, LogMarks::put)
}

/// Parses [`LOG_MARKS`].
pub fn parse(bytes: &[u8]) -> Result<ByPartition<LogMarks>, OwnFileError> {
    FILE.parse(bytes, LogMarks::take)
}

/// The contents of [`COPIED_COMPACTION`]. `None` if no partition needs the file.
pub fn copied_compaction(marks: &ByPartition<LogMarks>) -> Option<Vec<u8>> {
    let ends = marks.iter().map(|(key, marks)| (*key, marks.copied_compacted_to));
    let ends: ByPartition<Offset> = ends.filter(|(_, end)| *end > Offset::ZERO).collect_by_insert();
    (!ends.is_empty()).then(|| COPIES_FILE.to_bytes(&ends, |end, bytes| bytes.extend(end.get().to_be_bytes())))
}

/// Parses [`COPIED_COMPACTION`].
pub fn parse_copied_compaction(bytes: &[u8]) -> Result<ByPartition<Offset>, OwnFileError> {
    COPIES_FILE.parse(bytes, |fields| {
        let end = Offset(fields.i64());
        fields.check().ok().map(|()| end)
    })
}

/// The contents of [`PAGE_CACHE_LOGS`]. `None` if no partition needs the file.
pub fn page_cache_logs(marks: &ByPartition<LogMarks>) -> Option<Vec<u8>> {
    let logs: ByPartition<()> = marks.iter().filter(|(_, marks)| marks.is_page_cache).map(|(key, _)| (*key, ())).collect_by_insert();
    (!logs.is_empty()).then(|| PAGE_CACHE_FILE.to_bytes(&logs, |(), _| ()))
}

/// Parses [`PAGE_CACHE_LOGS`].
pub fn parse_page_cache_logs(bytes: &[u8]) -> Result<ByPartition<()>, OwnFileError> {
    PAGE_CACHE_FILE.parse(bytes, |fields| fields.check().ok())
}

/// The contents of [`ARRIVALS`]. `None` if no partition needs the file.
pub fn arrivals(marks: &ByPartition<LogMarks>) -> Option<Vec<u8>> {
    let late = marks.iter().filter(|(_, marks)| !marks.arrivals.is_empty());
    let late: ByPartition<&[Arrival]> = late.map(|(key, marks)| (*key, marks.arrivals.as_slice())).collect_by_insert();
    let put = |arrivals: &&[Arrival], bytes: &mut Vec<u8>| {
        bytes.extend(u32::try_from(arrivals.len()).unwrap_or(u32::MAX).to_be_bytes());
        bytes.extend(arrivals.iter().flat_map(|arrival| [arrival.segment.get(), arrival.time.get()]).flat_map(i64::to_be_bytes));
    };
    (!late.is_empty()).then(|| ARRIVALS_FILE.to_bytes(&late, put))
}

/// Parses [`ARRIVALS`].
pub fn parse_arrivals(bytes: &[u8]) -> Result<ByPartition<Vec<Arrival>>, OwnFileError> {
    ARRIVALS_FILE.parse(bytes, |fields| {
        let mut arrivals = Vec::new();
        for _ in 0..fields.u32() {
            arrivals.push(Arrival { segment: Offset(fields.i64()), time: Timestamp(fields.i64()) });
            fields.check().ok()?;
        }
        fields.check().ok().map(|()| arrivals)
    })
}

/// One record of [`SYNCED_ENDS`].
pub fn synced_end(topic: TopicId, index: PartitionIndex, end: Offset) -> [u8; SYNCED_END_BYTES] {
    let mut record = [0; SYNCED_END_BYTES];
    record[..16].copy_from_slice(&topic.0);
    record[16..20].copy_from_slice(&index.get().to_be_bytes());
    record[20..28].copy_from_slice(&end.get().to_be_bytes());
    let crc = crc32c(&record[..28]);
    record[28..].copy_from_slice(&crc.to_be_bytes());
    record
}

/// Raises `marks` by the intact records of [`SYNCED_ENDS`].
pub fn add_synced_ends(marks: &mut ByPartition<LogMarks>, bytes: &[u8]) {
    for record in bytes.as_chunks::<SYNCED_END_BYTES>().0 {
        let mut fields = Cursor::new(record);
        let (topic, index, end) = (TopicId(fields.uuid().0), PartitionIndex(fields.i32()), Offset(fields.i64()));
        if *record == synced_end(topic, index, end) {
            let marks = marks.entry((topic, index)).or_default();
            marks.synced = marks.synced.max(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: (TopicId, PartitionIndex) = (TopicId([3; 16]), PartitionIndex(2));

    #[test]
    fn marks_round_trip_and_reject_any_damage() {
        let suspects = vec![Suspect::to_replay(Offset(7)), Suspect { segment: Offset(9), is_short: true, needs_replay: false }];
        let marks = ByPartition::from([(
            KEY,
            LogMarks {
                synced: Offset(40),
                last_abort: Some(Offset(0)),
                epoch_at: Some((Offset(39), LeaderEpoch(2))),
                is_outdated: true,
                compacted_to: Offset(12),
                is_start_unconfirmed: true,
                epochs_crc: Some(77),
                suspects,
                ..LogMarks::default()
            },
        )]);
        let bytes = to_bytes(&marks);
        assert_eq!(parse(&bytes), Ok(marks));
        for at in 0..bytes.len() {
            let mut wrong = bytes.clone();
            wrong[at] ^= 1;
            assert!(parse(&wrong).is_err() && parse(&bytes[..at]).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_checkpointed_start_beyond_the_marks_removes_no_segment() {
        let marks = LogMarks { start: Offset(10), ..LogMarks::default() };
        // The checkpointed start, the first segment, and the result.
        for (checkpointed, first, expected) in [(5, Some(0), 10), (30, Some(0), 10), (30, Some(20), 20), (30, Some(40), 30), (30, None, 10)]
        {
            assert_eq!(marks.start_with(Offset(checkpointed), first.map(Offset)), Offset(expected), "{checkpointed} {first:?}");
        }
    }

    #[test]
    fn a_damaged_synced_end_promises_nothing() {
        let mut bytes = [10, 20, 30].map(|end| synced_end(KEY.0, KEY.1, Offset(end))).concat();
        bytes[2 * SYNCED_END_BYTES + 22] ^= 1;
        let mut marks = ByPartition::new();
        add_synced_ends(&mut marks, &bytes);
        assert_eq!(marks[&KEY].synced, Offset(20));
    }
}

//! A segment as the log knows it: numbers, no bytes; and how its files are called.
//!
//! In files of ours (`resume`, `closed`) it has 80 bytes: base 8, size 4, first timestamp 8, largest timestamp 8 and its offset 8, bytes since the
//! last index entry 4, index entries 4 and the last of them 8, time entries 4 and the last of them 8 and 8. Absent timestamps and offsets: -1.

use milena_protocol::wire::Cursor;

use super::index::IndexEntry;
use crate::types::{Offset, Timestamp};

/// The files of a partition's folder that begin with an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// Batches.
    Log,
    /// Offset to position.
    Index,
    /// Timestamp to offset.
    TimeIndex,
    /// Aborted transactions; made when first needed.
    TxnIndex,
    /// Producer state up to, not including, the offset of the name.
    Snapshot,
}

impl FileKind {
    pub const ALL: [Self; 5] = [Self::Log, Self::Index, Self::TimeIndex, Self::TxnIndex, Self::Snapshot];

    pub fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::Index => ".index",
            Self::TimeIndex => ".timeindex",
            Self::TxnIndex => ".txnindex",
            Self::Snapshot => ".snapshot",
        }
    }

    /// The name of this file for `offset`: the base of the segment, or the end of what a snapshot covers.
    pub fn name(self, offset: Offset) -> String {
        format!("{:020}{}", offset.get(), self.suffix())
    }

    /// Which file `name` is; `None` for any other name, those with a further suffix included.
    pub fn of_name(name: &str) -> Option<(Self, Offset)> {
        let (digits, suffix) = name.split_at_checked(20)?;
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let kind = Self::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;
        Some((kind, Offset(digits.parse().ok()?)))
    }
}

/// A timestamp, and the offset it is remembered with: the last of its batch, as in the time index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeOffset {
    pub timestamp: Timestamp,
    pub offset: Offset,
}

/// One segment. Of the active one these are the numbers with everything that is reserved, written or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// Offset in the name of the files; no record in it has a smaller one.
    pub base: Offset,
    /// How many times compaction has put other files in the place of these since the log was opened: a plan that was made for the
    /// former ones does not fit the new ones.
    pub generation: u32,
    /// Bytes of `.log`.
    pub size: u32,
    /// Largest timestamp of the first batch: `segment.ms` counts from it. `None` while empty, or when it has none.
    pub first_timestamp: Option<Timestamp>,
    /// Largest timestamp of all, with the last offset of its batch. `None` while there is none.
    pub largest: Option<TimeOffset>,
    /// When it was made or, not knowing that, opened. For segments without timestamps.
    pub created: Timestamp,
    /// When it last received a record that was not on time (`arrivals`).
    pub arrived: Option<Timestamp>,
    /// Bytes since the last index entry.
    pub unindexed: u32,
    /// Entries in `.index`.
    pub index_entries: u32,
    /// Entries in `.timeindex`.
    pub time_entries: u32,
    /// The last entry of `.timeindex`.
    pub last_time_entry: Option<TimeOffset>,
}

impl Segment {
    pub fn new(base: Offset, created: Timestamp) -> Self {
        Self {
            base,
            generation: 0,
            size: 0,
            first_timestamp: None,
            largest: None,
            created,
            arrived: None,
            unindexed: 0,
            index_entries: 0,
            time_entries: 0,
            last_time_entry: None,
        }
    }

    /// The time from which retention counts (rule 21).
    pub fn age_from(&self) -> Timestamp {
        match (self.largest, self.arrived) {
            (Some(largest), arrived) => largest.timestamp.max(arrived.unwrap_or(Timestamp::NONE)),
            (None, arrived) => arrived.unwrap_or(self.created),
        }
    }

    /// Bytes of `.index` once all entries are in it.
    pub(super) fn index_bytes(&self) -> u64 {
        u64::from(self.index_entries).saturating_mul(8)
    }

    /// Bytes of `.timeindex` once all entries are in it.
    pub(super) fn time_index_bytes(&self) -> u64 {
        u64::from(self.time_entries).saturating_mul(12)
    }

    /// Takes the timestamp of a batch into account. -1 (none) counts for nothing.
    pub(super) fn note_timestamp(&mut self, timestamp: Timestamp, last_offset: Offset) {
        if timestamp < Timestamp(0) {
            return;
        }
        if self.size == 0 {
            self.first_timestamp = Some(timestamp);
        }
        if self.largest.is_none_or(|largest| timestamp > largest.timestamp) {
            self.largest = Some(TimeOffset { timestamp, offset: last_offset });
        }
    }

    /// What the time index gains now: the largest timestamp, if it grew since the last entry (L5).
    pub(super) fn next_time_entry(&mut self) -> Option<(u32, TimeOffset)> {
        let largest = self.largest?;
        if self.last_time_entry.is_some_and(|last| largest.timestamp <= last.timestamp || largest.offset <= last.offset) {
            return None;
        }
        let place = self.time_entries;
        self.time_entries = place.saturating_add(1);
        self.last_time_entry = Some(largest);
        Some((place, largest))
    }

    /// Appends what the head of this file says; `last_index`: the last entry of its index, if it is known.
    pub(super) fn put(&self, last_index: Option<IndexEntry>, bytes: &mut Vec<u8>) {
        let none = TimeOffset { timestamp: Timestamp::NONE, offset: Offset::NONE };
        let (largest, last_time) = (self.largest.unwrap_or(none), self.last_time_entry.unwrap_or(none));
        bytes.extend(self.base.get().to_be_bytes());
        bytes.extend(self.size.to_be_bytes());
        bytes.extend(self.first_timestamp.unwrap_or(Timestamp::NONE).get().to_be_bytes());
        bytes.extend(largest.timestamp.get().to_be_bytes());
        bytes.extend(largest.offset.get().to_be_bytes());
        bytes.extend(self.unindexed.to_be_bytes());
        bytes.extend(self.index_entries.to_be_bytes());
        bytes.extend(last_index.unwrap_or_default().to_bytes());
        bytes.extend(self.time_entries.to_be_bytes());
        bytes.extend(last_time.timestamp.get().to_be_bytes());
        bytes.extend(last_time.offset.get().to_be_bytes());
    }

    /// Reads what [`Segment::put`] wrote, but for when it was made; `None`: it cannot be. Short bytes stick to `fields`.
    pub(super) fn take(fields: &mut Cursor<'_>) -> Option<(Self, Option<IndexEntry>)> {
        let time = |timestamp: i64, offset: i64| {
            Some(TimeOffset { timestamp: Timestamp(timestamp), offset: Offset(offset) }).filter(|time| time.offset >= Offset::ZERO)
        };
        let mut segment = Self::new(Offset(fields.i64()), Timestamp::NONE);
        segment.size = fields.u32();
        segment.first_timestamp = Some(Timestamp(fields.i64())).filter(|first| *first >= Timestamp(0));
        segment.largest = time(fields.i64(), fields.i64());
        segment.unindexed = fields.u32();
        segment.index_entries = fields.u32();
        let last_index = IndexEntry { relative: fields.u32(), position: fields.u32() };
        segment.time_entries = fields.u32();
        segment.last_time_entry = time(fields.i64(), fields.i64());
        let sound = segment.base >= Offset::ZERO && (segment.time_entries > 0) == segment.last_time_entry.is_some();
        let last_index = (segment.index_entries > 0).then_some(last_index);
        sound.then_some((segment, last_index))
    }
}

#[cfg(test)]
mod tests {
    use super::super::LogOptions;
    use super::super::tests::{Partition, batch, now};
    use super::*;

    /// An entry that came after the last sync would be synced by nobody, and a power cut may leave half of it.
    #[test]
    fn a_segment_that_was_synced_whole_gains_nothing_when_it_closes() {
        let mut partition = Partition::new(LogOptions::DEFAULT);
        partition.append(batch(1, 5)).unwrap();
        partition.log.take_closing_index(&mut partition.effects);
        partition.perform();
        partition.log.on_flushed(partition.log.covered());
        assert_eq!(partition.log.roll(now(6)).unwrap().entries, []);
        assert_eq!(partition.files[&FileKind::TimeIndex.name(Offset(0))].len(), 12);
    }

    /// Who syncs each batch before it counts has no closing entry yet: the segment counts as unsynced until it has.
    #[test]
    fn a_segment_whose_records_alone_are_synced_is_synced_again() {
        let mut partition = Partition::new(LogOptions::DEFAULT);
        partition.append(batch(1, 5)).unwrap();
        partition.log.on_records_flushed(partition.log.end());
        assert_eq!((partition.log.synced(), partition.log.recovery_point()), (Offset(1), Offset(0)));
        assert_eq!(partition.log.roll(now(6)).unwrap().entries.len(), 1);
        assert_eq!(partition.log.unsynced_segments(), [Offset(0), Offset(1)]);
    }

    /// Its last entries come with the batch that closes it, and that may be written while everything before is synced.
    #[test]
    fn what_a_segment_gains_during_a_sync_is_for_the_next_one() {
        let mut partition = Partition::new(LogOptions { segment_bytes: 100, ..LogOptions::DEFAULT });
        partition.append(batch(1, 5)).unwrap();
        let (appended, bytes) = partition.reserve(6, batch(1, 6)).unwrap();
        assert!(appended.rolled.is_some());
        let covered = partition.log.covered();
        partition.write(&appended, &bytes);
        partition.log.on_flushed(covered);
        assert_eq!((partition.log.synced(), partition.log.recovery_point()), (Offset(1), Offset(0)));
        assert_eq!(partition.log.unsynced_segments(), [Offset(0), Offset(1)]);
    }

    #[test]
    fn names_there_and_back() {
        assert_eq!(FileKind::Log.name(Offset(122)), "00000000000000000122.log");
        for kind in FileKind::ALL {
            assert_eq!(FileKind::of_name(&kind.name(Offset(i64::MAX))), Some((kind, Offset(i64::MAX))));
        }
        let none =
            ["122.log", "00000000000000000122.log.deleted", "00000000000000000122", "leader-epoch-checkpoint", "+0000000000000000122.log"];
        for name in none {
            assert_eq!(FileKind::of_name(name), None, "{name}");
        }
    }
}

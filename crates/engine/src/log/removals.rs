//! Remembers when a broker's log starts advanced, so that removed records are served only within their period.
//!
//! A segment that also has live records keeps its removed ones for as long as it exists. They can be recovered only while a removal in
//! this table covers them, so losing the table serves less, never more.
//!
//! Each entry of the file (`own_file`) is a count (4 bytes) of removals: first offset 8, end of the period 8, purge flag 1.

use std::ops::Range;

use milena_protocol::wire::Cursor;
use milena_support::CollectByInsert;

use super::own_file::{ByPartition, Kind, OwnFileError};
use crate::journal::Key;
use crate::types::{Offset, Timestamp, TopicId};

pub const FILE: &str = "milena-removals";
const KIND: Kind = Kind { magic: *b"MLNREMOV", version: 1 };
/// Removals within one part in so many of the period share its end. That bounds the table for an application that trims all the time.
const PERIOD_PARTS: i64 = 64;

/// The recent removals of each partition, in ascending order of offsets and of times.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Removals(ByPartition<Vec<Removal>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Removal {
    /// The log start before the removal.
    start: Offset,
    until: Timestamp,
    /// An operator has purged everything below `start`.
    is_purge: bool,
}

/// Removed records that may be served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recoverable {
    pub offsets: Range<Offset>,
    pub until: Timestamp,
}

impl Removals {
    pub fn parse(bytes: &[u8]) -> Result<Self, OwnFileError> {
        let removal = |fields: &mut Cursor<'_>| {
            let removal = Removal { start: Offset(fields.i64()), until: Timestamp(fields.i64()), is_purge: fields.i8() != 0 };
            fields.check().ok().map(|()| removal)
        };
        KIND.parse(bytes, |fields| (0..fields.u32()).map(|_| removal(fields)).collect()).map(Self)
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        KIND.to_bytes(&self.0, |removals, bytes| {
            bytes.extend(u32::try_from(removals.len()).unwrap_or(u32::MAX).to_be_bytes());
            for removal in removals {
                bytes.extend(removal.start.get().to_be_bytes());
                bytes.extend(removal.until.get().to_be_bytes());
                bytes.push(u8::from(removal.is_purge));
            }
        })
    }

    /// A copy that has only the removals of one partition.
    pub fn of_partition(&self, key: Key) -> Self {
        let entry = self.0.get_key_value(&(key.topic, key.partition));
        Self(entry.map(|(key, removals)| (*key, removals.clone())).into_iter().collect_by_insert())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The log start advances from `start`, and the records that leave are held before `until`. Returns whether the table has changed.
    pub fn on_removed(&mut self, now: Timestamp, key: Key, start: Offset, until: Timestamp) -> bool {
        let removals = self.0.entry((key.topic, key.partition)).or_default();
        let shared_from = Timestamp(until.get().saturating_sub(until.get().saturating_sub(now.get()) / PERIOD_PARTS));
        let is_new = removals.last().is_none_or(|last| last.until < shared_from);
        if is_new {
            removals.push(Removal { start, until, is_purge: false });
        }
        is_new
    }

    /// The partition's removed records are not held any more. Returns whether the table has changed.
    pub fn forget(&mut self, key: Key) -> bool {
        self.0.remove(&(key.topic, key.partition)).is_some()
    }

    /// Nothing below `log_start` may be served any more. Whatever is held elsewhere expires by `until`.
    pub fn on_purged(&mut self, key: Key, log_start: Offset, until: Timestamp) {
        let until = self.of(key).last().map_or(until, |last| last.until.max(until));
        self.0.insert((key.topic, key.partition), vec![Removal { start: log_start, until, is_purge: true }]);
    }

    /// Forgets the removals whose period has ended, and those of the topics that hold nothing. Returns whether there were any.
    pub fn expire(&mut self, now: Timestamp, holds_nothing: impl Fn(TopicId) -> bool) -> bool {
        let count = |table: &ByPartition<Vec<Removal>>| table.values().map(Vec::len).sum::<usize>();
        let before = count(&self.0);
        self.0.retain(|(topic, _), removals| {
            removals.retain(|removal| removal.until > now);
            !removals.is_empty() && !holds_nothing(*topic)
        });
        count(&self.0) < before
    }

    /// Which of the removed `offsets` of a segment in the log may be served.
    pub fn in_log(&self, now: Timestamp, key: Key, offsets: Range<Offset>) -> Option<Recoverable> {
        let first = self.first(now, key)?;
        let until = self.of(key).last()?.until;
        Some(Recoverable { offsets: offsets.start.max(first.start)..offsets.end, until }).filter(|it| !it.offsets.is_empty())
    }

    /// The same for a segment that has left the log, and is held before `until`. Another broker or an earlier release may have held it.
    pub fn in_held(&self, now: Timestamp, key: Key, offsets: Range<Offset>, until: Timestamp) -> Option<Recoverable> {
        let limit = self.first(now, key).filter(|first| first.is_purge || first.start < offsets.end);
        let start = limit.map_or(offsets.start, |first| first.start.max(offsets.start));
        Some(Recoverable { offsets: start..offsets.end, until }).filter(|it| until > now && !it.offsets.is_empty())
    }

    fn first(&self, now: Timestamp, key: Key) -> Option<&Removal> {
        self.of(key).iter().find(|removal| removal.until > now)
    }

    fn of(&self, key: Key) -> &[Removal] {
        self.0.get(&(key.topic, key.partition)).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::PartitionIndex;

    const KEY: Key = Key { topic: TopicId([1; 16]), partition: PartitionIndex(0) };
    const PERIOD: i64 = 640;

    proptest! {
        #[test]
        fn a_record_is_served_for_its_period_and_never_after_it(steps in prop::collection::vec((0..200_i64, 0..10_u8), 1..100)) {
            let (mut removals, mut now) = (Removals::default(), 0);
            // The time at which each offset was removed. `None` once it is purged.
            let mut removed_at: Vec<Option<i64>> = Vec::new();
            for (pause, action) in steps {
                now += pause;
                let (start, until) = (Offset(removed_at.len() as i64), Timestamp(now + PERIOD));
                match action {
                    0 => {
                        removals.on_purged(KEY, start, until);
                        removed_at.fill(None);
                    }
                    1 => drop(removals.expire(Timestamp(now), |_| false)),
                    2 => removals = Removals::parse(&removals.to_bytes()).unwrap(),
                    3 | 4 => {}
                    _ => {
                        removals.on_removed(Timestamp(now), KEY, start, until);
                        removed_at.push(Some(now));
                    }
                }
                let served = removals.in_log(Timestamp(now), KEY, Offset(0)..Offset(removed_at.len() as i64));
                for (offset, at) in (0..).zip(&removed_at) {
                    let is_served = served.as_ref().is_some_and(|it| it.offsets.contains(&Offset(offset)));
                    prop_assert!(!is_served || at.is_some_and(|at| now < at + PERIOD), "{offset} is served too long");
                    prop_assert!(is_served || at.is_none_or(|at| now >= at + PERIOD - PERIOD / PERIOD_PARTS), "{offset} is gone early");
                }
            }
        }

        #[test]
        fn a_damaged_file_is_refused(place in any::<prop::sample::Index>(), cut in any::<bool>()) {
            let mut removals = Removals::default();
            removals.on_removed(Timestamp(0), KEY, Offset(3), Timestamp(PERIOD));
            let mut bytes = removals.to_bytes();
            let place = place.index(bytes.len());
            if cut { bytes.truncate(place) } else { bytes[place] ^= 1 }
            prop_assert!(Removals::parse(&bytes).is_err());
        }
    }

    #[test]
    fn a_held_segment_needs_no_removal_but_ends_with_a_purge() {
        let (mut removals, now, until) = (Removals::default(), Timestamp(0), Timestamp(PERIOD));
        let start = |removals: &Removals, end| removals.in_held(now, KEY, Offset(0)..Offset(end), until).map(|it| it.offsets.start.get());
        assert_eq!(start(&removals, 5), Some(0));
        removals.on_removed(now, KEY, Offset(5), until);
        assert_eq!([5, 9].map(|end| start(&removals, end)), [Some(0), Some(5)]);
        removals.on_purged(KEY, Offset(9), until);
        assert_eq!([5, 9, 12].map(|end| start(&removals, end)), [None, None, Some(9)]);
    }
}

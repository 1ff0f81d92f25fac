//! The decisions of a leader that copies its partition from another cluster.
//!
//! Such a leader starts no epoch of its own, so the log's epoch history stays the source's. It removes no record that the source
//! still has: where the source does not continue the copy, copying stops.

use crate::log::{Log, TimeOffset};
use crate::planted::Planted;
use crate::types::{LeaderEpoch, Offset};

/// What a cluster link allows the replicas of a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LinkMode {
    /// Clients may write.
    #[default]
    Unlinked,
    /// The leader appends the source's batches.
    Copying,
    /// Nothing is appended.
    Frozen,
    /// The leader appends only the markers that abort open transactions.
    Closing,
}

impl LinkMode {
    /// Whether the log may still grow by records that the source has already.
    pub fn follows_source(self) -> bool {
        matches!(self, Self::Copying | Self::Frozen)
    }
}

/// Where a copy stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyPosition {
    /// This cluster's epoch of the partition.
    pub leader_epoch: LeaderEpoch,
    pub end: Offset,
    /// The source's epoch of the last record, or `NONE`.
    pub last_epoch: LeaderEpoch,
    /// It holds nothing, and may begin wherever the source does.
    pub is_new: bool,
}

/// Why the source cannot continue a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    #[error("the source has lost or replaced records that the copy holds, at or before offset {0}")]
    Diverged(Offset),
    #[error("the source has deleted offsets {} to {} before they were copied", .end, .source_start.plus(-1))]
    Outrun { end: Offset, source_start: Offset },
    #[error("the source has other records at the copied offsets, so it was restored, or the topic was deleted and created again")]
    Replaced,
}

/// What the source has found for the largest timestamp of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity {
    Same,
    Replaced,
    /// It lacks the record. That is right only if compaction or retention has removed it.
    RecordAbsent,
}

impl CopyPosition {
    pub fn of(log: &Log, leader_epoch: LeaderEpoch) -> Self {
        let (latest, end) = (log.epochs().latest(), log.reserved_end());
        let last_epoch = latest.map_or(LeaderEpoch::NONE, |latest| latest.epoch);
        Self { leader_epoch, end, last_epoch, is_new: latest.is_none() && log.start() == end }
    }

    pub fn fetch_offset(self, source_start: Offset) -> Offset {
        if self.is_new { self.end.max(source_start) } else { self.end }
    }

    /// Checks the source's answer to OffsetForLeaderEpoch for `last_epoch`.
    pub fn check_history(self, source_epoch: LeaderEpoch, source_end: Offset) -> Result<(), CopyError> {
        if Planted::LinkIgnoresHistory.is_on() || (source_epoch == self.last_epoch && source_end >= self.end) {
            return Ok(());
        }
        let last = self.end.plus(-1);
        Err(CopyError::Diverged(if source_end < Offset::ZERO { last } else { source_end.min(last) }))
    }

    /// `found` is the source's first record with the timestamp of `newest` or a later one. No record of the copy is later than `newest`,
    /// except those that compaction has removed below `compacted_below`.
    pub fn identity(self, newest: TimeOffset, compacted_below: Offset, found: Option<TimeOffset>) -> Identity {
        match found.filter(|found| found.offset < self.end) {
            _ if Planted::LinkIgnoresHistory.is_on() => Identity::Same,
            Some(found) if found.timestamp > newest.timestamp && found.offset >= compacted_below => Identity::Replaced,
            Some(_) => Identity::Same,
            None => Identity::RecordAbsent,
        }
    }

    /// The source, which begins at `source_start`, has refused `fetched` as out of range. `Ok` if another fetch may succeed.
    pub fn check_out_of_range(self, fetched: Offset, source_start: Offset) -> Result<(), CopyError> {
        match (source_start > fetched, self.is_new) {
            (true, true) => Ok(()),
            (true, false) => Err(CopyError::Outrun { end: self.end, source_start }),
            (false, _) => Err(CopyError::Diverged(self.end.plus(-1))),
        }
    }

    /// The offset at which the empty log must restart before it takes batches that begin at `first`.
    pub fn restart_offset(self, first: Option<Offset>, source_start: Offset) -> Result<Option<Offset>, CopyError> {
        let overlap = first.filter(|first| *first < self.end);
        if !self.is_new {
            return overlap.map_or(Ok(None), |first| Err(CopyError::Diverged(first)));
        }
        // The source's log may start inside a batch.
        let start = first.map_or(source_start, |first| first.min(source_start));
        Ok(overlap.or((start > self.end).then_some(start)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::state::tests::log_of;

    fn position(epochs: &[(i32, i64)]) -> CopyPosition {
        CopyPosition::of(&log_of(epochs), LeaderEpoch(20))
    }

    #[test]
    fn only_the_same_history_continues_a_copy() {
        let cases = [
            ("the source is ahead", (3, 15), Ok(())),
            ("equal", (3, 10), Ok(())),
            ("truncated", (3, 8), Err(8)),
            ("another epoch wrote these offsets", (1, 12), Err(9)),
            ("the epoch is unknown", (-1, -1), Err(9)),
        ];
        for (name, (epoch, end), expected) in cases {
            let checked = position(&[(1, 5), (3, 5)]).check_history(LeaderEpoch(epoch), Offset(end));
            assert_eq!(checked, expected.map_err(|offset| CopyError::Diverged(Offset(offset))), "{name}");
        }
    }

    #[test]
    fn a_later_timestamp_within_the_copied_offsets_is_another_record() {
        let at = |timestamp, offset| TimeOffset { timestamp: crate::types::Timestamp(timestamp), offset: Offset(offset) };
        let cases = [
            (Some(at(100, 4)), Identity::Same),
            (Some(at(100, 2)), Identity::Same),
            (Some(at(101, 1)), Identity::Replaced),
            (Some(at(101, 0)), Identity::Same),
            (Some(at(101, 5)), Identity::RecordAbsent),
            (None, Identity::RecordAbsent),
        ];
        for (found, expected) in cases {
            assert_eq!(position(&[(1, 5)]).identity(at(100, 4), Offset(1), found), expected, "{found:?}");
        }
    }

    #[test]
    fn only_a_new_copy_skips_to_the_start_of_the_source() {
        let (new, begun) = (position(&[]), position(&[(1, 5)]));
        assert_eq!(new.check_out_of_range(Offset(0), Offset(50)), Ok(()));
        assert_eq!(new.fetch_offset(Offset(50)), Offset(50));
        assert_eq!(new.restart_offset(None, Offset(50)), Ok(Some(Offset(50))));
        assert_eq!(new.restart_offset(Some(Offset(48)), Offset(50)), Ok(Some(Offset(48))), "a start inside a batch");
        assert_eq!(new.restart_offset(Some(Offset(7)), Offset(0)), Ok(None), "a gap that compaction left");
        assert_eq!(begun.fetch_offset(Offset(50)), Offset(5));
        assert_eq!(begun.check_out_of_range(Offset(5), Offset(50)), Err(CopyError::Outrun { end: Offset(5), source_start: Offset(50) }));
        assert_eq!(begun.check_out_of_range(Offset(5), Offset(0)), Err(CopyError::Diverged(Offset(4))));
        assert_eq!(begun.restart_offset(Some(Offset(3)), Offset(0)), Err(CopyError::Diverged(Offset(3))));
    }
}

//! A follower's decisions: where to fetch from, whether the leader's batches continue its log, and where to truncate.
//!
//! Source: KIP-101, KIP-279, KIP-595; semantics rules 32, 35. Invariant: R6.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

use milena_protocol::batch::{RawBatch, SplitError, batches};

use crate::log::Log;
use crate::types::{LeaderEpoch, Offset};

/// How a follower's log must change before it can continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Truncation {
    /// Remove the batch that contains this offset and all later ones.
    From(Offset),
    /// Remove everything and start an empty log at this offset.
    Restart(Offset),
}

/// Why fetched bytes are not appended. The follower fetches them again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecords {
    #[error(transparent)]
    Split(#[from] SplitError),
    #[error("CRC mismatch in the batch at offset {0}")]
    Checksum(Offset),
    #[error("the batch at offset {found} is out of order: expected {expected} or later")]
    Order { expected: Offset, found: Offset },
    #[error("the batch at offset {offset} has leader epoch {found}, but the leader is in epoch {current}")]
    FutureEpoch { offset: Offset, found: LeaderEpoch, current: LeaderEpoch },
}

/// The whole batches at the front of a fetch response, verified.
#[derive(Debug, Clone, Copy)]
pub struct Fetched<'a> {
    bytes: &'a [u8],
    /// The first offset of the first batch.
    pub first: Offset,
    /// One past the last offset.
    pub end: Offset,
    /// Consecutive offsets in the current batch format.
    dense: bool,
}

impl<'a> Fetched<'a> {
    /// Verifies the records that the leader of `epoch` sent. `None` if they hold no whole batch.
    pub fn verify(bytes: &'a [u8], epoch: LeaderEpoch) -> Result<Option<Self>, InvalidRecords> {
        let mut fetched: Option<Self> = None;
        for batch in batches(bytes) {
            let batch = batch?;
            let (first, last) = (Offset(batch.first_field()), Offset(batch.last_offset()));
            if !batch.checksum_matches() {
                return Err(InvalidRecords::Checksum(first));
            }
            // The CRC covers neither the offset nor the epoch.
            let expected = fetched.map_or(Offset::ZERO, |before| before.end);
            if first < expected || last < first || last.get() == i64::MAX {
                return Err(InvalidRecords::Order { expected, found: first });
            }
            let found = batch.header().map_or(LeaderEpoch::NONE, |header| LeaderEpoch(header.partition_leader_epoch));
            if found > epoch {
                return Err(InvalidRecords::FutureEpoch { offset: first, found, current: epoch });
            }
            let before = fetched.unwrap_or(Self { bytes, first, end: first, dense: true });
            fetched = Some(Self { end: last.plus(1), dense: before.dense && batch.magic() == 2 && first == before.end, ..before });
        }
        Ok(fetched)
    }

    pub fn batches(&self) -> impl Iterator<Item = RawBatch<'a>> + use<'a> {
        batches(self.bytes).map_while(Result::ok)
    }

    /// Whether the journal can replay them after a log that ends at `end`. It takes an offset gap, which compaction leaves, for lost data.
    pub fn is_journalable(&self, end: Offset) -> bool {
        self.dense && self.first == end
    }
}

/// The epoch of the last record, which the leader compares with its own history.
pub fn last_epoch(log: &Log) -> LeaderEpoch {
    // The latest known epoch may have no records: this replica led it.
    log.epochs().epoch_of(log.reserved_end().plus(-1)).unwrap_or(LeaderEpoch::NONE)
}

/// The leader reported that its records of `epoch`, the latest one that it may share with `log`, end at `leader_end`.
///
/// The follower may not have that epoch either. It then truncates to the end of its previous one, and the next fetch compares again.
pub fn after_divergence(log: &Log, epoch: LeaderEpoch, leader_end: Offset) -> Truncation {
    let own_end = log.end_offset_for(epoch).map_or(log.end(), |(_, end)| end);
    truncate_to(log, leader_end.min(own_end))
}

/// The leader's log, which starts at `leader_start`, does not contain the follower's position.
pub fn after_out_of_range(log: &Log, leader_start: Offset, leader_high_watermark: Offset) -> Truncation {
    if log.end() < leader_start { Truncation::Restart(leader_start) } else { truncate_to(log, leader_high_watermark) }
}

/// Makes the log end at or before `end`.
pub fn truncate_to(log: &Log, end: Offset) -> Truncation {
    if end <= log.start() { Truncation::Restart(end) } else { Truncation::From(end) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::state::tests::{batch, log_of};

    #[test]
    fn divergence_is_resolved_by_epoch() {
        // The follower's records by epoch, the leader's response, and the result.
        let cases = [
            ("uncommitted tail", vec![(1, 10)], (1, 7), Truncation::From(Offset(7))),
            ("an epoch that the leader never saw", vec![(1, 5), (3, 5)], (1, 8), Truncation::From(Offset(5))),
            ("an epoch that the follower never saw", vec![(1, 5), (3, 5)], (2, 9), Truncation::From(Offset(5))),
            ("the shared epoch is shorter on the leader", vec![(1, 5), (3, 5)], (2, 4), Truncation::From(Offset(4))),
            ("nothing in common", vec![(3, 5)], (2, 9), Truncation::Restart(Offset(0))),
        ];
        for (name, epochs, (epoch, end), expected) in cases {
            assert_eq!(after_divergence(&log_of(&epochs), LeaderEpoch(epoch), Offset(end)), expected, "{name}");
        }
    }

    #[test]
    fn a_follower_behind_the_log_start_restarts_there() {
        assert_eq!(after_out_of_range(&log_of(&[(1, 5)]), Offset(20), Offset(30)), Truncation::Restart(Offset(20)));
        assert_eq!(after_out_of_range(&log_of(&[(1, 5)]), Offset(0), Offset(3)), Truncation::From(Offset(3)));
    }

    #[test]
    fn an_epoch_without_records_is_not_reported() {
        let mut log = log_of(&[(1, 5)]);
        log.on_leader_epoch(LeaderEpoch(4), &mut crate::log::Effects::default());
        assert_eq!(last_epoch(&log), LeaderEpoch(1));
        assert_eq!(last_epoch(&log_of(&[])), LeaderEpoch::NONE);
    }

    #[test]
    fn fetched_batches_are_verified() {
        let verify =
            |bytes: &[u8]| Fetched::verify(bytes, LeaderEpoch(2)).map(|found| found.map(|it| (it.end.get(), it.is_journalable(Offset(4)))));
        let two = [batch(4, 1), batch(5, 2)].concat();
        assert_eq!(verify(&two), Ok(Some((6, true))));
        assert_eq!(verify(&two[..two.len() - 1]), Ok(Some((5, true))), "the leader may cut the last batch");
        assert_eq!(verify(&two[..20]), Ok(None));
        assert_eq!(verify(&[batch(4, 1), batch(9, 1)].concat()), Ok(Some((10, false))), "a gap");
        assert_eq!(verify(&batch(5, 1)), Ok(Some((6, false))), "a gap in front");
        assert!(matches!(verify(&[batch(5, 1), batch(5, 1)].concat()), Err(InvalidRecords::Order { .. })));
        assert!(matches!(verify(&batch(4, 3)), Err(InvalidRecords::FutureEpoch { .. })));
        let mut corrupt = batch(4, 1);
        corrupt.iter_mut().rev().take(1).for_each(|byte| *byte ^= 1);
        assert_eq!(verify(&corrupt), Err(InvalidRecords::Checksum(Offset(4))));
    }
}

//! Decides whether a copy can replace its source, and which offsets only the source has once the link has ended.

use std::ops::Range;

use crate::planted::Planted;

/// One partition in both clusters.
#[derive(Debug, Clone, Copy)]
pub struct Pair {
    /// The source's high watermark, read after the copy's report.
    pub source_end: i64,
    pub source_epoch: i32,
    /// The source's high watermark a moment earlier.
    pub earlier_source_end: Option<i64>,
    pub copy_end: i64,
    /// The source's leader epoch at which it continued the copy.
    pub verified_epoch: Option<i32>,
    /// Every in-sync replica of the copy has reached its end.
    pub is_replicated: bool,
    /// The producer ID and first offset of a transaction that is open in the copy.
    pub open_transaction: Option<(i64, i64)>,
}

/// Why a copy cannot be promoted yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("its end in the source has been read only once")]
    ReadOnce,
    #[error("clients are writing to the source")]
    Writes,
    #[error("the copy is {0} offsets behind")]
    Behind(i64),
    #[error("the source's leader has not confirmed the copy yet")]
    Unconfirmed,
    #[error("the copy is not on all in-sync replicas yet")]
    NotReplicated,
    #[error("producer {producer} has a transaction open in the source since offset {offset}")]
    OpenTransaction { producer: i64, offset: i64 },
}

pub fn obstacle(pair: Pair) -> Option<Obstacle> {
    let Some(earlier) = pair.earlier_source_end else { return Some(Obstacle::ReadOnce) };
    if earlier != pair.source_end {
        Some(Obstacle::Writes)
    } else if Planted::LinkPromotesEarly.is_on() {
        None
    } else if pair.copy_end < pair.source_end {
        Some(Obstacle::Behind(pair.source_end - pair.copy_end))
    } else if pair.copy_end > pair.source_end || pair.verified_epoch != Some(pair.source_epoch) {
        Some(Obstacle::Unconfirmed)
    } else if !pair.is_replicated {
        Some(Obstacle::NotReplicated)
    } else {
        pair.open_transaction.map(|(producer, offset)| Obstacle::OpenTransaction { producer, offset })
    }
}

/// A partition of the source whose high watermark stands still, although `acks=1` writes succeed (KIP-966).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the source has {in_sync} of the {required} in-sync replicas that it needs, so it may hide acknowledged records; start its other \
     replicas, or lower min.insync.replicas there"
)]
pub struct BelowMinIsr {
    in_sync: usize,
    required: usize,
}

pub fn below_min_isr(in_sync: usize, replicas: usize, min_insync_replicas: usize) -> Option<BelowMinIsr> {
    let required = min_insync_replicas.min(replicas);
    (in_sync < required).then_some(BelowMinIsr { in_sync, required })
}

/// The offsets of the source that an ended link lacks. `first_aborted` begins a transaction that a failover has aborted here.
pub fn left_behind(copied_end: i64, first_aborted: Option<i64>, source_end: i64) -> Option<Range<i64>> {
    assert!(first_aborted.is_none_or(|first| first < copied_end), "an open transaction begins with a copied record");
    // The source may commit that transaction at any time.
    let first = first_aborted.unwrap_or(copied_end);
    (first < source_end).then_some(first..source_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quiet_complete_and_confirmed_copy_is_ready() {
        let ready = Pair {
            source_end: 9,
            source_epoch: 3,
            earlier_source_end: Some(9),
            copy_end: 9,
            verified_epoch: Some(3),
            is_replicated: true,
            open_transaction: None,
        };
        let cases = [
            (ready, None),
            (Pair { earlier_source_end: None, ..ready }, Some(Obstacle::ReadOnce)),
            (Pair { earlier_source_end: Some(8), ..ready }, Some(Obstacle::Writes)),
            (Pair { copy_end: 5, ..ready }, Some(Obstacle::Behind(4))),
            (Pair { copy_end: 10, ..ready }, Some(Obstacle::Unconfirmed)),
            (Pair { verified_epoch: Some(2), ..ready }, Some(Obstacle::Unconfirmed)),
            (Pair { verified_epoch: None, ..ready }, Some(Obstacle::Unconfirmed)),
            (Pair { is_replicated: false, ..ready }, Some(Obstacle::NotReplicated)),
            (Pair { open_transaction: Some((1, 2)), ..ready }, Some(Obstacle::OpenTransaction { producer: 1, offset: 2 })),
        ];
        for (pair, expected) in cases {
            assert_eq!(obstacle(pair), expected, "{pair:?}");
        }
    }

    #[test]
    fn the_minimum_isr_is_capped_by_the_replication_factor() {
        let cases = [((1, 2, 2), true), ((2, 3, 2), false), ((1, 1, 2), false), ((0, 1, 1), true)];
        for ((in_sync, replicas, minimum), expected) in cases {
            assert_eq!(below_min_isr(in_sync, replicas, minimum).is_some(), expected, "{in_sync} of {replicas}, minimum {minimum}");
        }
    }

    #[test]
    fn an_aborted_transaction_is_left_behind_from_its_first_record() {
        assert_eq!(left_behind(9, None, 9), None);
        assert_eq!(left_behind(9, None, 12), Some(9..12));
        assert_eq!(left_behind(9, Some(4), 10), Some(4..10));
        assert_eq!(left_behind(9, Some(4), 9), Some(4..9));
    }
}

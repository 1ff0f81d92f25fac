//! Matches acquired ranges with batches that have holes, markers and damage.

use std::sync::OnceLock;
use std::time::Duration;

use AcknowledgeType::{Gap, Release};
use milena_protocol::Uuid;
use milena_protocol::batch::header::set_base_offset;
use milena_protocol::batch::{BatchBuilder, BatchOptions, EndTxnMarker};

use super::*;
use crate::TopicPartition;
use crate::consumer::share::state::Lease;

fn batch(offsets: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: offsets[0], ..Default::default() });
    offsets.iter().for_each(|offset| builder.append_at(*offset, 1, None, Some(b"value"), &[]).unwrap());
    builder.build()
}

fn acquired(data: Vec<u8>, ranges: &[(i64, i64, i16)], lock_duration: Duration) -> Acquired {
    let lease = Arc::new(Lease { node: 1, ended: OnceLock::new() });
    let origin = Origin::new((Uuid::ZERO, 0), TopicPartition::new("t", 0), lease, lock_duration);
    let range =
        |&(first_offset, last_offset, delivery_count)| AcquiredRecords { first_offset, last_offset, delivery_count, ..Default::default() };
    Acquired::new(origin, data.into(), ranges.iter().map(range).collect())
}

#[derive(Debug, Default, PartialEq)]
struct Drained {
    records: Vec<(i64, u16)>,
    skipped: Vec<(i64, AcknowledgeType)>,
    errors: usize,
}

fn drain(data: Vec<u8>, ranges: &[(i64, i64, i16)], max: usize) -> Drained {
    let (mut acquired, mut drained) = (acquired(data, ranges, Duration::MAX), Drained::default());
    while acquired.is_deliverable() {
        let taken = acquired.take(&ConsumerConfig::new("a:1"), max);
        assert!(taken.records.len() <= max);
        drained.records.extend(taken.records.iter().map(|(record, count)| (record.offset(), *count)));
        drained.skipped.extend(taken.skipped.iter().flat_map(|span| (span.first..=span.last).map(|offset| (offset, span.kind))));
        drained.errors += usize::from(taken.error.is_some());
    }
    drained
}

#[test]
fn markers_and_compacted_offsets_are_gaps() {
    let mut marker = EndTxnMarker { committed: true, producer_id: 1, producer_epoch: 0, coordinator_epoch: 0, timestamp: 1 }.batch();
    set_base_offset(&mut marker, 5);
    let drained = drain([batch(&[0, 1, 3, 4]), marker, batch(&[7, 8])].concat(), &[(1, 3, 2), (5, 7, 1)], 10);
    assert_eq!(drained, Drained { records: vec![(1, 2), (3, 2), (7, 1)], skipped: vec![(2, Gap), (5, Gap), (6, Gap)], errors: 0 });
}

#[test]
fn corrupt_and_missing_batches_are_released() {
    let mut corrupt = batch(&[1, 2]);
    *corrupt.last_mut().unwrap() ^= 1;
    let drained = drain([batch(&[0]), corrupt, batch(&[3]), batch(&[4])[..30].to_vec()].concat(), &[(0, 4, 1)], 10);
    assert_eq!(drained, Drained { records: vec![(0, 1), (3, 1)], skipped: vec![(1, Release), (2, Release), (4, Release)], errors: 1 });
}

#[test]
fn records_are_not_delivered_after_their_lock_is_lost() {
    assert!(!acquired(batch(&[0]), &[(0, 0, 1)], Duration::ZERO).is_deliverable());
    let acquired = acquired(batch(&[0]), &[(0, 0, 1)], Duration::MAX);
    acquired.origin.lease.ended.set(Error::closed()).unwrap();
    assert!(!acquired.is_deliverable());
}

#[test]
fn every_acquired_offset_is_returned_or_skipped_exactly_once() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..500 {
        let stored: Vec<i64> = (0..40).filter(|_| random.u8(..4) > 0).collect();
        let locked: Vec<i64> = (0..40).filter(|_| random.u8(..3) > 0).collect();
        let ranges: Vec<_> = locked.chunk_by(|a, b| a + 1 == *b).map(|run| (run[0], run[run.len() - 1], 1)).collect();
        let drained = drain(stored.chunks(random.usize(1..8)).flat_map(batch).collect(), &ranges, random.usize(1..6));
        let (present, absent): (Vec<i64>, Vec<i64>) = locked.iter().partition(|offset| stored.contains(offset));
        assert_eq!(Vec::from_iter(drained.records.iter().map(|(offset, _)| *offset)), present);
        assert_eq!(Vec::from_iter(drained.skipped.iter().map(|(offset, _)| *offset)), absent);
    }
}

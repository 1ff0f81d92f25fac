//! Which batches of a producer are taken, which are known, and by what a start knows them.

use super::super::tests::{Partition, idempotent, small};
use super::super::{AppendError, LogOptions};
use super::*;

#[test]
fn sequences() {
    let out = |last, found| Err(ProducerError::OutOfOrder { producer: ProducerId(7), last: Sequence(last), found: Sequence(found) });
    let again =
        |base| Err(ProducerError::Duplicate { base_offset: Offset(base), last_offset: Offset(base + 1), timestamp: Timestamp(1001) });
    let max = i32::MAX;
    // What was appended before: epoch, first sequence of batches of two records. Then one more, and what becomes of it.
    let cases = [
        ("the first may be any", vec![], (0, 100), Ok(())),
        ("the next", vec![(0, 0)], (0, 2), Ok(())),
        ("a gap", vec![(0, 0)], (0, 3), out(1, 3)),
        ("the same again", vec![(0, 0)], (0, 0), again(2)),
        ("the fifth back", vec![(0, 0), (0, 2), (0, 4), (0, 6), (0, 8)], (0, 0), again(2)),
        ("the sixth back", vec![(0, 0), (0, 2), (0, 4), (0, 6), (0, 8), (0, 10)], (0, 0), out(11, 0)),
        ("over the top", vec![(0, max - 1)], (0, 0), Ok(())),
        ("a batch that wraps", vec![(0, max - 2), (0, max)], (0, 1), Ok(())),
        ("a batch that wraps, again", vec![(0, max - 2), (0, max)], (0, max), again(4)),
        ("a new epoch begins at 0", vec![(0, 4)], (1, 0), Ok(())),
        ("a new epoch elsewhere", vec![(0, 4)], (1, 6), out(5, 6)),
        (
            "an old epoch",
            vec![(1, 0)],
            (0, 2),
            Err(ProducerError::FencedEpoch { producer: ProducerId(7), found: ProducerEpoch(0), current: ProducerEpoch(1) }),
        ),
    ];
    for (name, before, (epoch, sequence), expected) in cases {
        let mut partition = Partition::new(small());
        partition.append(idempotent(1, 0, 0, 2)).unwrap();
        for (epoch, sequence) in before {
            partition.append(idempotent(7, epoch, sequence, 2)).unwrap();
        }
        let end = partition.log.end();
        let found = partition.append(idempotent(7, epoch, sequence, 2)).map(|_| ());
        assert_eq!(found, expected.map_err(AppendError::Producer), "{name}");
        assert_eq!(partition.log.end() == end, found.is_err(), "{name}: a refusal changes nothing");
        let (again, _) = Partition::recover(partition.files.clone(), small(), false, 0);
        assert_eq!(again.log.producers(), partition.log.producers(), "{name}: recovery knows the same");
    }
}

/// Who had batches under way sends them again, also when a segment began behind them and the process died before it had any.
#[test]
fn a_snapshot_recognises_what_was_under_way() {
    let mut partition = Partition::new(LogOptions { segment_bytes: 600, ..small() });
    for number in 0.. {
        let known = partition.log.producers().clone();
        let (appended, batch) = partition.reserve(0, idempotent(7, 0, number * 2, 2)).unwrap();
        if appended.rolled.is_some() {
            assert_eq!(known.get(ProducerId(7)).unwrap().batches().len(), BATCHES_REMEMBERED);
            let (again, recovered) = Partition::recover(partition.files, small(), false, appended.base_offset.get());
            assert_eq!((recovered.scanned_bytes, again.log.producers()), (0, &known));
            return;
        }
        partition.write(&appended, &batch);
    }
}

/// A batch of two records from producer 7.
fn placed(leader_epoch: i32, base_offset: i64, sequence: i32) -> BatchHeader {
    BatchHeader { base_offset, partition_leader_epoch: leader_epoch, ..BatchHeader::parse(&idempotent(7, 0, sequence, 2)).unwrap() }
}

fn stored_at(producers: &Producers, header: &BatchHeader) -> Option<i64> {
    let Err(ProducerError::Duplicate { base_offset, .. }) = producers.check(header) else { return None };
    Some(base_offset.get())
}

#[test]
fn the_last_five_batches_to_each_recent_leader_are_recognised() {
    for per_leader in 1..12 {
        for restarts in [false, true] {
            let mut producers = Producers::default();
            let batch = |number: i32| placed(number / per_leader, i64::from(number) * 3, number * 2);
            for number in 0..6 * per_leader {
                if restarts && number == 3 * per_leader {
                    producers = Producers::from_snapshot(&producers.to_snapshot()).unwrap();
                }
                assert_eq!(producers.check(&batch(number)), Ok(()));
                producers.note(&batch(number));
            }
            for number in 0..7 * per_leader {
                let may_be_in_flight = (3..=6).any(|leader| (leader * per_leader - 5..leader * per_leader).contains(&number));
                let expected = may_be_in_flight.then_some(batch(number).base_offset);
                assert_eq!(stored_at(&producers, &batch(number)), expected, "batch {number}, {per_leader} per leader");
            }
        }
    }
}

#[test]
fn reused_sequences_are_no_duplicates_of_a_batch_to_an_earlier_leader() {
    let mut before = Producers::default();
    (0..10).for_each(|number| before.note(&placed(number / 2, i64::from(number) * 2, number * 2)));
    let old = placed(4, 2, 2);
    assert_eq!(stored_at(&before, &old), Some(2));
    for (name, next) in [
        ("a new producer epoch", BatchHeader { producer_epoch: 1, ..placed(4, 20, 0) }),
        ("a producer that expired on the leader", placed(4, 20, 0)),
        ("sequences that wrap", BatchHeader { last_offset_delta: i32::MAX - 18, ..placed(4, 20, 20) }),
    ] {
        let mut producers = before.clone();
        producers.note(&next);
        assert_eq!(producers.check(&BatchHeader { producer_epoch: next.producer_epoch, ..old }), Ok(()), "{name}");
    }
    before.note_marker(&BatchHeader { producer_epoch: 1, ..placed(4, 20, 0) }, Marker { committed: false, coordinator_epoch: 0 });
    assert_eq!(stored_at(&before, &BatchHeader { producer_epoch: 1, ..old }), None);
}

use milena_protocol::batch::batches;
use milena_protocol::batch::builder::BatchOptions;

use super::*;
use crate::log::producers::Marker;
use crate::log::tests::{EPOCH, Partition, batch, idempotent, now, small, with_options};
use crate::log::{Effects, LogOptions};

const PRODUCER: ProducerId = ProducerId(7);

fn data(epoch: i16, sequence: i32) -> Vec<u8> {
    let options = BatchOptions { producer_id: PRODUCER.get(), producer_epoch: epoch, base_sequence: sequence, ..BatchOptions::default() };
    with_options(1, 0, BatchOptions { transactional: true, ..options })
}

fn marker(committed: bool, producer_epoch: i16, coordinator_epoch: i32) -> EndTxnMarker {
    EndTxnMarker { committed, producer_id: PRODUCER.get(), producer_epoch, coordinator_epoch, timestamp: 0 }
}

fn end(partition: &mut Partition, marker: EndTxnMarker, kind: MarkerEpoch) {
    partition.log.check_marker(&marker, kind).unwrap();
    let (mut bytes, contents) = (marker.batch(), Marker { committed: marker.committed, coordinator_epoch: marker.coordinator_epoch });
    let appended = partition.log.append_marker(now(0), EPOCH, &mut bytes, contents, &mut partition.effects).unwrap();
    partition.log.on_marker_appended(PRODUCER, appended.base_offset, kind);
    appended.rolled.iter().for_each(|roll| partition.roll(roll));
    partition.write(&appended, &bytes);
}

fn check(partition: &Partition, batch: &[u8], verification: Verification) -> Result<(), TransactionError> {
    partition.log.check_transaction(EPOCH, &BatchHeader::parse(batch).unwrap(), verification)
}

fn guard(partition: &Partition, epoch: i16) -> Option<VerificationGuard> {
    partition.log.verification_guard(EPOCH, PRODUCER, ProducerEpoch(epoch))
}

fn stable_at(log: &Log, high_watermarks: &[i64]) -> Vec<i64> {
    high_watermarks.iter().map(|high_watermark| log.last_stable(Offset(*high_watermark)).get()).collect()
}

#[test]
fn a_transaction_is_unstable_until_its_marker_is_committed() {
    let mut leader = Partition::new(LogOptions::DEFAULT);
    for bytes in [batch(1, 0), data(0, 0), batch(1, 0)] {
        leader.append(bytes).unwrap();
    }
    assert_eq!(stable_at(&leader.log, &[0, 1, 3]), [0, 1, 1]);
    end(&mut leader, marker(false, 0, 0), MarkerEpoch::Same);
    assert_eq!(stable_at(&leader.log, &[3, 4]), [1, 4]);

    let (mut follower, mut effects) = (Log::empty(LogOptions::DEFAULT, Offset::ZERO, now(0)), Effects::default());
    for copied in batches(&leader.files[&crate::log::FileKind::Log.name(Offset::ZERO)]) {
        follower.append_copy(now(0), copied.unwrap(), &mut effects).unwrap();
    }
    assert_eq!(stable_at(&follower, &[3, 4]), [1, 4]);
    assert_eq!(follower.aborted_transactions(Offset(0), Offset(4)), leader.log.aborted_transactions(Offset(0), Offset(4)));
    assert_eq!(effects.aborted.len(), 1);
    follower.on_high_watermark(Offset(4));
    assert!(follower.ending.is_empty());
}

#[test]
fn an_open_transaction_survives_restarts_and_retention() {
    let mut partition = Partition::new(small());
    partition.append(data(0, 0)).unwrap();
    (0..30).for_each(|_| drop(partition.append(batch(1, 0)).unwrap()));
    let (log_end, second) = (partition.log.end(), partition.log.segments()[1].base);
    assert_eq!(Partition::recover(partition.files.clone(), small(), false, 0).0.log.last_stable(log_end), Offset(0));
    partition.log.retain_from(now(0), second, &mut partition.effects);
    partition.perform();
    assert_eq!(partition.log.last_stable(log_end), second, "never below the log start");

    let (mut recovered, _) = Partition::recover(partition.files, small(), false, 0);
    let open = recovered.log.oldest_open_transaction().unwrap();
    assert_eq!((open.producer, open.first_offset, open.opened), (PRODUCER, Offset(0), None));
    end(&mut recovered, marker(true, 0, 0), MarkerEpoch::Same);
    assert_eq!(recovered.log.last_stable(log_end.plus(1)), log_end.plus(1));
}

#[test]
fn only_a_confirmed_batch_opens_a_transaction() {
    let mut partition = Partition::new(LogOptions::DEFAULT);
    let (taken, unverified) = (guard(&partition, 0).unwrap(), Err(TransactionError::Unverified));
    assert_eq!(check(&partition, &data(0, 0), Verification::None), unverified);
    assert_eq!(check(&partition, &data(0, 0), Verification::Disabled), Ok(()));
    assert_eq!(check(&partition, &data(0, 5), Verification::Confirmed(taken)), Ok(()));
    let gap = TransactionError::FirstSequence { producer: PRODUCER, found: Sequence(5) };
    assert_eq!(check(&partition, &data(0, 5), Verification::ConfirmedFromZero(taken)), Err(gap));
    let of_another_leader = Verification::Confirmed(VerificationGuard { leader_epoch: LeaderEpoch(1), ..taken });
    assert_eq!(check(&partition, &data(0, 0), of_another_leader), unverified);

    partition.append(data(0, 0)).unwrap();
    assert_eq!((guard(&partition, 0), check(&partition, &data(0, 1), Verification::None)), (None, Ok(())));
    let open = Err(TransactionError::AnotherIsOpen { producer: PRODUCER, first_offset: Offset(0) });
    assert_eq!(check(&partition, &idempotent(7, 0, 1, 1), Verification::None), open);
    assert_eq!(check(&partition, &data(1, 0), Verification::Confirmed(guard(&partition, 1).unwrap())), open);
    assert_eq!(check(&partition, &idempotent(8, 0, 0, 1), Verification::None), Ok(()));
}

#[test]
fn a_marker_during_verification_rejects_only_the_ended_transaction() {
    let mut partition = Partition::new(LogOptions::DEFAULT);
    let before = Verification::Confirmed(guard(&partition, 0).unwrap());
    end(&mut partition, marker(false, 0, 0), MarkerEpoch::Same);
    assert_eq!(check(&partition, &data(0, 0), before), Err(TransactionError::NotInTransaction { producer: PRODUCER }));
    let after = Verification::Confirmed(guard(&partition, 0).unwrap());
    assert_eq!(check(&partition, &data(0, 0), after), Ok(()));

    let of_next = Verification::ConfirmedFromZero(guard(&partition, 1).unwrap());
    end(&mut partition, marker(true, 1, 0), MarkerEpoch::Bumped);
    assert!(matches!(check(&partition, &data(0, 0), after), Err(TransactionError::FencedProducer { .. })));
    assert_eq!(check(&partition, &data(1, 0), of_next), Ok(()));
}

#[test]
fn stale_markers_are_fenced_and_duplicates_pass() {
    let mut partition = Partition::new(LogOptions::DEFAULT);
    end(&mut partition, marker(true, 3, 5), MarkerEpoch::Bumped);
    end(&mut partition, marker(true, 3, 5), MarkerEpoch::Bumped);
    partition.append(data(3, 0)).unwrap();
    let fenced =
        |found| Err(TransactionError::FencedProducer { producer: PRODUCER, found: ProducerEpoch(found), current: ProducerEpoch(3) });
    let cases = [
        (marker(true, 2, 5), MarkerEpoch::Same, fenced(2)),
        (marker(true, 3, 5), MarkerEpoch::Same, Ok(())),
        (marker(true, 3, 5), MarkerEpoch::Bumped, fenced(3)),
        (marker(true, 4, 5), MarkerEpoch::Bumped, Ok(())),
        (marker(true, 4, 4), MarkerEpoch::Bumped, Err(TransactionError::FencedCoordinator { producer: PRODUCER, found: 4, current: 5 })),
    ];
    for (marker, kind, expected) in cases {
        assert_eq!(partition.log.check_marker(&marker, kind), expected, "{marker:?} {kind:?}");
    }
}

//! Live seeks: the cases that a model does not reach, and then the model.

mod model;

use bytes::Bytes;

use crate::group::consumer::tests::joining;
use crate::group::hold::LEASE;
use crate::group::records::Written;
use crate::group::testing::*;
use crate::group::*;
use crate::types::{Offset, PartitionIndex, ProducerId, TopicId};
use model::{Kind, Schedule, Step};

const ORDERS: TopicId = TopicId([1; 16]);

fn first_partition() -> SeekPartition {
    SeekPartition { topic: "orders".into(), topic_id: ORDERS, partition: PartitionIndex(0) }
}

fn begin() -> SeekAction {
    SeekAction::Begin(vec![first_partition()])
}

fn store(offset: i64, expected: Option<Offset>) -> SeekAction {
    SeekAction::Store(vec![(CommitPartition { offset: Offset(offset), ..outside().partitions.remove(0) }, expected)])
}

/// `None` if the decision could not be recorded.
fn try_seek(shell: &mut Shell, id: u64, action: SeekAction) -> Option<Result<SeekStatus, SeekError>> {
    let waiter = shell.waiter();
    shell.ask(Request::Seek(Seek { waiter, group: group_id(), id, action }));
    match shell.answer(waiter)? {
        Reply::Seek(result) => Some(result),
        other => panic!("another kind of reply: {other:?}"),
    }
}

fn seek(shell: &mut Shell, action: SeekAction) -> Result<SeekStatus, SeekError> {
    try_seek(shell, 1, action).expect("a reply")
}

fn committed(shell: &Shell) -> Option<Offset> {
    let found = shell.shard.fetch_offset(&group_id(), (&"orders".into(), ORDERS), PartitionIndex(0), Stability::Any);
    found.expect("any stability").map(|committed| committed.offset)
}

/// A settled group whose members have released the first partition to the seek 1.
fn released(kinds: [Kind; 3]) -> Schedule {
    let mut schedule = Schedule::new(kinds);
    schedule.settle();
    for _ in 0..30 {
        if seek(&mut schedule.shell, begin()) == Ok(SeekStatus::Released(vec![(first_partition(), None)])) {
            return schedule;
        }
        (0..3).for_each(|who| schedule.step(Step::Act(who)));
    }
    panic!("the partition was not released");
}

#[test]
fn a_classic_seek_takes_two_rebalances() {
    for kind in [Kind::Eager, Kind::Cooperative] {
        let mut schedule = Schedule::new([kind; 3]);
        schedule.settle();
        let generation = |schedule: &Schedule| schedule.shell.shard.groups[&group_id()].seen(|classic| classic.generation);
        let before = generation(&schedule);
        schedule.seek_to_the_end();
        schedule.settle();
        assert_eq!(generation(&schedule) - before, 2, "{kind:?}");
    }
}

#[test]
fn a_store_replaces_only_the_offset_that_its_caller_has_seen() {
    for kind in [Kind::Eager, Kind::Modern] {
        let mut schedule = released([kind; 3]);
        let shell = &mut schedule.shell;
        assert_eq!(seek(shell, store(9, Some(Offset(4)))), Ok(SeekStatus::Released(vec![(first_partition(), None)])));
        let other = CommitPartition { partition: PartitionIndex(1), ..outside().partitions.remove(0) };
        assert_eq!(seek(shell, SeekAction::Store(vec![(other, None)])), Err(SeekError::NotWithheld));
        assert_eq!(try_seek(shell, 2, store(9, None)), Some(Ok(SeekStatus::Ended)));
        assert_eq!(try_seek(shell, 2, begin()), Some(Err(SeekError::Busy)));
        assert_eq!(committed(shell), None);
        assert_eq!(seek(shell, store(9, None)), Ok(SeekStatus::Stored { unread: vec![] }));
        assert_eq!(committed(shell), Some(Offset(9)));
        assert_eq!(seek(shell, store(3, Some(Offset(9)))), Ok(SeekStatus::Ended), "a repeated store changes nothing");
    }
}

#[test]
fn an_open_transaction_delays_the_seek_but_not_the_other_partitions() {
    let mut schedule = released([Kind::Eager; 3]);
    let shell = &mut schedule.shell;
    for record in shell.shard.commit_offsets_in_transaction(shell.now, outside()).records {
        shell.shard.replay(record, Written::InTransactionOf(ProducerId(7)));
    }
    assert_eq!(shell.state(), State::PreparingRebalance);
    assert_eq!(seek(shell, store(9, None)), Ok(SeekStatus::Waiting { members: vec![], in_transactions: vec![first_partition()] }));
    assert_eq!(shell.state(), State::CompletingRebalance);
    shell.shard.replay_end_of_transaction(ProducerId(7), true);
    assert_eq!(seek(shell, SeekAction::Poll), Ok(SeekStatus::Released(vec![(first_partition(), Some(Offset(5)))])));
}

#[test]
fn a_hold_lapses_without_polls() {
    let mut schedule = released([Kind::Eager; 3]);
    schedule.shell.pass(LEASE);
    assert_eq!(schedule.shell.state(), State::CompletingRebalance);
    assert_eq!(seek(&mut schedule.shell, store(9, None)), Ok(SeekStatus::Ended));
}

#[test]
fn the_member_that_does_not_release_is_named() {
    let mut shell = Shell::new();
    shell.beat(joining("slow")).expect("joins");
    let Ok(SeekStatus::Waiting { members, .. }) = seek(&mut shell, begin()) else { panic!("released") };
    assert_eq!(Vec::from_iter(members.iter().map(|member| member.id.as_str())), ["slow"]);
}

#[test]
fn groups_whose_state_is_elsewhere_are_refused() {
    assert_eq!(seek(&mut Shell::new(), begin()), Err(SeekError::UnknownGroup));
    for (join, error) in [
        (Join { protocols: protocols(&["stream"]), ..first_join("app") }, SeekError::Streams),
        (Join { protocols: protocols(&["milena-stream"]), ..first_join("app") }, SeekError::Streams),
        (Join { protocol_type: "connect".into(), ..first_join("worker") }, SeekError::OtherProtocol),
        (first_join("connector-consumer-archive-0"), SeekError::ConnectSink),
    ] {
        let mut shell = Shell::new();
        shell.join_as_new(join);
        assert_eq!(seek(&mut shell, SeekAction::Check), Err(error.clone()));
        assert_eq!(seek(&mut shell, begin()), Err(error));
    }
}

/// The assignment that a sole member receives when it sends `share` during a hold, and the next poll's result.
fn assigned_during_a_hold(share: &[u8]) -> (Bytes, Result<SeekStatus, SeekError>) {
    let mut shell = Shell::new();
    let (member, _) = shell.join_as_new(first_join("app"));
    seek(&mut shell, begin()).expect("begins");
    let waiter = shell.waiter();
    let assignments = vec![(member.clone(), Bytes::copy_from_slice(share))];
    let sync = Sync { waiter, group: group_id(), generation: 1, member, instance: None, protocol_type: None, protocol: None, assignments };
    shell.ask(Request::Sync(sync));
    (shell.synced(waiter).expect("synced").assignment, seek(&mut shell, SeekAction::Poll))
}

#[test]
fn an_assignment_keeps_its_version_user_data_and_unknown_fields() {
    let share = |partitions: &[u8]| [b"\0\x09\0\0\0\x01\0\x06orders", partitions, b"\0\0\0\x02udnew"].concat();
    let (assigned, _) = assigned_during_a_hold(&share(&[0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3]));
    assert_eq!(assigned, share(&[0, 0, 0, 1, 0, 0, 0, 3]));
}

#[test]
fn an_unreadable_assignment_passes_unchanged_and_ends_the_seek() {
    assert_eq!(assigned_during_a_hold(b"own format"), (Bytes::from("own format"), Ok(SeekStatus::Ended)));
}

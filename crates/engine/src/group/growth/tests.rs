//! A model of one group's offsets, while its topic grows and its coordinator changes.

use std::sync::Arc;

use milena_config::properties::Properties;
use milena_config::settings::Settings;
use milena_protocol::Encoder;
use proptest::prelude::*;

use super::*;
use crate::group::consumer::tests::image_of;
use crate::group::records::Written;
use crate::group::testing::{Shell, first_join, group_id, leaver, outside};
use crate::group::{CommitOffsets, DeleteOffsets, Reply, Request, Stability};
use crate::metadata::{DirectoryId, Image, PartitionRegistration, Record as Fact};
use crate::types::{BrokerId, ProducerId};

const ORDERS: TopicId = TopicId([1; 16]);

fn grow(image: &mut Image, added_at: Option<Timestamp>) {
    let index = PartitionIndex(i32::try_from(image.topic("orders").unwrap().partitions.size()).unwrap());
    let made = PartitionRegistration::new(ORDERS, index, vec![(BrokerId(1), DirectoryId::UNASSIGNED)], vec![BrokerId(1)]);
    image.apply(&Fact::Partition(PartitionRegistration { added_at, ..made }));
}

fn add_partition(shell: &mut Shell) {
    let mut image = (*shell.shard.image).clone();
    grow(&mut image, Some(shell.now.wall));
    shell.shard.see(Arc::new(image));
}

fn join_and_leave(shell: &mut Shell) {
    let (member, _) = shell.join_as_new(first_join("a"));
    shell.leave(vec![leaver(&member)]).unwrap();
}

fn commit_at(index: i32, offset: i64) -> CommitOffsets {
    let mut ask = outside();
    ask.partitions[0].partition = PartitionIndex(index);
    ask.partitions[0].offset = Offset(offset);
    ask
}

fn delete_offset(shell: &mut Shell, index: i32) {
    let waiter = shell.waiter();
    shell.ask(Request::DeleteOffsets(DeleteOffsets {
        waiter,
        group: group_id(),
        partitions: vec![("orders".into(), PartitionIndex(index))],
    }));
    assert!(matches!(shell.answer(waiter), Some(Reply::DeleteOffsets(_))));
}

/// A new coordinator reads the bytes that compaction has left.
fn change_coordinator(shell: &mut Shell) {
    let mut newest = BTreeMap::new();
    for (position, record) in shell.log.iter().enumerate() {
        let mut out = Encoder::new();
        let encoded = record.encode(&mut out).unwrap();
        newest.insert(out.buf[encoded.key].to_vec(), (position, encoded.value.map(|value| out.buf[value].to_vec())));
    }
    let mut kept = Vec::from_iter(newest.into_iter().filter_map(|(key, (position, value))| Some((position, key, value?))));
    kept.sort();
    let mut shard = GroupShard::new(shell.shard.options.clone());
    for (_, key, value) in kept {
        shard.replay(Record::decode(&key, Some(&value)).unwrap().unwrap(), Written::Plainly);
    }
    shard.see(Arc::clone(&shell.shard.image));
    shard.activate(shell.now);
    shell.shard = shard;
}

fn fetched(shell: &Shell) -> BTreeMap<i32, i64> {
    let all = (0..100).map(PartitionIndex).collect();
    let found = shell.shard.fetch_offsets(&group_id(), (&"orders".into(), ORDERS), &all, Stability::Any);
    found.into_iter().map(|(index, value)| (index.get(), value.unwrap().offset.get())).collect()
}

fn stored(shell: &Shell) -> BTreeMap<i32, i64> {
    let name = "orders".into();
    let offsets = shell.shard.groups.get(&group_id()).into_iter().flat_map(|group| group.offsets.in_topic(&name));
    offsets.map(|(index, value)| (index.get(), value.offset.get())).collect()
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Commit(i32),
    Delete(i32),
    /// The coordinator learns of it only with a later `Learn` or `ChangeCoordinator`.
    Grow,
    Learn,
    ChangeCoordinator,
    RefuseNextWrite,
    Pass,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (0..40).prop_map(Step::Commit),
        (0..40).prop_map(Step::Delete),
        Just(Step::Grow),
        Just(Step::Learn),
        Just(Step::ChangeCoordinator),
        Just(Step::RefuseNextWrite),
        Just(Step::Pass),
    ];
    prop::collection::vec(step, 0..40)
}

proptest! {
    #[test]
    fn a_group_gets_offset_0_exactly_in_the_partitions_added_while_it_had_a_commit(steps in steps()) {
        let mut shell = Shell::new();
        let mut image = image_of(&[("orders", ORDERS, 2)]);
        shell.shard.see(Arc::new(image.clone()));
        join_and_leave(&mut shell);
        let (mut expected, mut known, mut count) = (BTreeMap::new(), 2, 2);
        let mut refuses_sweep = false;
        for (number, step) in (1..).zip(steps.into_iter().chain([Step::ChangeCoordinator, Step::Pass, Step::Pass])) {
            match step {
                Step::Commit(index) => {
                    shell.commit(commit_at(index % known, number)).unwrap();
                    expected.insert(index % known, number);
                }
                Step::Delete(index) => {
                    shell.pass(PAUSE);
                    delete_offset(&mut shell, index % known);
                    expected.remove(&(index % known));
                }
                Step::Grow => {
                    grow(&mut image, Some(shell.now.wall));
                    count += 1;
                }
                Step::Learn | Step::ChangeCoordinator => {
                    shell.shard.see(Arc::new(image.clone()));
                    if !expected.is_empty() {
                        expected.extend((known..count).map(|index| (index, 0)));
                    }
                    known = count;
                    if matches!(step, Step::Learn) {
                        shell.refuses = std::mem::take(&mut refuses_sweep);
                        shell.ask(Request::PartitionsAdded);
                        shell.refuses = false;
                    } else {
                        change_coordinator(&mut shell);
                    }
                }
                Step::RefuseNextWrite => refuses_sweep = true,
                Step::Pass => shell.pass(PAUSE),
            }
            prop_assert_eq!(&fetched(&shell), &expected, "after {:?}", step);
        }
        prop_assert_eq!(stored(&shell), expected);
    }
}

#[test]
fn other_groups_other_growth_and_the_option_leave_added_partitions_without_an_offset() {
    for case in ["joined", "never joined", "earlier growth", "option"] {
        let mut shell = Shell::new();
        if case == "option" {
            let properties = Properties::parse(b"milena.added.partitions.from.start=false").unwrap();
            shell.shard.options.consumer.settings = Arc::new(Settings::read(&properties).0);
        }
        if case != "never joined" {
            join_and_leave(&mut shell);
        }
        shell.commit(commit_at(0, 5)).unwrap();
        let mut image = (*shell.shard.image).clone();
        grow(&mut image, (case != "earlier growth").then_some(shell.now.wall));
        shell.shard.see(Arc::new(image));
        shell.ask(Request::PartitionsAdded);
        assert_eq!(
            (fetched(&shell).get(&4), stored(&shell).get(&4)),
            if case == "joined" { (Some(&0), Some(&0)) } else { (None, None) },
            "{case}"
        );
    }
}

#[test]
fn a_group_that_assigns_partitions_gets_the_added_ones_if_it_has_committed_in_all_others() {
    for (committed, expected) in [(3, None), (4, Some(&0))] {
        let mut shell = Shell::new();
        (0..committed).for_each(|index| drop(shell.commit(commit_at(index, 5)).unwrap()));
        add_partition(&mut shell);
        shell.ask(Request::PartitionsAdded);
        assert_eq!((fetched(&shell).get(&4), stored(&shell).get(&4)), (expected, expected));
    }
}

#[test]
fn a_running_group_without_commits_gets_added_partitions_until_it_is_empty() {
    let mut shell = Shell::new();
    add_partition(&mut shell);
    shell.ask(Request::PartitionsAdded);
    let (member, _) = shell.join_as_new(first_join("a"));
    add_partition(&mut shell);
    shell.ask(Request::PartitionsAdded);
    assert_eq!((fetched(&shell), stored(&shell)), ([(5, 0)].into(), BTreeMap::new()));
    shell.leave(vec![leaver(&member)]).unwrap();
    shell.join_as_new(first_join("a"));
    assert_eq!(fetched(&shell), BTreeMap::new());
}

#[test]
fn a_commit_with_a_retention_time_is_judged_by_its_time() {
    let with_retention = |index| CommitOffsets { retention: Some(Duration::from_secs(86_400)), ..commit_at(index, 5) };
    let mut shell = Shell::new();
    join_and_leave(&mut shell);
    add_partition(&mut shell);
    shell.pass(KNOWN_AFTER);
    shell.commit(with_retention(0)).unwrap();
    add_partition(&mut shell);
    change_coordinator(&mut shell);
    shell.pass(PAUSE);
    assert_eq!(stored(&shell), [(0, 5), (5, 0)].into(), "the group began after partition 4 was added");
    delete_offset(&mut shell, 5);
    change_coordinator(&mut shell);
    assert_eq!(fetched(&shell), [(0, 5)].into());
}

#[test]
fn a_pending_commit_in_an_added_partition_is_not_overridden() {
    for (commits, offset) in [(true, 9), (false, 0)] {
        let mut shell = Shell::new();
        join_and_leave(&mut shell);
        shell.commit(commit_at(0, 5)).unwrap();
        add_partition(&mut shell);
        for record in shell.shard.commit_offsets_in_transaction(shell.now, commit_at(4, 9)).records {
            shell.shard.replay(record, Written::InTransactionOf(ProducerId(7)));
        }
        shell.ask(Request::PartitionsAdded);
        shell.shard.replay_end_of_transaction(ProducerId(7), commits);
        assert_eq!(fetched(&shell), [(0, 5), (4, offset)].into());
        shell.commit(commit_at(0, 6)).unwrap();
        assert_eq!(stored(&shell), [(0, 6), (4, offset)].into());
    }
}

#[test]
fn more_partitions_than_fit_one_batch_are_stored_in_pieces() {
    let mut shell = Shell::new();
    join_and_leave(&mut shell);
    shell.commit(commit_at(0, 5)).unwrap();
    let mut image = (*shell.shard.image).clone();
    (0..1500).for_each(|_| grow(&mut image, Some(shell.now.wall)));
    shell.shard.see(Arc::new(image));
    shell.ask(Request::PartitionsAdded);
    assert_eq!(stored(&shell).len(), 1501);
}

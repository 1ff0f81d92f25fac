use milena_protocol::Encoder;

use super::*;
use crate::group::consumer::tests::image_of;
use crate::group::testing::{Shell, first_join, group_id};
use crate::group::{DeleteGroupError, JoinError, Request};

fn ask(shell: &mut Shell, operation: ShareOperation) -> Result<ShareReply, ShareGroupError> {
    let waiter = shell.waiter();
    shell.ask(Request::Share(ShareRequest { waiter, group: group_id(), operation }));
    match shell.answer(waiter) {
        Some(Reply::Share(result)) => result,
        other => panic!("no share reply: {other:?}"),
    }
}

fn heartbeat(member: &str, epoch: i32) -> ShareOperation {
    let (client_id, client_host, topics) = ("client".to_owned(), "/127.0.0.1".to_owned(), Some(["orders".into()].into()));
    ShareOperation::Heartbeat(ShareHeartbeat {
        member: member.into(),
        epoch,
        client_id,
        client_host,
        rack: None,
        topics,
        is_repeated: false,
    })
}

/// Joins, completes the work, and returns the member's partitions.
fn join(shell: &mut Shell, member: &str) -> Vec<i32> {
    let work = ask(shell, heartbeat(member, 0)).unwrap().work;
    ask(shell, ShareOperation::Completed(work)).unwrap();
    ask(shell, heartbeat(member, 0)).unwrap().assignment.unwrap().into_values().flatten().map(|index| index.get()).collect()
}

#[test]
fn partitions_are_assigned_once_initialized_and_shared_by_surplus_members() {
    let mut shell = Shell::new();
    let first = ask(&mut shell, heartbeat("a", 0)).unwrap();
    assert_eq!((first.assignment, first.work.initialize.values().flatten().count()), (Some(Assignment::new()), 4));
    assert_eq!(join(&mut shell, "a"), [0, 1, 2, 3]);
    let members = ["a", "b", "c", "d", "e", "f"];
    members.iter().for_each(|member| drop(join(&mut shell, member)));
    shell.pass_ms(1000);
    assert_eq!(members.map(|member| join(&mut shell, member)), [[0], [1], [2], [3], [0], [1]]);
    assert!(matches!(ask(&mut shell, heartbeat("a", 99)), Err(ShareGroupError::FencedEpoch { .. })));
    assert_eq!(shell.reloaded().share_group(&group_id()), shell.shard.share_group(&group_id()));
    shell.pass_ms(45_000);
    assert_eq!(ask(&mut shell, heartbeat("a", 9)), Err(ShareGroupError::UnknownMember("a".into())));
    for record in &shell.log {
        let mut out = Encoder::new();
        let encoded = record.encode(&mut out).unwrap();
        assert_eq!(Record::decode(&out.buf[encoded.key], encoded.value.map(|value| &out.buf[value])), Ok(Some(record.clone())));
    }
}

#[test]
fn a_group_outlives_its_state_and_keeps_its_type() {
    let mut shell = Shell::new();
    join(&mut shell, "a");
    assert_eq!(ask(&mut shell, ShareOperation::BeginDelete(None)), Err(ShareGroupError::NotEmpty));
    ask(&mut shell, heartbeat("a", -1)).unwrap();
    shell.pass(Duration::from_secs(30 * 86_400));
    let waiter = shell.join(first_join("classic"));
    assert_eq!(shell.joined(waiter), Err(JoinError::InconsistentProtocol));
    let work = ask(&mut shell, ShareOperation::BeginDelete(None)).unwrap().work;
    assert_eq!(shell.delete("g"), Err(DeleteGroupError::NonEmpty));
    ask(&mut shell, ShareOperation::Completed(work)).unwrap();
    assert_eq!(shell.delete("g"), Ok(()));
    assert_eq!((shell.shard.group_count(), shell.reloaded().group_count()), (0, 0));
}

#[test]
fn a_heartbeat_completes_an_interrupted_deletion() {
    let mut shell = Shell::new();
    join(&mut shell, "a");
    ask(&mut shell, heartbeat("a", -1)).unwrap();
    ask(&mut shell, ShareOperation::BeginDelete(None)).unwrap();
    assert_eq!(ask(&mut shell, ShareOperation::BeginDelete(None)), Err(ShareGroupError::Deleting));
    shell.pass_ms(1000);
    assert_eq!(join(&mut shell, "a"), [0; 0]);
    shell.pass_ms(29_000);
    join(&mut shell, "a");
    assert_eq!(join(&mut shell, "a"), [0, 1, 2, 3]);
}

fn see_queue(shell: &mut Shell, partitions: i32, is_work_queue: bool) {
    let mut image = image_of(&[("orders", TopicId([1; 16]), partitions)]);
    let name = "share.work.queue.enable".to_owned();
    image.apply(&crate::metadata::Record::Config { resource: ConfigResource::group("g"), name, value: Some(is_work_queue.to_string()) });
    shell.shard.see(std::sync::Arc::new(image));
}

#[test]
fn a_work_queue_gives_every_member_up_to_64_partitions_and_every_partition_a_member() {
    for (partitions, members, each) in [(1, 3, 1), (4, 4, 4), (64, 5, 64), (65, 2, 64), (200, 3, 67), (200, 7, 64)] {
        let mut shell = Shell::new();
        let names: Vec<String> = (0..members).map(|number| format!("m{number}")).collect();
        see_queue(&mut shell, partitions, false);
        names.iter().for_each(|member| drop(join(&mut shell, member)));
        shell.pass_ms(1000);
        join(&mut shell, "m0");
        // The option alone causes a new assignment.
        see_queue(&mut shell, partitions, true);
        shell.pass_ms(1000);
        let assigned: Vec<_> = names.iter().map(|member| join(&mut shell, member)).collect();
        assert!(assigned.iter().all(|own| own.len() == each), "{partitions} for {members}: {assigned:?}");
        assert_eq!(BTreeSet::from_iter(assigned.into_iter().flatten()), (0..partitions).collect());
    }
}

#[test]
fn a_heartbeat_of_a_work_queue_records_the_partitions_of_one_member_at_most() {
    let mut shell = Shell::new();
    see_queue(&mut shell, 64, true);
    (0..50).for_each(|number| drop(join(&mut shell, &format!("m{number}"))));
    shell.pass_ms(1000);
    ask(&mut shell, heartbeat("m0", 0)).unwrap();
    assert!(shell.last.len() <= 2, "{:?}", shell.last);
    assert_eq!(join(&mut shell, "m49").len(), 64);
    assert_eq!(shell.reloaded().share_group(&group_id()), shell.shard.share_group(&group_id()));
}

#[test]
fn a_member_that_leaves_has_not_timed_out() {
    let mut shell = Shell::new();
    join(&mut shell, "a");
    join(&mut shell, "b");
    let leave = ShareRequest { waiter: shell.waiter(), group: group_id(), operation: heartbeat("a", -1) };
    assert_eq!(shell.shard.decide(shell.now, Request::Share(leave)).timed_out_share_members(), []);
    let later = Now { monotonic: shell.now.monotonic + Duration::from_secs(46), ..shell.now };
    assert_eq!(shell.shard.on_deadline(later).timed_out_share_members(), [(group_id(), "b".into())]);
}

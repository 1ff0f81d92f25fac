use std::time::Duration;

use super::*;
use crate::cluster_world::history::{
    Acknowledgement, CommitRead, Commits, CommittedRead, Delivery, Entry, Fate, FinalLog, Job, ORDERED_GROUP, Observation, PARTITIONS,
    PLAIN_GROUP, Queue, RecordId, Source, Transaction, Write,
};

const PLAIN: Partition = PARTITIONS[0];
const COMPACTED: Partition = PARTITIONS[2];

/// Node 1 acknowledged records 0 to 7 of producer 1 in epoch 0, and node 2 replicated them. Records 2 and 7 share a key.
fn healthy() -> History {
    let mut history = History::default();
    let entries: Vec<_> = (0..8).map(|number| Entry { offset: number.into(), id: record(number), leader_epoch: 0 }).collect();
    for name in [PLAIN, COMPACTED] {
        let partition = history.partition(name);
        partition.idempotent_producers.insert(1, 0);
        partition.observations.extend(entries.iter().map(|entry| seen(entry.offset, entry.id.number, Source::Acknowledged)));
        partition.end =
            Some(FinalLog { log_start: 0, high_watermark: 8, entries: entries.clone(), replicas: [(2, entries.clone())].into() });
    }
    history
}

fn record(number: u32) -> RecordId {
    RecordId { producer: 1, number }
}

fn seen(offset: i64, number: u32, source: Source) -> Observation {
    Observation { offset, id: record(number), source, node: 1, at: Duration::ZERO }
}

fn log(history: &mut History, partition: Partition) -> &mut FinalLog {
    history.partition(partition).end.as_mut().unwrap()
}

fn violated(change: impl FnOnce(&mut History)) -> Vec<&'static str> {
    let mut history = healthy();
    change(&mut history);
    durability(&history).into_iter().chain(always(&history)).map(|violation| violation.invariant).collect()
}

#[test]
fn only_superseded_or_deleted_records_may_disappear() {
    assert!(violated(|history| _ = log(history, COMPACTED).entries.remove(2)).is_empty());
    assert_eq!(violated(|history| _ = log(history, COMPACTED).entries.remove(3)), ["records_survive", "replicas_are_equal"]);
    assert_eq!(violated(|history| _ = log(history, PLAIN).entries.remove(2)), ["records_survive", "replicas_are_equal"]);
    assert_eq!(violated(|history| log(history, PLAIN).log_start = 1), ["records_survive"]);
}

#[test]
fn observations_must_agree_unless_they_are_of_acks_one() {
    let with = |extra: Observation| {
        violated(|history| {
            history.partition(PLAIN).end = None;
            history.partition(PLAIN).observations.push(extra);
        })
    };
    assert!(with(seen(7, 8, Source::Appended)).is_empty());
    assert_eq!(with(seen(7, 8, Source::Fetched)), ["one_value_per_offset"]);
    assert_eq!(with(seen(8, 7, Source::Fetched)), ["no_duplicates"]);
    assert_eq!(with(seen(-1, 8, Source::Fetched)), ["order_is_kept"]);
}

#[test]
fn a_diverged_replica_and_a_second_leader_are_found() {
    assert_eq!(violated(|history| log(history, PLAIN).replicas.get_mut(&2).unwrap()[4].leader_epoch = 1), ["replicas_are_equal"]);
    assert_eq!(violated(|history| _ = history.leaders.insert(("events-0".to_owned(), 0, 2))), ["one_leader_per_epoch"]);
    assert!(violated(|history| _ = history.leaders.insert(("events-0".to_owned(), 1, 2))).is_empty());
}

#[test]
fn a_commit_may_only_be_replaced_by_an_uncertain_one() {
    let read = |found| {
        let commits = Commits { acknowledged: Some(5), uncertain: [6].into(), unanswered: [3].into() };
        let read = CommitRead { group: "g".to_owned(), partition: PLAIN, found, commits, node: 1, at: Duration::ZERO };
        violated(|history| history.commit_reads.push(read)).is_empty()
    };
    assert_eq!([None, Some(3), Some(4), Some(5), Some(6)].map(read), [false, true, false, true, true]);
}

#[test]
fn transactions_are_visible_whole_and_only_if_they_may_have_committed() {
    let writes = vec![Write::Record(PLAIN, record(0)), Write::Offset(0)];
    let with = |fate, visible: &[usize], was_read: bool| {
        violated(|history| {
            history.transactions.started.push(Transaction { writes: writes.clone(), fate });
            history.transactions.visible = Some(visible.iter().map(|place| writes[*place]).collect());
            history.transactions.reads.extend(was_read.then_some(CommittedRead {
                write: writes[0],
                offset: 0,
                node: 1,
                at: Duration::ZERO,
            }));
        })
    };
    let valid = [with(Fate::Committed, &[0, 1], true), with(Fate::Unknown, &[0, 1], true), with(Fate::Unknown, &[], false)];
    assert!(valid.iter().all(Vec::is_empty) && with(Fate::Aborted, &[], false).is_empty());
    assert_eq!(
        [with(Fate::Aborted, &[0, 1], false), with(Fate::Aborted, &[], true), with(Fate::Unknown, &[], true)],
        [["no_aborted_reads"]; 3]
    );
    assert_eq!([with(Fate::Unknown, &[1], false), with(Fate::Committed, &[0, 0, 1], false)], [["transactions_are_atomic"]; 2]);
    assert_eq!(with(Fate::Committed, &[], false), ["transactions_survive"]);
    assert_eq!(violated(|history| history.transactions.stuck = Some(String::new())), ["readers_are_not_stuck"]);
}

/// Both groups accepted jobs 0 and 1 of one key, each one second after its delivery. Job 1 was due at 2000.
fn drained_queue(history: &mut History) -> &mut Queue {
    let queue = &mut history.queue;
    queue.dead_letters = Some([].into());
    for (group, offset) in [(PLAIN_GROUP, 0_i64), (PLAIN_GROUP, 1), (ORDERED_GROUP, 0), (ORDERED_GROUP, 1)] {
        let (job, received) = ((0, offset), Duration::from_secs(2 * offset.unsigned_abs()));
        let sent = received + Duration::from_secs(1);
        queue.jobs.insert(job, Job { key: Some("key".to_owned()), value: None, due: Some(2000 * offset) });
        queue.deliveries.push(Delivery { group, job, node: 1, requested: received, received, latest_clock: 2000 * offset });
        queue.acknowledgements.push(Acknowledgement { group, job, is_accept: true, sent, confirmed: Some(sent) });
    }
    queue
}

#[test]
fn lost_returning_early_and_overtaking_jobs_are_found() {
    assert!(violated(|history| _ = drained_queue(history)).is_empty());
    assert_eq!(violated(|history| drained_queue(history).acknowledgements[0].is_accept = false), ["jobs_are_finished"]);
    assert_eq!(violated(|history| drained_queue(history).deliveries[0].requested = Duration::MAX), ["jobs_do_not_return"]);
    assert_eq!(violated(|history| drained_queue(history).deliveries[3].latest_clock = 1999), ["jobs_are_not_early"]);
    assert_eq!(violated(|history| drained_queue(history).deliveries[3].received = Duration::from_millis(500)), ["keys_are_in_order"]);
}

//! What must hold once a link has ended.
//!
//! - The copied batches are the source's, byte for byte. After a promotion they are all of the source's.
//! - An acknowledged record is at its offset, once. A failover may lack those beyond the copied end.
//! - A committed transaction is visible, an aborted one is not, and none stays open. A failover may lack the source's.
//! - The target knows where each of the source's leader epochs ends.
//! - The group has the source's offset. After a failover it has none beyond the copied end.
//!
//! If the link has not ended because its source lost records, no copy continues after a batch that the source has replaced.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::batch::split;
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use milena_testkit::{requests, transactions};

use super::session::{Route, Session, Side};
use super::{COMPACTED, Ending, GROUP, PARTITIONS, PLAIN, Partition, TRANSACTIONAL};

#[derive(Default)]
struct Log {
    start: i64,
    /// The leader epoch and the bytes of each batch, by its last offset.
    batches: BTreeMap<i64, (i32, Vec<u8>)>,
    /// What a `read_committed` consumer sees.
    values: BTreeMap<i64, String>,
}

pub(super) async fn run(mut session: Session) {
    let (shared, mut copied_ends) = (session.shared.clone(), BTreeMap::new());
    for partition in PARTITIONS {
        let copied_end = shared.history.borrow().copied_ends[&(partition.0.to_owned(), partition.1)];
        copied_ends.insert(partition, copied_end);
        // The source may lose records after the promotion too. It then proves nothing, and may keep a transaction open for ever.
        let is_intact = !shared.history.borrow().source_lost_power_late;
        let source = if is_intact { read(&mut session, Side::Source, partition).await } else { Log::default() };
        let (target, is_comparable) = (read(&mut session, Side::Target, partition).await, is_intact && partition != COMPACTED);
        let compared_end = if shared.ending == Ending::Failover { copied_end } else { i64::MAX };
        let start = source.start.max(target.start);
        let (theirs, ours) = (source.batches.range(start..compared_end.max(start)), target.batches.range(start..copied_end.max(start)));
        if is_comparable && (!theirs.eq(ours) || target.start > source.start) {
            shared.violation("copies_are_equal", format!("{partition:?} differs from the source below offset {copied_end}"));
        }
        check_epochs(&mut session, partition, &target).await;
        if shared.ending != Ending::PromotionOfLossySource {
            check_records(&session, partition, (&target, copied_end, source.start));
        }
    }
    let (source, target) = (group_offset(&mut session, Side::Source).await, group_offset(&mut session, Side::Target).await);
    if target > copied_ends[&PLAIN[0]] || (shared.ending == Ending::Promotion && target != source) {
        shared.violation("groups_skip_nothing", format!("the group is at {target}, and at {source} in the source"));
    }
}

/// Checks the copies of a link that could not end. A transaction may still be open, so this covers only the plain partitions.
pub(super) async fn run_unfinished(mut session: Session) {
    for partition in PLAIN {
        let source = read(&mut session, Side::Source, partition).await;
        let target = read(&mut session, Side::Target, partition).await;
        let is_in_source = |(last, batch): &(&i64, &(i32, Vec<u8>))| source.batches.get(last) == Some(batch);
        let compared = target.batches.range(source.start..);
        let continued = compared.skip_while(is_in_source).find(is_in_source);
        if let Some((last, _)) = continued {
            session.shared.violation("copies_have_one_history", format!("{partition:?} continues to offset {last} after replaced records"));
        }
    }
}

fn check_records(session: &Session, partition: Partition, (log, copied_end, source_start): (&Log, i64, i64)) {
    let (is_failover, history, mut faults) = (session.shared.ending == Ending::Failover, session.shared.history.borrow(), Vec::new());
    let acknowledged = history.acknowledged.get(&partition).into_iter().flatten();
    for (offset, value, _) in acknowledged.filter(|(offset, _, side)| *side == Side::Target || !is_failover || *offset < copied_end) {
        let found = log.values.get(offset);
        let may_be_gone = *offset < source_start || (partition == COMPACTED && log.values.keys().any(|later| later > offset));
        if found.map_or(!may_be_gone, |found| found != value) {
            faults.push(("records_survive", format!("{partition:?} has {found:?} at offset {offset} instead of {value}")));
        }
    }
    let values: BTreeSet<&String> = log.values.values().collect();
    if values.len() < log.values.len() {
        faults.push(("no_duplicates", format!("{partition:?} has a record twice")));
    }
    for (value, (is_committed, side)) in history.transactional.iter().filter(|_| partition == TRANSACTIONAL) {
        let may_be_lost = *is_committed && is_failover && *side == Side::Source;
        if values.contains(value) != *is_committed && !may_be_lost {
            faults.push(("transactions_survive", format!("{value} is wrongly {}", if *is_committed { "missing" } else { "visible" })));
        }
    }
    drop(history);
    faults.into_iter().take(3).for_each(|(invariant, what)| session.shared.violation(invariant, what));
}

async fn check_epochs(session: &mut Session, partition: Partition, log: &Log) {
    let ends: BTreeMap<i32, i64> = log.batches.range(log.start..).map(|(last, (epoch, _))| (*epoch, last + 1)).collect();
    for (leader_epoch, end) in ends {
        let asked = OffsetForLeaderPartition { partition: partition.1, leader_epoch, ..Default::default() };
        let topics = vec![OffsetForLeaderTopic { topic: partition.0.to_owned(), partitions: vec![asked], ..Default::default() }];
        let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
        let (response, _) = session.ask(Route::Leader(partition), (&request, 4), |it| it.topics[0].partitions[0].error_code).await;
        let found = response.map(|it| (it.topics[0].partitions[0].leader_epoch, it.topics[0].partitions[0].end_offset));
        if !found.is_ok_and(|(epoch, found_end)| epoch == leader_epoch && found_end >= end) {
            session.shared.violation("epochs_are_known", format!("{partition:?}: epoch {leader_epoch} ends at {end}, not at {found:?}"));
        }
    }
}

/// Reads until no transaction is open.
async fn read(session: &mut Session, side: Side, partition: Partition) -> Log {
    session.pin(side);
    let (mut next, end) = (list_offset(session, partition, -2).await, list_offset(session, partition, -1).await);
    let mut log = Log { start: next, ..Log::default() };
    while next < end {
        let mut request = requests::fetch(partition.0, next, 1 << 20);
        (request.isolation_level, request.max_wait_ms, request.topics[0].partitions[0].partition) = (1, 500, partition.1);
        let (response, _) = session.ask(Route::Leader(partition), (&request, 12), |it| it.responses[0].partitions[0].error_code).await;
        // The copy has followed the source's log start meanwhile.
        let Ok(response) = response else { return Box::pin(read(session, side, partition)).await };
        let data = &response.responses[0].partitions[0];
        for batch in split::batches(data.records.bytes().map_or(&[], |bytes| bytes)).map_while(Result::ok) {
            let epoch = batch.header().expect("the current format").partition_leader_epoch;
            log.batches.insert(batch.last_offset(), (epoch, batch.bytes().to_vec()));
        }
        let (records, after) = transactions::read_committed(data).expect("readable batches");
        log.values.extend(records.into_iter().map(|it| (it.offset, String::from_utf8_lossy(&it.value.unwrap_or_default()).into_owned())));
        next = after.unwrap_or(next);
    }
    log
}

async fn list_offset(session: &mut Session, partition: Partition, timestamp: i64) -> i64 {
    let partitions = vec![ListOffsetsPartition { partition_index: partition.1, timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: partition.0.to_owned(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let (response, _) = session.ask(Route::Leader(partition), (&request, 7), |it| it.topics[0].partitions[0].error_code).await;
    response.expect("the partition exists").topics[0].partitions[0].offset
}

async fn group_offset(session: &mut Session, side: Side) -> i64 {
    session.pin(side);
    let topic = OffsetFetchRequestTopic { name: PLAIN[0].0.to_owned(), partition_indexes: vec![PLAIN[0].1], ..Default::default() };
    let request = OffsetFetchRequest { group_id: GROUP.to_owned(), topics: Some(vec![topic]), ..Default::default() };
    let (response, _) = session.ask(Route::Group(GROUP), (&request, 7), |it| it.error_code).await;
    response.expect("OffsetFetch has only retriable errors").topics[0].partitions[0].committed_offset
}

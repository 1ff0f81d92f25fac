//! Looks up offsets in a broker of the source, and uses timestamps to notice other records at the copied offsets.

use std::collections::BTreeMap;

use milena_engine::log::TimeOffset;
use milena_engine::replica::link::{CopyPosition, Identity};
use milena_engine::types::{Offset, PartitionIndex, Timestamp};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_support::CollectByInsert;

use super::source::{Connection, SourceError, check};

pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;

/// A topic, a partition and its leader epoch in the source.
pub(crate) type Place<'a> = (&'a str, PartitionIndex, i32);

/// Returns one result for each of `asked`, in that order.
pub(crate) async fn list_offsets(connection: &mut Connection, asked: &[Place<'_>], timestamp: i64) -> Vec<Result<Offset, SourceError>> {
    let asked: Vec<_> = asked.iter().map(|place| (*place, timestamp)).collect();
    find(connection, &asked).await.into_iter().map(|found| found.map(|found| found.offset)).collect()
}

async fn find(connection: &mut Connection, asked: &[(Place<'_>, i64)]) -> Vec<Result<TimeOffset, SourceError>> {
    if asked.is_empty() {
        return Vec::new();
    }
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for &((topic, index, current_leader_epoch), timestamp) in asked {
        let partition = ListOffsetsPartition { partition_index: index.get(), current_leader_epoch, timestamp, ..Default::default() };
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name: name.to_owned(), partitions, ..Default::default() });
    let request = ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
    let response = match connection.call(&request, 4..=7).await {
        Ok(response) => response,
        Err(error) => return vec![Err(error); asked.len()],
    };
    let found = response.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| ((topic.name.as_str(), it.partition_index), it)));
    let found: BTreeMap<_, _> = found.collect_by_insert();
    let result = |&((topic, index, _), _): &(Place<'_>, i64)| {
        let found = found.get(&(topic, index.get())).ok_or(SourceError::NoLeader)?;
        check(found.error_code).map(|()| TimeOffset { offset: Offset(found.offset), timestamp: Timestamp(found.timestamp) })
    };
    asked.iter().map(result).collect()
}

/// A copy that is about to continue.
pub(crate) struct Probe<'a> {
    pub(crate) place: Place<'a>,
    pub(crate) position: CopyPosition,
    /// The copy's record with the largest timestamp.
    pub(crate) newest: TimeOffset,
    pub(crate) is_compacted: bool,
    /// The source may still have records below it that the copy has compacted away.
    pub(crate) compacted_below: Offset,
}

/// For each of `probes`, whether the source has replaced its records. Leader epochs do not show that after a restore of the source, or
/// for a new topic without an ID.
pub(crate) async fn find_replaced(connection: &mut Connection, probes: &[Probe<'_>]) -> Vec<Result<bool, SourceError>> {
    let places: Vec<Place<'_>> = probes.iter().map(|probe| probe.place).collect();
    let times: Vec<_> = probes.iter().map(|probe| (probe.place, probe.newest.timestamp.get())).collect();
    // The end only rises, and so does the start. In this order, a record between them existed during the search.
    let ends = list_offsets(connection, &places, LATEST).await;
    let found = find(connection, &times).await;
    let starts = list_offsets(connection, &places, EARLIEST).await;
    let mut results = Vec::new();
    for (((probe, found), start), end) in probes.iter().zip(found).zip(starts).zip(ends) {
        results.push(found.and_then(|found| {
            Ok(
                match probe.position.identity(probe.newest, probe.compacted_below, Some(found).filter(|found| found.offset >= Offset::ZERO))
                {
                    Identity::Same => false,
                    Identity::Replaced => true,
                    Identity::RecordAbsent => !probe.is_compacted && (start?..end?).contains(&probe.newest.offset),
                },
            )
        }));
    }
    results
}

//! After recovery, the segment files of every in-sync replica hold the leader's records and leader epochs, from the leader's log start
//! to the high watermark.
//!
//! Replicas compact independently, so in a compacted topic either side may lack a record that a later one supersedes. A
//! DeleteRecords request that failed may have reached only some replicas. During the faults,
//! consumers compare the replicas by fetching from followers (`one_value_per_offset`).

use std::collections::BTreeMap;

use crate::cluster_world::history::{COMPACTED_TOPIC, Entry, Partition, PartitionHistory};

pub(super) fn check(partition: Partition, history: &PartitionHistory) -> Result<(), String> {
    let Some(log) = &history.end else { return Ok(()) };
    let by_offset = |entries: &[Entry]| -> BTreeMap<i64, Entry> {
        let visible = entries.iter().filter(|entry| (log.log_start..log.high_watermark).contains(&entry.offset));
        visible.map(|entry| (entry.offset, *entry)).collect()
    };
    let leader = by_offset(&log.entries);
    let latest: BTreeMap<_, _> = log.entries.iter().map(|entry| (entry.id.key(), entry.offset)).collect();
    let is_superseded = |entry: &Entry| partition.0 == COMPACTED_TOPIC && latest.get(&entry.id.key()).is_some_and(|at| *at > entry.offset);
    for (node, entries) in &log.replicas {
        let replica = by_offset(entries);
        for offset in leader.keys().chain(replica.keys()) {
            match (leader.get(offset), replica.get(offset)) {
                (Some(entry), None) | (None, Some(entry)) if is_superseded(entry) => {}
                (Some(_), None) if *offset < history.deleted_below => {}
                (expected, found) if expected == found => {}
                (expected, found) => return Err(format!("node {node} has {found:?} where the leader has {expected:?}")),
            }
        }
    }
    Ok(())
}

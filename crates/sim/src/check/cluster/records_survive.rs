//! A record that was acknowledged with `acks=all`, or served to a consumer, is at its offset in the final log.
//!
//! It may be missing only if DeleteRecords covered it, or if the topic is compacted and a later record has its key. Nothing is claimed
//! for `acks=1`.

use std::collections::BTreeMap;

use crate::cluster_world::history::{COMPACTED_TOPIC, Partition, PartitionHistory};

pub(super) fn check(partition: Partition, history: &PartitionHistory) -> Result<(), String> {
    let Some(log) = &history.end else { return Ok(()) };
    if log.log_start > history.deleted_below {
        return Err(format!("the log starts at {}, but only offsets below {} were deleted", log.log_start, history.deleted_below));
    }
    let stored: BTreeMap<_, _> = log.entries.iter().map(|entry| (entry.offset, entry.id)).collect();
    let latest: BTreeMap<_, _> = log.entries.iter().map(|entry| (entry.id.key(), entry.offset)).collect();
    for seen in history.committed().filter(|seen| seen.offset >= log.log_start) {
        let is_superseded = partition.0 == COMPACTED_TOPIC && latest.get(&seen.id.key()).is_some_and(|offset| *offset > seen.offset);
        match stored.get(&seen.offset) {
            Some(id) if *id == seen.id => {}
            Some(id) => return Err(format!("{seen} was replaced by {id}")),
            None if is_superseded => {}
            None => return Err(format!("{seen} is lost; the log ends at {}", log.high_watermark)),
        }
    }
    Ok(())
}

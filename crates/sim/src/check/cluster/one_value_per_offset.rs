//! All `acks=all` responses and all fetches, from any replica at any time, agree on the record at an offset.

use std::collections::BTreeMap;

use crate::cluster_world::history::{Partition, PartitionHistory};

pub(super) fn check(_: Partition, history: &PartitionHistory) -> Result<(), String> {
    let mut by_offset = BTreeMap::new();
    for seen in history.committed() {
        let first = *by_offset.entry(seen.offset).or_insert(seen);
        if first.id != seen.id {
            return Err(format!("{first}, then {seen}"));
        }
    }
    Ok(())
}

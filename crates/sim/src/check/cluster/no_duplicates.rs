//! A record is committed at one offset only. Idempotent producers retry with the same sequence (KIP-98); the others never retry.

use std::collections::BTreeMap;

use crate::cluster_world::history::{Partition, PartitionHistory};

pub(super) fn check(_: Partition, history: &PartitionHistory) -> Result<(), String> {
    let mut by_id = BTreeMap::new();
    for seen in history.committed() {
        let first = *by_id.entry(seen.id).or_insert(seen);
        if first.offset != seen.offset {
            return Err(format!("{first}, and {seen}"));
        }
    }
    Ok(())
}

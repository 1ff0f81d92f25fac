//! An idempotent producer's records are committed in the order it created them.
//!
//! Nothing is claimed for other producers: a request that timed out may be appended after its successor.

use std::collections::BTreeMap;

use crate::cluster_world::history::{Partition, PartitionHistory};

pub(super) fn check(_: Partition, history: &PartitionHistory) -> Result<(), String> {
    let idempotent = history.committed().filter(|seen| history.idempotent_producers.contains_key(&seen.id.producer));
    let by_id: BTreeMap<_, _> = idempotent.map(|seen| (seen.id, seen)).collect();
    for (earlier, later) in by_id.values().zip(by_id.values().skip(1)) {
        if earlier.id.producer == later.id.producer && earlier.offset > later.offset {
            return Err(format!("{earlier} follows {later}"));
        }
    }
    Ok(())
}

//! Prunes `__share_group_state`, which is not compacted: writes the whole state of a shard again, then moves the log start to where
//! that began.

use std::collections::BTreeMap;

use milena_config::broker::SHARE_COORDINATOR_STATE_TOPIC_PRUNE_INTERVAL_MS;
use milena_engine::replica::leader::UpTo;
use milena_engine::share::{Operation, Request};
use milena_engine::types::Offset;
use milena_storage::maintenance::Maintenance;
use milena_storage::maintenance::retention::move_log_starts;
use milena_storage::replica::Replicas;

use super::machine::{StateMachine, StateRequest};
use crate::transactions::duration;
use crate::{Coordinator, Shard};

impl Coordinator {
    /// Never returns. It has no timer while nothing is written.
    pub async fn prune_share_state(&self, maintenance: &Maintenance) {
        let mut pruned_at = BTreeMap::new();
        loop {
            self.share_state.written.raised().await;
            maintenance.node.os.clock.sleep(duration(&maintenance.node, SHARE_COORDINATOR_STATE_TOPIC_PRUNE_INTERVAL_MS)).await;
            for shard in self.share_state.shards.all() {
                let (partition, end) = (&shard.partition, shard.partition.high_watermark());
                if end == partition.log_start() || pruned_at.get(&partition.index) == Some(&end) {
                    continue;
                }
                if let Some(restated) = restate(&maintenance.replicas, &shard).await
                    && partition.delete_records(UpTo::At(end.get())).is_ok()
                {
                    // Each record has one offset, so a log that ends here has had no other writes.
                    pruned_at.insert(partition.index, end.plus(restated));
                }
            }
            // A directory that fails reports that itself.
            let _ = move_log_starts(maintenance).await;
        }
    }
}

/// Returns how many records that took, once they are committed. `None` if the shard is not available.
async fn restate(replicas: &Replicas, shard: &Shard<StateMachine>) -> Option<i64> {
    let keys: Vec<_> = shard.read(|machine| machine.state.summaries().map(|(key, _)| key.clone()).collect()).await.ok()?;
    let mut records = 0;
    for key in keys {
        let mut rest = Some(Offset::ZERO);
        while let Some(from) = rest {
            let request =
                |waiter| StateRequest::Operation(Request { waiter, key: key.clone(), operation: Operation::Restate { from } }, None);
            rest = shard.ask(replicas, request).await.ok()?.ok()?.rest;
            records += 1;
        }
    }
    Some(records)
}

//! Keeps a planned change of leader from losing records that were acknowledged with `acks=1`.
//!
//! A leader that expects such a change answers `acks=1` at the commit. It expects one for a partition that another replica should lead
//! (`Assignment::expects_handover`), and for all of its partitions while it prepares a shutdown or its maintenance.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::Replicas;

/// How long the followers get to copy what has been acknowledged. A healthy one needs a few milliseconds.
const DRAIN_LIMIT: Duration = Duration::from_secs(1);
const DRAIN_POLL: Duration = Duration::from_millis(2);

/// Counts the handovers of the whole broker that are in progress.
#[derive(Debug, Default)]
pub struct Handovers(AtomicUsize);

/// A handover of the whole broker, which ends when this is dropped.
#[derive(Debug)]
pub struct Handover<'a>(&'a Handovers);

impl Handovers {
    /// Call it after the append, so that a handover which begins later waits for the batch.
    pub(crate) fn is_any_in_progress(&self) -> bool {
        self.0.load(Ordering::SeqCst) > 0
    }
}

impl Drop for Handover<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Replicas {
    /// Returns when the in-sync replicas have every record that this broker has acknowledged, or after [`DRAIN_LIMIT`].
    pub async fn begin_handover(&self) -> Handover<'_> {
        let handovers = &self.replication.handovers;
        handovers.0.fetch_add(1, Ordering::SeqCst);
        let handover = Handover(handovers);
        let mut waiting = Vec::new();
        for partition in self.partitions.hosted().topics().flat_map(|topic| topic.partitions()) {
            waiting.extend(partition.look(|log, _| log.reserved_end()).ok().map(|end| (partition.clone(), end)));
        }
        let deadline = self.node.monotonic() + DRAIN_LIMIT;
        loop {
            waiting.retain(|(partition, end)| partition.can_commit_to_followers() && partition.high_watermark() < *end);
            if waiting.is_empty() || self.node.monotonic() >= deadline {
                return handover;
            }
            self.node.os.clock.sleep(DRAIN_POLL).await;
        }
    }
}

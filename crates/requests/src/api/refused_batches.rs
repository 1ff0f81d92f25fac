//! Rate-limited logging of produced batches that fail validation.

use std::net::SocketAddr;

use milena_engine::types::Monotonic;
use milena_node::runtime::refusal::Refusal;
use milena_support::{Counts, Limiter};

/// Shared by all connections, so that reconnecting does not reset the limit.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    limiter: Limiter<1>,
}

impl RefusedBatches {
    #[cold]
    pub fn log(&self, now: Monotonic, peer: &SocketAddr, topic: &str, partition: i32, refusal: &Refusal) {
        let Some(Counts { suppressed, .. }) = self.limiter.admit_at(now.0, ()) else { return };
        let reason = refusal.records.first().map(|(_, fault)| fault.as_str()).or(refusal.message.as_deref());
        tracing::info!(%peer, topic, partition, error = ?refusal.error, reason, suppressed, "batch_refused");
    }
}

//! Rate-limited logging of produced batches that fail validation.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use milena_engine::types::Monotonic;

use crate::runtime::log_throttle::Throttle;
use crate::runtime::refusal::Refusal;

/// Shared by all connections, so that reconnecting does not reset the limit.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    throttle: Mutex<Throttle>,
}

impl RefusedBatches {
    #[cold]
    pub(super) fn log(&self, now: Monotonic, peer: &SocketAddr, topic: &str, partition: i32, refusal: &Refusal) {
        let Some(suppressed) = self.throttle.lock().unwrap_or_else(PoisonError::into_inner).admit(now) else { return };
        let reason = refusal.records.first().map(|(_, fault)| fault.as_str()).or(refusal.message.as_deref());
        tracing::info!(%peer, topic, partition, error = ?refusal.error, reason, suppressed, "batch_refused");
    }
}

//! Rate-limited logging of produced batches that fail validation.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use milena_engine::types::Monotonic;

use crate::runtime::refusal::Refusal;

const INTERVAL: Duration = Duration::from_secs(1);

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

#[derive(Debug, Default)]
pub(crate) struct Throttle {
    next: Monotonic,
    suppressed: u64,
}

impl Throttle {
    /// If a line may be logged now, returns how many were suppressed since the previous one.
    pub(crate) fn admit(&mut self, now: Monotonic) -> Option<u64> {
        if now < self.next {
            self.suppressed += 1;
            return None;
        }
        self.next = now + INTERVAL;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_second_reports_the_suppressed_count() {
        let mut throttle = Throttle::default();
        let admitted = [0, 1, 999, 1000, 5000].map(|ms| throttle.admit(Monotonic(Duration::from_millis(ms))));
        assert_eq!(admitted, [Some(0), None, None, Some(2), Some(0)]);
    }
}

//! Limits the rate of the tools that generate records.

use std::time::Duration;

use tokio::time::Instant;

/// An unthrottled sender never waits, so it lets the rest of its task run after this many records.
const YIELD_INTERVAL: u64 = 64;

pub(crate) struct Pace {
    start: Instant,
    per_second: Option<f64>,
}

impl Pace {
    /// A negative rate is unlimited.
    pub(crate) fn new(per_second: f64) -> Self {
        Self { start: Instant::now(), per_second: (per_second >= 0.0).then_some(per_second) }
    }

    /// Waits until the record after the first `sent` is due.
    pub(crate) async fn wait(&self, sent: u64) {
        if let Some(rate) = self.per_second.filter(|_| sent > 0) {
            let due = Duration::try_from_secs_f64(sent as f64 / rate).unwrap_or(Duration::MAX);
            if let Some(early) = due.checked_sub(self.start.elapsed()) {
                return tokio::time::sleep(early).await;
            }
        }
        if sent.is_multiple_of(YIELD_INTERVAL) {
            tokio::task::yield_now().await;
        }
    }
}

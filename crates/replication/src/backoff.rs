//! The growing pause of a fetcher or a partition after failures.

use std::time::Duration;

use milena_engine::types::Monotonic;

/// The first pause after an error. Usually one side has yet to see the latest metadata, which takes milliseconds.
const FIRST: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(crate) struct Backoff {
    pause: Duration,
    until: Monotonic,
}

impl Backoff {
    pub(crate) fn until(&self) -> Monotonic {
        self.until
    }

    /// Doubles the pause. Returns `true` once, when it reaches `limit`: by then the failure is worth logging.
    pub(crate) fn fail(&mut self, now: Monotonic, limit: Duration) -> bool {
        let (before, limit) = (self.pause, limit.max(FIRST));
        self.pause = milena_support::Backoff::new(FIRST, limit).after(before);
        self.until = now + self.pause;
        before < limit && self.pause == limit
    }
}

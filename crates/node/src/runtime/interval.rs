//! Lets one of many callers act per interval, without a timer.

use std::sync::Mutex;
use std::time::Duration;

use milena_support::lock;

#[derive(Debug, Default)]
pub(crate) struct Interval(Mutex<Duration>);

impl Interval {
    /// Returns `true` if `length` has passed since it last did. `now` is monotonic.
    pub(crate) fn claim(&self, now: Duration, length: Duration) -> bool {
        let mut next = lock(&self.0);
        let is_due = now >= *next;
        if is_due {
            *next = now + length;
        }
        is_due
    }

    /// Makes the next claim succeed.
    pub(crate) fn reset(&self) {
        *lock(&self.0) = Duration::ZERO;
    }
}

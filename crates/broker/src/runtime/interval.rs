//! Lets one of many callers act per interval, without a timer.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Interval(Mutex<Duration>);

impl Interval {
    /// Returns `true` if `length` has passed since it last did. `now` is monotonic.
    pub(crate) fn claim(&self, now: Duration, length: Duration) -> bool {
        let mut next = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = now >= *next;
        if is_due {
            *next = now + length;
        }
        is_due
    }

    /// Makes the next claim succeed.
    pub(crate) fn reset(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Duration::ZERO;
    }
}

//! Limits a log event to one line per second.

use std::time::Duration;

use milena_engine::types::Monotonic;

const INTERVAL: Duration = Duration::from_secs(1);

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

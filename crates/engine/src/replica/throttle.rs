//! Replication throttles (KIP-73): a byte rate per broker and direction, applied to listed replicas while they are out of sync.

use std::time::Duration;

use crate::types::Monotonic;

/// Unused allowance is kept for this long, which covers the pause between two fetches.
const BURST: Duration = Duration::from_secs(1);

/// A token bucket that may go into debt, since a fetch returns at least one batch.
#[derive(Debug, Default)]
pub struct Throttle {
    /// Bytes transferred beyond the allowance; negative if allowance is left.
    debt: f64,
    updated: Option<Monotonic>,
}

impl Throttle {
    /// The bytes that may be transferred now at `rate` bytes per second.
    pub fn allowance(&mut self, now: Monotonic, rate: u64) -> u64 {
        let elapsed = self.updated.replace(now).map_or(Duration::ZERO, |before| now - before);
        let rate = rate as f64;
        self.debt = (self.debt - rate * elapsed.as_secs_f64()).max(-rate * BURST.as_secs_f64());
        (-self.debt).max(0.0) as u64
    }

    pub fn charge(&mut self, bytes: u64) {
        self.debt += bytes as f64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debt_is_repaid_at_the_current_rate() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let mut throttle = Throttle::default();
        assert_eq!([throttle.allowance(at(10), 100), throttle.allowance(at(20), 100)], [0, 100], "at most one second is saved");
        throttle.charge(400);
        assert_eq!([throttle.allowance(at(22), 100), throttle.allowance(at(23), 100), throttle.allowance(at(24), 100)], [0, 0, 100]);
        throttle.charge(1000);
        assert_eq!(throttle.allowance(at(25), 1000), 100, "a raised rate applies at once");
    }
}

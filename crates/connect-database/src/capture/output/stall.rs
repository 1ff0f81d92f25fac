//! Tells an idle log from a server that holds its changes back, as PostgreSQL does for a failover slot whose standby is down.

use std::time::Duration;

use tokio::time::Instant;

use crate::capture::metrics::Metrics;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// These checks span two readings of the server's position.
const MIN_CHECKS: u32 = 4;
/// The end of an idle log can be a page header ahead of its last record.
const MAX_IDLE_BYTES: u64 = 40;

pub(super) struct Standstill<P> {
    pub(super) check_at: Instant,
    position: P,
    since: Instant,
    /// The checks in a row that found the server's log ahead.
    checks_behind: u32,
}

impl<P: PartialEq + Clone> Standstill<P> {
    pub(super) fn new(position: P, now: Instant) -> Self {
        Self { check_at: now, position, since: now, checks_behind: 0 }
    }

    /// `is_active` tells that a change has been read since the last check.
    pub(super) fn check(&mut self, position: &P, is_active: bool, now: Instant, metrics: &Metrics) {
        if is_active || *position != self.position {
            *self = Self::new(position.clone(), now);
        }
        self.check_at = now + CHECK_INTERVAL;
        self.checks_behind = if metrics.lag_bytes.get() > MAX_IDLE_BYTES { self.checks_behind.saturating_add(1) } else { 0 };
        let is_stalled = self.checks_behind >= MIN_CHECKS && now - self.since >= STALLED_AFTER;
        metrics.stalled.set(is_stalled.into());
        if !is_active {
            metrics.lag_millis.set(if is_stalled { (now - self.since).as_millis().try_into().unwrap_or(u64::MAX) } else { 0 });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_position_that_stays_behind_the_log_is_a_stall() {
        // Each check has the position, and the bytes by which the log is ahead.
        let lag = |checks: &[(u64, u64)]| {
            let (metrics, start) = (Metrics::default(), Instant::now());
            let mut standstill = Standstill::new(0, start);
            for ((position, bytes), index) in checks.iter().zip(1..) {
                metrics.lag_bytes.set(*bytes);
                standstill.check(position, false, start + CHECK_INTERVAL * index, &metrics);
            }
            (metrics.stalled.get(), metrics.lag_millis.get())
        };
        assert_eq!(lag(&[(0, 900); 8]), (1, 40_000));
        assert_eq!(lag(&[(0, 24); 8]), (0, 0));
        assert_eq!(lag(&[&[(0, 0); 8][..], &[(0, 900); 2]].concat()), (0, 0));
        assert_eq!(lag(&[&[(0, 900); 8][..], &[(1, 900)]].concat()), (0, 0));
    }
}

//! A counter that also knows its recent rate, without a lock or a timer.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use milena_engine::types::Monotonic;

/// A rate covers the current period and the previous one.
const PERIOD_SECONDS: u64 = 10;
/// A slot has the number of its period above this many bits, which hold a terabyte.
const COUNT_BITS: u32 = 40;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

#[derive(Debug, Default)]
pub(super) struct Counter {
    total: AtomicU64,
    /// Even and odd periods.
    slots: [AtomicU64; 2],
}

impl Counter {
    pub(super) fn add(&self, now: Monotonic, amount: u64) {
        self.total.fetch_add(amount, Relaxed);
        let period = now.0.as_secs() / PERIOD_SECONDS;
        let slot = self.slot(period);
        let found = slot.load(Relaxed);
        let is_current = found & !COUNT_MASK == period << COUNT_BITS;
        // If the exchange fails, another thread has begun the period.
        if is_current || slot.compare_exchange(found, period << COUNT_BITS | amount & COUNT_MASK, Relaxed, Relaxed).is_err() {
            slot.fetch_add(amount, Relaxed);
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// The count of the last 10 to 20 seconds.
    pub(super) fn recent(&self, now: Monotonic) -> u64 {
        let current = now.0.as_secs() / PERIOD_SECONDS;
        let count = |period: u64| Some(self.slot(period).load(Relaxed)).filter(|found| found & !COUNT_MASK == period << COUNT_BITS);
        (current.saturating_sub(1)..=current).filter_map(count).map(|found| found & COUNT_MASK).sum()
    }

    /// `since` is when the counter was created. The first second counts as a whole one.
    pub(super) fn per_second(&self, now: Monotonic, since: Monotonic) -> f64 {
        let previous_period = (now.0.as_secs() / PERIOD_SECONDS).saturating_sub(1);
        let began = Monotonic(Duration::from_secs(previous_period * PERIOD_SECONDS)).max(since);
        self.recent(now) as f64 / (now - began).as_secs_f64().max(1.0)
    }

    fn slot(&self, period: u64) -> &AtomicU64 {
        &self.slots[usize::from(period % 2 == 1)]
    }
}

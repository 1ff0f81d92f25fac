//! Latency statistics of the performance tools.

use std::collections::BTreeMap;
use std::time::Duration;

/// Percentiles are exact in whole milliseconds, which is how they are printed.
#[derive(Default)]
pub(crate) struct Latencies {
    counts_by_ms: BTreeMap<u128, u64>,
    pub(crate) count: u64,
    total: Duration,
}

impl Latencies {
    pub(crate) fn add(&mut self, latency: Duration) {
        *self.counts_by_ms.entry(latency.as_millis()).or_default() += 1;
        self.count += 1;
        self.total += latency;
    }

    pub(crate) fn average_ms(&self) -> f64 {
        self.total.as_secs_f64() * 1000.0 / self.count.max(1) as f64
    }

    /// The latency that `fraction` of the samples are below; 1.0 gives the maximum.
    pub(crate) fn percentile_ms(&self, fraction: f64) -> u128 {
        let rank = ((self.count as f64 * fraction) as u64).min(self.count.saturating_sub(1));
        let mut seen = 0;
        let reached = self.counts_by_ms.iter().find(|(_, count)| {
            seen += **count;
            seen > rank
        });
        reached.map_or(0, |(ms, _)| *ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_follow_the_sorted_samples() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.percentile_ms(0.5), 0);
        (0..1000).rev().for_each(|ms| latencies.add(Duration::from_millis(ms)));
        assert_eq!([0.5, 0.99, 1.0].map(|fraction| latencies.percentile_ms(fraction)), [500, 990, 999]);
        assert_eq!(latencies.average_ms(), 499.5);
    }
}

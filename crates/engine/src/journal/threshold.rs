//! Derives the load at which a partition bypasses the journal from the disk's measured speed.
//!
//! Bypassing saves writing the data twice and costs an fsync. The two are equal when a commit is as large as what the disk could have
//! written in the time that the fsync adds. Any threshold is safe, so a wrong estimate only costs throughput.

#![deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::time::Duration;

use super::route::RETAINED_MAX;

/// Below this, the hand-over to the fsync thread costs more than the journal's copy, however fast the disk is.
const LOWEST: usize = 64 * 1024;
/// A partition with larger commits could not return to the journal under continuous load.
const HIGHEST: usize = RETAINED_MAX;
/// The duration of a smaller journal write is mostly latency, and says little about bandwidth.
const LARGE_WRITE: usize = 128 * 1024;
/// After this many journaled bytes, one estimate reverts to the initial value. Otherwise a spell of slow fsyncs could end all
/// bypassing, and with it the measurements that would correct the threshold.
const AGING_BYTES: usize = 64 * 1024 * 1024;
const SAMPLES: usize = 31;

/// The latest samples, oldest first.
#[derive(Debug)]
struct Window([u64; SAMPLES]);

impl Window {
    fn push(&mut self, sample: u64) {
        self.0.rotate_left(1);
        let [.., newest] = &mut self.0;
        *newest = sample;
    }

    fn median(&self) -> u64 {
        let mut samples = self.0;
        *samples.select_nth_unstable(SAMPLES / 2).1
    }
}

/// The bypass threshold of one log directory.
#[derive(Debug)]
pub struct Threshold {
    initial: u64,
    /// Bytes per second of large journal writes. Contention only lowers a sample, so the highest is the disk's bandwidth.
    rates: Window,
    /// The overhead of one fsync, as the bytes that the disk could have written instead.
    estimates: Window,
    journaled: usize,
}

impl Threshold {
    /// `initial` applies until both paths have been measured.
    pub fn new(initial: usize) -> Self {
        let initial = initial as u64;
        Self { initial, rates: Window([0; SAMPLES]), estimates: Window([initial; SAMPLES]), journaled: 0 }
    }

    /// The bytes per commit from which a partition bypasses the journal.
    pub fn bytes(&self) -> usize {
        usize::try_from(self.estimates.median()).unwrap_or(HIGHEST).clamp(LOWEST, HIGHEST)
    }

    /// Records a journal write. Returns whether [`Threshold::bytes`] may have changed.
    pub fn on_journal_write(&mut self, bytes: usize, took: Duration) -> bool {
        if let Some(rate) = (bytes as u128 * 1_000_000_000).checked_div(took.as_nanos()).filter(|_| bytes >= LARGE_WRITE) {
            self.rates.push(u64::try_from(rate).unwrap_or(u64::MAX));
        }
        self.journaled = self.journaled.saturating_add(bytes);
        let has_aged = self.journaled >= AGING_BYTES;
        if has_aged {
            self.journaled = 0;
            self.estimates.push(self.initial);
        }
        has_aged
    }

    /// Records a round of `fsyncs` that made `bytes` durable.
    pub fn on_sync_round(&mut self, fsyncs: usize, bytes: usize, took: Duration) {
        let Some(rate) = self.rates.0.into_iter().max().filter(|rate| *rate > 0) else { return };
        let possible = u128::from(rate).saturating_mul(took.as_nanos()) / 1_000_000_000;
        if let Some(overhead) = possible.saturating_sub(bytes as u128).checked_div(fsyncs as u128) {
            self.estimates.push(u64::try_from(overhead).unwrap_or(u64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const INITIAL: usize = 128 * 1024;
    const MEGABYTE: usize = 1_000_000;

    /// A disk with a bandwidth in MB/s and a fixed overhead per fsync in microseconds.
    fn run(threshold: &mut Threshold, (bandwidth, overhead): (u64, u64), rounds: usize) {
        let transfer = Duration::from_nanos(1_000_000_000 / bandwidth);
        for _ in 0..rounds {
            threshold.on_journal_write(MEGABYTE, transfer);
            threshold.on_sync_round(4, MEGABYTE, transfer + 4 * Duration::from_micros(overhead));
        }
    }

    #[test]
    fn it_waits_for_a_measured_bandwidth() {
        let mut threshold = Threshold::new(INITIAL);
        for _ in 0..100 {
            threshold.on_journal_write(4096, Duration::from_millis(1));
            threshold.on_journal_write(MEGABYTE, Duration::ZERO);
            threshold.on_sync_round(1, MEGABYTE, Duration::from_secs(1));
        }
        assert_eq!(threshold.bytes(), INITIAL);
    }

    #[test]
    fn a_short_stall_does_not_move_it() {
        let mut threshold = Threshold::new(INITIAL);
        run(&mut threshold, (500, 400), SAMPLES);
        run(&mut threshold, (5, 400_000), SAMPLES / 3);
        assert_eq!(threshold.bytes(), 200_000);
    }

    #[test]
    fn it_reverts_when_nothing_bypasses() {
        let mut threshold = Threshold::new(INITIAL);
        run(&mut threshold, (500, 400_000), SAMPLES);
        assert_eq!(threshold.bytes(), HIGHEST);
        for _ in 0..=SAMPLES / 2 {
            assert!(threshold.on_journal_write(AGING_BYTES, Duration::from_secs(1)));
        }
        assert_eq!(threshold.bytes(), INITIAL);
    }

    proptest! {
        #[test]
        fn it_follows_the_disk(disks in proptest::collection::vec((10..10_000_u64, 0..20_000_u64), 1..4)) {
            let mut threshold = Threshold::new(INITIAL);
            for (bandwidth, overhead) in disks {
                run(&mut threshold, (bandwidth, overhead), 2 * SAMPLES);
                let expected = usize::try_from(bandwidth * overhead).expect("small").clamp(LOWEST, HIGHEST);
                prop_assert!(threshold.bytes().abs_diff(expected) < expected / 100, "{} instead of {expected}", threshold.bytes());
            }
        }
    }
}

//! When records arrived whose timestamps were old already. Retention counts from the later of the two times (rule 21).
//!
//! A log whose records arrive on time has no arrivals, so it stores none and sends none to its followers.

use milena_protocol::batch::RawBatch;

use super::time_index::timestamp_of;
use super::{Log, Segment};
use crate::types::{Offset, Timestamp};

/// A record that is no older than this at its arrival counts as on time.
const ON_TIME_MS: i64 = 1000;

/// The time at which a segment last received a record that was not on time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    pub segment: Offset,
    pub time: Timestamp,
}

/// Whether a record with `timestamp` that arrives at `time` is not on time.
pub(crate) fn is_late(time: Timestamp, timestamp: Timestamp) -> bool {
    time.get().saturating_sub(timestamp.get()) > ON_TIME_MS
}

impl Segment {
    /// The first late record starts the time after which the segment rolls.
    fn note_arrival(&mut self, time: Timestamp) {
        if self.arrived.is_none() {
            self.created = self.created.max(time);
        }
        self.arrived = self.arrived.max(Some(time));
    }
}

impl Log {
    /// Notes that the batch which was just placed, and whose newest record has `timestamp`, arrived at `time`.
    pub(super) fn note_arrival(&mut self, time: Timestamp, timestamp: Timestamp) {
        if let Some(active) = self.segments.back_mut().filter(|_| is_late(time, timestamp)) {
            active.note_arrival(time);
        }
    }

    /// Notes that `batch`, which [`Log::append_copy`] has just placed, arrived in the cluster at `time`.
    pub fn note_copy_arrival(&mut self, time: Timestamp, batch: RawBatch<'_>) {
        self.note_arrival(time, timestamp_of(batch));
    }

    /// The arrival of the segment that has `offset`.
    pub fn arrival_at(&self, offset: Offset) -> Option<Timestamp> {
        self.segments.get(self.segment_of(offset))?.arrived
    }

    /// The arrivals to store.
    pub fn arrivals(&self) -> Vec<Arrival> {
        self.segments.iter().filter_map(|segment| Some(Arrival { segment: segment.base, time: segment.arrived? })).collect()
    }

    /// Takes the `stored` arrivals after recovery. They cover the records below `known_to`; the others arrived at their file's time.
    pub fn restore_arrivals(&mut self, stored: &[Arrival], known_to: Offset) {
        let mut end = self.next;
        for segment in self.segments.iter_mut().rev().filter(|segment| segment.size > 0) {
            // Compaction may have merged several segments into this one.
            let from = stored.partition_point(|arrival| arrival.segment < segment.base);
            let known = stored.iter().skip(from).take_while(|arrival| arrival.segment < end).map(|arrival| arrival.time).max();
            let newest = segment.largest.map_or(segment.created, |largest| largest.timestamp);
            let by_file = Some(segment.created).filter(|written| end > known_to && is_late(*written, newest));
            known.max(by_file).into_iter().for_each(|time| segment.note_arrival(time));
            end = segment.base;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::LogOptions;
    use super::super::tests::{Partition, batch, now};
    use super::*;

    const DAY: i64 = 24 * 3600 * 1000;

    fn with_batches(batches: &[(i64, i64)]) -> Partition {
        let mut partition = Partition::new(LogOptions { retention_ms: Some(7 * DAY), segment_ms: DAY, ..LogOptions::DEFAULT });
        for &(arrival, timestamp) in batches {
            let (appended, bytes) = partition.reserve(arrival, batch(1, timestamp)).unwrap();
            partition.write(&appended, &bytes);
        }
        partition
    }

    fn expired_to(log: &Log, time: i64) -> Option<Offset> {
        log.retained_from(now(time), log.end())
    }

    #[test]
    fn retention_counts_from_the_later_of_timestamp_and_arrival() {
        let backfill = with_batches(&[(30 * DAY, 1)]).log;
        assert_eq!((expired_to(&backfill, 37 * DAY), expired_to(&backfill, 37 * DAY + 1)), (None, Some(Offset(1))));
        assert_eq!(backfill.retain_due(), Some(Timestamp(37 * DAY + 1)));
        assert_eq!(with_batches(&[(30 * DAY, 30 * DAY - 5)]).log.arrivals(), []);
    }

    #[test]
    fn a_steady_flow_with_one_old_timestamp_still_expires() {
        let days: Vec<_> = (30..50).map(|day| (day * DAY, 1)).collect();
        let expired = expired_to(&with_batches(&days).log, 50 * DAY).unwrap();
        assert!((Offset(11)..=Offset(13)).contains(&expired), "{expired}");
    }

    #[test]
    fn a_restart_keeps_the_arrivals_and_dates_the_rest_by_its_file() {
        let original = with_batches(&[(30 * DAY, 1), (30 * DAY, 2), (32 * DAY, 3)]).log;
        let restarted = |stored: &[Arrival], known_to| {
            let mut log = original.clone();
            log.segments.iter_mut().for_each(|segment| (segment.arrived, segment.created) = (None, Timestamp(33 * DAY)));
            log.restore_arrivals(stored, Offset(known_to));
            log
        };
        assert_eq!(restarted(&original.arrivals(), 3).arrivals(), original.arrivals());
        assert_eq!(restarted(&[], 2).arrivals(), [Arrival { segment: Offset(2), time: Timestamp(33 * DAY) }]);
        assert_eq!(restarted(&[], 3).arrivals(), [], "an earlier release has stored none, so its timestamps count");
    }
}

//! Decides when a running task compares a table with its compacted input (`tombstones`). No I/O.
//!
//! A gap in the offsets may have held a tombstone if the task reaches it long after it was written. The task learns how far it is behind
//! from marks, which are the partition's end at known times. Until the comparison, its offsets have the metadata field `unverified=1`.

use std::ops::RangeInclusive;

use milena_client::{CommittedOffset, ConsumerRecord, TopicPartition};

use super::tombstones::has_inherited_rows;
use super::{Instance, usage, wall_clock};
use crate::Result;
use crate::store::{Backend, Read};
use crate::topology::TableInput;

const UNVERIFIED: &str = "unverified";
const MIN_MARK_INTERVAL_MS: i64 = 100;
/// With a tiny `delete.retention.ms`, every transaction marker is a suspicious gap.
const MIN_COMPARISON_INTERVAL_MS: i64 = 60_000;

/// For one partition of a table's input.
pub(super) struct Backlog {
    pub(super) table: TableInput,
    pub(super) partition: TopicPartition,
    pub(super) has_inherited_rows: bool,
    safe_lag: i64,
    /// The offset after the fetched records.
    fetched: Option<i64>,
    /// The task has read all tombstones of its rows that were written before this time.
    current_at: i64,
    mark: Option<Mark>,
    /// When it last requested a mark.
    marked_at: i64,
    /// The offsets after the first and the last suspicious gap.
    gaps: Option<RangeInclusive<i64>>,
    started_at: i64,
    compared_at: Option<i64>,
}

#[derive(Clone, Copy)]
struct Mark {
    time: i64,
    end: i64,
}

impl Backlog {
    /// `None` unless compaction can remove the tombstones of `table`. `backend` is its restored store.
    pub(super) fn of(
        instance: &Instance,
        table: &TableInput,
        partition: &TopicPartition,
        backend: &Backend,
        committed: Option<&CommittedOffset>,
    ) -> Result<Option<Self>> {
        let is_checked = !instance.environment.config.abandons(partition.topic());
        let Some(&safe_lag) = instance.topics.safe_lags.get(&table.topic).filter(|_| is_checked) else { return Ok(None) };
        let now = wall_clock();
        Ok(Some(Self {
            table: table.clone(),
            partition: partition.clone(),
            has_inherited_rows: has_inherited_rows(backend, committed)?,
            safe_lag,
            fetched: committed.map(|at| at.offset),
            current_at: if backend.scan(&[], None, 1)?.is_empty() { now } else { backend.checkpoint().max_timestamp },
            mark: None,
            marked_at: 0,
            gaps: committed.filter(|at| usage::field(&at.metadata, UNVERIFIED).is_some()).map(|at| at.offset..=at.offset),
            started_at: now,
            compared_at: None,
        }))
    }

    /// Takes fetched records.
    pub(super) fn note(&mut self, run: &[ConsumerRecord]) {
        for record in run {
            self.reach(record.offset());
            self.fetched = Some(record.offset() + 1);
        }
    }

    /// Notes that the partition has no further record before `offset`.
    pub(super) fn reach(&mut self, offset: i64) {
        let Some(start) = self.fetched.replace(offset).filter(|fetched| *fetched < offset) else { return };
        let written_after = self.mark.filter(|mark| mark.end <= start).map_or(self.current_at, |mark| mark.time);
        if wall_clock() - written_after >= self.safe_lag {
            self.gaps = Some(self.gaps.as_ref().map_or(offset, |gaps| *gaps.start())..=offset);
        }
    }

    /// Whether to [`mark`](Self::mark) the partition's end. `processed` is the offset of the first unprocessed record.
    pub(super) fn needs_mark(&self, processed: i64, now: i64) -> bool {
        now - self.marked_at >= (self.safe_lag / 4).max(MIN_MARK_INTERVAL_MS) && self.mark.is_none_or(|mark| mark.end <= processed)
    }

    /// Notes the `end` that the partition had at `time`, unless the request has failed.
    pub(super) fn mark(&mut self, time: i64, end: Option<i64>) {
        self.marked_at = time;
        if let Some(reached) = end.and_then(|end| self.mark.replace(Mark { time, end })) {
            self.current_at = reached.time;
        }
    }

    /// A comparison waits for the mark, so that it covers many gaps, but not for longer than the safe lag.
    pub(super) fn needs_comparison(&self, processed: i64, now: i64) -> bool {
        let has_passed_gap = self.gaps.as_ref().is_some_and(|gaps| *gaps.start() <= processed);
        let is_overdue = now - self.compared_at.unwrap_or(self.started_at) >= self.safe_lag;
        let has_rested = self.compared_at.is_none_or(|time| now - time >= MIN_COMPARISON_INTERVAL_MS);
        has_passed_gap && has_rested && (is_overdue || self.mark.is_some_and(|mark| mark.end <= processed))
    }

    pub(super) fn on_compared(&mut self, processed: i64) {
        self.compared_at = Some(wall_clock());
        self.gaps = self.gaps.take().map(|gaps| *gaps.end()).filter(|last| *last > processed).map(|last| last..=last);
    }

    /// The field for the next commit.
    pub(super) fn field(&self) -> String {
        if self.gaps.is_some() { format!(";{UNVERIFIED}=1") } else { String::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StreamsBuilder;

    const HOUR: i64 = 3_600_000;

    /// It has fetched 10 records, and has a mark at offset 20 that is this many hours old.
    fn backlog(mark_age: i64) -> Backlog {
        let builder = StreamsBuilder::new();
        builder.table::<String, String>("rows", "rows");
        let now = wall_clock();
        Backlog {
            table: builder.build().unwrap().graph.table_inputs[0].clone(),
            partition: TopicPartition::new("rows", 0),
            has_inherited_rows: false,
            safe_lag: 12 * HOUR,
            fetched: Some(10),
            current_at: now - (mark_age + 3) * HOUR,
            mark: Some(Mark { time: now - mark_age * HOUR, end: 20 }),
            marked_at: now - mark_age * HOUR,
            gaps: None,
            started_at: now,
            compared_at: None,
        }
    }

    #[test]
    fn a_task_that_keeps_up_ignores_gaps() {
        let mut backlog = backlog(3);
        backlog.reach(20);
        backlog.reach(30);
        assert!(!backlog.needs_comparison(30, wall_clock()) && backlog.field().is_empty());
    }

    #[test]
    fn one_comparison_at_the_mark_covers_the_gaps_of_an_old_backlog() {
        let mut backlog = backlog(10);
        backlog.reach(15);
        assert!(!backlog.needs_comparison(15, wall_clock()) && !backlog.field().is_empty());
        backlog.reach(20);
        assert!(backlog.needs_comparison(20, wall_clock()));
        backlog.on_compared(20);
        backlog.reach(30);
        assert_eq!(backlog.field(), "");
    }
}

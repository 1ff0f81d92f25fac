//! Decides the status of a copy from measurements. It reads no clock and does no I/O.
//!
//! A table is current as of a time when capture has committed all its changes from before that time, and the sink has applied its topic up
//! to the end that it had afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_connect_api::support::{Checkpoint, Marks, OutdatedTable};
use milena_support::ByInsert;

use super::status::{Problem, Side, State, Status, TableStatus};
use crate::Error;
use crate::runtime::troubles::Trouble;

/// A copy counts as up to date while it lags by less than this and the sink's commit interval.
const MAX_LAG: Duration = Duration::from_secs(30);

/// The fields were read in this order.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) checkpoint: Option<Checkpoint>,
    pub(super) source_outdated: Vec<OutdatedTable>,
    pub(super) read: u64,
    /// The end offsets by topic, and those that the sink has applied.
    pub(super) ends: BTreeMap<String, i64>,
    pub(super) applied: BTreeMap<String, i64>,
    pub(super) target_outdated: Vec<OutdatedTable>,
    pub(super) troubles: Vec<(Side, Trouble)>,
    /// The topics whose tables seem to have lost records.
    pub(super) lost: Vec<String>,
    pub(super) failure: Option<Error>,
    pub(super) now_ms: i64,
}

pub(super) struct Tracker {
    max_lag_ms: i64,
    /// By name. `None` before the first checkpoint.
    tables: Option<BTreeMap<String, Track>>,
    /// When each table was last seen to need a repair.
    outdated_at_ms: BTreeMap<String, i64>,
    as_of_ms: Option<i64>,
}

#[derive(Default)]
struct Track {
    topic: String,
    marks: Marks<i64>,
    as_of_ms: Option<i64>,
}

impl Tracker {
    pub(super) fn new(commit_interval: Duration) -> Self {
        let max_lag_ms = (MAX_LAG + commit_interval).as_millis().try_into().unwrap_or(i64::MAX);
        Self { max_lag_ms, tables: None, outdated_at_ms: BTreeMap::new(), as_of_ms: None }
    }

    pub(super) fn observe(&mut self, sample: Sample) -> Status {
        if let Some(checkpoint) = &sample.checkpoint {
            self.follow(checkpoint, &sample);
        }
        self.outdated_at_ms.extend(sample.source_outdated.iter().map(|outdated| (outdated.table.clone(), sample.now_ms)));
        // A table that the source no longer has is in no later checkpoint.
        let checked_ms = sample.checkpoint.as_ref().map(|checkpoint| checkpoint.time_ms);
        let current_at = |name: &String| self.tables.as_ref()?.get(name).map_or(checked_ms, |track| track.as_of_ms);
        self.outdated_at_ms.retain(|name, outdated_ms| current_at(name) <= Some(*outdated_ms));

        let describe =
            |(name, track): (&String, &Track)| TableStatus { name: name.clone(), topic: track.topic.clone(), as_of_ms: track.as_of_ms };
        let tables = Vec::from_iter(self.tables.iter().flatten().map(describe));
        let unapplied = |table: &TableStatus| Some(sample.ends.get(&table.topic)? - sample.applied.get(&table.topic)?);
        let backlog = tables.iter().filter_map(unapplied).filter_map(|count| u64::try_from(count).ok()).sum();
        let read = sample.read;
        let now_ms = sample.now_ms;
        let problems = self.problems(sample);
        let state = self.state(&tables, !problems.is_empty(), now_ms);
        assert!(state != State::UpToDate || self.as_of_ms.is_some() && tables.iter().all(|table| table.as_of_ms.is_some()));
        Status { state, as_of_ms: self.as_of_ms, tables, problems, read, backlog }
    }

    fn follow(&mut self, checkpoint: &Checkpoint, sample: &Sample) {
        let tables = self.tables.get_or_insert_default();
        let names = BTreeSet::by_insert(checkpoint.tables.iter().map(|table| &table.name));
        tables.retain(|name, _| names.contains(name));
        // The sink passes the records of a table that it has found to be lost.
        let is_trusted = sample.failure.is_none() && sample.target_outdated.is_empty();
        for table in &checkpoint.tables {
            assert!(table.current_at_ms <= Some(checkpoint.time_ms), "{} is ahead of its checkpoint", table.name);
            let track = tables.entry(table.name.clone()).or_default();
            track.topic.clone_from(&table.topic);
            if let Some((time_ms, end)) = table.current_at_ms.zip(sample.ends.get(&table.topic)) {
                track.marks.add(time_ms, *end);
            }
            if let Some(applied) = sample.applied.get(&table.topic).filter(|_| is_trusted && !sample.lost.contains(&table.topic)) {
                track.as_of_ms = track.as_of_ms.max(track.marks.take_reached(|end| end <= applied));
            }
        }
        // A table that has appeared since did not exist at the earlier time, so that time stays true.
        let oldest_ms = tables.values().map(|track| track.as_of_ms).min().unwrap_or(Some(checkpoint.time_ms));
        self.as_of_ms = self.as_of_ms.max(oldest_ms);
    }

    fn problems(&self, sample: Sample) -> Vec<Problem> {
        let stuck = sample.source_outdated.into_iter().filter(|table| !table.is_being_repaired());
        let mut problems = Vec::from_iter(stuck.map(|table| Problem::Table(Side::Source, table)));
        problems.extend(sample.target_outdated.into_iter().map(|table| Problem::Table(Side::Target, table)));
        // An idle task keeps its last failure for minutes, although a later time proves that it works.
        let is_open = |trouble: &Trouble| trouble.partition.is_some() || self.as_of_ms <= Some(trouble.time_ms);
        problems.extend(sample.troubles.into_iter().filter(|(_, trouble)| is_open(trouble)).map(|(side, it)| Problem::Task(side, it)));
        problems.extend(sample.failure.map(Problem::Unmeasured));
        problems
    }

    fn state(&self, tables: &[TableStatus], has_problems: bool, now_ms: i64) -> State {
        let recent_ms = Some(now_ms.saturating_sub(self.max_lag_ms));
        let behind = Vec::from_iter(tables.iter().filter(|table| table.as_of_ms < recent_ms).map(|table| table.name.clone()));
        if has_problems {
            State::Stuck
        } else if !self.outdated_at_ms.is_empty() {
            State::Copying(self.outdated_at_ms.keys().cloned().collect())
        } else if self.tables.is_none() {
            State::Starting
        } else if !behind.is_empty() || self.as_of_ms < recent_ms {
            State::Behind(behind)
        } else {
            State::UpToDate
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_connect_api::support::{CapturedTable, Outlook, Violation};

    use super::*;
    use crate::TopicPartition;
    use crate::copy::Ending;

    /// `a` is idle. `b` is current in its topic at `current_at`, which then has `end` records.
    fn sample(second: i64, current_at: Option<i64>, end: i64, applied: i64) -> Sample {
        let time_ms = second * 1000;
        let table = |name: &str, current_at_ms| CapturedTable { name: name.to_owned(), topic: name.to_owned(), current_at_ms };
        let offsets = |offset| BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), offset)]);
        let tables = vec![table("a", Some(time_ms)), table("b", current_at.map(|second| second * 1000))];
        let checkpoint = Some(Checkpoint { time_ms, tables });
        Sample { checkpoint, ends: offsets(end), applied: offsets(applied), now_ms: time_ms + 500, ..Sample::default() }
    }

    fn outdated(outlook: Outlook) -> Vec<OutdatedTable> {
        vec![OutdatedTable { table: "b".to_owned(), cause: String::new(), outlook }]
    }

    fn current() -> Tracker {
        let mut tracker = Tracker::new(Duration::ZERO);
        assert_eq!(tracker.observe(Sample::default()).state, State::Starting);
        assert_eq!(tracker.observe(sample(1, Some(1), 5, 4)).state, State::Behind(vec!["b".to_owned()]));
        assert_eq!(tracker.observe(sample(2, Some(2), 5, 5)).state, State::UpToDate);
        tracker
    }

    #[test]
    fn the_time_is_that_of_the_last_end_that_the_sink_has_applied() {
        let mut tracker = current();
        let steps = [(3, 5, 5, 3), (4, 7, 5, 3), (5, 9, 6, 3), (6, 11, 9, 5), (7, 11, 11, 7)];
        for (second, end, applied, expected) in steps {
            assert_eq!(tracker.observe(sample(second, Some(second), end, applied)).as_of_ms, Some(expected * 1000));
        }
        assert_eq!(tracker.observe(sample(38, Some(38), 12, 11)).state, State::Behind(vec!["b".to_owned()]));
    }

    #[test]
    fn a_table_is_named_until_its_repair_is_published() {
        let mut tracker = current();
        let copying = State::Copying(vec!["b".to_owned()]);
        assert_eq!(tracker.observe(Sample { source_outdated: outdated(Outlook::Copying), ..sample(3, None, 50, 50) }).state, copying);
        let status = tracker.observe(sample(4, Some(4), 99, 98));
        assert_eq!((status.state, status.as_of_ms), (copying, Some(2000)));
        assert_eq!(tracker.observe(sample(5, Some(5), 99, 99)).state, State::UpToDate);
    }

    #[test]
    fn no_time_counts_while_the_target_is_in_doubt() {
        let doubts: [fn(&mut Sample); 5] = [
            |sample| sample.failure = Some(Error::retriable("no answer")),
            |sample| sample.lost = vec!["b".to_owned()],
            |sample| sample.target_outdated = outdated(Outlook::NeedsRepair),
            |sample| sample.ends.clear(),
            |sample| sample.applied.clear(),
        ];
        for doubt in doubts {
            let mut doubtful = sample(3, Some(3), 5, 5);
            doubt(&mut doubtful);
            assert_eq!(current().observe(doubtful).as_of_ms, Some(2000));
        }
    }

    #[test]
    fn a_run_waits_for_a_lock_in_the_target() {
        let error = Error::data("").with_violation(Violation::Lock);
        let lock = Trouble { error, partition: Some(TopicPartition::new("b", 0)), is_given_up: false, time_ms: 0 };
        let status = current().observe(Sample { troubles: vec![(Side::Target, lock)], ..sample(4, Some(4), 6, 5) });
        assert_eq!(status.state, State::Stuck);
        assert_eq!(status.ending(4000), Ending::Pending);
    }

    #[test]
    fn a_run_is_blocked_once_only_the_tables_with_problems_are_behind() {
        let failed = |second| Sample { source_outdated: outdated(Outlook::Failed(String::new())), ..sample(second, None, 5, 5) };
        let halt = Trouble { error: Error::data(""), partition: Some(TopicPartition::new("b", 0)), is_given_up: false, time_ms: 0 };
        let halted = |second| Sample { troubles: vec![(Side::Target, halt.clone())], ..sample(second, Some(second), 6, 5) };
        for stuck in [&failed as &dyn Fn(i64) -> Sample, &halted] {
            let mut tracker = current();
            assert_eq!(tracker.observe(stuck(3)).ending(4000), Ending::Pending);
            assert_eq!(tracker.observe(stuck(4)).ending(4000), Ending::Blocked { tables: vec!["b".to_owned()], is_outage: false });
            assert_eq!(tracker.observe(sample(5, Some(5), 6, 6)).ending(4000), Ending::Reached);
        }
    }
}

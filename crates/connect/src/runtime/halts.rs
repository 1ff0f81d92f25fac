//! The partitions that a task has stopped because of a failure, while its other partitions go on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_connect_api::support::PartitionState;
use milena_support::ByInsert;
use tokio::time::Instant;

use super::job::Restarts;
use super::troubles::Trouble;
use crate::{Config, Error, ErrorKind, Key, Kind, Result, TopicPartition};

pub(crate) const SKIP_RECORDS: Key =
    Key::optional("errors.skip.records", Kind::List, "The records to skip if they fail or were deleted, each as topic-partition@offset.");

/// A partition that could not be read counts as repaired once a retry has not failed for this long.
const PROBATION: Duration = Duration::from_secs(10);

pub(crate) struct Halts {
    config: Config,
    /// The records in `errors.skip.records`.
    skippable: BTreeSet<(TopicPartition, i64)>,
    stopped: BTreeMap<TopicPartition, Halt>,
}

struct Halt {
    /// The record that has failed. `None` if the partition cannot be read.
    offset: Option<i64>,
    trouble: Trouble,
    restarts: Restarts,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    WaitingUntil(Instant),
    TryingSince(Instant),
    /// `errors.restart.max.attempts` is used up.
    Abandoned,
}

/// Parses `topic-partition`.
pub(crate) fn parse_partition(text: &str) -> Option<TopicPartition> {
    let (topic, index) = text.rsplit_once('-')?;
    Some(TopicPartition::new(topic, index.parse().ok()?))
}

/// Adds how to skip the record at `offset`, if it is at fault.
pub(super) fn with_remedy(partition: &TopicPartition, offset: Option<i64>, error: Error) -> Error {
    match offset.filter(|_| error.kind() == ErrorKind::Data && !error.is_recurring()) {
        Some(offset) => error.with_remedy(format!("to skip the record, add {partition}@{offset} to {}", SKIP_RECORDS.name)),
        None => error,
    }
}

impl Halts {
    pub(crate) fn new(config: &Config) -> Result<Self> {
        let parse = |text: &str| text.split_once('@').and_then(|(name, offset)| parse_partition(name).zip(offset.parse().ok()));
        let skippable: Option<_> =
            config.list(SKIP_RECORDS.name).into_iter().map(parse).collect::<Option<Vec<_>>>().map(ByInsert::by_insert);
        let skippable = skippable.ok_or_else(|| config.invalid(SKIP_RECORDS.name, "records such as orders-0@17, separated by commas"))?;
        Ok(Self { config: config.clone(), skippable, stopped: BTreeMap::new() })
    }

    /// Returns whether the operator has asked to skip this record, which has failed. If so, it is logged.
    pub(crate) fn skips(&self, partition: &TopicPartition, offset: i64, error: &Error) -> bool {
        let skips = error.kind() == ErrorKind::Data && self.skippable.contains(&(partition.clone(), offset));
        if skips {
            tracing::warn!(%partition, offset, cause = self.config.redact(&error.to_string()), "record_skipped");
        }
        skips
    }

    /// The caller pauses the partition. `kind` decides whether the retries count towards `errors.restart.max.attempts`.
    pub(crate) fn halt(&mut self, partition: &TopicPartition, offset: Option<i64>, error: &Error, kind: ErrorKind) {
        let earlier = self.stopped.remove(partition).filter(|halt| halt.offset == offset);
        let mut restarts = earlier.map_or_else(|| Restarts::new(&self.config), |halt| halt.restarts);
        let delay = restarts.after(kind, Duration::ZERO).map(|delay| delay.max(error.rest()));
        let error = with_remedy(partition, offset, error.clone()).redacted(&self.config);
        let trouble = Trouble { partition: Some(partition.clone()), is_given_up: delay.is_none(), ..Trouble::new(error) };
        tracing::error!(%partition, offset, cause = cause(&trouble), retry_in = ?delay, "partition_stopped");
        let phase = delay.map_or(Phase::Abandoned, |delay| Phase::WaitingUntil(Instant::now() + delay));
        self.stopped.insert(partition.clone(), Halt { offset, trouble, restarts, phase });
    }

    /// The partitions to resume for another try.
    pub(crate) fn take_due(&mut self) -> Vec<TopicPartition> {
        let (now, mut due) = (Instant::now(), Vec::new());
        self.stopped.retain(|partition, halt| match halt.phase {
            Phase::WaitingUntil(at) if at <= now => {
                halt.phase = Phase::TryingSince(now);
                due.push(partition.clone());
                true
            }
            Phase::TryingSince(since) => halt.offset.is_some() || now < since + PROBATION,
            Phase::WaitingUntil(_) | Phase::Abandoned => true,
        });
        due
    }

    /// The offset from which the partition's records must not be delivered now.
    pub(crate) fn barrier(&self, partition: &TopicPartition) -> Option<i64> {
        let halt = self.stopped.get(partition).filter(|halt| !matches!(halt.phase, Phase::TryingSince(_)))?;
        Some(halt.offset.unwrap_or(0))
    }

    /// Reports that the records up to `offset` are done.
    pub(crate) fn on_progress(&mut self, partition: &TopicPartition, offset: i64) {
        let is_repaired = |halt: &Halt| matches!(halt.phase, Phase::TryingSince(_)) && halt.offset.is_none_or(|failed| failed <= offset);
        if self.stopped.get(partition).is_some_and(is_repaired) {
            tracing::info!(%partition, "partition_resumed");
            self.forget(partition);
        }
    }

    pub(crate) fn forget(&mut self, partition: &TopicPartition) {
        self.stopped.remove(partition);
    }

    pub(super) fn troubles(&self) -> Vec<Trouble> {
        self.stopped.values().map(|halt| halt.trouble.clone()).collect()
    }

    pub(crate) fn state(&self, partition: &TopicPartition) -> PartitionState {
        let stopped = self.stopped.get(partition).map(|halt| cause(&halt.trouble));
        PartitionState { topic: partition.topic().to_owned(), partition: Some(partition.partition()), lag: None, stopped }
    }
}

fn cause(Trouble { error, is_given_up, .. }: &Trouble) -> String {
    if *is_given_up { format!("{error}; {}; restart the task manually", super::GIVEN_UP) } else { error.to_string() }
}

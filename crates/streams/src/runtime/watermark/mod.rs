//! Watermarks: they let a task take the records of a repartition topic in event-time order, although several tasks write them.
//!
//! A writer stamps each record with its order (`task::order`), and publishes its times in the metadata of its input offsets (`progress`).
//! Each instance reads the group's offsets and then the ends of the partitions (`observer`), and derives what each writer may still send
//! (`tracker`). A reader holds a record until no writer can send an earlier one (`sorter`).
//!
//! Not here: control records. A writer that crashes could not revoke its "idle".
//!
//! Invariants
//! - M1: a record is overtaken only by one whose input was written before its own, and only if its own input was idle or out of order,
//!   or after the maximum wait. A task that is unassigned, restoring or slow has unprocessed input, and so holds the watermark back.
//! - M2: what a writer has published applies to a reader only once it has read up to an end offset that was listed afterwards.
//! - M3: a held record stays in its topic. The reader commits the first unprocessed offset, and which later ones it has processed.
//!
//! Reading order: this file, `progress`, `tracker`, `sorter`, `observer`.

mod observer;
mod progress;
mod sorter;
mod tracker;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};

pub(super) use self::observer::observe;
pub(super) use self::progress::Progress;
pub(super) use self::sorter::{First, Held, MAX_WRITERS, Sorter};
pub(super) use self::tracker::{Complete, Snapshot, Writers};
use crate::config::SimulatedClock;
use crate::task::Environment;

/// Milliseconds since the instance started.
pub(super) type Moment = i64;

/// A task that has a record, and waits until an upstream task cannot send an earlier one. From
/// [`Streams::watermark_waits`](crate::Streams::watermark_waits).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatermarkWait {
    /// The waiting task, as `<sub-topology>_<partition>`.
    pub task: String,
    /// The repartition topic between the two tasks.
    pub topic: String,
    /// The task that holds the watermark back. It may run on another instance, or on none.
    pub upstream_task: String,
    /// How long the task has held its oldest record.
    pub waited: Duration,
}

/// What the threads of an instance share.
pub(super) struct Watermarks {
    /// Whether the topology has a tracked topic, and the settings let tasks wait.
    pub(super) is_enabled: bool,
    pub(super) snapshots: watch::Sender<Arc<Snapshot>>,
    /// Notified while a task waits.
    pub(super) demand: Notify,
    /// By thread.
    pub(super) waits: Mutex<BTreeMap<usize, Vec<WatermarkWait>>>,
    started: Instant,
    simulated_clock: Option<Arc<SimulatedClock>>,
}

/// Values that apply once a reader has reached their offset (M2).
struct Pending<T>(VecDeque<(i64, T)>);

/// For the unprocessed records of a partition, a moment at which each had been written.
#[derive(Default)]
pub(super) struct Ages(VecDeque<(i64, Moment)>);

impl Watermarks {
    pub(super) fn new(environment: &Environment) -> Self {
        Self {
            is_enabled: environment.config.has_watermarks && environment.graph.tracked_topics().next().is_some(),
            snapshots: watch::Sender::default(),
            demand: Notify::new(),
            waits: Mutex::default(),
            started: Instant::now(),
            simulated_clock: environment.config.simulated_clock.clone(),
        }
    }

    /// It is rounded down.
    pub(super) fn now(&self) -> Moment {
        self.simulated_clock.as_ref().map_or_else(|| crate::window::millis(self.started.elapsed()), |clock| clock.now())
    }
}

impl<T> Pending<T> {
    /// When it is full, each value replaces the latest one, so the older ones still come to apply.
    const CAPACITY: usize = 32;

    fn push(&mut self, offset: i64, value: T) {
        if self.0.len() == Self::CAPACITY || self.0.back().is_some_and(|(last, _)| *last >= offset) {
            self.0.pop_back();
        }
        self.0.push_back((offset, value));
    }

    /// Takes the latest value that `applies`, and drops the earlier ones.
    fn take(&mut self, applies: impl Fn(i64, &T) -> bool) -> Option<(i64, T)> {
        let index = self.0.iter().rposition(|(offset, value)| applies(*offset, value))?;
        self.0.drain(..=index).next_back()
    }
}

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl Ages {
    const CAPACITY: usize = 4096;

    /// Notes that the records before `end` had been written in the millisecond `now`.
    pub(super) fn note(&mut self, end: i64, now: Moment) {
        if self.0.back().is_some_and(|(last, _)| *last >= end) {
            return;
        }
        if self.0.len() == Self::CAPACITY {
            self.0.pop_back();
        }
        self.0.push_back((end, now + 1));
    }

    pub(super) fn written_by(&self, offset: i64) -> Moment {
        let index = self.0.partition_point(|(end, _)| *end <= offset);
        self.0.get(index).map_or(Moment::MAX, |(_, moment)| *moment)
    }

    pub(super) fn forget_before(&mut self, offset: i64) {
        while self.0.pop_front_if(|(end, _)| *end <= offset).is_some() {}
    }
}

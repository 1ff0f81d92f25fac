//! What the reader of a capture task shares with the worker: the state of its tables' copies, its checkpoints and its metrics.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use milena_connect_api::support::{Checkpoint, OutdatedTable, SourceMetrics, SourceSample};
use milena_support::lock;
use tokio::time::Instant;

use super::checkpoints::Checkpoints;
use super::copies::Copies;
use super::metrics::Metrics;

pub(super) struct TaskState {
    metrics: Arc<Metrics>,
    copies: Mutex<Copies>,
    /// The origin of `Copies::now`.
    started: OnceLock<Instant>,
    checkpoints: Mutex<Checkpoints>,
}

impl TaskState {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, copies: Mutex::default(), started: OnceLock::new(), checkpoints: Mutex::default() }
    }

    /// `Copies` reads no clock, so this also sets its time.
    pub(super) fn copies(&self) -> MutexGuard<'_, Copies> {
        let mut copies = lock(&self.copies);
        copies.now = self.started.get_or_init(Instant::now).elapsed();
        copies
    }

    pub(super) fn checkpoints(&self) -> MutexGuard<'_, Checkpoints> {
        lock(&self.checkpoints)
    }
}

impl SourceMetrics for TaskState {
    fn outdated_tables(&self) -> Vec<OutdatedTable> {
        self.copies().status()
    }

    fn checkpoint(&self) -> Option<Checkpoint> {
        self.checkpoints().latest()
    }

    fn samples(&self) -> Vec<SourceSample> {
        let mut samples = self.metrics.samples();
        let value = self.outdated_tables().len() as u64;
        samples.push(SourceSample { name: "capture_tables_outdated", help: "Tables that the task's status names as out of date.", value });
        let help = "With faithful.copy, the tables that have a copy. It is absent while capture checks them.";
        samples.extend(self.copies().count().map(|count| SourceSample { name: "capture_tables", help, value: count as u64 }));
        samples
    }
}

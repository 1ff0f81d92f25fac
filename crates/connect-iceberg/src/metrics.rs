//! The metrics of a task and of each of its tables. They last across its automatic restarts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use milena_connect_api::support::{SourceMetrics, SourceSample, wall_clock_ms};
use milena_support::lock;

use crate::catalog::TableName;

/// By connector and task. The worker holds a task's metrics until it is moved, reconfigured or restarted manually.
#[derive(Default)]
pub(crate) struct Registry(Mutex<BTreeMap<(String, u32), Weak<Metrics>>>);

#[derive(Default)]
pub(crate) struct Metrics {
    tables: Mutex<BTreeMap<TableName, Arc<TableMetrics>>>,
    is_failing: AtomicBool,
}

pub(crate) struct TableMetrics {
    /// The earliest timestamp of the uncommitted records, or `i64::MAX`.
    oldest_ms: AtomicI64,
    commits: AtomicU64,
    pub(crate) maintenance_runs: AtomicU64,
    pub(crate) maintenance_failures: AtomicU64,
}

impl Registry {
    pub(crate) fn of(&self, connector: &str, task: u32) -> Arc<Metrics> {
        let mut tasks = lock(&self.0);
        tasks.retain(|_, metrics| metrics.strong_count() > 0);
        let entry = tasks.entry((connector.to_owned(), task)).or_default();
        let metrics = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&metrics);
        metrics
    }
}

impl Metrics {
    pub(crate) fn set_failing(&self, is_failing: bool) {
        self.is_failing.store(is_failing, Ordering::Relaxed);
    }

    /// Forgets the uncommitted records of an earlier run, in the tables that are not `busy`.
    pub(crate) fn forget_delays(&self, busy: impl Fn(&TableName) -> bool) {
        let tables = lock(&self.tables);
        tables.iter().filter(|(name, _)| !busy(name)).for_each(|(_, table)| table.oldest_ms.store(i64::MAX, Ordering::Relaxed));
    }

    pub(crate) fn of(&self, name: &TableName) -> Arc<TableMetrics> {
        let new = || {
            let (commits, maintenance_runs, maintenance_failures) = Default::default();
            Arc::new(TableMetrics { oldest_ms: AtomicI64::new(i64::MAX), commits, maintenance_runs, maintenance_failures })
        };
        lock(&self.tables).entry(name.clone()).or_insert_with(new).clone()
    }

    pub(crate) fn retain(&self, keep: impl Fn(&TableName) -> bool) {
        lock(&self.tables).retain(|name, _| keep(name));
    }
}

impl TableMetrics {
    pub(crate) fn on_record(&self, timestamp: Option<i64>) {
        self.oldest_ms.fetch_min(timestamp.unwrap_or_else(wall_clock_ms), Ordering::Relaxed);
    }

    pub(crate) fn on_commit(&self) {
        self.oldest_ms.store(i64::MAX, Ordering::Relaxed);
        self.commits.fetch_add(1, Ordering::Relaxed);
    }

    fn samples(&self) -> [SourceSample; 4] {
        let delay_ms = wall_clock_ms().saturating_sub(self.oldest_ms.load(Ordering::Relaxed)).max(0);
        let counter = |name, help, counter: &AtomicU64| SourceSample { name, help, value: counter.load(Ordering::Relaxed) };
        [
            SourceSample {
                name: "table_delay_seconds",
                help: "The age of the oldest record that the task has taken for a table and not committed; 0 without one.",
                value: delay_ms.unsigned_abs().div_ceil(1000),
            },
            counter("table_commits_total", "Commits of records to a table.", &self.commits),
            counter("table_maintenance_runs_total", "Completed runs of a table's maintenance.", &self.maintenance_runs),
            counter("table_maintenance_failures_total", "Runs of a table's maintenance that failed.", &self.maintenance_failures),
        ]
    }
}

impl SourceMetrics for Metrics {
    fn samples(&self) -> Vec<SourceSample> {
        let help = "1 from a failure of the task until it commits records again, or has had none for a minute.";
        vec![SourceSample { name: "table_writes_failing", help, value: self.is_failing.load(Ordering::Relaxed).into() }]
    }

    fn table_samples(&self) -> Vec<(String, SourceSample)> {
        let tables = lock(&self.tables);
        tables.iter().flat_map(|(name, metrics)| metrics.samples().map(|sample| (name.to_string(), sample))).collect()
    }
}

//! The metrics of a capture task.

use std::sync::atomic::{AtomicU64, Ordering};

use milena_connect_api::support::SourceSample;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) lag_millis: Metric,
    /// Set by the database's reader.
    pub(crate) lag_bytes: Metric,
    pub(crate) stalled: Metric,
    pub(crate) retained_bytes: Metric,
    pub(crate) snapshot_running: Metric,
    pub(crate) snapshot_tables_remaining: Metric,
    pub(crate) snapshot_rows: Metric,
    pub(crate) incremental_tables_remaining: Metric,
    pub(crate) signals_failed: Metric,
    pub(crate) changes_skipped: Metric,
    pub(crate) values_dropped: Metric,
}

#[derive(Debug, Default)]
pub(crate) struct Metric(AtomicU64);

impl Metrics {
    pub(super) fn samples(&self) -> Vec<SourceSample> {
        let rows = [
            (
                "capture_lag_milliseconds",
                "The age of the last change when it was read, or the length of a stall; 0 once the log is idle.",
                &self.lag_millis,
            ),
            ("capture_stalled", "1 while the database's log is ahead and the server sends none of it.", &self.stalled),
            ("capture_log_lag_bytes", "Bytes of the database's log after the committed offset.", &self.lag_bytes),
            ("capture_slot_retained_bytes", "Bytes of write-ahead log that the replication slot keeps.", &self.retained_bytes),
            ("capture_snapshot_running", "1 until the initial snapshot is complete.", &self.snapshot_running),
            ("capture_snapshot_tables_remaining", "Tables that the initial snapshot has yet to finish.", &self.snapshot_tables_remaining),
            ("capture_snapshot_rows_total", "Rows that initial and incremental snapshots have sent.", &self.snapshot_rows),
            ("capture_incremental_tables_remaining", "Tables that signals have asked to copy.", &self.incremental_tables_remaining),
            ("capture_signals_failed_total", "Rejected signals, and tables whose incremental snapshot failed.", &self.signals_failed),
            ("capture_changes_skipped_total", "Unreadable changes and rows that were skipped.", &self.changes_skipped),
            ("capture_values_dropped_total", "Values that could not be converted and became null.", &self.values_dropped),
        ];
        Vec::from(rows.map(|(name, help, metric)| SourceSample { name, help, value: metric.get() }))
    }
}

impl Metric {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

//! A thread's part in watermarks: it passes snapshots to its tasks, reports their waits, and publishes their progress between commits.

use std::time::Duration;

use milena_support::{ByInsert, lock};
use tokio::time::Instant;

use super::Worker;
use crate::Result;
use crate::runtime::active::{ActiveTask, Offsets};

/// Without transactions, the longest time for which progress stays unpublished.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(200);
/// A longer wait for a watermark is logged, and again at this interval.
const LONG_WAIT: Duration = Duration::from_secs(30);

impl Worker {
    /// Tells the tasks how far the consumer has read, and what the observer has seen.
    pub(super) fn observe(&mut self) {
        if !self.instance.watermarks.is_enabled {
            return;
        }
        let positions = self.consumer.positions();
        let snapshot = self.snapshots.borrow_and_update().clone();
        let is_new = std::mem::replace(&mut self.observed_at, snapshot.listed_at) != snapshot.listed_at;
        for active in self.running.values_mut() {
            active.reach(&positions);
            if is_new {
                active.observe(&snapshot);
            }
        }
    }

    /// Requests a rebalance once the observer has seen a new partition, because the watermark waits for its task.
    pub(super) fn adopt_new_partitions(&mut self) -> Result<()> {
        let count = self.snapshots.borrow().ends.len();
        if count > self.observed_partitions {
            self.observed_partitions = count;
            let known = &self.instance.topics.counts;
            if self.snapshots.borrow().ends.keys().any(|(topic, partition)| *partition >= known[*topic]) {
                self.consumer.request_rebalance()?;
            }
        }
        Ok(())
    }

    /// Publishes the progress since the last commit, so that the tasks downstream need not wait for the next one.
    pub(super) async fn announce(&mut self) -> Result<()> {
        if !self.instance.watermarks.is_enabled || self.instance.environment.config.exactly_once || Instant::now() < self.announce_at {
            return Ok(());
        }
        let offsets = Offsets::by_insert(self.running.values_mut().flat_map(ActiveTask::announcements));
        if !offsets.is_empty() {
            self.send().await?;
            self.writer.flush().await?;
            // A rebalance refuses it. The next commit finds any failure that lasts.
            if let Err(error) = self.consumer.commit_offsets(offsets).await {
                tracing::debug!(%error, "progress_not_published");
                self.running.values_mut().for_each(ActiveTask::forget_announcements);
            }
        }
        self.defer_announcement();
        Ok(())
    }

    pub(super) fn defer_announcement(&mut self) {
        self.announce_at = Instant::now() + ANNOUNCE_INTERVAL;
    }

    pub(super) fn report_waits(&mut self) {
        let watermarks = &self.instance.watermarks;
        if !watermarks.is_enabled {
            return;
        }
        let waits = Vec::from_iter(self.running.values().filter_map(|active| active.wait(watermarks.now())));
        self.instance.environment.counters.waiting_tasks.set_share(&mut self.gauges.waiting_tasks, waits.len() as u64);
        if let Some(longest) = waits.iter().max_by_key(|wait| wait.waited) {
            watermarks.demand.notify_one();
            if longest.waited >= LONG_WAIT && self.wait_logged_at.is_none_or(|time| time.elapsed() >= LONG_WAIT) {
                self.wait_logged_at = Some(Instant::now());
                let (task, upstream_task, topic) = (&longest.task, &longest.upstream_task, &longest.topic);
                tracing::warn!(task, upstream_task, topic, seconds = longest.waited.as_secs(), "watermark_held_back");
            }
        }
        lock(&watermarks.waits).insert(self.index, waits);
    }
}

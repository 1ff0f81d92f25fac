//! A thread's commit: it flushes all running tasks, and then commits their output with their input offsets.

use std::collections::{BTreeMap, VecDeque};

use milena_client::{CommittedOffset, TopicPartition};
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::{MAX_TRANSACTION_BYTES, POLL_INTERVAL, TIME_SLICE, Worker};
use crate::Result;
use crate::runtime::active::ActiveTask;
use crate::runtime::worker::recovery::Failures;
use crate::runtime::{topics, usage};
use crate::task::{Flush, Outbox, Outgoing, Progress};

impl Worker {
    pub(super) fn is_commit_due(&self) -> bool {
        Instant::now() >= self.commit_at || self.cache_bytes() > self.cache_limit() || self.outbox.borrow().bytes > MAX_TRANSACTION_BYTES
    }

    pub(super) async fn commit(&mut self) -> Result<()> {
        self.verify_sources().await?;
        self.flush().await?;
        let Outbox { records, changelog, .. } = self.outbox.take();
        self.writer.send(records).await?;
        self.send_changelogs(changelog).await?;
        let has_writes = self.running.values().any(|active| active.task.stores().any(|(_, store)| store.borrow().is_dirty()));
        if let Some(offsets) = self.offsets_to_commit(has_writes || self.writer.is_open()).await? {
            let ends = self.writer.commit(&self.consumer, offsets.clone()).await?;
            for (id, active) in &mut self.running {
                active.task.commit(&|topic| ends.get(&(topic, id.partition)).copied())?;
                active.on_committed(&offsets);
            }
            self.instance.note_offsets(offsets.keys());
            self.instance.environment.counters.commits.add(1);
            self.failures = Failures::default();
        }
        // Committed entries serve reads as long as they leave half of the cache for new writes.
        if self.cache_bytes() > self.cache_limit() / 2 {
            self.running.values().flat_map(|active| active.task.stores()).for_each(|(_, store)| store.borrow_mut().evict());
        }
        self.commit_at = Instant::now() + self.instance.environment.config.interval();
        self.defer_announcement();
        Ok(())
    }

    /// Upholds W9. The description is later than every processed record, so it shows the partitions that their producers knew.
    async fn verify_sources(&mut self) -> Result<()> {
        let parts = &self.instance.environment.graph.subtopologies;
        let sources = Vec::from_iter(self.unverified.iter().flat_map(|part| &parts[*part].sources).map(|(topic, _)| *topic));
        if !sources.is_empty() {
            topics::verify(&self.instance, &self.admin, &sources).await?;
        }
        self.unverified.clear();
        Ok(())
    }

    /// Upholds W6 and W7. A transaction stores all records or none, so it needs no order.
    async fn send_changelogs(&mut self, mut records: Vec<Outgoing>) -> Result<()> {
        if self.instance.environment.config.exactly_once {
            return self.writer.send(records).await;
        }
        // A store's changelog gets its ID after those of the stores upstream. The sort is stable.
        records.sort_by_key(|record| record.topic);
        while let Some(last) = records.last().map(|record| record.topic) {
            if self.writer.is_open() {
                self.writer.flush().await?;
            }
            self.writer.send(records.split_off(records.partition_point(|record| record.topic < last))).await?;
        }
        Ok(())
    }

    /// Flushes the tasks in turns, so that their async calls overlap. It keeps polling, so it may take any time.
    async fn flush(&mut self) -> Result<()> {
        let mut flushes = VecDeque::from_iter(self.running.keys().map(|id| (*id, Flush::default())));
        // How many turns in a row have ended in a wait for async calls.
        let mut waits = 0;
        while let Some((id, mut flush)) = flushes.pop_front() {
            let progress = {
                let _runtime = self.instance.environment.application_runtime.enter();
                self.running[&id].task.flush(&mut flush, std::time::Instant::now() + TIME_SLICE)?
            };
            self.send().await?;
            waits = if progress == Progress::Waiting { waits + 1 } else { 0 };
            if progress != Progress::Done {
                flushes.push_back((id, flush));
            }
            self.keep_polling().await?;
            if waits > 0 && waits == flushes.len() {
                tokio::time::timeout(POLL_INTERVAL, self.wake.notified()).await.ok();
                waits = 0;
            }
        }
        // A task that had no room for its queued input has it now, and no call is left to say so.
        if self.running.values().any(|active| active.task.pipeline.is_some() && active.has_queued_input()) {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// `None` if there is nothing to commit.
    async fn offsets_to_commit(&mut self, has_output: bool) -> Result<Option<BTreeMap<TopicPartition, CommittedOffset>>> {
        let mut positions = self.consumer.positions();
        // A timer can write before any position is known, but W4 needs an offset of its task.
        for (partition, _) in self.running.values().flat_map(ActiveTask::partitions).filter(|(_, committed)| committed.is_none()) {
            if has_output && !positions.contains_key(partition) {
                positions.insert(partition.clone(), CommittedOffset::new(self.consumer.position(partition).await?));
            }
        }
        self.running.values_mut().for_each(|active| active.reach(&positions));
        let has_all_offsets = self.has_all_offsets(&positions).await;
        let complete = |partition: &TopicPartition| match has_all_offsets {
            true => usage::completeness(&self.instance, partition),
            false => String::new(),
        };
        let offsets = Vec::from_iter(self.running.values_mut().flat_map(|active| active.offsets(&complete)));
        let is_needed = has_output || offsets.iter().any(|(_, _, is_new)| *is_new);
        Ok(is_needed.then(|| offsets.into_iter().map(|(partition, offset, _)| (partition, offset)).collect_by_insert()))
    }
}

//! Finds the offsets that a thread's new tasks start at.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_client::admin::OffsetSpec;
use milena_client::{CommittedOffset, SeekTo, TopicPartition};
use tokio::time::Instant;

use super::Worker;
use crate::Result;
use crate::runtime::active::{ActiveTask, Offsets};
use crate::runtime::{changelogs, losses, topics, usage};

/// The least time between two checks of whether the group has offsets in all partitions.
const SURVEY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Starts {
    /// A partition that is missing has no committed offset.
    pub(super) committed: Offsets,
    /// The ends of the partitions whose backlog a run that crashed may have passed through a table's filter.
    pub(super) repeats_until: BTreeMap<TopicPartition, i64>,
}

impl Worker {
    pub(super) async fn starting_offsets(&self, inputs: &[TopicPartition]) -> Result<Starts> {
        if inputs.is_empty() {
            return Ok(Starts::default());
        }
        let environment = &self.instance.environment;
        // Before the lookup, so that an offset which is committed meanwhile does not count as lost.
        let mut lost = self.instance.needed_offsets(inputs);
        let mut committed = self.consumer.committed(inputs).await?;
        lost.retain(|partition| !committed.contains_key(partition));
        if !lost.is_empty() {
            // Offsets are also deleted with their topic, which is then the cause to report.
            topics::verify(&self.instance, &self.admin, &Vec::from_iter(environment.graph.inputs())).await?;
            return Err(losses::lacks_offsets(environment, &lost));
        }
        self.rewind_recreated_topics(&mut committed).await?;
        let repeats_until = self.ends_of_repeats(&committed).await?;
        let new = Vec::from_iter(inputs.iter().filter(|partition| !committed.contains_key(partition)));
        if !new.is_empty() && !environment.config.exactly_once && environment.graph.internal_topics().next().is_some() {
            committed.extend(self.commit_first_offsets(&new).await?);
        }
        self.instance.note_offsets(committed.keys());
        Ok(Starts { committed, repeats_until })
    }

    /// No run has processed a partition without a `committed` offset (W8).
    async fn ends_of_repeats(&self, committed: &Offsets) -> Result<BTreeMap<TopicPartition, i64>> {
        let environment = &self.instance.environment;
        if environment.config.exactly_once || !environment.graph.has_table_filter || committed.is_empty() {
            return Ok(BTreeMap::new());
        }
        let mut ends = changelogs::offsets(&self.admin, &Vec::from_iter(committed.keys().cloned()), OffsetSpec::Latest).await?;
        ends.retain(|partition, end| committed[partition].offset < *end);
        Ok(ends)
    }

    /// Whether the group will have an offset in every partition that tasks read, once this thread has committed its `positions`. Offsets
    /// record that, so that a start can tell lost ones from those that never existed. Without internal topics, no state relies on them.
    pub(super) async fn has_all_offsets(&mut self, positions: &Offsets) -> bool {
        let environment = &self.instance.environment;
        if self.instance.has_all_offsets.load(Ordering::Relaxed) {
            return true;
        }
        if self.running.is_empty() || environment.graph.internal_topics().next().is_none() {
            return false;
        }
        let mut missing = Vec::new();
        for (topic, _) in environment.graph.subtopologies.iter().flat_map(|part| &part.sources) {
            missing.extend((0..self.instance.topics.counts[*topic]).map(|index| TopicPartition::new(&environment.topics[*topic], index)));
        }
        // `losses` must tell the offsets that the coordinator stores in empty partitions from those that a tool has set.
        let counts = |metadata: &str| !environment.config.exactly_once || usage::stream_time(metadata).is_some();
        let own = Vec::from_iter(self.running.values().flat_map(ActiveTask::partitions));
        missing.retain(|partition| !own.iter().any(|(it, committed)| *it == partition && committed.is_some_and(|at| counts(&at.metadata))));
        let is_in_commit = |partition: &TopicPartition| positions.contains_key(partition) && own.iter().any(|(it, _)| *it == partition);
        if !missing.iter().all(is_in_commit) && Instant::now() >= self.survey_at {
            self.survey_at = Instant::now() + SURVEY_INTERVAL;
            // After a failure, the offsets only record less.
            let committed = self.admin.list_group_offsets(&environment.config.application_id).await.unwrap_or_default();
            missing.retain(|partition| !committed.get(partition).is_some_and(|at| counts(&at.metadata)));
        }
        // The commit may fail, so its own offsets count only for it.
        self.instance.has_all_offsets.fetch_or(missing.is_empty(), Ordering::Relaxed);
        missing.iter().all(is_in_commit)
    }

    /// A transaction commits offsets by topic name. If a topic is replaced during the commit, its successor gets the offset, and all
    /// records of the successor are still unprocessed (W9).
    async fn rewind_recreated_topics(&self, committed: &mut Offsets) -> Result<()> {
        let (names, topics) = (&self.instance.environment.topics, &self.instance.topics);
        let is_stale = |name: &str, metadata: &str| {
            let id = self.instance.environment.graph.inputs().find(|input| names[*input] == name).map(|input| &topics.ids[input]);
            usage::recorded(name, metadata).zip(id).is_some_and(|(then, id)| then.is_replaced_by(&topics.cluster, id))
        };
        let stale = Vec::from_iter(committed.iter().filter(|(key, at)| is_stale(key.topic(), &at.metadata)).map(|(key, _)| key.clone()));
        if stale.is_empty() {
            return Ok(());
        }
        let mut topics = Vec::from_iter(stale.iter().map(TopicPartition::topic));
        topics.dedup();
        tracing::warn!(?topics, "offsets_of_deleted_topic_discarded");
        for (partition, start) in changelogs::offsets(&self.admin, &stale, OffsetSpec::Earliest).await? {
            committed.entry(partition).and_modify(|at| *at = CommittedOffset::new(start).with_metadata(&at.metadata));
        }
        Ok(())
    }

    /// Upholds W8. A transaction does so by itself.
    async fn commit_first_offsets(&self, partitions: &[&TopicPartition]) -> Result<Offsets> {
        for partition in partitions.iter().filter(|partition| self.is_repartition(partition)) {
            self.consumer.seek(partition, SeekTo::Beginning)?;
        }
        let mut offsets = Offsets::new();
        for &partition in partitions {
            let metadata = usage::metadata(-1, &usage::of(&self.instance, partition));
            offsets.insert(partition.clone(), CommittedOffset::new(self.consumer.position(partition).await?).with_metadata(metadata));
        }
        self.consumer.commit_offsets(offsets.clone()).await?;
        Ok(offsets)
    }
}

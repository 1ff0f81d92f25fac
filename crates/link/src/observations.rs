//! What this broker's copiers have seen of the source, and the reports that a link's driver makes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use milena_engine::journal::Key;
use milena_engine::metadata::Image;
use milena_engine::metadata::links::LinkedTopic;
use milena_engine::replica::link::LinkMode;
use milena_engine::types::{LeaderEpoch, Timestamp, TopicId};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_support::CollectByInsert;
use milena_support::lock;
use serde::{Deserialize, Serialize};

use super::source::SourceError;

/// By partition. An entry outlives its copier, because promotion reads it after copying has stopped.
#[derive(Debug, Default)]
pub struct Observations(Mutex<BTreeMap<Key, Observation>>);

#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    /// The leader epochs here and in the source at which the source last continued the copy.
    pub(crate) verified: Option<(LeaderEpoch, i32)>,
    pub(crate) caught_up_at: Option<Timestamp>,
    pub(crate) problem: Option<Problem>,
    /// The source has shown another history. The driver stores that, because the two may look alike again later.
    pub(crate) divergence: Option<String>,
    /// The source's start at which the first copy last began again.
    pub(crate) restarted_at: Option<i64>,
}

/// Why a partition is not being copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub message: String,
    pub(crate) is_temporary: bool,
}

impl Problem {
    pub fn temporary(message: impl ToString) -> Self {
        Self { message: message.to_string(), is_temporary: true }
    }

    pub fn lasting(message: impl ToString) -> Self {
        Self { message: message.to_string(), is_temporary: false }
    }
}

impl From<SourceError> for Problem {
    fn from(error: SourceError) -> Self {
        Self { message: error.to_string(), is_temporary: error.is_temporary() }
    }
}

/// The state of a copy on its leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyReport {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) end: i64,
    pub(crate) high_watermark: i64,
    /// Every in-sync replica has reached `end`.
    pub(crate) is_replicated: bool,
    /// The source's leader epoch at which it continued this copy.
    pub(crate) verified_epoch: Option<i32>,
    /// The time since the copy was last caught up, or else the age of its newest record.
    pub(crate) behind_ms: Option<u64>,
    /// `delete.retention.ms`, if the topic is compacted.
    pub(crate) tombstone_ms: Option<u64>,
    pub(crate) problem: Option<Problem>,
    pub(crate) divergence: Option<String>,
    pub(crate) restarted_at: Option<i64>,
    /// The producer ID and first offset of each open transaction. Like the rest, it is set only on request.
    pub(crate) open: Vec<(i64, i64)>,
    pub(crate) max_producer_id: Option<i64>,
    pub(crate) min_producer_id: Option<i64>,
    pub(crate) max_coordinator_epoch: Option<i32>,
    /// The producers that have ended a transaction in the partition, or have one open.
    pub(crate) transactional_producers: Option<Vec<i64>>,
    /// `retention.ms`, if the oldest records are older.
    pub(crate) exceeded_retention_ms: Option<i64>,
}

impl Observations {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Observation>> {
        lock(&self.0)
    }

    /// Logs a lasting problem when it is new.
    pub(crate) fn note_problem(&self, link: &str, partition: &Partition, problem: Problem) {
        let key = Key { topic: partition.topic_id, partition: partition.index };
        let previous = self.lock().entry(key).or_default().problem.replace(problem.clone());
        if !problem.is_temporary && previous.as_ref() != Some(&problem) {
            let (topic, cause) = (&*partition.topic, problem.message);
            tracing::error!(link, topic, partition = partition.index.get(), ?cause, "link_partition_stopped");
        }
    }

    /// For a new copier, whose credentials may have solved them.
    pub(crate) fn forget_problems(&self, topics: &[LinkedTopic]) {
        let ids: BTreeSet<TopicId> = topics.iter().map(|linked| linked.topic.id).collect_by_insert();
        self.lock().iter_mut().filter(|(key, _)| ids.contains(&key.topic)).for_each(|(_, seen)| seen.problem = None);
    }

    pub(crate) fn forget_unlinked(&self, image: &Image) {
        let mut last = None;
        self.lock().retain(|key, _| {
            let is_linked = || image.topic_or_held(key.topic).is_some() && image.link_mode(key.topic) != LinkMode::Unlinked;
            last.insert(last.filter(|(topic, _)| *topic == key.topic).unwrap_or_else(|| (key.topic, is_linked()))).1
        });
    }

    /// Reports on the copies of `link` that this broker leads.
    pub fn report(&self, replicas: &Replicas, link: &str, with_producers: bool) -> Vec<CopyReport> {
        let (hosted, now) = (replicas.partitions.hosted(), replicas.node.now().wall);
        let topics = replicas.node.image().linked_topics(link);
        let led = topics.iter().filter_map(|linked| hosted.by_id(linked.topic.id)).flat_map(|topic| topic.partitions());
        led.filter(|partition| partition.is_leader())
            .filter_map(|partition| self.report_on(replicas, now, partition, with_producers))
            .collect()
    }

    fn report_on(&self, replicas: &Replicas, now: Timestamp, partition: &Partition, with_producers: bool) -> Option<CopyReport> {
        let seen = self.lock().get(&Key { topic: partition.topic_id, partition: partition.index }).cloned().unwrap_or_default();
        let looked = partition.look(|log, view| {
            let since = seen.caught_up_at.or_else(|| log.largest_timestamp().map(|newest| newest.timestamp));
            let producers = || with_producers.then(|| log.producers().iter()).into_iter().flatten();
            CopyReport {
                topic: partition.topic.to_string(),
                partition: partition.index.get(),
                end: log.reserved_end().get(),
                high_watermark: view.high_watermark.get(),
                is_replicated: view.high_watermark == log.reserved_end(),
                verified_epoch: seen.verified.filter(|(own, _)| *own == view.epoch).map(|(_, theirs)| theirs),
                behind_ms: since.map(|since| u64::try_from(now.get().saturating_sub(since.get())).unwrap_or(0)),
                tombstone_ms: log.options().compact.then(|| log.options().delete_retention_ms.unsigned_abs()),
                problem: seen.problem,
                divergence: seen.divergence,
                restarted_at: seen.restarted_at,
                open: producers().filter_map(|(id, producer)| Some((id.get(), producer.transaction?.get()))).collect(),
                max_producer_id: producers().map(|(id, _)| id.get()).max(),
                min_producer_id: producers().map(|(id, _)| id.get()).min(),
                max_coordinator_epoch: producers().map(|(_, producer)| producer.coordinator_epoch).max(),
                transactional_producers: with_producers.then(|| {
                    let transactional = producers().filter(|(_, it)| it.coordinator_epoch >= 0 || it.transaction.is_some());
                    transactional.map(|(id, _)| id.get()).collect()
                }),
                exceeded_retention_ms: None,
            }
        });
        let mut report = looked.ok().filter(|_| !partition.is_being_rewritten())?;
        report.exceeded_retention_ms = with_producers.then(|| partition.exceeded_retention_ms(replicas, now)).flatten();
        // The high watermark of an empty log is its start, which the followers may not have adopted yet.
        report.is_replicated &= partition.followers().iter().all(|follower| !follower.in_sync || follower.end.get() >= report.end);
        Some(report)
    }
}

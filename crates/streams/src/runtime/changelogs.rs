//! Reads changelogs into stores, for restoring and standby tasks and for global tables.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{Consumer, ConsumerConfig, ConsumerRecord, OffsetReset, SeekTo, TopicPartition};
use milena_support::{ByInsert, CollectByInsert};

use super::queue::incoming;
use super::{Instance, tombstones};
use crate::store::{Backend, Checkpoint};
use crate::task::Environment;
use crate::topology::TopicId;
use crate::{Error, ErrorKind, Result};

/// The most records that go into one write to a store.
const BATCH_RECORDS: usize = 10_000;

type Offsets = BTreeMap<TopicPartition, i64>;

/// A store and the partitions that it is restored from: one, or all those of a global table's topic.
pub(super) struct Replica {
    pub(super) backend: Backend,
    pub(super) topic: TopicId,
    pub(super) partitions: Vec<TopicPartition>,
}

pub(super) struct Changelogs {
    consumer: Consumer,
    followed: BTreeMap<TopicPartition, Followed>,
}

struct Followed {
    backend: Backend,
    topic: TopicId,
    /// The partition's first offset when following began.
    log_start: i64,
    /// The next offset when following began.
    start: i64,
    /// The high watermark at that time.
    end: i64,
}

impl Replica {
    /// Why the log, which has these `starts` and `ends`, cannot bring the store up to date.
    async fn why_unusable(&self, admin: &Admin, instance: &Instance, starts: &Offsets, ends: &Offsets) -> Result<Option<&'static str>> {
        let checkpoint = self.backend.checkpoint();
        if self.backend.has_failed() {
            return Ok(Some("it is corrupt"));
        }
        if checkpoint.topic_id != instance.topics.ids[self.topic] {
            return Ok(Some("it belongs to another topic of the same name"));
        }
        let mut is_behind = false;
        for partition in self.partitions.iter().filter(|partition| checkpoint.offsets.contains_key(&partition.partition())) {
            let next = next_record(instance, self.topic, &checkpoint, partition);
            // Deleted windows have either expired or are lost, which `retention` tells apart. Clearing the store helps in neither case.
            let has_gap = next < starts[partition] && !instance.environment.graph.has_windows(self.topic);
            if has_gap || checkpoint.offset(partition.partition()) > ends[partition] {
                return Ok(Some("its offset is not in the log"));
            }
            is_behind |= next < ends[partition];
        }
        let current_at = super::migration::current_at(&checkpoint);
        let is_stale = is_behind && tombstones::may_be_gone(admin, &instance.environment.topics[self.topic], current_at).await?;
        Ok(is_stale.then_some("compaction may have removed deletions that it has not read"))
    }
}

/// The first offset of `partition` that may have a record which the store lacks. A transaction's marker follows its last record.
fn next_record(instance: &Instance, topic: TopicId, checkpoint: &Checkpoint, partition: &TopicPartition) -> i64 {
    let has_markers = instance.environment.config.exactly_once && instance.environment.graph.is_internal(topic);
    checkpoint.offsets.get(&partition.partition()).map_or(0, |offset| offset + i64::from(has_markers))
}

impl Changelogs {
    pub(super) fn new(config: ConsumerConfig) -> Result<Self> {
        let consumer = Consumer::new(config.auto_offset_reset(OffsetReset::Earliest).max_poll_records(BATCH_RECORDS))?;
        Ok(Self { consumer, followed: BTreeMap::new() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.followed.is_empty()
    }

    /// Starts reading each replica from its checkpoint. A store that has failed or does not match its changelog is cleared first.
    ///
    /// The end to reach is the high watermark, not the last stable offset: committed records may follow an open transaction.
    pub(super) async fn follow(&mut self, admin: &Admin, instance: &Instance, replicas: Vec<Replica>) -> Result<()> {
        let partitions: Vec<TopicPartition> = replicas.iter().flat_map(|replica| replica.partitions.clone()).collect();
        if partitions.is_empty() {
            return Ok(());
        }
        let (starts, ends) =
            (offsets(admin, &partitions, OffsetSpec::Earliest).await?, offsets(admin, &partitions, OffsetSpec::Latest).await?);
        for replica in replicas {
            if let Some(reason) = replica.why_unusable(admin, instance, &starts, &ends).await? {
                if replica.backend.has_failed() || !replica.backend.checkpoint().offsets.is_empty() {
                    tracing::warn!(store = replica.backend.name(), corrupt = replica.backend.has_failed(), reason, "rebuilding_store");
                    instance.environment.counters.stores_rebuilt.add(1);
                }
                replica.backend.reset(&instance.topics.ids[replica.topic])?;
            }
            let Replica { backend, topic, partitions } = replica;
            for partition in partitions {
                let (log_start, end) = (starts[&partition], ends[&partition]);
                let checkpoint = backend.checkpoint();
                if instance.environment.graph.is_internal(topic) && log_start > next_record(instance, topic, &checkpoint, &partition) {
                    backend.skip_to(log_start)?;
                }
                let start = checkpoint.offset(partition.partition()).max(log_start);
                self.followed.insert(partition, Followed { backend: backend.clone(), topic, log_start, start, end });
            }
        }
        self.consumer.assign(self.followed.keys().cloned())?;
        Ok(partitions.iter().try_for_each(|partition| self.consumer.seek(partition, SeekTo::Offset(self.followed[partition].start)))?)
    }

    pub(super) fn unfollow(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.followed.retain(|partition, _| !partitions.contains(partition));
        Ok(self.consumer.assign(self.followed.keys().cloned())?)
    }

    /// Cancel-safe.
    pub(super) async fn poll(&mut self, timeout: Duration) -> milena_client::Result<Vec<ConsumerRecord>> {
        self.consumer.poll(timeout).await
    }

    /// Writes the result of a poll to the stores.
    pub(super) fn apply(&self, environment: &Environment, records: &[ConsumerRecord]) -> Result<()> {
        for run in runs(records) {
            let last = &run[run.len() - 1];
            let Followed { backend, topic, .. } = &self.followed[last.topic_partition()];
            self.note_if_current(last.topic_partition());
            environment.restore(backend, *topic, run.iter().map(incoming), (last.partition(), last.offset() + 1))?;
        }
        Ok(())
    }

    /// Notes the time in the store of `partition`, if the last poll has reached the end of all that the store follows.
    pub(super) fn note_if_current(&self, partition: &TopicPartition) {
        let backend = &self.followed[partition].backend;
        let mut sources = self.followed.iter().filter(|(_, other)| other.backend.is_same(backend));
        if sources.all(|(source, _)| self.lag(source) == Some(0)) {
            backend.set_current();
        }
    }

    /// The first offset that `partition` had when following began.
    pub(super) fn log_start(&self, partition: &TopicPartition) -> i64 {
        self.followed[partition].log_start
    }

    /// For each partition, how many offsets are left to the end that it had when following began.
    pub(super) fn remaining(&self) -> BTreeMap<TopicPartition, i64> {
        let positions = self.consumer.positions();
        let left = |partition, followed: &Followed| (followed.end - positions.get(partition).map_or(followed.start, |at| at.offset)).max(0);
        self.followed.iter().map(|(partition, followed)| (partition.clone(), left(partition, followed))).collect_by_insert()
    }

    /// How many offsets `partition` is behind its current end, once a fetch has told.
    pub(super) fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        self.consumer.current_lag(partition)
    }
}

/// Splits `records` where the partition changes.
pub(super) fn runs(records: &[ConsumerRecord]) -> impl Iterator<Item = &[ConsumerRecord]> {
    records.chunk_by(|a, b| a.topic_partition() == b.topic_partition())
}

pub(super) async fn offsets(admin: &Admin, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<BTreeMap<TopicPartition, i64>> {
    let listed = admin.list_offsets(partitions, spec).await?;
    let offset = |partition: &TopicPartition| match listed.get(partition) {
        Some(Ok(Some(found))) => Ok((partition.clone(), found.offset)),
        Some(Err(error)) => Err(Error::from(error.clone()).context(partition)),
        Some(Ok(None)) | None => Err(Error::new(ErrorKind::Topic, format!("the broker reports no offset for {partition}"))),
    };
    partitions.iter().map(offset).collect::<Result<Vec<_>>>().map(ByInsert::by_insert)
}

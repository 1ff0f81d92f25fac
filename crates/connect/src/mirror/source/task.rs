//! A task of `MirrorSourceConnector`. A record that the target refuses stops its partition there, and is tried again later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{Consumer, ConsumerRecord, SeekTo, Uuid};
use milena_connect_api::support::{Outcome, PartitionState, Progress};
use milena_support::{ByInsert, CollectByInsert};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, timeout};

use super::{ASSIGNED_PARTITIONS, REFUSED_TOPICS, last_copied};
use crate::mirror::copy::{PartitionCopy, Recreated, Start};
use crate::mirror::earlier::EarlierFlows;
use crate::mirror::flow::{End, Flow};
use crate::mirror::formats::TopicIds;
use crate::mirror::syncs::SyncWriter;
use crate::runtime::gaps::{self, Gap};
use crate::runtime::halts::{Halts, parse_partition};
use crate::storage::topics;
use crate::{Data, Error, ErrorKind, Header, Record, Result, Source, SourceBatch, SourceOffsets, TopicPartition, transform};

/// How often the last copied record of each partition gets a sync.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// How often the copies are checked for new IDs.
const COPY_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Bounds the lookups that the task can do without, and the wait for a copy that was just created.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const LOOKUP_PAUSE: Duration = Duration::from_millis(100);
/// More than the worker keeps in flight.
const MAX_IN_DOUBT: i64 = 100_000;
const TURNED_ROUND: &str = "a mirror has copied it from the target, which would get its whole history again; delete the topic in the target \
    to copy it afresh, or use DefaultReplicationPolicy, which copies it under another name";

type Ids = BTreeMap<String, Option<Uuid>>;

pub(super) struct Task {
    flow: Flow,
    exactly_once: bool,
    max_lag: i64,
    consumer: Consumer,
    target: Admin,
    copies: BTreeMap<TopicPartition, PartitionCopy>,
    /// By the name of each copy that existed when the task started.
    target_ids: Ids,
    /// The source topics that are not copied, with the reason.
    refused: BTreeMap<String, String>,
    halts: Halts,
    /// The offset at which a restart would resume each partition that has one.
    resumed_at: BTreeMap<TopicPartition, i64>,
    /// The unreported batches.
    in_flight: VecDeque<Vec<Run>>,
    /// Where the next poll resumes the partitions that have failed since the last one.
    rewinds: BTreeMap<TopicPartition, i64>,
    /// The records that have failed and that `errors.skip.records` lists.
    skipped: BTreeSet<(TopicPartition, i64)>,
    newly_skipped: usize,
    syncs: Option<SyncWriter>,
    sync_at: Instant,
    check_at: Instant,
}

/// Consecutive records of one partition.
struct Run {
    partition: TopicPartition,
    source_id: Option<Uuid>,
    offsets: Vec<i64>,
}

impl Task {
    pub(super) async fn start(flow: Flow, stored: &SourceOffsets, exactly_once: bool) -> Result<Self> {
        let config = &flow.config;
        let partitions: Option<Vec<_>> = config.list(ASSIGNED_PARTITIONS).into_iter().map(parse_partition).collect();
        let partitions = partitions.ok_or_else(|| config.invalid(ASSIGNED_PARTITIONS, "topic-partition pairs"))?;
        // Reading a deleted topic must not create it again.
        let consumer = flow.clients(End::Source).consumer.without("group.id").set("allow.auto.create.topics", "false");
        let mut task = Self {
            exactly_once,
            max_lag: config.number("offset.lag.max")?,
            consumer: Consumer::new(consumer.set("enable.auto.commit", "false").consumer_config()?.fail_out_of_range())?,
            target: flow.clients(End::Target).admin.admin()?,
            copies: BTreeMap::new(),
            target_ids: Ids::new(),
            refused: config.get(REFUSED_TOPICS).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default(),
            halts: Halts::new(config)?,
            resumed_at: BTreeMap::new(),
            in_flight: VecDeque::new(),
            rewinds: BTreeMap::new(),
            skipped: BTreeSet::new(),
            newly_skipped: 0,
            syncs: if config.flag("emit.offset-syncs.enabled") { Some(SyncWriter::open(&flow).await?) } else { None },
            sync_at: Instant::now(),
            check_at: Instant::now() + COPY_CHECK_INTERVAL,
            flow,
        };
        task.find_copies(&partitions).await?;
        task.resume(partitions, stored).await?;
        Ok(task)
    }

    /// Only the connector creates a copy, because the producer would give it the target's default partitions and options.
    async fn find_copies(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let names: BTreeMap<_, _> = partitions.iter().map(|it| (it.topic(), self.flow.remote_name(it.topic()))).collect_by_insert();
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        loop {
            self.target_ids = topics::ids(&self.target, names.values().map(String::as_str)).await?;
            if self.target_ids.len() == names.len() || Instant::now() >= deadline {
                break;
            }
            sleep(LOOKUP_PAUSE).await;
        }
        for (topic, remote) in names.into_iter().filter(|(_, remote)| !self.target_ids.contains_key(remote)) {
            tracing::error!(topic, remote, "copy_missing");
            self.refused.insert(topic.to_owned(), format!("its copy {remote} does not exist; the next refresh of topics creates it"));
        }
        Ok(())
    }

    async fn resume(&mut self, mut partitions: Vec<TopicPartition>, stored: &SourceOffsets) -> Result<()> {
        partitions.retain(|partition| !self.refused.contains_key(partition.topic()));
        self.consumer.assign(partitions.iter().cloned())?;
        let source_ids = topics::ids(&self.flow.clients(End::Source).admin.admin()?, partitions.iter().map(TopicPartition::topic)).await?;
        let remotes: Vec<_> = partitions.iter().map(|partition| self.flow.remote_partition(partition)).collect();
        let ends = timeout(LOOKUP_TIMEOUT, self.target.list_offsets(&remotes, OffsetSpec::Latest)).await;
        let mut ends = ends.ok().and_then(Result::ok).unwrap_or_default();
        let mut earlier_flows = EarlierFlows::default();
        let may_route = transform::may_route(&self.flow.config);
        for (partition, remote) in partitions.into_iter().zip(remotes) {
            let start = Start {
                stored: stored.get(&self.source_partition(&partition)),
                ids: TopicIds { source: source_ids.get(partition.topic()).copied().flatten(), target: self.target_ids[remote.topic()] },
                copy_end: ends.remove(&remote).and_then(Result::ok).flatten().map_or(i64::MAX, |end| end.offset),
                exactly_once: self.exactly_once,
                may_route,
            };
            let reason = if start.has_history() && self.consumer.position(&partition).await? < start.copy_end {
                Some("a cluster link has copied it, so the target has its history already; use `milena link reverse`")
            } else if self.flow.keeps_names()
                && start.is_first_append()
                && earlier_flows.has_copied_back(&self.flow, &partition, start.ids).await?
            {
                Some(TURNED_ROUND)
            } else {
                None
            };
            if let Some(reason) = reason {
                if self.refused.insert(partition.topic().to_owned(), reason.to_owned()).is_none() {
                    tracing::error!(topic = partition.topic(), error = reason, "topic_not_mirrored");
                }
                self.consumer.pause(std::slice::from_ref(&partition))?;
                continue;
            }
            match (start.recreated(), start.stored) {
                (Some(Recreated::Source), _) => tracing::warn!(%partition, "source_topic_recreated"),
                (Some(Recreated::Copy), _) => tracing::warn!(%partition, "copy_recreated"),
                (None, Some(offset)) => {
                    let next = last_copied(offset)? + 1;
                    self.consumer.seek(&partition, SeekTo::Offset(next))?;
                    self.resumed_at.insert(partition.clone(), next);
                }
                (None, None) => {}
            }
            if start.recreated().is_some() {
                self.consumer.seek(&partition, SeekTo::Beginning)?;
            }
            self.copies.insert(partition, PartitionCopy::new(remote.topic().into(), &start));
        }
        Ok(())
    }

    /// Restarts the task if a copy has been created since it started, so that the copy is filled from the start.
    async fn check_copies(&mut self) -> Result<()> {
        self.check_at = Instant::now() + COPY_CHECK_INTERVAL;
        let assigned = self.flow.config.list(ASSIGNED_PARTITIONS).into_iter().filter_map(parse_partition);
        let names: BTreeSet<_> = assigned.map(|partition| self.flow.remote_name(partition.topic())).collect_by_insert();
        let Ok(Ok(ids)) = timeout(LOOKUP_TIMEOUT, topics::ids(&self.target, names.iter().map(String::as_str))).await else { return Ok(()) };
        let is_new =
            |name: &String, id: &Option<Uuid>| self.target_ids.get(name).is_none_or(|old| old.is_some() && id.is_some() && old != id);
        let new = ids.iter().find(|(name, id)| is_new(name, id));
        new.map_or(Ok(()), |(name, _)| Err(Error::retriable(format_args!("the copy {name} has been created again"))))
    }

    /// Writes the syncs that are due, and waits for them for up to `limit`.
    async fn flush_syncs(&mut self, limit: Duration) -> Result<()> {
        for (partition, copy) in &mut self.copies {
            copy.sync_latest();
            write_syncs(self.syncs.as_ref(), partition, copy).await?;
        }
        let flushed = match &self.syncs {
            Some(syncs) => timeout(limit, syncs.flush()).await.unwrap_or(Ok(())),
            None => Ok(()),
        };
        self.sync_at = Instant::now() + SYNC_INTERVAL;
        flushed
    }

    async fn consume(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>> {
        for (partition, offset) in std::mem::take(&mut self.rewinds) {
            self.consumer.seek(&partition, SeekTo::Offset(offset))?;
        }
        self.consumer.resume(&self.halts.take_due())?;
        let error = match self.consumer.poll(timeout).await {
            Ok(records) => return Ok(records),
            Err(error) => error,
        };
        if let Some(partition) = gaps::out_of_range(&error) {
            let has_begun = self.resumed_at.contains_key(&partition) || self.copies.get(&partition).is_some_and(|copy| copy.sent >= 0);
            match gaps::resolve(&self.consumer, &self.halts, &partition, has_begun).await? {
                Gap::Passed(count) => self.newly_skipped += count,
                Gap::Open(error) => {
                    self.halts.halt(&partition, None, &error, ErrorKind::Retriable);
                    self.consumer.pause(&[partition])?;
                }
            }
            return Ok(Vec::new());
        }
        tracing::warn!(%error, "mirror_poll_failed");
        match error.partition().cloned() {
            _ if error.is_retriable() => {}
            Some(partition) => {
                self.halts.halt(&partition, None, &error.into(), ErrorKind::Retriable);
                self.consumer.pause(&[partition])?;
            }
            None => return Err(error.into()),
        }
        Ok(Vec::new())
    }

    /// Moves the offsets past markers and aborted records, so that their deletion is no gap.
    fn pass_markers(&mut self, offsets: &mut SourceOffsets) {
        let busy = BTreeSet::by_insert(self.in_flight.iter().flatten().map(|run| &run.partition).chain(self.rewinds.keys()));
        for (partition, position) in self.consumer.positions() {
            let is_at_end = self.consumer.current_lag(&partition) == Some(0) && !busy.contains(&partition);
            if let Some(copy) =
                self.copies.get(&partition).filter(|_| is_at_end && self.resumed_at.get(&partition) != Some(&position.offset))
            {
                offsets.set(self.source_partition(&partition), copy.offset(position.offset - 1, self.exactly_once));
                self.resumed_at.insert(partition, position.offset);
            }
        }
    }

    /// Adds the records of one partition that may be copied now. Returns `false` if the consumer's position has been moved.
    fn add_run(&mut self, records: &[ConsumerRecord], batch: &mut SourceBatch, runs: &mut Vec<Run>) -> Result<bool> {
        let partition = records[0].topic_partition();
        let (key, copy) = (self.source_partition(partition), self.copies.get_mut(partition).expect("only these are assigned"));
        if let Some(id) = records[0].topic_id().filter(|id| *copy.ids.source.get_or_insert(*id) != *id) {
            tracing::warn!(%partition, "source_topic_recreated");
            copy.on_source_recreated(id);
            self.halts.forget(partition);
            self.skipped.retain(|(skipped, _)| skipped != partition);
            self.consumer.seek(partition, SeekTo::Beginning)?;
            return Ok(false);
        }
        let barrier = self.halts.barrier(partition).unwrap_or(i64::MAX);
        let (allowed, held) = records.split_at(records.partition_point(|record| record.offset() < barrier));
        let is_skipped = |record: &ConsumerRecord| !self.skipped.is_empty() && self.skipped.contains(&(partition.clone(), record.offset()));
        let wanted = allowed.iter().filter(|record| !is_skipped(record));
        batch.records.extend(wanted.clone().map(|record| to_record(&copy.remote, record)));
        let offsets: Vec<i64> = wanted.map(ConsumerRecord::offset).collect();
        if let Some(last) = offsets.last() {
            copy.sent = *last;
            if self.exactly_once {
                batch.offsets.set(key, copy.offset(*last, true));
            }
            runs.push(Run { partition: partition.clone(), source_id: copy.ids.source, offsets });
        }
        if let Some(first) = held.first() {
            self.consumer.seek(partition, SeekTo::Offset(first.offset()))?;
            self.consumer.pause(from_ref(partition))?;
        }
        Ok(held.is_empty())
    }

    /// Returns the last offset that is done, unless an earlier record has failed.
    fn on_run(&mut self, Run { partition, source_id, offsets }: &Run, outcomes: &[Outcome]) -> Option<i64> {
        let copy = self.copies.get_mut(partition).filter(|copy| copy.ids.source == *source_id)?;
        let (mut done, mut has_failed) = (None, self.rewinds.contains_key(partition));
        for (offset, outcome) in offsets.iter().copied().zip(outcomes) {
            match outcome {
                Outcome::Stored(_) | Outcome::Dropped if has_failed => {}
                Outcome::Stored(stored) => copy.on_done(*done.insert(offset), stored.offset, self.max_lag),
                Outcome::Dropped => copy.on_done(*done.insert(offset), None, self.max_lag),
                // In a transaction, the records before the refused one have failed with it.
                Outcome::Refused(_) if has_failed && (!self.exactly_once || self.halts.barrier(partition).is_some()) => {}
                Outcome::NotSent | Outcome::Refused(_) => {
                    has_failed = true;
                    self.rewinds.entry(partition.clone()).or_insert(offset);
                    let is_in_doubt = matches!(outcome, Outcome::Refused(error) if error.kind() == ErrorKind::Retriable);
                    copy.on_rewind(if is_in_doubt && !self.exactly_once { MAX_IN_DOUBT } else { 0 });
                    let Outcome::Refused(error) = outcome else { continue };
                    if self.halts.skips(partition, offset, error) {
                        self.halts.forget(partition);
                        self.newly_skipped += usize::from(self.skipped.insert((partition.clone(), offset)));
                        break;
                    }
                    let error = error.clone().context(format_args!("cannot copy the record at offset {offset}"));
                    self.halts.halt(partition, Some(offset), &error, ErrorKind::Retriable);
                }
            }
        }
        done.inspect(|done| self.halts.on_progress(partition, *done))
    }

    fn source_partition(&self, partition: &TopicPartition) -> Json {
        json!({ "cluster": self.flow.source, "topic": partition.topic(), "partition": partition.partition() })
    }
}

#[async_trait]
impl Source for Task {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        if Instant::now() >= self.check_at {
            self.check_copies().await?;
        }
        let is_sync_due = Instant::now() >= self.sync_at;
        if is_sync_due {
            // The syncs may be in a source that is gone, and a task that waits here reports no stall.
            self.flush_syncs(SYNC_INTERVAL).await?;
        }
        let (mut batch, mut runs, mut moved) = (SourceBatch::default(), Vec::new(), BTreeSet::new());
        if self.copies.is_empty() {
            sleep(timeout).await;
            return Ok(batch);
        }
        let consumed = self.consume(timeout).await?;
        batch.records.reserve(consumed.len());
        for records in consumed.chunk_by(|a, b| a.topic_partition() == b.topic_partition() && a.topic_id() == b.topic_id()) {
            if !moved.contains(records[0].topic_partition()) && !self.add_run(records, &mut batch, &mut runs)? {
                moved.insert(records[0].topic_partition());
            }
        }
        for (partition, copy) in self.copies.iter_mut().take_while(|_| is_sync_due).filter(|(_, copy)| copy.is_repeating()) {
            if self.consumer.current_lag(partition) == Some(0) {
                copy.on_source_end();
            }
        }
        self.in_flight.extend(Some(runs).filter(|runs| !runs.is_empty()));
        if is_sync_due {
            self.pass_markers(&mut batch.offsets);
        }
        Ok(batch)
    }

    async fn delivered(&mut self, mut outcomes: &[Outcome]) -> Result<SourceOffsets> {
        let mut offsets = SourceOffsets::default();
        for run in self.in_flight.pop_front().expect("each batch with records is reported once") {
            let own = outcomes.split_off(..run.offsets.len()).expect("each record has an outcome");
            let Some(done) = self.on_run(&run, own) else { continue };
            let (key, copy) = (self.source_partition(&run.partition), self.copies.get_mut(&run.partition).expect("it has a run"));
            offsets.set(key, copy.offset(done, self.exactly_once));
            self.resumed_at.insert(run.partition.clone(), done + 1);
            write_syncs(self.syncs.as_ref(), &run.partition, copy).await?;
        }
        Ok(offsets)
    }

    fn progress(&mut self) -> Progress {
        let lag = |partition| self.consumer.current_lag(partition).map(i64::unsigned_abs);
        let copied = self.copies.keys().map(|partition| PartitionState { lag: lag(partition), ..self.halts.state(partition) });
        let refused = self.refused.iter().map(|(topic, reason)| PartitionState {
            topic: topic.clone(),
            partition: None,
            lag: None,
            stopped: Some(reason.clone()),
        });
        Progress { partitions: copied.chain(refused).collect(), skipped: std::mem::take(&mut self.newly_skipped) }
    }

    fn stall(&mut self) -> Option<String> {
        self.consumer.stall().map(|error| format!("cannot read the source cluster: {error}"))
    }

    async fn stop(&mut self) {
        if let Err(error) = self.flush_syncs(Duration::MAX).await {
            tracing::warn!(%error, "offset_syncs_not_written");
        }
    }
}

async fn write_syncs(writer: Option<&SyncWriter>, partition: &TopicPartition, copy: &mut PartitionCopy) -> Result<()> {
    for sync in copy.take_syncs() {
        if let Some(writer) = writer {
            writer.send(partition, sync, copy.ids).await?;
        }
    }
    Ok(())
}

fn to_record(topic: &Arc<str>, record: &ConsumerRecord) -> Record {
    let header = |(name, value): (&[u8], Option<&[u8]>)| Header {
        name: crate::lossy_text(name),
        value: Data::schemaless(value.map(Bytes::copy_from_slice)),
    };
    let mut copy = Record::new(topic.clone(), Data::schemaless(record.value_bytes())).with_key(Data::schemaless(record.key_bytes()));
    copy.partition = Some(record.partition());
    copy.timestamp = Some(record.timestamp()).filter(|millis| *millis >= 0);
    copy.headers = record.headers().map(header).collect();
    copy
}

//! `MirrorSourceConnector`: copies records, keeping their partition, timestamp and headers, and writes offset syncs.
//!
//! Its source partition is `{"cluster", "topic", "partition"}`, and its offset `{"offset", "topic_id"}`: the last copied record
//! and, as an addition to Kafka's format, the ID by which a recreated topic is recognized.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use milena_client::{Consumer, ConsumerRecord, Producer, SeekTo};
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use super::flow::{CLUSTERS, End, Flow, TOPICS};
use super::formats::{OffsetPair, offset_sync};
use super::metadata;
use super::syncs::SyncSchedule;
use crate::{
    Config, Connector, Data, Error, Header, Key, Kind, Planner, Problem, Record, RecordMetadata, Result, Source, SourceBatch,
    SourceConnector, SourceOffsets, TaskContext, TopicPartition,
};

pub(super) const ASSIGNED_PARTITIONS: &str = "task.assigned.partitions";
/// How often the last copied record of each partition gets a sync.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

const OPTIONS: &[Key] = &[
    Key::with_default("emit.offset-syncs.enabled", Kind::Boolean, "true", "Whether offset syncs are written. Checkpoints need them."),
    Key::with_default("offset.lag.max", Kind::NON_NEGATIVE, "100", "The most records between two offset syncs."),
];

pub(super) struct MirrorSource {
    options: Vec<Key>,
    local: Config,
}

struct Task {
    flow: Flow,
    consumer: Consumer,
    /// By source topic: the name of its copy, and its ID when the task started.
    topics: BTreeMap<String, (Arc<str>, Option<String>)>,
    syncs: Option<SyncWriter>,
}

struct SyncWriter {
    topic: String,
    producer: Producer,
    max_lag: i64,
    /// For each unacknowledged batch, the source offsets of its records, in runs of one partition.
    in_flight: VecDeque<Vec<(TopicPartition, Vec<i64>)>>,
    schedules: BTreeMap<TopicPartition, SyncSchedule>,
    flush_at: Instant,
}

impl MirrorSource {
    pub(super) fn new(local: &Config) -> Self {
        Self { options: [CLUSTERS, TOPICS, metadata::OPTIONS, OPTIONS].concat(), local: local.clone() }
    }
}

#[async_trait]
impl Connector for MirrorSource {
    fn options(&self) -> &[Key] {
        &self.options
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        Flow::problems(config, &self.local, &[End::Source, End::Target])
    }

    async fn plan(&self, config: &Config, planner: &Planner) -> Result<()> {
        metadata::maintain(&Flow::new(config, &self.local)?, planner).await
    }
}

#[async_trait]
impl SourceConnector for MirrorSource {
    async fn start(&self, task: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>> {
        let flow = Flow::new(&task.config, &self.local)?;
        let parse = |text: &str| text.rsplit_once('-').and_then(|(topic, index)| Some(TopicPartition::new(topic, index.parse().ok()?)));
        let partitions: Option<Vec<_>> = task.config.list(ASSIGNED_PARTITIONS).into_iter().map(parse).collect();
        let partitions = partitions.ok_or_else(|| task.config.invalid(ASSIGNED_PARTITIONS, "topic-partition pairs"))?;
        let mut consumer = flow.clients(End::Source).consumer.without("group.id").set("enable.auto.commit", "false").consumer()?;
        consumer.assign(partitions.iter().cloned())?;
        let listed = flow.clients(End::Source).admin.admin()?.list_topics().await?;
        let ids: BTreeMap<_, _> = listed.into_iter().map(|topic| (topic.name, topic.id.to_string())).collect();
        let mut topics = BTreeMap::new();
        for partition in &partitions {
            let (name, id) = (partition.topic(), ids.get(partition.topic()));
            topics.insert(name.to_owned(), (flow.remote_name(name).into(), id.cloned()));
            match offsets.get(&source_partition(&flow, partition)) {
                Some(offset) if offset["topic_id"].as_str().is_some_and(|old| id.is_none_or(|id| id != old)) => {
                    tracing::warn!(%partition, "source_topic_recreated");
                }
                Some(offset) => consumer.seek(partition, SeekTo::Offset(last_copied(offset)? + 1))?,
                None => {}
            }
        }
        let syncs = if flow.config.flag("emit.offset-syncs.enabled") { Some(SyncWriter::open(&flow).await?) } else { None };
        Ok(Box::new(Task { flow, consumer, topics, syncs }))
    }

    fn supports_exactly_once(&self, config: &Config) -> bool {
        Flow::new(config, &self.local).is_ok_and(|flow| flow.clients(End::Source).consumer.get("isolation.level") == Some("read_committed"))
    }

    fn check_offset(&self, _: &Config, partition: &Json, offset: &Json) -> Result<()> {
        if !(partition["cluster"].is_string() && partition["topic"].is_string() && partition["partition"].is_u64()) {
            return Err(Error::config("the partition needs cluster, topic and partition"));
        }
        last_copied(offset).map(drop)
    }
}

#[async_trait]
impl Source for Task {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        if let Some(syncs) = self.syncs.as_mut().filter(|syncs| Instant::now() >= syncs.flush_at) {
            syncs.flush().await?;
        }
        let consumed = self.consumer.poll(timeout).await.or_else(|error| {
            tracing::warn!(%error, "mirror_poll_failed");
            if error.is_retriable() { Ok(Vec::new()) } else { Err(error) }
        })?;
        let (mut batch, mut runs) = (SourceBatch::default(), Vec::new());
        batch.records.reserve(consumed.len());
        for run in consumed.chunk_by(|a, b| a.topic_partition() == b.topic_partition()) {
            let (last, (topic, id)) = (&run[run.len() - 1], &self.topics[run[0].topic()]);
            batch.records.extend(run.iter().map(|record| copy(topic, record)));
            batch.offsets.set(source_partition(&self.flow, last.topic_partition()), json!({ "offset": last.offset(), "topic_id": id }));
            runs.push((last.topic_partition().clone(), run.iter().map(ConsumerRecord::offset).collect()));
        }
        if let Some(syncs) = self.syncs.as_mut().filter(|_| !runs.is_empty()) {
            syncs.in_flight.push_back(runs);
        }
        Ok(batch)
    }

    fn wants_metadata(&self) -> bool {
        self.syncs.is_some()
    }

    async fn acknowledged(&mut self, records: &[Option<RecordMetadata>]) -> Result<()> {
        match &mut self.syncs {
            Some(syncs) => syncs.on_acknowledged(records).await,
            None => Ok(()),
        }
    }

    async fn stop(&mut self) {
        if let Some(syncs) = &mut self.syncs
            && let Err(error) = syncs.flush().await
        {
            tracing::warn!(%error, "offset_syncs_not_written");
        }
    }
}

impl SyncWriter {
    async fn open(flow: &Flow) -> Result<Self> {
        let (topic, clients) = flow.syncs_topic()?;
        topic.ensure(&clients.admin.admin()?).await?;
        Ok(Self {
            topic: topic.name,
            producer: clients.producer.producer()?,
            max_lag: flow.config.number("offset.lag.max")?,
            in_flight: VecDeque::new(),
            schedules: BTreeMap::new(),
            flush_at: Instant::now() + SYNC_INTERVAL,
        })
    }

    async fn on_acknowledged(&mut self, records: &[Option<RecordMetadata>]) -> Result<()> {
        let (runs, mut records) = (self.in_flight.pop_front().expect("each batch with records is acknowledged once"), records.iter());
        for (partition, offsets) in runs {
            let schedule = self.schedules.entry(partition.clone()).or_default();
            for (upstream, stored) in offsets.into_iter().zip(&mut records) {
                let copied = stored.and_then(|stored| stored.offset).map(|downstream| OffsetPair { upstream, downstream });
                if let Some(sync) = copied.filter(|copied| schedule.on_copied(*copied, self.max_lag)) {
                    self.producer.send(offset_sync(&partition, sync)?.record(&self.topic).partition(0)).await?;
                }
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        self.flush_at = Instant::now() + SYNC_INTERVAL;
        for (partition, schedule) in &mut self.schedules {
            if let Some(sync) = schedule.take_latest() {
                self.producer.send(offset_sync(partition, sync)?.record(&self.topic).partition(0)).await?;
            }
        }
        self.producer.flush().await.map_err(|error| Error::from(error).context(format_args!("writing {}", self.topic)))
    }
}

fn copy(topic: &Arc<str>, record: &ConsumerRecord) -> Record {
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

fn source_partition(flow: &Flow, partition: &TopicPartition) -> Json {
    json!({ "cluster": flow.source, "topic": partition.topic(), "partition": partition.partition() })
}

fn last_copied(offset: &Json) -> Result<i64> {
    offset["offset"]
        .as_i64()
        .filter(|offset| (-1..i64::MAX).contains(offset))
        .ok_or_else(|| Error::config("the offset needs an offset of -1 or more"))
}

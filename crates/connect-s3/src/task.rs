//! Collects each partition's records in memory until a rotation closes its objects, and uploads those at the next flush.
//!
//! `put` does no I/O and cannot fail. After a failed flush, the next task reads the records from the topic again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use milena_connect_api::support::wall_clock_ms;
use milena_connect_api::{
    Config, Error, Feedback, FlushReason, Key, Kind, Result, Sink, SinkOffsets, SinkRecord, TopicPartition, Uuid, Value,
};
use milena_support::CollectByInsert;

use super::Dialect;
use super::format::{Content, Format, NULLS};
use super::layout::Layout;
use super::store::Store;
use super::upload::{ClosedObject, Uploader};

const INTERVAL: Kind = Kind::Integer(-1, i64::MAX);

pub(super) const OPTIONS: &[Key] = &[
    Key::with_default("flush.size", Kind::POSITIVE, "100000", "A partition's objects are closed after this many records."),
    Key::with_default("rotate.interval.ms", INTERVAL, "-1", "They are closed by a record this much later than their first. -1 is never."),
    Key::with_default("rotate.schedule.interval.ms", INTERVAL, "600000", "They are closed at multiples of this on the clock. -1 is never."),
    Key::with_default("store.buffer.bytes", Kind::Integer(1024, 1 << 30), "33554432", "The memory for the open objects of one task."),
];

const MAX_CONCURRENT_UPLOADS: usize = 8;
/// What an open object takes besides its directory and lines.
const OBJECT_OVERHEAD_BYTES: usize = 256;
/// How long an overlap waits for its records. They may never come, for example after compaction.
const OVERLAP_TIMEOUT_MS: i64 = 300_000;

pub(super) struct Task {
    config: Config,
    layout: Layout,
    format: Format,
    store: Store,
    flush_size: usize,
    max_bytes: usize,
    rotate_interval_ms: Option<i64>,
    schedule_interval_ms: Option<i64>,
    /// When the period of `schedule_interval_ms` began that the last call was in, on the clocks of `timezone`.
    period: i64,
    open: BTreeMap<TopicPartition, Batch>,
    open_bytes: usize,
    /// Oldest first.
    closed: BTreeMap<TopicPartition, VecDeque<Batch>>,
    overlaps: BTreeMap<TopicPartition, Overlap>,
    /// The answers of `Store::hides_earlier_topic`.
    recreated: BTreeMap<Uuid, bool>,
    /// The directory and the line of the current record.
    directory: String,
    line: Vec<u8>,
}

/// Consecutive records of one partition.
#[derive(Default)]
struct Batch {
    topic_id: Option<Uuid>,
    first_offset: i64,
    last_offset: i64,
    first_time: i64,
    records: usize,
    bytes: usize,
    /// By directory.
    objects: BTreeMap<String, Content>,
}

/// Objects of an earlier task that reach beyond the batches that this task has closed (O4).
struct Overlap {
    topic_id: Option<Uuid>,
    /// The start of the first of those batches. No later offset is committed while the overlap lasts.
    first_offset: i64,
    /// The records that are stored but have yet to come, by directory.
    surplus: BTreeMap<String, Bytes>,
    /// When it last changed, in milliseconds since 1970.
    changed: i64,
}

#[async_trait]
impl Sink for Task {
    async fn put(&mut self, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        self.buffer(wall_clock_ms(), records, feedback);
        Ok(())
    }

    async fn flush(&mut self, consumed: &SinkOffsets, reason: FlushReason) -> Result<SinkOffsets> {
        if reason == FlushReason::Closing {
            self.rotate_all();
        }
        while !self.closed.is_empty() {
            self.upload_oldest().await?;
        }
        let is_buffered = |partition, overlap: &Overlap| {
            self.open
                .get(partition)
                .is_some_and(|batch: &Batch| overlap.surplus.keys().any(|directory| batch.objects.contains_key(directory)))
        };
        let expired = self
            .overlaps
            .iter()
            .filter(|(partition, it)| wall_clock_ms() - it.changed > OVERLAP_TIMEOUT_MS && !is_buffered(*partition, it));
        for partition in Vec::from_iter(expired.map(|(partition, _)| partition.clone())) {
            self.overlaps.remove(&partition);
        }
        let stored = |(partition, next): (&TopicPartition, &i64)| {
            let held = [self.open.get(partition).map(|batch| batch.first_offset), self.overlaps.get(partition).map(|it| it.first_offset)];
            (partition.clone(), held.into_iter().flatten().fold(*next, i64::min))
        };
        Ok(consumed.iter().map(stored).collect_by_insert())
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        for partition in partitions {
            self.rotate(partition);
            self.closed.remove(partition);
            self.overlaps.remove(partition);
        }
        Ok(())
    }
}

impl Task {
    pub(super) async fn start(config: &Config, dialect: Dialect) -> Result<Self> {
        let layout = Layout::new(config, dialect)?;
        let interval = |option| config.number(option).map(|millis: i64| Some(millis).filter(|millis| *millis > 0));
        Ok(Self {
            config: config.clone(),
            format: Format::new(config, dialect)?,
            store: Store::open(config, layout.root()).await?,
            layout,
            flush_size: config.number("flush.size")?,
            max_bytes: config.number("store.buffer.bytes")?,
            rotate_interval_ms: interval("rotate.interval.ms")?,
            schedule_interval_ms: interval("rotate.schedule.interval.ms")?,
            period: 0,
            open: BTreeMap::new(),
            open_bytes: 0,
            closed: BTreeMap::new(),
            overlaps: BTreeMap::new(),
            recreated: BTreeMap::new(),
            directory: String::new(),
            line: Vec::new(),
        })
    }

    pub(super) fn buffer(&mut self, now: i64, records: &[SinkRecord], feedback: &mut Feedback) {
        let period = self.schedule_interval_ms.map_or(0, |interval| self.layout.schedule_start(now, interval));
        if std::mem::replace(&mut self.period, period) != period {
            self.rotate_all();
        }
        for record in records {
            if let Err(error) = self.add(now, record) {
                feedback.reject(record, error);
                // The next task resumes at this record, so later ones would be stored twice.
                if !self.config.is("errors.tolerance", "all") {
                    break;
                }
            }
            while self.open_bytes > self.max_bytes {
                self.rotate_largest();
            }
        }
        if !self.closed.is_empty() {
            feedback.request_commit();
        }
    }

    fn add(&mut self, now: i64, record: &SinkRecord) -> Result<()> {
        let (partition, offset) = (&record.origin, record.offset);
        if record.record.value.value == Value::Null && !self.config.is(NULLS, "write") {
            let refusal = || Error::data(format_args!("the value is null; set {NULLS} to ignore or write"));
            return if self.config.is(NULLS, "ignore") { Ok(()) } else { Err(refusal()) };
        }
        let time = self.rotate_interval_ms.map_or(Ok(0), |_| self.layout.time(record, now))?;
        self.layout.directory(record, now, &mut self.directory)?;
        self.format.prepare(&record.record.value, &mut self.line)?;

        let ends = |batch: &Batch| {
            let is_recreated = record.topic_id != batch.topic_id || offset <= batch.last_offset;
            is_recreated
                || self.rotate_interval_ms.is_some_and(|span| time.saturating_sub(batch.first_time) >= span)
                || batch.objects.get(&self.directory).is_some_and(|content| !content.accepts(&record.record.value))
        };
        if self.open.get(partition).is_some_and(ends) {
            self.rotate(partition);
        }
        let new = || Batch { topic_id: record.topic_id, first_offset: offset, first_time: time, ..Batch::default() };
        let batch = self.open.entry(partition.clone()).or_insert_with(new);
        let before = batch.bytes;
        if !batch.objects.contains_key(&self.directory) {
            batch.bytes += OBJECT_OVERHEAD_BYTES + self.directory.len();
            batch.objects.insert(self.directory.clone(), Content::default());
        }
        let content = batch.objects.get_mut(&self.directory).expect("inserted above");
        batch.bytes -= content.bytes();
        self.format.push(content, offset, (&record.record.value, &self.line));
        (batch.bytes, batch.records, batch.last_offset) = (batch.bytes + content.bytes(), batch.records + 1, offset);
        self.open_bytes += batch.bytes - before;
        if batch.records >= self.flush_size {
            self.rotate(partition);
        }
        Ok(())
    }

    fn rotate(&mut self, partition: &TopicPartition) {
        if let Some((partition, batch)) = self.open.remove_entry(partition) {
            self.open_bytes -= batch.bytes;
            self.closed.entry(partition).or_default().push_back(batch);
        }
    }

    fn rotate_largest(&mut self) {
        let (largest, _) = self.open.iter().max_by_key(|(_, batch)| batch.bytes).expect("open batches have exceeded the buffer");
        self.rotate(&largest.clone());
    }

    fn rotate_all(&mut self) {
        Vec::from_iter(self.open.keys().cloned()).iter().for_each(|partition| self.rotate(partition));
    }

    /// Uploads one batch of each partition (O3).
    async fn upload_oldest(&mut self) -> Result<()> {
        let oldest = self.closed.iter_mut().filter_map(|(partition, batches)| Some((partition.clone(), batches.pop_front()?)));
        let (oldest, mut objects): (Vec<_>, _) = (oldest.collect(), Vec::new());
        self.closed.retain(|_, batches| !batches.is_empty());
        for (partition, Batch { topic_id, first_offset, objects: contents, .. }) in oldest {
            let avoids_plain_names = self.is_recreated(partition.topic(), topic_id).await?;
            let earlier = self.overlaps.remove(&partition).filter(|it| it.topic_id == topic_id && it.first_offset < first_offset);
            let overlap = earlier.unwrap_or(Overlap { topic_id, first_offset, surplus: BTreeMap::new(), changed: 0 });
            let overlap = self.overlaps.entry(partition.clone()).or_insert(overlap);
            for (directory, content) in contents {
                let (partition, surplus) = (partition.clone(), overlap.surplus.remove(&directory).unwrap_or_default());
                objects.push(ClosedObject { partition, topic_id, avoids_plain_names, directory, content: Arc::new(content), surplus });
            }
        }
        let uploader = &Uploader { layout: &self.layout, format: &self.format, store: &self.store, max_surplus_bytes: 2 * self.max_bytes };
        let uploads = stream::iter(objects).map(|object| async move {
            let surplus = uploader.upload(&object).await?;
            Ok::<_, Error>((object.partition, object.directory, surplus))
        });
        let results: Vec<_> = uploads.buffer_unordered(MAX_CONCURRENT_UPLOADS).try_collect().await?;
        for (partition, directory, surplus) in results.into_iter().filter(|(.., surplus)| !surplus.is_empty()) {
            let overlap = self.overlaps.get_mut(&partition).expect("inserted above");
            overlap.surplus.insert(directory, surplus);
            overlap.changed = wall_clock_ms();
        }
        self.overlaps.retain(|_, overlap| !overlap.surplus.is_empty());
        Ok(())
    }

    async fn is_recreated(&mut self, topic: &str, id: Option<Uuid>) -> Result<bool> {
        let Some(id) = id else { return Ok(false) };
        if !self.recreated.contains_key(&id) {
            self.recreated.insert(id, self.store.hides_earlier_topic(topic, id).await?);
        }
        Ok(self.recreated[&id])
    }
}

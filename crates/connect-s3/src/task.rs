//! Collects each partition's lines in memory until a rotation closes its objects, and uploads those at the next flush.
//!
//! `put` does no I/O and cannot fail. After a failed flush, the next task reads the records from the topic again.

use std::collections::{BTreeMap, VecDeque};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use milena_connect_api::support::write_plain_json;
use milena_connect_api::{Config, Error, Feedback, FlushReason, Key, Kind, Result, Sink, SinkOffsets, SinkRecord, TopicPartition, Value};

use super::layout::Layout;
use super::store::{Creation, Store};

const LOG_TARGET: &str = "milena_connect::objects::task";

const INTERVAL: Kind = Kind::Integer(-1, i64::MAX);
const NULLS: &str = "behavior.on.null.values";

pub(super) const OPTIONS: &[Key] = &[
    Key::with_default("flush.size", Kind::POSITIVE, "100000", "A partition's objects are closed after this many records."),
    Key::with_default("rotate.interval.ms", INTERVAL, "-1", "They are closed by a record this much later than their first. -1 is never."),
    Key::with_default("rotate.schedule.interval.ms", INTERVAL, "600000", "They are closed at multiples of this on the clock. -1 is never."),
    Key::with_default("store.buffer.bytes", Kind::Integer(1024, 1 << 30), "33554432", "The memory for the open objects of one task."),
    Key::with_default(
        NULLS,
        Kind::Choice(&["fail", "ignore", "write"]),
        "fail",
        "Whether a null value is a bad record, skipped or a line.",
    ),
];

/// Open objects beyond one for each partition. A flush of many more could outlast `max.poll.interval.ms`, and never commit.
const MAX_EXTRA_OBJECTS: usize = 500;
const MAX_CONCURRENT_UPLOADS: usize = 8;
/// What an open object takes besides its directory and lines.
const OBJECT_OVERHEAD_BYTES: usize = 256;

pub(super) struct Task {
    config: Config,
    layout: Layout,
    store: Store,
    flush_size: usize,
    max_bytes: usize,
    rotate_interval_ms: Option<i64>,
    schedule_interval_ms: Option<i64>,
    /// The wall-clock time divided by `schedule_interval_ms`, at the last call.
    period: i64,
    open: BTreeMap<TopicPartition, Batch>,
    open_bytes: usize,
    open_objects: usize,
    /// Oldest first.
    closed: BTreeMap<TopicPartition, VecDeque<Batch>>,
    /// The directory and the line of the current record.
    directory: String,
    line: Vec<u8>,
}

/// Consecutive records of one partition.
#[derive(Default)]
struct Batch {
    first_offset: i64,
    last_offset: i64,
    first_time: i64,
    records: usize,
    bytes: usize,
    /// By directory.
    objects: BTreeMap<String, Lines>,
}

#[derive(Default)]
struct Lines {
    text: Vec<u8>,
    offsets: Vec<i64>,
}

#[async_trait]
impl Sink for Task {
    async fn put(&mut self, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        self.buffer(milena_connect_api::support::wall_clock_ms(), records, feedback);
        Ok(())
    }

    async fn flush(&mut self, consumed: &SinkOffsets, reason: FlushReason) -> Result<SinkOffsets> {
        if reason == FlushReason::Closing {
            self.rotate_all();
        }
        while !self.closed.is_empty() {
            self.upload_oldest().await?;
        }
        let stored = |(partition, next): (&TopicPartition, &i64)| {
            (partition.clone(), self.open.get(partition).map_or(*next, |batch| batch.first_offset))
        };
        Ok(consumed.iter().map(stored).collect())
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        for partition in partitions {
            self.rotate(partition);
            self.closed.remove(partition);
        }
        Ok(())
    }
}

impl Task {
    pub(super) fn new(config: &Config, layout: Layout, store: Store) -> Result<Self> {
        let interval = |option| config.number(option).map(|millis: i64| Some(millis).filter(|millis| *millis > 0));
        Ok(Self {
            config: config.clone(),
            layout,
            store,
            flush_size: config.number("flush.size")?,
            max_bytes: config.number("store.buffer.bytes")?,
            rotate_interval_ms: interval("rotate.interval.ms")?,
            schedule_interval_ms: interval("rotate.schedule.interval.ms")?,
            period: 0,
            open: BTreeMap::new(),
            open_bytes: 0,
            open_objects: 0,
            closed: BTreeMap::new(),
            directory: String::new(),
            line: Vec::new(),
        })
    }

    pub(super) fn buffer(&mut self, now: i64, records: &[SinkRecord], feedback: &mut Feedback) {
        let period = self.schedule_interval_ms.map_or(0, |interval| now / interval);
        if std::mem::replace(&mut self.period, period) != period {
            self.rotate_all();
        }
        for record in records {
            if let Err(error) = self.add(now, record) {
                feedback.reject(record, error);
                // The task fails and resumes at this record, so later ones would be stored twice.
                if !self.config.is("errors.tolerance", "all") {
                    break;
                }
            }
            if self.open_objects - self.open.len() > MAX_EXTRA_OBJECTS {
                self.rotate_largest(|batch| batch.objects.len());
            }
            while self.open_bytes > self.max_bytes {
                self.rotate_largest(|batch| batch.bytes);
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
        self.line.clear();
        write_plain_json(&record.record.value, &mut self.line)?;
        self.line.push(b'\n');

        // Offsets go back when the topic has been recreated.
        let ends = |batch: &Batch| {
            offset <= batch.last_offset || self.rotate_interval_ms.is_some_and(|span| time.saturating_sub(batch.first_time) >= span)
        };
        if self.open.get(partition).is_some_and(ends) {
            self.rotate(partition);
        }
        let batch =
            self.open.entry(partition.clone()).or_insert_with(|| Batch { first_offset: offset, first_time: time, ..Batch::default() });
        self.open_objects += usize::from(!batch.objects.contains_key(&self.directory));
        self.open_bytes += batch.push(&self.directory, offset, &self.line);
        if batch.records >= self.flush_size {
            self.rotate(partition);
        }
        Ok(())
    }

    fn rotate(&mut self, partition: &TopicPartition) {
        if let Some((partition, batch)) = self.open.remove_entry(partition) {
            self.open_bytes -= batch.bytes;
            self.open_objects -= batch.objects.len();
            self.closed.entry(partition).or_default().push_back(batch);
        }
    }

    fn rotate_largest(&mut self, size: fn(&Batch) -> usize) {
        let (largest, _) = self.open.iter().max_by_key(|(_, batch)| size(batch)).expect("open batches have exceeded a limit");
        self.rotate(&largest.clone());
    }

    fn rotate_all(&mut self) {
        Vec::from_iter(self.open.keys().cloned()).iter().for_each(|partition| self.rotate(partition));
    }

    /// Uploads one batch of each partition (O3).
    async fn upload_oldest(&mut self) -> Result<()> {
        let mut uploads = Vec::new();
        for (partition, batches) in &mut self.closed {
            for (directory, lines) in batches.pop_front().map(|batch| batch.objects).unwrap_or_default() {
                uploads.push((partition.clone(), directory, lines));
            }
        }
        self.closed.retain(|_, batches| !batches.is_empty());
        let task = &*self;
        let uploads = stream::iter(uploads).map(|(partition, directory, lines)| task.upload(partition, directory, lines));
        uploads.buffer_unordered(MAX_CONCURRENT_UPLOADS).try_collect().await
    }

    /// If an earlier task has stored the first lines under the same name, the others become a new object.
    async fn upload(&self, partition: TopicPartition, directory: String, lines: Lines) -> Result<()> {
        let (mut text, mut offsets, mut hash) = (Bytes::from(lines.text), &lines.offsets[..], None);
        while let Some(first) = offsets.first() {
            let name = self.layout.object(&directory, &partition, *first, hash);
            if self.store.create(&name, text.clone()).await? == Creation::Created {
                tracing::debug!(target: LOG_TARGET, name, records = offsets.len(), "object_written");
                break;
            }
            let stored = self.store.read_start(&name, text.len()).await?;
            let (bytes, count) = common_lines(&stored, &text);
            hash = match (count, hash) {
                (1.., _) => None,
                (0, None) => {
                    tracing::warn!(target: LOG_TARGET, name, "object_name_taken");
                    Some(milena_connect_api::support::stable_hash([&text[..]]))
                }
                (0, Some(_)) => return Err(Error::failed(format_args!("the object {name} exists with other content; move it away"))),
            };
            (text, offsets) = (text.slice(bytes..), &offsets[count..]);
        }
        Ok(())
    }
}

impl Batch {
    /// Returns the memory that the line has added.
    fn push(&mut self, directory: &str, offset: i64, line: &[u8]) -> usize {
        let before = self.bytes;
        if !self.objects.contains_key(directory) {
            self.bytes += OBJECT_OVERHEAD_BYTES + directory.len();
            self.objects.insert(directory.to_owned(), Lines::default());
        }
        let lines = self.objects.get_mut(directory).expect("inserted above");
        self.bytes -= lines.bytes();
        lines.text.extend_from_slice(line);
        lines.offsets.push(offset);
        self.bytes += lines.bytes();
        (self.records, self.last_offset) = (self.records + 1, offset);
        self.bytes - before
    }
}

impl Lines {
    fn bytes(&self) -> usize {
        self.text.capacity() + self.offsets.capacity() * size_of::<i64>()
    }
}

/// The bytes and the number of the whole lines that both texts start with.
fn common_lines(stored: &[u8], own: &[u8]) -> (usize, usize) {
    let is_line_end = |byte: &u8| *byte == b'\n';
    let equal = stored.split_inclusive(is_line_end).zip(own.split_inclusive(is_line_end)).take_while(|(stored, own)| stored == own);
    equal.fold((0, 0), |(bytes, count), (line, _)| (bytes + line.len(), count + 1))
}

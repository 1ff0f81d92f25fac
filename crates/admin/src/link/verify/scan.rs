//! Reads ranges of offsets from one cluster, and reduces the records to digests.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use milena_client::{Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, OffsetReset, SeekTo, TimestampType, TopicPartition};
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::ranges::Ranges;

/// A range is divided into at most this many slices, each with its own digest.
const SLICES: i64 = 256;
/// The keys that one scan keeps in memory, at about 50 bytes each.
const KEYS_MAX: usize = 10_000_000;
/// A poll does not return for transaction markers, so the positions are checked this often.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How the records of a partition are reduced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reduction {
    /// One digest for each slice of offsets.
    Slices,
    /// The last record of each key, because each cluster compacts at its own time.
    Keys,
}

#[derive(Debug, Default)]
pub(super) struct Digests {
    /// By the first offset of the slice.
    pub(super) slices: BTreeMap<i64, u64>,
    /// By the hash of the key.
    pub(super) keys: HashMap<u64, LastRecord>,
    pub(super) records: u64,
    pub(super) has_transactions: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LastRecord {
    pub(super) offset: i64,
    /// `None` for a tombstone.
    pub(super) digest: Option<u64>,
}

/// An entry for each partition that was asked for.
pub(super) type Scanned = BTreeMap<TopicPartition, Result<Digests, String>>;

pub(super) struct Scan<'a> {
    pub(super) ranges: &'a Ranges,
    pub(super) isolation: IsolationLevel,
    pub(super) reduction: Reduction,
    /// Receives the number of offsets that have been read.
    pub(super) progress: &'a (dyn Fn(u64) + Sync),
}

pub(super) fn slice_width(range: &Range<i64>) -> i64 {
    (range.end - range.start) / SLICES + 1
}

impl Scan<'_> {
    pub(super) async fn run(&self, config: &ConsumerConfig) -> Scanned {
        let mut scanned: Scanned = self.ranges.keys().map(|partition| (partition.clone(), Ok(Digests::default()))).collect_by_insert();
        let mut unread =
            self.ranges.iter().filter(|(_, range)| !range.is_empty()).map(|(partition, _)| partition.clone()).collect_by_insert();
        if let Err(error) = self.read(config, &mut unread, &mut scanned).await {
            scanned.extend(unread.into_iter().map(|partition| (partition, Err(error.clone()))));
        }
        scanned
    }

    async fn read(&self, config: &ConsumerConfig, unread: &mut BTreeSet<TopicPartition>, scanned: &mut Scanned) -> Result<(), String> {
        if unread.is_empty() {
            return Ok(());
        }
        let mut consumer = self.open(config, unread).map_err(|error| error.to_string())?;
        let (mut checked_at, mut advanced_at) = (Instant::now(), Instant::now());
        let (mut left, mut keys) = (u64::MAX, 0);
        while !unread.is_empty() {
            let records = match consumer.poll(POLL_TIMEOUT).await {
                Ok(records) => records,
                Err(error) => {
                    let partition = error.partition().ok_or_else(|| error.to_string())?;
                    if unread.remove(partition) {
                        scanned.insert(partition.clone(), Err(error.to_string()));
                    }
                    consumer.pause(std::slice::from_ref(partition)).map_err(|error| error.to_string())?;
                    continue;
                }
            };
            for record in &records {
                let partition = record.topic_partition();
                if let Some((range, Ok(digests))) = self.ranges.get(partition).zip(scanned.get_mut(partition))
                    && range.contains(&record.offset())
                {
                    keys += usize::from(digests.add(self.reduction, range, record));
                }
            }
            if keys > KEYS_MAX {
                return Err(format!("the compacted partitions that are read together have more than {KEYS_MAX} keys"));
            }
            if !records.is_empty() && checked_at.elapsed() < POLL_TIMEOUT {
                continue;
            }
            checked_at = Instant::now();
            let now_left = self.drop_finished(&consumer, unread).await.map_err(|error| error.to_string())?;
            if std::mem::replace(&mut left, now_left) != now_left {
                advanced_at = checked_at;
            } else if advanced_at.elapsed() > STALL_TIMEOUT {
                return Err(format!("no record arrived for {} s", STALL_TIMEOUT.as_secs()));
            }
        }
        Ok(())
    }

    fn open(&self, config: &ConsumerConfig, partitions: &BTreeSet<TopicPartition>) -> milena_client::Result<Consumer> {
        // Retention may pass the position. The comparison therefore reads the starts again afterwards.
        let config = config.clone().auto_offset_reset(OffsetReset::Earliest).auto_commit(false).isolation_level(self.isolation);
        let mut consumer = Consumer::new(config.set("allow.auto.create.topics", "false")?.set("fetch.max.wait.ms", "100")?)?;
        consumer.assign(partitions.iter().cloned())?;
        partitions.iter().try_for_each(|partition| consumer.seek(partition, SeekTo::Offset(self.ranges[partition].start)))?;
        Ok(consumer)
    }

    /// Stops fetching the partitions that have been read. Returns the number of offsets that are left.
    async fn drop_finished(&self, consumer: &Consumer, unread: &mut BTreeSet<TopicPartition>) -> milena_client::Result<u64> {
        let (mut finished, mut left) = (Vec::new(), 0);
        for partition in unread.iter() {
            match u64::try_from(self.ranges[partition].end - consumer.position(partition).await?) {
                Ok(0) | Err(_) => finished.push(partition.clone()),
                Ok(offsets) => left += offsets,
            }
        }
        consumer.pause(&finished)?;
        for partition in &finished {
            unread.remove(partition);
        }
        (self.progress)(size(self.ranges).saturating_sub(left));
        Ok(left)
    }
}

pub(super) fn size(ranges: &Ranges) -> u64 {
    ranges.values().map(|range| (range.end - range.start).unsigned_abs()).sum()
}

impl Digests {
    /// Returns whether it keeps one more key.
    fn add(&mut self, reduction: Reduction, range: &Range<i64>, record: &ConsumerRecord) -> bool {
        self.records += 1;
        self.has_transactions |= record.is_transactional();
        let offset = record.offset();
        match reduction {
            Reduction::Slices => {
                let slice = self.slices.entry(offset - (offset - range.start) % slice_width(range)).or_default();
                // A sum, because the digest of a record covers its offset.
                *slice = slice.wrapping_add(digest(record));
                false
            }
            Reduction::Keys => {
                let mut key = DefaultHasher::new();
                record.key().hash(&mut key);
                self.keys.insert(key.finish(), LastRecord { offset, digest: record.value().map(|_| digest(record)) }).is_none()
            }
        }
    }
}

fn digest(record: &ConsumerRecord) -> u64 {
    let mut hasher = DefaultHasher::new();
    let has_broker_time = record.timestamp_type() == TimestampType::LogAppendTime;
    (record.offset(), record.timestamp(), has_broker_time, record.key(), record.value()).hash(&mut hasher);
    record.headers().for_each(|header| header.hash(&mut hasher));
    hasher.finish()
}

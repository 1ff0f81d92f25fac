//! Compares the copies of a flow with their sources, by content: it needs neither offset syncs nor a running mirror.
//!
//! A copy is complete if it has the source's records in their order. Other records may lie between them, such as repeats. In a
//! compacted topic, each cluster may have removed other records, so only the last record of each key counts.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::slice::from_ref;
use std::time::Duration;

use milena_client::admin::{Admin, ConfigResource};
use milena_client::{Consumer, ConsumerRecord, SeekTo, TimestampType};
use milena_support::CollectByInsert;

use super::checkpoint::start_offsets;
use super::file::{CHECKPOINT, Plan, SOURCE};
use super::flow::{End, Flow, TopicFilter, is_share_group};
use super::metadata::partition_counts;
use crate::config::providers::Providers;
use crate::runtime::setup::Setup;
use crate::{Error, Result, TopicPartition};

/// A poll does not return for transaction markers, so the position is checked this often.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// The result of [`MirrorMaker::compare`](super::MirrorMaker::compare). It prints as one line for each partition and group.
#[derive(Debug, Default)]
pub struct Comparison {
    lines: Vec<String>,
    differences: usize,
}

/// Reads one partition at a time, up to the end that it had when the reading started.
struct Reader {
    admin: Admin,
    consumer: Consumer,
    partition: TopicPartition,
    end: i64,
    buffered: VecDeque<ConsumerRecord>,
}

struct Pair {
    flow: Flow,
    source: Reader,
    copy: Reader,
}

/// A description of what agrees, or of the difference.
type Verdict = std::result::Result<String, String>;

impl Comparison {
    /// The number of partitions and groups that differ.
    pub fn differences(&self) -> usize {
        self.differences
    }

    fn add(&mut self, subject: fmt::Arguments<'_>, verdict: Verdict) {
        self.differences += usize::from(verdict.is_err());
        self.lines.push(verdict.map_or_else(|text| format!("DIFFERS  {subject}: {text}"), |text| format!("ok       {subject}: {text}")));
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

pub(super) async fn flow(plan: &Plan, comparison: &mut Comparison) -> Result<()> {
    let (Some(records), Some(groups)) = (plan.connectors.get(SOURCE), plan.connectors.get(CHECKPOINT)) else { return Ok(()) };
    let keys = [Setup::keys(plan.plugins.connector(SOURCE)?), Setup::keys(plan.plugins.connector(CHECKPOINT)?)].concat();
    let mut options: crate::Properties = records.clone().into_iter().chain(groups.clone()).collect_by_insert();
    options.insert("name".to_owned(), plan.name.clone());
    let flow = Flow::new(&Providers::new(&plan.worker)?.resolve(&options)?.checked(&keys)?, &plan.clients)?;
    if !flow.config.list("transforms").is_empty() {
        return Err(Error::config("a flow with transforms cannot be compared, because they change its records"));
    }
    let mut pair = Pair { source: Reader::new(&flow, End::Source)?, copy: Reader::new(&flow, End::Target)?, flow };
    let mut compared = BTreeMap::new();
    for (topic, count, copied, is_compacted) in pair.topics().await? {
        for partition in (0..count).map(|index| TopicPartition::new(&topic, index)) {
            let verdict = match (partition.partition() < copied, is_compacted) {
                (false, _) => Err(format!("its copy {} does not exist", pair.flow.remote_partition(&partition))),
                (true, true) => pair.compare_keys(&partition).await?,
                (true, false) => pair.compare_records(&partition, SeekTo::Beginning, SeekTo::Beginning).await?,
            };
            comparison.add(format_args!("{} {partition}", plan.name), verdict);
            compared.extend((partition.partition() < copied).then_some((partition, is_compacted)));
        }
    }
    if compared.is_empty() && comparison.differences == 0 {
        comparison.add(format_args!("{}", plan.name), Err("no topic of the source matches the flow".to_owned()));
    }
    if pair.flow.interval("sync.group.offsets").is_some() {
        for group in pair.flow.groups(&pair.source.admin).await? {
            let verdict = pair.compare_group(&group.id, is_share_group(&group), &compared).await?;
            comparison.add(format_args!("{} group {:?}", plan.name, group.id), verdict);
        }
    }
    Ok(())
}

impl Pair {
    /// Each topic with its partition count, that of its copy, and whether either is compacted. Heartbeats never stop, and are left out.
    async fn topics(&self) -> Result<Vec<(String, i32, i32, bool)>> {
        let mut names = self.flow.topics(&TopicFilter::new(&self.flow.config, "")?, &self.source.admin).await?;
        names.retain(|name| !self.flow.is_heartbeats(name));
        let remotes: Vec<_> = names.iter().map(|name| self.flow.remote_name(name)).collect();
        let (copies, mut topics) = (partition_counts(&self.copy.admin, &remotes).await?, Vec::new());
        for (name, count) in partition_counts(&self.source.admin, &names).await? {
            let remote = self.flow.remote_name(&name);
            let copied = copies.get(&remote).copied().unwrap_or(0);
            let is_compacted = copied > 0 && (self.source.is_compacted(&name).await? || self.copy.is_compacted(&remote).await?);
            topics.push((name, count, copied, is_compacted));
        }
        Ok(topics)
    }

    async fn open(&mut self, partition: &TopicPartition, from: SeekTo, copy_from: SeekTo) -> Result<()> {
        self.source.open(partition.clone(), from).await?;
        self.copy.open(self.flow.remote_partition(partition), copy_from).await
    }

    async fn compare_records(&mut self, partition: &TopicPartition, from: SeekTo, copy_from: SeekTo) -> Result<Verdict> {
        self.open(partition, from, copy_from).await?;
        let (mut found, mut others) = (0_u64, 0_u64);
        while let Some(original) = self.source.next().await? {
            let before = others;
            loop {
                let (offset, end) = (original.offset(), self.source.end);
                match self.copy.next().await? {
                    Some(copy) if is_copy(&copy, &original) => break,
                    Some(_) => others += 1,
                    None if others == before => return Ok(Err(format!("the copy ends before offset {offset}; the source ends at {end}"))),
                    None => return Ok(Err(format!("the copy lacks the record at offset {offset}, or has it altered or out of order"))),
                }
            }
            found += 1;
        }
        while self.copy.next().await?.is_some() {
            others += 1;
        }
        Ok(Ok(format!("{found} records, and {others} others in the copy")))
    }

    /// Keeps two hashes for each key in memory.
    async fn compare_keys(&mut self, partition: &TopicPartition) -> Result<Verdict> {
        self.open(partition, SeekTo::Beginning, SeekTo::Beginning).await?;
        let (source, copy) = (self.source.last_values().await?, self.copy.last_values().await?);
        let differing = source.iter().filter(|(key, (value, _))| copy.get(key).and_then(|(copied, _)| *copied) != *value);
        let offsets: Vec<i64> = differing.map(|(_, (_, offset))| *offset).collect();
        let others = copy.iter().filter(|(key, (value, _))| value.is_some() && !source.contains_key(key)).count();
        Ok(match offsets.iter().min() {
            Some(first) => Err(format!("{} keys have another last value in the copy, first that of offset {first}", offsets.len())),
            None => Ok(format!("the last values of {} keys, and {others} other keys in the copy", source.len())),
        })
    }

    /// From its offsets in the target, the group must find every record that it has yet to read in the source.
    async fn compare_group(&mut self, group: &str, is_share: bool, compared: &BTreeMap<TopicPartition, bool>) -> Result<Verdict> {
        let (source, target) = (self.source.group_offsets(group, is_share).await?, self.copy.group_offsets(group, is_share).await?);
        let mut count = 0;
        for (partition, offset) in source {
            if let Some(original) = self.flow.original_partition(&partition) {
                match self.compare_own_offset(&partition, offset, &original, target.get(&original).copied()).await? {
                    Some(Err(difference)) => return Ok(Err(difference)),
                    checked => count += usize::from(checked.is_some()),
                }
            }
            let Some(is_compacted) = compared.get(&partition) else { continue };
            let remote = self.flow.remote_partition(&partition);
            let Some(translated) = target.get(&remote) else { return Ok(Err(format!("it has no offset for {remote}"))) };
            let end = self.copy.consumer.end_offsets(from_ref(&remote)).await?.remove(&remote).unwrap_or(0);
            if *translated > end {
                return Ok(Err(format!("its offset {translated} is beyond the end of {remote}")));
            }
            if !is_compacted
                && let Err(difference) = self.compare_records(&partition, SeekTo::Offset(offset), SeekTo::Offset(*translated)).await?
            {
                return Ok(Err(format!("from its offset {translated} in {remote}, {difference}")));
            }
            count += 1;
        }
        Ok(Ok(format!("offsets for {count} partitions")))
    }

    /// The source has `copy` from the target's `original`. There the group must find the next record that it has yet to read in the
    /// copy. `None` if either partition does not exist.
    async fn compare_own_offset(
        &mut self,
        copy: &TopicPartition,
        offset: i64,
        original: &TopicPartition,
        own_offset: Option<i64>,
    ) -> Result<Option<std::result::Result<(), String>>> {
        if !self.source.has(copy).await? || !self.copy.has(original).await? {
            return Ok(None);
        }
        let Some(own_offset) = own_offset else {
            let remedy = "set sync.group.offsets.own.topics.enabled=true";
            return Ok(Some(Err(format!("it reads {copy}, but has no offset for the target's own {original}; {remedy}"))));
        };
        self.source.open(copy.clone(), SeekTo::Offset(offset)).await?;
        let Some(unread) = self.source.next().await? else { return Ok(Some(Ok(()))) };
        // Retention or compaction may have removed that record, so only one before the group's offset is a difference.
        self.copy.open(original.clone(), SeekTo::Beginning).await?;
        let mut is_skipped = false;
        while let Some(record) = self.copy.next().await? {
            if is_copy(&unread, &record) {
                is_skipped = record.offset() < own_offset;
                if !is_skipped {
                    break;
                }
            }
        }
        let skip = || format!("from its offset {own_offset} in {original}, it misses the record at offset {} of {copy}", unread.offset());
        Ok(Some(if is_skipped { Err(skip()) } else { Ok(()) }))
    }
}

impl Reader {
    fn new(flow: &Flow, end: End) -> Result<Self> {
        let clients = flow.clients(end);
        let consumer = clients.consumer.without("group.id").set("enable.auto.commit", "false").set("allow.auto.create.topics", "false");
        let (admin, consumer) = (clients.admin.admin()?, consumer.set("auto.offset.reset", "earliest").consumer()?);
        Ok(Self { admin, consumer, partition: TopicPartition::new("", 0), end: 0, buffered: VecDeque::new() })
    }

    async fn open(&mut self, partition: TopicPartition, from: SeekTo) -> Result<()> {
        self.end = self.consumer.end_offsets(from_ref(&partition)).await?.remove(&partition).unwrap_or(0);
        self.consumer.assign([partition.clone()])?;
        self.consumer.seek(&partition, from)?;
        (self.partition, self.buffered) = (partition, VecDeque::new());
        Ok(())
    }

    async fn next(&mut self) -> Result<Option<ConsumerRecord>> {
        while self.buffered.is_empty() && self.consumer.position(&self.partition).await? < self.end {
            self.buffered = self.consumer.poll(POLL_TIMEOUT).await?.into();
        }
        Ok(self.buffered.pop_front_if(|record| record.offset() < self.end))
    }

    /// By the hash of each key: the hash of its last record, or `None` for a tombstone, and that record's offset.
    async fn last_values(&mut self) -> Result<HashMap<u64, (Option<u64>, i64)>> {
        let mut values = HashMap::new();
        while let Some(record) = self.next().await? {
            let value = record.value().map(|value| hash((value, Vec::from_iter(record.headers()))));
            values.insert(hash(record.key()), (value, record.offset()));
        }
        Ok(values)
    }

    async fn has(&self, partition: &TopicPartition) -> Result<bool> {
        let counts = partition_counts(&self.admin, &[partition.topic().to_owned()]).await?;
        Ok(counts.into_values().any(|count| partition.partition() < count))
    }

    async fn is_compacted(&self, topic: &str) -> Result<bool> {
        let resource = ConfigResource::topic(topic);
        let entries = self.admin.describe_configs(from_ref(&resource)).await?.remove(&resource).transpose()?.unwrap_or_default();
        Ok(entries.into_iter().any(|entry| entry.name == "cleanup.policy" && entry.value.is_some_and(|policy| policy.contains("compact"))))
    }

    async fn group_offsets(&self, group: &str, is_share: bool) -> Result<BTreeMap<TopicPartition, i64>> {
        if is_share {
            return start_offsets(&self.admin, group).await;
        }
        Ok(self
            .admin
            .list_group_offsets(group)
            .await?
            .into_iter()
            .map(|(partition, committed)| (partition, committed.offset))
            .collect_by_insert())
    }
}

fn is_copy(copy: &ConsumerRecord, original: &ConsumerRecord) -> bool {
    let has_own_time = copy.timestamp_type() == TimestampType::LogAppendTime || original.timestamp() < 0;
    (has_own_time || copy.timestamp() == original.timestamp())
        && (copy.key(), copy.value()) == (original.key(), original.value())
        && copy.headers().eq(original.headers())
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

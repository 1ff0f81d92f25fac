//! The part of a log that `milena consume` reads: where it starts, and when it has reached the end.
//!
//! Offsets cannot be counted to find either: transaction markers, aborted records and compaction leave offsets without a record.

use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use milena_admin::partitions::{Offsets, look_up};
use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{Consumer, ConsumerRecord, ErrorKind, SeekTo, TopicPartition};
use milena_support::CollectByInsert;

use crate::context::Context;
use crate::failure::Result;

/// A poll returns nothing when the position only passes markers, so positions are checked this often.
pub(super) const POSITION_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
pub(super) enum Start {
    At(SeekTo),
    /// This many records before the end of each partition.
    LastOfEach(usize),
    /// This many records before the end, in all partitions together.
    Last(usize),
    /// The first record at or after this time.
    Time(i64),
    /// From the first offset to before the second.
    Span(i64, i64),
}

/// The offset at which each partition ended when it was first assigned.
#[derive(Default)]
pub(super) struct Ends(Offsets);

impl Ends {
    /// Pauses the partitions that have been read to their end. Returns whether there is an assignment, and all of it has been read.
    pub(super) async fn reached(&mut self, consumer: &Consumer) -> Result<bool> {
        let assigned = consumer.assignment();
        self.look_up(consumer, assigned.iter()).await?;
        let mut done = 0;
        for partition in &assigned {
            let paused = match consumer.position(partition).await {
                Ok(position) if self.0.get(partition).is_none_or(|end| position < *end) => continue,
                position => position.and_then(|_| consumer.pause(std::slice::from_ref(partition))),
            };
            match paused {
                Ok(()) => done += 1,
                // A rebalance has taken the partition away.
                Err(error) if error.kind() == ErrorKind::InvalidState => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(done > 0 && done == assigned.len())
    }

    /// Moves the records that were written after the end to the back, and returns the number of the others.
    ///
    /// It does not await: a signal must not find the consumer with records that are neither printed nor rewound. A partition
    /// that was assigned during this poll has no end yet, and none of its records is too late.
    pub(super) fn split(&self, records: &mut [ConsumerRecord]) -> usize {
        let is_late = |record: &ConsumerRecord| self.0.get(record.topic_partition()).is_some_and(|end| record.offset() >= *end);
        records.sort_by_key(is_late);
        records.partition_point(|record| !is_late(record))
    }

    /// Ends each partition before its first record at or after `time`.
    pub(super) async fn lower_to_time(&mut self, consumer: &Consumer, time: i64) -> Result<()> {
        self.0 = at_time(consumer, &self.0, time).await?;
        Ok(())
    }

    /// The partitions whose end is the start of a transaction that is still open.
    pub(super) async fn held_back(&self, consumer: &Consumer, admin: &Admin) -> Result<Vec<TopicPartition>> {
        let mut partitions = consumer.assignment();
        let written = look_up(admin, &partitions, OffsetSpec::Latest).await?;
        let readable = consumer.end_offsets(&partitions).await?;
        partitions.retain(|partition| {
            let end = self.0.get(partition);
            end == readable.get(partition) && end < written.get(partition)
        });
        Ok(partitions)
    }

    async fn look_up(&mut self, consumer: &Consumer, partitions: impl Iterator<Item = &TopicPartition>) -> Result<()> {
        let new: Vec<_> = partitions.filter(|partition| !self.0.contains_key(partition)).cloned().collect();
        if !new.is_empty() {
            self.0.extend(consumer.end_offsets(&new).await?);
        }
        Ok(())
    }
}

/// Fails where [`assign`] would move to the nearest offset.
pub(super) async fn require_offset(consumer: &Consumer, partitions: &[TopicPartition], offset: i64) -> Result<()> {
    let ends = consumer.end_offsets(partitions).await?;
    for (partition, first) in consumer.beginning_offsets(partitions).await? {
        let end = ends.get(&partition).map_or(first, |end| first.max(*end));
        if !(first..=end).contains(&offset) {
            return crate::failure::rejected(format!(
                "offset {offset} is outside {partition}, whose offsets are {first} to {end}, and auto.offset.reset is none"
            ));
        }
    }
    Ok(())
}

/// Assigns `partitions` and seeks to `start`, or leaves the position to `auto.offset.reset`. Returns the ends that `start` refers to.
pub(super) async fn assign(
    consumer: &mut Consumer,
    partitions: &[TopicPartition],
    start: Option<Start>,
    context: &mut Context,
) -> Result<Ends> {
    let (firsts, mut ends) = (consumer.beginning_offsets(partitions).await?, consumer.end_offsets(partitions).await?);
    let starts = match start {
        None => Offsets::new(),
        Some(Start::At(SeekTo::Beginning)) => firsts,
        Some(Start::At(SeekTo::Offset(offset))) => {
            let nearest = |(partition, first): (TopicPartition, i64)| {
                let end = ends.get(&partition).map_or(first, |end| first.max(*end));
                let start = offset.clamp(first, end);
                if start != offset {
                    context
                        .warn(format!("offset {offset} is outside {partition}, whose offsets are {first} to {end}; starting at {start}"));
                }
                (partition, start)
            };
            firsts.into_iter().map(nearest).collect_by_insert()
        }
        Some(Start::At(_)) => ends.clone(),
        Some(Start::Time(time)) => at_time(consumer, &ends, time).await?,
        Some(Start::Span(from, to)) => {
            let nearest = |(partition, first): (TopicPartition, i64)| {
                let end = ends.get(&partition).copied().unwrap_or(first);
                // `:end` asks for whatever is there.
                if from < first && (from, to) != (0, i64::MAX) {
                    context.warn(format!("the records of {partition} before offset {first} have been deleted"));
                }
                (partition, from.min(end).max(first))
            };
            let starts = firsts.into_iter().map(nearest).collect_by_insert();
            ends.values_mut().for_each(|end| *end = to.min(*end));
            starts
        }
        Some(Start::LastOfEach(count)) => starts(&tails(consumer, &firsts, &ends, count).await?, &ends, usize::MAX),
        Some(Start::Last(count)) => starts(&tails(consumer, &firsts, &ends, count).await?, &ends, count),
    };
    consumer.assign(partitions.iter().cloned())?;
    consumer.resume(partitions)?;
    starts.iter().try_for_each(|(partition, offset)| consumer.seek(partition, SeekTo::Offset(*offset)))?;
    Ok(Ends(ends))
}

/// The offset of each partition's first record at or after `time`, or else its offset in `ends`.
pub(super) async fn at_time(consumer: &Consumer, ends: &Offsets, time: i64) -> Result<Offsets> {
    let found = consumer.offsets_for_times(ends.keys().map(|partition| (partition.clone(), time))).await?;
    let offset = |partition, end: i64| found.get(partition).and_then(Option::as_ref).map_or(end, |record| record.offset.min(end));
    Ok(ends.iter().map(|(partition, end)| (partition.clone(), offset(partition, *end))).collect_by_insert())
}

/// The timestamps and offsets of the last records of each partition, newest first.
type Tails = BTreeMap<TopicPartition, Vec<(i64, i64)>>;

/// Reads backwards in windows of doubling size, until each partition has yielded `count` records or has no more.
async fn tails(consumer: &mut Consumer, firsts: &Offsets, ends: &Offsets, count: usize) -> Result<Tails> {
    let (mut tails, mut unread, mut width) = (Tails::new(), ends.clone(), i64::try_from(count).unwrap_or(i64::MAX));
    let first = |partition: &TopicPartition| firsts.get(partition).copied().unwrap_or(0);
    loop {
        unread.retain(|partition, end| *end > first(partition) && tails.get(partition).map_or(0, Vec::len) < count);
        if unread.is_empty() {
            return Ok(tails);
        }
        let (partitions, mut window) = (Vec::from_iter(unread.keys().cloned()), Ends(unread.clone()));
        consumer.assign(partitions.iter().cloned())?;
        consumer.resume(&partitions)?;
        for (partition, end) in &mut unread {
            *end = end.saturating_sub(width).max(first(partition));
            consumer.seek(partition, SeekTo::Offset(*end))?;
        }
        let mut found = Tails::new();
        while !window.reached(consumer).await? {
            let mut records = consumer.poll(POSITION_INTERVAL).await?;
            let within = window.split(&mut records);
            for record in &records[..within] {
                found.entry(record.topic_partition().clone()).or_default().push((record.timestamp(), record.offset()));
            }
        }
        for (partition, records) in found {
            let tail = tails.entry(partition).or_default();
            tail.extend(records.into_iter().rev().take(count - tail.len()));
        }
        width = width.saturating_mul(2);
    }
}

/// The offsets from which `total` records of `tails` remain. Across partitions, the timestamps decide which are the last.
fn starts(tails: &Tails, ends: &Offsets, total: usize) -> Offsets {
    let mut starts = ends.clone();
    let mut newest: BinaryHeap<_> = tails.iter().filter_map(|(partition, tail)| Some((*tail.first()?, partition, 0))).collect();
    for _ in 0..total {
        let Some(((_, offset), partition, index)) = newest.pop() else { break };
        starts.insert(partition.clone(), offset);
        newest.extend(tails[partition].get(index + 1).map(|record| (*record, partition, index + 1)));
    }
    starts
}

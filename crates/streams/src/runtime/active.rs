//! A running task with its queues of fetched records. It takes them in event-time order across its partitions.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use milena_client::{CommittedOffset, Consumer, ConsumerRecord, TopicPartition};

use super::{Instance, usage};
use crate::store::Lease;
use crate::task::{Incoming, Task};
use crate::{Headers, Result};

/// A partition is paused while its queue waits for another partition and holds more than this. It resumes at a quarter.
const MAX_QUEUE_BYTES: usize = 4 << 20;
/// What a queued record takes besides its key and value.
const RECORD_OVERHEAD: usize = 64;
/// How long merged tasks wait for the unfetched records of one of them, so that an offline partition does not stop the others.
const MAX_MERGE_WAIT: Duration = Duration::from_secs(10);

/// What a task would process next. The least value among merged tasks decides what they do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Next {
    /// A record that has yet to be fetched, and so may have any event time.
    Awaited,
    At(i64),
    Nothing,
}

pub(super) struct ActiveTask {
    pub(super) task: Task,
    queues: Vec<Queue>,
    /// Since when the task has had records in some queues but not in all.
    idle_since: Option<Instant>,
    /// Since when its next record has been awaited.
    awaited_since: Option<Instant>,
    has_reported_overtaking: bool,
    /// Whether the committed offsets record another usage, so that they are committed again even without input.
    is_edited: bool,
    _lease: Lease,
}

struct Queue {
    partition: TopicPartition,
    /// An index into the task's inputs.
    input: usize,
    records: VecDeque<ConsumerRecord>,
    bytes: usize,
    /// The event time of the first record, once it is decoded.
    head_time: Option<i64>,
    paused: bool,
    /// The offset after the last record that was queued, or else the one that the task started at.
    fetched: Option<i64>,
    committed: Option<i64>,
    /// The constant part of the metadata of its offsets.
    usage: String,
    /// For a repartition topic, the latest event time that the task took from another input while this queue was empty.
    overtaken_until: Option<i64>,
}

impl ActiveTask {
    /// Starts `task` on `partitions`, each with its committed offset if it has one.
    pub(super) fn start(
        instance: &Instance,
        task: Task,
        lease: Lease,
        partitions: &BTreeMap<TopicPartition, Option<CommittedOffset>>,
        now: i64,
    ) -> Result<Self> {
        let times = partitions.values().flatten().filter_map(|committed| usage::stream_time(&committed.metadata));
        task.start(times.filter(|time| (0..=crate::window::MAX_TIME).contains(time)).max().unwrap_or(-1), now)?;
        let queue = |(input, source): (usize, &crate::task::Input)| {
            let (partition, records) = (source.partition.clone(), VecDeque::new());
            let committed = partitions.get(&partition)?.as_ref().map(|committed| committed.offset);
            let usage = usage::of(instance, &partition);
            // The topics of a foreign-key join have other names, and its results do not depend on their order.
            let overtaken_until =
                (instance.environment.graph.is_internal(source.topic) && partition.topic().ends_with("-repartition")).then_some(-1);
            Some(Queue {
                partition,
                input,
                records,
                bytes: 0,
                head_time: None,
                paused: true,
                fetched: committed,
                committed,
                usage,
                overtaken_until,
            })
        };
        let queues: Vec<Queue> = task.inputs.iter().enumerate().filter_map(queue).collect();
        let is_edited =
            queues.iter().any(|queue| partitions[&queue.partition].as_ref().is_some_and(|at| !at.metadata.ends_with(&queue.usage)));
        Ok(Self { queues, task, idle_since: None, awaited_since: None, has_reported_overtaking: false, is_edited, _lease: lease })
    }

    /// Queues records of one partition.
    pub(super) fn enqueue(&mut self, run: &[ConsumerRecord]) {
        let queue = self.queues.iter_mut().find(|queue| queue.partition == *run[0].topic_partition());
        let queue = queue.expect("a task has a queue for each of its partitions");
        queue.bytes += run.iter().map(size).sum::<usize>();
        queue.fetched = run.last().map(|last| last.offset() + 1);
        queue.records.extend(run.iter().cloned());
    }

    /// Takes up to `steps` steps, each an input record or something that has waited for an async call, and stops at `deadline`.
    /// Returns the number of input records, and whether the task can go on without more input or the end of a call.
    pub(super) fn process(&mut self, consumer: &Consumer, steps: usize, deadline: Instant) -> Result<(usize, bool)> {
        // Checked once for each empty queue: no records arrive during this call.
        let (mut allowed_empty, mut processed) = (0, 0);
        for _ in 0..steps {
            if !self.task.advance()? {
                if !self.task.has_room() || !self.process_next(consumer, &mut allowed_empty)? {
                    return Ok((processed, false));
                }
                processed += 1;
            }
            // Any one record may be slow.
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok((processed, true))
    }

    /// Returns false if the task must wait for more input. It may go on while `allowed_empty` queues are empty.
    fn process_next(&mut self, consumer: &Consumer, allowed_empty: &mut usize) -> Result<bool> {
        self.queues.iter_mut().try_for_each(|queue| queue.decode_head(&self.task))?;
        let empty = self.queues.iter().filter(|queue| queue.head_time.is_none()).count();
        if empty == 0 {
            self.idle_since = None;
        } else if empty == self.queues.len() || (empty > *allowed_empty && !self.may_skip_empty(consumer)) {
            return Ok(false);
        }
        *allowed_empty = empty;
        let heads = self.queues.iter_mut().filter_map(|queue| Some((queue.head_time?, queue)));
        let (timestamp, queue) = heads.min_by_key(|(time, _)| *time).expect("a queue has a record");
        if queue.overtaken_until.is_some_and(|time| timestamp < time) && !std::mem::replace(&mut self.has_reported_overtaking, true) {
            let advice = "a join may have seen a later record of its other input; raise max.task.idle.ms, or avoid the repartition";
            tracing::warn!(task = %self.task.id, topic = queue.partition.topic(), advice, "repartitioned_record_overtaken");
        }
        let (input, record) = (queue.input, queue.pop());
        if empty > 0 {
            let skipped = self.queues.iter_mut().filter(|queue| queue.head_time.is_none() && queue.input != input);
            skipped.filter_map(|queue| queue.overtaken_until.as_mut()).for_each(|time| *time = timestamp.max(*time));
        }
        self.task.process(input, &incoming(&record), timestamp).map(|()| true)
    }

    pub(super) fn next(&mut self, consumer: &Consumer) -> Result<Next> {
        self.queues.iter_mut().try_for_each(|queue| queue.decode_head(&self.task))?;
        let earliest = self.queues.iter().filter_map(|queue| queue.head_time).min();
        let next = match earliest {
            Some(time) if self.queues.iter().all(|queue| queue.head_time.is_some()) || self.may_skip_empty(consumer) => Next::At(time),
            None if self.task.environment.config.max_task_idle.is_none() || self.has_fetched_all(consumer) => Next::Nothing,
            Some(_) | None => {
                let waited = self.awaited_since.get_or_insert_with(Instant::now).elapsed();
                return Ok(if waited < MAX_MERGE_WAIT { Next::Awaited } else { Next::Nothing });
            }
        };
        self.awaited_since = None;
        Ok(next)
    }

    pub(super) fn has_queued_input(&self) -> bool {
        self.queues.iter().any(|queue| !queue.records.is_empty())
    }

    /// Pauses the partitions whose queues are full, and resumes the others.
    pub(super) fn regulate(&mut self, consumer: &Consumer) -> Result<()> {
        for queue in &mut self.queues {
            let pause = queue.bytes > if queue.paused { MAX_QUEUE_BYTES / 4 } else { MAX_QUEUE_BYTES };
            if std::mem::replace(&mut queue.paused, pause) != pause {
                let partition = std::slice::from_ref(&queue.partition);
                if pause { consumer.pause(partition) } else { consumer.resume(partition) }?;
            }
        }
        Ok(())
    }

    /// The offset to resume each partition at, and whether it is new. `positions` also step over transaction markers, but lack the
    /// partitions that the consumer has just lost.
    pub(super) fn offsets(
        &self,
        positions: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> impl Iterator<Item = (TopicPartition, CommittedOffset, bool)> {
        self.queues.iter().filter_map(|queue| {
            let queued = queue.records.front().map(|head| CommittedOffset::new(head.offset()));
            let next = queued.or_else(|| positions.get(&queue.partition).cloned()).or(queue.fetched.map(CommittedOffset::new))?;
            let is_new = self.is_edited || queue.committed != Some(next.offset);
            Some((queue.partition.clone(), next.with_metadata(usage::metadata(self.task.stream_time.get(), &queue.usage)), is_new))
        })
    }

    pub(super) fn on_committed(&mut self, offsets: &BTreeMap<TopicPartition, CommittedOffset>) {
        self.is_edited = false;
        for queue in &mut self.queues {
            queue.committed = offsets.get(&queue.partition).map(|committed| committed.offset).or(queue.committed);
        }
    }

    /// Each partition with its committed offset.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&TopicPartition, Option<i64>)> {
        self.queues.iter().map(|queue| (&queue.partition, queue.committed))
    }

    /// Whether to go on although some queues are empty, at the risk of taking records out of order (KIP-695).
    fn may_skip_empty(&mut self, consumer: &Consumer) -> bool {
        let Some(max_idle) = self.task.environment.config.max_task_idle else { return true };
        if !self.has_fetched_all(consumer) {
            return false;
        }
        max_idle == Duration::ZERO || self.idle_since.get_or_insert_with(Instant::now).elapsed() >= max_idle
    }

    /// Whether the partitions of the empty queues have no further records.
    fn has_fetched_all(&self, consumer: &Consumer) -> bool {
        self.queues.iter().filter(|queue| queue.head_time.is_none()).all(|queue| consumer.current_lag(&queue.partition) == Some(0))
    }
}

impl Queue {
    /// Decodes the first record, dropping those that the error handler skips.
    fn decode_head(&mut self, task: &Task) -> Result<()> {
        while let (None, Some(head)) = (self.head_time, self.records.front()) {
            self.head_time = task.decode(self.input, &incoming(head))?;
            if self.head_time.is_none() {
                self.pop();
            }
        }
        Ok(())
    }

    fn pop(&mut self) -> ConsumerRecord {
        let record = self.records.pop_front().expect("the head is queued");
        (self.bytes, self.head_time) = (self.bytes - size(&record), None);
        record
    }
}

pub(super) fn incoming(record: &ConsumerRecord) -> Incoming<'_> {
    let mut headers = Headers::default();
    record.headers().for_each(|(name, value)| headers.push(String::from_utf8_lossy(name), value));
    Incoming { offset: record.offset(), timestamp: record.timestamp(), key: record.key(), value: record.value(), headers }
}

fn size(record: &ConsumerRecord) -> usize {
    let headers: usize = record.headers().map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len)).sum();
    RECORD_OVERHEAD + headers + record.key().map_or(0, <[u8]>::len) + record.value().map_or(0, <[u8]>::len)
}

//! A running task with its queues of fetched records. It takes them in event-time order across its partitions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_client::{CommittedOffset, Consumer, ConsumerRecord, TopicPartition};

use super::backlog::Backlog;
use super::lookups::{Before, Lookups};
use super::notes::Notes;
use super::queue::{Head, Queue};
use super::retention::Retention;
use super::watermark::{Moment, Progress, Snapshot, WatermarkWait};
use super::{Instance, closings, histories, shapes, usage};
use crate::Result;
use crate::store::Lease;
use crate::task::{Task, TaskId};
use crate::topology::Order;

/// How long merged tasks wait for the unfetched records of one of them, so that an offline partition does not stop the others.
const MAX_MERGE_WAIT: Duration = Duration::from_secs(10);

pub(super) type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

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
    pub(super) retention: Retention,
    queues: Vec<Queue>,
    /// By queue.
    notes: Vec<Notes>,
    /// Since when the task has had records in some queues but not in all.
    idle_since: Option<Instant>,
    /// Since when its next record has been awaited.
    awaited_since: Option<Instant>,
    wait: Option<Wait>,
    /// Since when it has waited, and taken only the rows that its next record needs.
    held_since: Option<Instant>,
    /// Whether its last turn has left no input that it could process.
    has_caught_up: bool,
    lookups: Lookups,
    has_reported_overtaking: bool,
    /// The partitions whose input it may be repeating, each with the end of that input.
    repeats_until: BTreeMap<TopicPartition, i64>,
    _lease: Lease,
}

/// The task has a record, and waits for the watermark of a queue.
struct Wait {
    queue: usize,
    writer: i32,
}

enum Choice {
    /// The head of a queue. If it is a row that a record with an earlier time needs, `turn` is the time of that record.
    Take { queue: usize, time: i64, turn: Option<i64> },
    /// No queue has a record, or one that is empty may have an earlier one.
    AwaitFetch,
    /// It waits for a watermark, or for the end of an outage.
    Held,
}

impl ActiveTask {
    /// Starts `task` on `partitions`, each with its committed offset if it has one.
    pub(super) fn start(
        instance: &Instance,
        task: Task,
        (lease, retention): (Lease, Retention),
        partitions: &BTreeMap<TopicPartition, Option<CommittedOffset>>,
    ) -> Result<Self> {
        let graph = &instance.environment.graph;
        let metadata = || partitions.values().flatten().map(|committed| committed.metadata.as_str());
        let mut closed = -1;
        for progress in metadata().filter_map(Progress::committed) {
            progress.restore(&task);
            closed = closed.max(progress.closed);
        }
        let sorts = instance.watermarks.is_enabled;
        task.clocks.is_stamping.set(sorts);
        closings::restore(&task, &Vec::from_iter(metadata()));
        task.start(usage::latest_stream_time(metadata()).unwrap_or(-1), instance.environment.config.wall_clock())?;
        histories::restore(&task, &Vec::from_iter(metadata()));
        task.close_windows(closed)?;
        let mut queues = Vec::new();
        let mut notes = Vec::new();
        for (index, input) in task.inputs.iter().enumerate() {
            let Some(committed) = partitions.get(&input.partition) else { continue };
            let writers = match graph.order(input.topic) {
                Order::Offsets => 0,
                Order::Awaited | Order::Feedback => graph.subtopologies[graph.writer_of(input.topic)].task_count(&instance.topics.counts),
            };
            queues.push(Queue::new(&task, index, writers as usize, committed.clone()));
            notes.push(Notes::new(instance, &task, input, committed.as_ref())?);
        }
        let mut active = Self {
            lookups: Lookups::new(&task, &queues),
            task,
            retention,
            queues,
            notes,
            idle_since: None,
            awaited_since: None,
            wait: None,
            held_since: None,
            has_caught_up: false,
            has_reported_overtaking: false,
            repeats_until: BTreeMap::new(),
            _lease: lease,
        };
        active.queues.iter_mut().for_each(|queue| queue.allow_sorting(sorts));
        Ok(active)
    }

    /// Queues records of one partition.
    pub(super) fn enqueue(&mut self, instance: &Instance, run: &[ConsumerRecord]) -> Result<()> {
        let index = self.queues.iter().position(|queue| queue.partition == *run[0].topic_partition());
        let index = index.expect("a task has a queue for each of its partitions");
        self.notes[index].check(instance, run)?;
        self.queues[index].push(run, instance.watermarks.now());
        Ok(())
    }

    /// Notes the consumer's `positions`. They lack the partitions that it has just lost.
    pub(super) fn reach(&mut self, positions: &Offsets) {
        for (queue, notes) in self.queues.iter_mut().zip(&mut self.notes) {
            if let Some(position) = positions.get(&queue.partition) {
                queue.reach(position.offset);
                notes.backlog.iter_mut().for_each(|backlog| backlog.reach(position.offset));
            }
        }
    }

    /// Those of its compacted table inputs, each with the offset of its first unprocessed record.
    pub(super) fn backlogs(&mut self) -> impl Iterator<Item = (&mut Backlog, i64)> {
        self.notes.iter_mut().zip(&self.queues).filter_map(|(notes, queue)| Some((notes.backlog.as_mut()?, queue.processed())))
    }

    /// Notes that an earlier run may have sent the results of the input before `ends`.
    pub(super) fn expect_repeats(&mut self, ends: BTreeMap<TopicPartition, i64>) {
        self.task.may_repeat.set(!ends.is_empty());
        self.repeats_until = ends;
    }

    /// Whether it has an offset in `partition`, or has had a record of it.
    pub(super) fn has_begun(&self, partition: &TopicPartition) -> bool {
        self.queues.iter().any(|queue| queue.partition == *partition && queue.processed() >= 0)
    }

    pub(super) fn observe(&mut self, snapshot: &Snapshot) {
        self.queues.iter_mut().for_each(|queue| queue.observe(snapshot));
    }

    /// Takes up to `steps` steps, each an input record or something that has waited for an async call, and stops at `deadline`.
    /// Returns the number of input records, and whether the task can go on without more input or the end of a call.
    pub(super) fn process(&mut self, consumer: &Consumer, steps: usize, deadline: Instant) -> Result<(usize, bool)> {
        // Checked once for each empty queue: no records arrive during this call.
        let (mut allowed_empty, mut processed) = (0, 0);
        for _ in 0..steps {
            if !self.task.advance()? {
                if !self.task.has_room() {
                    return Ok((processed, false));
                }
                let Choice::Take { queue, time, turn } = self.choose(consumer, &mut allowed_empty)? else {
                    return Ok((processed, false));
                };
                self.note_overtaking(queue, time);
                self.queues[queue].process_head(&self.task, turn)?;
                processed += 1;
            }
            // Any one record may be slow.
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok((processed, true))
    }

    pub(super) fn next(&mut self, consumer: &Consumer) -> Result<Next> {
        let next = match self.choose(consumer, &mut 0)? {
            Choice::Take { time, turn, .. } => Next::At(turn.unwrap_or(time)),
            Choice::Held => Next::Nothing,
            Choice::AwaitFetch => {
                let is_empty = self.queues.iter().all(|queue| !queue.is_ready());
                if !(is_empty && (self.task.environment.config.max_task_idle.is_none() || self.has_fetched_all(consumer))) {
                    let waited = self.awaited_since.get_or_insert_with(Instant::now).elapsed();
                    return Ok(if waited < MAX_MERGE_WAIT { Next::Awaited } else { Next::Nothing });
                }
                Next::Nothing
            }
        };
        self.awaited_since = None;
        Ok(next)
    }

    /// Ends a turn: closes the windows that the watermark has passed, and tells the consumer what to fetch.
    pub(super) fn end_turn(&mut self, consumer: &Consumer) -> Result<()> {
        if let Some(closed) = self.queues.iter().find_map(|queue| queue.awaited()?.closed()) {
            self.task.close_windows(closed)?;
        }
        self.has_caught_up = self.wait.is_some() || !self.has_queued_input() && self.has_fetched_all(consumer);
        self.queues.iter_mut().try_for_each(|queue| queue.seek(consumer))?;
        self.regulate(consumer)
    }

    pub(super) fn has_queued_input(&self) -> bool {
        self.queues.iter().any(Queue::has_records)
    }

    /// Pauses the partitions whose queues are full, and resumes the others.
    pub(super) fn regulate(&mut self, consumer: &Consumer) -> Result<()> {
        self.queues.iter_mut().try_for_each(|queue| queue.regulate(consumer))
    }

    pub(super) fn wait(&self, now: Moment) -> Option<WatermarkWait> {
        let (Wait { queue, writer }, since) = (self.wait.as_ref()?, self.held_since?);
        let oldest = self.queues.iter().filter_map(Queue::held_since).min().unwrap_or(now);
        let held_for = Duration::from_millis(now.saturating_sub(oldest).try_into().unwrap_or(0));
        let queue = &self.queues[*queue];
        let upstream = TaskId { subtopology: self.task.environment.graph.writer_of(queue.topic()), partition: *writer };
        Some(WatermarkWait {
            task: self.task.id.to_string(),
            topic: queue.partition.topic().to_owned(),
            upstream_task: upstream.to_string(),
            waited: since.elapsed().max(held_for),
        })
    }

    /// The offset to resume each partition at, and whether it or its metadata is new. The task must be flushed. `complete` comes from
    /// [`usage::completeness`].
    pub(super) fn offsets(&mut self, complete: &dyn Fn(&TopicPartition) -> String) -> Vec<(TopicPartition, CommittedOffset, bool)> {
        let progress = self.progress();
        let kept =
            [self.retention.field(&self.task), histories::field(&self.task), closings::field(&self.task), shapes::held_results(&self.task)]
                .concat();
        let mut offsets = Vec::new();
        for (queue, notes) in self.queues.iter_mut().zip(&self.notes) {
            let Some((offset, lanes)) = queue.resume_point() else { continue };
            let progress = progress.as_ref().map(|progress| progress.after(queue.last).to_field()).unwrap_or_default();
            let fields = format!("{progress}{lanes}{kept}{}{}", complete(&queue.partition), notes.fields());
            let metadata = usage::metadata(self.task.stream_time.get(), &fields);
            let is_new = queue.committed.as_ref().is_none_or(|committed| committed.offset != offset || committed.metadata != metadata);
            offsets.push((queue.partition.clone(), CommittedOffset::new(offset).with_metadata(metadata), is_new));
        }
        offsets
    }

    /// The committed offsets with the progress since then, if that is news for a task downstream.
    pub(super) fn announcements(&mut self) -> Offsets {
        let Some(progress) = self.progress().filter(Progress::has_readers) else { return Offsets::new() };
        let mut offsets = Offsets::new();
        let mut is_news = false;
        for (queue, notes) in self.queues.iter_mut().zip(&mut self.notes) {
            let (Some((processed, _)), Some(committed)) = (queue.resume_point(), &queue.committed) else { continue };
            let ahead = progress.after(queue.last).to_ahead_field(processed);
            is_news |= ahead != notes.ahead;
            let metadata = usage::with_field(&committed.metadata, &ahead);
            offsets.insert(queue.partition.clone(), CommittedOffset::new(committed.offset).with_metadata(metadata));
            notes.ahead = ahead;
        }
        if is_news { offsets } else { Offsets::new() }
    }

    /// Makes the next [`announcements`](Self::announcements) repeat the last ones.
    pub(super) fn forget_announcements(&mut self) {
        self.notes.iter_mut().for_each(|notes| notes.ahead.clear());
    }

    pub(super) fn on_committed(&mut self, offsets: &Offsets) {
        self.retention.on_committed();
        self.repeats_until.retain(|partition, end| offsets.get(partition).is_none_or(|committed| committed.offset < *end));
        self.task.may_repeat.set(!self.repeats_until.is_empty());
        for queue in &mut self.queues {
            if let Some(committed) = offsets.get(&queue.partition) {
                queue.committed = Some(committed.clone());
            }
        }
    }

    /// Each partition with its committed offset.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&TopicPartition, Option<&CommittedOffset>)> {
        self.queues.iter().map(|queue| (&queue.partition, queue.committed.as_ref()))
    }

    /// `None` while it has unfinished records, or if it takes no part in watermarks.
    fn progress(&self) -> Option<Progress> {
        if self.has_caught_up {
            self.task.clocks.confirm(self.task.wall_clock.get());
        }
        (self.task.clocks.is_stamping.get() && self.task.is_drained()).then(|| Progress::of(&self.task)).flatten()
    }

    /// Finds the queue with the earliest record. The task may go on while `allowed_empty` queues are empty.
    fn choose(&mut self, consumer: &Consumer, allowed_empty: &mut usize) -> Result<Choice> {
        let mut earliest = None;
        for (index, queue) in self.queues.iter_mut().enumerate() {
            queue.update_head(&self.task)?;
            match queue.head {
                Head::Ready { time, offset, .. } if earliest.is_none_or(|(_, least, _)| time < least) => {
                    earliest = Some((index, time, offset));
                }
                Head::Unavailable => return Ok(Choice::Held),
                Head::Ready { .. } | Head::AwaitsWriter(_) | Head::Absent => {}
            }
        }
        let before = match self.earlier_writer(earliest) {
            Some((queue, writer)) => Some(Before::Writer { queue, writer }),
            None => earliest.and_then(|(chosen, time, _)| self.lookups.before(chosen, time, &self.queues)),
        };
        if let Some(Before::Writer { queue, writer }) = before {
            self.held_since.get_or_insert_with(Instant::now);
            self.wait = Some(Wait { queue, writer });
            return Ok(Choice::Held);
        }
        self.wait = None;
        self.held_since.take_if(|_| before.is_none());
        let Some((chosen, time, _)) = earliest else { return Ok(Choice::AwaitFetch) };
        let empty = self.queues.iter().filter(|queue| queue.is_unknown()).count();
        if empty == 0 {
            self.idle_since = None;
        } else if empty > *allowed_empty && !self.may_skip_empty(consumer) {
            return Ok(Choice::AwaitFetch);
        }
        *allowed_empty = empty;
        Ok(match before {
            Some(Before::Row(queue, row)) => Choice::Take { queue, time: row, turn: Some(time) },
            Some(Before::Fetch | Before::Writer { .. }) => Choice::AwaitFetch,
            None => Choice::Take { queue: chosen, time, turn: None },
        })
    }

    /// The queue and the upstream task that the task must wait for. `earliest` is the queue, time and offset of the first ready record.
    fn earlier_writer(&self, earliest: Option<(usize, i64, i64)>) -> Option<(usize, i32)> {
        let mut others = self.queues.iter().enumerate().filter(|(_, queue)| !queue.is_ready());
        let Some((chosen, time, offset)) = earliest else {
            return others
                .find_map(|(index, queue)| if let Head::AwaitsWriter(writer) = queue.head { Some((index, writer)) } else { None });
        };
        let written = || self.queues[chosen].written_by(offset);
        let yields_tie = |index: usize| index > chosen && !self.lookups.may_follow(chosen, index);
        others.find_map(|(index, queue)| Some((index, queue.awaited()?.earlier_writer(time, written, |_| yields_tie(index))?)))
    }

    fn note_overtaking(&mut self, chosen: usize, time: i64) {
        if self.queues.len() == 1 {
            return;
        }
        let is_overtaken = self.notes[chosen].overtaken_until.is_some_and(|until| time < until) && !self.queues[chosen].has_head_ahead();
        if is_overtaken && !std::mem::replace(&mut self.has_reported_overtaking, true) {
            let advice = "a join may have seen a later record of its other input; raise milena.watermark.idle.ms, or avoid the repartition";
            tracing::warn!(task = %self.task.id, topic = self.queues[chosen].partition.topic(), advice, "repartitioned_record_overtaken");
        }
        for (index, notes) in self.notes.iter_mut().enumerate() {
            if !self.queues[index].is_ready() && !self.lookups.may_follow(index, chosen) {
                notes.overtaken_until = notes.overtaken_until.map(|until| time.max(until));
            }
        }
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
        self.queues.iter().filter(|queue| queue.is_unknown()).all(|queue| consumer.current_lag(&queue.partition) == Some(0))
    }
}

//! Derives from the group's offsets and the ends of the partitions what each writer of a tracked topic may still send. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_support::{ByInsert, CollectByInsert};

use super::{Moment, Pending, Progress};
use crate::runtime::usage::hash;
use crate::task::{Environment, Sent};
use crate::topology::{Graph, Order, TopicId};
use crate::window::millis;

/// A topic and a partition.
pub(super) type Place = (TopicId, i32);

/// What the observer has read in one round.
#[derive(Default)]
pub(super) struct Reading {
    /// For each partition, the offset up to which its task has processed it, and that task's times.
    pub(super) published: BTreeMap<Place, (i64, Option<Progress>)>,
    /// After the offsets were read, and before the ends were requested.
    pub(super) at: Moment,
    pub(super) ends: BTreeMap<Place, i64>,
    /// After the ends were read.
    pub(super) listed_at: Moment,
    /// The partition counts, by topic.
    pub(super) counts: Vec<i32>,
}

#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) ends: BTreeMap<Place, i64>,
    pub(crate) listed_at: Moment,
    pub(crate) writers: BTreeMap<TopicId, Arc<Writers>>,
}

/// The tasks that write one topic, as of its partitions' ends in the same snapshot (M2).
#[derive(Debug)]
pub(crate) struct Writers {
    /// By partition.
    pub(super) tasks: Vec<Writer>,
    /// No later record has an earlier `Stamp::latest`, unless its input was idle.
    pub(super) closed: i64,
}

/// The results of all the input that had been written `at` a moment precede the offset `end`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Complete {
    pub(crate) at: Moment,
    pub(crate) end: i64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Writer {
    /// No later record has an earlier `Stamp::order`.
    pub(super) clock: i64,
    pub(super) inputs: Promise,
}

/// How far a task has processed the input partitions that its records stem from, directly or through other tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Promise {
    /// The partitions that are not idle cause no record with an earlier order. It is the maximum if all are idle.
    pub(super) clock: i64,
    /// The least time of the last record of each of those partitions. Only input that is out of order comes before it.
    pub(super) last: i64,
    /// All that had been written to them by this moment is processed.
    pub(super) processed_at: Moment,
    /// A record that was written by this moment has waited long enough for them.
    pub(super) waited_out: Moment,
    /// The other partitions were idle and completely processed at this moment.
    pub(super) idle_at: Moment,
}

pub(super) struct Tracker {
    graph: Arc<Graph>,
    /// Of the topics' names.
    hashes: Vec<String>,
    /// For each tracked topic, the sources whose records reach it.
    sources: BTreeMap<TopicId, Vec<TopicId>>,
    idle: i64,
    max_wait: i64,
    inputs: BTreeMap<Place, Input>,
    relays: BTreeMap<Place, Relay>,
}

/// A partition of an external topic.
struct Input {
    end: i64,
    changed_at: Moment,
    /// When each end was seen.
    pending: Pending<Moment>,
    /// All that was written by this moment is processed.
    processed_at: Moment,
}

/// A partition of a tracked topic whose reader writes another.
struct Relay {
    /// The promise of its writers, with the time up to which the reader must have closed its windows.
    pending: Pending<(Promise, i64)>,
    fulfilled: Promise,
}

impl Writers {
    /// For a partition that had this `end` in their snapshot. The error names a writer that has yet to process input from before `moment`.
    pub(crate) fn complete(&self, end: i64, moment: Moment) -> Result<Complete, i32> {
        let slowest = (0..).zip(&self.tasks).min_by_key(|(_, writer)| writer.inputs.complete_at());
        match slowest.map(|(partition, writer)| (partition, writer.inputs.complete_at())) {
            Some((partition, at)) if at < moment => Err(partition),
            Some((_, at)) => Ok(Complete { at, end }),
            None => Ok(Complete { at: moment, end }),
        }
    }
}

impl Promise {
    pub(super) const NONE: Self = Self { clock: -1, last: -1, processed_at: Moment::MIN, waited_out: Moment::MIN, idle_at: Moment::MAX };
    /// That of a task without inputs.
    pub(super) const ALL: Self =
        Self { clock: i64::MAX, last: i64::MAX, processed_at: Moment::MAX, waited_out: Moment::MAX, idle_at: Moment::MAX };

    /// Whether a record that had been `written` by a moment need not wait for the task (M1). `follows` says whether a time is after it.
    pub(super) fn clears(self, written: Moment, follows: impl Fn(i64) -> bool) -> bool {
        // This serves a task that sends little, for example behind a filter. It never applies within a backlog.
        let has_passed = follows(self.last) && self.processed_at >= written;
        self.idle_at >= written && (follows(self.clock) || has_passed || self.waited_out >= written)
    }

    /// All that had been written to any of the partitions by this moment is processed.
    pub(super) fn complete_at(self) -> Moment {
        self.processed_at.min(self.idle_at)
    }

    fn and(self, other: Self) -> Self {
        Self {
            clock: self.clock.min(other.clock),
            last: self.last.min(other.last),
            processed_at: self.processed_at.min(other.processed_at),
            waited_out: self.waited_out.min(other.waited_out),
            idle_at: self.idle_at.min(other.idle_at),
        }
    }
}

/// The topics whose offsets and ends a reading needs: the sources of every sub-topology that reads or writes a tracked topic.
pub(super) fn observed_topics(graph: &Graph) -> Vec<TopicId> {
    let is_tracked = |topic: TopicId| graph.is_tracked(topic);
    let parts = graph.subtopologies.iter();
    let involved = parts.filter(|part| part.sources.iter().any(|(topic, _)| is_tracked(*topic)) || graph.written_by(part).any(is_tracked));
    Vec::from_iter(BTreeSet::by_insert(involved.flat_map(|part| &part.sources).map(|(topic, _)| *topic)))
}

impl Tracker {
    pub(super) fn new(environment: &Environment) -> Self {
        Self {
            graph: environment.graph.clone(),
            hashes: environment.topics.iter().map(|name| hash(name)).collect(),
            sources: environment.graph.tracked_topics().map(|topic| (topic, environment.graph.sources_of(topic))).collect_by_insert(),
            idle: millis(environment.config.watermark_idle),
            max_wait: millis(environment.config.watermark_max_wait()),
            inputs: BTreeMap::new(),
            relays: BTreeMap::new(),
        }
    }

    pub(super) fn update(&mut self, reading: Reading) -> Snapshot {
        let mut round = Round { reading: &reading, promises: BTreeMap::new(), writers: BTreeMap::new() };
        for topic in Vec::from_iter(self.graph.tracked_topics()) {
            self.writers(&mut round, topic);
        }
        Snapshot { writers: round.writers, ends: reading.ends, listed_at: reading.listed_at }
    }

    fn writers(&mut self, round: &mut Round<'_>, topic: TopicId) -> Arc<Writers> {
        if let Some(known) = round.writers.get(&topic) {
            return known.clone();
        }
        let (part, sources) = (self.graph.writer_of(topic), self.sources[&topic].clone());
        let mut tasks = Vec::new();
        // The least `latest` of the writers that have input left, and the greatest of all.
        let mut least_busy: Option<i64> = None;
        let mut greatest = -1;
        for partition in 0..self.graph.subtopologies[part].task_count(&round.reading.counts) {
            let mut sent = Sent::NOTHING;
            let mut inputs = Promise::ALL;
            for place in sources.iter().map(|source| (*source, partition)).filter(|place| partition < round.reading.counts[place.0]) {
                sent = round.reading.progress(place).map_or(sent, |progress| sent.max(progress.sent_to(&self.hashes[topic])));
                // Other topics can lead back to the task of the foreign key, which would then wait for itself.
                if self.graph.round_trips.contains(&topic) || !self.graph.foreign_key_topics.contains(&place.0) {
                    inputs = inputs.and(self.promise(round, part, place));
                }
            }
            if inputs.clock < i64::MAX || inputs.idle_at < round.reading.at {
                least_busy = Some(least_busy.map_or(sent.latest, |least| least.min(sent.latest)));
            }
            greatest = greatest.max(sent.latest);
            tasks.push(Writer { clock: sent.order, inputs });
        }
        let writers = Arc::new(Writers { tasks, closed: least_busy.unwrap_or(greatest) });
        round.writers.insert(topic, writers.clone());
        writers
    }

    /// The promise for one source of the sub-topology `part`. The recursion ends, because feedback topics are left out.
    fn promise(&mut self, round: &mut Round<'_>, part: usize, place: Place) -> Promise {
        if let Some(known) = round.promises.get(&place) {
            return *known;
        }
        let promise = match self.graph.order(place.0) {
            Order::Offsets if !self.graph.is_internal(place.0) => self.input(round.reading, place),
            Order::Offsets | Order::Awaited if self.graph.is_tracked(place.0) => {
                let writers = self.writers(round, place.0);
                self.relay(round.reading, part, place, &writers)
            }
            Order::Offsets | Order::Awaited | Order::Feedback => Promise::ALL,
        };
        round.promises.insert(place, promise);
        promise
    }

    fn input(&mut self, reading: &Reading, place: Place) -> Promise {
        let (end, processed) = (reading.ends[&place], reading.processed(place));
        let new = || Input { end, changed_at: reading.at, pending: Pending::default(), processed_at: Moment::MIN };
        let input = self.inputs.entry(place).or_insert_with(new);
        if input.end != end {
            input.end = end;
            input.changed_at = reading.at;
        }
        input.pending.push(end, reading.at);
        if let Some((_, moment)) = input.pending.take(|end, _| end <= processed) {
            input.processed_at = moment;
        }
        if processed >= end && reading.at - input.changed_at >= self.idle {
            return Promise { idle_at: reading.at, ..Promise::ALL };
        }
        Promise {
            last: reading.progress(place).map_or(-1, |progress| progress.last),
            processed_at: input.processed_at,
            waited_out: input.processed_at.saturating_sub(self.max_wait),
            ..Promise::NONE
        }
    }

    /// The promise of `writers` holds for their reader too, once it has processed their records and released the results that are due.
    fn relay(&mut self, reading: &Reading, part: usize, place: Place, writers: &Writers) -> Promise {
        let of_writer = |writer: &Writer| Promise { clock: writer.inputs.clock.max(writer.clock), ..writer.inputs };
        let mut promise = writers.tasks.iter().map(of_writer).fold(Promise::ALL, Promise::and);
        let mut needs_closed = -1;
        if !self.graph.subtopologies[part].closing.suppressions.is_empty() {
            needs_closed = writers.closed;
            if promise.clock < i64::MAX {
                promise.clock = promise.clock.min(writers.closed);
            }
        }
        let processed = reading.processed(place);
        // A task that publishes no progress does not close windows by watermarks either.
        let closed = reading.progress(place).map_or(i64::MAX, |progress| progress.closed);
        let relay = self.relays.entry(place).or_insert_with(|| Relay { pending: Pending::default(), fulfilled: Promise::NONE });
        relay.pending.push(reading.ends[&place], (promise, needs_closed));
        if let Some((_, (promise, _))) = relay.pending.take(|end, (_, needed)| end <= processed && *needed <= closed) {
            relay.fulfilled = promise;
        }
        relay.fulfilled
    }
}

impl Reading {
    fn progress(&self, place: Place) -> Option<&Progress> {
        self.published.get(&place)?.1.as_ref()
    }

    fn processed(&self, place: Place) -> i64 {
        self.published.get(&place).map_or(0, |(offset, _)| *offset)
    }
}

/// What one update has derived so far. Each partition takes a reading only once.
struct Round<'a> {
    reading: &'a Reading,
    promises: BTreeMap<Place, Promise>,
    writers: BTreeMap<TopicId, Arc<Writers>>,
}

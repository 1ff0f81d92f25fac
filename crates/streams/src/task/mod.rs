//! A task: one sub-topology's operators and stores for one partition. It does no network I/O, so the runtime and the test driver
//! share it.
//!
//! Invariants
//! - K1: no store is borrowed while a record is forwarded.
//! - K2: a store failure or a transient one is never passed to an error handler, because skipping the record would lose it.
//! - K3: a flush ends only when no record waits for an async call, so a commit never passes an unfinished record.
//!
//! Reading order: this file, `flush`, `pipeline`, `calls`, `order`, `clock`, `rows`, `dropped`, `limits`.

mod calls;
mod clock;
mod dropped;
mod flush;
mod limits;
mod order;
mod pipeline;
mod rows;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;

use fjall::Slice;
use milena_client::TopicPartition;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub(crate) use self::calls::{Outcome, Start};
pub(crate) use self::clock::is_ahead;
pub(crate) use self::dropped::Late;
pub(crate) use self::flush::{Flush, Progress};
use self::limits::Limits;
pub(crate) use self::limits::TopicLimits;
use self::order::Clocks;
pub(crate) use self::order::{LAST, Sent, Stamp};
use self::pipeline::Pipeline;
pub(crate) use self::rows::Gone;
use crate::Throttle;
use crate::executor::Background;
use crate::metrics::Counters;
use crate::operator::{Change, Context, Operator, Source};
use crate::store::{Backend, Logged, Store};
use crate::topology::{Graph, NodeId, NodeKind, StoreId, TableInput, Topic, TopicId};
use crate::window::MAX_TIME;
use crate::{Clock, Error, ErrorHandler, ErrorKind, Headers, Result, StreamsConfig, Timer, Topology};

/// What a batch with one record takes besides the key, value and headers.
const RECORD_OVERHEAD: usize = 128;
/// The longest error message in a dead-letter header.
const MAX_MESSAGE_BYTES: usize = 1000;

/// Identifies a task. It is shown as `<sub-topology>_<partition>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct TaskId {
    pub(crate) subtopology: usize,
    pub(crate) partition: i32,
}

/// What all tasks of an instance share.
pub(crate) struct Environment {
    pub(crate) graph: Arc<Graph>,
    pub(crate) config: StreamsConfig,
    /// The names of the graph's topics, followed by the dead-letter topics.
    pub(crate) topics: Vec<String>,
    pub(crate) globals: Vec<(StoreId, Backend)>,
    pub(crate) counters: Counters,
    pub(crate) limits: Limits,
    /// By store.
    late_warnings: Throttle,
    /// By node.
    null_warnings: Throttle,
    /// By topic.
    pub(crate) outage_warnings: Throttle,
    /// Runs async operators, and is the current runtime while application code runs.
    pub(crate) application_runtime: Background,
    /// False in a test driver, for which no timestamp is in the future.
    pub(crate) has_system_time: bool,
}

/// An input record.
pub(crate) struct Incoming<'a> {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Headers,
}

/// The input record that a piece of work stems from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Origin {
    /// An index into the task's inputs.
    pub(crate) input: usize,
    pub(crate) offset: i64,
}

/// The input record with a task's latest event time.
#[derive(Clone, Copy)]
struct Latest {
    origin: Origin,
    /// After a repartition, the partition of the task that sent it.
    writer: Option<i32>,
}

/// The records that a thread's tasks have produced and that it has yet to send.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) records: Vec<Outgoing>,
    pub(crate) bytes: usize,
    /// The changelog records of the commit in progress. They must not be stored before the others (W6).
    pub(crate) changelog: Vec<Outgoing>,
}

#[derive(Clone)]
pub(crate) struct Outgoing {
    pub(crate) topic: TopicId,
    pub(crate) route: Route,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Slice>,
    pub(crate) value: Option<Slice>,
    pub(crate) headers: Headers,
    /// It follows the other headers.
    pub(crate) stamp: Option<Stamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// The producer's partitioner decides.
    Default,
    /// By the hash of this many leading bytes of the key.
    KeyPrefix(usize),
    Partition(i32),
}

pub(crate) struct Task {
    pub(crate) id: TaskId,
    pub(crate) environment: Arc<Environment>,
    pub(crate) inputs: Vec<Input>,
    pub(crate) outbox: Rc<RefCell<Outbox>>,
    /// By node ID.
    pub(crate) operators: Vec<Option<RefCell<Box<dyn Operator>>>>,
    /// By store ID.
    stores: Vec<Option<RefCell<Store>>>,
    pub(crate) origin: Cell<Option<Origin>>,
    /// The latest event time processed; -1 before the first record.
    pub(crate) stream_time: Cell<i64>,
    /// The record that has `stream_time`, unless the task has started since.
    latest: Cell<Option<Latest>>,
    /// The time of the record for which a join reads a table in event time.
    as_of: Cell<Option<i64>>,
    /// The history that has lacked the version for that record.
    gone: Cell<Option<Gone>>,
    /// For a history, the time from which it has been kept. The default is 0.
    pub(crate) kept_since: RefCell<BTreeMap<StoreId, i64>>,
    pub(crate) wall_clock: Cell<i64>,
    pub(crate) clocks: Clocks,
    /// Whether a run that crashed may have sent results of the current input.
    pub(crate) may_repeat: Cell<bool>,
    /// Whether the table update in progress replaces others that such a run may have sent.
    pub(crate) is_repairing: Cell<bool>,
    /// The nodes that wait for the current record to reach every operator.
    pub(crate) unsettled: RefCell<BTreeSet<NodeId>>,
    /// By the number in their `Timer`.
    timers: RefCell<BTreeMap<usize, Scheduled>>,
    next_timer: Cell<usize>,
    /// Present if the task has an async operator.
    pub(crate) pipeline: Option<Pipeline>,
}

pub(crate) struct Input {
    pub(crate) partition: TopicPartition,
    pub(crate) topic: TopicId,
    node: NodeId,
    source: RefCell<Box<dyn Source>>,
}

#[derive(Clone, Copy)]
struct Scheduled {
    node: NodeId,
    clock: Clock,
    interval: i64,
    due: i64,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

impl Environment {
    pub(crate) fn new(topology: &Topology, config: StreamsConfig, globals: Vec<(StoreId, Backend)>) -> Result<Self> {
        let mut topics = topology.graph.topic_names(&config.application_id);
        topics.extend(config.dead_letter_topics().cloned());
        let application_runtime = Background::start("stream-async", config.threads)?;
        Ok(Self {
            graph: topology.graph.clone(),
            config,
            topics,
            globals,
            counters: Counters::default(),
            limits: Limits::default(),
            late_warnings: Throttle::default(),
            null_warnings: Throttle::default(),
            outage_warnings: Throttle::default(),
            application_runtime,
            has_system_time: true,
        })
    }

    pub(crate) fn topic(&self, topic: TopicId) -> Topic<'_> {
        Topic { name: &self.topics[topic], spec: &self.graph.topics[topic] }
    }

    /// Whether the topology reads `topic`. The offsets of any other topic are never updated, so they may be from long ago.
    pub(crate) fn reads(&self, topic: &str) -> bool {
        self.graph.inputs().any(|input| self.topics[input] == topic)
    }

    /// Writes `records` of a partition of `changelog` to `backend`. The partition has then been read up to `next_offset`.
    pub(crate) fn restore<'a>(
        &self,
        backend: &Backend,
        changelog: TopicId,
        records: impl Iterator<Item = Incoming<'a>>,
        (partition, next_offset): (i32, i64),
    ) -> Result<()> {
        let topic = self.topic(changelog);
        if !topic.has_codec() {
            let logged = records.filter_map(|record| {
                Some(Logged { key: record.key?, value: record.value, timestamp: record.timestamp, reached: flush::reached(&record) })
            });
            return backend.restore(logged, partition, next_offset);
        }
        let convert = |record: Incoming<'a>| {
            let at_record =
                |error: Error| error.with_kind(ErrorKind::Deserialization).at(&TopicPartition::new(topic.name, partition), record.offset);
            Ok((caught(|| topic.inbound(&record)).map_err(at_record)?, record.timestamp, flush::reached(&record)))
        };
        let _runtime = self.application_runtime.enter();
        let rows = records.map(convert).collect::<Result<Vec<_>>>()?;
        let logged = rows.iter().filter_map(|&(ref row, timestamp, reached)| {
            Some(Logged { key: row.key.as_deref()?, value: row.value.as_deref(), timestamp, reached })
        });
        backend.restore(logged, partition, next_offset)
    }

    pub(crate) fn global(&self, store: StoreId) -> Option<&Backend> {
        self.globals.iter().find(|(id, _)| *id == store).map(|(_, backend)| backend)
    }

    /// Applies the configured handler to `error`, which `record` caused. Returns the dead letter to send, if any.
    pub(crate) fn handle(&self, error: Error, record: &Incoming<'_>) -> Result<Option<Outgoing>> {
        let topic = match self.handler_for(&error) {
            ErrorHandler::Fail => return Err(error),
            ErrorHandler::Skip => None,
            ErrorHandler::DeadLetter(topic) => self.topics.iter().rposition(|name| name == topic),
        };
        self.counters.records_failed.add(1);
        tracing::warn!(error = ?error.to_string(), dead_letter_topic = topic.map(|topic| &self.topics[topic]), "record_skipped");
        Ok(topic.map(|topic| self.dead_letter(topic, &error, record)))
    }

    fn handler_for(&self, error: &Error) -> &ErrorHandler {
        if error.is_transient() || error.is_handled() {
            return &ErrorHandler::Fail;
        }
        if error.kind() == ErrorKind::Deserialization { &self.config.on_deserialization_error } else { &self.config.on_processing_error }
    }

    fn dead_letter(&self, topic: TopicId, error: &Error, record: &Incoming<'_>) -> Outgoing {
        let describe = |mut headers: Headers| {
            let message = &error.message()[..error.message().floor_char_boundary(MAX_MESSAGE_BYTES)];
            headers.push("__streams.errors.exception", Some(format!("{:?}", error.kind()).as_bytes()));
            headers.push("__streams.errors.message", Some(message.as_bytes()));
            if let Some((partition, offset)) = error.record() {
                headers.push("__streams.errors.topic", Some(partition.topic().as_bytes()));
                headers.push("__streams.errors.partition", Some(partition.partition().to_string().as_bytes()));
                headers.push("__streams.errors.offset", Some(offset.to_string().as_bytes()));
            }
            headers
        };
        let (key, value, headers) = (record.key.map(Slice::new), record.value.map(Slice::new), describe(record.headers.clone()));
        let (name, own_time) = (&self.topics[topic], record.timestamp.max(0));
        let timestamp = self.limits.check_time(topic, name, own_time).map_or_else(|_| crate::runtime::wall_clock(), |()| own_time);
        let letter = Outgoing { topic, route: Route::Default, timestamp, key, value, headers, stamp: None };
        if letter.size() <= self.config.max_record_bytes && self.limits.check(name, &letter).is_ok() {
            return letter;
        }
        // The headers still say where to find the record.
        Outgoing { key: None, value: None, headers: describe(Headers::default()), ..letter }
    }
}

impl Outgoing {
    pub(crate) fn size(&self) -> usize {
        let length = |bytes: &Option<Slice>| bytes.as_ref().map_or(0, |bytes| bytes.len());
        RECORD_OVERHEAD + length(&self.key) + length(&self.value) + self.headers.size()
    }
}

impl Outbox {
    pub(crate) fn push(&mut self, record: Outgoing) {
        self.bytes += record.size();
        self.records.push(record);
    }

    /// Takes all but the changelog records.
    pub(crate) fn take_output(&mut self) -> Vec<Outgoing> {
        self.bytes = 0;
        std::mem::take(&mut self.records)
    }
}

impl Task {
    /// Creates the operators on `backends`, which must be restored. [`start`](Self::start) must follow. `wake` is notified
    /// whenever an async call ends.
    pub(crate) fn new(
        id: TaskId,
        environment: Arc<Environment>,
        backends: &[(StoreId, Backend)],
        outbox: Rc<RefCell<Outbox>>,
        wake: &Arc<Notify>,
    ) -> Self {
        let graph = &environment.graph;
        let mut operators: Vec<_> = graph.nodes.iter().map(|_| None).collect();
        let mut inputs = Vec::new();
        for &node in &graph.subtopologies[id.subtopology].nodes {
            match &graph.nodes[node].kind {
                NodeKind::Source(topic, factory) => {
                    let partition = TopicPartition::new(&environment.topics[*topic], id.partition);
                    inputs.push(Input { partition, topic: *topic, node, source: RefCell::new(factory()) });
                }
                NodeKind::Processor(factory) | NodeKind::Sink(_, factory) => operators[node] = Some(RefCell::new(factory())),
            }
        }
        let mut stores: Vec<_> = graph.stores.iter().map(|_| None).collect();
        for (store, backend) in backends {
            let limit = graph.stores[*store].changelog.map(|_| environment.config.max_record_bytes.saturating_sub(RECORD_OVERHEAD));
            stores[*store] = Some(RefCell::new(Store::new(backend.clone()).with_entry_limit(limit)));
        }
        let last_stage = graph.subtopologies[id.subtopology].nodes.iter().map(|node| graph.nodes[*node].stage).max();
        let pipeline = last_stage.filter(|stage| *stage > 0).map(|stage| Pipeline::new(stage, wake.clone()));
        let (origin, wall_clock, unsettled, timers, next_timer) = Default::default();
        Self {
            id,
            clocks: Clocks::new(environment.topics.len()),
            environment,
            inputs,
            outbox,
            operators,
            stores,
            origin,
            stream_time: Cell::new(-1),
            latest: Cell::new(None),
            as_of: Cell::new(None),
            gone: Cell::new(None),
            kept_since: RefCell::default(),
            may_repeat: Cell::new(false),
            is_repairing: Cell::new(false),
            wall_clock,
            unsettled,
            timers,
            next_timer,
            pipeline,
        }
    }

    /// Initializes the operators, downstream ones first so that they can take records. A failure is not passed to a handler.
    pub(crate) fn start(&self, stream_time: i64, wall_clock: i64) -> Result<()> {
        self.stream_time.set(stream_time);
        self.wall_clock.set(wall_clock);
        self.pipeline.iter().for_each(|pipeline| pipeline.reset(stream_time));
        let headers = Headers::default();
        for (node, operator) in self.operators.iter().enumerate().rev().filter_map(|(node, operator)| Some((node, operator.as_ref()?))) {
            let context = Context { task: self, node, timestamp: stream_time.max(0), headers: &headers };
            caught(|| operator.borrow_mut().init(context)).map_err(|error| error.context(format_args!("cannot start task {}", self.id)))?;
        }
        Ok(())
    }

    /// Decodes the next record of `input` and returns its event time, or `None` if the error handler has skipped it.
    pub(crate) fn decode(&self, input: usize, record: &Incoming<'_>) -> Result<Option<i64>> {
        self.origin.set(Some(Origin { input, offset: record.offset }));
        let Input { partition, topic, source, .. } = &self.inputs[input];
        let timestamp = caught(|| source.borrow_mut().decode(self.environment.topic(*topic), record));
        let is_own_time = timestamp.as_ref().is_ok_and(|timestamp| *timestamp == record.timestamp);
        let decoded = timestamp.and_then(check_timestamp);
        if let (Err(error), true) = (&decoded, is_own_time && self.environment.config.fail_on_invalid_timestamp) {
            return Err(error.clone().with_kind(ErrorKind::Deserialization).at(partition, record.offset));
        }
        decoded.map(Some).or_else(|error| self.handle(error.with_kind(ErrorKind::Deserialization), record).map(|()| None))
    }

    /// Processes `record`, which was the last to be decoded from `input` and has the event time `timestamp`. `writer` is from its stamp.
    /// It advances the stream time to at most `limit`, which is the time of the record for which a row is taken early.
    pub(crate) fn process(&self, input: usize, record: &Incoming<'_>, timestamp: i64, writer: Option<i32>, limit: i64) -> Result<()> {
        let origin = Origin { input, offset: record.offset };
        self.begin(Some(origin), record);
        if let Err(error) = self.check_event_time(timestamp) {
            return self.handle(error, record);
        }
        let time = self.time_of(timestamp).min(limit);
        if time > self.stream_time.get() {
            self.stream_time.set(time);
            self.latest.set(Some(Latest { origin, writer }));
        }
        let Input { node, source, .. } = &self.inputs[input];
        let context = Context { task: self, node: *node, timestamp, headers: &record.headers };
        caught(|| source.borrow_mut().emit(context)).or_else(|error| self.handle(error, record))?;
        self.settle(record)?;
        self.fire(Clock::StreamTime, self.stream_time.get(), Some(0))?;
        self.pipeline.iter().for_each(|pipeline| pipeline.end_input(self.stream_time.get(), self.clocks.cause(), record));
        Ok(())
    }

    /// Passes the deletion of `key` through the topology, in place of a tombstone that is no longer in the topic of `table`.
    pub(crate) fn delete_row(&self, table: &TableInput, key: Slice) -> Result<()> {
        let timestamp = self.stream_time.get().max(0);
        let record = Incoming { offset: -1, timestamp, key: Some(&key), value: None, headers: Headers::default() };
        self.enter(None);
        self.begin(None, &record);
        let context = Context { task: self, node: table.node, timestamp, headers: &record.headers };
        let deletion = Change { key: Some(key.clone()), ..Change::default() };
        caught(|| context.forward(&deletion)).or_else(|error| self.handle(error, &record))?;
        self.settle(&record)?;
        self.pipeline.iter().for_each(|pipeline| pipeline.end_input(self.stream_time.get(), self.clocks.cause(), &record));
        Ok(())
    }

    pub(crate) fn advance_wall_clock(&self, now: i64) -> Result<()> {
        self.wall_clock.set(now);
        self.enter(None);
        self.fire(Clock::WallClock, now, None)
    }

    /// Makes the flushed writes local state. `logged` gives the offset after the last record sent to a changelog, if any was.
    pub(crate) fn commit(&self, logged: &dyn Fn(TopicId) -> Option<i64>) -> Result<()> {
        self.stores().try_for_each(|(id, store)| {
            let offset = self.environment.graph.stores[id].changelog.and_then(logged);
            store.borrow_mut().commit(offset.map(|offset| (self.id.partition, offset)))
        })
    }

    pub(crate) fn stores(&self) -> impl Iterator<Item = (StoreId, &RefCell<Store>)> {
        self.environment.graph.subtopologies[self.id.subtopology].stores.iter().map(|id| (*id, self.store(*id)))
    }

    pub(crate) fn store(&self, id: StoreId) -> &RefCell<Store> {
        self.stores[id].as_ref().expect("an operator's stores are in its sub-topology")
    }

    pub(crate) fn cache_bytes(&self) -> usize {
        self.stores().map(|(_, store)| store.borrow().bytes()).sum()
    }

    pub(crate) fn schedule(&self, node: NodeId, clock: Clock, interval: i64) -> Timer {
        let due = match clock {
            Clock::StreamTime => 0,
            Clock::WallClock => self.wall_clock.get() + interval,
        };
        let number = self.next_timer.replace(self.next_timer.get() + 1);
        self.timers.borrow_mut().insert(number, Scheduled { node, clock, interval, due });
        Timer(number)
    }

    pub(crate) fn cancel(&self, timer: Timer) {
        self.timers.borrow_mut().remove(&timer.0);
    }

    /// When the next wall-clock timer is due.
    pub(crate) fn next_wall_clock_timer(&self) -> Option<i64> {
        self.timers.borrow().values().filter(|timer| timer.clock == Clock::WallClock).map(|timer| timer.due).min()
    }

    /// Runs `emit` for a record that an operator has held back. A failure is then that record's: it neither reaches the error handler
    /// as the input record that advanced the time, nor interrupts the work on that input.
    pub(crate) fn release(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64, emit: impl FnOnce() -> Result<()>) -> Result<()> {
        let record = Incoming { offset: -1, timestamp, key: Some(key), value, headers: Headers::default() };
        let origin = self.origin.get();
        let cause = self.pipeline.as_ref().map(|pipeline| (pipeline, pipeline.cause.borrow().clone()));
        self.begin(None, &record);
        let describe = |error: Error| {
            error.context(format_args!("a record that was held for its window or delay, with event time {timestamp} in task {}", self.id))
        };
        let result = caught(emit).or_else(|error| self.handle(describe(error), &record));
        self.origin.set(origin);
        if let Some((pipeline, cause)) = cause {
            pipeline.cause.replace(cause);
        }
        result.map_err(Error::handled)
    }

    /// Notes that the work from now on stems from `record`.
    fn begin(&self, origin: Option<Origin>, record: &Incoming<'_>) {
        self.origin.set(origin);
        self.pipeline.iter().for_each(|pipeline| pipeline.set_cause(origin, record));
    }

    /// Runs each due timer of `stage`, or of all stages, once, however many intervals it has missed.
    fn fire(&self, clock: Clock, now: i64, stage: Option<usize>) -> Result<()> {
        let mut numbers = 0..self.next_timer.get();
        while let Some((index, node)) = self.take_due(numbers.clone(), clock, now, stage) {
            numbers.start = index + 1;
            let record = Incoming { offset: -1, timestamp: now, key: None, value: None, headers: Headers::default() };
            self.begin(None, &record);
            let context = Context { task: self, node, timestamp: now, headers: &record.headers };
            let operator = self.operators[node].as_ref().expect("only operators schedule timers");
            caught(|| operator.borrow_mut().punctuate(context, Timer(index)))
                .or_else(|error| self.handle(error.context(format_args!("punctuation in task {}", self.id)), &record))?;
            self.settle(&record)?;
        }
        Ok(())
    }

    /// Runs the operators that have waited for `record` to reach all others, upstream ones first.
    fn settle(&self, record: &Incoming<'_>) -> Result<()> {
        let next = || self.unsettled.borrow_mut().pop_first();
        while let Some(node) = next() {
            let context = Context { task: self, node, timestamp: record.timestamp, headers: &record.headers };
            let operator = self.operators[node].as_ref().expect("only operators wait");
            caught(|| operator.borrow_mut().settle(context)).or_else(|error| self.handle(error, record))?;
        }
        Ok(())
    }

    /// Stores log their entries with the event time. Left to the commit, a refusal would name no record.
    fn check_event_time(&self, timestamp: i64) -> Result<()> {
        let Environment { graph, limits, topics, .. } = &*self.environment;
        if !limits.are_known() {
            return Ok(());
        }
        let mut changelogs = self.stores().filter_map(|(store, _)| graph.stores[store].changelog);
        changelogs.try_for_each(|topic| limits.check_time(topic, &topics[topic], timestamp))
    }

    /// Whether the error handler would skip the record that caused `error`, rather than stop the instance.
    pub(crate) fn survives(&self, error: &Error) -> bool {
        !error.is_handled() && error.kind() != ErrorKind::Store && !matches!(self.environment.handler_for(error), ErrorHandler::Fail)
    }

    /// Finds the first due timer among `numbers`, and moves it to its next time.
    fn take_due(&self, numbers: std::ops::Range<usize>, clock: Clock, now: i64, stage: Option<usize>) -> Option<(usize, NodeId)> {
        let mut timers = self.timers.borrow_mut();
        let is_due =
            |timer: &Scheduled| timer.clock == clock && timer.due <= now && stage.is_none_or(|stage| stage == self.stage(timer.node));
        let (number, timer) = timers.range_mut(numbers).find(|(_, timer)| is_due(timer))?;
        timer.due += ((now - timer.due) / timer.interval + 1) * timer.interval;
        Some((*number, timer.node))
    }

    #[cold]
    fn handle(&self, error: Error, record: &Incoming<'_>) -> Result<()> {
        if error.kind() == ErrorKind::Store || error.is_handled() {
            return Err(error);
        }
        self.check_stores()?;
        if let Some(letter) = self.environment.handle(self.at_origin(error), record)? {
            self.outbox.borrow_mut().push(letter);
        }
        Ok(())
    }

    fn at_origin(&self, error: Error) -> Error {
        match self.origin.get() {
            Some(origin) => error.at(&self.inputs[origin.input].partition, origin.offset),
            None => error,
        }
    }

    /// A processor may have ignored or wrapped the error of a failed store.
    fn check_stores(&self) -> Result<()> {
        self.stores().try_for_each(|(_, store)| store.borrow().backend().check())
    }
}

pub(crate) fn check_timestamp(timestamp: i64) -> Result<i64> {
    if (0..=MAX_TIME).contains(&timestamp) {
        return Ok(timestamp);
    }
    Err(Error::new(ErrorKind::Processing, format!("invalid timestamp {timestamp}: expected milliseconds from 0 to {MAX_TIME}")))
}

/// Runs application code, and turns a panic into an error.
pub(crate) fn caught<T>(run: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|payload| Err(Error::panicked(&*payload)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StreamsBuilder;

    #[test]
    fn cancelled_timers_take_no_memory() {
        let builder = StreamsBuilder::new();
        builder.stream::<(), ()>("in").to("out");
        let environment = Environment::new(&builder.build().unwrap(), StreamsConfig::new("test", ""), Vec::new()).unwrap();
        let task = Task::new(TaskId { subtopology: 0, partition: 0 }, Arc::new(environment), &[], Rc::default(), &Arc::default());
        let first = task.schedule(0, Clock::WallClock, 1);
        task.cancel(first);
        (0..100).for_each(|_| task.cancel(task.schedule(0, Clock::WallClock, 1)));
        task.schedule(0, Clock::WallClock, 7);
        task.cancel(first);
        assert_eq!((task.timers.borrow().len(), task.next_wall_clock_timer()), (1, Some(7)));
    }
}

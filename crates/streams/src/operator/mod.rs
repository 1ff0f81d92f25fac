//! The operators behind the DSL. Stateless ones pass typed records; stateful ones work on encoded keys and values and call the
//! application through closures that `dsl` erases, so that they are compiled once rather than for each type.
//!
//! Their output follows Java's Kafka Streams record for record, except at the close of sessions, sliding windows and cogroups, where
//! Java's is wrong. `tests/it/reference.rs` compares the two, and `tests/it/model/windows.rs` checks the exceptions.
//!
//! Reading order: this file, `table`, `history`, `aggregate`, `sliding`, `suppress`, `stream_join`, `recent`, `foreign_key`.

pub(crate) mod aggregate;
pub(crate) mod foreign_key;
pub(crate) mod history;
mod recent;
mod sliding;
pub(crate) mod stream_join;
pub(crate) mod suppress;
pub(crate) mod table;

use std::any::{Any, TypeId};
use std::cell::{Ref, RefMut};
use std::sync::Arc;

use fjall::Slice;

use crate::store::{Deferred, Store, Write};
use crate::task::{Incoming, Outgoing, Route, Task};
use crate::topology::{NodeId, OperatorFactory, StoreId, Topic, TopicId};
use crate::{Codec, Error, ErrorKind, Headers, Result, Timer};

/// An encoded record. In a table, a null value deletes the key and `old` is the value that it replaces.
#[derive(Debug, Clone, Default)]
pub(crate) struct Change {
    pub(crate) key: Option<Slice>,
    pub(crate) value: Option<Slice>,
    pub(crate) old: Option<Slice>,
}

/// What a node passes to its children. The DSL's types decide which form each node receives.
pub(crate) enum Message<'a> {
    /// An `Option<(K, V)>` to take.
    Typed(&'a mut dyn Typed),
    Encoded(&'a Change),
}

/// A typed record whose type is erased.
pub(crate) trait Typed: Any {
    /// Moves the record to the heap, where it can wait for async calls.
    fn take_boxed(&mut self) -> Box<dyn Typed>;
}

impl<K: 'static, V: 'static> Typed for Option<(K, V)> {
    fn take_boxed(&mut self) -> Box<dyn Typed> {
        Box::new(self.take())
    }
}

/// One task's instance of a node.
pub(crate) trait Operator {
    fn process(&mut self, context: Context<'_>, message: Message<'_>) -> Result<()>;

    /// Called once, after the stores are restored.
    fn init(&mut self, _: Context<'_>) -> Result<()> {
        Ok(())
    }

    /// Called once the current record has reached every operator, if the node has added itself to `Task::unsettled`.
    fn settle(&mut self, _: Context<'_>) -> Result<()> {
        Ok(())
    }

    /// Closes the windows up to the context's time, which a watermark has reached.
    fn advance(&mut self, _: Context<'_>) -> Result<()> {
        Ok(())
    }

    /// Called on the suppressions of windows once the caches before them are empty.
    fn flushed(&mut self, _: Context<'_>) -> Result<()> {
        Ok(())
    }

    /// Whether it is a suppression that has yet to forward an update.
    fn holds_results(&self) -> bool {
        false
    }

    /// If it has windows: its store, and the time up to which they have closed, which trails the stream time by the grace period.
    fn closed_windows(&self) -> Option<(StoreId, i64)> {
        None
    }

    /// Keeps the windows closed that an earlier run has reported in [`closed_windows`](Self::closed_windows).
    fn keep_closed(&mut self, _until: i64) {}

    fn punctuate(&mut self, _: Context<'_>, _: Timer) -> Result<()> {
        Ok(())
    }
}

/// Reads one partition. Decoding is a separate step, because a task chooses among its partitions by event time.
pub(crate) trait Source {
    /// Keeps the decoded record and returns its event time.
    fn decode(&mut self, topic: Topic<'_>, record: &Incoming<'_>) -> Result<i64>;

    /// Forwards the record that was decoded last.
    fn emit(&mut self, context: Context<'_>) -> Result<()>;
}

/// The node that is running, and the event time and headers of its record.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) task: &'a Task,
    pub(crate) node: NodeId,
    pub(crate) timestamp: i64,
    pub(crate) headers: &'a Headers,
}

impl Change {
    pub(crate) fn new(key: Option<Slice>, value: Option<Slice>) -> Self {
        Self { key, value, old: None }
    }

    /// The key of a table's change, which is never null.
    pub(crate) fn table_key(&self) -> &Slice {
        self.key.as_ref().expect("tables drop null keys")
    }
}

impl<'a> Message<'a> {
    pub(crate) fn typed<K: 'static, V: 'static>(self) -> (K, V) {
        let Self::Typed(slot) = self else { unreachable!("the parent is a typed node") };
        (slot as &mut dyn Any).downcast_mut::<Option<(K, V)>>().and_then(Option::take).expect("the parent has this node's input type")
    }

    pub(crate) fn encoded(self) -> &'a Change {
        let Self::Encoded(change) = self else { unreachable!("the parent is an encoding node") };
        change
    }
}

impl<'a> Context<'a> {
    pub(crate) fn at(self, timestamp: i64) -> Self {
        Self { timestamp, ..self }
    }

    /// The event time that this record proves to have come. It is the timestamp, unless that is in the future.
    pub(crate) fn time(self) -> i64 {
        self.task.time_of(self.timestamp)
    }

    pub(crate) fn forward(self, change: &Change) -> Result<()> {
        self.children().iter().try_for_each(|child| self.send_to(*child, Message::Encoded(change)))
    }

    pub(crate) fn forward_typed<K: Clone + 'static, V: Clone + 'static>(self, key: K, value: V) -> Result<()> {
        let Some((last, others)) = self.children().split_last() else { return Ok(()) };
        for child in others {
            self.send_to(*child, Message::Typed(&mut Some((key.clone(), value.clone()))))?;
        }
        self.send_to(*last, Message::Typed(&mut Some((key, value))))
    }

    pub(crate) fn children(self) -> &'a [NodeId] {
        &self.task.environment.graph.nodes[self.node].children
    }

    pub(crate) fn send_to(self, node: NodeId, message: Message<'_>) -> Result<()> {
        match &self.task.pipeline {
            Some(pipeline) if self.task.stage(node) > self.task.stage(self.node) => {
                pipeline.delay(self, node, message);
                Ok(())
            }
            _ => self.run(node, message),
        }
    }

    /// Runs the operator of `node` now, whatever its stage.
    pub(crate) fn run(self, node: NodeId, message: Message<'_>) -> Result<()> {
        let operator = self.task.operators[node].as_ref().expect("a child is an operator of the same task");
        operator.borrow_mut().process(Self { node, ..self }, message)
    }

    pub(crate) fn store(self, id: StoreId) -> Ref<'a, Store> {
        self.task.store(id).borrow()
    }

    pub(crate) fn store_mut(self, id: StoreId) -> RefMut<'a, Store> {
        self.task.store(id).borrow_mut()
    }

    /// Writes to a store at this context's time. Returns false if the key has expired.
    pub(crate) fn put(self, store: StoreId, key: Slice, value: Option<Slice>) -> Result<bool> {
        history::keep_replaced(self, store, &key)?;
        self.store_mut(store).put(Write { key, value, timestamp: self.timestamp }, self.time())
    }

    /// Writes to the store of a table, and forwards the update now or, with caching, at the next commit.
    pub(crate) fn update(self, store: StoreId, key: Slice, value: Option<Slice>, old: Option<Slice>) -> Result<()> {
        let environment = &self.task.environment;
        let spec = &environment.graph.stores[store];
        let emitter = Self { node: spec.emitter.expect("a table's store has an emitter"), ..self };
        history::keep_replaced(self, store, &key)?;
        let write = Write { key: key.clone(), value: value.clone(), timestamp: self.timestamp };
        if emitter.children().is_empty() {
            return self.store_mut(store).put(write, self.time()).map(drop);
        }
        let defer = || Deferred {
            old: old.clone(),
            origin: self.task.origin.get(),
            headers: self.headers.clone(),
            is_combined: self.task.is_repairing.get(),
        };
        let cached = spec.cached && environment.config.cache_bytes > 0;
        let stored = self.store_mut(store).put_deferred(write, self.time(), (cached && !spec.is_eager).then(defer))?;
        // Like a flush, an eager store omits the deletion of an absent key.
        let is_omitted = cached && stored && (!spec.is_eager || value.is_none() && old.is_none());
        if is_omitted { Ok(()) } else { emitter.forward(&Change { key: Some(spec.layout.table_key(&key)), value, old }) }
    }

    /// Counts a record that is ignored because its key or value is null.
    pub(crate) fn drop_null(self) -> Result<()> {
        self.task.drop_null(self);
        Ok(())
    }
}

type Handler = dyn Fn(Context<'_>, Message<'_>) -> Result<()> + Send + Sync;

#[derive(Clone)]
struct Shared(Arc<Handler>);

impl Operator for Shared {
    fn process(&mut self, context: Context<'_>, message: Message<'_>) -> Result<()> {
        self.0(context, message)
    }
}

/// An operator without state of its own. All tasks share `handler`.
pub(crate) fn stateless(handler: impl Fn(Context<'_>, Message<'_>) -> Result<()> + Send + Sync + 'static) -> OperatorFactory {
    cloned(Shared(Arc::new(handler)))
}

/// Gives each task a clone of `prototype`.
pub(crate) fn cloned(prototype: impl Operator + Clone + Send + Sync + 'static) -> OperatorFactory {
    Arc::new(move || Box::new(prototype.clone()))
}

pub(crate) fn pass_through() -> OperatorFactory {
    stateless(|context, message| context.forward(message.encoded()))
}

/// How a sink chooses partitions.
#[derive(Clone, Copy)]
pub(crate) enum Partitioner {
    /// By the leading bytes of the key, of which the function returns the number. The key has the given type.
    Key(fn(&[u8]) -> usize, TypeId),
    /// The value starts with the partition.
    InValue,
}

impl Partitioner {
    pub(crate) fn by<K: Codec>() -> Self {
        Self::Key(K::partitioning_length, TypeId::of::<K>())
    }
}

pub(crate) fn sink(topic: TopicId, partitioner: Partitioner) -> OperatorFactory {
    stateless(move |context, message| {
        let (Change { mut key, mut value, .. }, environment) = (message.encoded().clone(), &context.task.environment);
        let (target, mut headers) = (environment.topic(topic), context.headers.clone());
        let mut route = match (partitioner, &key, value.as_ref().and_then(|value| value.first_chunk())) {
            (Partitioner::Key(length, _), Some(key), _) if length(key) < key.len() => Route::KeyPrefix(length(key)),
            (Partitioner::InValue, _, Some(partition)) => Route::Partition(i32::from_be_bytes(*partition)),
            _ => Route::Default,
        };
        if target.has_codec() {
            target.outbound(&mut key, &mut value, &mut headers)?;
            route = if target.spec.has_key_codec { Route::Default } else { route };
        }
        let stamp = context.task.stamp(topic, context.timestamp);
        let record = Outgoing { topic, route, timestamp: context.timestamp, key, value, headers, stamp };
        let (size, limit) = (record.size(), environment.config.max_record_bytes);
        if size > limit {
            let message = format!("a record for {} takes up to {size} bytes, but max.request.size is {limit}", environment.topics[topic]);
            return Err(Error::new(ErrorKind::Processing, message));
        }
        environment.limits.check(target.name, &record)?;
        if stamp.is_some() {
            context.task.note_sent(topic, context.timestamp);
        }
        context.task.outbox.borrow_mut().push(record);
        Ok(())
    })
}

/// Reads a repartition topic, whose records this application encoded.
#[derive(Default)]
pub(crate) struct EncodedSource(Change);

impl Source for EncodedSource {
    fn decode(&mut self, topic: Topic<'_>, record: &Incoming<'_>) -> Result<i64> {
        self.0 = topic.inbound(record)?;
        Ok(record.timestamp)
    }

    fn emit(&mut self, context: Context<'_>) -> Result<()> {
        context.forward(&self.0)
    }
}

/// Encodes nullable fields, each as a big-endian length (-1 for null) and its bytes. Two encodings can be concatenated.
pub(crate) fn pack(fields: &[Option<&[u8]>]) -> Slice {
    let mut out = Vec::with_capacity(fields.iter().map(|field| 4 + field.map_or(0, <[u8]>::len)).sum());
    for field in fields {
        out.extend_from_slice(&field.map_or(u32::MAX, |bytes| bytes.len() as u32).to_be_bytes());
        out.extend_from_slice(field.unwrap_or_default());
    }
    out.into()
}

/// Takes the next field of [`pack`]'s format from `bytes`.
pub(crate) fn unpack(bytes: &mut &[u8]) -> Result<Option<Slice>> {
    let (length, rest) = bytes.split_first_chunk().ok_or_else(malformed)?;
    *bytes = rest;
    match u32::from_be_bytes(*length) {
        u32::MAX => Ok(None),
        length => bytes.split_off(..length as usize).map(|field| Some(Slice::new(field))).ok_or_else(malformed),
    }
}

pub(crate) fn malformed() -> Error {
    Error::new(ErrorKind::Processing, "malformed record in an internal topic or store; was it written by another application?")
}

//! The typed DSL. Each method wraps the application's closure and adds nodes to the builder's graph. The generic part is kept to
//! that wrapping; `plan` does the rest without type parameters.
//!
//! Reading order: this file, `stream`, `grouped`, `table`, `asynchronous`, `codecs`, `typed`, `plan`.

mod asynchronous;
mod codecs;
mod grouped;
mod plan;
mod stream;
mod table;
mod typed;

use std::any::TypeId;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use self::asynchronous::AsyncLimits;
pub use self::codecs::Consumed;
pub use self::grouped::{CogroupedStream, KGroupedStream, SessionWindowedStream, WindowedStream};
use milena_support::lock;

use self::plan::Builder;
pub use self::stream::KStream;
pub use self::table::{GlobalKTable, KGroupedTable, KTable};
use self::typed::Timestamps;
use crate::store::Layout;
use crate::topology::{GlobalSpec, Normalize, TopicKind};
use crate::window::millis;
use crate::{Codec, Result, Topology};

/// Builds a [`Topology`]. Streams and tables are handles into it: using one twice sends its records to both uses.
///
/// Invalid names and windows are reported by [`build`](Self::build). Combining handles of different builders panics.
#[derive(Default)]
pub struct StreamsBuilder(Builder);

/// The name and options of a state store. A plain name converts to a store on disk with a changelog and a cache.
///
/// The name is part of the names of internal topics, so changing it loses the state.
/// [`Streams::start`](crate::Streams::start) refuses that unless it is [confirmed](crate::StreamsConfig::abandon_topic).
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Materialized {
    name: String,
    in_memory: bool,
    logged: bool,
    cached: bool,
    retention: Option<i64>,
    /// The type of the values, unless they are in a format of this library.
    values: Option<TypeId>,
}

impl StreamsBuilder {
    /// An empty topology.
    pub fn new() -> Self {
        Self(Builder(Arc::new(Mutex::default())))
    }

    /// Reads `topic`, with each record's timestamp as its event time. A topology can read a topic only once.
    pub fn stream<K: Codec, V: Codec>(&self, topic: &str) -> KStream<K, V> {
        KStream::new(self.0.source(topic, K::partitioning_length, typed::source::<K, V>(None)))
    }

    /// Reads several `topics` as one stream, in event-time order. Before a join or an aggregation, they need the same partition count.
    pub fn stream_all<K: Codec, V: Codec>(&self, topics: impl IntoIterator<Item = impl AsRef<str>>) -> KStream<K, V> {
        self.sources(topics, &|topic| self.0.source(topic, K::partitioning_length, typed::source::<K, V>(None)))
    }

    /// Like [`stream`](Self::stream), with the event time in milliseconds since 1970 taken from the key and value. A negative time is
    /// a deserialization error.
    pub fn stream_with_timestamps<K: Codec, V: Codec>(
        &self,
        topic: &str,
        timestamp: impl Fn(&K, &V) -> i64 + Send + Sync + 'static,
    ) -> KStream<K, V> {
        let timestamp: Timestamps<K, V> = Arc::new(timestamp);
        KStream::new(self.0.source(topic, K::partitioning_length, typed::source(Some(timestamp))))
    }

    /// Reads `topic` as a table: the latest value of each key, where a null value deletes the key.
    pub fn table<K: Codec, V: Codec>(&self, topic: &str, store: impl Into<Materialized>) -> KTable<K, V> {
        let source = self.0.source(topic, K::partitioning_length, typed::source::<Option<K>, Option<V>>(None));
        table_of(&source, store.into(), Arc::new(|_, record| typed::normalize::<K, V>(record.key, record.value)))
    }

    /// Copies all partitions of `topic` to every instance, so that streams can join it on any field. The topic is its own changelog.
    pub fn global_table<K: Codec, V: Codec>(&self, topic: &str, store: impl Into<Materialized>) -> GlobalKTable<K, V> {
        self.global(topic, store.into(), Arc::new(|_, record| typed::normalize::<K, V>(record.key, record.value)))
    }

    /// Adds a key-value store for [`KStream::process`].
    pub fn add_key_value_store(&self, store: impl Into<Materialized>) {
        self.0.add_store(&store.into(), Layout::KeyValue);
    }

    /// Adds a window store for [`KStream::process`]. A window expires when one that starts `retention` later is written.
    pub fn add_window_store(&self, store: impl Into<Materialized>, retention: Duration) {
        self.0.add_store(&store.into(), Layout::Window { retention: millis(retention), needed: 0, size: 0 });
    }

    /// Adds a session store for [`KStream::process`]. A session expires when one that ends `retention` later is written.
    pub fn add_session_store(&self, store: impl Into<Materialized>, retention: Duration) {
        self.0.add_store(&store.into(), Layout::Session { retention: millis(retention), needed: 0 });
    }

    /// Validates the topology. The error lists every problem.
    pub fn build(&self) -> Result<Topology> {
        let graph = lock(&self.0.0).clone();
        graph.finish()
    }

    /// Merges the streams that `read` gives for `topics`.
    fn sources<K: Clone + 'static, V: Clone + 'static>(
        &self,
        topics: impl IntoIterator<Item = impl AsRef<str>>,
        read: &dyn Fn(&str) -> plan::Stream,
    ) -> KStream<K, V> {
        let streams = Vec::from_iter(topics.into_iter().map(|topic| read(topic.as_ref())));
        KStream::new(match streams.as_slice() {
            [] => {
                self.0.report(Some("a stream needs at least one topic".into()));
                read("none")
            }
            [only] => only.clone(),
            [first, others @ ..] => first.merge(others, "KSTREAM-MERGE", &[], typed::identity::<K, V>()),
        })
    }

    fn global<K, V>(&self, topic: &str, store: Materialized, normalize: Normalize) -> GlobalKTable<K, V> {
        let store = self.0.add_store(&store.without_changelog(), Layout::KeyValue);
        let mut graph = lock(&self.0.0);
        let (topic, names) = (graph.topic(topic, TopicKind::External), [graph.name("KSTREAM-SOURCE"), graph.name("KTABLE-SOURCE")]);
        graph.globals.push(GlobalSpec { topic, store, names, normalize });
        GlobalKTable::new(self.0.clone(), store)
    }
}

/// The table of a source whose records have the types `Option<K>` and `Option<V>`.
fn table_of<K: Codec, V: Codec>(source: &plan::Stream, store: Materialized, normalize: Normalize) -> KTable<K, V> {
    let encoded = source.encoded(typed::encoder::<Option<K>, Option<V>>, TypeId::of::<V>());
    KTable::new(encoded.materialize_input(&store.values::<V>(), normalize))
}

impl fmt::Debug for StreamsBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamsBuilder").finish_non_exhaustive()
    }
}

impl Materialized {
    /// A store of this name, with the default settings.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), in_memory: false, logged: true, cached: true, retention: None, values: None }
    }

    /// Keeps the whole store in memory, and restores it from its changelog at every start.
    pub fn in_memory(self) -> Self {
        Self { in_memory: true, ..self }
    }

    /// Writes no changelog. The contents are lost when the task moves, and exactly-once does not cover them.
    pub fn without_changelog(self) -> Self {
        Self { logged: false, ..self }
    }

    /// Forwards every update of a table at once. By default, only each key's latest update is forwarded, at the next commit.
    pub fn without_cache(self) -> Self {
        Self { cached: false, ..self }
    }

    /// Keeps windows or sessions for queries longer than the aggregation needs them.
    pub fn retention(self, retention: Duration) -> Self {
        Self { retention: Some(millis(retention)), ..self }
    }

    /// Declares the type of the values in a processor's store, so that its changelog uses the
    /// [codec of that type](StreamsBuilder::internal_value_codec). The other operators know their types.
    pub fn values<V: Codec>(self) -> Self {
        Self { values: Some(TypeId::of::<V>()), ..self }
    }

    fn with_suffix(&self, suffix: &str) -> Self {
        Self { name: format!("{}-{suffix}", self.name), values: None, ..self.clone() }
    }
}

impl From<&str> for Materialized {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

impl From<String> for Materialized {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}

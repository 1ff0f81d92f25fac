//! Kafka Connect without a JVM: the worker, its REST API, the file connectors and mirroring. It is built on `milena-client`, and
//! works with Milena and Apache Kafka.
//!
//! The `milena` binary runs a worker with the [built-in plugins](Plugins::builtin). For a connector of your own, implement
//! [`SourceConnector`] and [`Source`], or [`SinkConnector`] and [`Sink`], and start a [`Worker`] with it, as `examples/custom_worker.rs`
//! does.
//!
//! Invariants
//! - C1: a source offset is stored only after all records before it are acknowledged, or in the same transaction as they are.
//! - C2: a sink's offset is committed only after its flush has returned it, and after the dead letters before it are acknowledged.
//! - C3: a task runs only with the configuration that its connector planned for the connector's current configuration.
//! - C4: a connector or task is assigned to a new worker only after the previous one has stopped it or has left the group.
//! - C5: a transactional task reads its offsets only after all producers of earlier tasks are fenced.
//! - C6: resolved placeholders are never written to a topic, a status or a response.
//!
//! Reading order: `data`, `connector`, `source` and `sink` (what plugins see); `storage` (the internal topics); `runtime`; `rest`.
//! `convert`, `transform`, `files`, `objects` and `mirror` are the built-in plugins.

mod config;
mod connector;
mod convert;
mod data;
mod database;
mod error;
mod files;
mod mirror;
mod objects;
mod plugins;
mod rest;
mod runtime;
mod sink;
mod source;
mod storage;
mod transform;
mod worker;

/// The attribute that implementations of this crate's async traits need.
pub use async_trait::async_trait;
pub use bytes::Bytes;
pub use milena_client::{RecordMetadata, TopicPartition};
pub use serde_json::{Value as Json, json};

pub use self::config::{Config, Key, Kind, Problem, Properties, read_properties};
pub use self::connector::{Connector, Planner, TaskContext};
pub use self::convert::{Converter, Encoded};
pub use self::data::{Data, Decimal, Field, Header, Record, Schema, Struct, Type, Value};
pub use self::error::{Error, ErrorKind, Result};
pub use self::mirror::MirrorMaker;
pub use self::plugins::Plugins;
pub use self::sink::{Feedback, FlushReason, Sink, SinkConnector, SinkOffsets, SinkRecord};
pub use self::source::{Source, SourceBatch, SourceConnector, SourceOffsets};
pub use self::transform::{Predicate, Transform};
pub use self::worker::{Worker, WorkerBuilder};

/// Replaces invalid UTF-8 with U+FFFD. `from_utf8_lossy` alone is several times slower on valid text.
fn lossy_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), str::to_owned)
}

/// FNV-1a. It is stored in topics and files, so it must not change.
fn stable_hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let bytes = parts.into_iter().flat_map(|part| part.iter().chain(&[0xff]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Milliseconds since 1970.
fn wall_clock_ms() -> i64 {
    chrono::Utc::now().timestamp_millis()
}

/// A spawned task that ends when its owner is dropped.
#[derive(Debug)]
struct OwnedTask<T>(tokio::task::JoinHandle<T>);

impl<T: Send + 'static> OwnedTask<T> {
    fn spawn(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self(tokio::spawn(future))
    }
}

impl<T> Drop for OwnedTask<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

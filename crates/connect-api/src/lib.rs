//! The traits and the data model of Milena's connectors, converters and transforms.
//!
//! A library of connectors needs only this crate. `milena-connect` has the worker that runs them, and re-exports this API.
//!
//! For a connector, implement [`Connector`] and either [`SourceConnector`] and [`Source`], or [`SinkConnector`] and [`Sink`].
//!
//! Reading order: `data`, `config`, `connector`, `source` and `sink`; then `converter` and `transform`.

#![warn(missing_docs)]

mod config;
mod connector;
mod converter;
mod data;
mod error;
mod sink;
mod source;
#[doc(hidden)]
pub mod support;
mod transform;

/// The attribute that implementations of this crate's async traits need.
pub use async_trait::async_trait;
pub use bytes::Bytes;
pub use milena_client::{RecordMetadata, TopicPartition, Uuid};
pub use serde_json::{Value as Json, json};

pub use self::config::{Config, Key, Kind, Problem, Properties};
pub use self::connector::{Connector, Planner, TaskContext};
pub use self::converter::{Converter, Encoded, Role};
pub use self::data::{Data, Decimal, Field, Header, Record, Schema, Struct, Type, Value};
pub use self::error::{Error, ErrorKind, Result};
pub use self::sink::{Feedback, FlushReason, Sink, SinkConnector, SinkOffsets, SinkRecord};
pub use self::source::{Source, SourceBatch, SourceConnector, SourceOffsets};
pub use self::transform::{Predicate, Transform};

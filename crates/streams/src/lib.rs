//! Stream processing for Milena and Apache Kafka. An application describes a [`Topology`] of streams and tables, and runs any number
//! of [`Streams`] instances. They divide its partitions through a consumer group and back up their state in changelog topics.
//!
//! - [`StreamsBuilder`] starts a topology; [`KStream`] and [`KTable`] have the operators.
//! - [`Processor`] gives direct access to stores and timers.
//! - [`TestDriver`] runs a topology without a broker.
//!
//! ```
//! use milena_streams::{Record, StreamsBuilder, TestDriver};
//!
//! let builder = StreamsBuilder::new();
//! builder
//!     .stream::<(), String>("lines")
//!     .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
//!     .group_by(|_, word| word.clone())
//!     .count("counts")
//!     .to("word-counts");
//!
//! let mut driver = TestDriver::new(&builder.build()?)?;
//! driver.pipe("lines", Record::new((), "to be or not to be".to_owned(), 0))?;
//! assert_eq!(driver.store("counts")?.key_value::<String, i64>()?.get(&"be".into())?, Some(2));
//! # Ok::<(), milena_streams::Error>(())
//! ```
//!
//! The guide is `docs/manual/streams.md` in the repository. To read the code, start with `task`, then `operator`, `store` and
//! `runtime`.

#![warn(missing_docs)]

mod codec;
mod config;
mod dsl;
mod error;
mod executor;
mod metrics;
mod operator;
mod processor;
mod record;
mod runtime;
mod store;
mod task;
mod test_driver;
mod topology;
mod window;

pub use codec::{Codec, CodecContext, Json, Plain, TopicCodec};
#[cfg(feature = "prost")]
pub use codec::{Prost, ProstCodec};
#[doc(hidden)]
pub use config::SimulatedClock;
pub use config::{ErrorHandler, StreamsConfig};
pub use dsl::{
    AsyncLimits, CogroupedStream, Consumed, GlobalKTable, KGroupedStream, KGroupedTable, KStream, KTable, Materialized,
    SessionWindowedStream, StreamsBuilder, WindowedStream,
};
pub use error::{BoxError, Error, ErrorKind, Result};
pub use metrics::Metrics;
pub use processor::{Clock, Processor, ProcessorContext, Timer};
pub use record::{Headers, Record};
pub use runtime::{KeyLocation, State, StateListener, Streams, WatermarkWait};
pub use store::{KeyValueStore, KeyValueView, LocalStore, SessionStore, SessionView, WindowStore, WindowView};
pub use test_driver::TestDriver;
pub use topology::Topology;
pub use window::{JoinWindows, SessionWindows, TimeWindowed, Windowed, Windows};

/// Compiles and runs the guide's examples.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/manual/streams.md")]
struct Guide;

/// Compiles the examples of the page on schemas. This crate has all their dependencies.
#[cfg(all(doctest, feature = "prost"))]
#[doc = include_str!("../../../docs/manual/schemas.md")]
struct SchemasGuide;

/// Bounds the rate of a warning that every record could cause.
type Throttle = milena_support::Limiter<10>;

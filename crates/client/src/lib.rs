//! An async client for Milena and Apache Kafka, on tokio.
//!
//! - [`Producer`] sends records, in batches, by default idempotently, and optionally in transactions.
//! - [`Consumer`] reads them, alone or in a group.
//! - [`ShareConsumer`] takes them from a work queue, and acknowledges each one.
//! - [`TransactionSession`] consumes, transforms and produces exactly once.
//! - Their configurations have typed methods, and take Java's and librdkafka's property names through `set`.
//! - Transient failures are retried. An [`Error`] says whether trying again later can help.
//!
//! ```
//! # #[tokio::main] async fn main() -> milena_client::Result<()> {
//! # let bootstrap = milena_testkit::loopback_broker();
//! use milena_client::{Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord};
//!
//! let producer = Producer::new(ProducerConfig::new(bootstrap))?;
//! producer.send_and_wait(ProducerRecord::new("greetings").value("hello")).await?;
//! producer.close().await?;
//!
//! let mut consumer = Consumer::new(ConsumerConfig::new(bootstrap).group_id("readers").auto_offset_reset(OffsetReset::Earliest))?;
//! consumer.subscribe(["greetings"])?;
//! assert_eq!(consumer.recv().await?.value(), Some(&b"hello"[..]));
//! consumer.close().await
//! # }
//! ```

#![warn(missing_docs)]

pub mod admin;
mod backoff;
mod budget;
mod cluster;
mod config;
mod connection;
mod consumer;
mod error;
#[cfg(feature = "json")]
pub mod json;
mod membership;
mod oauth;
mod producer;
mod topic_partition;
mod transaction_session;
pub mod wire;

#[doc(hidden)]
use milena_support::{lock, wall_clock_ms};

pub use budget::MemoryBudget;
pub use cluster::Node;
#[doc(hidden)]
pub use config::Bootstrap;
pub use config::ClientConfig;
pub use consumer::{AcknowledgementMode, AcquireMode, ShareCommit, ShareConsumer, ShareConsumerConfig, ShareRecord};
pub use consumer::{
    Assignor, CommittedOffset, Consumer, ConsumerConfig, ConsumerRecord, GroupMetadata, GroupProtocol, IsolationLevel, OffsetReset,
    Rebalance, RebalanceKind, SeekTo, TimestampOffset, TimestampType,
};
pub use consumer::{AssignorMember, CustomAssignor, MemberAssignment};
pub use consumer::{ConsumerEvent, ConsumerMetrics, OffsetStore, ShareConsumerMetrics};
pub use error::{Error, ErrorKind, Result};
pub use membership::{Membership, MembershipConfig};
pub use milena_protocol::{ErrorCode, Uuid};
pub use oauth::OAuthToken;
pub use producer::{Acks, Compression, Delivery, Producer, ProducerConfig, ProducerRecord, RecordMetadata};
pub use producer::{OwnedRecord, PartitionRequest, Partitioner, ProducerMetrics, Undelivered};
pub use topic_partition::TopicPartition;
pub use transaction_session::{SessionRebalance, TransactionOutcome, TransactionSession};

/// Compiles the manual's examples.
#[cfg(all(doctest, feature = "json"))]
#[doc = include_str!("../../../docs/manual/client.md")]
#[doc = include_str!("../../../docs/manual/work-queues.md")]
struct Manual;

fn runtime() -> Result<tokio::runtime::Handle> {
    tokio::runtime::Handle::try_current()
        .map_err(|_| Error::new(ErrorKind::InvalidState, "a client must be created inside a tokio runtime"))
}

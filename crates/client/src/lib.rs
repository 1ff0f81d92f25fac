//! An async client for Milena and Apache Kafka.
#![allow(dead_code, unused_imports, reason = "the producer, consumer and admin client that use the core follow")]

pub mod admin;
mod backoff;
mod cluster;
mod config;
mod connection;
mod error;
mod topic_partition;
pub mod wire;

pub use cluster::Node;
pub use config::ClientConfig;
pub use error::{Error, ErrorKind, Result};
pub use milena_protocol::{ErrorCode, Uuid};
pub use topic_partition::TopicPartition;

/// Locks `mutex`. No lock is held while application code runs, so poisoning would only repeat a panic of this crate.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

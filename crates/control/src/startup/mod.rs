//! Prepares data directories before a node serves: locking, formatting, and adopting directories written by Kafka.

pub mod adoption;
mod back_to_kafka;
pub(crate) mod barrier;
pub mod format;
pub mod lifecycle;
mod lost_quorum;

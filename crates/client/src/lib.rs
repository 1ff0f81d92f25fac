//! An async client for Milena and Apache Kafka.

pub mod wire;

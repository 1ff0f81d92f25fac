//! Metrics, their HTTP endpoint, and log levels.

pub mod client_table;
pub mod clients;
mod http_stream;
pub mod loggers;
pub mod metrics;
pub mod metrics_listener;
pub mod otlp;
pub mod pushed;
pub mod rebalances;
pub mod traffic;

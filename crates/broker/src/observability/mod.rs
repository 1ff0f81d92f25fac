//! Metrics, their HTTP endpoint, and log levels.

pub(crate) mod client_table;
pub(crate) mod clients;
mod http_stream;
pub mod loggers;
pub mod metrics;
pub mod metrics_listener;
pub(crate) mod otlp;
pub mod pushed;
pub(crate) mod rebalances;
pub(crate) mod traffic;

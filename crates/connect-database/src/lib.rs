//! Change capture for PostgreSQL and MySQL, and the SQL sink, with Debezium's class names, options and record formats.
//!
//! There is no schema history: both logs describe a table's columns next to its rows.
//!
//! Invariants
//! - D1: an offset is a log position and, during a snapshot, the rows copied so far. The records up to it yield those rows as of
//!   that position.
//! - D2: a snapshot continues only after the log has been replayed up to the position of the new database snapshot, for the rows
//!   that were already copied.
//! - D3: a replication slot is confirmed only up to a committed offset.
//! - D4: a log that does not continue at the stored position is an error.
//! - D5: names reach SQL only as quoted identifiers, and record values only as parameters.
//!
//! Reading order: `endpoint`, `transport`; `capture` (what both sources share), then `postgres` or `mysql`; `sink`; `unwrap`.
//!
//! Events are logged under `milena_connect::database`, the logger that operators configure.

#![warn(missing_docs)]
#![cfg(any(feature = "mysql", feature = "postgres"))]
#![cfg_attr(not(all(feature = "mysql", feature = "postgres")), allow(dead_code, reason = "some shared code serves only one database"))]

mod capture;
mod endpoint;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
mod quoting;
mod sink;
mod transport;
mod unwrap;

use milena_connect_api::{Config, Error, Key, Kind, Problem, Result, SinkConnector, SourceConnector, Transform};

use self::capture::CaptureConnector;

const PLACEHOLDER: Key = Key::with_default(
    "unavailable.value.placeholder",
    Kind::String,
    "__debezium_unavailable_value",
    "Stands for an unchanged TOAST value, which PostgreSQL does not log.",
);

/// The options of [`unwrap_transform`].
pub const UNWRAP_OPTIONS: &[Key] = unwrap::OPTIONS;

/// Change capture for PostgreSQL, in place of Debezium's `PostgresConnector`.
#[cfg(feature = "postgres")]
pub fn postgres_connector() -> impl SourceConnector {
    CaptureConnector::<postgres::Postgres>::new()
}

/// Change capture for MySQL and MariaDB, in place of Debezium's `MySqlConnector` and `MariaDbConnector`.
#[cfg(feature = "mysql")]
pub fn mysql_connector() -> impl SourceConnector {
    CaptureConnector::<mysql::MySql>::new()
}

/// The SQL sink, in place of Debezium's `JdbcSinkConnector`.
pub fn jdbc_sink_connector() -> impl SinkConnector {
    sink::JdbcSink
}

/// The transform that replaces a change event by its row, in place of Debezium's `ExtractNewRecordState`.
pub fn unwrap_transform(config: &Config) -> Result<impl Transform + use<>> {
    unwrap::ExtractNewRecordState::new(config)
}

/// Rejects the options that start with one of `prefixes`. Ignoring them would expose or misplace data.
fn unsupported(config: &Config, prefixes: &[&str]) -> Vec<Problem> {
    let set = config.iter().filter(|(name, value)| !value.trim().is_empty() && prefixes.iter().any(|prefix| name.starts_with(prefix)));
    set.map(|(name, _)| Problem::new(name, Error::config(format_args!("the option {name} is not supported")))).collect()
}

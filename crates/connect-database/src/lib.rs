//! Change capture for PostgreSQL and MySQL, and the SQL sink, with Debezium's class names, options and record formats.
//! The JDBC source has Confluent's.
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
//! - D5: names reach SQL only as quoted identifiers, record values only as parameters, and defaults only as escaped literals.
//! - D6: with `faithful.copy`, each record fits the definition in its topic's last truncation, apart from added columns.
//! - D7: a truncation that announces an end marker is followed by one, or by another such truncation.
//! - D8: a checkpoint gives a table a time only if its committed records have every change that the source had committed by then.
//!
//! Reading order: `endpoint`, `tls`, `transport`; `capture` (what both sources share), then `postgres` or `mysql`; `sink`; `polling`;
//! `transform`. `faithful` and `zone` serve several of them, and `copy` serves `milena copy`. `migration` converts stored data.

#![warn(missing_docs)]
#![cfg(any(feature = "mysql", feature = "postgres"))]
#![cfg_attr(not(all(feature = "mysql", feature = "postgres")), allow(dead_code, reason = "some shared code serves only one database"))]

mod capture;
#[cfg(all(feature = "mysql", feature = "postgres"))]
#[doc(hidden)]
pub mod copy;
mod endpoint;
mod faithful;
mod migration;
#[cfg(feature = "mysql")]
mod mysql;
mod polling;
#[cfg(feature = "postgres")]
mod postgres;
mod quoting;
mod sink;
mod tls;
mod transform;
mod transport;
mod zone;

use milena_connect_api::{Config, Key, Kind, Result, SinkConnector, SourceConnector, Transform};

use self::capture::CaptureConnector;

const PLACEHOLDER: Key = Key::with_default(
    "unavailable.value.placeholder",
    Kind::String,
    milena_connect_api::support::Placeholder::TEXT,
    "Stands for an unchanged TOAST value, which PostgreSQL does not log.",
);

/// The options of [`unwrap_transform`].
pub const UNWRAP_OPTIONS: &[Key] = transform::unwrap::OPTIONS;
/// The options of [`outbox_transform`].
pub const OUTBOX_OPTIONS: &[Key] = transform::outbox::OPTIONS;
/// The options of [`logical_table_transform`].
pub const LOGICAL_TABLE_OPTIONS: &[Key] = transform::router::OPTIONS;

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

/// The source that polls tables or a query, in place of Confluent's `JdbcSourceConnector`.
pub fn jdbc_source_connector() -> impl SourceConnector {
    polling::JdbcSource
}

/// The SQL sink, in place of Debezium's `JdbcSinkConnector`.
pub fn jdbc_sink_connector() -> impl SinkConnector {
    sink::JdbcSink(sink::Vendor::Debezium)
}

/// The SQL sink with the options and defaults of Confluent's `JdbcSinkConnector`.
pub fn confluent_jdbc_sink_connector() -> impl SinkConnector {
    sink::JdbcSink(sink::Vendor::Confluent)
}

/// The transform that replaces a change event by its row, in place of Debezium's `ExtractNewRecordState`.
pub fn unwrap_transform(config: &Config) -> Result<impl Transform + use<>> {
    transform::unwrap::ExtractNewRecordState::new(config)
}

/// The transform that turns the rows of an outbox table into events, in place of Debezium's `EventRouter`.
pub fn outbox_transform(config: &Config) -> Result<impl Transform + use<>> {
    transform::outbox::EventRouter::new(config)
}

/// The transform that sends several tables to one topic, in place of Debezium's `ByLogicalTableRouter`.
pub fn logical_table_transform(config: &Config) -> Result<impl Transform + use<>> {
    transform::router::ByLogicalTableRouter::new(config)
}

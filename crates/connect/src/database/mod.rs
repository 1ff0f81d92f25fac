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
//! Reading order: `endpoint`; `capture` (what both sources share), then `postgres` or `mysql`; `sink`; `unwrap`.

mod capture;
mod endpoint;
mod mysql;
mod postgres;
mod sink;
mod unwrap;

use self::capture::CaptureConnector;
use crate::{Config, Error, Key, Kind, Plugins, Problem};

const PLACEHOLDER: Key = Key::with_default(
    "unavailable.value.placeholder",
    Kind::String,
    "__debezium_unavailable_value",
    "Stands for an unchanged TOAST value, which PostgreSQL does not log.",
);

pub(crate) fn register(plugins: &mut Plugins) {
    plugins.add_source("io.debezium.connector.postgresql.PostgresConnector", CaptureConnector::<postgres::Postgres>::new());
    plugins.add_source("io.debezium.connector.mysql.MySqlConnector", CaptureConnector::<mysql::MySql>::new());
    plugins.add_source("io.debezium.connector.mariadb.MariaDbConnector", CaptureConnector::<mysql::MySql>::new());
    plugins.add_sink("io.debezium.connector.jdbc.JdbcSinkConnector", sink::JdbcSink);
    plugins.add_transform("io.debezium.transforms.ExtractNewRecordState", unwrap::OPTIONS, unwrap::ExtractNewRecordState::new);
}

/// Rejects the options that start with one of `prefixes`. Ignoring them would expose or misplace data.
fn unsupported(config: &Config, prefixes: &[&str]) -> Vec<Problem> {
    let set = config.iter().filter(|(name, value)| !value.trim().is_empty() && prefixes.iter().any(|prefix| name.starts_with(prefix)));
    set.map(|(name, _)| Problem::new(name, Error::config(format_args!("the option {name} is not supported")))).collect()
}

//! Change capture from MySQL 8 and MariaDB 10.5 and later, through the row-based binary log.
//!
//! With `binlog_row_metadata=FULL`, the log has the names, types and key of a table before its rows, so DDL needs no parsing.
//! A position is a file and an offset on one server; GTIDs are reported but not used to resume.
//!
//! Reading order: this file, `snapshot`, `stream`, `statement` (SQL in the log), `rows` (row events), `values`, `charset`, `client`,
//! `relay` (TLS that verifies the server).

mod charset;
pub(super) mod client;
mod relay;
mod rows;
mod snapshot;
mod statement;
mod stream;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use milena_connect_api::{Config, Error, Key, Kind, Problem, Result, Type};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde::{Deserialize, Serialize};

use self::charset::Charsets;
use self::client::error;
use self::snapshot::Snapshot;
use super::capture::output::Output;
use super::capture::settings::Settings;
use super::capture::table::TableName;
use super::capture::{Database, Durable, Position};
use super::endpoint::Endpoint;

const TLS_MODES: Kind =
    Kind::Choice(&["disabled", "preferred", "required", "verify_ca", "verify_identity", "disable", "trust", "verify-ca", "verify-full"]);
const TIME_MODES: Kind = Kind::Choice(&["adaptive_time_microseconds", "connect"]);
const SYSTEM_DATABASES: &[&str] = &["information_schema", "mysql", "performance_schema", "sys"];
const START_OVER: &str = "changes may be missing; reset the connector's offsets to take a new snapshot";
/// Server variables with their required values, and whether the server must have them.
const REQUIRED: &[(&str, &str, bool)] = &[
    ("log_bin", "ON", true),
    ("binlog_format", "ROW", true),
    ("binlog_row_image", "FULL", true),
    ("binlog_row_metadata", "FULL", true),
    ("binlog_row_value_options", "", false),
    ("binlog_transaction_compression", "OFF", false),
    ("log_bin_compress", "OFF", false),
];

pub(super) struct MySql {
    settings: Arc<Settings>,
    endpoint: Endpoint,
    server_id: u32,
    is_mariadb: bool,
    charsets: Charsets,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BinlogPosition {
    file: String,
    /// An offset between two transactions.
    pos: u32,
    /// The number of row and query events after `pos` that are done, and the number of rows of the next one.
    #[serde(default)]
    event: u64,
    #[serde(default)]
    row: u64,
    /// The server's ID and the file's creation time tell a file from another of the same name.
    #[serde(default)]
    server_id: Option<u32>,
    #[serde(default)]
    created: Option<u32>,
}

impl Position for BinlogPosition {
    const CONNECTOR: &str = "mysql";
    const SOURCE_FIELDS: &[(&str, Type)] = &[
        ("table", Type::String),
        ("server_id", Type::Int64),
        ("gtid", Type::String),
        ("file", Type::String),
        ("pos", Type::Int64),
        ("row", Type::Int32),
    ];
}

#[async_trait]
impl Database for MySql {
    type Position = BinlogPosition;
    type Snapshot = Snapshot;
    const OPTIONS: &[Key] = &[
        Key::with_default("database.port", Kind::Integer(1, 65535), "3306", "The server's port."),
        Key::required("database.server.id", Kind::Integer(1, u32::MAX as i64), "An ID that no server, replica or other connector has."),
        Key::with_default("database.ssl.mode", TLS_MODES, "preferred", "Whether to encrypt, and how to verify the server."),
        Key::optional("database.ssl.truststore", Kind::String, "A PEM file with the certificates to trust."),
        Key::optional("database.include.list", Kind::Patterns, "The databases to capture."),
        Key::optional("database.exclude.list", Kind::Patterns, "The databases to leave out."),
        Key::with_default(
            "snapshot.mode",
            Kind::Choice(&["initial", "no_data", "schema_only"]),
            "initial",
            "Whether to copy existing rows.",
        ),
        Key::with_default("snapshot.locking.mode", Kind::Choice(&["minimal"]), "minimal", "MySQL is locked only as a snapshot begins."),
        Key::with_default("include.schema.changes", Kind::Boolean, "true", "Whether DDL goes to the topic named by topic.prefix."),
        Key::with_default("time.precision.mode", TIME_MODES, "adaptive_time_microseconds", "The types of dates, times and timestamps."),
        Key::with_default("bigint.unsigned.handling.mode", Kind::Choice(&["long", "precise"]), "long", "The type of BIGINT UNSIGNED."),
    ];

    fn validate(config: &Config) -> Vec<Problem> {
        let mut problems = super::unsupported(config, &["database.ssl.keystore", "database.sslmode", "schema.include.", "schema.exclude."]);
        problems.extend(endpoint(config).err().map(|error| Problem::new("database.hostname", error)));
        problems
    }

    async fn open(settings: Arc<Settings>, resume: Option<&BinlogPosition>, _: Durable<BinlogPosition>) -> Result<Self> {
        let endpoint = endpoint(&settings.config)?;
        let mut connection = client::connect(&endpoint).await?;
        let show = "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE '%bin%' OR Variable_name IN ('server_id', 'version')";
        let variables: BTreeMap<String, String> = connection.query(show).await.map_err(error)?.into_iter().collect();
        check_variables(&variables)?;
        let server_id = variables.get("server_id").and_then(|id| id.parse().ok()).unwrap_or_default();
        if settings.config.number::<u32>("database.server.id")? == server_id {
            return Err(settings.config.invalid("database.server.id", "an ID other than the server's own"));
        }
        if let Some(position) = resume {
            check_position(&mut connection, position, server_id).await?;
        }
        let is_mariadb = variables.get("version").is_some_and(|version| version.contains("MariaDB"));
        let charsets = Charsets::load(&mut connection).await?;
        let server = Self { settings, endpoint, server_id, is_mariadb, charsets };
        server.check_log_filters(&mut connection).await?;
        connection.disconnect().await.map_err(error)?;
        Ok(server)
    }

    async fn first_position(&mut self) -> Result<BinlogPosition> {
        let (file, pos) = snapshot::end_of_log(&mut client::connect(&self.endpoint).await?).await?;
        self.position(file, pos).await
    }

    async fn begin_snapshot(&mut self) -> Result<(Snapshot, BinlogPosition)> {
        let (snapshot, file, pos) = Snapshot::begin(self).await?;
        Ok((snapshot, self.position(file, pos).await?))
    }

    async fn copy(&mut self, snapshot: Snapshot, output: &mut Output<BinlogPosition>) -> Result<()> {
        snapshot.copy(output).await
    }

    async fn stream(&mut self, output: &mut Output<BinlogPosition>, until: Option<&BinlogPosition>) -> Result<()> {
        stream::read(self, output, until).await
    }
}

impl MySql {
    async fn position(&self, file: String, pos: u32) -> Result<BinlogPosition> {
        let position = BinlogPosition { file, pos, server_id: Some(self.server_id), ..BinlogPosition::default() };
        Ok(BinlogPosition { created: Some(stream::open(self, &position).await?.1), ..position })
    }

    /// Fails if `binlog_do_db` or `binlog_ignore_db` keeps a captured table out of the log.
    async fn check_log_filters(&self, connection: &mut Conn) -> Result<()> {
        let status = snapshot::log_status(connection).await?;
        let [only, ignored] = [2, 3].map(|column| status.get::<Option<String>, _>(column).flatten().unwrap_or_default());
        if only.is_empty() && ignored.is_empty() {
            return Ok(());
        }
        let has = |list: &str, table: &TableName| list.split(',').any(|database| database == table.namespace);
        let is_logged = |table: &TableName| if only.is_empty() { !has(&ignored, table) } else { has(&only, table) };
        match snapshot::captured_tables(self, connection).await?.keys().find(|table| !is_logged(table)) {
            Some(table) => Err(Error::failed(format_args!("binlog_do_db or binlog_ignore_db keeps {table} out of the binary log"))),
            None => Ok(()),
        }
    }

    fn captures_database(&self, database: &str) -> bool {
        !SYSTEM_DATABASES.contains(&database) && self.settings.captures_namespace(database)
    }

    fn captures(&self, table: &TableName) -> bool {
        self.captures_database(&table.namespace) && self.settings.captures(table)
    }
}

impl BinlogPosition {
    /// Increases along the log. The number in a file name grows beyond its six digits.
    fn order(&self) -> (usize, &str, u32) {
        (self.file.len(), &self.file, self.pos)
    }
}

fn endpoint(config: &Config) -> Result<Endpoint> {
    Endpoint::of_source(config, "database.ssl.mode", "database.ssl.truststore")
}

fn check_variables(variables: &BTreeMap<String, String>) -> Result<()> {
    let wrong = REQUIRED.iter().filter(|(name, value, must_exist)| variables.get(*name).map_or(*must_exist, |actual| actual != value));
    let wrong: Vec<String> = wrong.map(|(name, value, _)| format!("{name}='{value}'")).collect();
    if wrong.is_empty() { Ok(()) } else { Err(Error::failed(format_args!("change capture needs a server with {}", wrong.join(", ")))) }
}

async fn check_position(connection: &mut Conn, position: &BinlogPosition, server_id: u32) -> Result<()> {
    let BinlogPosition { file, pos, .. } = position;
    if let Some(stored) = position.server_id.filter(|stored| *stored != server_id) {
        return Err(Error::failed(format_args!("the offset is from the server with ID {stored}, not {server_id}; {START_OVER}")));
    }
    let logs: Vec<mysql_async::Row> = connection.query("SHOW BINARY LOGS").await.map_err(error)?;
    match logs.iter().find(|log| log.get(0).as_ref() == Some(file)).and_then(|log| log.get::<u64, _>(1)) {
        Some(size) if size >= u64::from(*pos) => Ok(()),
        Some(_) => Err(Error::failed(format_args!("the binary log {file} ends before the offset {pos}; {START_OVER}"))),
        None => Err(Error::failed(format_args!("the binary log {file} has been purged; {START_OVER}"))),
    }
}

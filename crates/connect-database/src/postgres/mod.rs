//! Change capture from PostgreSQL 12 and later, through logical replication with `pgoutput`.
//!
//! Snapshot and stream both read values as text, with the same session settings, so one parser serves both.
//!
//! Reading order: this file, `catalog` (publication, slot, tables and types), `snapshot`, `stream`, `text` (values);
//! `client` and `replication` are the two kinds of connection, and `wire` carries the second when the server is verified.

mod catalog;
pub(super) mod client;
mod replication;
mod snapshot;
mod stream;
mod text;
mod wire;

use std::sync::Arc;

use async_trait::async_trait;
use milena_connect_api::{Config, Error, Key, Kind, Problem, Result, Type, Value};
use pg_walstream::format_lsn;
use serde::{Deserialize, Serialize};

use self::catalog::Catalog;
use self::replication::Replication;
use self::snapshot::Snapshot;
use super::capture::output::{Origin, Output};
use super::capture::settings::Settings;
use super::capture::table::TableName;
use super::capture::{Database, Durable, Position};
use super::endpoint::Endpoint;

const LOG_TARGET: &str = "milena_connect::database::postgres";

const TLS_MODES: Kind = Kind::Choice(&["disable", "prefer", "require", "verify-ca", "verify-full"]);
const TIME_MODES: Kind = Kind::Choice(&["adaptive", "adaptive_time_microseconds", "connect"]);
const CREATION_MODES: Kind = Kind::Choice(&["all_tables", "filtered", "disabled"]);
const START_OVER: &str = "changes may be missing; reset the connector's offsets to take a new snapshot";

pub(super) struct Postgres {
    settings: Arc<Settings>,
    endpoint: Endpoint,
    catalog: Catalog,
    system: String,
    durable: Durable<WalPosition>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WalPosition {
    /// All transactions whose commit record starts before this LSN are done.
    lsn: u64,
    /// The number of changes that are done in the transaction whose commit record starts at `lsn`.
    #[serde(default)]
    changes: u64,
    /// The cluster's system identifier. An LSN means nothing on another cluster.
    #[serde(default)]
    system: Option<String>,
}

impl Position for WalPosition {
    const CONNECTOR: &str = "postgresql";
    const SOURCE_FIELDS: &[(&str, Type)] =
        &[("sequence", Type::String), ("schema", Type::String), ("table", Type::String), ("txId", Type::Int64), ("lsn", Type::Int64)];
}

#[async_trait]
impl Database for Postgres {
    type Position = WalPosition;
    type Snapshot = Snapshot;
    const OPTIONS: &[Key] = &[
        Key::with_default("database.port", Kind::Integer(1, 65535), "5432", "The server's port."),
        Key::required("database.dbname", Kind::String, "The database to capture."),
        Key::with_default("database.sslmode", TLS_MODES, "prefer", "Whether to encrypt, and how to verify the server."),
        Key::optional("database.sslrootcert", Kind::String, "A PEM file with the certificates to trust."),
        Key::with_default("plugin.name", Kind::Choice(&["pgoutput"]), "pgoutput", "The output plugin."),
        Key::with_default("slot.name", Kind::String, "debezium", "The replication slot. It is created at the first start."),
        Key::with_default("publication.name", Kind::String, "dbz_publication", "The publication that selects the tables."),
        Key::with_default("publication.autocreate.mode", CREATION_MODES, "all_tables", "Which tables a missing publication gets."),
        Key::optional("schema.include.list", Kind::Patterns, "The schemas to capture."),
        Key::optional("schema.exclude.list", Kind::Patterns, "The schemas to leave out."),
        Key::with_default("snapshot.mode", Kind::Choice(&["initial", "no_data", "never"]), "initial", "Whether to copy existing rows."),
        Key::with_default("time.precision.mode", TIME_MODES, "adaptive", "The types of dates, times and timestamps."),
        Key::with_default("interval.handling.mode", Kind::Choice(&["numeric", "string"]), "numeric", "The type of intervals."),
        Key::with_default("status.update.interval.ms", Kind::POSITIVE, "10000", "The longest time between reports to the server."),
        super::PLACEHOLDER,
    ];

    fn validate(config: &Config) -> Vec<Problem> {
        let foreign = ["database.sslcert", "database.sslkey", "database.ssl.", "database.include.", "database.exclude."];
        let mut problems = super::unsupported(config, &foreign);
        problems.extend(endpoint(config).err().map(|error| Problem::new("database.hostname", error)));
        let is_slot_name = |name: &str| name.len() < 64 && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if !config.get("slot.name").is_some_and(is_slot_name) {
            problems.push(Problem::new("slot.name", config.invalid("slot.name", "1 to 63 lower-case letters, digits or underscores")));
        }
        problems
    }

    async fn open(settings: Arc<Settings>, resume: Option<&WalPosition>, durable: Durable<WalPosition>) -> Result<Self> {
        let endpoint = endpoint(&settings.config)?;
        let catalog = Catalog::connect(&endpoint, settings.clone()).await?;
        let replication = Replication::connect(&endpoint).await?;
        let (replication, identity) = replication.query("IDENTIFY_SYSTEM".to_owned()).await?;
        let [system, _, end, ..] = &identity[..] else { return Err(Error::failed("malformed response to IDENTIFY_SYSTEM")) };
        if let Some(position) = resume {
            if position.system.as_ref().is_some_and(|stored| stored != system) || position.lsn > parse_lsn(end)? {
                let lsn = format_lsn(position.lsn);
                return Err(Error::failed(format_args!("the offset {lsn} is not from this server's write-ahead log; {START_OVER}")));
            }
            catalog.check_slot(position.lsn).await?;
        }
        // Decoding looks the publication up as of each change, so it must be older than the slot.
        catalog.ensure_publication(resume.is_none()).await?;
        catalog.report_unpublished().await?;
        if resume.is_none() && catalog.slot_position().await?.is_none() {
            let slot = client::quote(settings.config.string("slot.name")?)?;
            replication.query(format!("CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput NOEXPORT_SNAPSHOT")).await?;
            tracing::info!(target: LOG_TARGET, slot, "replication_slot_created");
        }
        Ok(Self { settings, endpoint, catalog, system: system.clone(), durable })
    }

    async fn first_position(&mut self) -> Result<WalPosition> {
        let lsn = self.catalog.slot_position().await?.ok_or_else(|| Error::retriable("the replication slot has just been dropped"))?;
        Ok(self.position(lsn))
    }

    async fn begin_snapshot(&mut self) -> Result<(Snapshot, WalPosition)> {
        let (snapshot, lsn) = Snapshot::begin(&self.endpoint, &self.settings).await?;
        Ok((snapshot, self.position(lsn)))
    }

    async fn copy(&mut self, snapshot: Snapshot, output: &mut Output<WalPosition>) -> Result<()> {
        snapshot.copy(output).await
    }

    async fn stream(&mut self, output: &mut Output<WalPosition>, until: Option<&WalPosition>) -> Result<()> {
        let (config, lsn) = (&self.settings.config, output.position.lsn);
        self.catalog.wait_for_slot().await?;
        let mut messages = Replication::connect(&self.endpoint).await?.start(config, lsn, self.durable.clone()).await?;
        // The server silently starts at the slot's position if that is later. Now that the slot is held, it cannot move.
        self.catalog.check_slot(lsn).await?;
        stream::read(&mut messages, &self.catalog, output, until.map_or(u64::MAX, |position| position.lsn)).await
    }
}

impl Postgres {
    fn position(&self, lsn: u64) -> WalPosition {
        WalPosition { lsn, changes: 0, system: Some(self.system.clone()) }
    }
}

fn endpoint(config: &Config) -> Result<Endpoint> {
    let endpoint = Endpoint::of_source(config, "database.sslmode", "database.sslrootcert")?;
    Ok(Endpoint { database: Some(config.string("database.dbname")?.to_owned()), ..endpoint })
}

fn parse_lsn(text: &str) -> Result<u64> {
    pg_walstream::parse_lsn(text).map_err(Error::failed)
}

/// `transaction` is the commit LSN and the ID of the transaction; a snapshot has none.
fn origin(settings: &Settings, table: &TableName, micros: i64, lsn: u64, transaction: Option<(u64, u32)>) -> Origin {
    let sequence = format!("[\"{}\",\"{lsn}\"]", transaction.map_or(lsn, |(commit, _)| commit));
    let (id, lsn) = (transaction.map(|(_, id)| i64::from(id)).into(), Value::Int64(lsn.cast_signed()));
    let details = vec![sequence.into(), table.namespace.as_str().into(), table.table.as_str().into(), id, lsn];
    Origin { database: settings.config.get("database.dbname").unwrap_or_default().to_owned(), micros, details }
}

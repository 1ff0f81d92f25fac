//! What `milena copy` does in the databases besides running the connectors. It is not part of the API.
//!
//! Reading order: `address` and `parameters`; this file and `inventory`; `prerequisites` and `limits`; `target`; `verify` and `forms`.

mod address;
mod forms;
mod inventory;
mod limits;
mod parameters;
mod prerequisites;
mod target;
mod verify;

use milena_connect_api::{Config, Connector, Error, Json, Properties, Result};

pub use self::address::Address;
use self::inventory::Listed;
pub use self::target::SqlTarget;
pub use self::verify::{Comparison, Verdict};
use crate::capture::offset::Format;
use crate::capture::settings::Settings;
use crate::quoting;
use crate::sink::connection::Connection;
use crate::sink::ledger::Ledger;
use crate::sink::locks;
use crate::sink::naming::Target;
use crate::sink::sql::Dialect;
use crate::sink::tables::{discard_stage, drop_search_index};

/// The source of a copy, and its target if that is a database.
pub struct Databases {
    source: Address,
    target: Option<Address>,
    settings: Settings,
}

/// A selected table of the source.
pub struct SourceTable {
    pub name: String,
    pub topic: String,
    /// Whether the target has no copy of it, or one without any of its rows.
    pub is_lost: bool,
    /// Whether an Iceberg target has rows under its name.
    pub has_rows: bool,
    /// Whether the target has the stage of a repair for it.
    pub has_stage: bool,
    /// Whether capture has yet to send the end marker of a repair for it.
    pub is_being_staged: bool,
}

/// What [`Databases::release_tables`] has done.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Released {
    pub claims: usize,
    /// The tables that keep their search index, because another session was using them.
    pub still_indexed: Vec<String>,
}

impl Databases {
    /// `capture` has the options of the capture connector.
    pub fn new(source: Address, target: Option<Address>, capture: Properties) -> Result<Self> {
        let settings = match source.dialect() {
            Dialect::Postgres => {
                Settings::new(Config::new(capture, crate::postgres_connector().options()), "schema", true, Format::Debezium)
            }
            Dialect::MySql => Settings::new(Config::new(capture, crate::mysql_connector().options()), "database", true, Format::Debezium),
        };
        Ok(Self { source, target, settings: settings? })
    }

    pub fn sql_target(&self) -> Option<SqlTarget> {
        self.target.clone().map(SqlTarget::new)
    }

    pub fn has_slot(&self) -> bool {
        self.source.dialect() == Dialect::Postgres
    }

    /// `offset` is the one that capture has stored, which says what the topics are called.
    pub async fn survey(&self, offset: Option<&Json>) -> Result<Vec<SourceTable>> {
        if let Some(offset) = offset {
            crate::capture::offset::restore_topics(&self.settings, offset)?;
        }
        let mut source = self.source.connect().await?;
        let tables = self.tables(&mut source).await?;
        let staged = offset.map(crate::capture::offset::staged_tables).transpose()?.unwrap_or_default();
        let describe = |Listed { name, .. }: &Listed| SourceTable {
            name: name.to_string(),
            topic: self.settings.topic_of(name),
            is_lost: false,
            has_rows: false,
            has_stage: false,
            is_being_staged: staged.contains(name),
        };
        let mut surveyed = Vec::from_iter(tables.iter().map(describe));
        let Some(target) = &self.target else { return Ok(surveyed) };
        let mut target = target.connect().await?;
        let ledger = Ledger::read(&mut target).await?;
        for (table, surveyed) in tables.iter().zip(&mut surveyed) {
            let copy = self.copy_of(table, &target);
            surveyed.has_stage = ledger.0.get(&copy.unquoted()).is_some_and(|entry| entry.staged.is_some());
            surveyed.is_lost = !ledger.0.contains_key(&copy.unquoted())
                || inventory::columns(&mut target, &copy).await?.is_empty()
                || !target.has_rows(&copy).await? && source.has_rows(&table.target()).await?;
        }
        Ok(surveyed)
    }

    /// Ends this copy's claim on the tables of a SQL target, and drops their stages and search indexes. Returns the number of tables.
    pub async fn release_tables(&self) -> Result<Released> {
        let Some(target) = &self.target else { return Ok(Released::default()) };
        let mut target = target.connect().await?;
        let mut ledger = Ledger::read(&mut target).await?;
        let mut own = ledger.0.clone();
        own.retain(|_, entry| entry.topic.split('.').next() == Some(&self.settings.prefix));
        let mut still_indexed = Vec::new();
        for (name, entry) in &own {
            if let Some(staged) = &entry.staged {
                discard_stage(&mut target, &staged.target()).await?;
            }
            if let Some(table) = inventory::find(&mut target, name).await? {
                match drop_search_index(&mut target, &table).await {
                    Err(error) if locks::has_given_way(&error) => still_indexed.push(name.clone()),
                    dropped => dropped?,
                }
            }
            ledger.remove(&mut target, name).await?;
        }
        if !own.is_empty() {
            Ledger::drop_if_empty(&mut target).await?;
        }
        Ok(Released { claims: own.len(), still_indexed })
    }

    /// The publication that the copy reads, if it is not the copy's own. Others may read it too.
    pub fn foreign_publication(&self) -> Option<&str> {
        let config = &self.settings.config;
        let name = config.get("publication.name").filter(|_| self.has_slot())?;
        let is_created = name == self.settings.prefix && !config.is("publication.autocreate.mode", "disabled");
        (!is_created && !config.flag("publication.managed")).then_some(name)
    }

    /// Drops the replication slot and the copy's own publication, and names those that existed.
    pub async fn remove(&self) -> Result<Vec<String>> {
        if self.source.dialect() == Dialect::MySql {
            return Ok(Vec::new());
        }
        let mut source = self.source.connect().await?;
        let slot = self.settings.config.string("slot.name")?;
        let publication = self.settings.config.string("publication.name")?;
        let mut removed = Vec::new();
        let slots =
            format!("pg_replication_slots WHERE slot_name = {} AND database = current_database()", quoting::postgres_literal(slot)?);
        if !source.rows(&format!("SELECT pg_drop_replication_slot(slot_name) FROM {slots}")).await?.is_empty() {
            removed.push(format!("the replication slot {slot}"));
        }
        if self.foreign_publication().is_none() && self.has_publication(&mut source).await? {
            source.run(&format!("DROP PUBLICATION {}", quoting::postgres(publication)?)).await?;
            removed.push(format!("the publication {publication}"));
        }
        Ok(removed)
    }

    async fn has_publication(&self, source: &mut Connection) -> Result<bool> {
        let name = quoting::postgres_literal(self.settings.config.string("publication.name")?)?;
        Ok(!source.rows(&format!("SELECT 1 FROM pg_publication WHERE pubname = {name}")).await?.is_empty())
    }

    /// The selected tables of the source. Fails if it has tables, and none is selected.
    async fn tables(&self, source: &mut Connection) -> Result<Vec<Listed>> {
        let mut tables = inventory::tables(source).await?;
        let example = tables.first().map(|table| table.name.to_string());
        tables.retain(|table| self.settings.captures(&table.name));
        match example.filter(|_| tables.is_empty()) {
            Some(example) => Err(Error::config(format_args!(
                "no table of {} is selected; a pattern matches a whole name such as {example}",
                self.source
            ))),
            None => Ok(tables),
        }
    }

    fn copy_of(&self, table: &Listed, target: &Connection) -> Target {
        let schema = (self.source.dialect() == Dialect::Postgres).then_some(table.name.namespace.as_str());
        Target::of_source(schema, &table.name.table, target.dialect() == Dialect::Postgres)
    }
}

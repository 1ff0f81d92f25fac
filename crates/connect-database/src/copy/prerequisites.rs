//! Checks both databases before a copy changes either, and reports all problems at once.

use milena_connect_api::{Connector, Error, Result};

use super::inventory::{self, Listed};
use super::{Address, Databases};
use crate::quoting;
use crate::sink::connection::Connection;
use crate::sink::ledger::Ledger;
use crate::sink::sql::Dialect;

const MAX_NAMED_TABLES: usize = 10;
const UNCHECKED_TEXT: &str =
    "Warning: the source has the encoding SQL_ASCII, so it accepts text that is not UTF-8. One such value would stop all tables.";

impl Databases {
    /// Returns what the user should know about the copy's effects.
    pub async fn check(&self) -> Result<Vec<String>> {
        let mut source = self.source.connect().await.map_err(|error| error.context("source"))?;
        let tables = self.tables(&mut source).await?;
        let mut problems = match self.source.dialect() {
            Dialect::Postgres => self.postgres_problems(&mut source, &tables).await?,
            Dialect::MySql => self.mysql_problems(&mut source, &tables).await?,
        };
        if let Some(target) = &self.target {
            problems.extend(self.target_problems(target, &tables).await.unwrap_or_else(|error| vec![format!("target: {error}")]));
        }
        if !problems.is_empty() {
            return Err(Error::config(format_args!("the copy cannot start:\n- {}", problems.join("\n- "))));
        }
        let mut notes = Vec::new();
        if self.source.dialect() == Dialect::Postgres {
            notes.push("While the copy is stopped, its replication slot keeps the source's log. --remove drops the slot.".to_owned());
        }
        if !inventory::large_objects(&mut source).await?.is_empty() {
            notes.push("The source has large objects. They are not copied, only the IDs that refer to them.".to_owned());
        }
        if self.source.dialect() == Dialect::Postgres {
            notes.extend(unmet(&mut source, &[("current_setting('server_encoding') <> 'SQL_ASCII'", UNCHECKED_TEXT)]).await?);
        }
        let unlogged = Vec::from_iter(tables.iter().filter(|table| table.is_unlogged));
        if let Some(names) = names(unlogged.iter().map(|table| table.name.to_string())) {
            let remedy = exclusion(unlogged);
            notes.push(format!("Warning: these tables are unlogged, and cannot be copied: {names}. Use SET LOGGED, or {remedy}."));
        }
        let mut generated = Vec::new();
        for table in &tables {
            let columns = inventory::columns(&mut source, &table.target()).await?;
            generated.extend(
                columns
                    .iter()
                    .filter(|column| column.is_generated && !column.in_key)
                    .map(|column| format!("{}.{}", table.name, column.name)),
            );
        }
        notes.extend(names(generated.into_iter()).map(|names| format!("These generated columns are not copied: {names}.")));
        let keyless = keyless(&tables).filter(|_| self.source.dialect() == Dialect::Postgres);
        notes.extend(keyless.map(|names| format!("These tables have no primary key, and get REPLICA IDENTITY FULL: {names}.")));
        Ok(notes)
    }

    async fn postgres_problems(&self, source: &mut Connection, tables: &[Listed]) -> Result<Vec<String>> {
        let slot = quoting::postgres_literal(self.settings.config.string("slot.name")?)?;
        let has_free_slots = format!(
            "(SELECT count(*) FROM pg_replication_slots WHERE slot_name <> {slot}) + 2 <= current_setting('max_replication_slots')::int"
        );
        let mut conditions = vec![
            ("current_setting('server_version_num')::int >= 130000", "the source needs PostgreSQL 13 or later"),
            (
                "current_setting('wal_level') = 'logical'",
                "the source needs wal_level = logical and a restart; use ALTER SYSTEM, or turn on logical replication at its hosting service",
            ),
            (&has_free_slots, "the source needs two free replication slots; raise max_replication_slots, or drop unused ones"),
        ];
        let is_new = !self.has_publication(source).await?;
        if is_new {
            conditions.push((
                "has_database_privilege(current_database(), 'CREATE')",
                "the source's user needs GRANT CREATE ON DATABASE, to create a publication",
            ));
            conditions.push(("NOT pg_is_in_recovery()", "the source is a standby, which cannot create a publication; name its primary"));
        }
        let mut problems = unmet(source, &conditions).await?;
        let foreign = names(tables.iter().filter(|table| is_new && !table.is_owned).map(|table| table.name.to_string()));
        problems.extend(
            foreign.map(|names| {
                format!("only its owner can publish a table; grant the owner's role to the source's user, or --exclude {names}")
            }),
        );
        if let Err(error) = crate::postgres::probe_replication(&self.settings.config).await {
            problems.push(format!("the source's user needs the attribute REPLICATION, and a connection without a pooler: {error}"));
        }
        Ok(problems)
    }

    async fn mysql_problems(&self, source: &mut Connection, tables: &[Listed]) -> Result<Vec<String>> {
        let mut problems =
            Vec::from_iter(crate::mysql_connector().probe(&self.settings.config).await.into_iter().map(|problem| problem.message));
        if problems.is_empty()
            && let Err(error) = source.rows("SHOW BINARY LOGS").await
        {
            problems.push(format!("the source's user needs GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.*: {error}"));
        }
        let config = &self.settings.config;
        if let Some(names) = keyless(tables).filter(|_| problems.is_empty() && !config.is("snapshot.locking.mode", "none"))
            && !crate::mysql::may_lock_tables(config, self.source.database()).await?
        {
            problems
                .push(format!("the source's user needs GRANT LOCK TABLES on the database, for the tables without a primary key: {names}"));
        }
        Ok(problems)
    }

    async fn target_problems(&self, address: &Address, tables: &[Listed]) -> Result<Vec<String>> {
        if address.to_string().split('?').next() == Some(&self.source.to_string()) {
            return Ok(vec!["the source and the target are the same database".to_owned()]);
        }
        let mut target = address.connect().await?;
        let mut problems = Vec::new();
        if address.dialect() == Dialect::Postgres {
            let condition = (
                "has_schema_privilege(current_schema(), 'CREATE')",
                "the target's default schema must exist, and its user needs GRANT CREATE ON SCHEMA for it",
            );
            problems = unmet(&mut target, &[condition]).await?;
        }
        let ledger = Ledger::read(&mut target).await?;
        let mut occupied = Vec::new();
        let mut rival = None;
        for table in tables {
            let copy = self.copy_of(table, &target);
            match ledger.0.get(&copy.unquoted()) {
                Some(entry) => rival = rival.or(entry.topic.split('.').next().filter(|name| *name != self.settings.prefix)),
                None if !inventory::columns(&mut target, &copy).await?.is_empty() && target.has_rows(&copy).await? => {
                    match target.extension_of(&copy).await? {
                        Some(extension) => {
                            problems.push(format!("{} belongs to the extension {extension}; {}", copy.unquoted(), exclusion([table])));
                        }
                        None => occupied.push(copy.unquoted()),
                    }
                }
                None => {}
            }
        }
        problems.extend(
            rival.map(|name| format!("the target's tables belong to the copy {name}; if that has the same source, add --name {name}")),
        );
        problems.extend(
            names(occupied.into_iter()).map(|names| format!("the copy would replace rows in the target; empty, rename or drop {names}")),
        );
        Ok(problems)
    }
}

/// Each SQL condition comes with the problem that it rules out.
async fn unmet(connection: &mut Connection, conditions: &[(&str, &str)]) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for (condition, problem) in conditions {
        if connection.rows(&format!("SELECT 1 WHERE {condition}")).await?.is_empty() {
            problems.push((*problem).to_owned());
        }
    }
    Ok(problems)
}

/// The advice to leave `tables` out, with a flag that a shell takes as it is.
pub(super) fn exclusion<'a>(tables: impl IntoIterator<Item = &'a Listed>) -> String {
    // The flag splits its value at each comma.
    let patterns = tables.into_iter().map(|table| regex::escape(&table.name.to_string()).replace(',', r"\x2c").replace('\'', r"\x27"));
    format!("add --exclude '{}'", Vec::from_iter(patterns).join(","))
}

fn keyless(tables: &[Listed]) -> Option<String> {
    names(tables.iter().filter(|table| table.lacks_identity).map(|table| table.name.to_string()))
}

fn names(mut tables: impl Iterator<Item = String>) -> Option<String> {
    let first = Vec::from_iter(tables.by_ref().take(MAX_NAMED_TABLES)).join(", ");
    match tables.count() {
        _ if first.is_empty() => None,
        0 => Some(first),
        more => Some(format!("{first} and {more} more")),
    }
}

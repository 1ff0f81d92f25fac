//! Follows the foreign keys that change rows of captured tables. Before MySQL 9.6, the server does not log those rows.
//!
//! With repairs, a change that can cascade makes the tables that it reaches stale. Otherwise it only reports the tables that have such a key.

use std::collections::{BTreeMap, BTreeSet};

use milena_connect_api::{ErrorKind, Result};
use milena_support::CollectByInsert;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error as SqlError, Row};

use super::client::error;
use super::foreign_keys::{Effect, ForeignKey, descendants, reached};
use super::{BinlogPosition, MySql, catalog, status};
use crate::capture::Position;
use crate::capture::copies::Uncovered;
use crate::capture::table::TableName;

const NO_SUCH_TABLE: u16 = 1146;
const RISK: &str = "the server does not log the rows that a foreign key deletes or updates, so a copy keeps them as they were";
const REMEDY: &str = "change these rows with statements of their own before their parent's, or after a cascade, empty its copies \
    and copy the table again with a signal";

#[derive(Clone, Default)]
pub(super) struct Cascades {
    /// The keys of the captured tables, and those of their ancestors if it follows them. `None` if the user may not read the table.
    definitions: BTreeMap<TableName, Option<Vec<ForeignKey>>>,
    /// The keys of `definitions`, and those that the catalog has lost while the stream was behind it.
    keys: Vec<ForeignKey>,
    /// The end of the log at the first reading of the catalog, and at the last.
    first_read_at: BinlogPosition,
    last_read_at: BinlogPosition,
    has_former_keys: bool,
}

impl Cascades {
    pub(super) async fn read(server: &MySql, connection: &mut Conn) -> Result<Self> {
        let mut cascades = Self::default();
        let tables = catalog::captured_tables(server, connection).await?.into_keys().collect();
        cascades.load(server, connection, tables).await?;
        cascades.first_read_at = cascades.last_read_at.clone();
        let mut copies = server.settings.copies();
        if server.settings.repairs && !std::mem::replace(&mut copies.has_followed_cascades, true) {
            let children = Vec::from_iter(cascades.keys.iter().map(|key| &key.child).filter(|table| copies.has_copy(table)));
            for table in children {
                copies.on_missed_change(table, "its foreign key may have cascaded before capture followed it");
            }
        }
        Ok(cascades)
    }

    /// DDL has named `tables`.
    pub(super) async fn on_ddl(&mut self, server: &MySql, connection: &mut Conn, tables: &[TableName]) -> Result<()> {
        let known = tables.iter().filter(|table| server.captures(table) || self.definitions.contains_key(table));
        // A key has the names of its parent and of the parent's columns.
        let children = self.keys.iter().filter(|key| tables.contains(&key.parent)).map(|key| &key.child);
        let changed = Vec::from_iter(known.chain(children).cloned());
        if changed.is_empty() { Ok(()) } else { self.load(server, connection, changed).await }
    }

    /// A key that was dropped before the first reading may have cascaded since the offset.
    pub(super) fn on_dropped_constraint(&self, server: &MySql, table: &TableName, position: &BinlogPosition) {
        if server.settings.repairs && !server.logs_cascades && !position.has_reached(&self.first_read_at) {
            let tables = descendants(&self.keys, table).into_iter().chain([table.clone()]);
            mark_stale(server, tables, &format!("a foreign key of {table} may have cascaded before it was dropped"));
        }
    }

    /// Whether a change of `table` at `position` can cascade.
    pub(super) fn is_parent(&mut self, table: &TableName, position: &BinlogPosition) -> bool {
        if self.has_former_keys && position.has_reached(&self.last_read_at) {
            self.keys = self.definitions.values().flatten().flatten().cloned().collect();
            self.has_former_keys = false;
        }
        self.keys.iter().any(|key| key.parent == *table)
    }

    /// The columns of `table` whose updates cascade, in lower case.
    pub(super) fn watched_columns(&self, table: &TableName) -> BTreeSet<String> {
        self.keys.iter().filter(|key| key.parent == *table).flat_map(ForeignKey::watched_columns).cloned().collect_by_insert()
    }

    pub(super) fn on_change(&self, server: &MySql, table: &TableName, effect: Effect) {
        let change = if effect == Effect::Delete { "a delete" } else { "a change of a key" };
        mark_stale(server, reached(&self.keys, table, effect), &format!("{change} in {table} has cascaded, and the log lacks its rows"));
    }

    async fn load(&mut self, server: &MySql, connection: &mut Conn, mut tables: Vec<TableName>) -> Result<()> {
        let mut loaded = BTreeSet::new();
        while let Some(table) = tables.pop() {
            if !loaded.insert(table.clone()) {
                continue;
            }
            let keys = read_keys(server, connection, &table).await?;
            let own = keys.as_deref().unwrap_or_default();
            let had_keys = self.definitions.get(&table).is_some_and(|former| former.iter().flatten().next().is_some());
            if !own.is_empty() && !had_keys && !server.settings.repairs {
                tracing::warn!(table = ?table.to_string(), risk = RISK, remedy = REMEDY, "table_cascades_not_logged");
            }
            let parents = own.iter().map(|key| &key.parent).filter(|parent| !self.definitions.contains_key(parent));
            tables.extend(parents.cloned());
            self.keys.extend(Vec::from_iter(own.iter().filter(|key| !self.keys.contains(key)).cloned()));
            self.has_former_keys |= had_keys;
            self.definitions.insert(table, keys);
        }
        self.last_read_at = status::end_of_log(connection).await?;
        server.settings.copies().uncovered = self.uncovered(server);
        Ok(())
    }

    fn uncovered(&self, server: &MySql) -> BTreeMap<TableName, Uncovered> {
        let mut uncovered = BTreeMap::new();
        for (table, _) in self.definitions.iter().filter(|(_, keys)| keys.is_none() && server.settings.repairs) {
            let cause = format!("changes cascade to it from {table}, whose own foreign keys the user may not read");
            let unknown = Uncovered { cause, remedy: format!("grant SELECT on {table}, restart, and have this table copied again") };
            let children = descendants(&self.keys, table).into_iter().filter(|child| server.captures(child));
            uncovered.extend(children.map(|child| (child, unknown.clone())));
        }
        uncovered
    }
}

/// MariaDB's `REFERENTIAL_CONSTRAINTS` hides the tables on which a user only has `SELECT`, so this reads the definition.
async fn read_keys(server: &MySql, connection: &mut Conn, table: &TableName) -> Result<Option<Vec<ForeignKey>>> {
    let row: Option<Row> = match connection.query_first(format!("SHOW CREATE TABLE {}", catalog::quote_table(table)?)).await {
        Ok(row) => row,
        Err(SqlError::Server(reported)) if reported.code == NO_SUCH_TABLE => {
            server.settings.copies().retain(|other| other != table);
            None
        }
        Err(refusal @ SqlError::Server(_)) => {
            let refusal = error(refusal);
            // Any lasting refusal means that the user lacks a privilege on the table.
            return if refusal.kind() == ErrorKind::Retriable { Err(refusal) } else { Ok(None) };
        }
        Err(other) => return Err(error(other)),
    };
    let definition = row.filter(|_| !server.logs_cascades).and_then(|row| row.get_opt::<String, _>(1)?.ok());
    Ok(Some(ForeignKey::all_in(table, &definition.unwrap_or_default())))
}

fn mark_stale(server: &MySql, tables: impl IntoIterator<Item = TableName>, reason: &str) {
    let mut copies = server.settings.copies();
    let copied = tables.into_iter().filter(|table| server.captures(table) && !server.settings.is_signal_table(table));
    copied.for_each(|table| copies.on_missed_change(&table, reason));
}

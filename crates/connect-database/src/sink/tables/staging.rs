//! The table that takes the rows of an atomic repair. It has the source's new columns, in the types that the copy already has for them.

use std::collections::BTreeMap;

use milena_connect_api::support::stable_hash;
use milena_connect_api::{Error, ErrorKind, Result};
use milena_support::CollectByInsert;

use super::replacement::define;
use super::{Table, Tables};
use crate::sink::connection::Connection;
use crate::sink::ledger::Layout;
use crate::sink::naming::Target;
use crate::sink::operation::{Cell, Operation};
use crate::sink::options::Settings;
use crate::sink::sql::Dialect;

/// `table` is the copy's name in the ledger.
fn stage_name(table: &str) -> String {
    format!("milena_stage_{:016x}", stable_hash([table.as_bytes()]))
}

pub(crate) fn stage_of(table: &Target) -> Target {
    Target { namespace: table.namespace.clone(), table: stage_name(&table.unquoted()) }
}

/// The name of the earlier table, for the moment after MySQL has exchanged it for the stage.
pub(super) fn retired_of(table: &Target) -> Target {
    Target { namespace: table.namespace.clone(), table: format!("{}_old", stage_name(&table.unquoted())) }
}

/// Drops what a repair of `table` has left.
pub(crate) async fn discard_stage(connection: &mut Connection, table: &Target) -> Result<()> {
    for name in [stage_of(table), retired_of(table)] {
        let statement = format!("DROP TABLE IF EXISTS {}", connection.dialect().table(&name)?);
        connection.define_or_give_way(&name, &statement).await?;
    }
    Ok(())
}

impl Tables {
    pub(in crate::sink) async fn exists(connection: &mut Connection, settings: &Settings, table: &Target) -> Result<bool> {
        Ok(!Table::find(connection, settings, table).await?.columns.is_empty())
    }

    /// Whether MySQL has exchanged `table` for its stage. The ledger learns of that only in a later transaction.
    pub(in crate::sink) async fn is_exchanged(connection: &mut Connection, settings: &Settings, table: &Target) -> Result<bool> {
        Self::exists(connection, settings, &retired_of(table)).await
    }

    /// Creates an empty stage for `columns`, whose copy has the layout `former`, and returns the types of the copy's columns.
    ///
    /// A refusal is a data error, which keeps its violation.
    pub(in crate::sink) async fn stage(
        &mut self,
        connection: &mut Connection,
        settings: &Settings,
        columns: &Operation,
        former: &Layout,
    ) -> Result<BTreeMap<String, String>> {
        let stage = stage_of(&columns.target);
        self.known.remove(&stage);
        self.indexed.remove(&stage);
        self.indexed.remove(&columns.target);
        self.outdated.remove(&stage.unquoted());
        let created = async {
            discard_stage(connection, &columns.target).await?;
            let copy = Table::find(connection, settings, &columns.target).await?;
            copy.drop_outdated_search_index(connection, &columns.cells, former).await?;
            let statements = match connection.dialect() {
                Dialect::Postgres => vec![copy.postgres_stage(&stage, &columns.cells, former)?],
                Dialect::MySql => copy.mysql_stage(&stage, &columns.cells, former, connection.unpadded_collation())?,
            };
            for statement in statements {
                define(connection, &statement).await?;
            }
            Ok(copy.columns.into_iter().map(|column| (column.name, column.declared)).collect_by_insert())
        };
        created.await.map_err(|error: Error| match error.kind() {
            ErrorKind::Retriable => error,
            _ => {
                let refusal = Error::data(format_args!("cannot create the table for the repair of {}: {error}", columns.target));
                error.violation().into_iter().fold(refusal, Error::with_violation)
            }
        })
    }
}

impl Table {
    /// It has no constraint of the user's, so those refuse only the complete rows.
    fn postgres_stage(&self, stage: &Target, cells: &[Cell], former: &Layout) -> Result<String> {
        let dialect = Dialect::Postgres;
        let mut parts = Vec::new();
        let mut key = Vec::new();
        for cell in cells {
            let is_renamed = former.type_of(&cell.column).is_none() && former.names().any(|name| name.eq_ignore_ascii_case(&cell.column));
            let existing = self.column(&cell.column).filter(|_| !is_renamed || self.folds);
            let new_name = || if self.folds { cell.column.to_ascii_lowercase() } else { cell.column.clone() };
            let name = dialect.quote(&existing.map_or_else(new_name, |column| column.name.clone()))?;
            let kept = existing.filter(|_| !is_retyped(dialect, cell, former));
            parts.push(format!("{name} {}", kept.map_or_else(|| dialect.column_type(cell), |column| column.declared.clone())));
            key.extend(cell.in_key.then_some(name));
        }
        parts.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", key.join(", "))));
        Ok(format!("CREATE TABLE {} ({})", dialect.table(stage)?, parts.join(", ")))
    }

    /// It has the copy's collations and indexes, so that it can take the copy's place.
    fn mysql_stage(&self, stage: &Target, cells: &[Cell], former: &Layout, key_collation: Option<&str>) -> Result<Vec<String>> {
        let dialect = Dialect::MySql;
        let layout = Layout::of(dialect, cells);
        let key = Vec::from_iter(cells.iter().filter(|cell| cell.in_key));
        let has_new_key = layout.key != former.key;
        let mut changes = Vec::from_iter((has_new_key && !former.key.is_empty()).then(|| "DROP PRIMARY KEY".to_owned()));
        for column in former.names().filter_map(|name| self.column(name)) {
            if cells.iter().all(|cell| !cell.column.eq_ignore_ascii_case(&column.name)) {
                changes.push(format!("DROP COLUMN {}", dialect.quote(&column.name)?));
            }
        }
        for cell in cells {
            let definition = dialect.definition(cell, &key, key_collation)?;
            let has_new_role = has_new_key && (cell.in_key || former.key.contains_key(&cell.column));
            match self.column(&cell.column) {
                None => changes.push(format!("ADD COLUMN {definition}")),
                Some(column) if has_new_role || is_retyped(dialect, cell, former) => {
                    changes.push(format!("CHANGE {} {definition}", dialect.quote(&column.name)?));
                }
                Some(_) => {}
            }
        }
        if has_new_key && !key.is_empty() {
            let names = key.iter().map(|cell| dialect.quote(&cell.column)).collect::<Result<Vec<_>>>()?;
            changes.push(format!("ADD PRIMARY KEY ({})", names.join(", ")));
        }
        let stage = dialect.table(stage)?;
        let creation = format!("CREATE TABLE {stage} LIKE {}", dialect.table(&self.name)?);
        Ok([creation].into_iter().chain((!changes.is_empty()).then(|| format!("ALTER TABLE {stage} {}", changes.join(", ")))).collect())
    }
}

pub(super) fn is_retyped(dialect: Dialect, cell: &Cell, former: &Layout) -> bool {
    former.type_of(&cell.column).is_some_and(|old| *old != dialect.column_type(cell))
}

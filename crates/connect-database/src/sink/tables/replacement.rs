//! Empties a table and gives it the source's columns. Unless its key has other columns, it keeps its indexes, grants and further columns.

use milena_connect_api::{Error, ErrorKind, Result};

use super::{Table, Tables};
use crate::sink::connection::Connection;
use crate::sink::ledger::Layout;
use crate::sink::locks;
use crate::sink::naming::Target;
use crate::sink::operation::Operation;
use crate::sink::options::Settings;
use crate::sink::sql::Dialect;

impl Tables {
    /// `columns` has a cell for each column. A refusal is a data error, so that it stops only this table.
    pub(in crate::sink) async fn replace(
        &mut self,
        connection: &mut Connection,
        settings: &Settings,
        columns: &Operation,
        former: &Layout,
    ) -> Result<()> {
        self.known.remove(&columns.target);
        self.indexed.remove(&columns.target);
        match replace(connection, settings, columns, former).await {
            Ok(name) => {
                self.outdated.remove(&columns.target.unquoted());
                self.outdated.remove(&name.unquoted());
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::Retriable => Err(error),
            Err(error) => Err(Error::data(format_args!(
                "cannot give {} the columns of its source: {error}; the sink goes on once you have removed the cause, such as a view",
                columns.target
            ))),
        }
    }
}

/// For a table that the ledger lacks. It must be empty, unless the sink has written it and `may_adopt` it.
pub(in crate::sink) async fn require_replaceable(
    connection: &mut Connection,
    settings: &Settings,
    target: &Target,
    may_adopt: bool,
) -> Result<()> {
    let table = Table::find(connection, settings, target).await?;
    if !table.columns.is_empty() && connection.dialect() == Dialect::Postgres {
        require_no_heirs(connection, &table.name).await?;
    }
    if !table.columns.is_empty() && !may_adopt && connection.has_rows(&table.name).await? {
        let remedy = match connection.extension_of(&table.name).await? {
            Some(extension) => format!("it belongs to the extension {extension}, so exclude it from the copy"),
            None => "empty, rename or drop that table".to_owned(),
        };
        return Err(Error::data(format_args!("{} has rows that the copy would replace; {remedy}", table.name)));
    }
    Ok(())
}

/// A delete from such a table would also delete the rows of its heirs, which are copies of other tables.
async fn require_no_heirs(connection: &mut Connection, table: &Target) -> Result<()> {
    let name = crate::quoting::postgres_literal(&Dialect::Postgres.table(table)?)?;
    let query = format!(
        "SELECT format('ALTER TABLE %s NO INHERIT %s', inhrelid::regclass, inhparent::regclass) FROM pg_inherits \
         JOIN pg_class ON pg_class.oid = inhparent WHERE inhparent = to_regclass({name}) AND relkind = 'r' ORDER BY 1"
    );
    let statements = connection.rows(&query).await?.concat();
    if statements.is_empty() {
        return Ok(());
    }
    Err(Error::data(format_args!(
        "other tables inherit from {table}, so its changes would reach their rows; run this in the target, and undo it with INHERIT \
         after the copy is removed: {}",
        statements.join("; ")
    )))
}

async fn replace(connection: &mut Connection, settings: &Settings, columns: &Operation, former: &Layout) -> Result<Target> {
    let dialect = connection.dialect();
    let layout = Layout::of(dialect, &columns.cells);
    let mut table = Table::find(connection, settings, &columns.target).await?;
    let quoted = dialect.table(&table.name)?;
    let keeps_a_column = !layout.key.is_empty() || layout.values.keys().any(|name| former.values.contains_key(name));
    // In MySQL, a text key needs the length and the collation that only a new table gets.
    let keeps_key =
        layout.key == former.key || layout.key.keys().eq(former.key.keys()) && !layout.key.values().any(|it| it.starts_with("VARCHAR"));
    if table.columns.is_empty() {
        create_schema(connection, &table.name).await?;
    } else if !keeps_key || !keeps_a_column {
        alter(connection, &table.name, &format!("DROP TABLE {quoted}")).await?;
    } else {
        table.drop_outdated_search_index(connection, &columns.cells, former).await?;
        let changes = table.column_changes(dialect, former, &layout)?;
        let alteration = if changes.is_empty() { String::new() } else { format!("; ALTER TABLE {quoted} {}", changes.join(", ")) };
        // In PostgreSQL, a refused change leaves the rows. A foreign key prevents TRUNCATE even if its table is empty.
        match alter(connection, &table.name, &format!("TRUNCATE TABLE {quoted}{alteration}")).await {
            Ok(()) => {}
            // Unlike the change of the columns, a delete does not wait for readers.
            Err(error) if locks::has_given_way(&error) && !changes.is_empty() => return Err(error),
            Err(_) => alter(connection, &table.name, &format!("DELETE FROM {quoted}{alteration}")).await?,
        }
    }
    table.refresh(connection).await?;
    if !table.holds(columns) {
        let statement = table.evolution(connection, settings, &table.missing(columns), false)?;
        alter(connection, &table.name, &statement).await?;
    }
    Ok(table.name)
}

impl Table {
    /// The clauses that drop or retype the columns of `former`.
    fn column_changes(&self, dialect: Dialect, former: &Layout, layout: &Layout) -> Result<Vec<String>> {
        let mut changes = Vec::new();
        let new_type = |name: &String| layout.key.get(name).or(layout.values.get(name));
        for (name, _) in former.key.iter().chain(&former.values).filter(|(name, old)| new_type(name) != Some(old)) {
            let Some(column) = self.column(name) else { continue };
            let quoted = dialect.quote(&column.name)?;
            changes.push(match (new_type(name), dialect) {
                (None, _) => format!("DROP COLUMN {quoted}"),
                (Some(new), Dialect::Postgres) => format!("ALTER {quoted} DROP DEFAULT, ALTER {quoted} TYPE {new} USING NULL"),
                (Some(new), Dialect::MySql) => format!("MODIFY {quoted} {new}"),
            });
        }
        Ok(changes)
    }
}

/// `IF NOT EXISTS` would need the privilege to create it even if it exists.
pub(super) async fn create_schema(connection: &mut Connection, table: &Target) -> Result<()> {
    let Some(schema) = table.namespace.as_ref().filter(|_| connection.dialect() == Dialect::Postgres) else { return Ok(()) };
    let query = format!("SELECT 1 FROM pg_namespace WHERE nspname = {}", crate::quoting::postgres_literal(schema)?);
    if connection.rows(&query).await?.is_empty() {
        define(connection, &format!("CREATE SCHEMA IF NOT EXISTS {}", crate::quoting::postgres(schema)?)).await?;
    }
    Ok(())
}

pub(super) async fn define(connection: &mut Connection, statement: &str) -> Result<()> {
    connection.define(statement).await?;
    tracing::info!(?statement, "sink_table_changed");
    Ok(())
}

/// The same for DDL that locks `table`, which gives way to the table's readers.
pub(super) async fn alter(connection: &mut Connection, table: &Target, statement: &str) -> Result<()> {
    connection.define_or_give_way(table, statement).await?;
    tracing::info!(?statement, "sink_table_changed");
    Ok(())
}

//! Gives the copy of a table without a key an index. Without one, each of its updates and deletes would read all its rows.

use milena_connect_api::support::stable_hash;
use milena_connect_api::{Error, ErrorKind, Result, Type};

use super::Table;
use super::replacement::alter;
use super::staging::is_retyped;
use crate::capture::mapping::names;
use crate::quoting;
use crate::sink::connection::Connection;
use crate::sink::ledger::Layout;
use crate::sink::naming::Target;
use crate::sink::operation::Cell;
use crate::sink::sql::Dialect;

const MAX_COLUMNS: usize = 8;
/// A hash follows. A table that has taken the place of a MySQL copy keeps the name that its index had before.
const PREFIX: &str = "milena_rows_";

impl Table {
    /// `cells` are those of a row. A refusal only leaves the search slow.
    pub(super) async fn create_search_index(&self, connection: &mut Connection, cells: &[Cell]) -> Result<()> {
        let dialect = connection.dialect();
        let table = dialect.table(&self.name)?;
        let name = format!("{PREFIX}{:016x}", stable_hash([self.name.unquoted().as_bytes()]));
        let columns = |is_wanted: fn(&Cell) -> bool, limit: usize| {
            let chosen = cells.iter().filter(|cell| is_wanted(cell)).filter_map(|cell| self.column(&cell.column)).take(limit);
            chosen.map(|column| dialect.quote(&column.name)).collect::<Result<Vec<_>>>().map(|names| names.join(", "))
        };
        let small = columns(is_small, MAX_COLUMNS)?;
        let text = columns(|cell| *cell.schema.kind() == Type::String && cell.schema.name().is_none(), 1)?;
        let statement = match dialect {
            Dialect::Postgres if !small.is_empty() => format!("CREATE INDEX IF NOT EXISTS {name} ON {table} ({small})"),
            // Unlike a B-tree, it takes values of any length.
            Dialect::Postgres if !text.is_empty() => format!("CREATE INDEX IF NOT EXISTS {name} ON {table} USING hash ({text})"),
            Dialect::MySql if !small.is_empty() => {
                if !connection.rows(&format!("SHOW INDEX FROM {table} WHERE Key_name = '{name}'")).await?.is_empty() {
                    return Ok(());
                }
                format!("CREATE INDEX {name} ON {table} ({small})")
            }
            Dialect::Postgres | Dialect::MySql => return Ok(()),
        };
        match alter(connection, &self.name, &statement).await {
            Err(error) if error.kind() != ErrorKind::Retriable => {
                tracing::warn!(table = %self.name, %error, "sink_index_not_created");
                Ok(())
            }
            created => created,
        }
    }

    /// Drops the search index if one of `cells` has another type than in `former`, because the index may refuse that type. The next
    /// update or delete creates the index again.
    pub(super) async fn drop_outdated_search_index(&self, connection: &mut Connection, cells: &[Cell], former: &Layout) -> Result<()> {
        let dialect = connection.dialect();
        if self.columns.is_empty() || !cells.iter().any(|cell| is_retyped(dialect, cell, former)) {
            return Ok(());
        }
        drop_search_index(connection, &self.name).await
    }
}

/// The table must exist.
pub(crate) async fn drop_search_index(connection: &mut Connection, name: &Target) -> Result<()> {
    let dialect = connection.dialect();
    let table = dialect.table(name)?;
    let pattern = format!("'^{PREFIX}[0-9a-f]{{16}}$'");
    let query = match dialect {
        Dialect::Postgres => format!(
            "SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid \
                 WHERE indrelid = to_regclass({}) AND relname ~ {pattern}",
            quoting::postgres_literal(&table)?
        ),
        Dialect::MySql => format!("SHOW INDEX FROM {table} WHERE Seq_in_index = 1 AND Key_name REGEXP {pattern}"),
    };
    for row in connection.rows(&query).await? {
        let statement = match (dialect, &row[..]) {
            (Dialect::Postgres, [quoted]) => format!("DROP INDEX {quoted}"),
            (Dialect::MySql, [_table, _non_unique, index, ..]) => format!("DROP INDEX {} ON {table}", dialect.quote(index)?),
            _ => return Err(Error::failed(format_args!("the server has described an index of {table} in an unknown form"))),
        };
        alter(connection, name, &statement).await?;
    }
    Ok(())
}

/// Integers, dates, times and UUIDs.
fn is_small(cell: &Cell) -> bool {
    matches!(cell.schema.kind(), Type::Int16 | Type::Int32 | Type::Int64)
        || matches!(cell.schema.name(), Some(names::UUID | names::ZONED_TIMESTAMP))
}

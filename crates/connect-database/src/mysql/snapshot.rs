//! Copies the tables of MySQL or MariaDB as of one position in the binary log.

use milena_connect_api::{Error, Result, Value};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::catalog::{self, Described, Storage, quote_table};
use super::client::{error, quote};
use super::values::SqlType;
use super::{BinlogPosition, MySql, privileges, view};
use crate::capture::mapping::SortOrder;
use crate::capture::output::{Output, Unreadable};
use crate::capture::table::TableName;

/// An open transaction that holds a metadata lock on each captured table.
pub(crate) struct Snapshot {
    connection: Conn,
    /// In the order of their names, without the empty ones unless they are repaired.
    tables: Vec<Described>,
}

/// How the rows of a table are brought into the order of their record values.
struct Order {
    expressions: Vec<String>,
    /// Whether the server has to sort, because the key's index has another order.
    needs_sort: bool,
    /// Whether a key has a date that its record replaces with another.
    has_replaced_dates: bool,
}

impl Snapshot {
    pub(super) async fn begin(server: &MySql) -> Result<(Self, BinlogPosition)> {
        let mut connection = view::connect(server).await?;
        let position = view::begin(server, &mut connection).await?;
        let captured = catalog::captured_tables(server, &mut connection).await?;
        privileges::check_before_snapshot(server, &mut connection, &captured).await?;
        if captured.is_empty() {
            tracing::warn!("no_table_captured");
        }
        let mut tables = Vec::new();
        for (name, storage) in captured.into_iter().filter(|(name, _)| server.settings.is_in_snapshot(name)) {
            check_storage(server, &name, storage)?;
            // This takes the lock, and fails if the table has been rebuilt since the snapshot began.
            let row = connection.query_first::<Row, _>(format!("SELECT 1 FROM {} LIMIT 1", quote_table(&name)?)).await.map_err(error)?;
            if row.is_some() || server.settings.repairs {
                tables.push(catalog::describe(server, &mut connection, name).await?);
            }
        }
        Ok((Self { connection, tables }, position))
    }

    pub(super) async fn copy(mut self, server: &MySql, output: &mut Output<BinlogPosition>) -> Result<()> {
        let started = chrono::Utc::now().timestamp_micros();
        output.expect_tables(self.tables.len());
        for described in &self.tables {
            let table = &described.table;
            let origin = described.origin(&output.position, started);
            if !output.begin_table(table, &origin).await? {
                continue;
            }
            let order = Order::new(&mut self.connection, described).await?;
            let query = select(described, &order, output.lower_bound(), !server.is_mariadb)?;
            // Only the binary protocol has the exact values of floating-point columns.
            let mut rows = self.connection.exec_iter(query, ()).await.map_err(error)?;
            let mut last_key: Vec<Value> = Vec::new();
            while let Some(row) = rows.next().await.map_err(error)? {
                let row = described.row(row.unwrap());
                let key = row.as_ref().ok().filter(|_| order.has_replaced_dates).map(|row| Vec::from_iter(table.key_values(row).cloned()));
                match row {
                    Ok(_) if key.as_ref() == Some(&last_key) => {
                        let error = format_args!("two rows of {} have the same key once their invalid dates are replaced", table.name);
                        output.reject(&described.row_id(&[format!("{last_key:?}").into()]), Error::data(error))?;
                    }
                    Ok(row) => output.copy_row(table, row, &origin).await?,
                    Err(Unreadable { id, error }) => output.reject(&id, error)?,
                }
                last_key = key.unwrap_or(last_key);
            }
            output.end_table(table);
        }
        self.connection.disconnect().await.map_err(error)
    }
}

impl Order {
    async fn new(connection: &mut Conn, described: &Described) -> Result<Self> {
        let Described { table, definitions, key, .. } = described;
        let mut order = Self { expressions: Vec::new(), needs_sort: !key.is_sorted(), has_replaced_dates: false };
        let selected = definitions.iter().zip(described.expressions()?).zip(&table.columns).filter(|(_, column)| column.in_key);
        for ((_, sort_order), ((definition, column), _)) in table.sort_key().into_iter().zip(selected) {
            let is_date = matches!(definition.sql_type, SqlType::Date | SqlType::DateTime { .. });
            let probe = || {
                Ok::<_, Error>(format!(
                    "SELECT 1 FROM {} WHERE {} OR YEAR({column}) < 100 LIMIT 1",
                    quote_table(&table.name)?,
                    is_invalid(&column)
                ))
            };
            let is_replaced = is_date && connection.query_first::<Row, _>(probe()?).await.map_err(error)?.is_some();
            order.has_replaced_dates |= is_replaced;
            // An index has only a prefix of a blob.
            order.needs_sort |= is_replaced || sort_order == SortOrder::Utf8 || definition.data_type.ends_with("blob");
            order.expressions.push(match sort_order {
                _ if is_replaced => replaced_date(&column),
                SortOrder::Native => column,
                SortOrder::Utf8 => format!("CAST(CONVERT({} USING utf8mb4) AS BINARY)", quote(&definition.name)?),
            });
        }
        Ok(order)
    }
}

fn check_storage(server: &MySql, name: &TableName, storage: Storage) -> Result<()> {
    let (reason, remedy) = match storage {
        Storage::Transactional => return Ok(()),
        Storage::NonTransactional if server.settings.config.is("snapshot.locking.mode", "none") => return Ok(()),
        Storage::NonTransactional => ("not transactional", "set snapshot.locking.mode=none, with which its changes may repeat"),
        Storage::SystemVersioned => ("system-versioned", "leave it out of snapshot.include.collection.list"),
    };
    Err(Error::failed(format_args!("{name} is {reason}, so it has no snapshot; exclude it, or {remedy}")))
}

/// MySQL sorts whole rows, and fails if a few do not fit its buffer. With `sorts_only_keys` it sorts the keys and then reads their rows.
fn select(described: &Described, order: &Order, lower_bound: Option<i64>, sorts_only_keys: bool) -> Result<String> {
    let (columns, table) = (described.expressions()?.join(", "), quote_table(&described.table.name)?);
    let Some(first) = order.expressions.first() else { return Ok(format!("SELECT {columns} FROM {table}")) };
    let condition = lower_bound.map(|bound| format!(" WHERE {first} >= {bound}")).unwrap_or_default();
    if !(order.needs_sort && sorts_only_keys) {
        return Ok(format!("SELECT {columns} FROM {table}{condition} ORDER BY {}", order.expressions.join(", ")));
    }
    let key = described.key.iter().map(|index| quote(&described.definitions[*index].name)).collect::<Result<Vec<_>>>()?;
    let each = |items: &[String], separator, text: fn(usize, &String) -> String| {
        items.iter().enumerate().map(|(at, item)| text(at, item)).collect::<Vec<_>>().join(separator)
    };
    let aliases = each(&key, ", ", |at, name| format!("{name} AS `sorted key {at}`"));
    let ranks = each(&order.expressions, ", ", |at, expression| format!("{expression} AS `sorted rank {at}`"));
    let matches = each(&key, " AND ", |at, name| format!("{name} = `sorted key {at}`"));
    let by_rank = each(&order.expressions, ", ", |at, _| format!("`sorted rank {at}`"));
    // The limit keeps the server from merging the derived table, and the hints from a hash join, after which it would sort whole rows.
    let keys = format!("(SELECT {aliases}, {ranks} FROM {table}{condition} LIMIT {}) `sorted keys`", u64::MAX);
    let hints = "/*+ NO_BNL(`sorted rows`) JOIN_INDEX(`sorted rows`) */";
    Ok(format!("SELECT {hints} {columns} FROM {keys} STRAIGHT_JOIN {table} `sorted rows` ON {matches} ORDER BY {by_rank}"))
}

fn is_invalid(column: &str) -> String {
    format!("DATE_ADD({column}, INTERVAL 0 DAY) IS NULL")
}

/// The date that `values::convert` makes of a key column.
fn replaced_date(column: &str) -> String {
    format!("CAST(CASE WHEN {} OR YEAR({column}) = 0 THEN '1970-01-01' ELSE {column} END AS DATETIME(6))", is_invalid(column))
}

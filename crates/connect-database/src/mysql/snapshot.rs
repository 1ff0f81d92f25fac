//! Copies the tables of MySQL or MariaDB as of one position in the binary log.

use std::collections::BTreeMap;

use milena_connect_api::{Error, Result, Value};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::charset::{Charset, Charsets};
use super::client::{self, error, quote};
use super::values::{SqlType, convert};
use super::{BinlogPosition, MySql};
use crate::capture::mapping::{Mapping, SortOrder};
use crate::capture::output::{Origin, Output};
use crate::capture::table::{Column, Table, TableName};

const LOG_TARGET: &str = "milena_connect::database::mysql::snapshot";

const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
/// Writers queue behind a global read lock that waits, so it waits only briefly. Keys have at most 3072 bytes, which UTF-8 can triple.
const SESSION: &str = "SET SESSION lock_wait_timeout = 10, max_sort_length = 12288, sort_buffer_size = 4194304";
const TABLES: &str = "SELECT t.TABLE_SCHEMA, t.TABLE_NAME, t.TABLE_TYPE = 'BASE TABLE' AND e.TRANSACTIONS <=> 'YES' \
    FROM information_schema.TABLES t LEFT JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE \
    WHERE t.TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')";
const COLUMNS: &str = "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COALESCE(DATETIME_PRECISION, NUMERIC_SCALE, NUMERIC_PRECISION, 0), \
    CHARACTER_SET_NAME, COLUMN_KEY FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION";
/// MariaDB logs these types as the bytes that a cast to binary yields.
const LOGGED_AS_BYTES: &[&str] = &["uuid", "inet4", "inet6"];

/// An open transaction that holds a metadata lock on each captured table.
pub(crate) struct Snapshot {
    connection: Conn,
    /// In the order of their names, without the empty ones. Each has the expressions that select its columns.
    tables: Vec<(Table, Vec<String>)>,
}

impl Snapshot {
    /// Returns the snapshot with its file and offset.
    pub(super) async fn begin(server: &MySql) -> Result<(Self, String, u32)> {
        let mut connection = client::connect(&server.endpoint).await?;
        let unlimited = if server.is_mariadb { "SET SESSION max_statement_time = 0" } else { "SET SESSION max_execution_time = 0" };
        for statement in [SESSION, unlimited, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ"] {
            connection.query_drop(statement).await.map_err(error)?;
        }
        let (file, pos) = if server.is_mariadb { begin_unlocked(&mut connection).await? } else { begin_locked(&mut connection).await? };
        let captured = captured_tables(server, &mut connection).await?;
        if captured.is_empty() {
            tracing::warn!(target: LOG_TARGET, "no_table_captured");
        }
        let mut tables = Vec::new();
        for (name, is_plain) in captured {
            if !is_plain {
                let remedy = "exclude it, or set snapshot.mode=no_data";
                return Err(Error::failed(format_args!(
                    "{name} is system-versioned or not transactional, so it has no snapshot; {remedy}"
                )));
            }
            // This takes the lock, and fails if the table has been rebuilt since the snapshot began.
            if connection.query_first::<Row, _>(format!("SELECT 1 FROM {} LIMIT 1", quote_table(&name)?)).await.map_err(error)?.is_some() {
                tables.push(describe(server, &mut connection, name).await?);
            }
        }
        Ok((Self { connection, tables }, file, pos))
    }

    pub(super) async fn copy(mut self, output: &mut Output<BinlogPosition>) -> Result<()> {
        let started = chrono::Utc::now().timestamp_micros();
        for (table, expressions) in &self.tables {
            if !output.begin_table(table).await? {
                continue;
            }
            let (BinlogPosition { file, pos, .. }, TableName { namespace, table: name }) = (&output.position, &table.name);
            let details = vec![name.as_str().into(), 0i64.into(), Value::Null, file.as_str().into(), i64::from(*pos).into(), 0.into()];
            let origin = Origin { database: namespace.clone(), micros: started, details };
            // Only the binary protocol has the exact values of floating-point columns.
            let mut rows = self.connection.exec_iter(select(table, expressions, output.lower_bound())?, ()).await.map_err(error)?;
            while let Some(row) = rows.next().await.map_err(error)? {
                let cells = table.columns.iter().zip(row.unwrap());
                let values = cells.map(|(column, value)| convert(&column.mapping, value).map_err(|error| table.blame(column, error)));
                output.copy_row(table, values.collect::<Result<_>>()?, &origin).await?;
            }
            output.end_table(table);
        }
        self.connection.disconnect().await.map_err(error)
    }
}

/// Each with whether a snapshot can read it.
pub(super) async fn captured_tables(server: &MySql, connection: &mut Conn) -> Result<BTreeMap<TableName, bool>> {
    let listed: Vec<(String, String, bool)> = connection.query(TABLES).await.map_err(error)?;
    let listed = listed.into_iter().map(|(database, table, is_plain)| (TableName::new(database, table), is_plain));
    Ok(listed.filter(|(name, _)| server.captures(name)).collect())
}

/// The file, its size, `binlog_do_db` and `binlog_ignore_db`.
pub(super) async fn log_status(connection: &mut Conn) -> Result<Row> {
    // MySQL 8.4 renamed the statement.
    let status = match connection.query_first("SHOW MASTER STATUS").await {
        Err(mysql_async::Error::Server(reported)) if reported.code == 1064 => connection.query_first("SHOW BINARY LOG STATUS").await,
        status => status,
    };
    status.map_err(error)?.ok_or_else(|| Error::failed("the server has no binary log"))
}

pub(super) async fn end_of_log(connection: &mut Conn) -> Result<(String, u32)> {
    let status = log_status(connection).await?;
    let position = status.get_opt(0).and_then(Result::ok).zip(status.get_opt(1).and_then(Result::ok));
    position.ok_or_else(|| Error::retriable("the server reports no usable position in its binary log"))
}

/// MariaDB reports the position of a snapshot.
async fn begin_unlocked(connection: &mut Conn) -> Result<(String, u32)> {
    connection.query_drop(BEGIN).await.map_err(error)?;
    let status: BTreeMap<String, String> =
        connection.query("SHOW STATUS LIKE 'binlog_snapshot_%'").await.map_err(error)?.into_iter().collect();
    let position = status.get("Binlog_snapshot_file").cloned().zip(status.get("Binlog_snapshot_position").and_then(|pos| pos.parse().ok()));
    position.ok_or_else(|| Error::retriable("the server reports no usable position for its snapshot"))
}

/// On MySQL, commits are held off while the snapshot begins.
async fn begin_locked(connection: &mut Conn) -> Result<(String, u32)> {
    for statement in ["FLUSH TABLES WITH READ LOCK", BEGIN] {
        connection.query_drop(statement).await.map_err(error)?;
    }
    let position = end_of_log(connection).await?;
    connection.query_drop("UNLOCK TABLES").await.map_err(error)?;
    Ok(position)
}

async fn describe(server: &MySql, connection: &mut Conn, name: TableName) -> Result<(Table, Vec<String>)> {
    let listed: Vec<(String, String, String, u64, Option<String>, String)> =
        connection.exec(COLUMNS, (&name.namespace, &name.table)).await.map_err(error)?;
    let (mut columns, mut expressions) = (Vec::new(), Vec::new());
    for (column, data_type, declaration, digits, charset, key) in listed {
        let in_value = server.settings.captures_column(&name, &column);
        let mut column = Column { name: column, mapping: Mapping::Bytes, in_key: key == "PRI", in_value };
        let quoted = quote(&column.name)?;
        expressions.push(match column.is_used() {
            false => "NULL".to_owned(),
            true if LOGGED_AS_BYTES.contains(&data_type.as_str()) => {
                format!("CAST({quoted} AS BINARY({}))", if data_type == "inet4" { 4 } else { 16 })
            }
            true => quoted,
        });
        if column.is_used() {
            let described = sql_type(&data_type, &declaration, digits.try_into().unwrap_or(u8::MAX), charset.as_deref(), &server.charsets);
            let mapping = described.mapping(server.settings.modes);
            column.mapping = mapping.map_err(|error| error.context(format_args!("column {} of {name}", column.name)))?;
        }
        columns.push(column);
    }
    Ok((Table::new::<BinlogPosition>(&server.settings, name, columns)?, expressions))
}

/// `digits` is the precision of a time, the scale of a decimal, or the length of a bit string.
fn sql_type(data_type: &str, declaration: &str, digits: u8, charset: Option<&str>, charsets: &Charsets) -> SqlType {
    let integer = |bytes| SqlType::Integer { bytes, unsigned: declaration.contains("unsigned") };
    match data_type {
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "float" => SqlType::Float,
        "double" => SqlType::Double,
        "decimal" => SqlType::Decimal { scale: digits },
        "bit" => SqlType::Bit { length: digits },
        "year" => SqlType::Year,
        "date" => SqlType::Date,
        "time" => SqlType::Time,
        "datetime" => SqlType::DateTime { digits },
        "timestamp" => SqlType::Timestamp { digits },
        "enum" => SqlType::Enum(labels(declaration)),
        "set" => SqlType::Set(labels(declaration)),
        "json" => SqlType::Json,
        _ if ["geom", "point", "linestring", "polygon"].iter().any(|part| data_type.contains(part)) => SqlType::Geometry,
        _ => SqlType::String(charset.map_or(Charset::Binary, |name| charsets.named(name))),
    }
}

/// The labels of `enum('a','it''s')`.
fn labels(declaration: &str) -> Vec<String> {
    let (mut labels, mut characters) = (Vec::new(), declaration.chars().peekable());
    while characters.any(|character| character == '\'') {
        let mut label = String::new();
        while let Some(character) = characters.next() {
            match character {
                '\'' if characters.next_if_eq(&'\'').is_none() => break,
                '\\' => label.extend(characters.next()),
                _ => label.push(character),
            }
        }
        labels.push(label);
    }
    labels
}

fn select(table: &Table, expressions: &[String], lower_bound: Option<i64>) -> Result<String> {
    let mut query = format!("SELECT {} FROM {}", expressions.join(", "), quote_table(&table.name)?);
    let key_expressions = table.columns.iter().zip(expressions).filter(|(column, _)| column.in_key).map(|(_, expression)| expression);
    for (index, ((_, order), expression)) in table.sort_key().into_iter().zip(key_expressions).enumerate() {
        if let (0, Some(bound)) = (index, lower_bound) {
            query += &format!(" WHERE {expression} >= {bound}");
        }
        query += if index == 0 { " ORDER BY " } else { ", " };
        query += &match order {
            SortOrder::Native => expression.clone(),
            SortOrder::Utf8 => format!("CAST(CONVERT({expression} USING utf8mb4) AS BINARY)"),
        };
    }
    Ok(query)
}

fn quote_table(name: &TableName) -> Result<String> {
    Ok(format!("{}.{}", quote(&name.namespace)?, quote(&name.table)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::tests::table;

    #[test]
    fn rows_are_selected_in_key_order_with_quoted_names() {
        let table = table("a`b", &[("id", Mapping::Int64, true), ("x", Mapping::Float64, false), ("name", Mapping::String, true)]);
        assert_eq!(
            select(&table, &["`id`", "NULL", "`name`"].map(String::from), Some(7)).unwrap(),
            "SELECT `id`, NULL, `name` FROM `shop`.`a``b` WHERE `id` >= 7 ORDER BY `id`, CAST(CONVERT(`name` USING utf8mb4) AS BINARY)"
        );
    }

    #[test]
    fn labels_are_unescaped() {
        assert_eq!(labels(r"enum('a,b','','it''s','\\')"), ["a,b", "", "it's", "\\"]);
    }
}

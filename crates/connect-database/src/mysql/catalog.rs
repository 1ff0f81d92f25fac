//! Describes tables from `information_schema`, and selects their rows.
//!
//! The stream takes only what the log lacks from here, such as defaults. The catalog may be newer than the change.

use std::collections::BTreeMap;

use milena_connect_api::support::{EarlierValue, lossy_text, stable_hash};
use milena_connect_api::{Error, Result, Value};
use milena_support::CollectByInsert;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value as Sql};

use super::charset::Charset;
use super::client::{LOCK_WAIT_TIMEOUT, error, quote};
use super::defaults;
use super::values::{Image, SqlType, convert_cell};
use super::{BinlogPosition, MySql};
use crate::capture::output::{Origin, Unreadable};
use crate::capture::signal::Ordering;
use crate::capture::table::{Column, Row, Table, TableName};

const TABLES: &str = "SELECT t.TABLE_SCHEMA, t.TABLE_NAME, t.TABLE_TYPE = 'BASE TABLE', e.TRANSACTIONS <=> 'YES' \
    FROM information_schema.TABLES t LEFT JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE \
    WHERE t.TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')";
const COLUMNS: &str = "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COALESCE(DATETIME_PRECISION, NUMERIC_SCALE, NUMERIC_PRECISION, 0), \
    COALESCE(NUMERIC_PRECISION, CHARACTER_MAXIMUM_LENGTH, 0), CHARACTER_SET_NAME, COLUMN_KEY = 'PRI', IS_NULLABLE = 'NO', COLUMN_DEFAULT, \
    EXTRA, COALESCE(COLLATION_NAME, '') FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION";
const UNIQUE_INDEXES: &str = "SELECT INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0 ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX";
/// MariaDB logs these types as the bytes that a cast to binary yields.
pub(super) const LOGGED_AS_BYTES: &[&str] = &["uuid", "inet4", "inet6"];

type Listed = (String, String, String, u64, u64, Option<String>, bool, bool, Option<Vec<u8>>, String, String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Transactional,
    NonTransactional,
    SystemVersioned,
}

pub(super) struct Definition {
    pub(super) name: String,
    pub(super) data_type: String,
    pub(super) sql_type: SqlType,
    /// The character set and collation of a text that may not survive the server's conversion to Unicode and back.
    pub(super) legacy_text: Option<(String, String)>,
    /// What decides the order of its values.
    ordering: String,
    is_short_year: bool,
    in_key: bool,
    required: bool,
    /// Of `CHAR` and `VARCHAR`.
    length: Option<usize>,
    default: Option<defaults::Declared>,
    /// Whether the server gives it a value when it is added: it is required or generated, or has a default of any kind.
    is_filled: bool,
}

pub(super) struct Described {
    pub(super) table: Table,
    pub(super) definitions: Vec<Definition>,
    /// The indexes of the key's columns, in the order of its index.
    pub(super) key: Vec<usize>,
}

pub(super) async fn captured_tables(server: &MySql, connection: &mut Conn) -> Result<BTreeMap<TableName, Storage>> {
    let listed: Vec<(String, String, bool, bool)> = connection.query(TABLES).await.map_err(error)?;
    let listed = listed.into_iter().map(|(database, table, is_plain, is_transactional)| {
        let storage = if is_transactional { Storage::Transactional } else { Storage::NonTransactional };
        (TableName::new(database, table), if is_plain { storage } else { Storage::SystemVersioned })
    });
    Ok(listed.filter(|(name, _)| server.captures(name)).collect_by_insert())
}

/// Empty if the table does not exist.
pub(super) async fn definitions(server: &MySql, connection: &mut Conn, name: &TableName) -> Result<Vec<Definition>> {
    let listed: Vec<Listed> = connection.exec(COLUMNS, (&name.namespace, &name.table)).await.map_err(error)?;
    if listed.is_empty() && connection.get_warnings() > 0 {
        fail_after_lock_timeout(connection).await?;
    }
    let define = |(name, data_type, declaration, digits, size, charset, in_key, required, default, extra, collation): Listed| {
        let is_legacy = |name: &String| !name.starts_with("utf") && name != "ucs2" && name != "binary";
        let legacy_text = charset.clone().filter(|name| is_legacy(name) && !["enum", "set"].contains(&data_type.as_str()));
        let charset = charset.map_or(Charset::Binary, |name| server.charsets.named(&name));
        let [digits, precision] = [digits, size].map(|number| number.try_into().unwrap_or(u8::MAX));
        let has_default = default.as_ref().is_some_and(|text| !(server.is_mariadb && text == b"NULL"));
        Definition {
            is_filled: required || has_default || extra.contains("GENERATED"),
            sql_type: sql_type(&data_type, &declaration, (digits, precision), charset),
            length: size.try_into().ok().filter(|_| data_type.ends_with("char")),
            default: default.and_then(|text| defaults::Declared::parse(server.is_mariadb, &lossy_text(&text), &extra)),
            // The cursor of such a text is in hexadecimal.
            ordering: format!("{name} {declaration} {collation}{}", if legacy_text.is_some() { " hex" } else { "" }),
            is_short_year: declaration == "year(2)",
            legacy_text: legacy_text.map(|charset| (charset, collation)),
            name,
            data_type,
            in_key,
            required,
        }
    };
    Ok(listed.into_iter().map(define).collect())
}

/// MariaDB's catalog omits a table whose lock it did not get, and reports the timeout only as a warning.
async fn fail_after_lock_timeout(connection: &mut Conn) -> Result<()> {
    let warnings: Vec<(String, u16, String)> = connection.query("SHOW WARNINGS").await.map_err(error)?;
    match warnings.into_iter().find(|(_, code, _)| *code == LOCK_WAIT_TIMEOUT) {
        Some((_, _, message)) => Err(Error::retriable(message)),
        None => Ok(()),
    }
}

/// Debezium and earlier releases move a year below 100 to another century, and a zero date to 1970, so such a row has had another key.
pub(super) async fn check_early_dates_in_key(server: &MySql, connection: &mut Conn, name: &TableName) -> Result<()> {
    let mut key = definitions(server, connection, name).await?;
    key.retain(|definition| definition.in_key);
    for column in key.iter().filter(|definition| ["date", "datetime"].contains(&definition.data_type.as_str())) {
        let query = format!("SELECT 1 FROM {} WHERE {} < '0100-01-01' LIMIT 1", quote_table(name)?, quote(&column.name)?);
        if connection.query_first::<u8, _>(query).await.map_err(error)?.is_some() {
            let columns = Vec::from_iter(key.iter().map(|definition| definition.name.as_str())).join(",");
            return Err(Error::config(format_args!(
                "record keys of {name} change, because {} has a year below 100, which was sent as another; check its consumers, and add \
                 {name}:{columns} to message.key.columns; see \"Capture's keys\" in the upgrade steps of 0.12.0 in the changelog",
                column.name
            )));
        }
    }
    Ok(())
}

pub(super) async fn describe(server: &MySql, connection: &mut Conn, name: TableName) -> Result<Described> {
    let definitions = definitions(server, connection, &name).await?;
    // The catalog omits the columns that the user may not read, but the log has them.
    if !definitions.is_empty() {
        let probed = connection.query_drop(format!("SELECT * FROM {} LIMIT 0", quote_table(&name)?)).await.map_err(error);
        probed.map_err(|error| error.context(format_args!("copying {name} needs SELECT on the whole table")))?;
    }
    for definition in &definitions {
        if let SqlType::String(charset) = &definition.sql_type {
            charset.load(connection).await?;
        }
    }
    let indexes: Vec<(String, Option<String>)> = connection.exec(UNIQUE_INDEXES, (&name.namespace, &name.table)).await.map_err(error)?;
    Described::new(server, name, definitions, &indexes)
}

impl Definition {
    /// Gives `column` what the log does not say about it, unless its type has changed since.
    pub(super) fn complete(&self, server: &MySql, column: &mut Column) {
        if self.sql_type.mapping(server.settings.modes).as_ref() == Ok(&column.mapping) {
            column.length = self.length;
            column.default = self.default.as_ref().and_then(|declared| declared.value(&self.sql_type, column));
        }
        // The server does not keep the default with which a column was added. The stream reports a change of it.
        column.earlier = match (&self.default, &column.default) {
            (Some(defaults::Declared::Literal(text)), Some(value)) if defaults::is_exact(&self.sql_type, text) => {
                Some(EarlierValue::Known(value.clone()))
            }
            _ => self.is_filled.then_some(EarlierValue::Unknown),
        };
    }

    /// The expression that yields the value as the log has it.
    fn expression(&self) -> Result<String> {
        let quoted = quote(&self.name)?;
        Ok(match LOGGED_AS_BYTES.contains(&self.data_type.as_str()) {
            true => format!("CAST({quoted} AS BINARY({}))", if self.data_type == "inet4" { 4 } else { 16 }),
            // The server would put a question mark for a character that Unicode lacks.
            false if self.legacy_text.is_some() => format!("CAST({quoted} AS BINARY)"),
            // MariaDB's `YEAR(2)` has only two digits otherwise.
            false if self.is_short_year => format!("YEAR({quoted})"),
            false => quoted,
        })
    }

    /// Turns the result of [`expression`](Self::expression) into what a query of the column returns.
    fn decode(&self, value: Sql) -> Result<Sql> {
        match (&self.sql_type, value) {
            (SqlType::String(charset), Sql::Bytes(bytes)) if self.legacy_text.is_some() => charset.decode(bytes).map(Sql::from),
            (_, value) => Ok(value),
        }
    }
}

impl Described {
    /// `indexes` has the names and columns of the unique indexes. Without a primary key, the server marks the columns of one of them.
    pub(super) fn new(server: &MySql, name: TableName, definitions: Vec<Definition>, indexes: &[(String, Option<String>)]) -> Result<Self> {
        let mut columns = Vec::new();
        for definition in &definitions {
            let mut column = Column::new(&server.settings, &name, definition.name.clone(), definition.in_key);
            column.required = definition.required;
            if column.is_used() {
                let mapping = definition.sql_type.mapping(server.settings.modes);
                column.mapping = mapping.map_err(|error| error.context(format_args!("column {} of {name}", column.name)))?;
                definition.complete(server, &mut column);
            }
            columns.push(column);
        }
        let marked: Vec<usize> = (0..columns.len()).filter(|index| columns[*index].in_key).collect();
        let place =
            |(_, name): &(String, Option<String>)| marked.iter().copied().find(|index| Some(&columns[*index].name) == name.as_ref());
        let mut orders = indexes.chunk_by(|a, b| a.0 == b.0).filter_map(|index| index.iter().map(place).collect::<Option<Vec<_>>>());
        let key = orders.find(|order| order.len() == marked.len()).unwrap_or_else(|| marked.clone());
        let table = Table::with_key::<BinlogPosition>(&server.settings, name, columns, key.clone())?;
        Ok(Self { table, definitions, key })
    }

    pub(super) fn ordering(&self) -> Ordering {
        Ordering::new(&Vec::from_iter(self.key.iter().map(|index| self.definitions[*index].ordering.clone())))
    }

    /// For each column, the expression that selects it.
    pub(super) fn expressions(&self) -> Result<Vec<String>> {
        let columns = self.table.columns.iter().zip(&self.definitions);
        columns.map(|(column, definition)| if column.is_used() { definition.expression() } else { Ok("NULL".to_owned()) }).collect()
    }

    /// Converts the results of [`expressions`](Self::expressions).
    pub(super) fn row(&self, values: Vec<Sql>) -> Result<Row, Unreadable> {
        let key: Vec<Sql> = self.key.iter().map(|index| values[*index].clone()).collect();
        let row = self.table.columns.iter().zip(&self.definitions).zip(values).map(|((column, definition), value)| {
            let value = definition.decode(value).and_then(|value| convert_cell(&self.table, column, value, Image::Current));
            value.or_else(|error| self.table.salvage(column, error))
        });
        row.collect::<Result<_>>().map_err(|error| Unreadable { id: self.row_id(&key), error })
    }

    /// The ID by which an operator skips a row. All rows of a table without a key have the same.
    pub(super) fn row_id(&self, key: &[Sql]) -> String {
        let parts: Vec<String> = key.iter().map(|value| value.as_sql(false)).chain([self.table.name.to_string()]).collect();
        format!("row-{:016x}", stable_hash(parts.iter().map(String::as_bytes)))
    }

    pub(super) fn origin(&self, position: &BinlogPosition, micros: i64) -> Origin {
        let (BinlogPosition { file, pos, .. }, TableName { namespace, table }) = (position, &self.table.name);
        let details = vec![table.as_str().into(), 0i64.into(), Value::Null, file.as_str().into(), i64::from(*pos).into(), 0.into()];
        Origin { database: namespace.clone(), micros, details }
    }
}

pub(super) fn quote_table(name: &TableName) -> Result<String> {
    Ok(format!("{}.{}", quote(&name.namespace)?, quote(&name.table)?))
}

/// `digits` is the precision of a time, the scale of a decimal, or the length of a bit string.
fn sql_type(data_type: &str, declaration: &str, (digits, precision): (u8, u8), charset: Charset) -> SqlType {
    let integer = |bytes| SqlType::Integer { bytes, unsigned: declaration.contains("unsigned") };
    match data_type {
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "float" => SqlType::Float { has_scale: declaration.contains(',') },
        "double" => SqlType::Double,
        "decimal" => SqlType::Decimal { precision, scale: digits },
        "bit" => SqlType::Bit { length: digits },
        "year" => SqlType::Year,
        "date" => SqlType::Date,
        "time" => SqlType::Time,
        "datetime" => SqlType::DateTime { digits },
        "timestamp" => SqlType::Timestamp { digits },
        "enum" => SqlType::Enum(defaults::literals(declaration)),
        "set" => SqlType::Set(defaults::literals(declaration)),
        "json" => SqlType::Json,
        "uuid" => SqlType::Uuid,
        "point" => SqlType::Point,
        _ if ["geom", "point", "linestring", "polygon"].iter().any(|part| data_type.contains(part)) => SqlType::Geometry,
        _ => SqlType::String(charset),
    }
}

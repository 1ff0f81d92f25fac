//! Polls MySQL and MariaDB. Values are read with prepared statements, because the text of a float lacks digits.

use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::{Config, Error, Result, Type, Value};
use mysql_async::consts::{ColumnFlags, ColumnType as SqlType};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value as Sql};

use super::server::{Cell, Column, ColumnType, CursorKind, Definition, Doubt, Generator, Open, Rows, Server};
use crate::capture::mapping::{MICROS_PER_DAY, midnight};
use crate::capture::table::TableName;
use crate::mysql::client::error;

/// Starts the queries of JDBC sources. They are read-only, so no source waits for another.
const MARK: &str = "/* milena-jdbc-source */";
const SESSION: [&str; 2] = ["SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", "SET autocommit = 1"];
const CLOCK: &str = "SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";
/// `TIME` has whole seconds, so one is added. The threads that apply replicated changes keep the command `Query` while they are idle.
const STATEMENTS: &str = "SELECT ID, (TIMESTAMPDIFF(SECOND, '1970-01-01', UTC_TIMESTAMP()) - TIME - 1) * 1000000 \
    FROM information_schema.PROCESSLIST WHERE ID <> CONNECTION_ID() AND (COMMAND IN ('Query', 'Execute', 'Busy') OR INFO IS NOT NULL) \
    AND USER <> 'system user' AND COALESCE(INFO, '') NOT LIKE '/* milena-jdbc-source */%'";
const IS_REPLICA: &str = "SELECT @@read_only <> 0 \
    OR EXISTS (SELECT 1 FROM information_schema.PROCESSLIST WHERE USER = 'system user' AND COMMAND <> 'Daemon')";
const TABLES: &str = "SELECT TABLE_SCHEMA, TABLE_NAME, IF(TABLE_TYPE = 'VIEW', 'VIEW', 'TABLE') FROM information_schema.TABLES \
    WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED', 'VIEW') AND TABLE_SCHEMA LIKE ? \
    AND TABLE_SCHEMA NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')";
const GENERATED: &str = "SELECT COLUMN_NAME, EXTRA LIKE '%auto_increment%' FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? \
    AND (EXTRA LIKE '%auto_increment%' OR LOWER(CONCAT_WS(' ', COLUMN_DEFAULT, EXTRA)) REGEXP '(current|utc)_timestamp|now[(]')";
const ENGINE: &str = "SELECT ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";
const IDENTITY: &str = "SELECT CONCAT_WS(' ', DATABASE(), \
    (SELECT CREATE_TIME FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?))";
const HAS_INVISIBLE: &str =
    "SELECT 1 FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND EXTRA LIKE '%INVISIBLE%'";
/// InnoDB lists its transactions, and the others have none.
const KNOWN_ENGINES: &[&str] = &["InnoDB", "MyISAM", "Aria", "MEMORY", "CSV", "ARCHIVE"];
const ACCESS_DENIED: u16 = 1227;
const BINARY_CHARSET: u16 = 63;
/// InnoDB refreshes its list of transactions only after no session has read it for 100 ms.
const REFRESH_PAUSE_MS: u64 = 110;
const MAX_REFRESH_ATTEMPTS: u64 = 20;

const INVISIBLE: Doubt = Doubt { reason: "the table has INVISIBLE columns, which are left out", remedy: "name them in a query" };

pub(super) struct MySql {
    connection: Conn,
    years_are_dates: bool,
    sees_transactions: bool,
}

impl MySql {
    /// `parameters` are those of the URL.
    pub(super) async fn new(mut connection: Conn, parameters: &Config) -> Result<Self> {
        for statement in SESSION {
            connection.query_drop(statement).await.map_err(error)?;
        }
        Ok(Self { connection, years_are_dates: !parameters.is("yearisdatetype", "false"), sees_transactions: true })
    }

    async fn number(&mut self, query: &str) -> Result<i64> {
        let number: Option<Option<i64>> = self.connection.query_first(query).await.map_err(error)?;
        number.flatten().ok_or_else(|| Error::failed(format_args!("the server has no result for {query}")))
    }

    /// `None` if the list is a cached one. A current one shows this very query, in the transaction that is opened for that purpose.
    async fn current_writers(&mut self) -> Result<Option<Vec<Open>>> {
        let is_own = format!("trx_mysql_thread_id = CONNECTION_ID() AND trx_query LIKE '%{:016x}%'", fastrand::u64(..));
        let query = format!(
            "{MARK} SELECT ({is_own}) IS TRUE, CAST(trx_id AS CHAR) FROM information_schema.INNODB_TRX \
             WHERE trx_rows_modified > 0 OR {is_own}"
        );
        self.connection.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await.map_err(error)?;
        let listed: Vec<(bool, String)> = self.connection.query(query).await.map_err(error)?;
        self.connection.query_drop("COMMIT").await.map_err(error)?;
        let (own, others): (Vec<_>, Vec<_>) = listed.into_iter().partition(|(is_own, _)| *is_own);
        // The name omits the connection, because a prepared XA transaction outlasts it.
        let writers = others.into_iter().map(|(_, id)| Open { name: format!("the InnoDB transaction {id}"), started: None });
        Ok((!own.is_empty()).then(|| writers.collect()))
    }
}

#[async_trait]
impl Server for MySql {
    /// MySQL has no schemas.
    async fn tables(&mut self, catalog: Option<&str>, _: Option<&str>) -> Result<Vec<(TableName, String)>> {
        let listed: Vec<(String, String, String)> = self.connection.exec(TABLES, (catalog.unwrap_or("%"),)).await.map_err(error)?;
        Ok(listed.into_iter().map(|(namespace, table, kind)| (TableName { namespace, table }, kind)).collect())
    }

    async fn read(&mut self, query: &str, _: Option<&TableName>, rows: &mut dyn Rows) -> Result<()> {
        let statement = self.connection.prep(format!("{MARK} {query}")).await.map_err(error)?;
        let years_are_dates = self.years_are_dates;
        let mut result = self.connection.exec_iter(&statement, ()).await.map_err(error)?;
        let columns: Vec<Column> = result.columns_ref().iter().map(|column| describe(column, years_are_dates)).collect();
        rows.begin(columns.clone())?;
        while let Some(row) = result.next().await.map_err(error)? {
            rows.push(columns.iter().zip(row.unwrap()).map(|(column, value)| cell(&column.kind, value)).collect()).await?;
        }
        result.drop_result().await.map_err(error)?;
        self.connection.close(statement).await.map_err(error)
    }

    async fn describe(&mut self, table: &TableName) -> Result<Definition> {
        let name = (&table.namespace, &table.table);
        let engine: Option<Option<String>> = self.connection.exec_first(ENGINE, name).await.map_err(error)?;
        let doubt = match engine.flatten() {
            None => Some(Doubt::DERIVED),
            Some(engine) => (!KNOWN_ENGINES.contains(&engine.as_str())).then_some(Doubt::FOREIGN),
        };
        let columns: Vec<(String, bool)> = self.connection.exec(GENERATED, name).await.map_err(error)?;
        let generator = |is_counter| if is_counter { Generator::Counter } else { Generator::Clock };
        Ok(Definition { generated: columns.into_iter().map(|(name, is_counter)| (name, generator(is_counter))).collect(), doubt })
    }

    /// The time of creation has whole seconds, and a `TRUNCATE` does not always change it.
    async fn identity(&mut self, table: Option<&TableName>) -> Result<String> {
        let TableName { namespace, table } = table.cloned().unwrap_or_default();
        let found: Option<String> = self.connection.exec_first(IDENTITY, (namespace, table)).await.map_err(error)?;
        Ok(found.unwrap_or_default())
    }

    async fn hidden(&mut self, table: &TableName) -> Result<Option<Doubt>> {
        let found: Option<i64> = self.connection.exec_first(HAS_INVISIBLE, (&table.namespace, &table.table)).await.map_err(error)?;
        Ok(found.map(|_| INVISIBLE))
    }

    async fn clock(&mut self) -> Result<i64> {
        self.number(CLOCK).await
    }

    async fn zone_offset(&mut self) -> Result<i64> {
        self.number("SELECT TIMESTAMPDIFF(MICROSECOND, UTC_TIMESTAMP(), CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', @@global.time_zone))").await
    }

    async fn blind_spots(&mut self, _: CursorKind) -> Result<Vec<Doubt>> {
        self.sees_transactions = match self.connection.query_drop("SELECT count(*) FROM information_schema.INNODB_TRX").await {
            Err(mysql_async::Error::Server(refusal)) if refusal.code == ACCESS_DENIED => false,
            result => result.map(|()| true).map_err(error)?,
        };
        let is_replica = self.number(IS_REPLICA).await? != 0;
        Ok([is_replica.then_some(Doubt::REPLICA), (!self.sees_transactions).then_some(Doubt::NO_PRIVILEGE)].into_iter().flatten().collect())
    }

    /// `NOW()` is the start of a statement, and a statement takes its number before it changes a row. It can wait for a lock meanwhile.
    async fn running(&mut self, _: CursorKind) -> Result<Vec<Open>> {
        let listed: Vec<(u64, i64)> = self.connection.query(format!("{MARK} {STATEMENTS}")).await.map_err(error)?;
        let open = |(id, started)| Open { name: format!("a statement of the connection {id}"), started: Some(started) };
        Ok(listed.into_iter().map(open).collect())
    }

    async fn uncommitted(&mut self) -> Result<Vec<Open>> {
        if !self.sees_transactions {
            return Ok(Vec::new());
        }
        for attempt in 1..=MAX_REFRESH_ATTEMPTS {
            if let Some(writers) = self.current_writers().await? {
                return Ok(writers);
            }
            // The pauses are random and grow, so that several tasks leave a gap between their reads.
            tokio::time::sleep(Duration::from_millis(fastrand::u64(REFRESH_PAUSE_MS..=REFRESH_PAUSE_MS * (attempt + 1)))).await;
        }
        Err(Error::retriable(
            "information_schema.INNODB_TRX stays out of date, because other sessions read it more than ten times a second",
        ))
    }
}

fn describe(column: &mysql_async::Column, years_are_dates: bool) -> Column {
    let is_required = column.flags().contains(ColumnFlags::NOT_NULL_FLAG);
    Column { name: column.name_str().into_owned(), kind: column_type(column, years_are_dates), is_required }
}

fn column_type(column: &mysql_async::Column, years_are_dates: bool) -> ColumnType {
    let is_unsigned = column.flags().contains(ColumnFlags::UNSIGNED_FLAG);
    let integer = |signed, unsigned| if is_unsigned { unsigned } else { signed };
    ColumnType::Plain(match column.column_type() {
        SqlType::MYSQL_TYPE_TINY => integer(Type::Int8, Type::Int16),
        SqlType::MYSQL_TYPE_SHORT => integer(Type::Int16, Type::Int32),
        SqlType::MYSQL_TYPE_INT24 | SqlType::MYSQL_TYPE_LONG => integer(Type::Int32, Type::Int64),
        SqlType::MYSQL_TYPE_LONGLONG => Type::Int64,
        SqlType::MYSQL_TYPE_FLOAT => Type::Float32,
        SqlType::MYSQL_TYPE_DOUBLE => Type::Float64,
        SqlType::MYSQL_TYPE_BIT if column.column_length() < 8 => Type::Int8,
        SqlType::MYSQL_TYPE_YEAR if !years_are_dates => Type::Int16,
        SqlType::MYSQL_TYPE_DECIMAL | SqlType::MYSQL_TYPE_NEWDECIMAL => {
            let scale = i32::from(column.decimals());
            // The length includes the point and the sign.
            let precision = i32::try_from(column.column_length()).unwrap_or(i32::MAX) - i32::from(scale > 0) - i32::from(!is_unsigned);
            return ColumnType::Decimal { digits: Some((precision, scale)), is_mapped: false };
        }
        SqlType::MYSQL_TYPE_YEAR | SqlType::MYSQL_TYPE_DATE | SqlType::MYSQL_TYPE_NEWDATE => return ColumnType::Date,
        SqlType::MYSQL_TYPE_TIME => return ColumnType::Time,
        SqlType::MYSQL_TYPE_DATETIME => return ColumnType::Timestamp { has_zone: false },
        SqlType::MYSQL_TYPE_TIMESTAMP => return ColumnType::Timestamp { has_zone: true },
        SqlType::MYSQL_TYPE_JSON => Type::String,
        SqlType::MYSQL_TYPE_BIT => Type::Bytes,
        _ if column.character_set() == BINARY_CHARSET => Type::Bytes,
        _ => Type::String,
    })
}

fn cell(kind: &ColumnType, value: Sql) -> Cell {
    let clock = |hours: u8, minutes: u8, seconds: u8, micros: u32| {
        ((i64::from(hours) * 60 + i64::from(minutes)) * 60 + i64::from(seconds)) * 1_000_000 + i64::from(micros)
    };
    match (kind, value) {
        (_, Sql::NULL) => Cell::Value(Value::Null),
        (_, Sql::Int(number)) => integer(kind, number),
        (_, Sql::UInt(number)) => number.try_into().map_or(Cell::Unreadable("the number exceeds int64"), |number| integer(kind, number)),
        (_, Sql::Float(number)) => Cell::Value(Value::Float32(number)),
        (_, Sql::Double(number)) => Cell::Value(Value::Float64(number)),
        (_, Sql::Date(0, 0, 0, 0, 0, 0, 0)) => Cell::ZeroDate,
        (_, Sql::Date(year, month, day, hours, minutes, seconds, micros)) => match midnight(year.into(), month.into(), day.into()) {
            Some(start) => Cell::Micros(start + clock(hours, minutes, seconds, micros)),
            None => Cell::Unreadable("the date does not exist"),
        },
        (_, Sql::Time(is_negative, days, hours, minutes, seconds, micros)) => {
            let length = i64::from(days).saturating_mul(MICROS_PER_DAY).saturating_add(clock(hours, minutes, seconds, micros));
            Cell::Micros(if is_negative { -length } else { length })
        }
        (ColumnType::Plain(Type::Bytes), Sql::Bytes(bytes)) => Cell::Value(Value::Bytes(bytes.into())),
        (ColumnType::Plain(Type::Int8), Sql::Bytes(bits)) => match bits[..] {
            [byte] => integer(kind, byte.into()),
            _ => Cell::Unreadable("the bits do not fit their type"),
        },
        (_, Sql::Bytes(bytes)) => match (String::from_utf8(bytes), kind) {
            (Ok(text), ColumnType::Decimal { .. }) => Cell::Number(text),
            (Ok(text), _) => Cell::Value(Value::String(text)),
            (Err(_), _) => Cell::Unreadable("the text is not valid UTF-8"),
        },
    }
}

fn integer(kind: &ColumnType, number: i64) -> Cell {
    let cell = match kind {
        ColumnType::Plain(Type::Int8) => number.try_into().ok().map(Value::Int8).map(Cell::Value),
        ColumnType::Plain(Type::Int16) => number.try_into().ok().map(Value::Int16).map(Cell::Value),
        ColumnType::Plain(Type::Int32) => number.try_into().ok().map(Value::Int32).map(Cell::Value),
        ColumnType::Date if number == 0 => Some(Cell::ZeroDate),
        ColumnType::Date => number.try_into().ok().and_then(|year| midnight(year, 1, 1)).map(Cell::Micros),
        _ => Some(Cell::Value(Value::Int64(number))),
    };
    cell.unwrap_or(Cell::Unreadable("the number does not fit its type"))
}

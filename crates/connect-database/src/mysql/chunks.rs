//! The queries beside the stream: the chunks of incremental snapshots, and the heartbeat's statement.

use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::{Error, ErrorKind, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value as Sql};

use super::catalog::{self, Definition, Described, LOGGED_AS_BYTES, Storage, quote_table};
use super::charset::Charset;
use super::client::{LOCK_WAIT_TIMEOUT, error, quote};
use super::values::SqlType;
use super::{BinlogPosition, MySql, status, view};
use crate::capture::output::{Chunk, MAX_BATCH_BYTES, Queries};
use crate::capture::signal::Request;
use crate::capture::table::TableName;

/// The stream stands still meanwhile.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(500);
/// For a query that fails with a state such as a deadlock or a full disk.
const MAX_RETRIES: u32 = 5;

pub(super) struct Chunks {
    server: MySql,
    connection: Conn,
    retries: u32,
}

/// How a key column marks the end of a chunk, in the order of its index.
struct Cursor {
    column: String,
    /// Yields text, which `parameter` turns back into a value that is comparable with the column.
    text: String,
    parameter: String,
}

impl Chunks {
    pub(super) async fn open(server: &MySql) -> Result<Self> {
        Ok(Self { server: server.clone(), connection: view::connect(server).await?, retries: 0 })
    }

    /// `None` while DDL or `LOCK TABLES` holds the table.
    async fn lock_and_read(&mut self, request: &Request, limit: usize) -> Result<Option<Chunk<BinlogPosition>>> {
        // The metadata lock keeps the description true.
        match self.connection.query_drop(format!("SELECT 1 FROM {} LIMIT 1", quote_table(&request.table)?)).await {
            Err(mysql_async::Error::Server(reported)) if reported.code == LOCK_WAIT_TIMEOUT => Ok(None),
            Err(failure) => Err(error(failure)),
            Ok(()) => self.read(request, limit).await.map(Some),
        }
    }

    async fn read(&mut self, request: &Request, limit: usize) -> Result<Chunk<BinlogPosition>> {
        let (Self { server, connection, .. }, name) = (self, &request.table);
        let described = catalog::describe(server, connection, name.clone()).await?;
        let ordering = described.ordering();
        let request = &request.in_order(&ordering);
        let (query, parameters) = select(&described, request, limit)?;
        let mut result = connection.exec_iter(query, parameters).await.map_err(error)?;
        let (mut rows, mut last, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < MAX_BATCH_BYTES
            && let Some(row) = result.next().await.map_err(error)?
        {
            let mut values = row.unwrap();
            last = values.split_off(described.definitions.len());
            bytes += values.iter().map(|value| if let Sql::Bytes(bytes) = value { bytes.len() } else { 0 }).sum::<usize>();
            rows.push(described.row(values));
        }
        result.drop_result().await.map_err(error)?;
        let last = last.into_iter().map(mysql_async::from_value_opt::<String>).collect::<Result<Vec<_>, _>>();
        let last = last.map_err(|_| Error::failed(format_args!("a key of {name} is not valid text")))?;
        let cursor = (rows.len() == limit || bytes >= MAX_BATCH_BYTES).then(|| serde_json::json!(last).to_string());
        if cursor.is_some() && cursor == request.cursor {
            return Err(Error::failed("the filter selects rows outside the chunk"));
        }
        let end_of_log = status::end_of_log(connection).await?;
        let origin = described.origin(&end_of_log, chrono::Utc::now().timestamp_micros());
        Ok(Chunk { table: described.table.into(), rows, cursor, ordering, end_of_log, origin })
    }
}

#[async_trait]
impl Queries<BinlogPosition> for Chunks {
    async fn execute(&mut self, statements: &str) -> Result<()> {
        self.connection.query_drop(statements).await.map_err(error)
    }

    async fn tables(&mut self) -> Result<Vec<TableName>> {
        // The log has a new table a moment before the catalog.
        status::visible_end(&self.server, &mut self.connection, COMMIT_TIMEOUT).await?;
        let tables = catalog::captured_tables(&self.server, &mut self.connection).await?;
        Ok(tables.into_iter().filter(|(_, storage)| *storage != Storage::SystemVersioned).map(|(name, _)| name).collect())
    }

    async fn end_of_commits(&mut self) -> Result<BinlogPosition> {
        status::end_of_log(&mut self.connection).await
    }

    async fn read_chunk(&mut self, request: &Request, limit: usize) -> Result<Option<Chunk<BinlogPosition>>> {
        if status::visible_end(&self.server, &mut self.connection, COMMIT_TIMEOUT).await?.is_none() {
            return Ok(None);
        }
        // One second is the least that MySQL can wait for a lock.
        self.execute(&format!("SET SESSION lock_wait_timeout = 1; {}", view::BEGIN)).await?;
        let chunk = self.lock_and_read(request, limit).await;
        self.execute(&format!("ROLLBACK; {}", view::SESSION)).await?;
        // The connection works, so restarting the task would only repeat the query's failure.
        match chunk {
            Err(error) if error.kind() == ErrorKind::Retriable && self.retries < MAX_RETRIES => {
                self.retries += 1;
                Ok(None)
            }
            chunk => {
                self.retries = 0;
                chunk.map_err(Error::failed)
            }
        }
    }
}

impl Cursor {
    fn new(definition: &Definition) -> Result<Self> {
        let column = quote(&definition.name)?;
        if let Some((charset, collation)) = &definition.legacy_text {
            let parameter = format!("CONVERT(UNHEX(?) USING {}) COLLATE {}", quote(charset)?, quote(collation)?);
            return Ok(Self { text: format!("HEX({column})"), column, parameter });
        }
        let (value, parameter) = match definition.sql_type {
            _ if LOGGED_AS_BYTES.contains(&definition.data_type.as_str()) => (column.clone(), "?".to_owned()),
            SqlType::Integer { unsigned: false, .. } => (column.clone(), "CAST(? AS SIGNED)".to_owned()),
            // Labels are ordered by their numbers. MySQL would clamp a parameter that is cast directly to the largest int64.
            SqlType::Integer { .. } | SqlType::Bit { .. } | SqlType::Year | SqlType::Enum(_) | SqlType::Set(_) => {
                (format!("CAST({column} AS UNSIGNED)"), "CAST(CAST(? AS DECIMAL(20, 0)) AS UNSIGNED)".to_owned())
            }
            SqlType::Float { .. } | SqlType::Double => (format!("{column} + 0e0"), "(? + 0e0)".to_owned()),
            SqlType::Decimal { scale, .. } => (column.clone(), format!("CAST(? AS DECIMAL(65, {scale}))")),
            // MySQL would read a parameter such as `00:00:01.000000` as a date. The number has the form HHMMSS.ffffff.
            SqlType::Time => (format!("CAST({column} AS DECIMAL(13, 6))"), "CAST(CAST(? AS DECIMAL(13, 6)) AS TIME(6))".to_owned()),
            SqlType::String(Charset::Binary) | SqlType::Point | SqlType::Geometry => (format!("HEX({column})"), "UNHEX(?)".to_owned()),
            SqlType::Date | SqlType::DateTime { .. } | SqlType::Timestamp { .. } | SqlType::String(_) | SqlType::Json | SqlType::Uuid => {
                (column.clone(), "?".to_owned())
            }
        };
        Ok(Self { column, text: format!("CAST({value} AS CHAR)"), parameter })
    }
}

/// The query has the table's columns, followed by the text of each key column.
fn select(described: &Described, request: &Request, limit: usize) -> Result<(String, Vec<String>)> {
    let (name, key) = (&request.table, described.key.iter().map(|index| Cursor::new(&described.definitions[*index])));
    let key = key.collect::<Result<Vec<_>>>()?;
    if limit == 0 {
        return Ok((format!("SELECT 1 FROM {} LIMIT 0", quote_table(name)?), Vec::new()));
    }
    if key.is_empty() {
        return Err(Error::failed(format_args!("{name} has no primary key, which an incremental snapshot needs")));
    }
    // The line break ends a comment in the filter.
    let (mut conditions, mut parameters) = (Vec::from_iter(request.filter.iter().map(|filter| format!("({filter}\n)"))), Vec::new());
    if let Some(cursor) = &request.cursor {
        let last = serde_json::from_str::<Vec<String>>(cursor).ok().filter(|last| last.len() == key.len());
        let last = last.ok_or_else(|| Error::failed(format_args!("the key of {name} changed during its incremental snapshot")))?;
        // The servers do not use an index for a comparison of whole rows.
        let alternatives = (0..key.len()).map(|length| {
            let compare =
                |(index, part): (usize, &Cursor)| format!("{} {} {}", part.column, if index < length { '=' } else { '>' }, part.parameter);
            parameters.extend_from_slice(&last[..=length]);
            key[..=length].iter().enumerate().map(compare).collect::<Vec<_>>().join(" AND ")
        });
        conditions.push(format!("({})", alternatives.collect::<Vec<_>>().join(" OR ")));
    }
    let columns = described.expressions()?.into_iter().chain(key.iter().map(|part| part.text.clone())).collect::<Vec<_>>().join(", ");
    let condition = if conditions.is_empty() { String::new() } else { format!(" WHERE {}", conditions.join(" AND ")) };
    let order = key.iter().map(|part| part.column.as_str()).collect::<Vec<_>>().join(", ");
    Ok((format!("SELECT {columns} FROM {}{condition} ORDER BY {order} LIMIT {limit}", quote_table(name)?), parameters))
}

//! `JdbcSinkConnector`: applies records to tables of PostgreSQL or MySQL.
//!
//! Each batch is one database transaction, and its offsets are committed afterwards. A crash in between repeats the batch, which
//! upserts and deletes tolerate.
//!
//! Reading order: this file, `url`, `operation` (from a record to a change of a table), `parameter` (values), `sql`, `connection`.

mod connection;
mod operation;
mod parameter;
mod sql;
mod url;

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::{
    Config, Connector, Error, ErrorKind, Feedback, FlushReason, Key, Kind, Problem, Result, Sink, SinkConnector, SinkOffsets, SinkRecord,
    TaskContext,
};

use self::connection::Connection;
use self::operation::{Action, Operation, Rules, Target};
use super::endpoint::Endpoint;

const LOG_TARGET: &str = "milena_connect::database::sink";

/// A batch that takes longer is rolled back and retried.
const BATCH_TIMEOUT: Duration = Duration::from_secs(240);
/// The numbers of rows that a statement may have. Few sizes keep the prepared statements few.
const STATEMENT_ROWS: [usize; 4] = [128, 32, 4, 1];
const MAX_PARAMETERS: usize = 32_767;
/// Keeps a statement with several rows well below MySQL's `max_allowed_packet`.
const MAX_STATEMENT_BYTES: usize = 1 << 20;
const EVOLVE: &str = "create it, or set schema.evolution=basic";

const OPTIONS: &[Key] = &[
    Key::required("connection.url", Kind::Password, "A jdbc:postgresql, jdbc:mysql or jdbc:mariadb URL."),
    Key::optional("connection.username", Kind::String, "The user to log in as."),
    Key::optional("connection.password", Kind::Password, "The user's password."),
    Key::with_default("insert.mode", Kind::Choice(&["insert", "upsert", "update"]), "insert", "The statement that writes a row."),
    Key::with_default("primary.key.mode", Kind::Choice(&["none", "record_key", "record_value"]), "none", "Where a row's key is."),
    Key::optional("primary.key.fields", Kind::List, "The key's fields. The default is all fields of the record key."),
    Key::with_default("delete.enabled", Kind::Boolean, "false", "Whether deletes and tombstones delete rows."),
    Key::with_default("truncate.enabled", Kind::Boolean, "false", "Whether a truncate event deletes all rows."),
    Key::with_default("schema.evolution", Kind::Choice(&["none", "basic"]), "none", "Whether missing tables and columns are created."),
    Key::optional("collection.name.format", Kind::String, "The table's name, with ${topic} or ${source.table}. The default is ${topic}."),
    Key::optional("table.name.format", Kind::String, "An older name of collection.name.format."),
    Key::optional("field.include.list", Kind::List, "The fields to write, each as field or topic:field."),
    Key::optional("field.exclude.list", Kind::List, "The fields to leave out."),
    Key::with_default("use.time.zone", Kind::Choice(&["UTC"]), "UTC", "The time zone of the session."),
    Key::with_default("database.time_zone", Kind::Choice(&["UTC"]), "UTC", "An older name of use.time.zone."),
    super::PLACEHOLDER,
];

pub(super) struct JdbcSink;

struct Task {
    rules: Rules,
    endpoint: Endpoint,
    evolves: bool,
    tolerates_errors: bool,
    /// `None` after a failure.
    connection: Option<Connection>,
    /// The columns of the tables written so far. They are looked up again after a failure.
    columns: BTreeMap<Target, Vec<String>>,
}

/// An operation and the index of its record.
type Planned = (usize, Operation);

#[async_trait]
impl Connector for JdbcSink {
    fn options(&self) -> &[Key] {
        OPTIONS
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        let mut problems = url::parse(config).err().map(|error| Problem::new("connection.url", error)).into_iter().collect::<Vec<_>>();
        problems.extend(Rules::problems(config));
        problems.extend(super::unsupported(config, &["collection.naming.strategy", "table.naming.strategy", "column.naming.strategy"]));
        problems
    }
}

#[async_trait]
impl SinkConnector for JdbcSink {
    async fn start(&self, task: TaskContext) -> Result<Box<dyn Sink>> {
        let (dialect, endpoint) = url::parse(&task.config)?;
        Ok(Box::new(Task {
            connection: Some(Connection::open(dialect, &endpoint).await?),
            endpoint,
            evolves: task.config.is("schema.evolution", "basic"),
            tolerates_errors: task.config.is("errors.tolerance", "all"),
            rules: Rules::new(dialect, task.config)?,
            columns: BTreeMap::new(),
        }))
    }
}

#[async_trait]
impl Sink for Task {
    async fn put(&mut self, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        // After a failure the connection is dropped, which rolls its transaction back.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                self.columns.clear();
                Connection::open(self.rules.dialect, &self.endpoint).await?
            }
        };
        let late = |_| Error::retriable(format_args!("the database did not finish a batch within {BATCH_TIMEOUT:?}"));
        tokio::time::timeout(BATCH_TIMEOUT, Box::pin(self.write(&mut connection, records, feedback))).await.map_err(late)??;
        self.connection = Some(connection);
        feedback.request_commit();
        Ok(())
    }

    async fn flush(&mut self, consumed: &SinkOffsets, _: FlushReason) -> Result<SinkOffsets> {
        Ok(consumed.clone())
    }
}

impl Task {
    async fn write(&mut self, connection: &mut Connection, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        // DDL comes first, because it ends a transaction in MySQL.
        let mut planned: Vec<Planned> = Vec::new();
        for (index, record) in records.iter().enumerate() {
            match self.plan(connection, record).await {
                // The tombstone that follows a delete repeats it.
                Ok(Some(operation)) if operation.action == Action::Delete && planned.last().is_some_and(|(_, last)| *last == operation) => {
                }
                Ok(operation) => planned.extend(operation.map(|operation| (index, operation))),
                Err(error) => self.reject(record, error, feedback)?,
            }
        }
        connection.run("BEGIN").await?;
        match apply_all(connection, &planned).await {
            Ok(()) => return connection.run("COMMIT").await,
            Err(error) if error.kind() == ErrorKind::Data => {}
            Err(error) => return Err(error),
        }
        // One by one, to find the records that the database refuses.
        connection.run("ROLLBACK").await?;
        connection.forget_statements();
        connection.run("BEGIN").await?;
        for one in planned.chunks(1) {
            connection.run("SAVEPOINT record").await?;
            if let Err(error) = apply(connection, one).await {
                self.reject(&records[one[0].0], error, feedback)?;
                connection.run("ROLLBACK TO SAVEPOINT record").await?;
            }
            connection.run("RELEASE SAVEPOINT record").await?;
        }
        connection.run("COMMIT").await
    }

    /// Without tolerance it fails at once, so that no later record is written before the bad one.
    fn reject(&self, record: &SinkRecord, error: Error, feedback: &mut Feedback) -> Result<()> {
        if error.kind() != ErrorKind::Data || !self.tolerates_errors {
            return Err(error.context(format_args!("the record at offset {} of {}", record.offset, record.origin)));
        }
        feedback.reject(record, error);
        Ok(())
    }

    /// Returns the record's operation with the table's spelling of the columns, after creating those that are missing.
    async fn plan(&mut self, connection: &mut Connection, record: &SinkRecord) -> Result<Option<Operation>> {
        let Some(mut operation) = self.rules.operation(&record.record)? else { return Ok(None) };
        let (dialect, target) = (self.rules.dialect, operation.target.clone());
        let is_complete = |known: &Vec<String>| operation.cells.iter().all(|cell| find(known, &cell.column).is_some());
        if !self.columns.get(&target).is_some_and(|known| !known.is_empty() && is_complete(known)) {
            let known = connection.columns(&target).await?;
            let missing: Vec<_> = operation.cells.iter().filter(|cell| find(&known, &cell.column).is_none()).collect();
            let statement = match (known.is_empty(), missing.first()) {
                (false, None) => None,
                (true, _) if self.evolves && matches!(operation.action, Action::Delete | Action::Truncate) => return Ok(None),
                (true, _) if self.evolves => Some(dialect.create_table(&operation)?),
                (false, Some(_)) if self.evolves => Some(dialect.add_columns(&target, &missing)?),
                (true, _) => return Err(Error::failed(format_args!("the table {target} does not exist; {EVOLVE}"))),
                (false, Some(cell)) => return Err(Error::failed(format_args!("{target} has no column {:?}; {EVOLVE}", cell.column))),
            };
            if let Some(statement) = statement {
                connection.run(&statement).await.map_err(|error| error.context(format_args!("table {target}")))?;
                tracing::info!(target: LOG_TARGET, ?statement, "sink_table_changed");
            }
            self.columns.insert(target.clone(), connection.columns(&target).await?);
        }
        for cell in &mut operation.cells {
            if let Some(name) = find(&self.columns[&target], &cell.column).filter(|name| **name != cell.column) {
                cell.column.clone_from(name);
            }
        }
        Ok(Some(operation))
    }
}

/// A column with exactly this name, or else one that differs in case.
fn find<'a>(columns: &'a [String], name: &str) -> Option<&'a String> {
    columns.iter().find(|column| *column == name).or_else(|| columns.iter().find(|column| column.eq_ignore_ascii_case(name)))
}

async fn apply_all(connection: &mut Connection, mut planned: &[Planned]) -> Result<()> {
    while !planned.is_empty() {
        let (statement, rest) = planned.split_at(statement_rows(planned));
        apply(connection, statement).await?;
        planned = rest;
    }
    Ok(())
}

/// How many of the first operations fit into one statement. PostgreSQL refuses an upsert that has a key twice.
fn statement_rows(planned: &[Planned]) -> usize {
    let (first, mut keys, mut bytes) = (&planned[0].1, HashSet::new(), 0);
    let mut count = 0;
    for (_, operation) in planned.iter().take(STATEMENT_ROWS[0]).take_while(|(_, operation)| operation.has_shape_of(first)) {
        bytes += operation.cells.iter().map(|cell| cell.value.size()).sum::<usize>();
        if bytes > MAX_STATEMENT_BYTES
            || first.action == Action::Upsert && !keys.insert(operation.key().map(|cell| &cell.value).collect::<Vec<_>>())
        {
            break;
        }
        count += 1;
    }
    let is_combinable = matches!(first.action, Action::Insert | Action::Upsert);
    STATEMENT_ROWS.into_iter().find(|rows| is_combinable && *rows <= count && rows * first.cells.len() <= MAX_PARAMETERS).unwrap_or(1)
}

/// Applies operations of the same shape with one statement.
async fn apply(connection: &mut Connection, planned: &[Planned]) -> Result<()> {
    let (first, dialect) = (&planned[0].1, connection.dialect());
    let values = || planned.iter().flat_map(|(_, operation)| &operation.cells).map(|cell| &cell.value).collect::<Vec<_>>();
    let about = |error: Error| error.context(format_args!("table {}", first.target));
    let matched = connection.execute(&dialect.statement(first.action, first, planned.len())?, values()).await.map_err(about)?;
    if first.action == Action::Patch && matched == 0 {
        connection.execute(&dialect.statement(Action::Upsert, first, 1)?, values()).await.map_err(about)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;

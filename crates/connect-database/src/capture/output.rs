//! Turns row changes into records, and sends them in batches with the offset that follows them.
//!
//! The methods that add records do not wait. The caller then updates `position`, before it calls one that may send a batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_connect_api::{Data, Error, Header, Record, Result, Schema, SourceBatch, Struct, Type, Value};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::progress::Progress;
use super::settings::Settings;
use super::table::{self, Row, Table, TableName};
use super::{Offset, Position};

const LOG_TARGET: &str = "milena_connect::database::capture::output";

/// A batch is sent when its rows have about this size.
pub(super) const MAX_BATCH_BYTES: usize = 4 << 20;
/// How long a record waits for others.
const LINGER: Duration = Duration::from_millis(10);
/// How often the position is committed, even without records. PostgreSQL keeps its log, and delays a shutdown, until then.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Output<P> {
    /// The place in the log after the last change.
    pub(crate) position: P,
    settings: Arc<Settings>,
    batches: mpsc::Sender<SourceBatch>,
    /// `None` once the snapshot is complete.
    progress: Option<Progress>,
    records: Vec<Record>,
    bytes: usize,
    /// The number of rows that this run has copied from the current table; `None` between tables.
    copied_rows: Option<u64>,
    in_transaction: bool,
    /// Whether the last batch ended within a database transaction.
    split_transaction: bool,
    committed: Option<P>,
    send_at: Instant,
    commit_at: Instant,
    heartbeat_at: Instant,
    topics: BTreeMap<Arc<str>, TableName>,
}

pub(crate) enum Change {
    Insert(Row),
    /// The old row may be missing, or have only its key.
    Update(Option<Row>, Row),
    Delete(Row),
    Truncate,
}

/// The varying part of a record's `source` block.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) database: String,
    pub(crate) micros: i64,
    /// The values of `Position::SOURCE_FIELDS`.
    pub(crate) details: Vec<Value>,
}

impl<P: Position> Output<P> {
    pub(super) fn new(settings: Arc<Settings>, batches: mpsc::Sender<SourceBatch>, position: P, progress: Option<Progress>) -> Self {
        let now = Instant::now();
        Self {
            position,
            settings,
            batches,
            progress,
            records: Vec::new(),
            bytes: 0,
            copied_rows: None,
            in_transaction: false,
            split_transaction: false,
            committed: None,
            send_at: now,
            commit_at: now,
            heartbeat_at: now,
            topics: BTreeMap::new(),
        }
    }

    /// Awaits the next event of the log, and sends batches and heartbeats meanwhile.
    pub(crate) async fn wait<T>(&mut self, event: impl Future<Output = T>) -> Result<T> {
        let mut event = std::pin::pin!(event);
        loop {
            let (now, interval) = (Instant::now(), self.settings.heartbeat_interval);
            if !interval.is_zero() && now >= self.heartbeat_at {
                self.heartbeat_at = now + interval;
                self.heartbeat()?;
            }
            let ends_split = self.settings.connector_boundaries && self.split_transaction && !self.in_transaction;
            if now >= self.commit_at || ends_split {
                self.commit().await?;
            } else if self.is_full() {
                self.flush().await?;
            }
            let wake_at = if interval.is_zero() { self.commit_at } else { self.commit_at.min(self.heartbeat_at) };
            // While the worker is busy with earlier batches, this one keeps growing.
            let sendable = async {
                sleep_until(self.send_at).await;
                drop(self.batches.reserve().await);
            };
            tokio::select! {
                biased;
                event = &mut event => return Ok(event),
                () = sendable, if !self.records.is_empty() => self.flush().await?,
                () = sleep_until(wake_at) => {}
            }
        }
    }

    pub(crate) fn set_in_transaction(&mut self, in_transaction: bool) {
        self.in_transaction = in_transaction;
    }

    /// Adds all records of a change, or none if it fails. A change of the key becomes a delete and an insert.
    pub(crate) fn change(&mut self, table: &Table, change: Change, origin: Origin) -> Result<()> {
        let (operation, before, after) = match change {
            Change::Insert(after) => ("c", None, Some(after)),
            Change::Update(before, after) => ("u", before, Some(after)),
            Change::Delete(before) => ("d", Some(before), None),
            Change::Truncate => ("t", None, None),
        };
        if self.settings.skipped.contains(operation) {
            return Ok(());
        }
        self.claim_topic(table)?;
        let source = self.source(table.source_schema(), "false", origin)?;
        let bytes = before.iter().chain(&after).flatten().map(size).sum();
        let key = |row: &Option<Row>| row.as_ref().map_or(Ok(Data::default()), |row| table.key(row));
        let (old_key, new_key) = (key(&before)?, key(&after)?);
        let has_new_key = before.is_some() && after.is_some() && old_key != new_key;
        let record = |operation, images, key: &Data, (header, other_key): (&str, &Data)| -> Result<Record> {
            let mut record = Record::new(table.topic.clone(), table.envelope(operation, images, source.clone())?).with_key(key.clone());
            record.headers.extend(has_new_key.then(|| Header { name: header.to_owned(), value: other_key.clone() }));
            Ok(record)
        };
        let (deleted, before) = if has_new_key || operation == "d" { (before, None) } else { (None, before) };
        let mut records = Vec::new();
        if deleted.is_some() && self.is_sent(table, deleted.as_ref(), true)? {
            records.push(record("d", [deleted, None], &old_key, ("__debezium.newkey", &new_key))?);
            if self.settings.tombstones && old_key.value != Value::Null {
                records.push(Record::new(table.topic.clone(), Data::default()).with_key(old_key.clone()));
            }
        }
        if operation != "d" && self.is_sent(table, after.as_ref(), operation == "t")? {
            records.push(record(if has_new_key { "c" } else { operation }, [before, after], &new_key, ("__debezium.oldkey", &old_key))?);
        }
        self.push(records, bytes);
        Ok(())
    }

    /// Adds a DDL statement to the topic that has the name of the prefix.
    pub(crate) fn schema_change(&mut self, statement: &str, origin: Origin) -> Result<()> {
        let (text, source_schema) = (Schema::new(Type::String), table::source_schema::<P>());
        let name = |part: &str| format!("io.debezium.connector.{}.SchemaChange{part}", P::CONNECTOR);
        let database = Value::from(origin.database.as_str());
        let key = Struct::new(Schema::structure([("databaseName", text.clone())]).with_name(name("Key")), vec![database.clone()])?;
        let source = self.source(&source_schema, "false", origin)?;
        let fields = [("source", source_schema), ("ts_ms", Schema::new(Type::Int64)), ("databaseName", text.clone()), ("ddl", text)];
        let values = vec![source.into(), milena_connect_api::support::wall_clock_ms().into(), database, statement.into()];
        let value = Struct::new(Schema::structure(fields).with_name(name("Value")), values)?;
        let mut record = Record::new(self.settings.prefix.as_str(), value.into()).with_key(key.into());
        record.partition = Some(0);
        self.push([record], statement.len());
        Ok(())
    }

    /// Starts or resumes the copy of a table. Returns false if it is already copied.
    pub(crate) async fn begin_table(&mut self, table: &Table) -> Result<bool> {
        self.claim_topic(table)?;
        if self.progress().has_finished(&table.name) {
            return Ok(false);
        }
        // A transaction must not stay open while the server sorts this table.
        self.flush().await?;
        self.progress().enter(table)?;
        if self.settings.exactly_once && !self.progress().is_keyed() {
            let limit = "producer.override.transaction.timeout.ms";
            tracing::warn!(target: LOG_TARGET, table = ?table.name.to_string(), limit, "snapshot_table_needs_one_transaction");
        }
        self.copied_rows = Some(0);
        Ok(true)
    }

    /// The value of the first key column below which all rows of the current table are copied.
    pub(crate) fn lower_bound(&self) -> Option<i64> {
        self.progress.as_ref()?.lower_bound()
    }

    /// Adds a row of the current table. Rows arrive in the order of [`Table::sort_key`].
    pub(crate) async fn copy_row(&mut self, table: &Table, row: Row, origin: &Origin) -> Result<()> {
        if self.is_full() {
            self.flush().await?;
        }
        let (key, bytes) = (table.key(&row)?, row.iter().map(size).sum());
        let value = table.envelope("r", [None, Some(row)], self.source(table.source_schema(), "true", origin.clone())?)?;
        if !self.progress().advance(table, &key.value)? {
            return match self.copied_rows {
                Some(0) => Ok(()),
                _ => Err(Error::failed(format_args!("the server returned the rows of {} out of key order", table.name))),
            };
        }
        self.push([Record::new(table.topic.clone(), value).with_key(key)], bytes);
        self.copied_rows = self.copied_rows.map(|rows| rows + 1);
        Ok(())
    }

    pub(crate) fn end_table(&mut self, table: &Table) {
        let rows = self.copied_rows.take();
        tracing::info!(target: LOG_TARGET, table = ?table.name.to_string(), rows, "snapshot_table_copied");
        self.progress().leave();
    }

    pub(super) async fn end_snapshot(&mut self) -> Result<()> {
        if let Some(last) = self.records.last_mut() {
            mark_last(last)?;
        }
        (self.progress, self.committed) = (None, None);
        self.commit().await
    }

    /// Sends the pending records, if there are any.
    pub(super) async fn flush(&mut self) -> Result<()> {
        if self.records.is_empty() { Ok(()) } else { self.send(false).await }
    }

    /// Sends the pending records and has the offset stored, unless nothing has changed.
    pub(super) async fn commit(&mut self) -> Result<()> {
        self.commit_at = Instant::now() + COMMIT_INTERVAL;
        let is_stored = self.records.is_empty() && !self.split_transaction && self.committed.as_ref() == Some(&self.position);
        if is_stored { Ok(()) } else { self.send(true).await }
    }

    async fn send(&mut self, commit: bool) -> Result<()> {
        let snapshot = self.progress.as_ref().map(serde_json::to_string).transpose().map_err(Error::failed)?;
        let offset = serde_json::to_value(Offset { position: &self.position, snapshot }).map_err(Error::failed)?;
        let incomplete = self.copied_rows.is_some() && !self.progress().is_keyed();
        let commit = !incomplete && if self.settings.connector_boundaries { !self.in_transaction } else { commit };
        let mut batch = SourceBatch::default();
        batch.records = std::mem::take(&mut self.records);
        batch.commit = commit;
        batch.incomplete = incomplete;
        batch.offsets.set(self.settings.partition.clone(), offset);
        (self.bytes, self.split_transaction, self.committed) = (0, self.in_transaction, commit.then(|| self.position.clone()));
        self.batches.send(batch).await.map_err(|_| Error::failed("the task has stopped"))
    }

    /// Whether a change of `row`, or of all rows, is sent. Those of rows that the snapshot has yet to copy are not.
    fn is_sent(&self, table: &Table, row: Option<&Row>, removes_rows: bool) -> Result<bool> {
        match (&self.progress, row) {
            (None, _) => Ok(true),
            // Without transactions, the topic may hold rows beyond the stored progress, which the snapshot would not remove.
            _ if removes_rows && !self.settings.exactly_once => Ok(true),
            (Some(progress), Some(row)) => progress.covers(table, row),
            (Some(progress), None) => Ok(progress.has_started(&table.name)),
        }
    }

    fn heartbeat(&mut self) -> Result<()> {
        let single = |name: &str, field: &str, kind, value: Value| {
            let schema = Schema::structure([(field, Schema::new(kind))]).with_name(format!("io.debezium.connector.common.{name}"));
            Struct::new(schema, vec![value]).map(Data::from)
        };
        let Settings { config, prefix, .. } = &*self.settings;
        let topic = format!("{}.{prefix}", config.string("topic.heartbeat.prefix")?);
        let key = single("ServerNameKey", "serverName", Type::String, prefix.as_str().into())?;
        let record = Record::new(topic, single("Heartbeat", "ts_ms", Type::Int64, milena_connect_api::support::wall_clock_ms().into())?)
            .with_key(key);
        self.push([record], 0);
        Ok(())
    }

    fn source(&self, schema: &Schema, snapshot: &str, origin: Origin) -> Result<Struct> {
        let [millis, micros, nanos] = table::timestamps(origin.micros);
        let (version, name) = (env!("CARGO_PKG_VERSION").into(), self.settings.prefix.as_str().into());
        let shared = [version, P::CONNECTOR.into(), name, millis, snapshot.into(), origin.database.into(), micros, nanos];
        Struct::new(schema.clone(), shared.into_iter().chain(origin.details).collect())
    }

    /// Two names that differ only in characters that a topic name cannot have would mix their rows.
    fn claim_topic(&mut self, table: &Table) -> Result<()> {
        let owner = self.topics.entry(table.topic.clone()).or_insert_with(|| table.name.clone());
        if *owner == table.name {
            return Ok(());
        }
        Err(Error::config(format_args!("the tables {owner} and {} both map to the topic {}; exclude one", table.name, table.topic)))
    }

    fn push(&mut self, records: impl IntoIterator<Item = Record>, bytes: usize) {
        if self.records.is_empty() {
            (self.send_at, self.bytes) = (Instant::now() + LINGER, 0);
        }
        self.records.extend(records);
        self.bytes += bytes;
    }

    fn is_full(&self) -> bool {
        self.records.len() >= self.settings.max_batch_records || self.bytes >= MAX_BATCH_BYTES
    }

    fn progress(&mut self) -> &mut Progress {
        self.progress.as_mut().expect("tables are copied only during a snapshot")
    }
}

/// Sets `source.snapshot` to `last`, if it is `true`.
fn mark_last(record: &mut Record) -> Result<()> {
    let Value::Struct(envelope) = &record.value.value else { return Ok(()) };
    let (schema, mut values) = envelope.clone().into_parts();
    let Some(Value::Struct(source)) = values.get(table::SOURCE_FIELD) else { return Ok(()) };
    let (source_schema, mut source) = source.clone().into_parts();
    if source[table::SNAPSHOT_FIELD] == "true".into() {
        source[table::SNAPSHOT_FIELD] = "last".into();
        values[table::SOURCE_FIELD] = Struct::new(source_schema, source)?.into();
        record.value = Struct::new(schema, values)?.into();
    }
    Ok(())
}

fn size(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::String(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::Array(items) => items.iter().map(size).sum(),
            Value::Struct(value) => value.values().iter().map(size).sum(),
            _ => 0,
        }
}

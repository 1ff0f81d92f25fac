//! Incremental snapshots: copies tables in chunks while the log is streamed, without locks and without writes to the database.
//!
//! The stream stands still while a chunk is read, so the chunk has every change that was sent before. The chunk then waits in a
//! window until the stream reaches the end that the log had after the read. A change within the window supersedes its row in the
//! chunk, so the rows that remain are current when they are sent. The offset moves past a chunk together with its records.
//!
//! A repair has a truncation before the rows. It is sent when the first window closes: the table has then proved to be readable,
//! and the stream has sent every change from before the signal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::support::OwnedTask;
use milena_connect_api::{Error, ErrorKind, Record, Result, Value};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Origin, Output, size};
use crate::capture::Position;
use crate::capture::outline::Fit;
use crate::capture::signal::{Ordering, Request, Signal};
use crate::capture::signal_topic::{self, Delivered};
use crate::capture::table::{Row, Table, TableName};

/// The shortest pause before a chunk that the database has deferred is requested again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// An ordinary connection beside the stream of the log.
#[async_trait]
pub(crate) trait Queries<P>: Send {
    /// Runs `heartbeat.action.query`.
    async fn execute(&mut self, statements: &str) -> Result<()>;

    /// The captured tables that exist now.
    async fn tables(&mut self) -> Result<Vec<TableName>>;

    /// A position after every transaction whose commit has been acknowledged. The stream reaches it without any further write.
    async fn end_of_commits(&mut self) -> Result<P>;

    /// Reads at most `limit` rows after `request.cursor`, and stops early after about `MAX_BATCH_BYTES`.
    ///
    /// The read must see every change that was passed to the `Output` so far; `None` defers it until that holds. An error that is not
    /// retriable cancels the request, and capture continues. The limit 0 only describes the table, which then needs no key.
    async fn read_chunk(&mut self, request: &Request, limit: usize) -> Result<Option<Chunk<P>>>;
}

pub(crate) struct Chunk<P> {
    /// It must have columns with `in_key`, the same as in the stream.
    pub(crate) table: Arc<Table>,
    pub(crate) rows: Vec<Result<Row, Unreadable>>,
    /// Where the next chunk starts, in a form of the database's choice; `None` after the last.
    pub(crate) cursor: Option<String>,
    /// The order in which the rows were read. The reader passes it to [`Request::in_order`] first.
    pub(crate) ordering: Ordering,
    /// The end of the log after the read.
    pub(crate) end_of_log: P,
    pub(crate) origin: Origin,
}

/// The arguments of [`Output::reject`].
pub(crate) struct Unreadable {
    pub(crate) id: String,
    pub(crate) error: Error,
}

pub(super) struct Window<P> {
    table: Arc<Table>,
    /// `None` for a row that a change has superseded.
    rows: Vec<Option<Row>>,
    /// The index in `rows` by `identity`.
    indexes: BTreeMap<String, usize>,
    cursor: Option<String>,
    ordering: Ordering,
    end_of_log: P,
    origin: Origin,
}

/// The signals of the signal topic.
pub(super) struct Inbox {
    signals: mpsc::Receiver<Result<Delivered>>,
    _reader: OwnedTask<()>,
}

impl<P: Position> Output<P> {
    /// Enables signals and `heartbeat.action.query`.
    pub(in crate::capture) fn connect(&mut self, queries: Box<dyn Queries<P>>) {
        self.queries = Some(queries);
        if signal_topic::is_enabled(&self.settings.config) {
            let (sender, signals) = mpsc::channel(1);
            let reader = signal_topic::read(self.settings.clone(), self.agenda.topic.clone(), self.agenda.topic_offset, sender);
            self.inbox = Some(Inbox { signals, _reader: OwnedTask::spawn(reader) });
        }
    }

    pub(in crate::capture) fn has_agenda(&self) -> bool {
        !self.agenda.pending.is_empty() || !self.agenda.requests.is_empty()
    }

    /// The first three columns are the ID, the type and the data, whatever their names.
    pub(super) fn on_table_signal(&mut self, table: &Table, row: &Row) {
        let text = |value: &Value| if *value == Value::Null { String::new() } else { value.to_string() };
        match &row[..] {
            [id, kind, data, ..] => self.receive(Signal { id: text(id), kind: text(kind), data: text(data) }),
            _ => self.report("", &Error::data(format_args!("the signal table {} needs the columns id, type and data", table.name))),
        }
    }

    pub(super) fn on_topic_signal(&mut self, delivered: Delivered) {
        (self.agenda.topic, self.agenda.topic_offset, self.committed) = (Some(delivered.topic), Some(delivered.next_offset), None);
        match delivered.signal {
            Some(Ok(signal)) => self.receive(signal),
            Some(Err(error)) => self.report("", &error),
            None => {}
        }
    }

    /// When `advance_agenda` has something to do, unless the position has to move first.
    pub(super) fn agenda_due_at(&self) -> Option<Instant> {
        let is_due = || match &self.window {
            _ if !self.agenda.pending.is_empty() => true,
            Some(window) => self.position.has_reached(&window.end_of_log),
            None => !self.agenda.paused && !self.agenda.requests.is_empty(),
        };
        (self.queries.is_some() && !self.in_transaction && is_due()).then_some(self.chunk_at)
    }

    /// Takes one step: applies a signal, sends the rows of the window, or reads a chunk.
    pub(super) async fn advance_agenda(&mut self) -> Result<()> {
        let Some(queries) = &mut self.queries else { return Ok(()) };
        if let Some(signal) = self.agenda.pending.front().cloned() {
            let mut captured = queries.tables().await?;
            captured.retain(|table| !self.settings.is_signal_table(table));
            self.agenda.pending.pop_front();
            let current = self.agenda.requests.front().cloned();
            match self.agenda.apply(&signal, &captured) {
                Ok(()) => tracing::info!(id = ?signal.id, kind = ?signal.kind, "signal_applied"),
                Err(error) => self.report(&signal.id, &error),
            }
            if !self.settings.repairs {
                let dismissed = signal.stopped_tables();
                self.settings.copies().retain(|table| !dismissed.iter().any(|pattern| pattern.is_match(&table.to_string())));
            }
            self.window.take_if(|_| self.agenda.requests.front() != current.as_ref());
            self.commit_at = Instant::now();
        } else if let Some(window) = self.window.take() {
            self.close(window).await?;
        } else if let Some(request) = self.agenda.requests.front().cloned() {
            let started = Instant::now();
            if request.truncates {
                self.settings.copies().on_reading(&request.table);
            }
            if request.is_whole() && request.cursor.is_none() && !request.truncates {
                self.settings.copies().on_begun(&request.table, false);
            }
            // The rows that precede a truncation are not sent.
            let is_brief = request.is_sample || request.truncates && request.trial.is_none() && self.settings.repairs;
            let limit = if is_brief { 1 } else { self.settings.chunk_rows };
            match queries.read_chunk(request.trial.as_deref().unwrap_or(&request), limit).await {
                Ok(Some(chunk)) if self.settings.repairs && self.gives_up_on(&request, &chunk) => {}
                Ok(Some(chunk)) if request.trial.is_some() => {
                    let next = |cursor| Request { cursor: Some(cursor), ordering: Some(chunk.ordering), ..Request::new(request.table) };
                    self.agenda.requests[0].trial = chunk.cursor.map(next).map(Box::new);
                    self.chunk_at = Instant::now() + started.elapsed();
                }
                Ok(Some(chunk)) => self.open(chunk)?,
                // The stream gets at least as much time as the attempt took.
                Ok(None) => self.chunk_at = Instant::now() + started.elapsed().max(RETRY_DELAY),
                Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
                Err(error) => {
                    self.on_failed(&request.table, &error, false);
                    self.settings.copies().suspect(&request.table);
                    self.agenda.requests.pop_front();
                }
            }
        }
        self.committed = None;
        self.settings.metrics.incremental_tables_remaining.set(self.agenda.requests.len() as u64);
        Ok(())
    }

    /// Ends the snapshot of `request` if `chunk` has a row that can be neither read nor skipped.
    fn gives_up_on(&mut self, request: &Request, chunk: &Chunk<P>) -> bool {
        let mut unreadable = chunk.rows.iter().filter_map(|row| row.as_ref().err());
        let Some(error) = unreadable.find_map(|row| self.check_skippable(&row.id, &row.error).err()) else { return false };
        if request.is_sample {
            self.settings.copies().outdate(&request.table, "it has a new column", true);
        }
        self.on_failed(&request.table, &error, true);
        self.agenda.requests.pop_front();
        true
    }

    fn open(&mut self, chunk: Chunk<P>) -> Result<()> {
        let Chunk { table, rows: read, cursor, ordering, end_of_log, origin } = chunk;
        self.claim_topic(&table)?;
        let (mut rows, mut indexes) = (Vec::with_capacity(read.len()), BTreeMap::new());
        for row in read {
            match row {
                Ok(row) => {
                    indexes.insert(identity(&table, &row), rows.len());
                    rows.push(Some(row));
                }
                Err(Unreadable { id, error }) => self.skip(&id, error)?,
            }
        }
        self.window = Some(Window { table, rows, indexes, cursor, ordering, end_of_log, origin });
        Ok(())
    }

    async fn close(&mut self, window: Window<P>) -> Result<()> {
        let Window { table, rows, cursor, ordering, origin, .. } = window;
        let Some(request) = self.agenda.requests.front().cloned() else { return Ok(()) };
        // The window may have let rows go that changes had superseded, so the first chunk is read again after the truncation.
        if request.truncates {
            self.truncate(&table, origin).await?;
            self.agenda.requests[0].truncates = false;
            return Ok(());
        }
        match self.fit(&table) {
            Fit::Same => {}
            Fit::Changed => {
                self.agenda.requests.pop_front();
                return Ok(());
            }
            Fit::Extended if rows.iter().any(Option::is_some) => self.settings.copies().on_columns_sent(&table),
            Fit::Extended if request.is_sample && rows.is_empty() => {
                self.settings.copies().outdate(&table.name, "it has a new column", true)
            }
            Fit::Extended => self.settings.copies().suspect(&table.name),
        }
        let source = self.source.build("incremental", origin)?;
        let bytes = rows.iter().flatten().flatten().map(size).sum();
        let record = |row: Row| {
            let key = table.key(&row)?;
            Ok(Record::new(table.topic.clone(), table.envelope("r", [None, Some(row)], source.clone(), Value::Null)?).with_key(key))
        };
        let records = rows.into_iter().flatten().map(record).collect::<Result<Vec<_>>>()?;
        self.settings.metrics.snapshot_rows.add(records.len() as u64);
        self.push_rows(records, bytes);
        match self.agenda.requests.front_mut().filter(|_| cursor.is_some() && !request.is_sample) {
            Some(request) => {
                request.cursor = cursor;
                request.ordering = Some(ordering);
            }
            None => {
                self.agenda.requests.pop_front();
                if !request.is_sample {
                    self.on_completed(&table.name);
                }
            }
        }
        Ok(())
    }

    fn receive(&mut self, signal: Signal) {
        let id = signal.id.clone();
        if let Err(error) = self.agenda.receive(signal) {
            self.report(&id, &error);
        }
    }

    fn report(&self, id: &str, error: &Error) {
        tracing::error!(id = ?format!("{id:.200}"), error = ?error.to_string(), "signal_rejected");
        self.settings.metrics.signals_failed.add(1);
    }
}

impl<P> Window<P> {
    /// `table` is the stream's description, whose columns may differ from the chunk's. Without rows, the change is a truncation.
    pub(super) fn on_change(&mut self, table: &Table, [before, after]: [Option<&Row>; 2], is_skipped: bool) {
        if table.name != self.table.name {
            return;
        }
        let [old, new] = [before, after].map(|row| self.indexes.get(&identity(table, row?)).copied());
        match (before, after) {
            (None, None) => self.rows.fill(None),
            _ => old.filter(|_| old != new).into_iter().for_each(|index| self.rows[index] = None),
        }
        let Some((index, after)) = new.zip(after) else { return };
        // The change replaces the row only if consumers get all of its values. Otherwise the row is brought up to date.
        let is_complete = !is_skipped && !after.iter().any(|value| table.is_placeholder(value));
        self.rows[index].take_if(|_| is_complete);
        for (column, value) in self.table.columns.iter().zip(self.rows[index].iter_mut().flatten()) {
            let logged = table.columns.iter().zip(after).find(|(logged, _)| logged.name == column.name && logged.mapping == column.mapping);
            if let Some((_, new)) = logged.filter(|(_, new)| !table.is_placeholder(new)) {
                *value = new.clone();
            }
        }
    }
}

impl Inbox {
    /// `None` without a signal topic.
    pub(super) async fn next(inbox: &mut Option<Self>) -> Option<Result<Delivered>> {
        inbox.as_mut()?.signals.recv().await
    }
}

/// Text that is equal for two images of one row, even if a key column has been widened between them.
fn identity(table: &Table, row: &Row) -> String {
    format!("{:?}", table.key_values(row).map(Value::to_string).collect::<Vec<_>>())
}

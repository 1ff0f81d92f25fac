//! The part of change capture that does not depend on the database: options, offsets, and the order of snapshot and stream.
//!
//! A reader task pulls from the database and passes batches to [`Source::poll`] through a channel of one batch, so memory does not
//! grow with a table or a transaction.
//!
//! Reading order: this file; `options`, `settings`, `selection` and `hidden`; `offset` and `progress` (resuming); `mapping`, `inexact`, `table`,
//! `rewrite`, `naming`, `source` and `transaction` (the parts of a record); `outbox`; `output`; `signal` and `signal_topic`;
//! `outline` and `copies` (outdated tables); `topics`; `checkpoints` (how current the topics are); `task_state`; `metrics`.

mod checkpoints;
pub(super) mod copies;
mod hidden;
mod inexact;
pub(super) mod mapping;
pub(super) mod metrics;
pub(super) mod naming;
pub(super) mod offset;
mod options;
mod outbox;
mod outline;
pub(super) mod output;
pub(super) mod progress;
mod renames;
mod rewrite;
pub(super) mod selection;
pub(super) mod settings;
pub(super) mod signal;
mod signal_topic;
mod source;
pub(super) mod table;
mod task_state;
mod topics;
pub(super) mod transaction;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::support::{ForeignOption, OwnedTask, SourceMetrics};
use milena_connect_api::{
    Config, Connector, Error, Json, Key, Planner, Problem, Properties, Result, Source, SourceBatch, SourceConnector, SourceOffsets,
    TaskContext, Type,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};

use self::copies::{Copies, StoredCopies};
use self::offset::{Format, Offset};
use self::output::{Output, Queries};
use self::progress::{Progress, Replay};
use self::renames::Renames;
use self::selection::TableColumns;
use self::settings::Settings;
use self::table::TableName;
use self::topics::StoredTopics;

/// A place in a database's log. It is stored in offsets as a JSON object of primitive values.
pub(super) trait Position: Serialize + DeserializeOwned + Clone + PartialEq + Send + Sync + 'static {
    /// The connector's name in the `source` block of a record.
    const CONNECTOR: &str;
    /// The members of that block that follow the shared ones. `sequence`, if the database has one, comes first.
    const SOURCE_FIELDS: &[(&str, Type)];
    const REQUIRED_SOURCE_FIELDS: &[&str] = &[];
    /// A member that every offset of the first release has, and that neither Debezium's nor an operator's has.
    const LEGACY_MEMBER: &str;

    /// Whether a snapshot can read a table's rows in the order of the transactions that wrote them.
    const KNOWS_WRITE_ORDER: bool = false;
    /// Whether an earlier release sent this database's UUIDs as bytes.
    const HAD_BINARY_UUIDS: bool = false;

    /// Whether the log has all DDL. Otherwise the database's reader compares the catalog, and reports that to `Copies`.
    const LOGS_DDL: bool = false;

    /// Replaces `CONNECTOR`.
    fn connector(_config: &Config) -> &'static str {
        Self::CONNECTOR
    }

    /// If Debezium wrote `offset`, a position that is not after it. Changes may repeat, but none may be missed.
    fn of_debezium(_offset: &Json) -> Result<Option<Self>> {
        Ok(None)
    }

    /// Whether all transactions before `other` are done.
    fn has_reached(&self, other: &Self) -> bool;
}

/// One kind of database.
#[async_trait]
pub(super) trait Database: Send + Sized + 'static {
    type Position: Position;
    type Snapshot: Send;
    /// The word for what contains tables, as in `schema.include.list`.
    const NAMESPACE: &str;
    const OPTIONS: &[Key];
    /// Debezium's options for this database that are not in `OPTIONS`.
    const FOREIGN_OPTIONS: &[ForeignOption] = &[];

    fn validate(config: &Config) -> Vec<Problem>;

    /// Logs in, for the REST API's validation.
    async fn probe(_config: &Config) -> Result<()> {
        Ok(())
    }

    /// Checks the server's settings, and that its log continues at `resume`, which it may complete or translate.
    ///
    /// `durable` follows the committed offsets.
    async fn open(
        settings: Arc<Settings>,
        resume: Option<&mut Self::Position>,
        durable: Durable<Self::Position>,
    ) -> Result<Result<Self, Gap>>;

    /// The captured tables.
    async fn columns(&mut self) -> Result<TableColumns>;

    /// Whether `open` has begun to capture the table, and has reported its missing rows.
    fn has_published(&self, _table: &TableName) -> bool {
        false
    }

    /// Fails if a table's records would get other keys than an earlier release or Debezium gave them.
    async fn check_former_keys(&mut self) -> Result<()> {
        Ok(())
    }

    /// Where to start without a snapshot.
    async fn first_position(&mut self) -> Result<Self::Position>;

    /// Without an offset: where the changes start that the server has kept for an earlier reader.
    fn backlog(&self) -> Option<Self::Position> {
        None
    }

    /// Whether it brings new tables into the log, whose earlier rows then need a snapshot.
    fn adds_tables(&self) -> bool {
        false
    }

    /// Returns a view of the tables that contains exactly the changes before the position.
    async fn begin_snapshot(&mut self) -> Result<(Self::Snapshot, Self::Position)>;

    /// Copies the tables in the order of their names.
    async fn copy(&mut self, snapshot: Self::Snapshot, output: &mut Output<Self::Position>) -> Result<()>;

    /// Reads the log from `output.position`, until that equals `until`.
    async fn stream(&mut self, output: &mut Output<Self::Position>, until: Option<&Self::Position>) -> Result<()>;

    /// Called only for a connector with incremental snapshots or a heartbeat query.
    async fn queries(&mut self) -> Result<Box<dyn Queries<Self::Position>>> {
        Err(Error::config("signals and heartbeat.action.query are not supported for this database"))
    }

    /// Keeps the metrics about the server's log current, and warns if it grows. It also runs while the task is paused or has failed.
    async fn watch(_settings: Arc<Settings>) {}
}

pub(super) type Durable<P> = watch::Receiver<Option<P>>;

/// Why the log does not continue at the stored offset.
#[derive(Debug)]
pub(super) struct Gap(pub(super) String);

pub(super) struct CaptureConnector<D> {
    options: Vec<Key>,
    database: PhantomData<fn() -> D>,
}

struct Task<D: Database> {
    settings: Arc<Settings>,
    /// `None` before the first poll and after a failure.
    reader: Option<(mpsc::Receiver<SourceBatch>, OwnedTask<Result<()>>)>,
    /// The offset of the last batch returned, where the next reader starts.
    resume: Option<Json>,
    last_batch_incomplete: bool,
    durable: watch::Sender<Option<D::Position>>,
    _watcher: OwnedTask<()>,
}

impl From<Gap> for Error {
    fn from(Gap(reason): Gap) -> Self {
        Self::failed(format_args!(
            "{reason}; changes may be missing; reset the connector's offsets to take a new snapshot; a snapshot removes no row, \
             so first wait until the sinks have caught up, and empty the copies of its tables"
        ))
    }
}

impl<D: Database> CaptureConnector<D> {
    pub(super) fn new() -> Self {
        Self { options: [options::OPTIONS, D::OPTIONS].concat(), database: PhantomData }
    }

    /// Whether `name` is honoured, or is a row of the tables of Debezium's other options. The rows for all `database.*` do not count.
    #[cfg(test)]
    pub(super) fn classifies(&self, name: &str) -> bool {
        let mut rows = D::FOREIGN_OPTIONS.iter().chain(options::FOREIGN).filter(|row| row.name != "database.*");
        options::declares(&self.options, name) || rows.any(|row| row.matches(name))
    }
}

#[async_trait]
impl<D: Database> Connector for CaptureConnector<D> {
    fn options(&self) -> &[Key] {
        &self.options
    }

    fn implied_options(&self, config: &Config) -> Vec<(&'static str, &'static str)> {
        crate::faithful::capture_defaults(config)
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        let mut problems = ForeignOption::problems(config, &[D::FOREIGN_OPTIONS, options::FOREIGN]);
        problems.retain(|problem| !options::declares(&self.options, &problem.option));
        let signal_topic = signal_topic::is_enabled(config).then(|| signal_topic::consumer_config(config).err()).flatten();
        problems.extend(signal_topic.map(|error| Problem::new("signal.kafka.bootstrap.servers", error)));
        [problems, settings::validate(config), D::validate(config)].concat()
    }

    async fn probe(&self, config: &Config) -> Vec<Problem> {
        Vec::from_iter(D::probe(config).await.err().map(|error| Problem::new("database.hostname", error)))
    }

    async fn plan(&self, config: &Config, planner: &Planner) -> Result<()> {
        planner.set_tasks(vec![Properties::new()]);
        D::watch(Arc::new(Settings::new(config.clone(), D::NAMESPACE, false, Format::default())?)).await;
        Ok(())
    }
}

#[async_trait]
impl<D: Database> SourceConnector for CaptureConnector<D> {
    async fn start(&self, task: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>> {
        let partition = serde_json::json!({ "server": task.config.string("topic.prefix")? });
        let mut stored = offsets.get(&partition).map(Offset::<D::Position>::parse).transpose()?;
        if let Some(offset) = offsets.get(&partition) {
            crate::migration::check_format::<D::Position>(&task.config, offset)?;
        }
        let format = Format::choose(&task.config, stored.as_ref().map(|offset| offset.format));
        // A Java worker may have stored the configuration.
        let problems = self.validate(&task.config).await;
        if !problems.is_empty() {
            return Err(Error::config(Vec::from_iter(problems.into_iter().map(|problem| problem.message)).join("; ")));
        }
        let mut resume = offsets.get(&partition).cloned();
        if let Some(offset) = stored.as_mut().filter(|offset| offset.snapshot.is_none() && task.config.is("snapshot.mode", "always")) {
            offset.snapshot = Some(Progress::new(Replay::Everything));
            resume = Some(offset.to_json()?);
        }
        let mut settings = Settings::new(task.config, D::NAMESPACE, task.exactly_once, format)?;
        settings.destinations = task.destinations;
        let settings = Arc::new(settings);
        // The stored position is not durable yet: `open` may move it back. The reader commits its own first.
        let (durable, _watcher) = (watch::Sender::new(None), OwnedTask::spawn(D::watch(settings.clone())));
        Ok(Box::new(Task::<D> { settings, reader: None, resume, last_batch_incomplete: false, durable, _watcher }))
    }

    fn supports_exactly_once(&self, _: &Config) -> bool {
        true
    }

    fn defines_transactions(&self, _: &Config) -> bool {
        true
    }

    fn check_offset(&self, _: &Config, _: &Json, offset: &Json) -> Result<()> {
        Offset::<D::Position>::parse(offset).map(drop)
    }
}

#[async_trait]
impl<D: Database> Source for Task<D> {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        if self.reader.is_none() && self.last_batch_incomplete && self.settings.exactly_once {
            return Err(Error::failed("the copy of a table was interrupted; the task must restart to abort its transaction"));
        }
        let (batches, reader) = self.reader.get_or_insert_with(|| {
            let (sender, batches) = mpsc::channel(1);
            (batches, OwnedTask::spawn(read::<D>(self.settings.clone(), self.resume.clone(), self.durable.clone(), sender)))
        });
        match tokio::time::timeout(timeout, batches.recv()).await {
            Err(_) => Ok(SourceBatch::default()),
            Ok(Some(batch)) => {
                self.resume = batch.offsets.get(&self.settings.partition).cloned();
                self.last_batch_incomplete = batch.incomplete;
                self.settings.state.checkpoints().on_polled(batch.records.len());
                Ok(batch)
            }
            Ok(None) => {
                let ended = (&mut reader.0).await;
                self.reader = None;
                ended.map_err(Error::failed)?.and(Err(Error::retriable("the server ended the change stream")))
            }
        }
    }

    async fn committed(&mut self, offsets: &SourceOffsets) -> Result<()> {
        self.settings.state.checkpoints().on_committed();
        if let Some(offset) = offsets.get(&self.settings.partition) {
            self.durable.send_replace(Some(Offset::parse(offset)?.position));
        }
        Ok(())
    }

    fn stall(&mut self) -> Option<String> {
        let cause = "the database's log is ahead, but the server sends none of it; with a failover slot, check that the standbys in \
            synchronized_standby_slots are connected";
        (self.settings.metrics.stalled.get() > 0).then(|| cause.to_owned())
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        Some(self.settings.state.clone())
    }
}

/// What makes a table's copies equal again after a change that the server did not log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    CopyAgain,
    /// The table is new in the selection, or has returned to it.
    Copy,
    /// A column has gained or lost its time zone.
    Retype,
    /// A column has a new definition, of which the former one is unknown.
    Redefine,
    /// A column has another type.
    Recreate,
    /// A column is gone, and its values are still in the copies.
    DropColumn,
    /// The copies have the right rows, but a column can have wrong values.
    Refill,
}

impl Remedy {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::CopyAgain => {
                "unless its rows are the same as before, empty its copies once their sinks have caught up, and copy it again with a signal"
            }
            Self::Copy => "copy it with a signal; if it was captured before, first empty its copies",
            Self::Retype => "give the column the new type in the table's copies, in a session whose time zone is UTC",
            Self::Redefine | Self::Recreate => {
                "unless the column has only become wider, drop the table in its copies once their sinks have caught up, and copy it \
                again with a signal"
            }
            Self::DropColumn => {
                "once its sinks have caught up, drop the column in the table's copies, unless the source has a column of that name again; \
                in that case, or if the name returns before you have dropped it, copy the table again with a signal"
            }
            Self::Refill => "copy the table again with a signal",
        }
    }
}

fn restore_copies(settings: &Settings, stored: Option<StoredCopies>, topics: StoredTopics) -> Result<()> {
    let delay = settings.config.millis("repair.delay.ms")?;
    let mixed = settings.restore_topics(topics, stored.iter().flat_map(StoredCopies::tables));
    let mut copies = settings.copies();
    *copies = Copies::restore(stored.unwrap_or_default(), settings.repairs.then_some(delay));
    mixed.iter().for_each(|table| copies.outdate(table, "it has shared its topic with another table", true));
    copies.retain(|table| settings.captures(table));
    if !settings.exactly_once {
        copies.on_repeats();
    }
    apply_request(settings, &mut copies)
}

/// After a gap in the log.
fn start_over(settings: &Settings, reason: &str) -> Result<()> {
    let remedy = if settings.repairs {
        "none; capture copies every table again"
    } else {
        "delete the rows that the source has lost from the copies"
    };
    tracing::warn!(?reason, remedy, "snapshot_needed");
    if settings.repairs {
        settings.copies().start_over();
        apply_request(settings, &mut settings.copies())?;
    }
    Ok(())
}

fn apply_request(settings: &Settings, copies: &mut Copies) -> Result<()> {
    let option = settings::request_option(settings.repairs);
    if let Some((request, pattern)) = settings.config.get(option).zip(settings::requested_tables(&settings.config, option)?) {
        copies.apply_request(request, &pattern);
    }
    Ok(())
}

async fn read<D: Database>(
    settings: Arc<Settings>,
    resume: Option<Json>,
    durable: watch::Sender<Option<D::Position>>,
    batches: mpsc::Sender<SourceBatch>,
) -> Result<()> {
    let has_former_keys = resume.as_ref().is_some_and(crate::migration::has_former_keys);
    let mut resume = resume.as_ref().map(Offset::<D::Position>::parse).transpose()?;
    // Its topics have plain names, which their tables keep.
    let begins_repairs =
        settings.repairs && resume.as_ref().is_some_and(|offset| !offset.copies.as_ref().is_some_and(StoredCopies::has_repairs));
    settings.definitions.set(resume.as_ref().and_then(|offset| offset.definitions.clone()));
    *settings.hidden.renames() = Renames::restore(resume.as_ref().map(|offset| offset.layouts.clone()).unwrap_or_default());
    settings.state.checkpoints().on_new_reader();
    let topics = resume.as_ref().map(|offset| offset.topics.clone()).unwrap_or_default();
    restore_copies(&settings, resume.as_mut().and_then(|offset| offset.copies.take()), topics.clone())?;
    let mut abandoned = None;
    let mut database = match D::open(settings.clone(), resume.as_mut().map(|offset| &mut offset.position), durable.subscribe()).await? {
        Ok(database) => database,
        Err(Gap(reason)) if ["when_needed", "always"].iter().any(|mode| settings.config.is("snapshot.mode", mode)) => {
            start_over(&settings, &reason)?;
            abandoned = resume.take();
            durable.send_replace(None);
            D::open(settings.clone(), None, durable.subscribe()).await??
        }
        Err(gap) => return Err(gap.into()),
    };
    let mut columns = database.columns().await?;
    settings.hidden.check_spelling(&columns)?;
    settings.hidden.renames().on_start(&settings.hidden, &columns)?;
    columns.retain(|table, _| !database.has_published(table));
    if begins_repairs {
        settings.restore_topics(topics, columns.keys());
    } else if has_former_keys && !settings.repairs {
        database.check_former_keys().await?;
    }
    // A snapshot that has yet to begin copies everything.
    let former = resume.as_ref().filter(|offset| !offset.snapshot.as_ref().is_some_and(Progress::is_new));
    if let Some(former) = former.and_then(|offset| offset.selection.as_ref()).filter(|former| **former != settings.selection.to_stored()) {
        former.report_additions(&settings, &columns)?;
    }
    let (mut offset, snapshot) = match resume {
        // A table without a copy is repaired like any other.
        Some(offset) if settings.repairs => (Offset { snapshot: None, ..offset }, None),
        Some(offset) if offset.snapshot.is_none() => (offset, None),
        Some(offset) => (offset, Some(database.begin_snapshot().await?)),
        None if !settings.repairs && ["initial", "when_needed", "always"].iter().any(|mode| settings.config.is("snapshot.mode", mode)) => {
            let (snapshot, position) = database.begin_snapshot().await?;
            // In both cases, the topics may have rows from before this snapshot.
            let replay = if database.backlog().is_some() || abandoned.is_some() { Replay::Removals } else { Replay::Nothing };
            let start = database.backlog().unwrap_or_else(|| position.clone());
            (Offset::new(start, settings.format, Some(Progress::new(replay))), Some((snapshot, position)))
        }
        None => (Offset::new(database.first_position().await?, settings.format, None), None),
    };
    if let Some(abandoned) = abandoned {
        offset.agenda = abandoned.agenda;
    }
    let mut output = Output::new(settings.clone(), batches, offset);
    output.known_tables = columns.keys().cloned().collect();
    columns.into_iter().for_each(|(table, columns)| settings.note_columns(&table, columns));
    if begins_repairs {
        output.require_destinations().await?;
    }
    // From here on, a restart notices a gap in the log, and replays the deletes of rows that this run copies.
    output.commit().await?;
    let result = copy_and_stream(&settings, &mut database, snapshot, &mut output).await;
    // Delivering the changes before a failure moves the offset next to its cause.
    result.and(output.flush().await)
}

async fn copy_and_stream<D: Database>(
    settings: &Settings,
    database: &mut D,
    snapshot: Option<(D::Snapshot, D::Position)>,
    output: &mut Output<D::Position>,
) -> Result<()> {
    if let Some((snapshot, position)) = snapshot {
        if output.position != position {
            tracing::info!("snapshot_catching_up");
            database.stream(output, Some(&position)).await?;
        }
        database.copy(snapshot, output).await?;
        output.end_snapshot().await?;
        tracing::info!("snapshot_completed");
    }
    let config = &settings.config;
    let has_option = ["signal.data.collection", "heartbeat.action.query"].iter().any(|option| config.get(option).is_some());
    if has_option || settings.repairs || database.adds_tables() || signal_topic::is_enabled(config) || output.has_agenda() {
        output.connect(database.queries().await?);
    }
    loop {
        let streamed = database.stream(output, None).await;
        if !output.is_interrupted {
            return streamed;
        }
        copy_keyless(settings, database, output).await?;
        settings.copies().keyless.clear();
        output.is_interrupted = false;
    }
}

/// The changes of these tables are not sent until their snapshot's position.
async fn copy_keyless<D: Database>(settings: &Settings, database: &mut D, output: &mut Output<D::Position>) -> Result<()> {
    output.commit().await?;
    let (snapshot, position) = match database.begin_snapshot().await {
        Ok(begun) => begun,
        // The other tables go on. After an outage, the stream fails too.
        Err(error) => {
            let tables = settings.copies().keyless.clone();
            tables.iter().for_each(|table| output.on_failed(table, &error, false));
            return Ok(());
        }
    };
    if !output.position.has_reached(&position) {
        database.stream(output, Some(&position)).await?;
    }
    database.copy(snapshot, output).await?;
    output.commit().await
}

#[cfg(test)]
mod signal_tests;
#[cfg(test)]
pub(super) mod tests;

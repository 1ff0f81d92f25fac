//! The part of change capture that does not depend on the database: options, offsets, and the order of snapshot and stream.
//!
//! A reader task pulls from the database and passes batches to [`Source::poll`] through a channel of one batch, so memory does not
//! grow with a table or a transaction.
//!
//! Reading order: this file, `settings`, `mapping` (column types), `table` (schemas), `progress` (resuming a snapshot), `output`.

pub(super) mod mapping;
pub(super) mod output;
pub(super) mod progress;
pub(super) mod settings;
pub(super) mod table;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::support::OwnedTask;
use milena_connect_api::{
    Config, Connector, Error, Json, Key, Problem, Result, Source, SourceBatch, SourceConnector, SourceOffsets, TaskContext, Type,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};

use self::output::Output;
use self::progress::Progress;
use self::settings::Settings;

const LOG_TARGET: &str = "milena_connect::database::capture";

/// A place in a database's log. It is stored in offsets as a JSON object of primitive values.
pub(super) trait Position: Serialize + DeserializeOwned + Clone + PartialEq + Send + Sync + 'static {
    /// The connector's name in the `source` block of a record.
    const CONNECTOR: &str;
    /// The members of that block that follow the shared ones.
    const SOURCE_FIELDS: &[(&str, Type)];
}

/// One kind of database.
#[async_trait]
pub(super) trait Database: Send + Sized + 'static {
    type Position: Position;
    type Snapshot: Send;
    const OPTIONS: &[Key];

    fn validate(config: &Config) -> Vec<Problem>;

    /// Checks the server's settings, and that its log continues at `resume`. `durable` follows the committed offsets.
    async fn open(settings: Arc<Settings>, resume: Option<&Self::Position>, durable: Durable<Self::Position>) -> Result<Self>;

    /// Where to start without a snapshot.
    async fn first_position(&mut self) -> Result<Self::Position>;

    /// Returns a view of the tables that contains exactly the changes before the position.
    async fn begin_snapshot(&mut self) -> Result<(Self::Snapshot, Self::Position)>;

    /// Copies the tables in the order of their names.
    async fn copy(&mut self, snapshot: Self::Snapshot, output: &mut Output<Self::Position>) -> Result<()>;

    /// Reads the log from `output.position`, until that equals `until`.
    async fn stream(&mut self, output: &mut Output<Self::Position>, until: Option<&Self::Position>) -> Result<()>;
}

pub(super) type Durable<P> = watch::Receiver<Option<P>>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Offset<P> {
    #[serde(flatten)]
    position: P,
    /// A serialized `Progress`, until the snapshot is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    snapshot: Option<String>,
}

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
}

impl<P: Position> Offset<P> {
    fn parse(json: &Json) -> Result<(P, Option<Progress>)> {
        let parsed =
            Self::deserialize(json).and_then(|it| Ok((it.position, it.snapshot.as_deref().map(serde_json::from_str).transpose()?)));
        parsed.map_err(|error| Error::config(format_args!("invalid offset {json}: {error}")))
    }
}

impl<D: Database> CaptureConnector<D> {
    pub(super) fn new() -> Self {
        Self { options: [settings::OPTIONS, D::OPTIONS].concat(), database: PhantomData }
    }
}

#[async_trait]
impl<D: Database> Connector for CaptureConnector<D> {
    fn options(&self) -> &[Key] {
        &self.options
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        [settings::validate(config), D::validate(config)].concat()
    }
}

#[async_trait]
impl<D: Database> SourceConnector for CaptureConnector<D> {
    async fn start(&self, task: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>> {
        let settings = Arc::new(Settings::new(task.config, task.exactly_once)?);
        let resume = offsets.get(&settings.partition).cloned();
        let durable = watch::Sender::new(resume.as_ref().map(Offset::parse).transpose()?.map(|(position, _)| position));
        Ok(Box::new(Task::<D> { settings, reader: None, resume, last_batch_incomplete: false, durable }))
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
            (batches, OwnedTask::spawn(read::<D>(self.settings.clone(), self.resume.clone(), self.durable.subscribe(), sender)))
        });
        match tokio::time::timeout(timeout, batches.recv()).await {
            Err(_) => Ok(SourceBatch::default()),
            Ok(Some(batch)) => {
                self.resume = batch.offsets.get(&self.settings.partition).cloned();
                self.last_batch_incomplete = batch.incomplete;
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
        if let Some(offset) = offsets.get(&self.settings.partition) {
            self.durable.send_replace(Some(Offset::parse(offset)?.0));
        }
        Ok(())
    }
}

async fn read<D: Database>(
    settings: Arc<Settings>,
    resume: Option<Json>,
    durable: Durable<D::Position>,
    batches: mpsc::Sender<SourceBatch>,
) -> Result<()> {
    let resume = resume.as_ref().map(Offset::<D::Position>::parse).transpose()?;
    let mut database = D::open(settings.clone(), resume.as_ref().map(|(position, _)| position), durable).await?;
    let (position, progress, snapshot) = match resume {
        Some((position, None)) => (position, None, None),
        Some((position, progress)) => (position, progress, Some(database.begin_snapshot().await?)),
        None if settings.config.is("snapshot.mode", "initial") => {
            let (snapshot, position) = database.begin_snapshot().await?;
            (position.clone(), Some(Progress::default()), Some((snapshot, position)))
        }
        None => (database.first_position().await?, None, None),
    };
    let mut output = Output::new(settings, batches, position, progress);
    // From here on, a restart notices a gap in the log, and replays the deletes of rows that this run copies.
    output.commit().await?;
    let result = copy_and_stream(&mut database, snapshot, &mut output).await;
    // Delivering the changes before a failure moves the offset next to its cause.
    result.and(output.flush().await)
}

async fn copy_and_stream<D: Database>(
    database: &mut D,
    snapshot: Option<(D::Snapshot, D::Position)>,
    output: &mut Output<D::Position>,
) -> Result<()> {
    if let Some((snapshot, position)) = snapshot {
        if output.position != position {
            tracing::info!(target: LOG_TARGET, "snapshot_catching_up");
            database.stream(output, Some(&position)).await?;
        }
        database.copy(snapshot, output).await?;
        output.end_snapshot().await?;
        tracing::info!(target: LOG_TARGET, "snapshot_completed");
    }
    database.stream(output, None).await
}

#[cfg(test)]
pub(super) mod tests;

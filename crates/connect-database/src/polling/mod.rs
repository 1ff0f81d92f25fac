//! `JdbcSourceConnector`: polls tables or a query of PostgreSQL or MySQL, with the options, records and offsets of Confluent's.
//!
//! Invariants
//! - P1: a poll reads only up to a bound below which no open transaction can still commit a row.
//! - P2: an offset covers all rows with its cursor, or none of them.
//! - P3: whatever keeps the connector from proving P1 is logged as `late_rows_possible` before the first row is read,
//!   or at the first row that shows it.
//!
//! Reading order: this file, `options`, `selection` (which tables); `reader` (the polls), `barrier` (P1), `feed` (one table or query),
//! `cursor`, `batch` (P2), `fields` (types); `server`, `postgres`, `mysql`.

mod barrier;
mod batch;
mod cursor;
mod feed;
mod fields;
#[cfg(feature = "mysql")]
mod mysql;
mod options;
#[cfg(feature = "postgres")]
mod postgres;
mod reader;
mod selection;
mod server;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::support::OwnedTask;
use milena_connect_api::{
    Config, Connector, Error, Json, Key, Planner, Problem, Properties, Result, Source, SourceBatch, SourceConnector, SourceOffsets,
    TaskContext,
};
use tokio::sync::mpsc;

use self::cursor::Cursor;
use self::options::{Mode, Settings};

pub(super) struct JdbcSource;

struct Task {
    settings: Arc<Settings>,
    exactly_once: bool,
    /// `None` before the first poll and after a failure.
    reader: Option<(mpsc::Receiver<SourceBatch>, OwnedTask<Result<()>>)>,
    /// The offsets of the batches returned so far, where the next reader starts.
    offsets: SourceOffsets,
    last_batch_incomplete: bool,
    stall: reader::Stall,
}

#[async_trait]
impl Connector for JdbcSource {
    fn options(&self) -> &[Key] {
        options::OPTIONS
    }

    /// A registry would refuse the schema after a column has become required, or a required one was added.
    fn implied_options(&self, _: &Config) -> Vec<(&'static str, &'static str)> {
        vec![("milena.keep.fields.optional", "true")]
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        options::problems(config)
    }

    async fn probe(&self, config: &Config) -> Vec<Problem> {
        let connected = async { server::connect(&Settings::new(config)?.url).await };
        Vec::from_iter(connected.await.err().map(|error| Problem::new("connection.url", error)))
    }

    async fn plan(&self, config: &Config, planner: &Planner) -> Result<()> {
        let settings = Settings::new(config)?;
        if settings.query.is_some() {
            planner.set_tasks(vec![Properties::new()]);
            return Ok(());
        }
        selection::watch(&settings, planner).await
    }
}

#[async_trait]
impl SourceConnector for JdbcSource {
    async fn start(&self, task: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>> {
        let settings = Arc::new(Settings::new(&task.config)?);
        if settings.query.is_none() {
            selection::assigned(&task.config)?;
        }
        let stall = reader::Stall::default();
        Ok(Box::new(Task { settings, exactly_once: task.exactly_once, reader: None, offsets, last_batch_incomplete: false, stall }))
    }

    fn supports_exactly_once(&self, config: &Config) -> bool {
        Mode::of(config) != Mode::Bulk
    }

    fn check_offset(&self, _: &Config, _: &Json, offset: &Json) -> Result<()> {
        Cursor::of_offset(offset).map(drop)
    }
}

#[async_trait]
impl Source for Task {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        if self.reader.is_none() && self.last_batch_incomplete && self.exactly_once {
            return Err(Error::failed(
                "a query was interrupted among rows with one offset; the task must restart to abort their transaction",
            ));
        }
        let (batches, reader) = self.reader.get_or_insert_with(|| {
            let (sender, batches) = mpsc::channel(1);
            (batches, OwnedTask::spawn(reader::run(self.settings.clone(), self.offsets.clone(), sender, self.stall.clone())))
        });
        match tokio::time::timeout(timeout, batches.recv()).await {
            Err(_) => Ok(SourceBatch::default()),
            Ok(Some(batch)) => {
                self.offsets.merge(batch.offsets.clone());
                self.last_batch_incomplete = batch.incomplete;
                Ok(batch)
            }
            Ok(None) => {
                let ended = (&mut reader.0).await;
                self.reader = None;
                ended.map_err(Error::failed)?.map(|()| SourceBatch::default())
            }
        }
    }

    fn stall(&mut self) -> Option<String> {
        self.stall.borrow().clone()
    }
}

#[cfg(test)]
mod tests;

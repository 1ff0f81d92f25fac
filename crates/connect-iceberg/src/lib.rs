//! `IcebergSinkConnector`: appends or upserts records into Apache Iceberg tables, exactly once, and maintains those tables.
//!
//! Not here: format versions 1 and 3, branches, and stores other than S3 and directories.
//!
//! Invariants
//! - I1: a snapshot has the rows of exactly the records before the offsets that are stored with it.
//! - I2: a commit succeeds only if the stored offsets are still those at which its files began, and the snapshot that it read them from
//!   is still the current one. A task that has lost its partitions therefore adds nothing twice.
//! - I3: the group's offset passes a record only after every table has committed it. Its metadata notes what those tables held, so a
//!   table that has lost commits is noticed.
//! - I4: a commit never deletes a file. Maintenance deletes one only if no snapshot has it, and no commit can still add it.
//! - I5: maintenance changes no row of the table, and gives up its work if another writer has changed the files that it read.
//! - I6: a commit removes replaced rows by their positions in the files of its parent snapshot, which every reader can apply.
//! - I7: between the truncation of an atomic repair and its end marker, I1 to I3 hold for the stage, and the table does not change.
//!
//! Reading order: this file, `options`, `task`, `writer`, `offsets`, `snapshot` and `catalog`; then `record` (values and schemas),
//! `buffer`, `parquet` and `format` (files); then `scan`, `deletes`, `keyless`, `equality`, `migration`, `defaults`, `maintenance`
//! and `inspection`.

#![warn(missing_docs)]

mod buffer;
mod catalog;
mod defaults;
mod deletes;
mod equality;
mod foreign;
mod format;
mod inspection;
mod keyless;
mod maintenance;
mod metrics;
mod migration;
mod naming;
mod offsets;
mod options;
mod parquet;
mod record;
mod routing;
mod scan;
mod snapshot;
mod storage;
mod task;
#[cfg(test)]
mod tests;
mod writer;

use async_trait::async_trait;
use milena_connect_api::support::SinkAbilities;
use milena_connect_api::{Config, Connector, Error, Key, Problem, Result, Sink, SinkConnector, TaskContext};

#[doc(hidden)]
pub use self::inspection::{Inspection, Tables};
use self::options::Settings;
use self::task::Task;

#[derive(Default)]
struct IcebergSink {
    metrics: metrics::Registry,
}

/// The sink, in place of Apache's `IcebergSinkConnector`.
pub fn connector() -> impl SinkConnector {
    IcebergSink::default()
}

fn settings(config: &Config) -> Result<Settings> {
    Settings::new(config).map_err(|problems| Error::config(Vec::from_iter(problems.into_iter().map(|problem| problem.message)).join("; ")))
}

#[async_trait]
impl Connector for IcebergSink {
    fn options(&self) -> &[Key] {
        options::OPTIONS
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        Settings::new(config).err().unwrap_or_default()
    }
}

#[async_trait]
impl SinkConnector for IcebergSink {
    async fn start(&self, context: TaskContext) -> Result<Box<dyn Sink>> {
        // A Java worker may have stored the configuration, and placeholders may resolve differently by now.
        let settings = settings(&context.config)?;
        let metrics = self.metrics.of(&context.connector, context.task);
        Ok(Box::new(Task::start(settings, context.task, metrics).await?))
    }

    fn abilities(&self, config: &Config) -> SinkAbilities {
        let upserts = Settings::new(config).is_ok_and(|settings| settings.rules.upserts);
        SinkAbilities { reads_keys: upserts, keeps_earlier_values: upserts, follows_repairs: true }
    }

    fn converter_defaults(&self) -> &'static [(&'static str, &'static str)] {
        options::CONVERTER_DEFAULTS
    }
}

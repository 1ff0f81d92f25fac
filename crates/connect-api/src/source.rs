//! The interface of connectors that copy data into topics.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use milena_client::RecordMetadata;
use serde_json::Value as Json;

use crate::support::{Outcome, Progress};
use crate::{Config, Connector, Record, Result, TaskContext};

/// Starts the tasks of a source connector.
#[async_trait]
pub trait SourceConnector: Connector {
    /// Starts a task. `offsets` holds the stored offsets of the whole connector; the task resumes after those of its partitions.
    async fn start(&self, task: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>>;

    /// Whether tasks have disjoint source partitions and resume exactly after their offsets. `exactly.once.support=required` needs it.
    fn supports_exactly_once(&self, _config: &Config) -> bool {
        false
    }

    /// Whether tasks set [`SourceBatch::commit`]. `transaction.boundary=connector` needs it.
    fn defines_transactions(&self, _config: &Config) -> bool {
        false
    }

    /// Whether a record that fails stops only its partition. The worker then calls [`Source::delivered`] and [`Source::progress`].
    #[doc(hidden)]
    fn isolates_partitions(&self) -> bool {
        false
    }

    /// Checks an offset that an operator sets through the REST API.
    fn check_offset(&self, _config: &Config, _partition: &Json, _offset: &Json) -> Result<()> {
        Ok(())
    }
}

/// A running source task. It has its own thread and tokio runtime, which it shares with its producer: short blocking calls are
/// fine, but long ones belong in `spawn_blocking`.
///
/// After an error the task is dropped, and a new one starts from the stored offsets.
#[async_trait]
pub trait Source: Send {
    /// Returns the next records, or an empty batch after about `timeout`.
    ///
    /// The call is cancelled only when the task stops, so it need not be cancel-safe. After a retriable error it is called again
    /// within `errors.retry.timeout`.
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch>;

    /// Reports where the records of one batch were stored. It is called for each batch that had records, in order; with exactly-once
    /// delivery, after the transaction has committed. An element is `None` if the record was filtered out or skipped.
    ///
    /// The worker keeps this metadata only for tasks that [ask for it](Self::wants_metadata).
    async fn acknowledged(&mut self, _records: &[Option<RecordMetadata>]) -> Result<()> {
        Ok(())
    }

    /// Whether [`acknowledged`](Self::acknowledged) is to be called. Without it, a transaction of any size takes constant memory.
    fn wants_metadata(&self) -> bool {
        false
    }

    /// Replaces [`acknowledged`](Self::acknowledged) if the connector isolates partitions, and returns the offsets after the records
    /// that were stored. After a failure, all earlier batches are reported before the next poll, which must resume at that record.
    #[doc(hidden)]
    async fn delivered(&mut self, _outcomes: &[Outcome]) -> Result<SourceOffsets> {
        Ok(SourceOffsets::default())
    }

    /// What the status and the metrics show of the task's partitions.
    #[doc(hidden)]
    fn progress(&mut self) -> Progress {
        Progress::default()
    }

    /// Why the task has been unable to read for some time, although its polls succeed. The status shows it.
    #[doc(hidden)]
    fn stall(&mut self) -> Option<String> {
        None
    }

    /// Reports that `offsets`, and all records before them, are durable. No later task will start from an earlier offset, so the
    /// external system may now discard that data: confirm a replication slot or acknowledge a queue here.
    async fn committed(&mut self, _offsets: &SourceOffsets) -> Result<()> {
        Ok(())
    }

    /// Called once, after the task has started.
    #[doc(hidden)]
    fn metrics(&self) -> Option<std::sync::Arc<dyn crate::support::SourceMetrics>> {
        None
    }

    /// Releases resources after the last commit of a graceful stop.
    async fn stop(&mut self) {}
}

/// The result of one [`Source::poll`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SourceBatch {
    pub records: Vec<Record>,
    /// Where to resume once these and all earlier records are stored. A batch may advance an offset without records, or have
    /// records without an offset.
    pub offsets: SourceOffsets,
    /// Commits after this batch. With `transaction.boundary=connector`, this is the only way in which a transaction ends. Without
    /// transactions, it stores the offsets without waiting for `offset.flush.interval.ms`.
    pub commit: bool,
    /// Says that a restarted task would repeat these records. Their transaction then stays open until a batch that is not empty
    /// leaves this unset, and is aborted if the task stops first. Without transactions, it has no effect.
    pub incomplete: bool,
}

/// Offsets by source partition. Both are JSON objects with primitive values, such as `{"table": "orders"}` and `{"id": 17}`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceOffsets(BTreeMap<String, (Json, Json)>);

impl SourceOffsets {
    pub fn get(&self, partition: &Json) -> Option<&Json> {
        self.0.get(&canonical(partition)).map(|(_, offset)| offset).filter(|offset| !offset.is_null())
    }

    /// In a batch, the offset `Json::Null` deletes the stored one.
    pub fn set(&mut self, partition: Json, offset: Json) {
        self.0.insert(canonical(&partition), (partition, offset));
    }

    /// Partitions and their offsets.
    pub fn iter(&self) -> impl Iterator<Item = (&Json, &Json)> {
        self.0.values().map(|(partition, offset)| (partition, offset))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds `later`, whose offsets win.
    #[doc(hidden)]
    pub fn merge(&mut self, later: Self) {
        self.0.extend(later.0);
    }
}

/// JSON text that does not depend on the order of object keys.
pub fn canonical(json: &Json) -> String {
    let mut sorted = json.clone();
    sorted.sort_all_objects();
    sorted.to_string()
}

//! Finds out whether compaction has removed tombstones that a store has not seen, and which rows they would have deleted.
//!
//! A store that follows a changelog is simply rebuilt. The store of an input table cannot be, because the state downstream was computed
//! from it. Its rows are compared with the topic instead: compaction keeps a record of every key that was not deleted. The
//! keys of `to_table` need not be those of its input, so it gets only a warning.

use std::collections::HashSet;
use std::time::Duration;

use fjall::Slice;
use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{CommittedOffset, Consumer, ConsumerRecord, ErrorCode, IsolationLevel, OffsetReset, SeekTo, TopicPartition};
use twox_hash::XxHash3_128;

use super::changelogs::offsets;
use super::queue::incoming;
use super::topics::option;
use super::worker::tolerate;
use super::{usage, wall_clock};
use crate::config::ConsumerRole;
use crate::store::{Access, Backend, Cursor, Read};
use crate::task::{Environment, Incoming, Task, caught};
use crate::topology::TableInput;
use crate::{Error, Result};

/// Kafka's default, for an application that may not read the options of a topic.
const DEFAULT_DELETE_RETENTION_MS: i64 = 86_400_000;
/// The field in the metadata of an offset that keeps the result of [`has_inherited_rows`].
pub(super) const INHERITED: &str = "inherited";
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Whether compaction may have removed a tombstone that was written to `topic` after the time `since`.
pub(super) async fn may_be_gone(admin: &Admin, topic: &str, since: i64) -> Result<bool> {
    Ok((wall_clock() - since).abs() >= safe_lag(admin, topic).await? && is_compacted(admin, topic).await?)
}

/// How many milliseconds a reader of the compacted `topic` can be behind without missing a tombstone.
///
/// A tombstone stays for at least `delete.retention.ms`. Half of that is left for differences between clocks, and for catching up.
pub(super) async fn safe_lag(admin: &Admin, topic: &str) -> Result<i64> {
    match option(admin, topic, "delete.retention.ms").await {
        Err(error) if !is_denied(&error) => Err(error),
        read => Ok(read.ok().flatten().unwrap_or(DEFAULT_DELETE_RETENTION_MS) / 2),
    }
}

/// True also if the application may not read the topic's options.
pub(super) async fn is_compacted(admin: &Admin, topic: &str) -> Result<bool> {
    match option::<String>(admin, topic, "cleanup.policy").await {
        Err(error) if !is_denied(&error) => Err(error),
        read => Ok(read.ok().flatten().is_none_or(|policy| policy.contains("compact"))),
    }
}

/// Deletes the rows of `table` with these `keys`, whose tombstones are gone.
pub(super) fn apply(task: &Task, table: &TableInput, keys: Vec<Slice>) -> Result<()> {
    if !keys.is_empty() {
        let topic = &task.environment.topics[table.topic];
        let risk = "their times are lost, so the records in the backlog that preceded these deletes join no row either";
        tracing::warn!(task = %task.id, topic, rows = keys.len(), risk, "compacted_tombstones_applied");
    }
    keys.into_iter().try_for_each(|key| task.delete_row(table, key))
}

/// Whether the store of an input table may have rows that its topic has never had, as after the topic was replaced. `committed` is the
/// offset at which its task starts.
pub(super) fn has_inherited_rows(backend: &Backend, committed: Option<&CommittedOffset>) -> Result<bool> {
    if committed.is_some_and(|at| usage::field(&at.metadata, INHERITED).is_some()) {
        return Ok(true);
    }
    let has_read = committed.is_some_and(|at| at.offset > 0 && usage::stream_time(&at.metadata).is_some_and(|time| time >= 0));
    Ok(!has_read && !backend.scan(&[], None, 1)?.is_empty())
}

fn is_denied(error: &Error) -> bool {
    error.client().and_then(milena_client::Error::code) == Some(ErrorCode::TopicAuthorizationFailed)
}

/// One partition of an input from which a table is built.
pub(super) struct Input<'a> {
    pub(super) environment: &'a Environment,
    pub(super) partition: TopicPartition,
    /// The first offset that the table does not reflect.
    pub(super) committed: i64,
}

/// The restored store of one partition of an input table.
pub(super) struct Table<'a> {
    pub(super) source: Input<'a>,
    pub(super) input: &'a TableInput,
    pub(super) backend: &'a Backend,
    pub(super) has_inherited_rows: bool,
}

impl Input<'_> {
    /// Whether compaction may have removed an unread tombstone that was written after the time `since`. It may read the rest of the
    /// partition, and calls `between_polls` meanwhile.
    pub(super) async fn may_lack_tombstones(
        &self,
        admin: &Admin,
        since: i64,
        between_polls: &mut impl AsyncFnMut() -> Result<()>,
    ) -> Result<bool> {
        let topic = self.partition.topic();
        if self.environment.config.abandoned_topics.iter().any(|abandoned| abandoned == topic) {
            return Ok(false);
        }
        let is_behind = self.committed < offsets(admin, std::slice::from_ref(&self.partition), OffsetSpec::Latest).await?[&self.partition];
        if !is_behind || !may_be_gone(admin, topic, since).await? {
            return Ok(false);
        }
        let mut next = self.committed;
        let mut has_gap = false;
        let note_gap = |record: &ConsumerRecord| {
            has_gap |= std::mem::replace(&mut next, record.offset() + 1) != record.offset();
            Ok(())
        };
        let end = self.read(self.committed, note_gap, between_polls).await?;
        Ok(has_gap || next < end)
    }

    pub(super) fn report_unverified(&self) {
        let advice = "the table may keep rows whose tombstones were compacted before it read them; write those again or reset the \
                      application, and raise delete.retention.ms";
        let application = &self.environment.config.application_id;
        tracing::warn!(application, partition = %self.partition, advice, "table_input_not_verified");
    }

    /// Visits the committed records from the offset `from`, and returns the end that it has reached.
    async fn read(
        &self,
        from: i64,
        mut visit: impl FnMut(&ConsumerRecord) -> Result<()>,
        between_polls: &mut impl AsyncFnMut() -> Result<()>,
    ) -> Result<i64> {
        let config = self.environment.config.consumer_config("tombstones", ConsumerRole::Restore)?;
        let mut consumer = Consumer::new(config.isolation_level(IsolationLevel::ReadCommitted).auto_offset_reset(OffsetReset::Earliest))?;
        let partitions = std::slice::from_ref(&self.partition);
        consumer.assign(partitions.to_vec())?;
        consumer.seek(&self.partition, SeekTo::Offset(from))?;
        let mut end = consumer.end_offsets(partitions).await?[&self.partition];
        let mut has_extended = false;
        loop {
            tolerate(consumer.poll(POLL_TIMEOUT).await)?.iter().try_for_each(&mut visit)?;
            between_polls().await?;
            let Some(position) = consumer.positions().get(&self.partition).map(|at| at.offset).filter(|offset| *offset >= end) else {
                continue;
            };
            if std::mem::replace(&mut has_extended, true) {
                return Ok(position);
            }
            // Compaction may have replaced a record by one that was written during the read.
            end = consumer.end_offsets(partitions).await?[&self.partition];
        }
    }
}

impl Table<'_> {
    /// The keys of the rows whose tombstones are gone. It may read the whole partition, and calls `between_polls` meanwhile.
    pub(super) async fn deleted_keys(&self, admin: &Admin, mut between_polls: impl AsyncFnMut() -> Result<()>) -> Result<Vec<Slice>> {
        // An unread tombstone was written after the latest record in the store.
        if !self.source.may_lack_tombstones(admin, self.backend.checkpoint().max_timestamp, &mut between_polls).await? {
            return Ok(Vec::new());
        }
        self.compare(admin, between_polls).await
    }

    /// The keys of the rows that the partition no longer has. It reads the whole partition, and calls `between_polls` meanwhile.
    pub(super) async fn compare(&self, admin: &Admin, mut between_polls: impl AsyncFnMut() -> Result<()>) -> Result<Vec<Slice>> {
        let partition = &self.source.partition;
        if self.has_inherited_rows || offsets(admin, std::slice::from_ref(partition), OffsetSpec::Earliest).await?[partition] > 0 {
            // The topic also lacks the keys that it has never had, or whose records have expired, so a comparison would prove nothing.
            self.source.report_unverified();
            return Ok(Vec::new());
        }
        let mut keys = HashSet::new();
        let note_key = |record: &ConsumerRecord| {
            keys.extend(self.key_of(record)?.map(|key| XxHash3_128::oneshot(&key)));
            Ok(())
        };
        self.source.read(0, note_key, &mut between_polls).await?;
        self.keys_not_in(&keys)
    }

    /// The key that the store has for `record`. A key that cannot be decoded has never reached the store.
    fn key_of(&self, record: &ConsumerRecord) -> Result<Option<Slice>> {
        let _runtime = self.source.environment.application_runtime.enter();
        let without_value = Incoming { value: None, ..incoming(record) };
        match caught(|| (self.input.normalize)(self.source.partition.topic(), &without_value)) {
            Ok(change) => Ok(change.key),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// `keys` has the hashes of the keys in the topic.
    fn keys_not_in(&self, keys: &HashSet<u128>) -> Result<Vec<Slice>> {
        let mut cursor = Cursor::new(Slice::empty(), None);
        let mut deleted = Vec::new();
        while let Some((key, _)) = cursor.next(Access::Committed(std::slice::from_ref(self.backend)))? {
            if !keys.contains(&XxHash3_128::oneshot(&key)) {
                deleted.push(key);
            }
        }
        Ok(deleted)
    }
}

//! The sink's task: it passes records to the writers of their tables, and decides when they commit (I3).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::support::{Assignment, RepairMark, SourceMetrics};
use milena_connect_api::{Error, ErrorKind, Feedback, FlushReason, Result, Sink, SinkOffsets, SinkRecord, TopicPartition};
use milena_support::CollectByInsert;
use tokio::time::Instant;

use crate::catalog::{self, TableName};
use crate::maintenance::{Handle, Maintainer};
use crate::metrics::Metrics;
use crate::offsets::Source;
use crate::options::{MAX_TABLES, MAX_TOPIC_TABLES, Settings};
use crate::routing::{Routing, Selector};
use crate::writer::{Context, TableWriter};

/// A restarted task that has no uncommitted records after this time has none left from the failed run.
const SETTLING_TIME: Duration = Duration::from_secs(60);

pub(crate) struct Task {
    context: Arc<Context>,
    writers: BTreeMap<TableName, TableWriter>,
    /// Each with the offset at which it was resumed.
    sources: BTreeMap<TopicPartition, (Source, Option<i64>)>,
    /// The partitions that the next `open` is for.
    announced: Vec<Assignment>,
    maintainer: Option<Maintainer>,
    metrics: Arc<Metrics>,
    commit_at: Instant,
    settle_at: Option<Instant>,
}

impl Task {
    pub(crate) async fn start(settings: Settings, index: u32, metrics: Arc<Metrics>) -> Result<Self> {
        let settings = Arc::new(settings);
        // Two tasks that maintain one table only waste their work. The first task may never see a dynamic table.
        let maintains = index == 0 || matches!(settings.routing, Routing::Dynamic(_));
        let interval = settings.maintenance_interval.filter(|_| maintains);
        let mut task = Self {
            maintainer: interval.map(|interval| Maintainer::start(settings.clone(), interval)).transpose()?,
            context: Arc::new(Context { catalog: catalog::open(&settings.catalog)?, settings: settings.clone() }),
            writers: BTreeMap::new(),
            sources: BTreeMap::new(),
            announced: Vec::new(),
            metrics,
            commit_at: Instant::now(),
            settle_at: Some(Instant::now() + SETTLING_TIME),
        };
        task.schedule_commit();
        for name in settings.routing.tables() {
            if !task.writer(&name).await.map_err(in_table(&name))?.exists() && !settings.creates_tables {
                return Err(in_table(&name)(Error::failed("it does not exist; create it, or set iceberg.tables.auto-create-enabled=true")));
            }
        }
        Ok(task)
    }

    /// Tasks that commit at the same moment conflict, so each takes up to a tenth less than the interval.
    fn schedule_commit(&mut self) {
        self.commit_at = Instant::now() + self.context.settings.commit_interval.mul_f64(1.0 - fastrand::f64() / 10.0);
    }

    async fn writer(&mut self, name: &TableName) -> Result<&mut TableWriter> {
        if !self.writers.contains_key(name) {
            let limit =
                if matches!(self.context.settings.routing, Routing::Dynamic(Selector::Topic)) { MAX_TOPIC_TABLES } else { MAX_TABLES };
            if self.writers.len() >= limit {
                self.writers.retain(|_, writer| writer.exists());
                self.metrics.retain(|name| self.writers.contains_key(name));
            }
            if self.writers.len() >= limit {
                return Err(Error::data(format_args!("a task writes at most {limit} tables")));
            }
            let handle = Handle::new(name.clone(), self.metrics.of(name));
            let mut writer = TableWriter::open(self.context.clone(), handle).await?;
            self.sources.values_mut().try_for_each(|(source, _)| writer.assign(source).map(drop))?;
            self.writers.insert(name.clone(), writer);
        }
        Ok(self.writers.get_mut(name).expect("it was inserted above"))
    }

    /// Returns the offset to resume at, unless that is the group's.
    fn assign(&mut self, assignment: Assignment) -> Result<Option<i64>> {
        let committed = assignment.committed;
        let mut source = Source::new(assignment, &self.context.settings);
        let mut stored = Vec::new();
        let mut replayed = Vec::new();
        for (name, writer) in &mut self.writers {
            let (offset, has_lost_records) = writer.assign(&mut source).map_err(in_table(name))?;
            stored.push(offset);
            replayed.extend(has_lost_records.then_some(offset.unwrap_or(0)));
        }
        // A dynamic table that is not open yet may be further behind than all others.
        let is_dynamic = matches!(self.context.settings.routing, Routing::Dynamic(_));
        let in_all_tables = stored.into_iter().min().flatten().filter(|offset| !is_dynamic && Some(*offset) > committed);
        // The last record is read again, to see that it is still the same.
        let in_all_tables = in_all_tables.map(|offset| offset - i64::from(source.landmarks.contains_key(&(offset - 1))));
        let resume_at = replayed.into_iter().min().or(in_all_tables);
        self.sources.insert(source.partition().clone(), (source, resume_at.or(committed)));
        Ok(resume_at)
    }

    /// Fails unless the offsets of the tables apply to `record`. It starts a topic over that was created again.
    fn check_position(&mut self, record: &SinkRecord) -> Result<()> {
        let partition = &record.origin;
        let (source, resumed_at) = self.sources.get(partition).ok_or_else(|| Error::failed(format_args!("{partition} is not assigned")))?;
        if record.topic_id.zip(source.assignment.topic_id).is_some_and(|(now, then)| now != then) {
            if self.writers.values().any(|writer| writer.has_pending(partition)) {
                return Err(Error::failed(format_args!(
                    "the topic of {partition} was created again before its last records were committed"
                )));
            }
            let assignment = Assignment { topic_id: record.topic_id, committed: None, note: None, ..source.assignment.clone() };
            return self.assign(assignment).map(drop);
        }
        match resumed_at.filter(|offset| record.offset < *offset) {
            Some(offset) => Err(lost_records(source, &format!("ends before offset {offset}, up to which it was written to the tables"))),
            None => Ok(()),
        }
    }

    /// Fails if a table has another record for the offset of `record`.
    fn check_landmark(&self, record: &SinkRecord) -> Result<()> {
        let (source, _) = &self.sources[&record.origin];
        match source.landmarks.get(&record.offset) {
            Some(timestamp) if record.record.timestamp != Some(*timestamp) => {
                Err(lost_records(source, &format!("has another record at offset {} than was written to the tables", record.offset)))
            }
            _ => Ok(()),
        }
    }

    /// A repeated call skips the records that the first has taken, by their offsets.
    async fn accept_all(&mut self, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        for (index, record) in records.iter().enumerate() {
            self.check_position(record)?;
            match self.accept(&records[index..]).await {
                Err(error) if error.kind() == ErrorKind::Data => feedback.reject(record, error),
                accepted => accepted?,
            }
            // Afterwards, because the record may have opened its table.
            self.check_landmark(record)?;
            // A later record would move the table's offset past the rejected one.
            if !feedback.rejected.is_empty() && !self.context.settings.tolerates_errors {
                break;
            }
        }
        if self.relieve().await? {
            self.commit_at = Instant::now();
        }
        Ok(())
    }

    /// Takes the first of `records`.
    async fn accept(&mut self, records: &[SinkRecord]) -> Result<()> {
        let settings = self.context.settings.clone();
        let record = &records[0].record;
        if let Some(mark) = RepairMark::ending(record) {
            for name in settings.routing.route_end_marker(record)?.iter() {
                let writer = self.writer(name).await.map_err(in_table(name))?;
                Box::pin(writer.end_stage(&records[0], mark)).await.map_err(in_table(name))?;
            }
            return Ok(());
        }
        let Some(request) = settings.rules.request(record)? else { return Ok(()) };
        for name in settings.routing.route(record)?.iter() {
            let writer = self.writer(name).await.map_err(in_table(name))?;
            writer.accept(records, request).await.map_err(in_table(name))?;
        }
        Ok(())
    }

    /// Keeps the buffers within their limit, the largest first. Returns whether only a commit can do that.
    async fn relieve(&mut self) -> Result<bool> {
        let mut writers = Vec::from_iter(self.writers.values_mut());
        writers.sort_by_key(|writer| std::cmp::Reverse(writer.memory()));
        let limit = self.context.settings.buffer_bytes;
        let mut total: usize = writers.iter().map(|writer| writer.memory()).sum();
        let mut needs_commit = false;
        for writer in writers {
            let others = total - writer.memory();
            // Going well below the limit avoids a small file after each batch.
            let share = if total > limit { (limit / 4 * 3).saturating_sub(others) } else { limit };
            needs_commit |= writer.relieve(share).await.map_err(in_table(writer.name()))?;
            total = others + writer.memory();
        }
        Ok(needs_commit)
    }

    /// Commits each table that has records, and checks the others.
    async fn commit(&mut self) -> Result<()> {
        let has_records = self.writers.values().any(TableWriter::has_any_pending);
        for (name, writer) in &mut self.writers {
            let done = if writer.has_any_pending() { writer.commit().await } else { writer.refresh().await };
            done.map_err(in_table(name)).inspect_err(|_| self.metrics.set_failing(true))?;
        }
        if has_records {
            self.metrics.set_failing(false);
        }
        self.schedule_commit();
        Ok(())
    }

    /// Clears what the metrics have from an earlier run whose records another task has taken.
    fn settle(&self) {
        self.metrics.forget_delays(|name| self.writers.get(name).is_some_and(TableWriter::has_any_pending));
        if !self.writers.values().any(TableWriter::has_any_pending) {
            self.metrics.set_failing(false);
        }
    }

    fn has_pending(&self, partition: &TopicPartition) -> bool {
        self.writers.values().any(|writer| writer.has_pending(partition))
    }
}

#[async_trait]
impl Sink for Task {
    fn announce(&mut self, assignments: Vec<Assignment>) {
        self.announced = assignments;
    }

    async fn open(&mut self, _: &[TopicPartition]) -> Result<SinkOffsets> {
        for (name, writer) in &mut self.writers {
            writer.refresh().await.map_err(in_table(name))?;
        }
        let mut offsets = SinkOffsets::new();
        for assignment in std::mem::take(&mut self.announced) {
            let partition = assignment.partition.clone();
            offsets.extend(self.assign(assignment)?.map(|offset| (partition, offset)));
        }
        Ok(offsets)
    }

    async fn put(&mut self, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        self.accept_all(records, feedback).await.inspect_err(|_| self.metrics.set_failing(true))?;
        if self.settle_at.take_if(|at| Instant::now() >= *at).is_some() {
            self.settle();
        }
        if Instant::now() >= self.commit_at {
            // Only a flush commits, because the worker never repeats one after an error.
            if self.writers.values().any(TableWriter::has_any_pending) { feedback.request_commit() } else { self.commit().await? }
        }
        if let Some(maintainer) = &mut self.maintainer {
            for writer in self.writers.values() {
                maintainer.request_if_due(&writer.handle, writer.sequence_number())?;
            }
        }
        Ok(())
    }

    async fn flush(&mut self, consumed: &SinkOffsets, reason: FlushReason) -> Result<SinkOffsets> {
        if reason == FlushReason::Closing || Instant::now() >= self.commit_at {
            self.commit().await?;
        }
        for (source, _) in self.sources.values_mut() {
            self.writers.values().for_each(|writer| writer.note(source));
            source.note.limit(MAX_TABLES);
        }
        Ok(consumed
            .iter()
            .filter(|(partition, _)| !self.has_pending(partition))
            .map(|(partition, at)| (partition.clone(), *at))
            .collect_by_insert())
    }

    fn note(&self, partition: &TopicPartition) -> Option<String> {
        self.sources.get(partition).map(|(source, _)| source.note.to_string()).filter(|note| !note.is_empty())
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        // The files have the rows of all partitions together.
        if let Some(partition) = partitions.iter().find(|partition| self.has_pending(partition)) {
            return Err(Error::retriable(format_args!("the task has lost {partition} with uncommitted records, so it starts again")));
        }
        for partition in partitions {
            self.sources.remove(partition);
            self.writers.values_mut().for_each(|writer| writer.revoke(partition));
        }
        Ok(())
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        Some(self.metrics.clone())
    }
}

fn lost_records(source: &Source, evidence: &str) -> Error {
    Error::failed(format_args!(
        "{} {evidence}, so it has lost records; set the offsets of the consumer group {} to the first records that the tables lack, and \
         give iceberg.offsets.scope a new name",
        source.partition(),
        source.assignment.group
    ))
}

fn in_table(name: &TableName) -> impl Fn(Error) -> Error {
    move |error| error.context(format_args!("table {name}"))
}

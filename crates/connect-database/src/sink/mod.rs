//! `JdbcSinkConnector`: applies records to tables of PostgreSQL or MySQL.
//!
//! Each batch is one database transaction, and its offsets are committed afterwards. A crash in between repeats the batch, which
//! upserts and deletes tolerate.
//!
//! Reading order: this file, `options`, `url`, `operation` (from a record to a change of a table), `naming`, `parameter` (values),
//! `tombstones`, `tables` and `defaults` (DDL), `catalog`, `column`, `exact` (whether a value fits), `respelling`, `binary_json`, `widening`,
//! `sharing`, `batch` (transactions), `bulk`, `remedies`, `postponed`, `ledger`, `definitions` and `positions` (repairs), `outdated`, `sql`,
//! `connection` and `locks`.

mod batch;
#[cfg(feature = "postgres")]
mod binary_json;
mod bulk;
mod catalog;
mod column;
pub(super) mod connection;
mod defaults;
mod definitions;
mod exact;
pub(super) mod ledger;
pub(super) mod locks;
pub(super) mod naming;
mod operation;
pub(super) mod options;
mod outdated;
mod parameter;
pub(super) mod positions;
mod postponed;
mod remedies;
mod respelling;
mod sharing;
pub(super) mod sql;
pub(super) mod tables;
mod tombstones;
pub(super) mod url;
mod widening;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use milena_connect_api::support::{Assignment, Loss, RepairMark, SinkAbilities, SourceMetrics};
use milena_connect_api::{
    Config, Connector, Error, Feedback, FlushReason, Key, Problem, Result, Sink, SinkConnector, SinkOffsets, SinkRecord, TaskContext,
    TopicPartition,
};
use milena_support::CollectByInsert;

use self::batch::{Planned, Refused};
use self::connection::Connection;
use self::ledger::Ledger;
use self::naming::Target;
use self::operation::{Action, Operation, Rules};
use self::options::Settings;
pub(super) use self::options::Vendor;
use self::positions::Positions;
use self::postponed::Postponed;
use self::sharing::Sharing;
use self::tables::Tables;
use self::tombstones::Tombstones;
use self::url::Url;

/// A batch that takes longer is rolled back and retried.
const BATCH_TIMEOUT: Duration = Duration::from_secs(240);
/// The same for a batch that publishes a repair, which writes a whole table.
pub(crate) const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
const UNORDERED_TRUNCATION: Loss = Loss {
    change: "the truncation has no order with the rows of its topic's other partitions, so it could remove later rows or leave earlier ones",
    remedy: "skip the record, empty the table and copy it again with a snapshot",
};
/// The server ends an idle transaction of a task without a lease after two thirds of this.
const DEFAULT_LEASE: Duration = Duration::from_secs(30);

pub(super) struct JdbcSink(pub(super) Vendor);

struct Task {
    rules: Rules,
    url: Url,
    /// After this time, the server ends an idle transaction. It is shorter than the lease, so no write follows those of a successor.
    idle_limit: Duration,
    /// Those of the option `topics`, and those that it has had a partition of.
    topics: BTreeSet<String>,
    tolerates_errors: bool,
    /// The entries of `errors.skip.records`.
    skipped: Vec<String>,
    /// The topics of which it has had a partition other than the first.
    partitioned: BTreeSet<String>,
    /// `None` after a failure.
    connection: Option<Connection>,
    /// They are looked up again after a failure.
    tables: Tables,
    /// It is read at the first record that needs it.
    ledger: Option<Ledger>,
    positions: Positions,
    tombstones: Tombstones,
    sharing: Sharing,
    postponed: Postponed,
    /// The first offsets of a batch that was not written at all. The worker replaces the task after such a batch.
    unwritten: SinkOffsets,
    /// Whether the connection is ready to define `TIMESTAMP` columns.
    has_plain_timestamps: bool,
}

#[async_trait]
impl Connector for JdbcSink {
    fn options(&self) -> &[Key] {
        self.0.options()
    }

    fn implied_options(&self, config: &Config) -> Vec<(&'static str, &'static str)> {
        self.0.choose(crate::faithful::sink_defaults(config), Vec::new())
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        let url = Url::parse(self.0, config).err().map(|error| Problem::new("connection.url", error));
        url.into_iter().chain(self.0.problems(config)).collect()
    }
}

#[async_trait]
impl SinkConnector for JdbcSink {
    async fn start(&self, task: TaskContext) -> Result<Box<dyn Sink>> {
        // A Java worker may have stored the configuration.
        if let Some(problem) = self.0.problems(&task.config).first() {
            return Err(Error::config(&problem.message));
        }
        let mut url = Url::parse(self.0, &task.config)?;
        let idle_limit = task.lease.unwrap_or(DEFAULT_LEASE) / 3 * 2;
        if url.dialect == sql::Dialect::Postgres {
            // The URL's own variables follow, and take precedence.
            url.session.insert(0, ("idle_in_transaction_session_timeout".to_owned(), idle_limit.as_millis().to_string()));
        }
        let settings = Settings::new(self.0, &task.config)?;
        Ok(Box::new(Task {
            connection: Some(Connection::open(&url).await?),
            rules: Rules::new(&url, settings),
            url,
            idle_limit,
            topics: task.config.list("topics").into_iter().map(str::to_owned).collect_by_insert(),
            tolerates_errors: task.config.is("errors.tolerance", "all"),
            skipped: task.config.list("errors.skip.records").into_iter().map(str::to_owned).collect(),
            partitioned: BTreeSet::new(),
            tables: Tables::default(),
            ledger: None,
            positions: Positions::default(),
            tombstones: Tombstones::default(),
            sharing: Sharing::default(),
            postponed: Postponed::default(),
            unwritten: SinkOffsets::new(),
            has_plain_timestamps: false,
        }))
    }

    fn abilities(&self, config: &Config) -> SinkAbilities {
        let reads_keys = config.is(self.0.key_options().0, "record_key");
        SinkAbilities { reads_keys, keeps_earlier_values: true, follows_repairs: config.flag(crate::faithful::KEY.name) }
    }

    /// Debezium's sink knows the types of times that are finer than milliseconds.
    fn converter_defaults(&self) -> &'static [(&'static str, &'static str)] {
        self.0.choose(&[("milena.time.precision", "micros")][..], &[])
    }
}

#[async_trait]
impl Sink for Task {
    fn announce(&mut self, assignments: Vec<Assignment>) {
        assignments.iter().for_each(|assignment| self.positions.assign(assignment));
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<SinkOffsets> {
        self.ledger = None;
        self.topics.extend(partitions.iter().map(|partition| partition.topic().to_owned()));
        self.partitioned.extend(partitions.iter().filter(|it| it.partition() > 0).map(|it| it.topic().to_owned()));
        if self.rules.settings.is_faithful {
            let mut connection = self.take_connection().await?;
            within(BATCH_TIMEOUT, self.review_tables(&mut connection, partitions)).await?;
            self.return_connection(connection).await?;
        }
        Ok(SinkOffsets::new())
    }

    async fn put(&mut self, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        if records.is_empty() && !self.postponed.is_due() {
            return Ok(());
        }
        let mut connection = self.take_connection().await?;
        let publishes = records.iter().any(|record| RepairMark::ending(&record.record).is_some());
        let limit = if publishes { PUBLICATION_TIMEOUT } else { BATCH_TIMEOUT };
        within(limit, Box::pin(self.write(&mut connection, records, feedback))).await?;
        self.return_connection(connection).await?;
        feedback.request_commit();
        Ok(())
    }

    async fn flush(&mut self, consumed: &SinkOffsets, _: FlushReason) -> Result<SinkOffsets> {
        let written =
            |(partition, next): (&TopicPartition, &i64)| (partition.clone(), *self.unwritten.get(partition).unwrap_or(next).min(next));
        let mut offsets = consumed.iter().map(written).collect_by_insert();
        self.postponed.hold_back(&mut offsets);
        let due = self.positions.due(&offsets);
        if !due.is_empty() {
            let mut connection = self.take_connection().await?;
            within(BATCH_TIMEOUT, self.positions.store(&mut connection, due, &self.tables.outdated)).await?;
            self.return_connection(connection).await?;
        }
        Ok(offsets)
    }

    fn note(&self, partition: &TopicPartition) -> Option<String> {
        self.positions.note(partition).filter(|_| self.rules.settings.is_faithful)
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.postponed.forget(partitions);
        partitions.iter().for_each(|partition| self.positions.forget(partition));
        Ok(())
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        Some(self.tables.outdated.clone())
    }
}

impl Task {
    /// After a failure the caller drops it, which rolls its transaction back.
    async fn take_connection(&mut self) -> Result<Connection> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                self.ledger = None;
                self.tables.clear();
                self.has_plain_timestamps = false;
                Connection::open(&self.url).await?
            }
        };
        within(BATCH_TIMEOUT, connection.limit_idleness(Some(self.idle_limit))).await?;
        Ok(connection)
    }

    async fn return_connection(&mut self, mut connection: Connection) -> Result<()> {
        within(BATCH_TIMEOUT, connection.limit_idleness(None)).await?;
        self.connection = Some(connection);
        Ok(())
    }

    async fn write(&mut self, connection: &mut Connection, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        // The end of a repair can add columns, and its marker does not name the source.
        let may_define = |it: &SinkRecord| operation::is_from_mysql(&it.record) || RepairMark::ending(&it.record).is_some();
        if !self.has_plain_timestamps && records.iter().any(may_define) {
            connection.define_plain_timestamps().await?;
            self.has_plain_timestamps = true;
        }
        self.write_in_runs(connection, records, feedback).await?;
        // After a rejection, the worker replaces the task, which reads the postponed events again.
        if self.postponed.is_due() && feedback.rejected.is_empty() {
            self.postponed.retry(connection, feedback).await?;
        }
        Ok(())
    }

    async fn write_records(&mut self, connection: &mut Connection, records: &[SinkRecord], feedback: &mut Feedback) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        let mut waiting = Refused::new();
        let orphans = self.tombstones.locate(&self.rules, records);
        let (mut planned, mut refused) = self.plan(connection, records, &orphans).await?;
        if self.stops_at(&refused).is_some() || batch::commit(connection, &planned).await?.is_err() {
            // The cause may be a column whose type has changed.
            self.tables.clear();
            connection.forget_statements();
            (planned, refused) = self.plan(connection, records, &orphans).await?;
            batch::apply_accepted(connection, &planned, &mut refused).await?;
            if !self.tolerates_errors {
                waiting = self.postponed.select(records, &planned, &mut refused, &self.skipped);
            }
            match self.stops_at(&refused) {
                None => connection.run("COMMIT").await?,
                Some(first) => {
                    connection.run("ROLLBACK").await?;
                    refused.retain(|index, _| *index <= first);
                    planned.retain(|(index, _)| *index < first);
                    // Under a deferred constraint, the earlier rows may depend on later ones.
                    let is_accepted = |index: &usize| !waiting.contains_key(index) && !refused.contains_key(index);
                    let accepted = Vec::from_iter(planned.iter().filter(|(index, _)| is_accepted(index)).cloned());
                    if batch::commit(connection, &accepted).await?.is_err() {
                        self.unwritten.extend(records.iter().rev().map(|record| (record.origin.clone(), record.offset)));
                        planned.clear();
                    }
                }
            }
        }
        self.postponed.update(records, planned, &waiting);
        for (index, error) in refused {
            // The worker would skip every later record too.
            let is_fatal = self.tolerates_errors && remedies::is_missing_key(&error);
            feedback.reject(&records[index], if is_fatal { Error::failed(error) } else { error });
        }
        Ok(())
    }

    /// Runs all DDL before the batch's transaction, which it would end in MySQL. `orphans` has the tables of tombstones.
    async fn plan(
        &mut self,
        connection: &mut Connection,
        records: &[SinkRecord],
        orphans: &BTreeMap<usize, Option<Target>>,
    ) -> Result<(Vec<Planned>, Refused)> {
        let plan = self.bind_all(connection, records, orphans).await?;
        // The earlier values were given the form of a column's former type. After one integer for a text column, MySQL would read the
        // statement's later texts as numbers too.
        if self.tables.has_changed() { self.bind_all(connection, records, orphans).await } else { Ok(plan) }
    }

    async fn bind_all(
        &mut self,
        connection: &mut Connection,
        records: &[SinkRecord],
        orphans: &BTreeMap<usize, Option<Target>>,
    ) -> Result<(Vec<Planned>, Refused)> {
        self.tables.begin_batch();
        let (mut planned, mut refused) = (Vec::<Planned>::new(), Refused::new());
        for (index, record) in records.iter().enumerate() {
            let bound = self.bind(connection, record, orphans.get(&index)).await;
            let is_repeated =
                |operation: &Operation| operation.action == Action::Delete && planned.last().is_some_and(|(_, last)| last == operation);
            match batch::split(bound).map_err(|error| blame(record, error))? {
                // The tombstone that follows a delete repeats it.
                Ok(operations) if operations.first().is_some_and(is_repeated) => {}
                Ok(operations) => planned.extend(operations.into_iter().map(|operation| (index, operation))),
                // Nothing after it is written, and each later record of its table would wait for the lock again.
                Err(error) if locks::has_given_way(&error) => {
                    refused.insert(index, error);
                    break;
                }
                Err(error) => drop(refused.insert(index, error)),
            }
        }
        batch::excuse_deleted_rows(&mut planned);
        Ok((planned, refused))
    }

    /// `orphan` is the table of a tombstone.
    async fn bind(&mut self, connection: &mut Connection, record: &SinkRecord, orphan: Option<&Option<Target>>) -> Result<Vec<Operation>> {
        let operations = match orphan {
            Some(None) => tombstones::check_unlocated(&record.record).map(|()| Vec::new())?,
            Some(Some(target)) => Vec::from_iter(self.rules.deletion(record, target.clone())?),
            None => self.rules.operations(record)?,
        };
        let mut bound = Vec::new();
        for mut operation in operations {
            if operation.is_defined && self.is_staged(&operation.target) {
                operation.target = tables::stage_of(&operation.target);
            }
            operation.stops_alone = operation.is_defined && !self.tolerates_errors;
            let requested = operation.target.clone();
            let outcome = self.tables.bind(connection, &self.rules.settings, operation).await;
            let Some(operation) = outcome.map_err(|error| self.isolate(error))? else { continue };
            let topic = &record.record.topic;
            if operation.action == Action::Truncate {
                self.check_truncation(record, &operation)?;
            }
            if let Some(other) = self.sharing.observe(topic, requested, &operation)?.filter(|_| self.rules.settings.has_implied_format) {
                return Err(Error::failed(format_args!(
                    "the rows of {other} and {topic} would replace each other in {}; set collection.name.format to ${{source}} to keep them \
                     apart, or to ${{source.table}} to merge them",
                    operation.target
                )));
            }
            if !operation.is_defined {
                self.positions.on_written(&record.origin);
            }
            bound.push(operation);
        }
        Ok(bound)
    }

    fn check_truncation(&self, record: &SinkRecord, truncation: &Operation) -> Result<()> {
        if self.partitioned.contains(record.origin.topic()) {
            UNORDERED_TRUNCATION.check_in(&record.record.topic, "op")?;
        }
        if truncation.implied.is_some() && self.may_be_shared(record, &truncation.target) {
            return Err(Error::data(format_args!(
                "the truncation could remove the rows that other topics have written to {}; set truncate.enabled to true or false",
                truncation.target
            )));
        }
        Ok(())
    }

    /// Whether `table` may also have the rows of another topic than that of `record`.
    fn may_be_shared(&self, record: &SinkRecord, table: &Target) -> bool {
        let own = record.origin.topic();
        let is_routed = *record.record.topic != *own;
        let may_merge = |other: &String| {
            let are_namesakes = other.rsplit('.').next().map(str::to_lowercase) == own.rsplit('.').next().map(str::to_lowercase);
            self.rules.settings.format.may_merge(are_namesakes) || is_routed && are_namesakes
        };
        self.sharing.has_other_writer(table, &record.record.topic) || self.topics.iter().filter(|other| *other != own).any(may_merge)
    }

    /// A sink that tolerates errors would skip the record, so there a lock holds up the whole batch.
    fn isolate(&self, error: Error) -> Error {
        if self.tolerates_errors { error } else { locks::stop_alone(error) }
    }

    /// The index of the record from which nothing may be written, so that no later record overtakes the bad one.
    fn stops_at(&self, refused: &Refused) -> Option<usize> {
        refused.iter().find(|(_, error)| !self.tolerates_errors || remedies::is_missing_key(error)).map(|(index, _)| *index)
    }
}

async fn within(limit: Duration, work: impl Future<Output = Result<()>>) -> Result<()> {
    let late = |_| Error::retriable(format_args!("the database did not finish a batch within {limit:?}"));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

fn blame(record: &SinkRecord, error: Error) -> Error {
    error.context(format_args!("the record at offset {} of {}", record.offset, record.origin))
}

#[cfg(test)]
mod tests;

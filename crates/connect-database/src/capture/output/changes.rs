//! Turns the changes and transaction boundaries of the log into records.

use milena_connect_api::support::{Loss, WHOLE_KEY, wall_clock_ms};
use milena_connect_api::{Data, Header, Record, Result, Schema, Struct, Type, Value};

use super::{Origin, Output, size};
use crate::capture::Position;
use crate::capture::outline::Fit;
use crate::capture::progress::Replay;
use crate::capture::table::{Row, Table, TableName};
use crate::capture::transaction::Counts;

const UNIDENTIFIED: Loss = Loss {
    change: "the log lacks the record key of a deleted row, so a copy by key would keep that row",
    remedy: "set REPLICA IDENTITY FULL for the table and skip this change",
};

pub(crate) enum Change {
    Insert(Row),
    /// The old row may be missing, or have only its key.
    Update(Option<Row>, Row),
    Delete(Row),
    /// An update or delete whose old row has only the columns that identify it, and stand-ins for the others.
    Partial(Box<Change>),
    Truncate,
}

/// The records of a change that are left out.
#[derive(Clone, Copy)]
struct Skips {
    delete: bool,
    row: bool,
}

impl<P: Position> Output<P> {
    /// Adds all records of a change, or none if it fails. A change of the key becomes a delete and an insert.
    pub(crate) fn change(&mut self, table: &Table, change: Change, origin: Origin) -> Result<()> {
        self.is_active = true;
        self.settings.metrics.lag_millis.set(wall_clock_ms().saturating_sub(origin.micros / 1000).try_into().unwrap_or(0));
        let (change, is_partial) = if let Change::Partial(change) = change { (*change, true) } else { (change, false) };
        let (operation, before, after) = match change {
            Change::Partial(_) => unreachable!("it is not nested"),
            Change::Insert(after) => ("c", None, Some(after)),
            Change::Update(before, after) => ("u", before, Some(after)),
            Change::Delete(before) => ("d", Some(before), None),
            Change::Truncate => ("t", None, None),
        };
        if let (true, "c", Some(row)) = (table.is_signal_table, operation, &after) {
            self.on_table_signal(table, row);
        }
        let fit = self.fit(table);
        if fit == Fit::Changed {
            return Ok(());
        }
        let is_unchanged = |(before, after): (&Row, &Row)| {
            table.columns.iter().zip(before.iter().zip(after)).all(|(column, (old, new))| old == new || !column.is_used())
        };
        // PostgreSQL's connector of Debezium applies `skipped.operations` to the two halves of a change of the key.
        let is_split = match (&before, &after) {
            (Some(before), Some(after)) if P::CONNECTOR == "postgresql" && self.settings.skipped.contains(['c', 'u', 'd']) => {
                table.key(before)? != table.key(after)?
            }
            _ => false,
        };
        let is_skipped = self.settings.skipped.contains(if is_split { "c" } else { operation })
            || self.settings.skips_unchanged && before.as_ref().zip(after.as_ref()).is_some_and(is_unchanged);
        let skips = Skips { delete: if is_split { self.settings.skipped.contains('d') } else { is_skipped }, row: is_skipped };
        if let Some(window) = &mut self.window {
            window.on_change(table, [before.as_ref(), after.as_ref()], is_skipped);
        }
        if skips.delete && skips.row {
            return Ok(());
        }
        let first = self.records.len();
        self.add_change(table, operation, [before, after], skips, origin)?;
        if is_partial {
            let has_old_row =
                |record: &&mut Record| matches!(&record.value.value, Value::Struct(event) if event.get("before") != Some(&Value::Null));
            self.records[first..].iter_mut().filter(has_old_row).for_each(|record| record.headers.extend(table.unlogged.clone()));
        }
        // A delete adds no column to a copy.
        if fit == Fit::Extended && operation != "d" {
            self.settings.copies().on_columns_sent(table);
        }
        Ok(())
    }

    /// Whether a change of `table` may be sent at all. If not, the caller need not decode it.
    pub(crate) fn needs(&self, table: &Table, may_remove_rows: bool) -> bool {
        table.is_signal_table || self.is_sent(table, None, may_remove_rows) != Ok(false)
    }

    /// Adds the BEGIN record, if `provide.transaction.metadata` asks for it. Call it also for a transaction that is resumed.
    pub(crate) fn begin_transaction(&mut self, id: impl FnOnce() -> String, micros: i64) -> Result<()> {
        let Some(boundaries) = &self.boundaries else { return Ok(()) };
        let id = id();
        if self.counts.is_none() {
            let record = boundaries.record(&id, micros, None)?;
            self.push([record], 0);
        }
        self.counts.get_or_insert_with(Counts::default).id = id;
        Ok(())
    }

    /// Changes the ID of the open transaction in the records that follow.
    pub(crate) fn rename_transaction(&mut self, id: impl FnOnce() -> String) {
        if let Some(counts) = &mut self.counts {
            counts.id = id();
        }
    }

    /// Adds the END record, if a BEGIN record was sent.
    pub(crate) fn end_transaction(&mut self, micros: i64) -> Result<()> {
        let Some((counts, boundaries)) = self.counts.take().zip(self.boundaries.as_ref()) else { return Ok(()) };
        let record = boundaries.record(&counts.id, micros, Some(&counts))?;
        self.push([record], 0);
        Ok(())
    }

    /// Counts a record of the open transaction, and returns its `transaction` block.
    pub(crate) fn transaction_block(&mut self, collection: &TableName) -> Result<Value> {
        self.counts.as_mut().map_or(Ok(Value::Null), |counts| counts.next(collection))
    }

    /// Adds a DDL statement to the topic that has the name of the prefix.
    pub(crate) fn schema_change(&mut self, statement: &str, origin: Origin) -> Result<()> {
        let (text, connector) = (Schema::new(Type::String), self.source.connector());
        let named =
            |schema, part: &str| crate::capture::source::named(schema, &format!("io.debezium.connector.{connector}.SchemaChange{part}"));
        let database = Value::from(origin.database.as_str());
        let key = Struct::new(named(Schema::structure([("databaseName", text.clone())]), "Key"), vec![database.clone()])?;
        let source = self.source_block(origin)?;
        let fields =
            [("source", source.schema().clone()), ("ts_ms", Schema::new(Type::Int64)), ("databaseName", text.clone()), ("ddl", text)];
        let values = vec![source.into(), wall_clock_ms().into(), database, statement.into()];
        let value = Struct::new(named(Schema::structure(fields), "Value"), values)?;
        let mut record = Record::new(self.settings.prefix.as_str(), value.into()).with_key(key.into());
        record.partition = Some(0);
        self.push([record], statement.len());
        Ok(())
    }

    fn add_change(
        &mut self,
        table: &Table,
        operation: &str,
        [before, after]: [Option<Row>; 2],
        skips: Skips,
        origin: Origin,
    ) -> Result<()> {
        self.claim_topic(table)?;
        let source = self.source_block(origin)?;
        let bytes = before.iter().chain(&after).flatten().map(size).sum();
        // A key with invented values would belong to another row.
        let is_unidentified = operation == "d" && before.as_ref().is_some_and(|row| table.lacks_key(row));
        if is_unidentified {
            UNIDENTIFIED.check_in(&table.topic, WHOLE_KEY).map_err(|error| error.context(&table.name))?;
        }
        let key = |row: &Option<Row>| row.as_ref().filter(|_| !is_unidentified).map_or(Ok(Data::default()), |row| table.key(row));
        let (old_key, new_key) = (key(&before)?, key(&after)?);
        let has_new_key = before.is_some() && after.is_some() && old_key != new_key;
        let record = |value, key: &Data, header: Option<(&str, &Data)>| {
            let mut record = Record::new(table.topic.clone(), value).with_key(key.clone());
            record.headers.extend(header.filter(|_| has_new_key).map(|(name, key)| Header { name: name.to_owned(), value: key.clone() }));
            record
        };
        let (deleted, before) = if has_new_key || operation == "d" { (before, None) } else { (None, before) };
        let sends_delete = !skips.delete && deleted.is_some() && self.is_sent(table, deleted.as_ref(), true)?;
        let sends_row = !skips.row && operation != "d" && self.is_sent(table, after.as_ref(), operation == "t")?;
        let mut records = Vec::new();
        if sends_delete {
            let (block, header) = (self.transaction_block(&table.name)?, Some(("__debezium.newkey", &new_key)));
            records.push(record(table.envelope("d", [deleted, None], source.clone(), block)?, &old_key, header));
            if self.settings.tombstones && !is_unidentified {
                records.push(record(Data::default(), &old_key, header));
            }
        }
        if sends_row {
            let (block, operation) = (self.transaction_block(&table.name)?, if has_new_key { "c" } else { operation });
            let value = table.envelope(operation, [before, after], source, block)?;
            records.push(record(value, &new_key, Some(("__debezium.oldkey", &old_key))));
        }
        self.push_rows(records, bytes);
        Ok(())
    }

    /// Whether a change of `row`, or of all rows, is sent. Those of rows that the snapshot has yet to copy are not.
    fn is_sent(&self, table: &Table, row: Option<&Row>, removes_rows: bool) -> Result<bool> {
        let Some(progress) = self.progress.as_ref().filter(|_| self.settings.is_in_snapshot(&table.name)) else { return Ok(true) };
        match (progress.replay, row) {
            (Replay::Everything, _) => Ok(true),
            // Without transactions, the topic may hold rows beyond the stored progress, which the snapshot would not remove.
            (replay, _) if removes_rows && (replay == Replay::Removals || !self.settings.exactly_once) => Ok(true),
            // A copied row may have moved beyond the progress and kept its record key.
            (_, Some(_)) if removes_rows && progress.has_started(&table.name) && !table.is_keyed_by_identity() => Ok(true),
            (Replay::Nothing | Replay::Removals, Some(row)) => progress.covers(table, row),
            (Replay::Nothing | Replay::Removals, None) => Ok(progress.has_started(&table.name)),
        }
    }
}

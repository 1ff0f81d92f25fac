//! Turns the rows of the initial snapshot into records, and keeps its progress.

use std::cmp::Ordering;

use milena_connect_api::{Error, Record, Result, Value};

use super::{Origin, Output, size};
use crate::capture::Position;
use crate::capture::source::remark;
use crate::capture::table::{Row, Table};

impl<P: Position> Output<P> {
    /// Reports for how many tables the caller will call [`begin_table`](Self::begin_table).
    pub(crate) fn expect_tables(&self, count: usize) {
        self.settings.metrics.snapshot_tables_remaining.set(count as u64);
    }

    /// Starts or resumes the copy of a table. Returns false if it is already copied, or is not to be.
    pub(crate) async fn begin_table(&mut self, table: &Table, origin: &Origin) -> Result<bool> {
        self.claim_topic(table)?;
        if self.is_interrupted {
            self.replaced = Some(table.name.clone());
            return self.truncate(table, origin.clone()).await.map(|()| true);
        }
        if self.progress().has_finished(&table.name) || !self.settings.is_in_snapshot(&table.name) {
            self.count_table();
            return Ok(false);
        }
        // A transaction must not stay open while the server sorts this table.
        self.flush().await?;
        self.next_mark = match () {
            () if self.progress().has_started(&table.name) => "true",
            () if self.progress().is_new() => "first",
            () => "first_in_data_collection",
        };
        let is_resumed = self.progress().has_started(&table.name);
        if table.is_unordered_outbox && !P::KNOWS_WRITE_ORDER && !is_resumed && !self.settings.config.is("outbox.backlog.order", "key") {
            return Err(Error::config(format_args!(
                "the outbox {} has events, and neither its key nor the server shows their order; give it an auto-increment primary key, \
                 or set outbox.backlog.order=key to send them in any order",
                table.name
            )));
        }
        self.progress().enter(table)?;
        if !is_resumed {
            self.settings.copies().on_begun(&table.name, false);
        }
        if table.is_unordered_outbox && P::KNOWS_WRITE_ORDER {
            self.progress().forget_order();
        }
        if table.is_unordered_outbox && self.progress().is_keyed() {
            let remedy = "give the table an auto-increment primary key, or start the connector before the first event is written";
            tracing::warn!(table = ?table.name.to_string(), remedy, "outbox_backlog_unordered");
        }
        if self.settings.exactly_once && !self.progress().is_keyed() {
            let limit = "producer.override.transaction.timeout.ms";
            tracing::warn!(table = ?table.name.to_string(), limit, "snapshot_table_needs_one_transaction");
        }
        self.copied_rows = Some(0);
        Ok(true)
    }

    /// Whether the rows of `table`, which is the current one, must come in the order in which they were written.
    pub(crate) fn needs_write_order(&self, table: &Table) -> bool {
        table.is_unordered_outbox && self.progress.as_ref().is_some_and(|progress| !progress.is_keyed())
    }

    /// The value of the first key column below which all rows of the current table are copied.
    pub(crate) fn lower_bound(&self) -> Option<i64> {
        self.progress.as_ref()?.lower_bound()
    }

    /// Adds a row of the current table. Rows arrive in the order of [`Table::sort_key`], unless they need their write order.
    pub(crate) async fn copy_row(&mut self, table: &Table, row: Row, origin: &Origin) -> Result<()> {
        if self.is_full() {
            self.flush().await?;
        }
        if self.is_interrupted {
            return self.replace_row(table, row, origin);
        }
        let (key, bytes) = (table.key(&row)?, row.iter().map(size).sum());
        match self.progress().advance(table, &row)? {
            Ordering::Greater => {}
            Ordering::Less | Ordering::Equal if self.copied_rows == Some(0) => return Ok(()),
            Ordering::Equal => return Err(Error::failed(format_args!("two rows of {} have the same key in their records", table.name))),
            Ordering::Less => return self.restart_table(table).await,
        }
        let source = self.source.build(std::mem::replace(&mut self.next_mark, "true"), origin.clone());
        // The progress now covers the row, so it must not be stored if the row fails.
        let value = source.and_then(|source| table.envelope("r", [None, Some(row)], source, Value::Null));
        let value = value.inspect_err(|_| self.records.clear()).map_err(Error::failed)?;
        self.push_rows([Record::new(table.topic.clone(), value).with_key(key)], bytes);
        self.copied_rows = self.copied_rows.map(|rows| rows + 1);
        self.settings.metrics.snapshot_rows.add(1);
        Ok(())
    }

    pub(crate) fn end_table(&mut self, table: &Table) {
        self.count_table();
        if self.is_interrupted {
            return self.replaced.take().iter().for_each(|table| self.on_completed(table));
        }
        self.settings.copies().on_completed(&table.name);
        let rows = self.copied_rows.take();
        tracing::info!(table = ?table.name.to_string(), rows, "snapshot_table_copied");
        if let Some(last) = self.records.last_mut() {
            remark(last, &["true", "first_in_data_collection"], "last_in_data_collection").expect("one text replaces another");
        }
        self.progress().leave();
    }

    pub(in crate::capture) async fn end_snapshot(&mut self) -> Result<()> {
        if let Some(last) = self.records.last_mut() {
            remark(last, &["true", "first", "last_in_data_collection"], "last")?;
        }
        (self.progress, self.committed) = (None, None);
        self.settings.metrics.snapshot_running.set(0);
        self.commit().await
    }

    /// Fails after a row that is out of order. Rows below the stored key may then be missing, so the next run must not continue there.
    async fn restart_table(&mut self, table: &Table) -> Result<()> {
        self.progress().restart_table();
        self.committed = None;
        self.commit().await?;
        Err(Error::failed(format_args!(
            "the server returned the rows of {} out of key order, so its copy starts over; if that repeats, leave it out of \
             snapshot.include.collection.list, and copy it with a signal",
            table.name
        )))
    }

    fn count_table(&self) {
        let remaining = &self.settings.metrics.snapshot_tables_remaining;
        remaining.set(remaining.get().saturating_sub(1));
    }
}

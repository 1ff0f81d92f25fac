//! Carries out the repairs that `copies` has decided on.
//!
//! A table with a key gets an incremental snapshot. One without needs a snapshot at an exact position, for which the stream stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_connect_api::support::RepairMark;
use milena_connect_api::{Error, ErrorKind, Record, Result, Value};
use milena_support::ByInsert;
use tokio::time::Instant;

use super::{Origin, Output, size};
use crate::capture::Position;
use crate::capture::outline::Fit;
use crate::capture::signal::Request;
use crate::capture::table::{Row, Table, TableName};

const PLANNING_INTERVAL: Duration = Duration::from_millis(250);

impl<P: Position> Output<P> {
    /// When `plan_repairs` is to run next.
    pub(super) fn planning_due_at(&self) -> Option<Instant> {
        let is_idle = self.queries.is_some() && !self.in_transaction && !self.is_interrupted && self.window.is_none();
        is_idle.then_some(self.plan_at)
    }

    /// Fails with `is_interrupted` set if a table without a key is due.
    pub(super) async fn plan_repairs(&mut self) -> Result<()> {
        let started = Instant::now();
        let published = std::mem::take(&mut self.settings.copies().published);
        self.agenda.requests.extend(published.into_iter().map(Request::new));
        if self.settings.repairs {
            self.probe().await?;
            self.list_tables().await?;
            self.compare_suspects().await?;
            self.request_due().await?;
            self.offer_checkpoint();
        }
        self.abort_abandoned();
        // The stream gets at least as much time as this took.
        self.plan_at = Instant::now() + started.elapsed().max(PLANNING_INTERVAL);
        self.is_interrupted = !self.settings.copies().keyless.is_empty();
        if self.is_interrupted { Err(Error::retriable("the stream stops for a table without a key")) } else { Ok(()) }
    }

    async fn list_tables(&mut self) -> Result<()> {
        let Some(queries) = &mut self.queries else { return Ok(()) };
        if std::mem::replace(&mut self.settings.copies().is_listed, true) {
            return Ok(());
        }
        let tables = BTreeSet::by_insert(queries.tables().await?.into_iter().filter(|table| !self.settings.is_signal_table(table)));
        self.agenda.requests.retain(|request| tables.contains(&request.table));
        self.settings.copies().on_listing(&tables);
        Ok(())
    }

    async fn compare_suspects(&mut self) -> Result<()> {
        let suspects = self.settings.copies().take_suspects();
        for name in suspects {
            if self.settings.copies().is_waiting(&name) {
                continue;
            }
            match self.describe(&name).await? {
                None => self.settings.copies().suspect(&name),
                Some(table) if self.settings.copies().compare(&table) == Fit::Extended => {
                    self.agenda.requests.push_front(Request { is_sample: true, ..Request::new(name) });
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    async fn request_due(&mut self) -> Result<()> {
        let due = self.settings.copies().due();
        for name in due {
            if self.agenda.requests.iter().any(|request| request.table == name) {
                continue;
            }
            let needs_trial = self.settings.copies().on_due(&name);
            let trial = needs_trial.then(|| Box::new(Request::new(name.clone())));
            match self.describe(&name).await? {
                Some(table) if table.outline.has_key => {
                    self.agenda.requests.push_back(Request { truncates: true, trial, ..Request::new(name) })
                }
                Some(_) => drop(self.settings.copies().keyless.insert(name)),
                None => {}
            }
        }
        Ok(())
    }

    /// `None` while DDL holds the table, and if it cannot be read.
    async fn describe(&mut self, name: &TableName) -> Result<Option<Arc<Table>>> {
        let Some(queries) = &mut self.queries else { return Ok(None) };
        match queries.read_chunk(&Request::new(name.clone()), 0).await {
            Ok(chunk) => Ok(chunk.map(|chunk| chunk.table)),
            Err(error) if error.kind() == ErrorKind::Retriable => Err(error),
            Err(error) => {
                let mut copies = self.settings.copies();
                copies.outdate(name, "it cannot be read", true);
                copies.on_failed(name, error.to_string(), false);
                Ok(None)
            }
        }
    }

    /// How a record of `table` fits its copies. It must not be sent after `Changed`.
    pub(super) fn fit(&self, table: &Table) -> Fit {
        if self.settings.repairs && !table.is_signal_table { self.settings.copies().compare(table) } else { Fit::Same }
    }

    /// Adds the truncation that precedes the rows of a snapshot.
    pub(super) async fn truncate(&mut self, table: &Table, origin: Origin) -> Result<()> {
        if self.settings.repairs {
            self.require_destination(table, &origin).await?;
            // A restart must not repeat changes with the former columns after the new definition.
            self.settings.copies().on_truncating(table);
            self.commit().await?;
            self.settings.copies().on_columns_sent(table);
        }
        let value = table.envelope("t", [None, None], self.source.build("incremental", origin)?, Value::Null)?;
        let mut record = Record::new(table.topic.clone(), value);
        self.settings.copies().on_begun(&table.name, true);
        if self.settings.repairs && self.settings.copies().is_copying(&table.name) {
            self.settings.copies().on_staged(&table.name);
            record.headers.push(RepairMark::Begin.header());
        }
        self.push_rows([record], 0);
        Ok(())
    }

    /// Adds a row of a table without a key. After a restart, the table starts over, so the offset has no progress.
    pub(super) fn replace_row(&mut self, table: &Table, row: Row, origin: &Origin) -> Result<()> {
        if self.replaced.is_none() {
            return Ok(());
        }
        let key = table.key(&row)?;
        let bytes = row.iter().map(size).sum();
        let value = table.envelope("r", [None, Some(row)], self.source.build("incremental", origin.clone())?, Value::Null)?;
        self.push_rows([Record::new(table.topic.clone(), value).with_key(key)], bytes);
        self.settings.metrics.snapshot_rows.add(1);
        Ok(())
    }

    pub(super) fn on_completed(&mut self, table: &TableName) {
        let is_staged = self.settings.copies().on_completed(table);
        if is_staged {
            self.end_staging(table, RepairMark::Publish);
        }
        self.commit_at = Instant::now();
        tracing::info!(table = ?table.to_string(), "incremental_snapshot_completed");
    }

    /// `is_unreadable` tells that a row was the cause.
    pub(in crate::capture) fn on_failed(&mut self, table: &TableName, error: &Error, is_unreadable: bool) {
        tracing::error!(table = ?table.to_string(), error = ?error.to_string(), "incremental_snapshot_failed");
        self.settings.metrics.signals_failed.add(1);
        let cause = if is_unreadable { format!("{}; correct that row in the source", error.problem()) } else { error.to_string() };
        self.settings.copies().on_failed(table, cause, is_unreadable);
        self.abort_abandoned();
    }

    fn abort_abandoned(&mut self) {
        let abandoned = self.settings.copies().take_abandoned();
        abandoned.iter().for_each(|table| self.end_staging(table, RepairMark::Abort));
    }

    fn end_staging(&mut self, table: &TableName, mark: RepairMark) {
        self.push([mark.end_marker(self.settings.topic_of(table).into())], 0);
    }
}

//! Turns the rows of one query into batches, which end between two cursors where they can (P2).

use async_trait::async_trait;
use milena_connect_api::{Data, Error, Record, Result, SourceBatch, Value};
use tokio::sync::mpsc::Sender;

use super::cursor::{Cursor, Places};
use super::feed::Feed;
use super::fields::Fields;
use super::options::Mode;
use super::server::{Cell, Column, Rows, Server};

/// A batch also ends at this size of its texts and bytes.
const MAX_BATCH_BYTES: usize = 4 << 20;

pub(super) struct Batcher<'a> {
    feed: &'a Feed,
    batches: &'a Sender<SourceBatch>,
    /// `None` until the result begins.
    fields: Option<Fields>,
    places: Places,
    records: Vec<Record>,
    bytes: usize,
    /// That of the last row.
    cursor: Option<Cursor>,
    /// How many of `records` are before that cursor, and their last one.
    complete: Option<(usize, Cursor)>,
}

impl<'a> Batcher<'a> {
    pub(super) fn new(feed: &'a Feed, batches: &'a Sender<SourceBatch>) -> Self {
        Self { feed, batches, fields: None, places: Places::default(), records: Vec::new(), bytes: 0, cursor: None, complete: None }
    }

    /// Returns the cursor of the last row. After a failure, the rows before it are sent as far as an offset covers them.
    pub(super) async fn copy(mut self, server: &mut dyn Server, query: &str) -> Result<Option<Cursor>> {
        let table = self.feed.table.as_ref();
        let result = server.read(query, table, &mut self).await;
        if result.is_ok() {
            self.complete = self.cursor.map(|cursor| (self.records.len(), cursor));
        }
        if self.complete.is_some() {
            self.flush().await?;
        }
        result.map(|()| self.cursor)
    }

    async fn flush(&mut self) -> Result<()> {
        let mut batch = SourceBatch::default();
        match self.complete.take() {
            _ if self.feed.settings.mode == Mode::Bulk => batch.records = std::mem::take(&mut self.records),
            Some((count, cursor)) => {
                batch.records = self.records.drain(..count).collect();
                batch.offsets = self.feed.offsets(cursor)?;
            }
            None => {
                batch.records = std::mem::take(&mut self.records);
                batch.incomplete = true;
            }
        }
        self.bytes = 0;
        send(self.batches, batch).await
    }
}

#[async_trait]
impl Rows for Batcher<'_> {
    fn begin(&mut self, columns: Vec<Column>) -> Result<()> {
        self.places = self.feed.ordering.places(&columns)?;
        let name = self.feed.table.as_ref().map(|table| table.table.as_str());
        self.fields = Some(Fields::new(name, columns, self.feed.settings.conversions)?);
        Ok(())
    }

    async fn push(&mut self, cells: Vec<Cell>) -> Result<()> {
        let cursor = self.places.cursor(&cells)?;
        if let Some(previous) = self.cursor.replace(cursor).filter(|previous| *previous != cursor) {
            self.complete = Some((self.records.len(), previous));
        }
        if self.records.len() >= self.feed.settings.batch_rows || self.bytes >= MAX_BATCH_BYTES {
            self.flush().await?;
        }
        self.bytes += cells.iter().map(size).sum::<usize>();
        let fields = self.fields.as_ref().expect("a result begins before its rows");
        let row = fields.row(cells).map_err(|error| match cursor.id {
            Some(id) => error.context(format_args!("the row with the ID {id}")),
            None => error,
        })?;
        self.records.push(Record::new(self.feed.topic.clone(), Data::new(row.schema().clone(), row)));
        Ok(())
    }
}

pub(super) async fn send(batches: &Sender<SourceBatch>, batch: SourceBatch) -> Result<()> {
    batches.send(batch).await.map_err(|_| Error::retriable("the task has stopped"))
}

fn size(cell: &Cell) -> usize {
    match cell {
        Cell::Value(Value::String(text)) | Cell::Number(text) => text.len(),
        Cell::Value(Value::Bytes(bytes)) => bytes.len(),
        _ => 0,
    }
}

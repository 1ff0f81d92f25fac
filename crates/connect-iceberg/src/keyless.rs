//! Removes rows from a table without a key. Equal rows can repeat there, and a delete removes one of them.

use std::collections::HashMap;

use milena_connect_api::Result;

use crate::catalog::Table;
use crate::deletes::write_positions;
use crate::format::cell::{Cell, Row, key_of};
use crate::format::manifest::{Content, DataFile};
use crate::parquet::WriteOptions;
use crate::scan::{self, Contents, PositionDeletes};

/// Stands for the ID columns of such a table. No column has this ID.
pub(crate) const WHOLE_ROW: i32 = 0;
const ENTRY_BYTES: usize = 64;

/// How many of each row one commit removes.
#[derive(Clone, Default)]
pub(crate) struct Removals {
    counts: HashMap<Vec<u8>, usize>,
    bytes: usize,
}

impl Removals {
    pub(crate) fn add(&mut self, row: &Row) {
        let identity = identity(row);
        self.bytes += ENTRY_BYTES + identity.len();
        *self.counts.entry(identity).or_default() += 1;
    }

    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }

    /// Stores the delete files. It searches the commit's `added` files, and then those of the table, unless they are all removed.
    pub(crate) async fn deletes(
        mut self,
        table: &Table,
        options: WriteOptions,
        added: &[DataFile],
        truncates: bool,
    ) -> Result<Vec<DataFile>> {
        let mut deletes = Vec::new();
        for file in added {
            deletes.extend(self.search(table, options, file, &[]).await?);
        }
        if !self.counts.is_empty() && !truncates {
            let contents = Contents::read(table).await?;
            let earlier = PositionDeletes::index(table, &contents).await?;
            for data in contents.of(Content::Data) {
                deletes.extend(self.search(table, options, &data.file, &earlier.positions(table, data).await?).await?);
            }
        }
        if !self.counts.is_empty() {
            // Capture repairs a table that has missed changes, and a stopped partition would hold that repair up.
            tracing::warn!(table = table.name.as_str(), "sink_row_not_found");
        }
        Ok(deletes)
    }

    async fn search(&mut self, table: &Table, options: WriteOptions, file: &DataFile, deleted: &[i64]) -> Result<Vec<DataFile>> {
        if self.counts.is_empty() {
            return Ok(Vec::new());
        }
        let mut reader = scan::open(table, file, None).await?;
        let mut positions = 0..;
        let mut found = Vec::new();
        while let Some(rows) = reader.next().await? {
            let live = rows.iter().zip(&mut positions).filter(|(_, position)| deleted.binary_search(position).is_err());
            found.extend(live.filter(|(row, _)| self.take(row)).map(|(_, position)| position));
            // The consumer's heartbeats share this thread.
            tokio::task::yield_now().await;
        }
        write_positions(table, options, file, &found).await
    }

    fn take(&mut self, row: &Row) -> bool {
        let Some((identity, count)) = self.counts.remove_entry(&identity(row)) else { return false };
        self.counts.extend((count > 1).then_some((identity, count - 1)));
        true
    }
}

/// Bytes that are equal exactly for equal rows.
fn identity(row: &Row) -> Vec<u8> {
    let present = row.cells().iter().filter(|(_, cell)| !cell.is_null());
    joined(present.map(|(id, cell)| [&id.to_be_bytes(), &cell_identity(cell)[..]].concat()))
}

fn cell_identity(cell: &Cell) -> Vec<u8> {
    match cell {
        Cell::Struct(row) => identity(row),
        Cell::List(items) => joined(items.iter().map(cell_identity)),
        Cell::Map(entries) => joined(entries.iter().flat_map(|(key, value)| [key, value]).map(cell_identity)),
        primitive => key_of([primitive]),
    }
}

fn joined(parts: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    parts.flat_map(|part| (part.len() as u32).to_be_bytes().into_iter().chain(part)).collect()
}

//! The rows of one table that are not committed yet: open files, and for upserts the last change of each key.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use milena_connect_api::{Error, Properties, Result};

use crate::catalog::Table;
use crate::format::cell::{Cell, Row, key_of};
use crate::format::manifest::DataFile;
use crate::format::partition::Partitioner;
use crate::format::schema::Field;
use crate::parquet::{FileWriter, WriteOptions};
use crate::{naming, scan};

/// What an entry of a map takes besides its row and the content of its key.
const ENTRY_BYTES: usize = 2 * size_of::<(Vec<u8>, Keyed)>();
/// How many upserted rows are written between two checks of the memory.
const STRIDE: usize = 1000;

/// How the new files of a table are written.
pub(crate) struct Layout {
    pub(crate) schema_id: i32,
    pub(crate) fields: Arc<[Field]>,
    pub(crate) partitioner: Partitioner,
    pub(crate) options: WriteOptions,
}

/// The files of one commit.
#[derive(Default)]
pub(crate) struct Files {
    /// By schema, spec and partition.
    open: HashMap<(i32, i32, Vec<u8>), OpenFile>,
    /// They stay here until their upload has succeeded.
    closed: Vec<(DataFile, Bytes)>,
    stored: Vec<DataFile>,
    /// The memory of `open`.
    bytes: usize,
}

struct OpenFile {
    writer: FileWriter,
    template: DataFile,
}

/// The last change of each key.
#[derive(Default)]
pub(crate) struct Changes {
    by_key: BTreeMap<Vec<u8>, Keyed>,
    bytes: usize,
}

pub(crate) struct Keyed {
    /// A delete has only the ID columns.
    pub(crate) row: Row,
    pub(crate) is_delete: bool,
    /// A number for the partition that it came from.
    pub(crate) origin: u32,
}

impl Layout {
    pub(crate) fn new(table: &Table, overrides: &Properties) -> Result<Self> {
        let metadata = &table.metadata;
        Ok(Self {
            schema_id: metadata.schema.id,
            fields: metadata.schema.fields.clone().into(),
            partitioner: metadata.partitioner(metadata.default_spec_id)?,
            options: WriteOptions::new(&metadata.properties, overrides)?,
        })
    }

    /// For files whose partition is given.
    pub(crate) fn of_spec(table: &Table, spec_id: i32, fields: Arc<[Field]>, options: WriteOptions) -> Result<Self> {
        Ok(Self { schema_id: 0, fields, partitioner: table.metadata.partitioner(spec_id)?, options })
    }
}

impl Files {
    pub(crate) fn push(&mut self, layout: &Layout, row: &Row) -> Result<()> {
        let partition = layout.partitioner.partition(row)?;
        self.push_to(layout, partition, row, DataFile::default)
    }

    /// `template` describes the file if a new one is needed.
    pub(crate) fn push_to(&mut self, layout: &Layout, partition: Vec<Cell>, row: &Row, template: impl Fn() -> DataFile) -> Result<()> {
        let spec_id = layout.partitioner.spec.spec_id;
        let file = match self.open.entry((layout.schema_id, spec_id, key_of(&partition))) {
            std::collections::hash_map::Entry::Occupied(entry) => entry.into_mut(),
            std::collections::hash_map::Entry::Vacant(entry) => {
                let writer = FileWriter::new(layout.fields.clone(), layout.options)?;
                self.bytes += writer.memory();
                entry.insert(OpenFile { writer, template: DataFile { spec_id, partition, ..template() } })
            }
        };
        let before = file.writer.memory();
        file.writer.push(row)?;
        self.bytes += file.writer.memory() - before;
        Ok(())
    }

    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }

    pub(crate) fn stored_count(&self) -> usize {
        self.stored.len()
    }

    /// Whether [`relieve`](Self::relieve) with this limit can store a file.
    pub(crate) fn may_store(&self, limit: usize) -> bool {
        self.bytes > limit || !self.closed.is_empty() || self.open.values().any(|file| file.writer.has_full_row_group())
    }

    /// Encodes the full row groups, and stores the full files. Then it stores the largest until the rest take at most `limit` bytes.
    pub(crate) async fn relieve(&mut self, table: &Table, limit: usize) -> Result<()> {
        let due = Vec::from_iter(self.open.iter().filter(|(_, file)| file.writer.has_full_row_group()).map(|(key, _)| key.clone()));
        for key in due {
            let mut file = self.take(&key);
            let file = encode(move || file.writer.end_row_group().map(|()| file)).await?;
            if file.writer.is_full() {
                self.close(table, file).await?;
            } else {
                self.bytes += file.writer.memory();
                self.open.insert(key, file);
            }
        }
        if self.bytes > limit {
            let mut by_size = Vec::from_iter(self.open.iter().map(|(key, file)| (file.writer.memory(), key.clone())));
            by_size.sort_unstable();
            while let Some((_, key)) = by_size.pop().filter(|_| self.bytes > limit) {
                let file = self.take(&key);
                self.close(table, file).await?;
            }
        }
        self.upload(table).await
    }

    /// Stores all files, and returns them.
    pub(crate) async fn finish(&mut self, table: &Table) -> Result<Vec<DataFile>> {
        self.relieve(table, 0).await?;
        Ok(std::mem::take(&mut self.stored))
    }

    /// Takes files that are stored already.
    pub(crate) fn adopt(&mut self, files: Vec<DataFile>) {
        self.stored.extend(files);
    }

    /// Copies the rows of `data` other than those at the positions `deleted`, which ascend, into the same partition. It reads `columns`,
    /// or else the current ones.
    pub(crate) async fn copy(
        &mut self,
        table: &Table,
        layout: &Layout,
        data: &DataFile,
        deleted: &[i64],
        columns: Option<&[i32]>,
        convert: impl Fn(Row) -> Result<Row>,
    ) -> Result<()> {
        let mut reader = scan::open(table, data, columns).await?;
        let mut positions = 0..;
        while let Some(rows) = reader.next().await? {
            for (row, _) in rows.into_iter().zip(&mut positions).filter(|(_, position)| deleted.binary_search(position).is_err()) {
                self.push_to(layout, data.partition.clone(), &convert(row)?, DataFile::default)?;
            }
            self.relieve(table, usize::MAX).await?;
        }
        Ok(())
    }

    fn take(&mut self, key: &(i32, i32, Vec<u8>)) -> OpenFile {
        let file = self.open.remove(key).expect("the key is from this map");
        self.bytes -= file.writer.memory();
        file
    }

    async fn close(&mut self, table: &Table, OpenFile { writer, template }: OpenFile) -> Result<()> {
        let path = naming::data_file(&table.metadata);
        self.closed.push(encode(move || writer.finish(DataFile { path, ..template })).await?);
        self.upload(table).await
    }

    async fn upload(&mut self, table: &Table) -> Result<()> {
        while let Some((file, content)) = self.closed.last() {
            table.storage.write(&file.path, content.clone()).await?;
            self.stored.extend(self.closed.pop().map(|(file, _)| file));
        }
        Ok(())
    }
}

impl Changes {
    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Keyed> {
        self.by_key.get(key)
    }

    /// Returns the change that it replaces.
    pub(crate) fn insert(&mut self, key: Vec<u8>, change: Keyed) -> Option<Keyed> {
        let key_bytes = ENTRY_BYTES + key.capacity();
        self.bytes += change.row.heap_bytes();
        let replaced = self.by_key.insert(key, change);
        match &replaced {
            Some(replaced) => self.bytes -= replaced.row.heap_bytes(),
            None => self.bytes += key_bytes,
        }
        replaced
    }

    /// The same changes with other rows, which must have the same keys.
    pub(crate) fn converted(&self, convert: impl Fn(Row) -> Result<Row>) -> Result<Self> {
        let mut converted = Self::default();
        for (key, change) in &self.by_key {
            converted.insert(key.clone(), Keyed { row: convert(change.row.clone())?, ..*change });
        }
        Ok(converted)
    }

    /// Stores the rows in the order of their keys. It returns their files, and calls `replaces` for each key.
    pub(crate) async fn finish(
        self,
        table: &Table,
        layout: &Layout,
        mut replaces: impl FnMut(Vec<u8>, &Row),
        limit: usize,
    ) -> Result<Vec<DataFile>> {
        let mut rows = Files::default();
        for (index, (key, change)) in self.by_key.into_iter().enumerate() {
            replaces(key, &change.row);
            if !change.is_delete {
                rows.push(layout, &change.row)?;
            }
            if index % STRIDE == 0 {
                rows.relieve(table, limit).await?;
            }
        }
        rows.finish(table).await
    }
}

/// Compression must not hold up the consumer's heartbeats, which share the task's thread.
async fn encode<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::failed)?
}

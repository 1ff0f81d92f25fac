//! Writes the delete files that remove the rows which a commit replaces (I6).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use milena_connect_api::{ErrorKind, Result};

use crate::buffer::{Files, Layout};
use crate::catalog::Table;
use crate::format::cell::{Cell, Row, key_of};
use crate::format::manifest::{Content, DataFile, Entry};
use crate::format::schema::{Field, Kind};
use crate::parquet::{FILE_PATH_ID, POSITION_ID, WriteOptions};
use crate::scan::{self, Contents, PositionDeletes};

/// How many positions are written between two chances to end a row group.
const STRIDE: usize = 10_000;

/// The keys whose earlier rows one commit removes.
#[derive(Default)]
pub(crate) struct Replaced {
    /// The ID columns.
    ids: Vec<i32>,
    /// Each key with its values.
    keys: BTreeMap<Vec<u8>, Row>,
    /// The delete files for each data file that has been searched. Files are immutable, so they hold in every attempt.
    searched: HashMap<String, Vec<DataFile>>,
}

impl Replaced {
    pub(crate) fn new(ids: &[i32]) -> Self {
        Self { ids: ids.to_vec(), ..Self::default() }
    }

    pub(crate) fn insert(&mut self, key: Vec<u8>, row: &Row) {
        self.keys.insert(key, Row::new(self.ids.iter().map(|id| (*id, row.get(*id).clone())).collect()));
    }

    /// The files that delete the keys from the current snapshot of `table`. It stores those that no earlier call has.
    pub(crate) async fn deletes(&mut self, table: &Table, options: WriteOptions) -> Result<Vec<DataFile>> {
        if self.keys.is_empty() {
            return Ok(Vec::new());
        }
        let contents = Contents::read(table).await?;
        let earlier = PositionDeletes::index(table, &contents).await?;
        let mut deletes = Vec::new();
        for data in contents.of(Content::Data) {
            if !self.searched.contains_key(&data.file.path) && self.may_be_in(table, &data.file) {
                let files = self.search(table, options, data, &earlier).await?;
                self.searched.insert(data.file.path.clone(), files);
            }
            deletes.extend(self.searched.get(&data.file.path).into_iter().flatten().cloned());
        }
        Ok(deletes)
    }

    /// Keys sort by their first column.
    fn may_be_in(&self, table: &Table, file: &DataFile) -> bool {
        let Some((lower, upper)) = scan::bounds(table, file, self.ids[0]) else { return true };
        let upper = key_of([&upper]);
        self.keys.range(key_of([&lower])..).next().is_some_and(|(key, _)| *key <= upper || key.starts_with(&upper))
    }

    async fn search(&self, table: &Table, options: WriteOptions, data: &Entry, earlier: &PositionDeletes<'_>) -> Result<Vec<DataFile>> {
        let matches = match scan::matching_rows(table, &data.file, &self.ids, |key| self.keys.contains_key(key)).await {
            // Such as an imported file without field IDs.
            Err(error) if error.kind() == ErrorKind::Failed => {
                let remedy = "rewrite the file with a query engine; until then, some readers refuse the table";
                tracing::warn!(table = %table.name, %error, remedy, "table_needs_equality_deletes");
                return self.equality_deletes(table, options, &data.file).await;
            }
            matches => matches?,
        };
        let mut positions = Vec::from_iter(matches.into_iter().map(|(position, _)| position));
        if !positions.is_empty() {
            let deleted = earlier.positions(table, data).await?;
            positions.retain(|position| deleted.binary_search(position).is_err());
        }
        write_positions(table, options, &data.file, &positions).await
    }

    /// Stores deletes of all the keys for the partition of `data`.
    pub(crate) async fn equality_deletes(&self, table: &Table, options: WriteOptions, data: &DataFile) -> Result<Vec<DataFile>> {
        let fields = Arc::from_iter(table.metadata.schema.fields.iter().filter(|field| self.ids.contains(&field.id)).cloned());
        let equality_ids = Vec::from_iter(fields.iter().map(|field| field.id));
        let template = || DataFile { content: Content::EqualityDeletes, equality_ids: equality_ids.clone(), ..DataFile::default() };
        let layout = Layout::of_spec(table, data.spec_id, fields, options)?;
        let mut files = Files::default();
        self.keys.values().try_for_each(|row| files.push_to(&layout, data.partition.clone(), row, template))?;
        files.finish(table).await
    }
}

/// Stores one file that deletes the rows of `data` at `positions`, which ascend, or none if there are none.
pub(crate) async fn write_positions(table: &Table, mut options: WriteOptions, data: &DataFile, positions: &[i64]) -> Result<Vec<DataFile>> {
    let fields = [Field::new(FILE_PATH_ID, "file_path", true, Kind::String), Field::new(POSITION_ID, "pos", true, Kind::Long)];
    // Maintenance would merge a second file again in every round.
    options.target_bytes = usize::MAX;
    let layout = Layout::of_spec(table, data.spec_id, fields.into(), options)?;
    let template = || DataFile { content: Content::PositionDeletes, referenced_data_file: Some(data.path.clone()), ..DataFile::default() };
    let path = Bytes::from(data.path.clone());
    let mut files = Files::default();
    for chunk in positions.chunks(STRIDE) {
        for position in chunk {
            let row = Row::new(vec![(POSITION_ID, Cell::Integer(*position)), (FILE_PATH_ID, Cell::Bytes(path.clone()))]);
            files.push_to(&layout, data.partition.clone(), &row, template)?;
        }
        files.relieve(table, usize::MAX).await?;
    }
    files.finish(table).await
}

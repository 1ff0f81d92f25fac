//! Rewrites a table's rows for a schema that Iceberg cannot change to by itself: one with a replaced column, or with a new column that
//! the earlier rows have a value in. The schema and the new files are one commit, so no reader sees a column without its values.

use std::collections::HashMap;

use milena_connect_api::{Error, Result};

use crate::buffer::{Files, Layout};
use crate::catalog::{Catalog, Table};
use crate::defaults;
use crate::equality::EqualityDeletes;
use crate::format::cell::{Cell, Row};
use crate::format::manifest::{Content, DataFile, Entry};
use crate::format::schema::{Field, Kind, Schema, named};
use crate::offsets::Offsets;
use crate::parquet::WriteOptions;
use crate::record::convert::Mapping;
use crate::record::widening;
use crate::scan::{Contents, PositionDeletes};
use crate::snapshot::{self, Attempts, Draft};

pub(crate) struct Migration<'a> {
    /// The table with the earlier schema.
    pub(crate) base: &'a Table,
    /// The columns of its files. After a rollback, they are older than its schema.
    pub(crate) written: &'a [Field],
    pub(crate) mapping: Mapping,
    pub(crate) schema: Schema,
    /// The values of the earlier rows in new columns.
    pub(crate) defaults: Vec<(i32, Cell)>,
    pub(crate) options: WriteOptions,
}

/// The copy of a data file without the rows at `deleted`.
struct Copy {
    deleted: Vec<i64>,
    files: Vec<DataFile>,
}

impl Migration<'_> {
    /// It is a data error if a new column cannot hold a value.
    pub(crate) fn convert(&self, row: Row) -> Result<Row> {
        let mut row = convert_row(self.mapping, self.written, &self.schema.fields, &row)?;
        self.defaults.iter().for_each(|(id, cell)| row.set(*id, cell.clone()));
        Ok(row)
    }

    pub(crate) async fn rewrite(&self, table: &Table, data: &DataFile, deleted: &[i64]) -> Result<Vec<DataFile>> {
        let layout = Layout::of_spec(table, data.spec_id, self.schema.fields.clone().into(), self.options)?;
        let mut files = Files::default();
        let columns = Vec::from_iter(self.written.iter().map(|field| field.id));
        files.copy(table, &layout, data, deleted, Some(&columns), |row| self.convert(row)).await?;
        files.finish(table).await
    }

    /// After a conflict, it rewrites only the files that the other writer has added or deleted from.
    pub(crate) async fn commit(&self, catalog: &dyn Catalog, replays_rollbacks: bool) -> Result<()> {
        let (mut copies, mut attempts, mut draft) = (HashMap::new(), Attempts::default(), None::<Draft>);
        loop {
            let table = self.base.reload(catalog).await?;
            if draft.is_some_and(|draft| draft.is_in(&table)) {
                return Ok(());
            }
            if table.metadata.schema != self.base.metadata.schema {
                return Err(Error::retriable("another writer has changed the columns, so the task reads its records again"));
            }
            let mut next = Draft::write(&table, "overwrite", self.entries(&table, &mut copies).await?).await?;
            next.schema = (self.schema != *table.metadata.schema).then(|| self.schema.clone());
            next.properties = defaults::properties(&self.convert(defaults::of(&table.metadata)?)?);
            if next.attempt(catalog, &table, Vec::new(), Offsets::carried(&table.metadata, replays_rollbacks)?).await? {
                return Ok(());
            }
            draft = Some(next);
            attempts.back_off().await?;
        }
    }

    /// The entries that replace all files of `table` by their copies.
    async fn entries(&self, table: &Table, copies: &mut HashMap<String, Copy>) -> Result<Vec<Entry>> {
        let contents = Contents::read(table).await?;
        let equality = EqualityDeletes::load(table, &contents, table.metadata.last_sequence_number).await?;
        if !equality.is_complete {
            return Err(Error::retriable("its columns can change only after maintenance has converted its equality deletes"));
        }
        let positions = PositionDeletes::index(table, &contents).await?;
        let mut entries = Vec::from_iter(contents.removals());
        for data in contents.of(Content::Data) {
            let mut deleted = [positions.positions(table, data).await?, equality.positions(table, data).await?].concat();
            deleted.sort_unstable();
            if copies.get(&data.file.path).is_none_or(|copy| copy.deleted != deleted) {
                let files = self.rewrite(table, &data.file, &deleted).await?;
                copies.insert(data.file.path.clone(), Copy { deleted, files });
            }
            entries.extend(copies[&data.file.path].files.iter().map(|file| snapshot::added(file.clone(), None)));
        }
        Ok(entries)
    }
}

/// A replaced column keeps its name. Another engine may have renamed or dropped a column since a snapshot that is current again.
fn convert_row(mapping: Mapping, old: &[Field], new: &[Field], row: &Row) -> Result<Row> {
    let mut cells = Vec::with_capacity(row.cells().len());
    for field in new {
        let Some(former) = old.iter().find(|it| it.id == field.id).or_else(|| named(old, &field.name, false)) else { continue };
        let cell = convert_cell(mapping, &former.kind, field, row.get(former.id));
        cells.push((field.id, cell.map_err(|error| error.within_field(&field.name).context(format_args!("field {}", field.name)))?));
    }
    Ok(Row::new(cells))
}

fn convert_cell(mapping: Mapping, old: &Kind, new: &Field, cell: &Cell) -> Result<Cell> {
    let convert = |old: &Field, new: &Field, cell| convert_cell(mapping, &old.kind, new, cell);
    match (old, &new.kind, cell) {
        (.., Cell::Null) => Ok(Cell::Null),
        (old, new, _) if old == new || old.widens_to(new) => Ok(cell.clone()),
        (Kind::Struct(old), Kind::Struct(new), Cell::Struct(row)) => convert_row(mapping, old, new, row).map(Cell::Struct),
        (Kind::List(old), Kind::List(new), Cell::List(items)) => {
            items.iter().map(|item| convert(old, new, item)).collect::<Result<_>>().map(Cell::List)
        }
        (Kind::Map(old_key, old), Kind::Map(new_key, new), Cell::Map(entries)) => {
            let entries = entries.iter().map(|(key, value)| Ok((convert(old_key, new_key, key)?, convert(old, new, value)?)));
            entries.collect::<Result<_>>().map(Cell::Map)
        }
        _ => widening::convert(mapping, old, new, cell),
    }
}

//! Reads the current snapshot of a table: its files, the rows that its deletes remove, and the rows of given keys.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};

use milena_connect_api::{Error, Result};
use milena_support::ByInsert;

use crate::catalog::Table;
use crate::format::cell::{Cell, Row};
use crate::format::malformed;
use crate::format::manifest::{Content, DataFile, Entry, Manifest, Status};
use crate::parquet::{FILE_PATH_ID, FileReader, POSITION_ID};
use crate::snapshot;

/// The files of the current snapshot, by manifest.
pub(crate) struct Contents(pub(crate) Vec<(Manifest, Vec<Entry>)>);

/// The position delete files, by the data file that they refer to.
pub(crate) struct PositionDeletes<'a> {
    by_path: HashMap<String, Vec<&'a Entry>>,
    /// Those that refer to several data files.
    shared: BTreeSet<&'a str>,
}

impl Contents {
    pub(crate) async fn read(table: &Table) -> Result<Self> {
        let mut contents = Vec::new();
        for manifest in snapshot::manifests(table, table.metadata.head()).await? {
            let entries = snapshot::entries(table, &manifest).await?;
            contents.push((manifest, entries));
        }
        Ok(Self(contents))
    }

    /// The entries by which a snapshot removes all the files.
    pub(crate) fn removals(&self) -> impl Iterator<Item = Entry> {
        self.0.iter().flat_map(|(_, entries)| entries).map(|entry| Entry { status: Status::Deleted, ..entry.clone() })
    }

    pub(crate) fn of(&self, content: Content) -> Vec<&Entry> {
        self.0.iter().flat_map(|(_, entries)| entries).filter(|entry| entry.file.content == content).collect()
    }
}

impl<'a> PositionDeletes<'a> {
    pub(crate) async fn index(table: &Table, contents: &'a Contents) -> Result<Self> {
        let mut index = Self { by_path: HashMap::new(), shared: BTreeSet::new() };
        for entry in contents.of(Content::PositionDeletes) {
            let only = entry.file.metrics.bounds(FILE_PATH_ID).filter(|(lower, upper)| lower == upper);
            let only = only.map(|(path, _)| String::from_utf8_lossy(path).into_owned()).or(entry.file.referenced_data_file.clone());
            let mut paths = BTreeSet::by_insert(only);
            if paths.is_empty() {
                visit_positions(table, &entry.file, |path, _| paths.extend([String::from_utf8_lossy(path).into_owned()])).await?;
            }
            index.shared.extend((paths.len() > 1).then_some(entry.file.path.as_str()));
            paths.into_iter().for_each(|path| index.by_path.entry(path).or_default().push(entry));
        }
        Ok(index)
    }

    /// The delete files that apply to `data`.
    pub(crate) fn of(&self, data: &Entry) -> Vec<&'a Entry> {
        self.by_path.get(&data.file.path).into_iter().flatten().copied().filter(|delete| delete.number() >= data.number()).collect()
    }

    /// How many rows of `data` are deleted by the files that refer only to it.
    pub(crate) fn count(&self, data: &Entry) -> i64 {
        self.of(data).iter().filter(|delete| !self.shared.contains(delete.file.path.as_str())).map(|delete| delete.file.records).sum()
    }

    /// Whether the deletes of `data` are in several files, or in one with those of another data file.
    pub(crate) fn are_scattered(&self, data: &Entry) -> bool {
        let files = self.of(data);
        files.len() > 1 || files.iter().any(|delete| self.shared.contains(delete.file.path.as_str()))
    }

    /// The deleted rows of `data`, in ascending order.
    pub(crate) async fn positions(&self, table: &Table, data: &Entry) -> Result<Vec<i64>> {
        let mut positions = Vec::new();
        for delete in self.of(data) {
            let collect = |path: &[u8], position| positions.extend((path == data.file.path.as_bytes()).then_some(position));
            visit_positions(table, &delete.file, collect).await?;
        }
        positions.sort_unstable();
        positions.dedup();
        Ok(positions)
    }
}

pub(crate) async fn visit_positions(table: &Table, file: &DataFile, mut visit: impl FnMut(&[u8], i64)) -> Result<()> {
    let mut reader = FileReader::open(&table.storage, file, |id| id == FILE_PATH_ID || id == POSITION_ID).await?;
    while let Some(rows) = reader.next().await? {
        for row in rows {
            let (Cell::Bytes(path), Cell::Integer(position)) = (row.get(FILE_PATH_ID), row.get(POSITION_ID)) else {
                return Err(malformed(format_args!("a delete in {} has no path or position", file.path)));
            };
            visit(path, *position);
        }
    }
    Ok(())
}

/// Opens a file to read the columns `ids`, which may be in structs. With `None`, it reads all current columns.
pub(crate) async fn open<'a>(table: &'a Table, file: &'a DataFile, ids: Option<&[i32]>) -> Result<FileReader<'a>> {
    let schema = &table.metadata.schema;
    let is_wanted = |top: i32| match ids {
        Some(ids) => ids.contains(&top) || schema.field(top).is_some_and(|field| ids.iter().any(|id| field.find(*id).is_some())),
        None => schema.field(top).is_some(),
    };
    let reader = FileReader::open(&table.storage, file, is_wanted).await?;
    let partitioner = table.metadata.partitioner(file.spec_id)?;
    if !file.is_delete() && partitioner.identity_columns().any(|id| !reader.has_column(id)) {
        return Err(Error::failed(format_args!("cannot read {}: it omits a partition column", file.path)));
    }
    Ok(reader)
}

/// The least and the greatest value that `file` may have in the column `id`. `None` if that is unknown.
pub(crate) fn bounds(table: &Table, file: &DataFile, id: i32) -> Option<(Cell, Cell)> {
    let kind = &table.metadata.schema.field(id)?.kind;
    let (lower, upper) = file.metrics.bounds(id)?;
    Cell::from_bound(lower, kind).zip(Cell::from_bound(upper, kind))
}

pub(crate) fn is_less(a: &Cell, b: &Cell) -> bool {
    a.compare(b) == Some(Ordering::Less)
}

/// The latest rows that have the values of `wanted` in the ID columns `keys`, by their [`Row::key`].
pub(crate) async fn look_up(table: &Table, keys: &[i32], wanted: &[Row]) -> Result<HashMap<Vec<u8>, Row>> {
    let contents = Contents::read(table).await?;
    let deletes = PositionDeletes::index(table, &contents).await?;
    let mut missing = HashMap::<_, _>::from_iter(wanted.iter().map(|row| (row.key(keys), row)));
    let mut found = HashMap::new();
    // An equality delete with a later number would have removed the latest row, and all earlier ones too.
    let mut files = [contents.of(Content::EqualityDeletes), contents.of(Content::Data)].concat();
    files.retain(|entry| !entry.file.is_delete() || BTreeSet::by_insert(&entry.file.equality_ids) == BTreeSet::by_insert(keys));
    files.retain(|entry| !entry.file.is_delete() || entry.file.partition.is_empty());
    files.sort_by_key(|entry| (entry.number(), !entry.file.is_delete()));
    for entry in files.into_iter().rev() {
        let ranges = Vec::from_iter(keys.iter().filter_map(|id| Some((*id, bounds(table, &entry.file, *id)?))));
        let may_have = |row: &Row| ranges.iter().all(|(id, (lower, upper))| !is_less(row.get(*id), lower) && !is_less(upper, row.get(*id)));
        if !missing.values().any(|row| may_have(row)) {
            continue;
        }
        let mut matches = matching_rows(table, &entry.file, keys, |key| missing.contains_key(key)).await?;
        if !matches.is_empty() && !entry.file.is_delete() {
            let deleted = deletes.positions(table, entry).await?;
            matches.retain(|(position, _)| deleted.binary_search(position).is_err());
            read_rows(table, &entry.file, &matches, &mut found).await?;
        }
        missing.retain(|key, _| matches.iter().all(|(_, matched)| matched != key));
    }
    Ok(found)
}

/// The position and the key of each row of `file` whose key in the columns `ids` is `wanted`.
pub(crate) async fn matching_rows(
    table: &Table,
    file: &DataFile,
    ids: &[i32],
    wanted: impl Fn(&[u8]) -> bool,
) -> Result<Vec<(i64, Vec<u8>)>> {
    let mut reader = open(table, file, Some(ids)).await?;
    let mut positions = 0..;
    let mut matches = Vec::new();
    while let Some(rows) = reader.next().await? {
        let keys = rows.iter().zip(&mut positions).map(|(row, position)| (position, row.key(ids)));
        matches.extend(keys.filter(|(_, key)| wanted(key)));
    }
    Ok(matches)
}

/// Adds the rows at the positions of `matches`, which ascend, under their keys.
async fn read_rows(table: &Table, file: &DataFile, matches: &[(i64, Vec<u8>)], found: &mut HashMap<Vec<u8>, Row>) -> Result<()> {
    let mut reader = open(table, file, None).await?;
    let mut matches = matches.iter().peekable();
    let mut positions = 0..;
    while matches.peek().is_some()
        && let Some(rows) = reader.next().await?
    {
        for (row, position) in rows.into_iter().zip(&mut positions) {
            if let Some((_, key)) = matches.next_if(|(wanted, _)| *wanted == position) {
                found.insert(key.clone(), row);
            }
        }
    }
    Ok(())
}

//! Decodes the rows of a change, and fills in the values that the server does not log.

use milena_connect_api::{Error, Result, Value};
use pg_walstream::TupleData;

use super::catalog::{Catalog, Lookup};
use super::client::Text;
use super::relation::Relation;
use crate::PLACEHOLDER;
use crate::capture::output::Change;
use crate::capture::table::Row;

/// A change with its rows in text form.
pub(super) enum Logged<'a> {
    Insert(&'a TupleData),
    Update(Option<Old<'a>>, &'a TupleData),
    Delete(Old<'a>),
}

#[derive(Clone, Copy)]
pub(super) struct Old<'a> {
    pub(super) tuple: &'a TupleData,
    /// Otherwise it has only the replica identity, and nulls for the other columns.
    pub(super) is_complete: bool,
}

struct Completed {
    row: Row,
    /// With repairs, whether a value is missing because a later change has deleted the row or changed its key. A copy then drops the row
    /// at once instead of storing a null. A change of the key brings all values again.
    is_gone: bool,
}

impl Old<'_> {
    fn mark(self, change: Change) -> Change {
        if self.is_complete { change } else { Change::Partial(Box::new(change)) }
    }
}

impl Logged<'_> {
    /// An update without its old row keeps its key.
    pub(super) fn may_remove_rows(&self) -> bool {
        !matches!(self, Self::Insert(_) | Self::Update(None, _))
    }

    pub(super) async fn decode(self, catalog: &Catalog, relation: &Relation, transaction: u32) -> Result<Change> {
        Ok(match self {
            Self::Insert(new) => Change::Insert(complete(catalog, relation, new, None, transaction).await?.row),
            Self::Update(None, new) => {
                let Completed { row, is_gone } = complete(catalog, relation, new, None, transaction).await?;
                if is_gone { Change::Delete(row) } else { Change::Update(None, row) }
            }
            Self::Update(Some(old), new) => {
                let before = decode(relation, old.tuple)?;
                let Completed { row, is_gone } = complete(catalog, relation, new, Some((old, &before)), transaction).await?;
                let before = fill(relation, old, before, Some(&row));
                old.mark(if is_gone { Change::Delete(before) } else { Change::Update(Some(before), row) })
            }
            Self::Delete(old) => old.mark(Change::Delete(fill(relation, old, decode(relation, old.tuple)?, None))),
        })
    }
}

/// Gives the required fields of a partial old row a value, as Debezium does. A column of the record key is never invented: after an
/// update it counts as unchanged, and after a delete it stays null.
fn fill(relation: &Relation, old: Old<'_>, mut row: Row, after: Option<&Row>) -> Row {
    for (index, column) in relation.table.columns.iter().enumerate().filter(|(_, column)| !old.is_complete && !column.in_key) {
        row[index] = match after {
            _ if row[index] != Value::Null => continue,
            Some(after) if column.is_in_record_key() => after[index].clone(),
            _ if column.required && !column.is_in_record_key() => column.default.clone().unwrap_or_else(|| relation.codecs[index].zero()),
            _ => continue,
        };
    }
    row
}

/// Decodes a new row, and fills in the TOAST values that the update left unchanged and the server did not log.
async fn complete(
    catalog: &Catalog,
    relation: &Relation,
    new: &TupleData,
    old: Option<(Old<'_>, &Row)>,
    transaction: u32,
) -> Result<Completed> {
    let (table, mut row) = (&relation.table, decode(relation, new)?);
    let mut missing: Vec<usize> =
        (0..row.len()).filter(|index| new.columns[*index].is_unchanged() && table.columns[*index].is_used()).collect();
    let old_cell = |index: usize| old.map(|(old, row)| (&old.tuple.columns[index], &row[index])).filter(|(cell, _)| cell.is_text());
    missing.retain(|index| old_cell(*index).map(|(_, value)| row[*index] = value.clone()).is_none());
    if missing.is_empty() {
        return Ok(Completed { row, is_gone: false });
    }
    let has_new_key = old.is_some_and(|(_, before)| table.key_values(before).ne(table.key_values(&row)));
    let key_cells = (0..row.len()).filter(|index| table.columns[*index].in_key);
    let key: Vec<Text> = key_cells.map(|index| Text(new.columns[index].as_string().or_else(|| old_cell(index)?.0.as_string()))).collect();
    let text = catalog.settings.config.string(PLACEHOLDER.name)?;
    for index in missing {
        let placeholder = relation.codecs[index].placeholder(text).filter(|_| !table.columns[index].is_in_record_key());
        // Under a new key, no earlier record has the value.
        let needs_lookup = !key.is_empty() && (has_new_key || placeholder.is_none());
        let lookup = if needs_lookup { Some(catalog.current_value(relation, index, &key, transaction).await?) } else { None };
        row[index] = match lookup {
            Some(Lookup::Value(value)) => value,
            Some(_) if !catalog.settings.repairs => placeholder.unwrap_or_default(),
            Some(Lookup::Null) => Value::Null,
            Some(Lookup::NoRow) => return Ok(Completed { row, is_gone: true }),
            Some(Lookup::NoColumn) => {
                return Err(
                    table.blame(&table.columns[index], Error::data("the log lacks its large value, and the table has changed since"))
                );
            }
            None => placeholder.unwrap_or_default(),
        };
    }
    Ok(Completed { row, is_gone: false })
}

/// Unchanged TOAST values are null.
fn decode(relation: &Relation, tuple: &TupleData) -> Result<Row> {
    let (table, count) = (&relation.table, tuple.columns.len());
    if count != table.columns.len() {
        return Err(Error::failed(format_args!("a row of {} has {count} columns instead of {}", table.name, table.columns.len())));
    }
    let values = table.columns.iter().zip(&tuple.columns).enumerate().map(|(index, (column, cell))| match cell.data_type {
        _ if !column.is_used() => Ok(Value::Null),
        b'n' | b'u' => Ok(Value::Null),
        _ => relation.parse(index, cell.as_bytes()),
    });
    values.collect()
}

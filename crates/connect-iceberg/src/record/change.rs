//! Decides what a record asks of a table: to add a row, to replace the row of a key, or to delete it.

use milena_connect_api::support::{Placeholder, TableDefinition, is_partial_row};
use milena_connect_api::{Error, Record, Result};

use super::convert::{Mapping, check_required};
use super::{Part, envelope, in_field, primitive};
use crate::format::cell::{Cell, Row};
use crate::format::schema::{Field, Kind, named};

const IGNORE_KEYS: &str = "set iceberg.tables.ignore-keys=true, or --key-format none";

/// How records are read.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    pub(crate) mapping: Mapping,
    pub(crate) upserts: bool,
    /// Whether only the value identifies a row. It does not apply to Debezium's events.
    pub(crate) ignores_keys: bool,
    /// The field that has the operation.
    pub(crate) cdc_field: Option<String>,
    pub(crate) placeholder: Placeholder,
}

#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) is_delete: bool,
    /// The new row. A delete has the old one, or null.
    pub(crate) row: Part<'a>,
    pub(crate) key: Part<'a>,
    form: Form<'a>,
    /// Whether it is a flattened row whose nulls stand for values that the source has not logged.
    pub(crate) is_partial: bool,
    /// That of the source's table, if capture repairs its copies.
    definition: Option<TableDefinition<'a>>,
}

#[derive(Clone, Copy)]
enum Form<'a> {
    Plain,
    /// A value with the operation in one of its fields.
    Flattened,
    /// An update has its old row, or null.
    Event(Option<Part<'a>>),
    Truncation,
}

impl<'a> Request<'a> {
    /// The definition by which a truncation replaces the table.
    pub(crate) fn replacement(self) -> Option<TableDefinition<'a>> {
        self.definition.filter(|_| matches!(self.form, Form::Truncation))
    }

    /// Whether the source's table is known to have no key.
    pub(crate) fn is_keyless(self) -> bool {
        self.definition.is_some_and(|definition| !definition.has_key())
    }

    /// Whether it is a change event with a row of a database's table.
    pub(crate) fn is_event(self) -> bool {
        matches!(self.form, Form::Event(_))
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum Change {
    Append(Row),
    Upsert {
        row: Row,
        /// The columns that keep the values of the row that it replaces.
        unchanged: Vec<i32>,
        /// The old ID columns, if the update has changed them.
        moved_from: Option<Row>,
    },
    /// With the ID columns.
    Delete(Row),
    /// For a table without a key.
    Exchange {
        old: Option<Row>,
        new: Option<Row>,
    },
    Truncate,
    /// A later record has the whole row.
    Nothing,
}

impl Rules {
    /// `None` for a record that changes no table.
    pub(crate) fn request<'a>(&self, record: &'a Record) -> Result<Option<Request<'a>>> {
        let (key, value) = (Part::of(&record.key), Part::of(&record.value));
        let request = |is_delete, row, form| {
            let is_ignored = self.ignores_keys && !matches!(form, Form::Event(_));
            let is_partial = matches!(form, Form::Plain | Form::Flattened) && is_partial_row(record);
            let definition = value.schema.filter(|_| matches!(form, Form::Event(_) | Form::Truncation)).and_then(TableDefinition::of);
            Ok(Some(Request { is_delete, row, key: if is_ignored { Part::NULL } else { key }, form, is_partial, definition }))
        };
        if value.is_null() {
            if self.upserts && !key.is_null() {
                return request(true, Part::NULL, Form::Plain);
            }
            return Ok(None);
        }
        envelope::check_shape(value)?;
        if let Some(field) = &self.cdc_field {
            return match value.at(field).and_then(Part::text).map(str::to_uppercase).as_deref() {
                Some("I" | "C" | "R" | "U") => request(false, value, Form::Flattened),
                Some("D") => request(true, value, Form::Flattened),
                _ => Err(in_field(field)(Error::data("expected the operation I, C, R, U or D"))),
            };
        }
        let operation = if self.upserts { envelope::operation(value)? } else { None };
        let image = |name| value.member(name).filter(|image| image.is_object());
        let before = || image("before").unwrap_or(Part::NULL);
        let after = || image("after").ok_or_else(|| Error::data("field after: the change event has no new row"));
        match operation {
            None => request(false, value, Form::Plain),
            Some("c" | "r") => request(false, after()?, Form::Event(None)),
            Some("u") => request(false, after()?, Form::Event(Some(before()))),
            Some("d") => request(true, before(), Form::Event(None)),
            Some("t") => request(true, Part::NULL, Form::Truncation),
            Some(_) => Err(Error::data("field op: expected c, r, u, d or t")),
        }
    }

    /// `keys` are the ID columns, which only upserts have.
    pub(crate) fn change(&self, request: Request<'_>, fields: &[Field], keys: &[i32]) -> Result<Change> {
        if !self.upserts {
            return self.mapping.row(fields, request.row).map(Change::Append);
        }
        if matches!(request.form, Form::Truncation) {
            return Ok(Change::Truncate);
        }
        if request.is_keyless() {
            return self.exchange(request, fields);
        }
        let id_column =
            |id: &i32| fields.iter().find(|field| field.id == *id).ok_or_else(|| Error::failed("an ID column has been dropped"));
        let columns = keys.iter().map(id_column).collect::<Result<Vec<_>>>()?;
        self.check_event_key(request, &columns)?;
        let mut unchanged = Vec::new();
        let omits = |field: &Field, part: Part<'_>| {
            let is_unchanged = self.placeholder.matches(part.value) && !keys.contains(&field.id);
            unchanged.extend(is_unchanged.then_some(field.id));
            is_unchanged
        };
        let mut row = if request.is_delete { Row::default() } else { self.mapping.partial_row(fields, request.row, omits)? };
        for field in &columns {
            let cell = self.key_cell(request, field, row.get(field.id), keys.len()).map_err(in_field(&field.name))?;
            row.set(field.id, cell);
        }
        if request.is_delete {
            return Ok(Change::Delete(row));
        }
        if request.is_partial {
            unchanged.extend(fields.iter().filter(|field| row.get(field.id).is_null()).map(|field| field.id));
        }
        check_required(fields, &row, &unchanged)?;
        let moved_from = self.old_id(request, &columns, &row)?;
        Ok(Change::Upsert { row, unchanged, moved_from })
    }

    fn exchange(&self, request: Request<'_>, fields: &[Field]) -> Result<Change> {
        let row = |part: Part<'_>| match part.is_null() {
            true => Err(Error::data("the change has neither a key nor its old row; set REPLICA IDENTITY FULL in the source")),
            false => self.mapping.row(fields, part).map(Some),
        };
        Ok(match request.form {
            _ if request.is_delete => Change::Exchange { old: row(request.row)?, new: None },
            Form::Event(Some(before)) => Change::Exchange { old: row(before)?, new: row(request.row)? },
            _ => Change::Exchange { old: None, new: row(request.row)? },
        })
    }

    /// The part of the record's key for the ID column `name`, which is one of `count`.
    pub(crate) fn key_part<'a>(&self, key: Part<'a>, name: &str, count: usize) -> Option<Part<'a>> {
        if key.is_object() { self.member(key, name) } else { Some(key).filter(|key| count == 1 && !key.is_null()) }
    }

    /// Outside its key, the old row of a change can be missing or have invented values. Changes are also ordered only by their keys.
    fn check_event_key(&self, request: Request<'_>, columns: &[&Field]) -> Result<()> {
        let key = request.key;
        if matches!(request.form, Form::Plain) && !request.is_delete || key.is_null() {
            return Ok(());
        }
        let count = if key.is_object() { key.members().count() } else { 1 };
        if count == columns.len() && columns.iter().all(|field| self.key_part(key, &field.name, count).is_some()) {
            return Ok(());
        }
        let names = Vec::from_iter(columns.iter().map(|field| &field.name));
        Err(Error::data(format_args!(
            "the key of the change is not the ID columns {names:?}, so an update or delete could miss its row; use the key's fields as ID \
             columns, or set message.key.columns and REPLICA IDENTITY FULL in the source"
        )))
    }

    /// `in_row` is what the new row has in the column.
    fn key_cell(&self, request: Request<'_>, field: &Field, in_row: &Cell, count: usize) -> Result<Cell> {
        let in_key = self.key_part(request.key, &field.name, count);
        // Two keys that were rounded could become one row.
        if matches!(field.kind, Kind::Time | Kind::Timestamp | Kind::TimestampTz) {
            let mut parts = in_key.into_iter().chain(self.member(request.row, &field.name)).filter(|part| !part.is_null());
            parts.try_for_each(|part| primitive::convert(part.branch(), &field.kind).map(drop))?;
        }
        if !in_row.is_null() {
            // A tombstone has only the key, and would miss a row that is stored under another value.
            if in_key.is_some_and(|key| self.mapping.cell(field, key).as_ref() != Ok(in_row)) {
                let remedy = if matches!(request.form, Form::Event(_)) { "check key.converter" } else { IGNORE_KEYS };
                return Err(Error::data(format_args!("the record's key has another value for this ID column; {remedy}")));
            }
            return Ok(in_row.clone());
        }
        let in_old_row = self.member(request.row, &field.name);
        match in_key.into_iter().chain(in_old_row).find(|part| !part.is_null()) {
            Some(part) => self.mapping.cell(field, part),
            None if self.ignores_keys => Err(Error::data("the value lacks this ID column, and keys are ignored")),
            None => Err(Error::data("neither the key nor the value has this ID column")),
        }
    }

    /// The ID columns before an update, if they differ from those of `row`. With a key, a source sends a delete and a create instead.
    fn old_id(&self, request: Request<'_>, columns: &[&Field], row: &Row) -> Result<Option<Row>> {
        let Form::Event(Some(before)) = request.form else { return Ok(None) };
        let has_key = !request.key.is_null();
        let mut cells = Vec::new();
        for field in columns {
            match self.member(before, &field.name).filter(|part| !part.is_null()) {
                Some(part) => cells.push((field.id, self.mapping.cell(field, part).map_err(in_field(&field.name))?)),
                None if has_key => {}
                None => {
                    let problem = "an update without a key needs the old value of this ID column; set REPLICA IDENTITY FULL in the source";
                    return Err(in_field(&field.name)(Error::data(problem)));
                }
            }
        }
        match cells.iter().any(|(id, cell)| row.get(*id) != cell) {
            false => Ok(None),
            true if has_key => Err(Error::data("field before: the update changes its own key; expected a delete and a create")),
            true => Ok(Some(Row::new(cells))),
        }
    }

    fn member<'a>(&self, part: Part<'a>, name: &str) -> Option<Part<'a>> {
        let is_same = |other: &str| self.mapping.ignores_case && other.to_lowercase() == name.to_lowercase();
        part.member(name).or_else(|| part.members().flatten().find(|(other, _)| is_same(other)).map(|(_, member)| member))
    }
}

/// The IDs of the columns `names`, which must be able to identify a row.
pub(crate) fn key_ids(fields: &[Field], names: &[String], ignores_case: bool) -> Result<Vec<i32>> {
    let id = |name: &String| match named(fields, name, ignores_case) {
        Some(field) if field.kind.is_primitive() && !matches!(field.kind, Kind::Float | Kind::Double) => Ok(field.id),
        Some(field) => Err(in_field(name)(Error::data(format_args!("an ID column cannot be a {}", field.kind)))),
        None => Err(in_field(name)(Error::data("this ID column is not a top-level column of the table"))),
    };
    let mut ids = names.iter().map(id).collect::<Result<Vec<_>>>()?;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}

/// The names of the fields of a record's key.
pub(crate) fn key_names(key: Part<'_>) -> Vec<String> {
    key.members().flatten().map(|(name, _)| name.to_owned()).collect()
}

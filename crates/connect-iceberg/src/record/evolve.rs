//! Derives the schema that a record needs: it adds columns, widens or replaces them, and makes them optional.

use std::collections::BTreeMap;

use milena_connect_api::{Error, Result, Type, Value};

use super::convert::Mapping;
use super::{Part, in_field, primitive, widening};
use crate::format::schema::{Field, Kind, Schema, named, position};

/// Keys that are data, such as IDs in a JSON object, would otherwise add columns without end.
const MAX_COLUMNS: usize = 2000;
const MAX_DEPTH: usize = 16;

/// The types that the user has stated, by the names of a column and of the structs around it, joined with dots.
pub(crate) type Stated = BTreeMap<String, Kind>;

/// What decides the types of columns besides the records.
#[derive(Clone, Copy)]
pub(crate) struct Limits<'a> {
    pub(crate) mapping: Mapping,
    pub(crate) stated: &'a Stated,
    /// The ID columns, which stay required and keep their IDs.
    pub(crate) keys: &'a [i32],
    /// Further columns that keep their IDs.
    pub(crate) fixed: &'a [i32],
}

struct Evolution<'a> {
    mapping: Mapping,
    limits: Limits<'a>,
    /// The names that lead to the current column.
    path: Vec<String>,
    /// The highest column ID that the table has ever had.
    last_id: i32,
    identifiers: &'a [i32],
    /// Only a new table can get required columns.
    may_require: bool,
    added: usize,
}

/// The schema of a new table for `row`.
pub(crate) fn first_schema(limits: Limits<'_>, row: Part<'_>) -> Result<Schema> {
    let Limits { mapping, .. } = limits;
    let mut evolution =
        Evolution { mapping, limits, path: Vec::new(), last_id: 0, identifiers: &[], may_require: !mapping.forces_optional, added: 0 };
    let mut fields = Vec::new();
    evolution.members(&mut fields, row, 0)?;
    if fields.is_empty() {
        return Err(Error::data("the record has no field from which a column could be created"));
    }
    Ok(Schema { fields, ..Schema::default() })
}

/// `schema` with the changes that `row` needs. `row` may still not fit. A column that is replaced has a new ID.
pub(crate) fn evolved(limits: Limits<'_>, schema: &Schema, last_id: i32, row: Part<'_>) -> Result<Schema> {
    let (mapping, identifiers) = (limits.mapping, [&schema.identifiers[..], limits.keys].concat());
    let mut evolution = Evolution { mapping, limits, path: Vec::new(), last_id, identifiers: &identifiers, may_require: false, added: 0 };
    let mut changed = schema.clone();
    evolution.members(&mut changed.fields, row, 0)?;
    if evolution.added > 0 && changed.fields.iter().map(Field::leaves).sum::<usize>() > MAX_COLUMNS {
        return Err(too_many_columns());
    }
    Ok(changed)
}

impl Evolution<'_> {
    fn members(&mut self, fields: &mut Vec<Field>, part: Part<'_>, depth: usize) -> Result<()> {
        let mut present = Vec::new();
        let part = part.for_struct(fields);
        let first_branch = part.first_branch(fields);
        for member in part.members() {
            let (name, member) = member?;
            if first_branch == Some(name) {
                continue;
            }
            let member = self.mapping.or_default(part, member);
            self.path.push(name.to_owned());
            match position(fields, name, self.mapping.ignores_case) {
                Some(index) => {
                    present.extend((!member.is_null()).then_some(index));
                    self.adapt(&mut fields[index], member, depth).map_err(in_field(name))?;
                }
                None => {
                    if let Some(field) = self.new_field(name, member, depth).map_err(in_field(name))? {
                        check_name(fields, name).map_err(in_field(name))?;
                        fields.push(field);
                        present.push(fields.len() - 1);
                    }
                }
            }
            self.path.pop();
        }
        for (index, field) in fields.iter_mut().enumerate().filter(|_| !part.is_null()) {
            field.is_required &= present.contains(&index) || self.identifiers.iter().any(|id| field.find(*id).is_some());
        }
        Ok(())
    }

    fn stated(&self) -> Option<&Kind> {
        if self.limits.stated.is_empty() { None } else { self.limits.stated.get(&self.path.join(".")) }
    }

    /// Changes an existing column for `part`.
    fn adapt(&mut self, field: &mut Field, part: Part<'_>, depth: usize) -> Result<()> {
        let content = content_id(field);
        self.adapt_type(field, part, depth)?;
        if content_id(field) != content {
            renew(field, &mut self.last_id);
        }
        Ok(())
    }

    fn adapt_type(&mut self, field: &mut Field, part: Part<'_>, depth: usize) -> Result<()> {
        match &mut field.kind {
            Kind::Struct(fields) if part.is_object() || part.is_null() => self.members(fields, part, depth + 1),
            Kind::List(element) => {
                let items = if let Value::Array(items) = part.value { &items[..] } else { &[] };
                self.adapt_to_all(element, items.iter(), part.item_schema(), depth)
            }
            Kind::Map(_, values) => {
                let entries = if let Value::Map(entries) = part.value { &entries[..] } else { &[] };
                self.adapt_to_all(values, entries.iter().map(|(_, value)| value), part.entry_schemas().1, depth)
            }
            _ if self.stated().is_some() => Ok(()),
            kind => {
                let part = part.branch();
                // New columns for decimals and for values without a schema are as wide as possible, which is no evidence by itself.
                let is_declared = part.schema.is_some() && !matches!(kind, Kind::Decimal { .. });
                // A float that was written for 0.1 would no longer read as 0.1 in a double column.
                let may_widen = *kind != Kind::Float && !part.is_null();
                let is_needed = is_declared || may_widen && primitive::convert(part, kind).is_err();
                if let Some(wider) = primitive::kind_of(part).filter(|wider| is_needed && kind.widens_to(wider)) {
                    *kind = wider;
                }
                let may_replace = !self.identifiers.contains(&field.id) && !self.limits.fixed.contains(&field.id);
                if let Some(wider) = widening::replacement(kind, part)
                    && may_replace
                    && !part.is_null()
                    && primitive::convert(part, kind).is_err()
                {
                    *kind = wider;
                    renew(field, &mut self.last_id);
                }
                Ok(())
            }
        }
    }

    /// Changes the elements of a list, or the values of a map.
    fn adapt_to_all<'a>(
        &mut self,
        element: &mut Field,
        values: impl Iterator<Item = &'a Value>,
        schema: Option<&milena_connect_api::Schema>,
        depth: usize,
    ) -> Result<()> {
        self.adapt(element, Part { value: &Value::Null, schema }, depth + 1)?;
        for value in values {
            element.is_required &= *value != Value::Null;
            self.adapt(element, Part { value, schema }, depth + 1)?;
        }
        Ok(())
    }

    /// `None` if no type follows from `part`.
    fn new_field(&mut self, name: &str, part: Part<'_>, depth: usize) -> Result<Option<Field>> {
        if depth >= MAX_DEPTH {
            return Err(Error::data(format_args!("the value is nested more than {MAX_DEPTH} levels deep")));
        }
        let Some(kind) = self.new_kind(part, depth)? else { return Ok(None) };
        self.added += usize::from(kind.is_primitive());
        if self.added > MAX_COLUMNS {
            return Err(too_many_columns());
        }
        self.last_id += 1;
        let is_required = self.may_require && part.schema.is_some_and(|schema| !schema.is_optional());
        Ok(Some(Field::new(self.last_id, name, is_required, kind)))
    }

    fn new_kind(&mut self, part: Part<'_>, depth: usize) -> Result<Option<Kind>> {
        // The type that is stated for a list is that of its elements.
        let is_list = matches!(part.value, Value::Array(_)) || part.item_schema().is_some();
        if let Some(kind) = self.stated().filter(|_| !is_list).cloned().or_else(|| primitive::kind_of(part)) {
            return Ok(Some(kind));
        }
        let typed = |schema| Part { value: &Value::Null, schema: Some(schema) };
        let optional = |field: Field| Box::new(Field::new(field.id, &field.name, false, field.kind));
        match (part.schema.map(|schema| schema.kind()), part.value) {
            (Some(Type::Array(item)), _) => Ok(self.new_field("element", typed(item), depth + 1)?.map(optional).map(Kind::List)),
            (Some(Type::Map(keys, values)), _) => {
                let key = self.new_field("key", typed(keys), depth + 1)?.map(|key| Box::new(Field::new(key.id, "key", true, key.kind)));
                let value = self.new_field("value", typed(values), depth + 1)?.map(optional);
                Ok(key.zip(value).map(|(key, value)| Kind::Map(key, value)))
            }
            (_, Value::Array(items)) => self.new_element(items, depth + 1).map(|element| element.map(optional).map(Kind::List)),
            _ => {
                let mut fields = Vec::new();
                self.members(&mut fields, part, depth + 1)?;
                Ok((!fields.is_empty()).then_some(Kind::Struct(fields)))
            }
        }
    }

    /// The element of a list without a schema.
    fn new_element(&mut self, items: &[Value], depth: usize) -> Result<Option<Field>> {
        let mut element = None;
        for value in items {
            let item = Part { value, schema: None };
            match &mut element {
                Some(element) => self.adapt(element, item, depth)?,
                None => element = self.new_field("element", item, depth)?,
            }
        }
        // An empty list has the stated type too.
        element.map_or_else(|| self.new_field("element", Part::NULL, depth), |element| Ok(Some(element)))
    }
}

/// The ID of a list's element, or of a map's value. Iceberg lets it change only together with that of the list or map.
fn content_id(field: &Field) -> Option<i32> {
    if let Kind::List(content) | Kind::Map(_, content) = &field.kind { Some(content.id) } else { None }
}

/// Makes it a new column, which cannot be required.
fn renew(field: &mut Field, last_id: &mut i32) {
    field.renumber(last_id);
    field.is_required = false;
}

/// Most query engines ignore the case of names, and could not read the table.
fn check_name(fields: &[Field], name: &str) -> Result<()> {
    if name.is_empty() {
        return Err(Error::data("a column needs a name"));
    }
    let Some(other) = named(fields, name, true) else { return Ok(()) };
    let remedy = "set iceberg.tables.schema-case-insensitive=true, or rename it with the transform ReplaceField";
    Err(Error::data(format_args!("it differs from the column {} only in case; {remedy}", other.name)))
}

fn too_many_columns() -> Error {
    Error::data(format_args!("the table would have more than {MAX_COLUMNS} columns; state the type string for open-ended objects"))
}

/// `schema` in which each column has its stated type.
pub(crate) fn restated(limits: Limits<'_>, schema: &Schema, mut last_id: i32) -> Result<Schema> {
    let fixed = [&schema.identifiers[..], limits.keys, limits.fixed].concat();
    let mut changed = schema.clone();
    for field in &mut changed.fields {
        restate(Limits { fixed: &fixed, ..limits }, &field.name.clone(), field, &mut last_id)?;
    }
    Ok(changed)
}

fn restate(limits: Limits<'_>, path: &str, field: &mut Field, last_id: &mut i32) -> Result<()> {
    let content = content_id(field);
    let is_fixed = limits.fixed.iter().any(|id| field.find(*id).is_some());
    match (&mut field.kind, limits.stated.get(path)) {
        (Kind::List(element), _) => restate(limits, path, element, last_id)?,
        (Kind::Struct(members), None) => {
            members.iter_mut().try_for_each(|member| restate(limits, &format!("{path}.{}", member.name), member, last_id))?;
        }
        (_, None) => {}
        (kind, Some(wanted)) if kind == wanted || kind.widens_to(wanted) => *kind = wanted.clone(),
        (kind, Some(wanted)) if is_fixed => {
            return Err(Error::config(format_args!(
                "the column {path} has the type {kind}, and identifies, partitions or sorts the rows; write to a new table for {wanted}"
            )));
        }
        (kind, Some(wanted)) => {
            *kind = wanted.clone();
            renew(field, last_id);
        }
    }
    if content_id(field).is_some_and(|id| Some(id) != content) {
        renew(field, last_id);
    }
    Ok(())
}

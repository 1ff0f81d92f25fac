//! Turns records into rows of a table. A value arrives exactly but for digits below a microsecond, or its record is refused with the name
//! of the field.

pub(crate) mod change;
pub(crate) mod convert;
mod envelope;
pub(crate) mod evolve;
pub(crate) mod names;
pub(crate) mod primitive;
#[cfg(test)]
mod tests;
pub(crate) mod times;
pub(crate) mod widening;

use milena_connect_api::{Data, Error, Result, Schema, Type, Value};

use crate::format::schema::{Field, Kind, named};

const UNION: &str = "io.confluent.connect.avro.Union";

/// A part of a record, with its schema if it has one.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) value: &'a Value,
    pub(crate) schema: Option<&'a Schema>,
}

impl<'a> Part<'a> {
    const NULL: Self = Self { value: &Value::Null, schema: None };

    pub(crate) fn of(data: &'a Data) -> Self {
        Self { value: &data.value, schema: data.schema.as_ref() }
    }

    pub(crate) fn is_null(self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Whether it can have named members: a struct, or a map such as a JSON object.
    pub(crate) fn is_object(self) -> bool {
        matches!(self.value, Value::Struct(_) | Value::Map(_))
    }

    pub(crate) fn text(self) -> Option<&'a str> {
        if let Value::String(text) = self.value { Some(text) } else { None }
    }

    /// The type of a new column for it, if that is a primitive.
    pub(crate) fn primitive_kind(self) -> Option<Kind> {
        primitive::kind_of(self)
    }

    /// For an Avro union of several types, the branch that is set, and otherwise the part itself.
    fn branch(self) -> Self {
        if !matches!(self.value, Value::Struct(_)) || self.logical_name() != UNION {
            return self;
        }
        self.members().flatten().map(|(_, member)| member).find(|member| !member.is_null()).unwrap_or(self)
    }

    /// If this is a union and `fields` were created for one of its records, before it had other types: the name of that branch.
    fn first_branch(self, fields: &[Field]) -> Option<&'a str> {
        let branches = self.schema.filter(|schema| schema.name() == Some(UNION))?.fields();
        let is_own = |name: &str| named(fields, name, false).is_some() && branches.iter().all(|branch| branch.name != name);
        let shared = |branch: &&milena_connect_api::Field| branch.schema.fields().iter().filter(|field| is_own(&field.name)).count();
        let best = branches.iter().rev().max_by_key(shared).filter(|branch| shared(branch) > 0)?;
        // An earlier release gave that branch a struct of its own, which stays in use.
        named(fields, &best.name, false).is_none().then_some(best.name.as_str())
    }

    /// What to write to a struct with `fields`. The first record of a union keeps its columns.
    fn for_struct(self, fields: &[Field]) -> Self {
        self.first_branch(fields).and_then(|name| self.member(name)).filter(|branch| !branch.is_null()).unwrap_or(self)
    }

    /// The name of its logical type, or an empty string.
    fn logical_name(self) -> &'a str {
        self.schema.and_then(Schema::name).unwrap_or_default()
    }

    /// The fields of a struct, or the entries of a map. A null that has the schema of a struct has null fields.
    pub(crate) fn members(self) -> impl Iterator<Item = Result<(&'a str, Self)>> {
        let (fields, values, entries): (&[_], &[_], &[_]) = match self.value {
            Value::Struct(row) => (row.schema().fields(), row.values(), &[]),
            Value::Map(entries) => (&[], &[], entries),
            Value::Null => (self.schema.map(Schema::fields).unwrap_or_default(), &[], &[]),
            _ => (&[], &[], &[]),
        };
        let of_struct = fields.iter().enumerate().map(move |(index, field)| {
            Ok((field.name.as_str(), Self { value: values.get(index).unwrap_or(&Value::Null), schema: Some(&field.schema) }))
        });
        let of_map = entries.iter().map(move |(key, value)| match key {
            Value::String(name) => Ok((name.as_str(), Self { value, schema: self.entry_schemas().1 })),
            other => Err(Error::data(format_args!("expected the name of a field, found a map key of type {}", other.type_name()))),
        });
        of_struct.chain(of_map)
    }

    pub(crate) fn member(self, name: &str) -> Option<Self> {
        self.members().flatten().find(|(own, _)| *own == name).map(|(_, member)| member)
    }

    /// The member with this name, or with this path of names.
    pub(crate) fn at(self, path: &str) -> Option<Self> {
        self.member(path).or_else(|| path.split('.').try_fold(self, Self::member))
    }

    fn item_schema(self) -> Option<&'a Schema> {
        if let Type::Array(item) = self.schema?.kind() { Some(item) } else { None }
    }

    /// The schemas of a map's keys and values.
    fn entry_schemas(self) -> (Option<&'a Schema>, Option<&'a Schema>) {
        match self.schema.map(Schema::kind) {
            Some(Type::Map(keys, values)) => (Some(keys), Some(values)),
            _ => (None, None),
        }
    }
}

/// Names the field that an error is about.
fn in_field(name: &str) -> impl Fn(Error) -> Error {
    move |error| error.within_field(name).context(format_args!("field {}", name.escape_debug()))
}

//! Connect's data as Avro.

mod read;

use milena_connect_api::{Decimal, Error, Result, Schema, Struct, Type, Value, support};
use milena_schema::avro::{Avro, Datum, Field, Id, Kind, Node};

pub(crate) use self::read::{connect_schema, read};
use crate::converter::{Style, in_field};
use crate::units::Unit;

/// The struct that stands for a union with several non-null branches.
const UNION: &str = "io.confluent.connect.avro.Union";

fn avro_of(schema: &milena_schema::Schema) -> Result<&Avro> {
    schema.as_avro().ok_or_else(|| Error::data("the schema is not Avro"))
}

pub(crate) fn derive(schema: &Schema, style: Style) -> Result<String> {
    support::avro::schema(schema, style.has_connect_properties, style.scrubs_names).map(|json| json.to_string())
}

pub(crate) fn write(target: &milena_schema::Schema, value: &Value, schema: &Schema, style: Style, out: &mut Vec<u8>) -> Result<()> {
    let avro = avro_of(target)?;
    avro.encode(&Writer { avro, style }.datum(avro.root(), value, schema)?, out).map_err(Error::data)
}

struct Writer<'a> {
    avro: &'a Avro,
    style: Style,
}

impl Writer<'_> {
    /// `schema` is that of `value`.
    fn datum(&self, id: Id, value: &Value, schema: &Schema) -> Result<Datum> {
        let node = self.avro.node(id);
        let (key_schema, item_schema) = match schema.kind() {
            Type::Array(item) => (schema, item),
            Type::Map(keys, values) => (keys, values),
            _ => (schema, schema),
        };
        Ok(match (&node.kind, value) {
            (Kind::Union(branches), _) => return self.union(branches, value, schema),
            (Kind::Record { fields, .. }, Value::Struct(row)) => self.record(fields, row)?,
            (Kind::Array(item), Value::Array(items)) => {
                Datum::Array(items.iter().map(|it| self.datum(*item, it, item_schema)).collect::<Result<_>>()?)
            }
            (Kind::Array(item), Value::Map(entries)) => {
                let Some([keys, values]) = entry_fields(self.avro.node(*item)) else { return Err(mismatch(node, value)) };
                let entry = |(key, value): &(Value, Value)| {
                    Ok(Datum::Record(vec![self.datum(keys, key, key_schema)?, self.datum(values, value, item_schema)?]))
                };
                Datum::Array(entries.iter().map(entry).collect::<Result<_>>()?)
            }
            (Kind::Map(values), Value::Map(entries)) => {
                let entry = |(key, value): &(Value, Value)| match key {
                    Value::String(key) => Ok((key.clone(), self.datum(*values, value, item_schema)?)),
                    other => Err(Error::data(format_args!("a map key must be a string, not {}", other.type_name()))),
                };
                Datum::Map(entries.iter().map(entry).collect::<Result<_>>()?)
            }
            (Kind::Bytes | Kind::Fixed { .. }, Value::Decimal(decimal)) => Datum::Bytes(decimal_bytes(node, decimal)?),
            _ => converted(node, value, schema)?.or_else(|| scalar(node, value)).ok_or_else(|| mismatch(node, value))?,
        })
    }

    fn union(&self, branches: &[Id], value: &Value, schema: &Schema) -> Result<Datum> {
        let is_wrapped = |branch: &Id| self.avro.node(*branch).kind.branch_name() == UNION;
        let (value, schema) = match value {
            Value::Struct(row) if row.schema().name() == Some(UNION) && !branches.iter().any(is_wrapped) => {
                let mut members = row.values().iter().zip(row.schema().fields().iter().map(|field| &field.schema));
                members.find(|(value, _)| **value != Value::Null).unwrap_or((&Value::Null, schema))
            }
            value => (value, schema),
        };
        let name = if let Value::Struct(row) = value { row.schema().name() } else { None };
        let named = branches.iter().position(|branch| Some(self.avro.node(*branch).kind.branch_name()) == name);
        let mut problem = Error::data(format_args!("no branch of the union takes {}", value.type_name()));
        for index in named.map_or(0..branches.len(), |index| index..index + 1) {
            if matches!(self.avro.node(branches[index]).kind, Kind::Null) == (*value == Value::Null) {
                match self.datum(branches[index], value, schema) {
                    Ok(datum) => return Ok(Datum::Union(index, Box::new(datum))),
                    Err(error) => problem = error,
                }
            }
        }
        Err(problem)
    }

    fn record(&self, fields: &[Field], row: &Struct) -> Result<Datum> {
        let mut given: Vec<Option<(&Value, &Schema)>> = vec![None; fields.len()];
        for (index, (name, schema, value)) in self.style.members(row).enumerate() {
            let place = fields
                .get(index)
                .filter(|field| field.name == name)
                .map(|_| index)
                .or_else(|| fields.iter().position(|it| it.name == name));
            given[place.ok_or_else(|| Error::data(format_args!("the registered schema has no field {name}")))?] = Some((value, schema));
        }
        let datum = |(field, value): (&Field, Option<(&Value, &Schema)>)| {
            let datum = match (value, &field.default) {
                (Some((value, schema)), _) => self.datum(field.schema, value, schema),
                (None, Some(default)) => self.avro.read_default(field.schema, default).map_err(Error::data),
                (None, None) => Err(Error::data("the record lacks it, and the registered schema has no default")),
            };
            datum.map_err(in_field(&field.name))
        };
        fields.iter().zip(given).map(datum).collect::<Result<_>>().map(Datum::Record)
    }
}

/// The types of `key` and `value`, if a record has just these two fields.
fn entry_fields(node: &Node) -> Option<[Id; 2]> {
    match &node.kind {
        Kind::Record { fields, .. } if fields.iter().map(|field| &field.name).eq(["key", "value"]) => {
            Some([fields[0].schema, fields[1].schema])
        }
        _ => None,
    }
}

/// A date, time or timestamp in the unit of `node`. `None` unless both have a unit.
fn converted(node: &Node, value: &Value, schema: &Schema) -> Result<Option<Datum>> {
    let number = match *value {
        Value::Int32(number) | Value::Date(number) | Value::Time(number) => number.into(),
        Value::Int64(number) | Value::Timestamp(number) => number,
        _ => return Ok(None),
    };
    let target = || Unit::of(node.logical_type().or_else(|| node.properties.get("connect.name")?.as_str())?);
    let Some((from, to)) = Unit::of_schema(schema).and_then(|from| Some((from, target()?))) else { return Ok(None) };
    Ok(match node.kind {
        Kind::Int => Some(Datum::Int(from.convert(number, to)?.try_into().map_err(|_| mismatch(node, value))?)),
        Kind::Long => Some(Datum::Long(from.convert(number, to)?)),
        _ => None,
    })
}

fn scalar(node: &Node, value: &Value) -> Option<Datum> {
    let is_logical = |name: &str| node.logical_type().is_none_or(|own| own == name);
    Some(match (&node.kind, value) {
        (Kind::Null, Value::Null) => Datum::Null,
        (Kind::Boolean, Value::Boolean(value)) => Datum::Boolean(*value),
        (Kind::Int, Value::Int8(value)) => Datum::Int((*value).into()),
        (Kind::Int, Value::Int16(value)) => Datum::Int((*value).into()),
        (Kind::Int, Value::Int32(value)) => Datum::Int(*value),
        (Kind::Int, Value::Date(days)) if is_logical("date") => Datum::Int(*days),
        (Kind::Int, Value::Time(millis)) if is_logical("time-millis") => Datum::Int(*millis),
        (Kind::Long, Value::Int8(value)) => Datum::Long((*value).into()),
        (Kind::Long, Value::Int16(value)) => Datum::Long((*value).into()),
        (Kind::Long, Value::Int32(value)) => Datum::Long((*value).into()),
        (Kind::Long, Value::Int64(value)) => Datum::Long(*value),
        (Kind::Long, Value::Timestamp(millis)) if is_logical("timestamp-millis") => Datum::Long(*millis),
        (Kind::Float, Value::Float32(value)) => Datum::Float(*value),
        (Kind::Double, Value::Float32(value)) => Datum::Double((*value).into()),
        (Kind::Double, Value::Float64(value)) => Datum::Double(*value),
        (Kind::String, Value::String(text)) => Datum::String(text.clone()),
        (Kind::Enum { symbols, .. }, Value::String(text)) => Datum::Enum(symbols.iter().position(|symbol| symbol == text)?),
        (Kind::Bytes | Kind::Fixed { .. }, Value::Bytes(bytes)) => Datum::Bytes(bytes.to_vec()),
        _ => return None,
    })
}

fn decimal_bytes(node: &Node, decimal: &Decimal) -> Result<Vec<u8>> {
    let (precision, scale) = node.decimal().ok_or_else(|| Error::data("the registered schema has no decimal here"))?;
    let decimal = decimal.with_scale(scale.try_into().map_err(Error::data)?)?;
    support::avro::check_precision(&decimal, precision.try_into().map_err(Error::data)?)?;
    let bytes = decimal.to_bytes();
    let Kind::Fixed { size, .. } = node.kind else { return Ok(bytes) };
    let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { 0xff } else { 0 };
    Ok([vec![sign; size.saturating_sub(bytes.len()).min(precision)], bytes].concat())
}

fn mismatch(node: &Node, value: &Value) -> Error {
    Error::data(format_args!("the registered schema's {} does not take this {}", node.kind.branch_name(), value.type_name()))
}

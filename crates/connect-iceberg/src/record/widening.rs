//! The wider types that replace a column, and what its stored values become.

use milena_connect_api::{Decimal, Error, Result, Value};

use super::convert::Mapping;
use super::{Part, primitive};
use crate::format::cell::Cell;
use crate::format::schema::{Field, Kind};

const MILLIS_PER_DAY: i64 = 86_400_000;

/// The type that replaces `old` for a `part` that it cannot hold. Only a schema turns a column into text, because text without one is
/// more likely a mistake.
pub(super) fn replacement(old: &Kind, part: Part<'_>) -> Option<Kind> {
    let new = primitive::kind_of(part)?;
    let is_wider = match (old, &new) {
        (Kind::Int | Kind::Long, Kind::Float) => return Some(Kind::Double),
        (Kind::Int | Kind::Long, Kind::Double | Kind::Decimal { .. }) | (Kind::Date, Kind::Timestamp | Kind::TimestampTz) => true,
        (Kind::Decimal { scale, .. }, Kind::Decimal { scale: more, .. }) => scale < more,
        (Kind::Boolean | Kind::Int | Kind::Long | Kind::Double | Kind::Decimal { .. } | Kind::Date, Kind::String) => part.schema.is_some(),
        _ => false,
    };
    is_wider.then_some(new)
}

/// The `cell` of a column of the type `old`, in its replacement.
pub(crate) fn convert(mapping: Mapping, old: &Kind, new: &Field, cell: &Cell) -> Result<Cell> {
    let value = match (cell, old) {
        (Cell::Integer(days), Kind::Date) if new.kind != Kind::String => Some(Value::Timestamp(days.saturating_mul(MILLIS_PER_DAY))),
        _ => value_of(old, cell),
    };
    let converted = value.and_then(|value| mapping.primitive(Part { value: &value, schema: None }, &new.kind, &new.name).ok());
    converted.ok_or_else(|| {
        Error::data(format_args!("the value needs the type {}, which cannot hold one of the column's earlier values", new.kind))
    })
}

/// The value as a record without a schema would have it.
fn value_of(kind: &Kind, cell: &Cell) -> Option<Value> {
    let at = |micros: &i64| chrono::DateTime::from_timestamp_micros(*micros).map(|time| time.naive_utc());
    Some(match (cell, kind) {
        (Cell::Null, _) => Value::Null,
        (Cell::Integer(days), Kind::Date) => at(&days.checked_mul(primitive::MICROS_PER_DAY)?)?.date().to_string().into(),
        (Cell::Integer(micros), Kind::Time) => at(micros)?.time().to_string().into(),
        (Cell::Integer(micros), Kind::Timestamp) => format!("{:?}", at(micros)?).into(),
        (Cell::Integer(micros), Kind::TimestampTz) => format!("{:?}Z", at(micros)?).into(),
        (Cell::Integer(number), _) => Value::Int64(*number),
        (Cell::Boolean(value), _) => Value::Boolean(*value),
        (Cell::Float(number), Kind::Float) => Value::Float32(*number as f32),
        (Cell::Float(number), _) => Value::Float64(*number),
        (Cell::Decimal(digits), Kind::Decimal { scale, .. }) => {
            Value::Decimal(Decimal::from_bytes(&digits.to_be_bytes(), scale.cast_signed()).ok()?)
        }
        (Cell::Bytes(text), Kind::String) => str::from_utf8(text).ok()?.into(),
        (Cell::Bytes(bytes), Kind::Uuid) => uuid::Uuid::from_slice(bytes).ok()?.to_string().into(),
        (Cell::Bytes(bytes), _) => Value::Bytes(bytes.clone()),
        (Cell::List(items), Kind::List(element)) => {
            Value::Array(items.iter().map(|item| value_of(&element.kind, item)).collect::<Option<_>>()?)
        }
        (Cell::Map(entries), Kind::Map(keys, values)) => Value::Map(
            entries.iter().map(|(key, value)| value_of(&keys.kind, key).zip(value_of(&values.kind, value))).collect::<Option<_>>()?,
        ),
        (Cell::Struct(row), Kind::Struct(fields)) => {
            let present = fields.iter().filter(|field| !row.get(field.id).is_null());
            Value::Map(
                present
                    .map(|field| Some((field.name.as_str().into(), value_of(&field.kind, row.get(field.id))?)))
                    .collect::<Option<_>>()?,
            )
        }
        (Cell::Decimal(_) | Cell::List(_) | Cell::Map(_) | Cell::Struct(_), _) => return None,
    })
}

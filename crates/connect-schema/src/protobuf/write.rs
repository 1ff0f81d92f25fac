//! Writes a Connect value as a Protobuf message.

use chrono::{Datelike, NaiveDate};
use milena_connect_api::{Error, Result, Struct, Value};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value as Wire};

use super::{DATE, DECIMAL, TIME, TIMESTAMP, wrapped};
use crate::converter::{Style, in_field};

pub(crate) fn write(target: &milena_schema::Schema, value: &Value, style: Style, out: &mut Vec<u8>) -> Result<()> {
    let start = out.len();
    out.extend(milena_schema::Schema::encode_message(&message(&target.as_message(&[]).map_err(Error::data)?, value, style)?));
    // A registered proto2 schema may require fields that the record lacks.
    target.validate(&out[start..], &[]).map_err(Error::data)
}

fn message(descriptor: &MessageDescriptor, value: &Value, style: Style) -> Result<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor.clone());
    let numbers = |numbers: &[i32]| numbers.iter().copied().map(Wire::I32).collect();
    let parts: Vec<Wire> = match (descriptor.full_name(), value) {
        (_, Value::Struct(row)) => return fill(&mut message, descriptor, row, style).map(|()| message),
        (DECIMAL, Value::Decimal(decimal)) => vec![Wire::Bytes(decimal.to_bytes().into()), Wire::U32(0), Wire::I32(decimal.scale())],
        (DATE, Value::Date(days)) => {
            let date = NaiveDate::from_epoch_days(*days).ok_or_else(|| Error::data("the date is out of range"))?;
            numbers(&[date.year(), date.month().cast_signed(), date.day().cast_signed()])
        }
        (TIME, Value::Time(millis)) => numbers(&[millis / 3_600_000, millis / 60_000 % 60, millis / 1000 % 60, millis % 1000 * 1_000_000]),
        (TIMESTAMP, Value::Timestamp(millis)) => {
            vec![Wire::I64(millis.div_euclid(1000)), Wire::I32(i32::try_from(millis.rem_euclid(1000)).unwrap_or(0) * 1_000_000)]
        }
        _ => vec![single(&wrapped(descriptor).ok_or_else(|| mismatch(&descriptor.full_name(), value))?.kind(), value, style)?],
    };
    (1..).zip(parts).try_for_each(|(number, part)| message.try_set_field_by_number(number, part)).map_err(Error::data)?;
    Ok(message)
}

fn fill(message: &mut DynamicMessage, descriptor: &MessageDescriptor, row: &Struct, style: Style) -> Result<()> {
    for (name, _, value) in style.members(row) {
        let field =
            descriptor.get_field_by_name(&name).ok_or_else(|| Error::data(format_args!("the registered schema has no field {name}")))?;
        set(message, &field, value, style).map_err(in_field(&name))?;
    }
    Ok(())
}

fn set(message: &mut DynamicMessage, field: &FieldDescriptor, value: &Value, style: Style) -> Result<()> {
    let kind = field.kind();
    let wire = match (value, &kind) {
        (Value::Null, _) => return omit(field),
        (Value::Map(entries), Kind::Message(entry)) if field.is_map() => {
            let pair = |(key, value): &(Value, Value)| {
                let wire_key =
                    single(&entry.map_entry_key_field().kind(), key, style)?.into_map_key().ok_or_else(|| mismatch(&"map key", key))?;
                Ok((wire_key, single(&entry.map_entry_value_field().kind(), value, style)?))
            };
            Wire::Map(entries.iter().map(pair).collect::<Result<_>>()?)
        }
        (Value::Map(entries), Kind::Message(entry)) if field.is_list() => {
            let pair = |(key, item): &(Value, Value)| {
                let mut pair = DynamicMessage::new(entry.clone());
                for (name, part) in [("key", key), ("value", item)] {
                    set(&mut pair, &entry.get_field_by_name(name).ok_or_else(|| mismatch(&entry.full_name(), value))?, part, style)?;
                }
                Ok(Wire::Message(pair))
            };
            Wire::List(entries.iter().map(pair).collect::<Result<_>>()?)
        }
        (Value::Array(items), _) if items.contains(&Value::Null) => {
            return Err(Error::data("Protobuf has no null in an array; use AvroConverter or JsonSchemaConverter"));
        }
        (Value::Array(items), _) if field.is_list() => {
            Wire::List(items.iter().map(|item| single(&kind, item, style)).collect::<Result<_>>()?)
        }
        _ if field.is_list() || field.is_map() => return Err(mismatch(&"repeated field", value)),
        _ => single(&kind, value, style)?,
    };
    if field.containing_oneof().is_some_and(|oneof| oneof.fields().any(|other| message.has_field(&other))) {
        return Err(Error::data("another field of its oneof is set too"));
    }
    message.try_set_field(field, wire).map_err(|_| mismatch(&kind, value))
}

/// Checks that a reader can tell the absent field from a value. Protobuf has no null for an array or map, which is written as empty.
fn omit(field: &FieldDescriptor) -> Result<()> {
    if !field.is_list() && !field.is_map() && !field.supports_presence() {
        return Err(Error::data("a null would be read as zero or empty; make the field `optional` in the registered schema"));
    }
    Ok(())
}

fn single(kind: &Kind, value: &Value, style: Style) -> Result<Wire> {
    let integer = match *value {
        Value::Int8(number) => Some(number.into()),
        Value::Int16(number) => Some(number.into()),
        Value::Int32(number) => Some(number.into()),
        Value::Int64(number) => Some(number),
        _ => None,
    };
    let wire = match (kind, value) {
        (Kind::Message(descriptor), _) => Some(Wire::Message(message(descriptor, value, style)?)),
        (Kind::Int32 | Kind::Sint32 | Kind::Sfixed32, _) => integer.and_then(|number| number.try_into().ok()).map(Wire::I32),
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, _) => integer.map(Wire::I64),
        (Kind::Uint32 | Kind::Fixed32, _) => integer.and_then(|number| number.try_into().ok()).map(Wire::U32),
        (Kind::Uint64 | Kind::Fixed64, _) => integer.and_then(|number| number.try_into().ok()).map(Wire::U64),
        (Kind::Bool, Value::Boolean(value)) => Some(Wire::Bool(*value)),
        (Kind::Float, Value::Float32(number)) => Some(Wire::F32(*number)),
        (Kind::Double, Value::Float32(number)) => Some(Wire::F64((*number).into())),
        (Kind::Double, Value::Float64(number)) => Some(Wire::F64(*number)),
        (Kind::String, Value::String(text)) => Some(Wire::String(text.clone())),
        (Kind::Enum(symbols), Value::String(text)) => symbols.get_value_by_name(text).map(|symbol| Wire::EnumNumber(symbol.number())),
        (Kind::Bytes, Value::Bytes(bytes)) => Some(Wire::Bytes(bytes.clone())),
        _ => None,
    };
    wire.ok_or_else(|| mismatch(kind, value))
}

fn mismatch(expected: &dyn std::fmt::Debug, value: &Value) -> Error {
    Error::data(format_args!("the Protobuf type {expected:?} does not take this {}", value.type_name()))
}

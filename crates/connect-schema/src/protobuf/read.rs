//! Protobuf as Connect's data. The fields of a oneof become optional fields of their message.

use std::collections::BTreeMap;

use chrono::NaiveDate;
use milena_connect_api::{Decimal, Error, Json, Result, Schema, Struct, Type, Value};
use milena_support::CollectByInsert;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, Value as Wire};

use super::{DATE, DECIMAL, TIME, TIMESTAMP, wrapped};
use crate::converter::{Budget, Precision, Style, in_field};
use crate::units::{MICRO_TIME, MICRO_TIMESTAMP, NANO_TIME, NANO_TIMESTAMP, Unit, instant};

/// They are recursive, so they are read as the JSON that they stand for.
const JSON_MESSAGES: [&str; 3] = ["google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue"];

struct Mapping {
    precision: Precision,
    marks_instants: bool,
    budget: Budget,
}

pub(crate) fn connect_schema(written: &milena_schema::Schema, indexes: &[usize], style: Style) -> Result<Schema> {
    let marks_instants = style.marks_instants || style.precision == Precision::Exact;
    let mut mapping = Mapping { precision: style.precision, marks_instants, budget: Budget::default() };
    structure(&written.as_message(indexes).map_err(Error::data)?, &mut mapping, 0)
}

pub(crate) fn read(written: &milena_schema::Schema, indexes: &[usize], payload: &[u8], schema: &Schema) -> Result<Value> {
    written.validate(payload, indexes).map_err(Error::data)?;
    row(&DynamicMessage::decode(written.as_message(indexes).map_err(Error::data)?, payload).map_err(Error::data)?, schema)
}

fn structure(message: &MessageDescriptor, mapping: &mut Mapping, depth: usize) -> Result<Schema> {
    let fields = message.fields().map(|field| Ok((field.name().to_owned(), field_schema(&field, mapping, depth + 1)?)));
    let schema = Schema::structure(fields.collect::<Result<Vec<_>>>()?);
    Ok(if message.name().starts_with("ConnectDefault") { schema } else { schema.with_name(message.full_name()) })
}

/// The `params` of the option `confluent.field_meta`.
fn parameters(field: &FieldDescriptor) -> BTreeMap<String, String> {
    let options = field.options();
    let meta = options.extensions().find(|(extension, _)| extension.full_name() == "confluent.field_meta");
    let params = meta.and_then(|(_, meta)| meta.as_message()?.get_field_by_name("params"));
    let entries = params.iter().filter_map(|params| params.as_map()).flatten();
    entries.filter_map(|(name, value)| Some((name.as_str()?.to_owned(), value.as_str()?.to_owned()))).collect_by_insert()
}

fn field_schema(field: &FieldDescriptor, mapping: &mut Mapping, depth: usize) -> Result<Schema> {
    mapping.budget.spend(depth)?;
    let (mut parameters, kind) = (parameters(field), field.kind());
    let declared = parameters.remove("connect.type");
    let entry = kind.as_message().filter(|_| field.is_map() || declared.as_deref() == Some("map"));
    let schema = match entry.and_then(|entry| entry.get_field(1).zip(entry.get_field(2))) {
        Some((key, value)) => Schema::new(Type::Map(field_schema(&key, mapping, depth + 1)?, field_schema(&value, mapping, depth + 1)?)),
        None => single_schema(&kind, declared.as_deref(), parameters.get("scale").and_then(|scale| scale.parse().ok()), mapping, depth)?,
    };
    // The name of Connect's time or timestamp must not replace a finer unit.
    let name = parameters.remove("connect.name").filter(|_| Unit::of_schema(&schema).is_none());
    let schema = name.into_iter().fold(schema, Schema::with_name);
    let schema = parameters.remove("connect.version").and_then(|text| text.parse().ok()).into_iter().fold(schema, Schema::with_version);
    let schema = parameters.into_iter().fold(schema, |schema, (name, value)| schema.with_parameter(name, value));
    Ok(match schema.kind() {
        Type::Map(..) => schema,
        _ if field.is_list() => Schema::new(Type::Array(schema)),
        _ => schema.optional_if(field.supports_presence() && !field.is_required()),
    })
}

fn single_schema(kind: &Kind, declared: Option<&str>, scale: Option<i32>, mapping: &mut Mapping, depth: usize) -> Result<Schema> {
    Ok(Schema::new(match kind {
        Kind::Message(message) => {
            return match (message.full_name(), wrapped(message)) {
                // Without a declared scale, each value has its own, which Connect's decimal cannot hold.
                (DECIMAL, _) => Ok(scale.map_or_else(|| Schema::new(Type::String), Schema::decimal)),
                (name, _) if JSON_MESSAGES.contains(&name) => Ok(Schema::new(Type::String)),
                (DATE, _) => Ok(Schema::date()),
                (TIME, _) => Ok(finer_name(mapping.precision, [MICRO_TIME, NANO_TIME]).map_or_else(Schema::time, counted)),
                (TIMESTAMP, _) => {
                    let finer = if mapping.marks_instants { instant } else { counted };
                    Ok(finer_name(mapping.precision, [MICRO_TIMESTAMP, NANO_TIMESTAMP]).map_or_else(Schema::timestamp, finer))
                }
                (_, Some(inner)) => single_schema(&inner.kind(), declared, None, mapping, depth),
                (_, None) => structure(message, mapping, depth),
            };
        }
        Kind::Int32 if declared == Some("int8") => Type::Int8,
        Kind::Int32 if declared == Some("int16") => Type::Int16,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Type::Int32,
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 | Kind::Uint64 | Kind::Fixed64 => Type::Int64,
        Kind::Bool => Type::Boolean,
        Kind::Float => Type::Float32,
        Kind::Double => Type::Float64,
        Kind::String | Kind::Enum(_) => Type::String,
        Kind::Bytes => Type::Bytes,
    }))
}

/// `None` for Connect's own type, which has milliseconds.
fn finer_name(precision: Precision, [micros, nanos]: [&str; 2]) -> Option<&str> {
    match precision {
        Precision::Millis => None,
        Precision::Micros => Some(micros),
        Precision::Nanos | Precision::Exact => Some(nanos),
    }
}

fn counted(name: &str) -> Schema {
    Schema::new(Type::Int64).with_name(name)
}

fn row(message: &DynamicMessage, schema: &Schema) -> Result<Value> {
    let descriptor = message.descriptor();
    let values = descriptor
        .fields()
        .zip(schema.fields())
        .map(|(field, target)| member(message, &field, &target.schema).map_err(in_field(&target.name)));
    Struct::new(schema.clone(), values.collect::<Result<_>>()?).map(Value::Struct)
}

fn member(message: &DynamicMessage, field: &FieldDescriptor, schema: &Schema) -> Result<Value> {
    if schema.is_optional() && !message.has_field(field) {
        return Ok(Value::Null);
    }
    let kind = field.kind();
    let entry_fields =
        || kind.as_message().and_then(|entry| entry.get_field(1).zip(entry.get_field(2))).ok_or_else(|| Error::data("not a map"));
    match (&*message.get_field(field), schema.kind()) {
        (Wire::List(items), Type::Array(item)) => items.iter().map(|it| single(it, field, item)).collect::<Result<_>>().map(Value::Array),
        (Wire::List(items), Type::Map(keys, values)) => {
            let (key, value) = entry_fields()?;
            let pairs =
                items.iter().filter_map(Wire::as_message).map(|entry| Ok((member(entry, &key, keys)?, member(entry, &value, values)?)));
            pairs.collect::<Result<_>>().map(Value::Map)
        }
        (Wire::Map(entries), Type::Map(keys, values)) => {
            let (key_field, value_field) = entry_fields()?;
            let sorted: BTreeMap<_, _> = entries.iter().collect_by_insert();
            let pairs = sorted
                .into_iter()
                .map(|(key, value)| Ok((single(&key.clone().into(), &key_field, keys)?, single(value, &value_field, values)?)));
            pairs.collect::<Result<_>>().map(Value::Map)
        }
        (wire, _) => single(wire, field, schema),
    }
}

fn single(wire: &Wire, field: &FieldDescriptor, schema: &Schema) -> Result<Value> {
    let narrow = |_| Error::data(format_args!("the number does not fit {}", schema.kind().name()));
    Ok(match (wire, schema.kind()) {
        (Wire::Message(message), Type::Struct(_)) => row(message, schema)?,
        (Wire::Message(message), _) if JSON_MESSAGES.contains(&message.descriptor().full_name()) => json(wire).to_string().into(),
        (Wire::Message(message), _) => match wrapped(&message.descriptor()) {
            Some(inner) => single(&message.get_field(&inner), &inner, schema)?,
            None => logical(message, schema)
                .ok_or_else(|| Error::data(format_args!("the {:?} is invalid, or does not fit its Connect type", field.kind())))?,
        },
        (Wire::I32(number), Type::Int8) => Value::Int8((*number).try_into().map_err(narrow)?),
        (Wire::I32(number), Type::Int16) => Value::Int16((*number).try_into().map_err(narrow)?),
        (Wire::I32(number), _) => Value::Int32(*number),
        (Wire::I64(number), _) => Value::Int64(*number),
        (Wire::U32(number), _) => Value::Int64((*number).into()),
        (Wire::U64(number), _) => Value::Int64((*number).try_into().map_err(narrow)?),
        (Wire::Bool(value), _) => Value::Boolean(*value),
        (Wire::F32(number), _) => Value::Float32(*number),
        (Wire::F64(number), _) => Value::Float64(*number),
        (Wire::String(text), _) => Value::String(text.clone()),
        (Wire::Bytes(bytes), _) => Value::Bytes(bytes.clone()),
        (Wire::EnumNumber(number), _) => Value::String(
            field
                .kind()
                .as_enum()
                .and_then(|symbols| symbols.get_value(*number))
                .map_or_else(|| number.to_string(), |it| it.name().to_owned()),
        ),
        (Wire::List(_) | Wire::Map(_), _) => return Err(Error::data("a repeated field has a single type")),
    })
}

/// A part of one of the [`JSON_MESSAGES`], each of which has at most one field set.
fn json(wire: &Wire) -> Json {
    match wire {
        Wire::Message(message) => match (message.fields().next(), message.descriptor().name()) {
            (Some((_, inner)), _) => json(inner),
            (None, "Struct") => Json::Object(Default::default()),
            (None, "ListValue") => Json::Array(Vec::new()),
            (None, _) => Json::Null,
        },
        Wire::Map(entries) => {
            let sorted: BTreeMap<_, _> =
                entries.iter().filter_map(|(key, value)| Some((key.as_str()?.to_owned(), json(value)))).collect_by_insert();
            Json::Object(sorted.into_iter().collect())
        }
        Wire::List(items) => items.iter().map(json).collect(),
        Wire::F64(number) if !number.is_finite() => number.to_string().into(),
        Wire::F64(number) => (*number).into(),
        Wire::String(text) => text.as_str().into(),
        Wire::Bool(value) => (*value).into(),
        _ => Json::Null,
    }
}

fn logical(message: &DynamicMessage, schema: &Schema) -> Option<Value> {
    let number = |field: u32| message.get_field_by_number(field)?.as_i32();
    Some(match message.descriptor().full_name() {
        DECIMAL => {
            let decimal = Decimal::from_bytes(
                message.get_field_by_number(1)?.as_bytes().filter(|it| !it.is_empty()).map_or(&[0], |it| it),
                number(3)?,
            )
            .ok()?;
            schema
                .scale()
                .map_or_else(|| Some(Value::String(decimal.to_string())), |scale| decimal.with_scale(scale).ok().map(Value::Decimal))?
        }
        DATE => Value::Date(NaiveDate::from_ymd_opt(number(1)?, number(2)?.try_into().ok()?, number(3)?.try_into().ok()?)?.to_epoch_days()),
        TIME => {
            let seconds = (i64::from(number(1)?) * 60 + i64::from(number(2)?)) * 60 + i64::from(number(3)?);
            time(seconds, number(4)?, schema)?
        }
        _ => time(message.get_field_by_number(1)?.as_i64()?, number(2)?, schema)?,
    })
}

/// A time or timestamp in the unit of `schema`.
fn time(seconds: i64, nanos: i32, schema: &Schema) -> Option<Value> {
    let (Unit::Time(step) | Unit::Timestamp(step)) = Unit::of_schema(schema)? else { return None };
    let count = seconds.checked_mul(1_000_000_000 / step)?.checked_add(i64::from(nanos) / step)?;
    Some(match schema.name() {
        Some(Schema::TIME) => Value::Time(count.try_into().ok()?),
        Some(Schema::TIMESTAMP) => Value::Timestamp(count),
        _ => Value::Int64(count),
    })
}

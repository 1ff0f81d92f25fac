//! Connect's data as JSON with a JSON Schema. Connect's types are kept in `title` and in `connect.*` keywords.

mod read;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_connect_api::{Error, Result, Schema, Type, Value};
use milena_schema::json::Json;

pub(crate) use self::read::{connect_schema, read};
use crate::converter::{Style, in_field};

const NOT_FINITE: &str = "JSON has no NaN or infinity; use AvroConverter or ProtobufConverter, or cast the field to a string";

pub(crate) fn derive(schema: &Schema, style: Style) -> String {
    subschema(schema, style).to_string()
}

pub(crate) fn write(target: &milena_schema::Schema, value: &Value, schema: &Schema, style: Style, out: &mut Vec<u8>) -> Result<()> {
    out.extend(target.encode_json(&to_json(value, schema, style)?.to_string(), &[]).map_err(Error::data)?);
    Ok(())
}

/// Other maps are arrays of entries.
fn is_object_key(keys: &Schema) -> bool {
    *keys.kind() == Type::String && !keys.is_optional()
}

fn subschema(schema: &Schema, style: Style) -> Json {
    let of_type = |name: &str| Json::object([("type", name.into())]);
    let object = |fields: &mut dyn Iterator<Item = (&str, &Schema)>| {
        let properties = (0..).zip(fields).map(|(index, (name, schema))| {
            let mut property = subschema(schema, style);
            property.push("connect.index", Json::integer(index));
            (name, property)
        });
        let closed = (!style.has_open_objects).then_some(("additionalProperties", Json::Boolean(false)));
        Json::object([("type", "object".into()), ("properties", Json::object(properties))].into_iter().chain(closed))
    };
    let mut json = match schema.kind() {
        Type::Boolean => of_type("boolean"),
        Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => of_type("integer"),
        Type::Float32 | Type::Float64 => of_type("number"),
        Type::Bytes if schema.scale().is_some() && style.has_numeric_decimals => of_type("number"),
        Type::String | Type::Bytes => of_type("string"),
        Type::Array(item) => Json::object([("type", "array".into()), ("items", subschema(item, style))]),
        Type::Map(keys, values) if is_object_key(keys) => {
            Json::object([("type", "object".into()), ("additionalProperties", subschema(values, style))])
        }
        Type::Map(keys, values) => {
            Json::object([("type", "array".into()), ("items", object(&mut [("key", keys), ("value", values)].into_iter()))])
        }
        Type::Struct(fields) => object(&mut fields.iter().map(|field| (&*field.name, &field.schema))),
    };
    let has_own_type = !matches!(schema.kind(), Type::Boolean | Type::String | Type::Array(_) | Type::Struct(_));
    let parameters = Json::object(schema.parameters().iter().map(|(name, value)| (&**name, value.as_str().into())));
    let keywords = [
        ("title", schema.name().map(Json::from)),
        ("description", schema.doc().map(Json::from)),
        ("default", schema.default_value().and_then(|default| to_json(default, schema, style).ok())),
        ("connect.version", schema.version().map(Json::integer)),
        ("connect.type", has_own_type.then(|| schema.kind().name().into())),
        ("connect.parameters", (!schema.parameters().is_empty()).then_some(parameters)),
    ];
    keywords.into_iter().filter_map(|(name, value)| Some((name, value?))).for_each(|(name, value)| json.push(name, value));
    if schema.is_optional() { Json::object([("oneOf", Json::Array(vec![of_type("null"), json]))]) } else { json }
}

fn to_json(value: &Value, schema: &Schema, style: Style) -> Result<Json> {
    let finite = |is_finite: bool, text| if is_finite { Ok(Json::Number(text)) } else { Err(Error::data(NOT_FINITE)) };
    Ok(match (style.or_default(value, schema), schema.kind()) {
        (Value::Null, _) => Json::Null,
        (Value::Boolean(value), _) => Json::Boolean(*value),
        (Value::Int8(number), _) => Json::integer(*number),
        (Value::Int16(number), _) => Json::integer(*number),
        (Value::Int32(number) | Value::Date(number) | Value::Time(number), _) => Json::integer(*number),
        (Value::Int64(number) | Value::Timestamp(number), _) => Json::integer(*number),
        (Value::Float32(number), _) => finite(number.is_finite(), format!("{number:?}"))?,
        (Value::Float64(number), _) => finite(number.is_finite(), format!("{number:?}"))?,
        (Value::String(text), _) => text.as_str().into(),
        (Value::Bytes(bytes), _) => Json::String(BASE64_STANDARD.encode(bytes)),
        (Value::Decimal(decimal), _) if style.has_numeric_decimals => Json::Number(decimal.to_string()),
        (Value::Decimal(decimal), _) => Json::String(BASE64_STANDARD.encode(decimal.to_bytes())),
        (Value::Array(items), Type::Array(item)) => Json::Array(items.iter().map(|it| to_json(it, item, style)).collect::<Result<_>>()?),
        (Value::Map(entries), Type::Map(keys, values)) => {
            let pairs = entries.iter().map(|(key, value)| Ok((to_json(key, keys, style)?, to_json(value, values, style)?)));
            let pairs = pairs.collect::<Result<Vec<_>>>()?.into_iter();
            match is_object_key(keys) {
                true => Json::Object(pairs.map(|(key, value)| (key.as_str().unwrap_or_default().to_owned(), value)).collect()),
                false => Json::Array(pairs.map(|(key, value)| Json::object([("key", key), ("value", value)])).collect()),
            }
        }
        (Value::Struct(row), _) => {
            let members = style
                .values(row)
                .map(|(field, value)| Ok((field.name.clone(), to_json(value, &field.schema, style).map_err(in_field(&field.name))?)));
            Json::Object(members.collect::<Result<_>>()?)
        }
        (other, kind) => return Err(Error::data(format_args!("expected {}, found {}", kind.name(), other.type_name()))),
    })
}

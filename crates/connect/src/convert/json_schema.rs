//! Schemas in the JSON converter's envelope. Members are written in Kafka's order, so equal keys hash to the same partition.

use serde_json::Value as Json;

use super::json_value::{Format, write_json};
use crate::{Error, Field, Result, Schema, Type};

const DEFAULTS: Format = Format { numeric_decimals: false, null_to_default: false };

/// `field` is the schema's name in its struct.
pub(super) fn write_schema(schema: &Schema, field: Option<&str>, out: &mut Vec<u8>) -> Result<()> {
    let member = |name: &str, out: &mut Vec<u8>| out.extend_from_slice(format!(",\"{name}\":").as_bytes());
    let type_name = match schema.kind() {
        Type::Float32 => "float",
        Type::Float64 => "double",
        kind => kind.name(),
    };
    out.extend_from_slice(format!("{{\"type\":\"{type_name}\"").as_bytes());
    match schema.kind() {
        Type::Array(items) => {
            member("items", out);
            write_schema(items, None, out)?;
        }
        Type::Map(keys, values) => {
            member("keys", out);
            write_schema(keys, None, out)?;
            member("values", out);
            write_schema(values, None, out)?;
        }
        Type::Struct(fields) => {
            out.extend_from_slice(br#","fields":["#);
            for (index, field) in fields.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write_schema(&field.schema, Some(&field.name), out)?;
            }
            out.push(b']');
        }
        _ => {}
    }
    let parameters = Some(schema.parameters()).filter(|parameters| !parameters.is_empty());
    let attributes = serde_json::json!([schema.is_optional(), schema.name(), schema.version(), schema.doc(), parameters]);
    for (index, name) in ["optional", "name", "version", "doc", "parameters"].into_iter().enumerate() {
        if !attributes[index].is_null() {
            member(name, out);
            if name == "parameters" { write_parameters(schema, out)? } else { write_json(&attributes[index], out)? }
        }
    }
    if let Some(default) = schema.default_value() {
        member("default", out);
        DEFAULTS.write(default, Some(schema), out)?;
    }
    if let Some(field) = field {
        member("field", out);
        write_json(field, out)?;
    }
    out.push(b'}');
    Ok(())
}

/// Java keeps the order of insertion, in which a decimal's scale comes first.
fn write_parameters(schema: &Schema, out: &mut Vec<u8>) -> Result<()> {
    let mut parameters = Vec::from_iter(schema.parameters());
    parameters.sort_by_key(|(name, _)| *name != "scale");
    for (index, (name, value)) in parameters.into_iter().enumerate() {
        out.push(if index == 0 { b'{' } else { b',' });
        write_json(name, out)?;
        out.push(b':');
        write_json(value, out)?;
    }
    out.push(b'}');
    Ok(())
}

/// The JSON parser has limited the depth of `json`.
pub(super) fn read_schema(json: &Json) -> Result<Schema> {
    let invalid = |what: &str| Error::data(format_args!("invalid schema: {what}"));
    let field = |json: &Json| {
        let name = json["field"].as_str().ok_or_else(|| invalid("a struct member has no \"field\" name"))?;
        Ok(Field { name: name.to_owned(), schema: read_schema(json)? })
    };
    let kind = match json["type"].as_str().ok_or_else(|| invalid("\"type\" is missing"))? {
        "float" => Type::Float32,
        "double" => Type::Float64,
        "array" => Type::Array(read_schema(&json["items"])?),
        "map" => Type::Map(read_schema(&json["keys"])?, read_schema(&json["values"])?),
        "struct" => {
            let fields = json["fields"].as_array().ok_or_else(|| invalid("a struct has no \"fields\""))?;
            Type::Struct(fields.iter().map(field).collect::<Result<_>>()?)
        }
        other => Type::primitive(other).ok_or_else(|| invalid(&format!("unknown type \"{other:.40}\"")))?,
    };
    let mut schema = Schema::new(kind).optional_if(json["optional"] == true);
    if let Some(name) = json["name"].as_str() {
        schema = schema.with_name(name);
    }
    if let Some(version) = json["version"].as_i64().and_then(|version| version.try_into().ok()) {
        schema = schema.with_version(version);
    }
    if let Some(doc) = json["doc"].as_str() {
        schema = schema.with_doc(doc);
    }
    for (name, value) in json["parameters"].as_object().into_iter().flatten() {
        schema = schema.with_parameter(name, value.as_str().ok_or_else(|| invalid("a parameter is not a string"))?);
    }
    if json["default"].is_null() {
        return Ok(schema);
    }
    let default = DEFAULTS.read(&schema, &json["default"].to_string())?;
    Ok(schema.with_default(default))
}

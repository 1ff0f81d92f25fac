//! JSON as Connect's data. A subschema without a Connect equivalent, such as a union or a free-form object, is read as JSON text.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_connect_api::support::Loss;
use milena_connect_api::{Decimal, Error, Result, Schema, Struct, Type, Value};
use milena_schema::json::{Json, SchemaNode, exact_double, exact_integer};

use crate::converter::{Budget, Numbers, in_field};

/// The name under which the SQL sink knows JSON text.
const JSON_TEXT: &str = "io.debezium.data.Json";
/// Marks a string that holds the JSON of any value, unlike a string that a source has named so.
const VERBATIM: &str = "milena.json.verbatim";
const UNDECLARED: Loss =
    Loss { change: "the schema does not declare a property, which would be dropped", remedy: "declare it in the producer's schema" };
const INEXACT: &str = "a double cannot hold the number; set the converter's milena.number.handling to string to keep it, or to round";

struct Mapping<'a> {
    numbers: Numbers,
    budget: Budget,
    /// The subschemas that enclose the current one.
    open: Vec<&'a Json>,
}

pub(crate) fn connect_schema(written: &milena_schema::Schema, numbers: Numbers) -> Result<Schema> {
    Mapping { numbers, budget: Budget::default(), open: Vec::new() }
        .schema(written.as_json_schema().ok_or_else(|| Error::data("the schema is not a JSON Schema"))?)
}

pub(crate) fn read(payload: &[u8], schema: &Schema, numbers: Numbers) -> Result<Value> {
    value(&Json::parse_data(payload).map_err(Error::data)?, schema, numbers)
}

fn json_text() -> Schema {
    Schema::new(Type::String).with_name(JSON_TEXT).with_parameter(VERBATIM, "true").optional()
}

fn keyword<'a>(node: SchemaNode<'a>, name: &str) -> Option<&'a str> {
    node.json.get(name)?.as_str()
}

impl<'a> Mapping<'a> {
    fn schema(&mut self, node: SchemaNode<'a>) -> Result<Schema> {
        self.budget.spend(self.open.len())?;
        if self.open.iter().any(|open| std::ptr::eq(*open, node.json)) {
            return Ok(json_text());
        }
        self.open.push(node.json);
        let branches = [node.list("oneOf"), node.list("anyOf")].concat();
        let present: Vec<_> = branches.iter().filter(|branch| keyword(**branch, "type") != Some("null")).collect();
        let schema = match (node.target(), &present[..]) {
            (Some(target), _) => self.schema(target),
            (None, [only]) => self.schema(**only).map(|schema| if branches.len() > 1 { schema.optional() } else { schema }),
            (None, []) if node.json.get("allOf").is_none() => self.typed(node),
            (None, _) => Ok(json_text()),
        };
        self.open.pop();
        schema
    }

    fn typed(&mut self, node: SchemaNode<'a>) -> Result<Schema> {
        let listed = node.json.get("type").map(|listed| listed.as_array().unwrap_or(std::slice::from_ref(listed))).unwrap_or_default();
        let names: Vec<&str> = listed.iter().filter_map(Json::as_str).filter(|name| *name != "null").collect();
        let (declared, properties) = (keyword(node, "connect.type"), node.named("properties"));
        let values = node.get("additionalProperties").filter(|it| matches!(it.json, Json::Object(_)));
        let kind = match (declared.and_then(Type::primitive), &names[..], node.get("items"), values) {
            (Some(kind), ..) => kind,
            (None, ["boolean"], ..) => Type::Boolean,
            (None, ["integer"], ..) => Type::Int64,
            (None, ["number"], ..) if self.numbers == Numbers::Text => Type::String,
            (None, ["number"], ..) => Type::Float64,
            (None, ["string"], ..) => Type::String,
            (None, ["array"], Some(items), _) if node.json.get("prefixItems").is_none() => match self.schema(items)? {
                entry if declared == Some("map") && entry.fields().len() == 2 => {
                    Type::Map(entry.fields()[0].schema.clone(), entry.fields()[1].schema.clone())
                }
                item => Type::Array(item),
            },
            (None, ["object"], _, Some(values)) if properties.is_empty() => Type::Map(Schema::new(Type::String), self.schema(values)?),
            (None, ["object"] | [], ..) if !properties.is_empty() => self.fields(node, properties)?,
            _ => return Ok(json_text()),
        };
        let schema = keyword(node, "title").into_iter().fold(Schema::new(kind), Schema::with_name);
        let schema = keyword(node, "description").into_iter().fold(schema, Schema::with_doc);
        let schema = node.json.get("connect.version").and_then(Json::as_number).into_iter().fold(schema, Schema::with_version);
        let parameters = node.named("connect.parameters").into_iter().filter_map(|(name, value)| Some((name, value.json.as_str()?)));
        let schema =
            parameters.fold(schema, |schema, (name, value)| schema.with_parameter(name, value)).optional_if(names.len() < listed.len());
        let default = node.json.get("default").and_then(|default| value(default, &schema, self.numbers).ok());
        Ok(default.into_iter().fold(schema, Schema::with_default))
    }

    fn fields(&mut self, node: SchemaNode<'a>, mut properties: Vec<(&str, SchemaNode<'a>)>) -> Result<Type> {
        let index = |property: &SchemaNode<'_>| property.json.get("connect.index").and_then(Json::as_number::<usize>);
        properties.sort_by_key(|(_, property)| index(property).unwrap_or(usize::MAX));
        let required = node.json.get("required").and_then(Json::as_array).unwrap_or_default();
        let fields = properties.into_iter().map(|(name, property)| {
            // A schema that came from Connect lists nothing as required, and marks optional fields with null.
            let is_present = index(&property).is_some() || required.iter().any(|it| it.as_str() == Some(name));
            self.schema(property).map(|schema| milena_connect_api::Field {
                name: name.to_owned(),
                schema: if is_present { schema } else { schema.optional() },
            })
        });
        fields.collect::<Result<_>>().map(Type::Struct)
    }
}

fn value(json: &Json, schema: &Schema, numbers: Numbers) -> Result<Value> {
    let value = |json: &Json, schema: &Schema| value(json, schema, numbers);
    let member = |json: &Json, name: &str, schema: &Schema| match (json.get(name), schema.default_value()) {
        (None, Some(default)) => Ok(default.clone()),
        (given, _) => value(given.unwrap_or(&Json::Null), schema).map_err(in_field(name)),
    };
    let read = match (json, schema.kind()) {
        (Json::Null, _) => Value::Null.check(schema).is_ok().then_some(Value::Null),
        (_, Type::String) if schema.parameters().contains_key(VERBATIM) => Some(Value::String(json.to_string())),
        (Json::Array(items), Type::Array(item)) => Some(Value::Array(items.iter().map(|it| value(it, item)).collect::<Result<_>>()?)),
        (Json::Array(items), Type::Map(keys, values)) => {
            Some(Value::Map(items.iter().map(|it| Ok((member(it, "key", keys)?, member(it, "value", values)?))).collect::<Result<_>>()?))
        }
        (Json::Object(members), Type::Map(_, values)) => {
            Some(Value::Map(members.iter().map(|(key, it)| Ok((Value::String(key.clone()), value(it, values)?))).collect::<Result<_>>()?))
        }
        (Json::Number(text), Type::String) if numbers == Numbers::Text => Some(Value::String(text.clone())),
        (Json::Number(text), Type::Float64) if numbers != Numbers::Round => {
            Some(Value::Float64(exact_double(text).ok_or_else(|| Error::data(INEXACT))?))
        }
        (Json::Object(members), Type::Struct(fields)) => {
            let mut undeclared =
                members.iter().filter(|(name, it)| !matches!(it, Json::Null) && fields.iter().all(|field| field.name != *name));
            undeclared.try_for_each(|(name, _)| UNDECLARED.check(name))?;
            let values = fields.iter().map(|field| member(json, &field.name, &field.schema));
            Some(Value::Struct(Struct::new(schema.clone(), values.collect::<Result<_>>()?)?))
        }
        _ => scalar(json, schema),
    };
    read.ok_or_else(|| Error::data(format_args!("expected {}, found a {} that does not fit", schema.kind().name(), json.type_name())))
}

fn scalar(json: &Json, schema: &Schema) -> Option<Value> {
    Some(match (schema.kind(), json, schema.scale()) {
        (Type::Bytes, Json::Number(text), Some(scale)) => Value::Decimal(text.parse::<Decimal>().ok()?.with_scale(scale).ok()?),
        (Type::Bytes, Json::String(text), Some(scale)) => {
            Value::Decimal(Decimal::from_bytes(&BASE64_STANDARD.decode(text).ok()?, scale).ok()?)
        }
        (Type::Bytes, Json::String(text), None) => Value::Bytes(BASE64_STANDARD.decode(text).ok()?.into()),
        (Type::Boolean, Json::Boolean(value), _) => Value::Boolean(*value),
        (Type::String, Json::String(text), _) => Value::String(text.clone()),
        (Type::Int8, ..) => Value::Int8(integer(json)?),
        (Type::Int16, ..) => Value::Int16(integer(json)?),
        (Type::Int32, ..) if schema.name() == Some(Schema::DATE) => Value::Date(integer(json)?),
        (Type::Int32, ..) if schema.name() == Some(Schema::TIME) => Value::Time(integer(json)?),
        (Type::Int32, ..) => Value::Int32(integer(json)?),
        (Type::Int64, ..) if schema.name() == Some(Schema::TIMESTAMP) => Value::Timestamp(integer(json)?),
        (Type::Int64, ..) => Value::Int64(integer(json)?),
        (Type::Float32, ..) => Value::Float32(json.as_number()?),
        (Type::Float64, ..) => Value::Float64(json.as_number()?),
        _ => return None,
    })
}

/// JSON Schema counts `1.0` as an integer.
fn integer<T: TryFrom<i128>>(json: &Json) -> Option<T> {
    if let Json::Number(text) = json { exact_integer(text)?.try_into().ok() } else { None }
}

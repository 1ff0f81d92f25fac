//! Turns the JSON text of an outbox's payload into a struct, with the schema that Debezium infers.

use std::collections::HashMap;
use std::fmt;

use milena_connect_api::support::is_exact_double;
use milena_connect_api::{Config, Data, Error, Field, Json, Result, Schema, Struct, Type, Value};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::required;
use crate::capture::naming::Adjustment;

pub(super) struct Expansion {
    keeps_nulls: bool,
    keeps_empty_arrays: bool,
    adjustment: Adjustment,
}

/// A JSON value without a schema. Unlike `serde_json`'s, its objects keep the order of their members.
struct Parsed(Value);

struct ParsedVisitor;

impl Expansion {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            keeps_nulls: config.is("table.json.payload.null.behavior", "optional_bytes"),
            keeps_empty_arrays: config.is("table.json.payload.empty.array.behavior", "optional_string"),
            adjustment: Adjustment::new(config, "field.name.adjustment.mode"),
        }
    }

    /// Fails unless `text` is an object in which the items of each array have one type. `name` names the schema.
    pub(super) fn apply(&self, name: &str, text: &str) -> Result<Data> {
        if !text.starts_with('{') {
            return Err(Error::data("it is not a JSON object"));
        }
        // This limits the depth, which `Parsed` cannot, because it parses each level on its own.
        serde_json::from_str::<Json>(text).map_err(Error::data)?;
        let Parsed(value) = serde_json::from_str(text).map_err(Error::data)?;
        let schema = self.infer(name, &value)?.expect("an object has a schema");
        Ok(Data::new(schema.clone(), self.conform(&schema, value)?))
    }

    /// `None` for a member that is left out.
    fn infer(&self, name: &str, value: &Value) -> Result<Option<Schema>> {
        let schema = match value {
            Value::Null => self.keeps_nulls.then(|| Schema::new(Type::Bytes)),
            Value::Array(items) if items.is_empty() => {
                self.keeps_empty_arrays.then(|| Schema::new(Type::Array(Schema::new(Type::String).optional())))
            }
            Value::Array(items) => Some(Schema::new(Type::Array(self.infer_items(name, items)?))),
            Value::Map(members) => {
                let mut fields = Vec::new();
                for (key, value) in members {
                    let key = self.adjustment.field(&key.to_string());
                    let schema = self.infer(&if name.is_empty() { key.clone() } else { format!("{name}.{key}") }, value)?;
                    fields.extend(schema.map(|schema| Field { name: key, schema }));
                }
                let schema = Schema::new(Type::Struct(merge_fields(fields)));
                Some(if name.is_empty() { schema } else { schema.with_name(name) })
            }
            scalar => Type::primitive(scalar.type_name()).map(Schema::new),
        };
        Ok(schema.map(Schema::optional))
    }

    fn infer_items(&self, name: &str, items: &[Value]) -> Result<Schema> {
        let first = items.iter().find(|item| **item != Value::Null).unwrap_or(&Value::Null);
        let schema = match first {
            Value::Map(_) => {
                let objects = items.iter().filter(|item| matches!(item, Value::Map(_))).map(|item| self.infer(name, item));
                let schemas = objects.collect::<Result<Vec<_>>>()?.into_iter().flatten();
                // In Debezium, unlike items cannot be null.
                schemas.reduce(|merged, next| if merged == next { merged } else { required(&merge(&merged, &next)) })
            }
            _ => self.infer("", first)?,
        };
        schema.ok_or_else(|| Error::data("the items of an array have no type"))
    }

    /// `Struct::new` refuses the values whose type differs from the inferred one.
    fn conform(&self, schema: &Schema, value: Value) -> Result<Value> {
        Ok(match (value, schema.kind()) {
            (Value::Map(members), Type::Struct(fields)) => {
                let mut members: HashMap<_, _> =
                    members.into_iter().map(|(key, value)| (self.adjustment.field(&key.to_string()), value)).collect();
                let values = fields.iter().map(|field| self.conform(&field.schema, members.remove(&field.name).unwrap_or_default()));
                Struct::new(schema.clone(), values.collect::<Result<_>>()?)?.into()
            }
            (Value::Array(items), Type::Array(item)) => {
                Value::Array(items.into_iter().map(|it| self.conform(item, it)).collect::<Result<_>>()?)
            }
            (value, _) => value,
        })
    }
}

/// The schema for both of two items of an array. Bytes stand for null, which any other type can hold.
fn merge(first: &Schema, second: &Schema) -> Schema {
    match (first.kind(), second.kind()) {
        (Type::Struct(ours), Type::Struct(theirs)) => first.with_fields(merge_fields([&ours[..], theirs].concat())),
        (Type::Array(ours), Type::Array(theirs)) => Schema::new(Type::Array(merge(ours, theirs))).optional(),
        (Type::Bytes, _) => second.clone(),
        _ => first.clone(),
    }
}

fn merge_fields(fields: Vec<Field>) -> Vec<Field> {
    let (mut merged, mut places) = (Vec::<Field>::new(), HashMap::new());
    for field in fields {
        let place = *places.entry(field.name.clone()).or_insert(merged.len());
        match merged.get_mut(place) {
            Some(known) => known.schema = merge(&known.schema, &field.schema),
            None => merged.push(field),
        }
    }
    merged
}

impl<'de> Deserialize<'de> for Parsed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The parser would round an integer beyond 64 bits to a float.
        let text = <&serde_json::value::RawValue>::deserialize(deserializer)?.get();
        let is_integer = text.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
        let value = match (text.parse(), text.parse()) {
            (Ok(small), _) => Ok(Value::Int32(small)),
            (_, Ok(large)) => Ok(Value::Int64(large)),
            _ if is_integer => return Err(serde::de::Error::custom("an integer exceeds 64 bits")),
            _ => serde_json::Deserializer::from_str(text).deserialize_any(ParsedVisitor),
        };
        if matches!(value, Ok(Value::Float64(_))) && !is_exact_double(text) {
            return Err(serde::de::Error::custom("a double cannot hold one of its numbers"));
        }
        value.map(Self).map_err(serde::de::Error::custom)
    }
}

impl<'de> Visitor<'de> for ParsedVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let items = std::iter::from_fn(|| items.next_element::<Parsed>().transpose());
        items.map(|item| item.map(|item| item.0)).collect::<Result<_, _>>().map(Value::Array)
    }

    /// A repeated member keeps its first place and its last value.
    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let (mut members, mut places) = (Vec::<(Value, Value)>::new(), HashMap::new());
        while let Some((name, Parsed(value))) = access.next_entry::<String, Parsed>()? {
            let place = *places.entry(name.clone()).or_insert(members.len());
            match members.get_mut(place) {
                Some(member) => member.1 = value,
                None => members.push((name.into(), value)),
            }
        }
        Ok(Value::Map(members))
    }
}

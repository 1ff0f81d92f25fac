//! Debezium's transforms. The tests compare them with Debezium's own results, which `tests/connect/record_transforms.py` records.
//!
//! Reading order: this file, `unwrap`, `router` (`ByLogicalTableRouter`), `outbox`, `expansion` (an outbox's JSON).

mod expansion;
pub(super) mod outbox;
pub(super) mod router;
pub(super) mod unwrap;

use std::collections::VecDeque;

use milena_connect_api::{Data, Error, Field, Kind, Result, Schema, Struct, Value};

const ADJUSTMENTS: Kind = Kind::Choice(&["none", "avro", "avro_unicode"]);
const MAX_CACHED_SCHEMAS: usize = 64;

/// Schemas by the schema and the name that they derive from. Converters cache their work for clones of a schema.
#[derive(Default)]
struct DerivedSchemas(VecDeque<(Schema, String, Schema)>);

impl DerivedSchemas {
    fn get(&mut self, origin: &Schema, name: &str, derive: impl FnOnce() -> Result<Schema>) -> Result<Schema> {
        if let Some((.., derived)) = self.0.iter().find(|(known, known_name, _)| known_name == name && known == origin) {
            return Ok(derived.clone());
        }
        let derived = derive()?;
        self.0.truncate(MAX_CACHED_SCHEMAS - 1);
        self.0.push_front((origin.clone(), name.to_owned(), derived.clone()));
        Ok(derived)
    }
}

/// `None` for another value, such as a heartbeat or a tombstone.
fn change_event(data: &Data) -> Result<Option<&Struct>> {
    match &data.value {
        Value::Struct(event) if event.schema().name().is_some_and(|name| name.ends_with(".Envelope")) => Ok(Some(event)),
        Value::Map(entries)
            if data.schema.is_none() && ["op", "source"].iter().all(|name| entries.iter().any(|(key, _)| *key == Value::from(*name))) =>
        {
            Err(Error::data("the change event has no schema; with JsonConverter, keep schemas.enable=true"))
        }
        _ => Ok(None),
    }
}

fn field<'a>(schema: &'a Schema, name: &str) -> Option<&'a Schema> {
    schema.fields().iter().find(|field| field.name == name).map(|field| &field.schema)
}

fn member<'a>(parent: &'a Struct, name: &str) -> Option<&'a Struct> {
    if let Value::Struct(member) = parent.get(name)? { Some(member) } else { None }
}

/// A required copy of `schema` without its default.
fn required(schema: &Schema) -> Schema {
    let mut copy = Schema::new(schema.kind().clone());
    copy = schema.name().into_iter().fold(copy, Schema::with_name);
    copy = schema.version().into_iter().fold(copy, Schema::with_version);
    copy = schema.doc().into_iter().fold(copy, Schema::with_doc);
    schema.parameters().iter().fold(copy, |copy, (name, value)| copy.with_parameter(name, value))
}

fn add_field(fields: &mut Vec<Field>, name: &str, schema: Schema) -> Result<()> {
    if fields.iter().any(|field| field.name == name) {
        return Err(Error::data(format_args!("the result would have two fields named {name}")));
    }
    fields.push(Field { name: name.to_owned(), schema });
    Ok(())
}

#[cfg(test)]
mod tests;

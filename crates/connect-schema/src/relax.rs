//! Keeps the schemas of a captured table compatible when its columns become required.
//!
//! A field that was optional in any record must stay so, or a reader with the new schema could not read that record. The source cannot
//! know that: it takes `NOT NULL` from the current catalog, and sends a row that breaks it with only optional fields.

use milena_connect_api::support::avro::field_name;
use milena_connect_api::{Field, Schema, Type};

/// Whether it describes a change event, or the row that a transform has taken from one.
pub(crate) fn is_captured(schema: &Schema) -> bool {
    schema.name().is_some_and(|name| name.ends_with(".Envelope") || name.ends_with(".Value"))
}

/// `source` with each field optional that may be null or absent in a record of `registered`. It takes every value of `source`.
pub(crate) fn relaxed(source: &Schema, registered: &Schema, scrubs_names: bool) -> Schema {
    let relax_field = |field: &Field| {
        let name = field_name(&field.name, scrubs_names);
        let schema = match registered.fields().iter().find(|known| known.name == name) {
            Some(known) => relaxed(&field.schema, &known.schema, scrubs_names),
            None => field.schema.clone().optional_if(field.schema.default_value().is_none()),
        };
        Field { name: field.name.clone(), schema }
    };
    let schema = match (source.kind(), registered.kind()) {
        (Type::Struct(fields), Type::Struct(_)) => source.with_fields(fields.iter().map(relax_field).collect()),
        (Type::Array(item), Type::Array(known)) if known.is_optional() && !item.is_optional() && source.name().is_none() => {
            Schema::new(Type::Array(item.clone().optional())).optional_if(source.is_optional())
        }
        _ => source.clone(),
    };
    schema.optional_if(registered.is_optional())
}

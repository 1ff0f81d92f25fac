//! The values and column types of output version 1, where they differ from today's.

use milena_connect_api::{Schema, Type, Value};

use super::parameter::{bit_length, is_flat_array};
use super::sql::Dialect;
use crate::capture::mapping::names;

/// The schema for which today's sink creates the column that version 1 created for `schema`, and spells a struct as it did.
pub(super) fn schema(dialect: Dialect, schema: &Schema) -> Schema {
    match (schema.name(), schema.kind()) {
        (Some(names::POINT | names::GEOGRAPHY), Type::Struct(_)) => Schema::new(schema.kind().clone()),
        // A map gets `jsonb`, and the text is passed on as it is.
        (Some(names::JSON), _) if dialect == Dialect::Postgres => Schema::new(Type::Map(schema.clone(), schema.clone())),
        (_, Type::Array(item)) if dialect == Dialect::Postgres && is_flat_array(schema) => match self::schema(dialect, item) {
            first if first == *item => schema.clone(),
            first => Schema::new(Type::Array(first)),
        },
        _ => schema.clone(),
    }
}

/// The value that today's sink spells as version 1 spelled `value`. `None` if that is `value` itself.
pub(super) fn value(dialect: Dialect, schema: &Schema, value: &Value) -> Option<Value> {
    match (value, schema.kind()) {
        _ if dialect != Dialect::Postgres => None,
        (Value::Boolean(value), _) => Some(Value::Int8((*value).into())),
        // A bit string without a length had eight bits for each byte.
        (Value::Bytes(bytes), _) if schema.name() == Some(names::BITS) && bit_length(schema).is_none() => {
            Some(String::from_iter(bytes.iter().rev().map(|byte| format!("{byte:08b}"))).into())
        }
        (Value::Array(items), Type::Array(item)) if is_flat_array(schema) => {
            let first = Vec::from_iter(items.iter().map(|it| self::value(dialect, item, it).unwrap_or_else(|| it.clone())));
            (first != *items).then_some(Value::Array(first))
        }
        _ => None,
    }
}

//! The header that names the fields of an old row which the database has not logged.
//!
//! In a change event, those fields of `before` have Debezium's stand-ins. In a flattened row, they are null.

use crate::{Data, Error, Header, Record, Result, Schema, Type, Value};

pub const UNLOGGED_HEADER: &str = "__milena.unlogged";

/// `None` without `fields`.
pub fn unlogged_header(fields: &[String]) -> Option<Header> {
    let value = Data::new(Schema::new(Type::String), serde_json::json!(fields).to_string());
    (!fields.is_empty()).then(|| Header { name: UNLOGGED_HEADER.to_owned(), value })
}

pub fn unlogged_fields(record: &Record) -> Result<Vec<String>> {
    names_in_header(record, UNLOGGED_HEADER)
}

/// Whether the nulls of a flattened row stand for unknown values. Later transforms may have renamed its fields.
pub fn is_partial_row(record: &Record) -> bool {
    record.headers.iter().any(|header| header.name == UNLOGGED_HEADER)
}

/// The JSON array of names in the header `name`.
pub(super) fn names_in_header(record: &Record, name: &str) -> Result<Vec<String>> {
    let names = match record.headers.iter().find(|header| header.name == name).map(|header| &header.value.value) {
        None => Ok(Vec::new()),
        Some(Value::String(text)) => serde_json::from_str(text),
        Some(Value::Bytes(bytes)) => serde_json::from_slice(bytes),
        // The default header converter parses JSON.
        Some(Value::Array(names)) => Ok(names.iter().map(Value::to_string).collect()),
        Some(other) => return Err(Error::data(format_args!("the header {name} is a {}", other.type_name()))),
    };
    names.map_err(|error| Error::data(error).context(name))
}

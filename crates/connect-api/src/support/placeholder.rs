//! Recognizes what change capture sends in place of a large value that has not changed, in the form of each type and converter.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use md5::{Digest, Md5};
use serde_json::json;

use super::{Loss, Scalar};
use crate::{Data, Result, Value};

const FLATTENED: Loss = Loss {
    change: "the row has a placeholder for a large value that its update left unchanged, and this sink cannot keep the earlier value",
    remedy: "set REPLICA IDENTITY FULL for the source's table and skip the record",
};

#[derive(Debug, Clone)]
pub struct Placeholder {
    text: String,
    /// Its bytes as text, and a map of it as JSON.
    encodings: [String; 4],
    /// The only element of an array of UUIDs.
    uuid: String,
}

impl Placeholder {
    /// Debezium's default.
    pub const TEXT: &str = "__debezium_unavailable_value";

    pub fn new(text: &str) -> Self {
        let encodings = [STANDARD.encode(text), URL_SAFE.encode(text), hex::encode(text), json!({ text: text }).to_string()];
        Self { text: text.to_owned(), encodings, uuid: name_based_uuid(text) }
    }

    /// Fails if a field of `row` is the placeholder. A change event passes, because its rows are nested.
    pub fn check_absent(&self, row: &Data) -> Result<()> {
        let check = |name: &str| FLATTENED.check(name).map_err(|error| error.context(format_args!("field {name}")));
        match &row.value {
            Value::Struct(row) => {
                let fields = row.schema().fields().iter().zip(row.values());
                fields.filter(|(_, value)| self.matches(value)).try_for_each(|(field, _)| check(&field.name))
            }
            Value::Map(entries) => {
                entries.iter().filter(|(_, value)| self.matches(value)).try_for_each(|(name, _)| check(&name.to_string()))
            }
            _ => Ok(()),
        }
    }

    pub fn matches(&self, value: &Value) -> bool {
        let bytes = self.text.as_bytes();
        let is_byte = |(item, byte): (&Value, &u8)| matches!(item.scalar(), Some(Scalar::Integer(number)) if number == i64::from(*byte));
        match value {
            Value::String(text) => *text == self.text || self.encodings.contains(text),
            Value::Bytes(found) => found == bytes,
            Value::Array(items) => match &items[..] {
                [Value::String(text)] if *text == self.uuid => true,
                [item] => self.matches(item),
                _ => items.len() == bytes.len() && items.iter().zip(bytes).all(is_byte),
            },
            Value::Map(entries) => matches!(&entries[..], [(key, value)] if self.matches(key) && self.matches(value)),
            _ => false,
        }
    }
}

/// Version 3 without a namespace, as Java's `UUID.nameUUIDFromBytes` returns it.
fn name_based_uuid(text: &str) -> String {
    uuid::Builder::from_md5_bytes(Md5::digest(text).into()).into_uuid().to_string()
}

//! Recognizes what change capture sends in place of a large value that has not changed, in the form of each type and converter.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use md5::{Digest, Md5};
use milena_connect_api::{Value, json};

#[derive(Debug, Clone)]
pub(crate) struct Placeholder {
    text: String,
    /// Its bytes as text, and a map of it as JSON.
    encodings: [String; 4],
    /// The only element of an array of UUIDs.
    uuid: String,
}

impl Placeholder {
    pub(crate) fn new(text: &str) -> Self {
        let encodings = [STANDARD.encode(text), URL_SAFE.encode(text), hex::encode(text), json!({ text: text }).to_string()];
        Self { text: text.to_owned(), encodings, uuid: name_based_uuid(text) }
    }

    pub(super) fn matches(&self, value: &Value) -> bool {
        let bytes = self.text.as_bytes();
        let is_byte = |(item, byte): (&Value, &u8)| super::primitive::number(item) == Some(i64::from(*byte));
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

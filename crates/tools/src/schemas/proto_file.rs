//! Encodes and decodes Protobuf records with a `.proto` file and its imports, without a registry.

use std::path::{Path, PathBuf};

use milena_client::{ConsumerRecord, ProducerRecord};
use milena_schema::wire::Part;
use milena_schema::{Schema, proto_file};

use super::{Converted, failure};
use crate::failure::{Result, usage};
use crate::files;

pub(crate) struct ProtoFile {
    schema: Schema,
    /// The indexes of the keys' message, if they are Protobuf.
    key: Option<Vec<usize>>,
    value: Vec<usize>,
}

impl ProtoFile {
    pub(super) fn load(path: &Path, roots: &[PathBuf], key_message: Option<&String>, value_message: Option<&String>) -> Result<Self> {
        let schema = proto_file::load(path, roots, "-I").map_err(failure)?;
        let indexes = |name: &String| schema.message_indexes(name).map_err(|error| files::invalid(path, error));
        let value = match (value_message, schema.message_names().as_slice()) {
            (Some(name), _) | (None, [name]) => indexes(name)?,
            (None, []) => return Err(files::invalid(path, "it defines no message")),
            // The wrong message often decodes without an error.
            (None, names) => return usage(format!("choose one of the messages {} with --value-message", names.join(", "))),
        };
        let key = key_message.map(indexes).transpose()?;
        Ok(Self { schema, key, value })
    }

    pub(super) fn decode(&self, record: &ConsumerRecord) -> std::result::Result<Converted, String> {
        let decode = |part: Part, bytes: Option<&[u8]>, message: Option<&[usize]>| {
            let json = bytes.zip(message).map(|(bytes, message)| proto_file::decode(&self.schema, message, bytes).map(String::into_bytes));
            json.transpose().map_err(|error| format!("{}: {error}", part.name()))
        };
        Ok([decode(Part::Key, record.key(), self.key.as_deref())?, decode(Part::Value, record.value(), Some(&self.value))?])
    }

    pub(super) fn encode(&self, record: &ProducerRecord<'_>) -> std::result::Result<Converted, String> {
        let encode = |part: Part, bytes: Option<&[u8]>, message: Option<&[usize]>| {
            let Some((bytes, message)) = bytes.zip(message) else { return Ok(None) };
            let json = str::from_utf8(bytes).map_err(|error| format!("{}: {error}", part.name()))?;
            self.schema.encode_json(json, message).map(Some).map_err(|error| format!("{}: {error}", part.name()))
        };
        let (key, value) = record.key_and_value();
        Ok([encode(Part::Key, key, self.key.as_deref())?, encode(Part::Value, value, Some(&self.value))?])
    }

    /// Names a field of `record` that the file does not define, and that its JSON therefore lacks.
    pub(super) fn unknown_field(&self, record: &ConsumerRecord) -> Option<String> {
        let find = |bytes: Option<&[u8]>, message: Option<&[usize]>| proto_file::omitted_field(&self.schema, message?, bytes?);
        find(record.key(), self.key.as_deref()).or_else(|| find(record.value(), Some(&self.value)))
    }
}

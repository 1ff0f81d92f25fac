//! Avro, Protobuf and JSON Schema records, with a schema registry.

use milena_schema::client::SchemaCodec;
use milena_schema::wire::Part;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CodecContext, TopicCodec, finite};
use crate::{BoxError, Headers};

fn part(context: CodecContext<'_>) -> Part {
    if context.is_key { Part::Key } else { Part::Value }
}

/// A value that serializes as JSON's `null`, such as `None`, is a null key or value.
impl<T: Serialize + DeserializeOwned> TopicCodec<T> for SchemaCodec {
    fn encode(&self, context: CodecContext<'_>, headers: &mut Headers, value: &T) -> Result<Option<Vec<u8>>, BoxError> {
        // The input record's header would take precedence over the ID that is written here.
        headers.remove(part(context).header());
        let mut json = Vec::new();
        finite::to_json(&mut json, value)?;
        Ok((json != b"null").then(|| self.encode_json(context.topic, part(context), &String::from_utf8_lossy(&json))).transpose()?)
    }

    fn decode(&self, context: CodecContext<'_>, headers: &Headers, bytes: Option<&[u8]>) -> Result<T, BoxError> {
        let Some(bytes) = bytes else { return Ok(serde_json::from_str("null")?) };
        Ok(self.decode_from(context.topic, part(context), bytes, headers.get(part(context).header()))?)
    }
}

//! Encodes and decodes keys and values as Confluent's serializers do.

#[cfg(feature = "prost")]
mod messages;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, OnceLock};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::typed::{self, Serialized};
use super::{MAX_CACHED, RegistryClient, lock};
use crate::wire::{Part, SchemaId};
use crate::{Definition, Error, ErrorKind, Result, Schema, SubjectNameStrategy};

/// Converts between Rust values and records with a schema ID, through the values' JSON form.
///
/// It writes with the latest version of the subject, which it looks up once, unless it is given a schema or an ID. With a schema or
/// an ID, it also resolves the records of other versions against that schema. Otherwise it reads with the writer's schema, so a field that
/// older records lack needs `#[serde(default)]`.
#[derive(Debug)]
pub struct SchemaCodec {
    client: RegistryClient,
    choice: Choice,
    registers: bool,
    strategy: SubjectNameStrategy,
    message: Option<String>,
    /// The given schema, once it is parsed.
    reader: OnceLock<Arc<Schema>>,
    /// For keys and for values, by topic.
    writers: Mutex<[HashMap<String, Arc<Writer>>; 2]>,
    /// The ignored Protobuf fields that have been logged, up to `MAX_CACHED`.
    logged_fields: Mutex<HashSet<String>>,
}

#[derive(Debug)]
enum Choice {
    Latest,
    Id(i32),
    Given(Definition),
}

#[derive(Debug)]
struct Writer {
    prefix: Vec<u8>,
    schema: Arc<Schema>,
    indexes: Vec<usize>,
}

impl SchemaCodec {
    /// A codec that writes with the latest version of `TOPIC-key` or `TOPIC-value`.
    pub fn new(client: RegistryClient) -> Self {
        Self {
            client,
            choice: Choice::Latest,
            registers: true,
            strategy: SubjectNameStrategy::TopicName,
            message: None,
            reader: OnceLock::new(),
            writers: Mutex::default(),
            logged_fields: Mutex::default(),
        }
    }

    /// Writes and reads with this schema.
    #[must_use]
    pub fn schema(self, definition: Definition) -> Self {
        Self { choice: Choice::Given(definition), reader: OnceLock::new(), ..self }
    }

    /// Writes and reads with the schema that has this ID.
    #[must_use]
    pub fn schema_id(self, id: i32) -> Self {
        Self { choice: Choice::Id(id), reader: OnceLock::new(), ..self }
    }

    /// Whether a given schema is registered if the subject lacks it. The default is true.
    #[must_use]
    pub fn auto_register(self, registers: bool) -> Self {
        Self { registers, ..self }
    }

    /// How subjects are named. The record name strategies need a given schema.
    #[must_use]
    pub fn subject_name_strategy(self, strategy: SubjectNameStrategy) -> Self {
        Self { strategy, ..self }
    }

    /// The Protobuf message to write. The default is the first in the file.
    #[must_use]
    pub fn message(self, name: impl Into<String>) -> Self {
        Self { message: Some(name.into()), ..self }
    }

    /// Encodes a key or value for `topic`. Avro and Protobuf keep NaN and the infinities, and JSON Schema refuses them.
    pub fn encode<T: Serialize + ?Sized>(&self, topic: &str, part: Part, value: &T) -> Result<Vec<u8>> {
        self.encode_serialized(topic, part, &Serialized::new(value)?)
    }

    /// As [`SchemaCodec::encode`], with `None` for a value that serializes as null. For Milena's Streams; not a stable interface.
    #[doc(hidden)]
    pub fn encode_nullable<T: Serialize + ?Sized>(&self, topic: &str, part: Part, value: &T) -> Result<Option<Vec<u8>>> {
        let value = Serialized::new(value)?;
        (!value.is_null()).then(|| self.encode_serialized(topic, part, &value)).transpose()
    }

    /// Encodes a key or value that is given as JSON.
    pub fn encode_json(&self, topic: &str, part: Part, json: &str) -> Result<Vec<u8>> {
        let writer = self.writer(topic, part)?;
        Ok([&writer.prefix[..], &writer.schema.encode_json(json, &writer.indexes)?].concat())
    }

    /// Looks up or registers the schema for `topic` now, instead of at its first record.
    pub fn prepare(&self, topic: &str, part: Part) -> Result<()> {
        self.writer(topic, part).map(drop)
    }

    /// Decodes a key or value. `header` is the value of its [schema ID header](Part::find_header).
    ///
    /// `T` may lack fields. The first time that a Protobuf record sets such a field, the codec logs a warning.
    pub fn decode<T: DeserializeOwned>(&self, bytes: &[u8], header: Option<&[u8]>) -> Result<T> {
        self.decode_with(&self.client, bytes, header)
    }

    /// As [`SchemaCodec::decode`], and also finds an ID that the subject of `topic` has in another context than the URL's.
    pub fn decode_from<T: DeserializeOwned>(&self, topic: &str, part: Part, bytes: &[u8], header: Option<&[u8]>) -> Result<T> {
        self.decode_with(&self.client.for_topic(topic, part), bytes, header)
    }

    fn encode_serialized(&self, topic: &str, part: Part, value: &Serialized) -> Result<Vec<u8>> {
        let writer = self.writer(topic, part)?;
        writer.schema.check_writable()?;
        Ok([&writer.prefix[..], &value.encode(&writer.schema, &writer.indexes)?].concat())
    }

    fn decode_with<T: DeserializeOwned>(&self, client: &RegistryClient, bytes: &[u8], header: Option<&[u8]>) -> Result<T> {
        let payload = client.read(bytes, header)?;
        // The record is not at fault, which the kind must show.
        let reader = self.reader().map_err(|error| match error.kind() {
            ErrorKind::Unavailable => error,
            _ => Error::new(ErrorKind::Config, format_args!("the codec's own schema: {error}")),
        })?;
        let decoded = typed::decode(&payload.schema, payload.bytes, &payload.indexes, reader).map_err(|error| error.context(payload.id))?;
        for field in &decoded.ignored {
            if self.is_first_omission(field) {
                let hint = "for a type of prost, use SchemaCodec::decode_prost and encode_prost, or ProstCodec in Streams";
                tracing::warn!(field, rust_type = std::any::type_name::<T>(), hint, "protobuf_field_ignored");
            }
        }
        Ok(decoded.value)
    }

    fn is_first_omission(&self, field: &str) -> bool {
        let mut logged = lock(&self.logged_fields);
        logged.len() < MAX_CACHED && !logged.contains(field) && logged.insert(field.to_owned())
    }

    fn reader(&self) -> Result<Option<&Schema>> {
        let schema = match (self.reader.get(), &self.choice) {
            (Some(schema), _) => return Ok(Some(schema)),
            (None, Choice::Latest) => return Ok(None),
            (None, Choice::Id(id)) => self.client.schema(SchemaId::Id(*id))?,
            (None, Choice::Given(definition)) => Arc::new(self.client.parse(definition)?),
        };
        Ok(Some(self.reader.get_or_init(|| schema)))
    }

    fn writer(&self, topic: &str, part: Part) -> Result<Arc<Writer>> {
        let slot = usize::from(part == Part::Value);
        if let Some(writer) = lock(&self.writers)[slot].get(topic) {
            return Ok(Arc::clone(writer));
        }
        let indexes = |schema: &Schema| self.message.as_ref().map_or(Ok(Vec::new()), |name| schema.message_indexes(name));
        let id = match &self.choice {
            Choice::Id(id) => *id,
            Choice::Latest => {
                let unnamed = || Err(Error::new(ErrorKind::Config, "a record name strategy needs a schema to take the name from"));
                self.client.version(&part.subject(self.strategy, topic, unnamed)?, None)?.id
            }
            Choice::Given(definition) => {
                let name = || self.client.parse(definition).and_then(|schema| schema.record_name(&indexes(&schema)?));
                let find = if self.registers { RegistryClient::register } else { RegistryClient::look_up };
                find(&self.client, &part.subject(self.strategy, topic, name)?, definition, false)?
            }
        };
        let schema = self.client.schema(SchemaId::Id(id))?;
        let mut writer = Writer { prefix: Vec::new(), indexes: indexes(&schema)?, schema };
        SchemaId::Id(id).write(writer.schema.format(), &writer.indexes, &mut writer.prefix);
        Ok(Arc::clone(lock(&self.writers)[slot].entry(topic.to_owned()).or_insert_with(|| Arc::new(writer))))
    }
}

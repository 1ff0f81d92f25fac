//! Names the schema of a decoded key or value in a JSON line, and encodes that line with the same schema again.

use std::collections::HashMap;
use std::sync::Mutex;

use milena_client::ConsumerRecord;
use milena_schema::client::RegistryClient;
use milena_schema::wire::{Part, SchemaId};
use milena_schema::{Definition, Format, Schema};
use milena_support::lock;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::codecs::client;
use super::{Encoding, Reencoded};
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::Result;

/// The fields `key_schema` and `value_schema` of a line.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SchemaName {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    guid: Option<String>,
    /// Tells apart the schemas that have one ID in two registries.
    fingerprint: String,
    /// Only for Protobuf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    /// The record has its ID in a header instead of in front of the payload.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    in_header: bool,
}

/// Contexts reuse IDs, so an ID means a schema only together with a subject.
#[derive(PartialEq, Eq, Hash)]
struct ScopedId {
    topic: String,
    part: Part,
    id: SchemaId,
}

pub(crate) struct KeptSchemas {
    client: RegistryClient,
    fingerprints: Mutex<HashMap<ScopedId, String>>,
}

impl KeptSchemas {
    pub(super) fn with_client(client: RegistryClient) -> Self {
        Self { client, fingerprints: Mutex::default() }
    }

    /// `None` without `--keep-schemas`.
    pub(crate) async fn new(flags: &Encoding, settings: &Settings, context: &mut Context) -> Result<Option<Self>> {
        if !flags.keep_schemas {
            return Ok(None);
        }
        Ok(Some(Self::with_client(client(&flags.address, settings, context).await?)))
    }

    /// The name of the schema of `bytes`, which are this part of `record`.
    pub(super) fn name(&self, record: &ConsumerRecord, part: Part, bytes: &[u8]) -> milena_schema::Result<Value> {
        let header = part.find_header(record.headers());
        let payload = self.client.for_topic(record.topic(), part).read(bytes, header)?;
        let is_protobuf = payload.schema.format() == Format::Protobuf;
        let mut name = SchemaName {
            id: None,
            guid: None,
            fingerprint: self.fingerprint(ScopedId { topic: record.topic().to_owned(), part, id: payload.id }, &payload.schema),
            message: is_protobuf.then(|| payload.schema.record_name(&payload.indexes)).transpose()?,
            in_header: header.is_some(),
        };
        match payload.id {
            SchemaId::Id(id) => name.id = Some(id),
            SchemaId::Guid(guid) => name.guid = Some(guid.to_string()),
        }
        Ok(serde_json::to_value(name).expect("a name has no maps"))
    }

    /// Encodes `json` for `topic` with the schema that `name` stands for.
    pub(crate) fn encode(&self, topic: &str, part: super::Part, name: &Value, json: &[u8]) -> std::result::Result<Reencoded, String> {
        let part = if part == super::Part::Key { Part::Key } else { Part::Value };
        let name = SchemaName::deserialize(name).map_err(|error| format!("\"{}_schema\" is invalid: {error}", part.name()))?;
        self.encode_named(topic, part, &name, json).map_err(|problem| format!("{}: {problem}", part.name()))
    }

    fn encode_named(&self, topic: &str, part: Part, name: &SchemaName, json: &[u8]) -> std::result::Result<Reencoded, String> {
        let explain = |error: milena_schema::Error| error.to_string();
        let id = match (name.id, &name.guid) {
            (Some(id), None) => SchemaId::Id(id),
            (None, Some(guid)) => SchemaId::Guid(guid.parse().map_err(explain)?),
            _ => return Err("its schema needs either \"id\" or \"guid\"".to_owned()),
        };
        let schema = self.client.for_topic(topic, part).schema(id).map_err(explain)?;
        if self.fingerprint(ScopedId { topic: topic.to_owned(), part, id }, &schema) != name.fingerprint {
            return Err(format!(
                "{id} is another schema in this registry than in the one that decoded the record; \
                 replace --keep-schemas with --{}-schema FILE, which registers the record's schema",
                part.name()
            ));
        }
        let indexes = match &name.message {
            Some(message) => schema.message_indexes(message).map_err(explain)?,
            None if schema.format() == Format::Protobuf => return Err("its Protobuf schema needs a \"message\"".to_owned()),
            None => Vec::new(),
        };
        let payload = schema.encode_json(str::from_utf8(json).map_err(|error| error.to_string())?, &indexes).map_err(explain)?;
        let mut prefix = Vec::new();
        id.write(schema.format(), &indexes, &mut prefix);
        Ok(if name.in_header {
            Reencoded { bytes: payload, id_header: Some(prefix) }
        } else {
            Reencoded { bytes: [prefix, payload].concat(), id_header: None }
        })
    }

    /// It ignores the layout of the schema's text, and the subjects and versions of its references, which differ between registries.
    fn fingerprint(&self, id: ScopedId, schema: &Schema) -> String {
        let compute = || {
            let text = schema.resolved_text().unwrap_or_else(|| schema.normalized_text());
            Definition::new(schema.format(), text).guid().to_string().replace('-', "")
        };
        lock(&self.fingerprints).entry(id).or_insert_with(compute).clone()
    }
}

//! Reads a line of `consume --output json` back into a record.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_client::ProducerRecord;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::schemas::{ID_HEADERS, KeptSchemas, Part, SCHEMA_FIELDS, SchemaNames};

const FIELDS: [&str; 5] = ["key", "value", "headers", "timestamp", "partition"];
/// What the consumers and the web console add about a record and the place that it was read from.
const IGNORED: [&str; 6] = ["topic", "offset", "timestamp_type", "delivery_count", "cause", "decoded"];
/// JSON spells a control character with six bytes, and the fields around the data need some more.
const MAX_EXPANSION: usize = 7;
const ENVELOPE_BYTES: usize = 4096;

pub(super) struct JsonRecord {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    pub(super) timestamp: Option<i64>,
    schemas: SchemaNames,
    pub(super) partition: Option<i32>,
}

/// The limit for a line whose record may have `record_bytes`.
pub(super) fn line_limit(record_bytes: usize) -> usize {
    record_bytes.saturating_mul(MAX_EXPANSION).saturating_add(ENVELOPE_BYTES)
}

impl JsonRecord {
    /// `is_from_file` selects the advice, because a file without `--input json` is one record.
    pub(super) fn parse(line: &[u8], is_from_file: bool) -> Result<Self, String> {
        let document: Value = serde_json::from_slice(line).map_err(|error| {
            let problem = error.to_string().replace(" line 1 column", " column");
            format!("not valid JSON ({problem}); --input json expects one object on each line of standard input, or files of objects")
        })?;
        let Some(object) = document.as_object().filter(|object| object.contains_key("value")) else {
            let redirect = if is_from_file { " and redirect the file with < FILE" } else { "" };
            return Err(format!("expected an object with the field \"value\"; to send each line as it is, omit --input json{redirect}"));
        };
        // The web console marks the records that a `read_committed` consumer does not get.
        if let Some(outcome @ ("aborted" | "unsettled")) = document["transaction"].as_str() {
            return Err(format!(
                "the record's transaction is {outcome}; remove the line, or its field \"transaction\" to produce it anyway"
            ));
        }
        let is_known = |name: &str| FIELDS.contains(&name) || SCHEMA_FIELDS.contains(&name) || IGNORED.contains(&name);
        if let Some(unknown) = object.keys().find(|name| !is_known(name)) {
            return Err(format!("unknown field {unknown:?}; the fields are {}", FIELDS.join(", ")));
        }
        let headers = match &document["headers"] {
            Value::Null => Vec::new(),
            Value::Array(headers) => headers.iter().map(header).collect::<Result<_, _>>()?,
            _ => return Err("\"headers\" must be an array of {\"name\": ..., \"value\": ...}".to_owned()),
        };
        let partition = number(&document, "partition", "")?.map(i32::try_from).transpose().map_err(|_| "\"partition\" is too large")?;
        let content = |name: &str| match &document[name] {
            Value::Null | Value::String(_) => bytes(&document[name], name),
            Value::Object(object) if object.len() == 1 && object.contains_key("base64") => bytes(&document[name], &format!("{name:?}")),
            _ => member_text(line, name).map(Some),
        };
        let key = content("key")?;
        let value = content("value")?;
        let timestamp = number(&document, "timestamp", ", in milliseconds since the epoch")?;
        Ok(Self { key, value, headers, timestamp, schemas: SCHEMA_FIELDS.map(|field| object.get(field).cloned()), partition })
    }

    /// Whether `consume --decode` has turned the key or the value into JSON.
    pub(super) fn names_schema(&self) -> bool {
        self.schemas.iter().flatten().any(|name| !name.is_null())
    }

    /// Whether a header has the value's schema ID.
    pub(super) fn has_id_header(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == ID_HEADERS[1])
    }

    /// Encodes each part that names a schema.
    pub(super) fn with_schemas(mut self, kept: &KeptSchemas, topic: &str) -> Result<Self, String> {
        if self.schemas.iter().all(Option::is_none) {
            return Err(
                "it names no schema; --keep-schemas needs the lines of `consume --decode --output json`, without --fields".to_owned()
            );
        }
        for (index, (part, content)) in [(Part::Key, &mut self.key), (Part::Value, &mut self.value)].into_iter().enumerate() {
            let (Some(name), Some(json)) = (&self.schemas[index], content) else { continue };
            let encoded = kept.encode(topic, part, name, json)?;
            *json = encoded.bytes;
            self.headers.extend(encoded.id_header.map(|id| (ID_HEADERS[index].to_owned(), Some(id))));
        }
        Ok(self)
    }

    pub(super) fn record<'a>(&'a self, topic: &'a str) -> ProducerRecord<'a> {
        let record = self.key.iter().fold(ProducerRecord::new(topic), ProducerRecord::key);
        let record = self.value.iter().fold(record, ProducerRecord::value);
        let record = self.timestamp.into_iter().fold(record, ProducerRecord::timestamp);
        self.headers.iter().fold(record, |record, (name, value)| record.header(name, value.as_deref()))
    }
}

/// The JSON of a member that `object` has. Printing the parsed value instead would round its numbers and reorder its members.
fn member_text(object: &[u8], name: &str) -> Result<Vec<u8>, String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(object).map_err(|error| error.to_string())?;
    Ok(milena_fields::compact(members[name].get()).into_bytes())
}

fn header(header: &Value) -> Result<(String, Option<Vec<u8>>), String> {
    // rpk calls the name `key`.
    let field = if header.get("name").is_some() { "name" } else { "key" };
    let is_known = header.as_object().is_some_and(|object| object.keys().all(|name| name == field || name == "value"));
    match header[field].as_str() {
        Some(name) if is_known => Ok((name.to_owned(), bytes(&header["value"], "a header's value")?)),
        _ => Err("a header must be {\"name\": ..., \"value\": ...}, and its name a UTF-8 string".to_owned()),
    }
}

fn bytes(value: &Value, what: &str) -> Result<Option<Vec<u8>>, String> {
    match (value, value["base64"].as_str()) {
        (Value::Null, _) => Ok(None),
        (Value::String(text), _) => Ok(Some(text.clone().into_bytes())),
        (Value::Object(object), Some(text)) if object.len() == 1 => {
            STANDARD.decode(text).map(Some).map_err(|error| format!("{what} is not valid base64: {error}"))
        }
        _ => Err(format!("{what} must be a string, null or {{\"base64\": ...}}")),
    }
}

/// -1 is how Kafka spells a missing timestamp or partition.
fn number(document: &Value, name: &str, unit: &str) -> Result<Option<i64>, String> {
    match (&document[name], document[name].as_i64()) {
        (Value::Null, _) | (_, Some(-1)) => Ok(None),
        (_, Some(number @ 0..)) => Ok(Some(number)),
        _ => Err(format!("\"{name}\" must be an integer of at least 0{unit}")),
    }
}

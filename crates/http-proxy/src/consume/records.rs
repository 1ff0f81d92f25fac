//! Writes fetched records as JSON.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_client::ConsumerRecord;
use milena_schema::wire::{Framed, Part};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::callers::Clients;
use crate::failure::{Code, Failure, Position, Result};
use crate::format::Format;

pub(super) struct Rendered {
    pub(super) text: String,
    /// How many of the first records the text has.
    pub(super) count: usize,
}

/// Renders the records before the first one that cannot be decoded. The call fails if that is the first record.
pub(super) async fn render(records: &[ConsumerRecord], format: Format, clients: Arc<Clients>) -> Result<Rendered> {
    if format.language().is_none() || records.is_empty() {
        return list(records, format, &clients);
    }
    let records = records.to_vec();
    tokio::task::spawn_blocking(move || list(&records, format, &clients)).await?
}

fn list(records: &[ConsumerRecord], format: Format, clients: &Clients) -> Result<Rendered> {
    let mut objects = Vec::with_capacity(records.len());
    for record in records {
        match object(record, format, clients) {
            Ok(object) => objects.push(object),
            Err(failure) if objects.is_empty() => return Err(failure),
            Err(_) => break,
        }
    }
    Ok(Rendered { text: ["[", &objects.join(","), "]"].concat(), count: objects.len() })
}

fn object(record: &ConsumerRecord, format: Format, clients: &Clients) -> Result<String> {
    let part = |part: Part, bytes: Option<&[u8]>| match bytes {
        Some(bytes) => decode(record, part, bytes, format, clients).map_err(|failure| undecodable(record, part, failure)),
        None => Ok("null".to_owned()),
    };
    let key = part(Part::Key, record.key())?;
    let value = part(Part::Value, record.value())?;
    let topic = Value::from(record.topic());
    let header = |(name, value): (&[u8], Option<&[u8]>)| json!({ "key": String::from_utf8_lossy(name), "value": value.map(|value| BASE64_STANDARD.encode(value)) });
    let headers = match record.headers().len() {
        0 => String::new(),
        _ => format!(r#","headers":{}"#, record.headers().map(header).collect::<Value>()),
    };
    Ok(format!(
        r#"{{"topic":{topic},"key":{key},"value":{value},"partition":{},"offset":{}{headers}}}"#,
        record.partition(),
        record.offset()
    ))
}

/// A key that is plain text becomes a string in every format but binary, because most producers write their keys that way.
fn decode(record: &ConsumerRecord, part: Part, bytes: &[u8], format: Format, clients: &Clients) -> Result<String> {
    let as_text = || std::str::from_utf8(bytes).ok().filter(|_| part == Part::Key).map(|text| Value::from(text).to_string());
    let Some(language) = format.language() else {
        if format == Format::Binary {
            return Ok(format!("\"{}\"", BASE64_STANDARD.encode(bytes)));
        }
        return match serde_json::from_slice::<&RawValue>(bytes) {
            Ok(json) => Ok(json.get().to_owned()),
            Err(error) => as_text().ok_or_else(|| Code::BadRequest.because(format_args!("expected JSON: {error}"))),
        };
    };
    let header = part.find_header(record.headers());
    match Framed::read(bytes, header) {
        Ok(_) => clients.schemas()?.decode(record.topic(), part, bytes, header, language),
        Err(error) => as_text().ok_or_else(|| error.into()),
    }
}

/// An outage of the registry or a missing permission is no fault of the record, so the caller is not told to skip it.
fn undecodable(record: &ConsumerRecord, part: Part, failure: Failure) -> Failure {
    if matches!(failure.code, Code::Unavailable | Code::Forbidden) {
        return failure;
    }
    let position = Position { topic: record.topic().to_owned(), partition: record.partition(), offset: record.offset() };
    let skip = json!({ "offsets": [{ "topic": position.topic, "partition": position.partition, "offset": position.offset + 1 }] });
    let message = format!(
        "The {} at offset {} of {} cannot be decoded. To skip the record, POST {skip} to the instance's /positions. The cause: {}",
        part.name(),
        position.offset,
        record.topic_partition(),
        failure.message
    );
    Failure { position: Some(position), ..Code::Undecodable.because(message) }
}

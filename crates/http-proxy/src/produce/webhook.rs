//! `POST /webhooks/T`. The body becomes one record's value and its descriptive headers the record's, so that a consumer can verify a signature.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName};
use milena_client::{ErrorCode, ErrorKind, ProducerRecord};
use milena_fields::{Column, plain_text};
use serde_json::json;

use super::{Destination, StoredHeaders};
use crate::failure::{Code, Failure, Result};
use crate::http::{Call, Reply};
use crate::{App, metrics};

/// Where the record's key comes from.
enum KeySource {
    Text(String),
    Header(HeaderName),
    Field(Column),
}

pub(crate) async fn handle(call: Call, headers: HeaderMap, app: Arc<App>) -> Result<Reply> {
    let topic = &call.names.topic;
    let source = KeySource::of_query(&call.query, &app.settings.stored_headers)?;
    let key = source.as_ref().and_then(|source| source.find(&headers, call.body.bytes()));
    let mut record = ProducerRecord::new(topic).value(call.body.bytes());
    if let Some(key) = &key {
        record = record.key(key);
    }
    for (name, value) in headers.iter().filter(|(name, _)| app.settings.stored_headers.contains(name)) {
        record = record.header(name.as_str(), Some(value.as_bytes()));
    }
    Destination::find(&call.clients, topic).await?;
    let stored = call.clients.producer.send(record).await.map_err(refusal)?.await.map_err(refusal)?;
    metrics::add(&app.metrics.produced, 1);
    let mut response = json!({ "topic": topic, "partition": stored.partition, "offset": stored.offset });
    // One URL receives events of many shapes, and a sender would drop an event that is refused.
    if source.is_some() && key.is_none() {
        metrics::add(&app.metrics.keyless, 1);
        response["warning"] = json!(
            "The record has no key, because the event lacks the named header or field. A field must be a string, a number or a boolean in uncompressed JSON"
        );
    }
    Ok(response.into())
}

/// A sender drops its event after a status of 4xx, so any failure that is not the fault of the request gets 503.
fn refusal(error: milena_client::Error) -> Failure {
    let code = match (error.kind(), error.code()) {
        (ErrorKind::RecordTooLarge, _) | (_, Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)) => Code::TooLarge,
        (_, Some(ErrorCode::InvalidRecord | ErrorCode::InvalidTopicException)) => Code::Refused,
        _ => match Failure::from(error.clone()).code {
            Code::Refused | Code::IllegalState => Code::Unavailable,
            code => code,
        },
    };
    code.because(error)
}

impl KeySource {
    /// Ignores the parameters whose names do not start with `key`, because some senders add their own.
    fn of_query(query: &str, stored: &StoredHeaders) -> Result<Option<Self>> {
        let mut given = form_urlencoded::parse(query.as_bytes()).filter(|(name, _)| name.to_ascii_lowercase().starts_with("key"));
        let Some((name, value)) = given.next() else { return Ok(None) };
        let source = match &*name {
            _ if given.next().is_some() => Err("give only one of key, key_header and key_field".to_owned()),
            "key" if value.contains(char::REPLACEMENT_CHARACTER) => Err("expected UTF-8".to_owned()),
            "key" => Ok(Self::Text(value.into_owned())),
            "key_header" => Self::of_header(&value, stored),
            "key_field" => Self::of_field(&value),
            _ => Err("unknown parameter; use key, key_header or key_field".to_owned()),
        };
        source.map(Some).map_err(|reason| Code::BadRequest.because(format_args!("{name}: {reason}")))
    }

    fn of_header(name: &str, stored: &StoredHeaders) -> std::result::Result<Self, String> {
        match name.parse() {
            Ok(header) if stored.is_secret(&header) => Err(format!("the proxy never stores the header {name}; choose another header")),
            Ok(header) => Ok(Self::Header(header)),
            Err(_) => Err("expected the name of a header".to_owned()),
        }
    }

    fn of_field(path: &str) -> std::result::Result<Self, String> {
        // JSONPath starts this way.
        let path = path.strip_prefix("$.").unwrap_or(path);
        let separator = if path.starts_with('[') { "" } else { "." };
        match Column::parse_list(&format!("value{separator}{path}"), &[]).as_deref() {
            Ok([column]) => Ok(Self::Field(column.clone())),
            _ => Err("expected the path of one field, such as repository.id or alerts[0].fingerprint".to_owned()),
        }
    }

    /// A field gives the content of a string, or the text of a number or a boolean.
    fn find(&self, headers: &HeaderMap, body: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Text(text) => Some(text.clone().into_bytes()),
            Self::Header(wanted) => headers.get_all(wanted).iter().next_back().map(|value| value.as_bytes().to_vec()),
            Self::Field(column) => {
                let field = column.json([None, Some(body)]).filter(|json| json != "null" && !json.starts_with(['{', '[']))?;
                Some(plain_text(field).into_bytes())
            }
        }
    }
}

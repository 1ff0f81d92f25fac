//! The JSON form of a record. Its size is bounded whatever the record's is.

use std::fmt::Write;

use milena_client::ConsumerRecord;
use serde_json::{Value, json};

/// The prefixes of the headers that say where a dead letter came from: a share group (KIP-1191) or a Connect sink.
const CAUSE_PREFIXES: [&str; 2] = ["__dlq.errors.", "__connect.errors."];
const MAX_CAUSE_BYTES: usize = 500;

/// How much of a record to show.
pub(crate) struct Limits {
    /// Of the key and of the value.
    field_bytes: usize,
    headers: usize,
    header_bytes: usize,
}

pub(crate) const SUMMARY: Limits = Limits { field_bytes: 240, headers: 0, header_bytes: 0 };
pub(crate) const DETAIL: Limits = Limits { field_bytes: 64 << 10, headers: 100, header_bytes: 2 << 10 };

pub(crate) fn record_json(record: &ConsumerRecord, limits: &Limits) -> Value {
    let header = |(name, value)| json!({ "name": field(Some(name), limits.header_bytes), "value": field(value, limits.header_bytes) });
    json!({
        "partition": record.partition(),
        "offset": record.offset(),
        "timestamp": record.timestamp(),
        "key": field(record.key(), limits.field_bytes),
        "value": field(record.value(), limits.field_bytes),
        "headerCount": record.headers().len(),
        "headers": record.headers().take(limits.headers).map(header).collect::<Value>(),
        "cause": cause(record, "topic").map(|topic| json!({
            "topic": topic,
            "partition": cause(record, "partition"),
            "offset": cause(record, "offset"),
            "source": cause(record, "group").or_else(|| cause(record, "connector.name")),
            "deliveries": cause(record, "delivery.count"),
            "message": cause(record, "message").or_else(|| cause(record, "exception.message")),
        })),
    })
}

/// The last cause header called `name`. A record that failed twice may have two.
pub(crate) fn cause(record: &ConsumerRecord, name: &str) -> Option<String> {
    let (_, value) = record.headers().filter(|(header, _)| cause_name(header) == Some(name.as_bytes())).last()?;
    value.map(|value| String::from_utf8_lossy(&value[..value.len().min(MAX_CAUSE_BYTES)]).into_owned())
}

/// The name of a cause header without its prefix; `None` for other headers.
pub(crate) fn cause_name(header: &[u8]) -> Option<&[u8]> {
    CAUSE_PREFIXES.iter().find_map(|prefix| header.strip_prefix(prefix.as_bytes()))
}

/// At most `limit` bytes of text, or of hexadecimal digits if the bytes are not printable UTF-8.
fn field(bytes: Option<&[u8]>, limit: usize) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let head = &bytes[..bytes.len().min(limit)];
    let text = match std::str::from_utf8(head) {
        // The limit may fall inside a character.
        Err(error) if error.error_len().is_none() && head.len() < bytes.len() => std::str::from_utf8(&head[..error.valid_up_to()]).ok(),
        decoded => decoded.ok(),
    };
    if let Some(text) = text.filter(|text| !text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r'))) {
        return json!({ "size": bytes.len(), "shown": text.len(), "binary": false, "text": text });
    }
    let (head, mut hex) = (&head[..head.len().min(limit / 4)], String::new());
    head.iter().for_each(|byte| write!(hex, "{byte:02x}").expect("a string accepts every write"));
    json!({ "size": bytes.len(), "shown": head.len(), "binary": true, "text": hex })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_between_characters() {
        assert_eq!(field(Some("aéé".as_bytes()), 4), json!({ "size": 5, "shown": 3, "binary": false, "text": "aé" }));
    }

    #[test]
    fn null_and_empty_differ() {
        assert_eq!(field(None, 8), Value::Null);
        assert_eq!(field(Some(b""), 8)["text"], "");
    }

    #[test]
    fn invalid_utf8_and_control_characters_are_binary() {
        assert_eq!(field(Some(b"a\xc3"), 8)["text"], "61c3");
        assert_eq!(field(Some(b"\0\0\0\x01"), 8), json!({ "size": 4, "shown": 2, "binary": true, "text": "0000" }));
        assert_eq!(field(Some(b"a\r\n\tb"), 8)["binary"], false);
    }
}

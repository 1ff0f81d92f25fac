//! The JSON form of a record. Its size is bounded whatever the record's is.

use milena_admin::dead_letters::{DeadLetter, Field};
use milena_client::ConsumerRecord;
use milena_fields::{Column, plain_text};
use milena_operations::dead_letters::{Letter, Writer};
use milena_schema::wire::Part;
use serde_json::{Value, json};

use super::decode::{Decoded, Decoders, Form};
use crate::failure::{Failure, Result};
use crate::registry::Schemas;

const MAX_CAUSE_BYTES: usize = 500;

/// How much of a record to show.
pub(crate) struct Limits {
    /// Of the key and of the value.
    field_bytes: usize,
    headers: usize,
    header_bytes: usize,
}

pub(crate) const SUMMARY: Limits = Limits { field_bytes: 240, headers: 0, header_bytes: 0 };
pub(crate) const DETAIL: Limits = Limits { field_bytes: 64 << 10, headers: 100, header_bytes: 16 << 10 };

pub(crate) fn record_json(record: &ConsumerRecord, decoders: Decoders, schemas: &Schemas, limits: &Limits) -> Value {
    let [mut key, mut value] = decoders.decode(record, schemas).map(|part| part.map(|part| decoded_field(&part, limits.field_bytes)));
    for (part, field) in [(Part::Key, &mut key), (Part::Value, &mut value)] {
        let Some(field) = field else { continue };
        if let Some(schema) = schemas.describe(part, record) {
            field["schema"] = schema;
        }
        if let Some(omitted) = schemas.omitted_field(part, record) {
            field["omitted"] = omitted.into();
        }
    }
    let header = |(name, value)| json!({ "name": field(Some(name), limits.header_bytes), "value": field(value, limits.header_bytes) });
    json!({
        "partition": record.partition(),
        "offset": record.offset(),
        "timestamp": record.timestamp(),
        "key": key,
        "value": value,
        "headerCount": record.headers().len(),
        "headers": record.headers().take(limits.headers).map(header).collect::<Value>(),
        "cause": application_cause(&Letter::new(record.clone())).or_else(|| DeadLetter::detect(record).and_then(cause_json)),
    })
}

/// `list` has paths that commas separate, and may be empty.
pub(super) fn parse_columns(list: &str) -> Result<Vec<Column>> {
    if list.trim().is_empty() { Ok(Vec::new()) } else { Column::parse_list(list.trim(), &[]).map_err(Failure::invalid) }
}

/// The start of each column's text, or null if the record lacks the field.
pub(super) fn cells_json(record: &ConsumerRecord, decoded: &[Option<Decoded<'_>>; 2], columns: &[Column]) -> Value {
    cells(record, decoded, columns).iter().map(|cell| field(cell.as_deref().map(str::as_bytes), SUMMARY.field_bytes)).collect()
}

pub(super) fn cells(record: &ConsumerRecord, decoded: &[Option<Decoded<'_>>; 2], columns: &[Column]) -> Vec<Option<String>> {
    let contents = decoded.each_ref().map(|part| part.as_ref().map(Decoded::content));
    let headers = Vec::from_iter(record.headers());
    let cell = |column: &Column| column.json_with_headers(contents.each_ref().map(Option::as_deref), &headers).map(plain_text);
    columns.iter().map(cell).collect()
}

/// The cluster cannot vouch for the origin of these letters, so the user has to confirm it.
fn application_cause(letter: &Letter) -> Option<Value> {
    let writer = letter.writer().filter(|writer| matches!(writer, Writer::Spring | Writer::Streams))?;
    Some(json!({
        "topic": letter.origin()?,
        "partition": letter.original_partition().map(|index| index.to_string()),
        "offset": letter.original_offset().map(|offset| offset.to_string()),
        "source": writer.name(),
        "deliveries": null,
        "message": letter.message().or_else(|| letter.exception()),
        "needsConfirmation": true,
    }))
}

/// The headers are shown as they are, even if a replay would reject them.
fn cause_json(letter: DeadLetter<'_>) -> Option<Value> {
    let text = |field| letter.header(field).map(|value| String::from_utf8_lossy(&value[..value.len().min(MAX_CAUSE_BYTES)]));
    Some(json!({
        "topic": text(Field::Topic)?,
        "partition": text(Field::Partition),
        "offset": text(Field::Offset),
        "source": text(Field::WriterName),
        "deliveries": text(Field::DeliveryCount),
        "message": text(Field::Message),
    }))
}

/// `size` is that of the stored bytes. For decoded text, `shown` is less only if the text is cut.
fn decoded_field(&Decoded { bytes, ref form }: &Decoded<'_>, limit: usize) -> Value {
    match form {
        Form::Raw => field(Some(bytes), limit),
        Form::Hex => hex_field(bytes, limit),
        Form::Text(text) => {
            let head = &text[..text.floor_char_boundary(limit)];
            json!({ "size": bytes.len(), "shown": bytes.len() * head.len() / text.len().max(1), "binary": false, "text": head })
        }
        Form::Invalid(reason) => {
            let mut field = field(Some(bytes), limit);
            field["problem"] = reason.as_str().into();
            field
        }
    }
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
    hex_field(bytes, limit)
}

fn hex_field(bytes: &[u8], limit: usize) -> Value {
    let head = &bytes[..bytes.len().min(limit / 4)];
    json!({ "size": bytes.len(), "shown": head.len(), "binary": true, "text": super::decode::hex_digits(head) })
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

//! Turns the bytes of a key or value into the text that the browser shows and that a search examines.

use std::borrow::Cow;

use milena_admin::records::{self, Family, Primitive};
use milena_client::ConsumerRecord;
use milena_schema::wire::Part;
use serde::Deserialize;

use crate::registry::{Notation, Schemas};

#[derive(Debug, Default, Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Decoder {
    /// JSON for Kafka's internal topics and for records with a schema ID. Otherwise text if it is printable, or else hexadecimal digits.
    #[default]
    Auto,
    Text,
    Hex,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Uuid,
}

#[derive(Debug, Default, Clone, Copy, Deserialize)]
#[serde(default)]
pub(crate) struct Decoders {
    key: Decoder,
    value: Decoder,
    #[serde(skip)]
    pub(super) notation: Notation,
}

/// A key or value that is not null.
#[derive(Debug)]
pub(crate) struct Decoded<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) form: Form,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Form {
    /// No decoder applies.
    Raw,
    Hex,
    Text(String),
    /// The bytes do not fit the decoder, for this reason.
    Invalid(String),
}

impl Decoders {
    /// The key and the value.
    pub(crate) fn decode<'a>(self, record: &'a ConsumerRecord, schemas: &Schemas) -> [Option<Decoded<'a>>; 2] {
        let (family, key) = (family(record.topic()), record.key().unwrap_or_default());
        let key_form = |bytes| match family {
            Some(family) if self.key == Decoder::Auto => internal_key(family, bytes).into(),
            None if self.key == Decoder::Auto => schemas.decode(Part::Key, record, self.notation).map_or(Form::Raw, Form::from),
            _ => self.key.form(bytes),
        };
        let value_form = |bytes| match family {
            Some(family) if self.value == Decoder::Auto => internal_value(family, key, bytes).into(),
            None if self.value == Decoder::Auto => schemas.decode(Part::Value, record, self.notation).map_or(Form::Raw, Form::from),
            _ => self.value.form(bytes),
        };
        [
            record.key().map(|bytes| Decoded { bytes, form: key_form(bytes) }),
            record.value().map(|bytes| Decoded { bytes, form: value_form(bytes) }),
        ]
    }
}

impl Decoder {
    fn form(self, bytes: &[u8]) -> Form {
        let primitive = match self {
            Self::Auto => return Form::Raw,
            Self::Hex => return Form::Hex,
            Self::Uuid => return uuid(bytes).into(),
            Self::Text => return str::from_utf8(bytes).map(str::to_owned).map_err(|error| format!("not UTF-8 text: {error}")).into(),
            Self::Int16 => Primitive::Short,
            Self::Int32 => Primitive::Integer,
            Self::Int64 => Primitive::Long,
            Self::Float32 => Primitive::Float,
            Self::Float64 => Primitive::Double,
        };
        primitive.text(bytes).into()
    }
}

impl Decoded<'_> {
    /// What a search examines: the decoded text or digits, or else the bytes.
    pub(crate) fn content(&self) -> Cow<'_, [u8]> {
        match &self.form {
            Form::Text(text) => text.as_bytes().into(),
            Form::Hex => hex_digits(self.bytes).into_bytes().into(),
            Form::Raw | Form::Invalid(_) => self.bytes.into(),
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        if let Form::Text(text) = &self.form { Some(text) } else { None }
    }
}

impl From<Result<String, String>> for Form {
    fn from(result: Result<String, String>) -> Self {
        result.map_or_else(Self::Invalid, Self::Text)
    }
}

pub(crate) fn hex_digits(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn family(topic: &str) -> Option<&'static Family> {
    match topic {
        "__consumer_offsets" => Some(&records::CONSUMER_OFFSETS),
        "__transaction_state" => Some(&records::TRANSACTION_STATE),
        "__share_group_state" => Some(&records::SHARE_GROUP_STATE),
        _ => None,
    }
}

fn internal_key(family: &Family, bytes: &[u8]) -> Result<String, String> {
    let (id, data) = family.key(bytes)?;
    let (name, data) = family.name(id).zip(data).ok_or_else(|| format!("unknown record type {id}"))?;
    Ok(format!(r#"{{"type":"{name}","data":{data}}}"#))
}

fn internal_value(family: &Family, key: &[u8], bytes: &[u8]) -> Result<String, String> {
    let (version, data) = family.value(family.key(key)?.0, bytes)?;
    Ok(format!(r#"{{"version":{version},"data":{}}}"#, records::expand_consumer_protocol(data)))
}

fn uuid(bytes: &[u8]) -> Result<String, String> {
    let bytes = bytes.try_into().map_err(|_| format!("expected a UUID of 16 bytes, found {} bytes", bytes.len()))?;
    Ok(uuid::Uuid::from_bytes(bytes).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_all_their_digits() {
        assert_eq!(Decoder::Int64.form(&i64::MIN.to_be_bytes()), Form::Text("-9223372036854775808".to_owned()));
        assert_eq!(Decoder::Float32.form(&0.1_f32.to_be_bytes()), Form::Text("0.1".to_owned()));
        assert_eq!(Decoder::Uuid.form(&1_u128.to_be_bytes()), Form::Text("00000000-0000-0000-0000-000000000001".to_owned()));
    }

    #[test]
    fn bytes_of_another_size_are_not_decoded() {
        for decoder in [Decoder::Int16, Decoder::Int32, Decoder::Int64, Decoder::Float32, Decoder::Float64, Decoder::Uuid] {
            assert!(matches!(decoder.form(b"abc"), Form::Invalid(reason) if reason.ends_with("found 3 bytes")));
        }
        assert!(matches!(Decoder::Text.form(b"Zo\xeb"), Form::Invalid(_)));
        assert!(internal_value(&records::CONSUMER_OFFSETS, b"", b"\0\0").is_err());
        assert_eq!(internal_key(&records::CONSUMER_OFFSETS, b"\x7f\0").unwrap_err(), "unknown record type 32512");
    }
}

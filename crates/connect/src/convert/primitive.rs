//! The converters for strings, bytes, numbers and booleans.

use std::io::Write;

use bytes::Bytes;
use milena_connect_api::support::{Loss, WHOLE_KEY, WHOLE_VALUE};

use crate::{Config, Converter, Data, Encoded, Error, Key, Kind, Result, Role, Schema, Type, Value};

const INVALID_TEXT: Loss = Loss {
    change: "bytes that are not UTF-8 would be replaced by U+FFFD",
    remedy: "use ByteArrayConverter or converter.encoding=ISO-8859-1",
};

/// Writes any value as text, and reads optional strings.
pub(super) struct StringConverter {
    schema: Schema,
    latin1: bool,
    /// Its name in `inexact.fields`.
    part: &'static str,
}

impl StringConverter {
    pub(super) const OPTIONS: &[Key] =
        &[Key::with_default("converter.encoding", Kind::Choice(&["UTF-8", "UTF8", "ISO-8859-1"]), "UTF-8", "The character encoding.")];

    pub(super) fn new(config: &Config) -> Result<Self> {
        Ok(Self { schema: Schema::new(Type::String).optional(), latin1: config.is("converter.encoding", "ISO-8859-1"), part: WHOLE_VALUE })
    }
}

impl Converter for StringConverter {
    fn encode(&mut self, _: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded> {
        match &data.value {
            Value::Null => return Ok(Encoded::Null),
            value if self.latin1 => {
                for character in value.to_string().chars() {
                    out.push(u8::try_from(character).map_err(|_| Error::data("the text has a character outside ISO-8859-1"))?);
                }
            }
            Value::String(text) => out.extend_from_slice(text.as_bytes()),
            value => write!(out, "{value}").map_err(Error::data)?,
        }
        Ok(Encoded::Written)
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data> {
        let text = bytes.map(|bytes| match str::from_utf8(&bytes) {
            _ if self.latin1 => Ok(bytes.iter().copied().map(char::from).collect()),
            Ok(text) => Ok(text.to_owned()),
            Err(_) => INVALID_TEXT.check(self.part).map(|()| crate::lossy_text(&bytes)),
        });
        Ok(Data::new(self.schema.clone(), text.transpose()?))
    }

    fn assign(&mut self, role: Role) -> Result<()> {
        self.part = if role == Role::Key { WHOLE_KEY } else { WHOLE_VALUE };
        Ok(())
    }
}

/// Passes bytes through.
pub(super) struct ByteArrayConverter(Schema);

impl ByteArrayConverter {
    pub(super) fn new() -> Self {
        Self(Schema::new(Type::Bytes).optional())
    }
}

impl Converter for ByteArrayConverter {
    fn encode(&mut self, _: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded> {
        match &data.value {
            Value::Null => return Ok(Encoded::Null),
            Value::Bytes(bytes) => out.extend_from_slice(bytes),
            other => return Err(Error::data(format_args!("ByteArrayConverter needs bytes, found {}", other.type_name()))),
        }
        Ok(Encoded::Written)
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data> {
        Ok(Data::new(self.0.clone(), bytes))
    }
}

/// Big-endian numbers and one-byte booleans, as Kafka's serializers write them.
pub(super) struct FixedWidthConverter(Schema);

impl FixedWidthConverter {
    pub(super) fn new(kind: Type) -> Self {
        Self(Schema::new(kind).optional())
    }
}

impl Converter for FixedWidthConverter {
    fn encode(&mut self, _: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded> {
        data.value.check(&self.0)?;
        match data.value {
            Value::Boolean(value) => out.push(value.into()),
            Value::Int16(value) => out.extend(value.to_be_bytes()),
            Value::Int32(value) => out.extend(value.to_be_bytes()),
            Value::Int64(value) => out.extend(value.to_be_bytes()),
            Value::Float32(value) => out.extend(value.to_be_bytes()),
            Value::Float64(value) => out.extend(value.to_be_bytes()),
            _ => return Ok(Encoded::Null),
        }
        Ok(Encoded::Written)
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data> {
        let Some(bytes) = bytes.as_deref() else { return Ok(Data::new(self.0.clone(), Value::Null)) };
        let value = match self.0.kind() {
            Type::Boolean => matches!(bytes, [0 | 1]).then(|| Value::Boolean(bytes == [1])),
            Type::Int16 => bytes.try_into().ok().map(i16::from_be_bytes).map(Value::Int16),
            Type::Int32 => bytes.try_into().ok().map(i32::from_be_bytes).map(Value::Int32),
            Type::Int64 => bytes.try_into().ok().map(i64::from_be_bytes).map(Value::Int64),
            Type::Float32 => bytes.try_into().ok().map(f32::from_be_bytes).map(Value::Float32),
            _ => bytes.try_into().ok().map(f64::from_be_bytes).map(Value::Float64),
        };
        let invalid = || Error::data(format_args!("{} bytes are not a valid {}", bytes.len(), self.0.kind().name()));
        Ok(Data::new(self.0.clone(), value.ok_or_else(invalid)?))
    }
}

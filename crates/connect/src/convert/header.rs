//! The default header converter. It writes values as text, and infers their type when it reads them.

use std::io::Write;

use bytes::Bytes;
use milena_connect_api::support::read_plain_json;

use super::json_value::Format;
use crate::{Converter, Data, Encoded, Error, Result, Schema, Type, Value};

pub(super) struct SimpleHeaderConverter;

impl Converter for SimpleHeaderConverter {
    fn encode(&mut self, _: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded> {
        match &data.value {
            Value::Null => return Ok(Encoded::Null),
            Value::Array(_) | Value::Map(_) | Value::Struct(_) => {
                Format { numeric_decimals: true, null_to_default: false }.write(&data.value, None, out)?;
            }
            value => write!(out, "{value}").map_err(Error::data)?,
        }
        Ok(Encoded::Written)
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data> {
        let Some(bytes) = bytes else { return Ok(Data::default()) };
        let Ok(text) = str::from_utf8(&bytes) else { return Ok(Data::new(Schema::new(Type::Bytes), bytes)) };
        if text.starts_with(['[', '{'])
            && let Ok(value) = read_plain_json(text)
        {
            return Ok(Data::schemaless(value));
        }
        // Only if the text can be restored, so that `007` stays a string.
        let value = infer(text).filter(|value| value.to_string() == text).unwrap_or_else(|| text.into());
        Ok(Data { schema: Type::primitive(value.type_name()).map(Schema::new), value })
    }
}

fn infer(text: &str) -> Option<Value> {
    (text.parse().ok().map(Value::Boolean))
        .or_else(|| text.parse().ok().map(Value::Int8))
        .or_else(|| text.parse().ok().map(Value::Int16))
        .or_else(|| text.parse().ok().map(Value::Int32))
        .or_else(|| text.parse().ok().map(Value::Int64))
        .or_else(|| text.parse().ok().filter(|number: &f64| number.is_finite()).map(Value::Float64))
}

//! Converters translate between [`Data`] and the bytes of a key, value or header.

mod header;
mod json;
mod json_schema;
mod json_value;
mod primitive;

use bytes::Bytes;

use crate::{Data, Plugins, Result, Type};

/// Serializes and deserializes one of a task's keys, values or headers.
pub trait Converter: Send + 'static {
    /// Appends the serialized `data` to `out`. What it appended before an error is discarded.
    fn encode(&mut self, topic: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded>;

    /// `None` is a null key or value.
    fn decode(&mut self, topic: &str, bytes: Option<Bytes>) -> Result<Data>;
}

/// Distinguishes null from zero bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoded {
    Null,
    Written,
}

/// Appends `data` as JSON without its schema, and with decimals as numbers.
pub(crate) fn write_plain_json(data: &Data, out: &mut Vec<u8>) -> Result<()> {
    json_value::Format { numeric_decimals: true, null_to_default: false }.write(&data.value, data.schema.as_ref(), out)
}

pub(crate) fn register(plugins: &mut Plugins) {
    use self::primitive::{ByteArrayConverter, FixedWidthConverter, StringConverter};
    const PACKAGE: &str = "org.apache.kafka.connect";
    plugins.add_converter(&format!("{PACKAGE}.json.JsonConverter"), json::OPTIONS, json::JsonConverter::new);
    plugins.add_converter(&format!("{PACKAGE}.storage.StringConverter"), StringConverter::OPTIONS, StringConverter::new);
    plugins.add_converter(&format!("{PACKAGE}.storage.SimpleHeaderConverter"), &[], |_| Ok(header::SimpleHeaderConverter));
    plugins.add_converter(&format!("{PACKAGE}.converters.ByteArrayConverter"), &[], |_| Ok(ByteArrayConverter::new()));
    let fixed = [
        ("Boolean", Type::Boolean),
        ("Short", Type::Int16),
        ("Integer", Type::Int32),
        ("Long", Type::Int64),
        ("Float", Type::Float32),
        ("Double", Type::Float64),
    ];
    for (name, kind) in fixed {
        plugins.add_converter(&format!("{PACKAGE}.converters.{name}Converter"), &[], move |_| Ok(FixedWidthConverter::new(kind.clone())));
    }
}

#[cfg(test)]
mod tests;

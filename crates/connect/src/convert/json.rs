//! The JSON converter. With `schemas.enable`, a value is wrapped as `{"schema": ..., "payload": ...}`.

use bytes::Bytes;
use milena_connect_api::support::read_plain_json;

use super::json_schema::{read_schema, write_schema};
use super::json_value::{Format, members, parse};
use crate::{Config, Converter, Data, Encoded, Error, Key, Kind, Result, Schema, Value};

pub(super) const OPTIONS: &[Key] = &[
    Key::with_default("schemas.enable", Kind::Boolean, "true", "Whether each value is wrapped in an envelope with its schema."),
    Key::with_default("schemas.cache.size", Kind::NON_NEGATIVE, "1000", "The most schemas to cache; values above 64 count as 64."),
    Key::with_default("decimal.format", Kind::Choice(&["BASE64", "NUMERIC"]), "BASE64", "How decimals are written. Both forms are read."),
    Key::with_default("replace.null.with.default", Kind::Boolean, "false", "Whether a null is replaced by its schema's default."),
    Key::optional("schema.content", Kind::String, "A schema with which to read values that have no envelope."),
];

/// The cache is searched linearly.
const MAX_CACHED_SCHEMAS: usize = 64;

pub(super) struct JsonConverter {
    envelope: bool,
    format: Format,
    fixed_schema: Option<Schema>,
    /// Schemas, and their envelopes up to the payload. Most recently added last.
    cache: Vec<(Option<Schema>, String)>,
    cache_size: usize,
}

impl JsonConverter {
    pub(super) fn new(config: &Config) -> Result<Self> {
        let read = |text| parse(text).and_then(|json| read_schema(&json));
        let invalid = |error| config.invalid("schema.content", format_args!("a Connect schema in JSON ({error})"));
        Ok(Self {
            envelope: config.flag("schemas.enable"),
            format: Format {
                numeric_decimals: config.is("decimal.format", "NUMERIC"),
                null_to_default: config.flag("replace.null.with.default"),
            },
            fixed_schema: config.get("schema.content").map(read).transpose().map_err(invalid)?,
            cache: Vec::new(),
            cache_size: config.number::<usize>("schemas.cache.size")?.clamp(1, MAX_CACHED_SCHEMAS),
        })
    }

    fn prefix(&mut self, schema: &Option<Schema>) -> Result<&str> {
        if let Some(index) = self.cache.iter().rposition(|(cached, _)| cached == schema) {
            return Ok(&self.cache[index].1);
        }
        let mut prefix = br#"{"schema":"#.to_vec();
        match schema {
            Some(schema) => write_schema(schema, None, &mut prefix)?,
            None => prefix.extend_from_slice(b"null"),
        }
        prefix.extend_from_slice(br#","payload":"#);
        if self.cache.len() == self.cache_size {
            self.cache.remove(0);
        }
        self.cache.push((schema.clone(), crate::lossy_text(&prefix)));
        Ok(&self.cache[self.cache.len() - 1].1)
    }

    fn read(&self, schema: Option<Schema>, payload: &str) -> Result<Data> {
        let value = match &schema {
            Some(schema) => self.format.read(schema, payload)?,
            None => read_plain_json(payload)?,
        };
        Ok(Data { schema, value })
    }

    fn read_envelope(&mut self, text: &str) -> Result<Data> {
        // An envelope that starts like a known one needs only its payload parsed.
        let known = self.cache.iter().rev().find_map(|(schema, prefix)| Some((schema, text.strip_prefix(prefix)?.strip_suffix('}')?)));
        if let Some(Ok(data)) = known.map(|(schema, payload)| self.read(schema.clone(), payload)) {
            return Ok(data);
        }
        let members = members(text).or_else(|_| parse(text).map(|_| Default::default()))?;
        let (Some(schema), Some(payload), 2) = (members.get("schema"), members.get("payload"), members.len()) else {
            let remedy =
                "for plain JSON, set value.converter=JsonConverter and value.converter.schemas.enable=false, or the same for key.converter";
            return Err(Error::data(format_args!("expected an object with only \"schema\" and \"payload\"; {remedy}")).recurring());
        };
        let schema = Some(parse(schema.get())?).filter(|json| !json.is_null()).map(|json| read_schema(&json)).transpose()?;
        self.prefix(&schema)?;
        self.read(schema, payload.get())
    }
}

impl Converter for JsonConverter {
    fn encode(&mut self, _: &str, data: &Data, out: &mut Vec<u8>) -> Result<Encoded> {
        match &data.schema {
            None if data.value == Value::Null => return Ok(Encoded::Null),
            None => {}
            Some(schema) => data.value.check(schema)?,
        }
        if self.envelope {
            out.extend_from_slice(self.prefix(&data.schema)?.as_bytes());
        }
        self.format.write(&data.value, data.schema.as_ref(), out)?;
        if self.envelope {
            out.push(b'}');
        }
        Ok(Encoded::Written)
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data> {
        let Some(bytes) = bytes else { return Ok(Data::default()) };
        if let [0, a, b, c, d, ..] = *bytes {
            let id = i32::from_be_bytes([a, b, c, d]);
            let remedy = "use AvroConverter, ProtobufConverter or JsonSchemaConverter";
            return Err(Error::data(format_args!("invalid JSON: it starts like a record with the schema ID {id}; {remedy}")).recurring());
        }
        let text = str::from_utf8(&bytes).map_err(|error| Error::data(format_args!("invalid JSON: {error}")))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        match &self.fixed_schema {
            _ if !self.envelope => self.read(None, text),
            Some(schema) => self.read(Some(schema.clone()), text),
            None => self.read_envelope(text),
        }
    }
}

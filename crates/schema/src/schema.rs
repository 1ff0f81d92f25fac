//! A parsed schema of any format.

use std::fmt;

use crate::avro::{Avro, JsonStyle};
use crate::error::shortened;
use crate::json::Json;
use crate::json_schema::JsonSchema;
use crate::protobuf::Protobuf;
use crate::{Error, ErrorKind, Format, MAX_REFERENCED_BYTES, MAX_REFERENCES, MAX_SCHEMA_BYTES, Result};

/// A compatibility check stops after this many findings.
const MAX_FINDINGS: usize = 20;

/// A referenced schema. In a list, each one comes after those that it refers to.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// The name of the reference.
    pub name: &'a str,
    /// The schema's text.
    pub text: &'a str,
}

/// A parsed schema, with everything that it refers to.
///
/// `indexes` in the methods is the path to a Protobuf message, as in [`crate::wire`]. It is empty for the first message and for
/// the other formats.
pub struct Schema(Parsed, Encryption);

/// Whether a rule of the registered schema tells its writers to encrypt.
#[derive(Clone, Copy, PartialEq)]
enum Encryption {
    None,
    #[cfg_attr(not(feature = "client"), expect(dead_code, reason = "only a registry has rules"))]
    Required,
}

enum Parsed {
    Avro(Avro),
    Protobuf(Box<Protobuf>),
    Json(Box<JsonSchema>),
}

/// How strictly JSON Schemas are compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// The reader must accept everything that the writer's schema allows.
    #[default]
    Strict,
    /// An open object may also gain optional properties, and a closed one may lose them.
    Lenient,
}

/// One reason why a reader's schema cannot read a writer's data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incompatibility {
    /// Where the schemas differ.
    pub path: String,
    /// The rule's name, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub rule: &'static str,
    /// The rule in plain words.
    pub reason: String,
}

/// Whether rules that only new schemas must follow are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    New,
    Stored,
}

#[derive(Default)]
pub(crate) struct Findings(pub(crate) Vec<Incompatibility>);

impl Schema {
    /// Parses and validates a new schema. A Protobuf schema is `.proto` text or a base64 `FileDescriptorProto`.
    pub fn parse(format: Format, text: &str, references: &[Source<'_>]) -> Result<Self> {
        if text.len() > MAX_SCHEMA_BYTES {
            return Err(Error::new(
                ErrorKind::TooLarge,
                format_args!("the schema has {} bytes; the limit is {MAX_SCHEMA_BYTES}", text.len()),
            ));
        }
        Self::parse_as(Origin::New, format, text, references)
    }

    /// Parses a schema that a registry already holds. It may have invalid names, defaults or options, which older registries accepted.
    pub fn parse_stored(format: Format, text: &str, references: &[Source<'_>]) -> Result<Self> {
        Self::parse_as(Origin::Stored, format, text, references)
    }

    fn parse_as(origin: Origin, format: Format, text: &str, references: &[Source<'_>]) -> Result<Self> {
        if references.len() > MAX_REFERENCES || references.iter().map(|source| source.text.len()).sum::<usize>() > MAX_REFERENCED_BYTES {
            return Err(too_many_references());
        }
        Ok(Self(
            match format {
                Format::Avro => Parsed::Avro(Avro::parse(origin, text, references)?),
                Format::Protobuf => Parsed::Protobuf(Box::new(Protobuf::parse(origin, text, references)?)),
                Format::Json => Parsed::Json(Box::new(JsonSchema::parse(origin, text, references)?)),
            },
            Encryption::None,
        ))
    }

    /// This schema with the rules of `definition`.
    #[cfg(feature = "client")]
    pub(crate) fn with_rules_of(self, definition: &crate::Definition) -> Self {
        Self(self.0, if definition.encrypts() { Encryption::Required } else { Encryption::None })
    }

    /// Fails if a rule of the registered schema requires encryption. Milena applies no rules, so it would store those fields in the clear.
    pub fn check_writable(&self) -> Result<()> {
        let reason = "the schema has an encryption rule, which Milena cannot apply; write with a client that applies rules";
        if self.1 == Encryption::None { Ok(()) } else { Err(Error::data(reason)) }
    }

    /// The schema's language.
    pub fn format(&self) -> Format {
        match &self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that a registry stores.
    pub fn text(&self) -> String {
        match &self.0 {
            Parsed::Avro(avro) => avro.text(),
            Parsed::Protobuf(protobuf) => protobuf.text(),
            Parsed::Json(json) => json.text(),
        }
    }

    /// The text that a registry stores with `normalize=true`.
    ///
    /// Protobuf's message indexes can change with it. They become those of the serializers that send the schema in this form: Java's,
    /// which send text, then skip map entries, and Python's, which send descriptors, still count them.
    pub fn normalized_text(&self) -> String {
        match &self.0 {
            Parsed::Avro(avro) => avro.normalized_text(),
            Parsed::Protobuf(protobuf) => protobuf.normalized_text(),
            Parsed::Json(json) => json.normalized_text(),
        }
    }

    /// A text that is equal for the forms in which serializers send one schema: Avro with or without its references written inline,
    /// and Protobuf as text or as a descriptor. `None` for JSON Schema, and for Avro that would be nested too deeply.
    pub fn resolved_text(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(avro) => avro.inlined_text(),
            Parsed::Protobuf(protobuf) => Some(protobuf.qualified_text()),
            Parsed::Json(_) => None,
        }
    }

    /// Texts that are equal only for schemas that read every record alike: a normalized one, and a resolved one without the order of
    /// Avro's properties or the options for code generators. For Milena's registry; not a stable interface.
    #[doc(hidden)]
    pub fn comparable_texts(&self) -> (String, Option<String>) {
        match &self.0 {
            Parsed::Avro(avro) => (avro.normalized_text(), avro.comparable_text()),
            Parsed::Protobuf(protobuf) => {
                let (sorted, qualified) = protobuf.comparable_texts();
                (sorted, Some(qualified))
            }
            Parsed::Json(json) => (json.normalized_text(), None),
        }
    }

    /// A Protobuf text whose message indexes skip map entries, if this schema's count any. For Milena's registry; not a stable interface.
    #[doc(hidden)]
    pub fn text_without_map_entries(&self) -> Option<String> {
        let Parsed::Protobuf(protobuf) = &self.0 else { return None };
        Some(protobuf.folded_text()).filter(|text| *text != protobuf.sorted_text())
    }

    pub(crate) fn as_json(&self) -> Option<&JsonSchema> {
        if let Parsed::Json(json) = &self.0 { Some(json) } else { None }
    }

    /// A Protobuf schema as a base64 `FileDescriptorProto`.
    pub fn serialized(&self) -> Option<String> {
        if let Parsed::Protobuf(protobuf) = &self.0 { Some(protobuf.serialized()) } else { None }
    }

    /// Why this schema cannot read all data that was written with `writer`. Empty if it can.
    pub fn incompatibilities(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        let mut findings = Findings::default();
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.compare(writer, &mut findings),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.compare(writer, &mut findings),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.compare(writer, policy, &mut findings),
            _ => findings.add("/", "SCHEMA_TYPE_CHANGED", format_args!("{} cannot read {}", self.format().name(), writer.format().name())),
        }
        findings.0
    }

    /// The name that the record name strategies use: Avro's or Protobuf's full name, or a JSON Schema's title.
    pub fn record_name(&self, indexes: &[usize]) -> Result<String> {
        let name = match &self.0 {
            Parsed::Avro(avro) => avro.node(avro.root()).kind.name().map(|name| name.full.clone()),
            Parsed::Protobuf(protobuf) => Some(protobuf.message(indexes)?.full_name().to_owned()),
            Parsed::Json(json) => json.root().get("title").and_then(Json::as_str).map(str::to_owned),
        };
        name.ok_or_else(|| Error::data("the subject name strategy needs a named Avro type or a JSON Schema with a title"))
    }

    /// The indexes of the Protobuf message with this name, with or without its package.
    pub fn message_indexes(&self, name: &str) -> Result<Vec<usize>> {
        match &self.0 {
            Parsed::Protobuf(protobuf) => protobuf.indexes_of(name),
            Parsed::Avro(_) | Parsed::Json(_) => Err(Error::new(ErrorKind::Config, "only Protobuf schemas have messages to choose from")),
        }
    }

    /// Checks that `payload` matches the schema. The error names the field.
    pub fn validate(&self, payload: &[u8], indexes: &[usize]) -> Result<()> {
        match &self.0 {
            Parsed::Avro(avro) => avro.validate(payload),
            Parsed::Protobuf(protobuf) => protobuf.validate(payload, indexes),
            Parsed::Json(json) => json.validate(payload),
        }
    }

    /// Converts a payload to JSON on one line.
    pub fn decode_json(&self, payload: &[u8], indexes: &[usize]) -> Result<String> {
        self.decode_in(JsonStyle::Text, payload, indexes)
    }

    /// As [`Schema::decode_json`], with Avro's dates and times as text in ISO 8601.
    pub fn decode_readable_json(&self, payload: &[u8], indexes: &[usize]) -> Result<String> {
        self.decode_in(JsonStyle::Readable, payload, indexes)
    }

    /// As [`Schema::decode_json`], with Avro's decimals as numbers. For Milena's console; not a stable interface.
    #[doc(hidden)]
    pub fn decode_numeric_json(&self, payload: &[u8], indexes: &[usize]) -> Result<String> {
        self.decode_in(JsonStyle::Numeric, payload, indexes)
    }

    /// As [`Schema::decode_json`], in the JSON form of Avro's or Protobuf's specification. For Milena's HTTP proxy; not a stable interface.
    #[doc(hidden)]
    pub fn decode_standard_json(&self, payload: &[u8], indexes: &[usize]) -> Result<String> {
        self.decode_in(JsonStyle::Standard, payload, indexes)
    }

    /// The inverse of [`Schema::decode_standard_json`]. For Milena's HTTP proxy; not a stable interface.
    #[doc(hidden)]
    pub fn encode_standard_json(&self, text: &str, indexes: &[usize]) -> Result<Vec<u8>> {
        self.check_writable()?;
        match &self.0 {
            Parsed::Avro(avro) => avro.encode_standard_json(&Json::parse_data(text.as_bytes())?),
            Parsed::Protobuf(_) | Parsed::Json(_) => self.encode_json(text, indexes),
        }
    }

    pub(crate) fn decode_in(&self, style: JsonStyle, payload: &[u8], indexes: &[usize]) -> Result<String> {
        match &self.0 {
            Parsed::Avro(avro) => Ok(avro.to_json(avro.root(), &avro.decode(payload)?, style)?.to_string()),
            Parsed::Protobuf(protobuf) => protobuf.decode_json(style, payload, indexes),
            Parsed::Json(_) => Ok(Json::parse_data(payload)?.to_string()),
        }
    }

    /// Converts JSON to a payload, and checks it against the schema.
    pub fn encode_json(&self, text: &str, indexes: &[usize]) -> Result<Vec<u8>> {
        self.check_writable()?;
        match &self.0 {
            Parsed::Avro(avro) => avro.encode_json(&Json::parse_data(text.as_bytes())?),
            Parsed::Protobuf(protobuf) => protobuf.encode_json(text, indexes),
            Parsed::Json(json) => json.validate(text.as_bytes()).map(|()| text.as_bytes().to_vec()),
        }
    }

    /// The top-level messages of a Protobuf schema. For Milena's tools; not a stable interface.
    #[doc(hidden)]
    pub fn message_names(&self) -> Vec<String> {
        if let Parsed::Protobuf(protobuf) = &self.0 { protobuf.message_names() } else { Vec::new() }
    }

    /// For Milena's Connect converters; not a stable interface.
    #[doc(hidden)]
    pub fn as_avro(&self) -> Option<&Avro> {
        if let Parsed::Avro(avro) = &self.0 { Some(avro) } else { None }
    }

    /// For Milena's Connect converters; not a stable interface.
    #[doc(hidden)]
    pub fn as_message(&self, indexes: &[usize]) -> Result<prost_reflect::MessageDescriptor> {
        let Parsed::Protobuf(protobuf) = &self.0 else { return Err(Error::data("the schema is not a Protobuf schema")) };
        protobuf.message(indexes)
    }

    /// For Milena's Connect converters; not a stable interface.
    #[doc(hidden)]
    pub fn encode_message(message: &prost_reflect::DynamicMessage) -> Vec<u8> {
        crate::protobuf::numbers::encode(message)
    }

    /// For Milena's Connect converters; not a stable interface.
    #[doc(hidden)]
    pub fn as_json_schema(&self) -> Option<crate::json_schema::Node<'_>> {
        self.as_json().map(JsonSchema::node)
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Schema").field(&self.text()).finish()
    }
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {}: {} ({})", self.path, self.reason, self.rule)
    }
}

impl Findings {
    pub(crate) fn add(&mut self, path: &str, rule: &'static str, reason: impl fmt::Display) {
        if self.0.len() < MAX_FINDINGS {
            self.0.push(Incompatibility { path: shortened(path.to_owned(), 500), rule, reason: shortened(reason.to_string(), 500) });
        }
    }
}

pub(crate) fn too_many_references() -> Error {
    Error::new(
        ErrorKind::TooLarge,
        format_args!("a schema may refer to at most {MAX_REFERENCES} schemas with {MAX_REFERENCED_BYTES} bytes"),
    )
}

//! What a registry stores for a schema, and the GUID that identifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// A schema language.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers, proto2 and proto3.
    Protobuf,
    /// JSON Schema.
    Json,
}

/// A version of a subject that a schema refers to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// An Avro full name, a Protobuf import path or a JSON Schema `$ref` URL.
    pub name: String,
    /// The subject.
    pub subject: String,
    /// The version; -1 in a request stands for the latest.
    pub version: i32,
}

/// Tags and properties that belong to a schema's identity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Metadata {
    /// Tags by field path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<BTreeMap<String, BTreeSet<String>>>,
    /// Arbitrary properties.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub properties: Option<BTreeMap<String, String>>,
    /// The names of sensitive properties.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensitive: Option<BTreeSet<String>>,
}

/// A schema's text with its references and metadata. Equal definitions have the same ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Definition {
    /// The schema's language.
    #[serde(rename = "schemaType", default, deserialize_with = "null_as_default")]
    pub format: Format,
    /// The schemas that it refers to directly.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Its tags and properties.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<Metadata>>,
    /// The schema.
    #[serde(rename = "schema")]
    pub text: String,
}

/// The hash of a [`Definition`], written as a UUID. It is the same in every registry and context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

impl Format {
    /// The name in the REST API: `AVRO`, `PROTOBUF` or `JSON`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

impl FromStr for Format {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        let format = [Self::Avro, Self::Protobuf, Self::Json].into_iter().find(|format| format.name().eq_ignore_ascii_case(name));
        format.ok_or_else(|| Error::schema(format_args!("unknown schema type {name:?}; use AVRO, PROTOBUF or JSON")))
    }
}

impl Definition {
    /// A definition without references and metadata.
    pub fn new(format: Format, text: impl Into<String>) -> Self {
        Self { format, references: Vec::new(), metadata: None, text: text.into() }
    }

    /// The MD5 hash of the text, references and metadata.
    pub fn guid(&self) -> Guid {
        let mut hash = Md5::new();
        hash.update(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            // Only the form for properties is confirmed by a recorded GUID.
            let tags = metadata.tags.iter().flatten().flat_map(|(path, tags)| [path].into_iter().chain(tags));
            let properties = metadata.properties.iter().flatten().flat_map(|(name, value)| [name, value]);
            let sections: [Vec<&String>; 3] = [tags.collect(), properties.collect(), metadata.sensitive.iter().flatten().collect()];
            for (marker, section) in (0..).zip(sections).filter(|(_, section)| !section.is_empty()) {
                hash.update([marker]);
                section.into_iter().for_each(|text| hash.update(text));
            }
        }
        Guid(hash.finalize().into())
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl FromStr for Guid {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let guid = u128::from_str_radix(&text.replace('-', ""), 16).map(|number| Self(number.to_be_bytes()));
        guid.ok()
            .filter(|guid| guid.to_string().eq_ignore_ascii_case(text))
            .ok_or_else(|| Error::data(format_args!("{text:?} is not a GUID")))
    }
}

fn null_as_default<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

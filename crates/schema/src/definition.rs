//! What a registry stores for a schema, and the GUID that identifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use md5::{Digest, Md5};
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Error, Result};

/// The members of a rule set, in the order in which they are hashed. For Milena's registry; not a stable interface.
#[doc(hidden)]
pub const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];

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

/// A schema's text with its references, metadata and rules. Equal definitions have the same ID.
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
    /// The rules of its data contract, in Confluent's JSON form. Serializers run them; this crate does not.
    #[serde(rename = "ruleSet", default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Box<Value>>,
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
        Self { format, references: Vec::new(), metadata: None, rule_set: None, text: text.into() }
    }

    /// Whether an enabled rule encrypts fields or the payload when a record is written.
    #[cfg(feature = "client")]
    pub(crate) fn encrypts(&self) -> bool {
        let lists = self.rule_set.iter().flat_map(|rule_set| RULE_LISTS.into_iter().filter_map(|list| rule_set[list].as_array()));
        let encrypts = |rule: &Value| rule["type"].as_str().is_some_and(|kind| kind.starts_with("ENCRYPT")) && rule["mode"] != "READ";
        lists.flatten().any(|rule| encrypts(rule) && rule["disabled"] != true)
    }

    /// The MD5 hash of the text, references, metadata and rules, as Confluent's registry computes it.
    pub fn guid(&self) -> Guid {
        let mut hash = self.hash_of_schema();
        if let Some(metadata) = &self.metadata {
            hash.update([1]);
            metadata.sections().into_iter().flatten().for_each(|text| hash.update(text));
        }
        if let Some(rule_set) = &self.rule_set {
            hash.update([1]);
            let rules = RULE_LISTS.into_iter().filter_map(|list| rule_set[list].as_array()).flatten();
            rules.for_each(|rule| hash_rule(rule, &mut hash));
        }
        Guid(hash.finalize().into())
    }

    /// The GUID that earlier releases computed, which records may still carry. For Milena's registry; not a stable interface.
    #[doc(hidden)]
    pub fn former_guid(&self) -> Guid {
        let mut hash = self.hash_of_schema();
        for (marker, section) in (0..).zip(self.metadata.iter().flat_map(|it| it.sections())).filter(|(_, section)| !section.is_empty()) {
            hash.update([marker]);
            section.into_iter().for_each(|text| hash.update(text));
        }
        Guid(hash.finalize().into())
    }

    /// A copy whose references name their context, given the subject that it is stored under. For Milena's registry and tools; not a
    /// stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn qualified(mut self, subject: &str) -> Self {
        let context = subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(":.:", |end| &subject[..end + 3]);
        for reference in self.references.iter_mut().filter(|reference| !reference.subject.starts_with(":.")) {
            reference.subject.insert_str(0, context);
        }
        self
    }

    fn hash_of_schema(&self) -> Md5 {
        let mut hash = Md5::new();
        hash.update(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        hash
    }
}

impl Metadata {
    fn sections(&self) -> [Vec<&String>; 3] {
        let tags = self.tags.iter().flatten().flat_map(|(path, tags)| [path].into_iter().chain(tags));
        let properties = self.properties.iter().flatten().flat_map(|(name, value)| [name, value]);
        [tags.collect(), properties.collect(), self.sensitive.iter().flatten().collect()]
    }
}

fn hash_rule(rule: &Value, hash: &mut Md5) {
    let text = |name: &str, default: &'static str| rule[name].as_str().unwrap_or(default);
    let tags: BTreeSet<&str> = rule["tags"].as_array().into_iter().flatten().filter_map(Value::as_str).collect_by_insert();
    let parameters = rule["params"].as_object().into_iter().flatten();
    let parameters: BTreeMap<&str, &str> =
        parameters.map(|(name, value)| (&**name, value.as_str().unwrap_or_default())).collect_by_insert();
    let head = [text("name", ""), text("doc", ""), text("kind", "TRANSFORM"), text("mode", "WRITEREAD"), text("type", "")];
    let tail = [text("expr", ""), text("onSuccess", ""), text("onFailure", "")];
    head.into_iter().chain(tags).chain(parameters.into_iter().flat_map(<[&str; 2]>::from)).chain(tail).for_each(|text| hash.update(text));
    if rule["disabled"] == true {
        hash.update([1]);
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

impl FromStr for Guid {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let guid = text.parse::<uuid::fmt::Hyphenated>().map_err(|_| Error::data(format_args!("{text:?} is not a GUID")))?;
        Ok(Self(guid.into_uuid().into_bytes()))
    }
}

fn null_as_default<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

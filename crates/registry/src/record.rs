//! The records of the registry's topic. Keys and values are compact JSON.
//!
//! | `keytype` | Rest of the key | Value |
//! | --- | --- | --- |
//! | `SCHEMA` | subject, version | [`SchemaValue`]; null erases the version |
//! | `CONFIG`, `MODE` | subject, absent for the default context | The settings; null removes them |
//! | `DELETE_SUBJECT` | subject | Soft-deletes the versions up to `version`, or all without it. Only read. |
//! | `CLEAR_SUBJECT` | subject | Erases the soft-deleted versions. Only read. |
//! | `CONTEXT` | tenant, context | The same two |
//! | `NOOP` | subject `__milena.erased:CONTEXT:ID` | [`ErasedValue`]. Other registries ignore a `NOOP`. |
//! | `NOOP` | subject `__milena.deleted-context:CONTEXT` | An empty object |
//! | `NOOP` | subject `__milena.truncation` | [`TruncationValue`] |
//! | `NOOP` | subject `__milena.discarded:OFFSET` | The value of a `SCHEMA` record that reused an ID. Only written. |
//!
//! Compaction compares keys as bytes, so the members of a key have Confluent's order.

use milena_schema::{Definition, Format, Metadata, Reference};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::subject;

pub(crate) const ERASED_PREFIX: &str = "__milena.erased:";
pub(crate) const DELETED_CONTEXT_PREFIX: &str = "__milena.deleted-context:";
pub(crate) const TRUNCATION_SUBJECT: &str = "__milena.truncation";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Key {
    pub(crate) keytype: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    magic: i32,
    /// Redpanda's: the offset at which the record is valid.
    #[serde(skip_serializing)]
    pub(crate) seq: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaValue {
    pub(crate) subject: String,
    pub(crate) version: i32,
    pub(crate) id: i32,
    pub(crate) schema_type: Option<Format>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) references: Option<Vec<Reference>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule_set: Option<Box<Value>>,
    pub(crate) schema: String,
    #[serde(default)]
    pub(crate) deleted: bool,
    /// Present if the GUID is not the hash of the definition.
    #[serde(rename = "milenaGuid", skip_serializing_if = "Option::is_none")]
    pub(crate) guid: Option<String>,
}

/// An ID whose last version was erased, and the schema that it stood for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ErasedValue {
    pub(crate) context: String,
    pub(crate) id: i32,
    pub(crate) guid: String,
}

/// An operator's statement that the lost records before the offset `start` had no ID above `highest_id`, in any context.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TruncationValue {
    pub(crate) start: i64,
    pub(crate) highest_id: i32,
}

impl Key {
    /// The key of a config or mode.
    pub(crate) fn of_scope(keytype: &str, scope: &str) -> Self {
        Self { keytype: keytype.to_owned(), subject: (!scope.is_empty()).then(|| scope.to_owned()), ..Self::default() }
    }

    pub(crate) fn of_version(subject: &str, version: i32) -> Self {
        Self { subject: Some(subject.to_owned()), version: Some(version), magic: 1, ..Self::of_scope("SCHEMA", "") }
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        to_json(self)
    }
}

impl SchemaValue {
    pub(crate) fn new(subject: &str, version: i32, id: i32, definition: &Definition) -> Self {
        Self {
            subject: subject.to_owned(),
            version,
            id,
            schema_type: Some(definition.format),
            references: Some(definition.references.clone()).filter(|references| !references.is_empty()),
            metadata: definition.metadata.clone(),
            rule_set: definition.rule_set.clone(),
            schema: definition.text.clone(),
            deleted: false,
            guid: None,
        }
    }

    pub(crate) fn record(&self) -> Record {
        Record::new(&Key::of_version(&self.subject, self.version), self)
    }
}

impl Record {
    pub(crate) fn new(key: &Key, value: &impl Serialize) -> Self {
        Self { key: key.bytes(), value: Some(to_json(value)) }
    }

    pub(crate) fn context(prefix: &str) -> Self {
        let name = subject::name_of(prefix);
        let key = Key { tenant: Some("default".to_owned()), context: Some(name.to_owned()), ..Key::of_scope("CONTEXT", "") };
        Self::new(&key, &serde_json::json!({ "tenant": "default", "context": name }))
    }

    pub(crate) fn deleted_context(prefix: &str) -> Self {
        Self::new(&Key::of_scope("NOOP", &format!("{DELETED_CONTEXT_PREFIX}{}", subject::name_of(prefix))), &serde_json::json!({}))
    }

    pub(crate) fn discarded(offset: i64, value: &[u8]) -> Self {
        Self { key: Key::of_scope("NOOP", &format!("__milena.discarded:{offset}")).bytes(), value: Some(value.to_vec()) }
    }

    pub(crate) fn truncation(accepted: TruncationValue) -> Self {
        Self::new(&Key::of_scope("NOOP", TRUNCATION_SUBJECT), &accepted)
    }

    pub(crate) fn erased(prefix: &str, id: i32, guid: milena_schema::Guid) -> Self {
        let context = subject::name_of(prefix).to_owned();
        Self::new(&Key::of_scope("NOOP", &format!("{ERASED_PREFIX}{context}:{id}")), &ErasedValue { context, id, guid: guid.to_string() })
    }
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("records have only strings as keys")
}

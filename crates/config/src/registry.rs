//! The schema registry's part of a broker's options, and the topic options for schema validation.

use crate::broker;
use crate::option::Key;
use crate::properties::Properties;
use crate::settings::Settings;
use crate::topic;
use crate::topic_config::{Overrides, read};

/// The registry checks the options with these prefixes itself.
const PREFIXES: [&str; 2] = ["registry.client.", "registry.ssl."];

pub(crate) const STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    "TopicNameStrategy",
    "RecordNameStrategy",
    "TopicRecordNameStrategy",
];

/// What the broker checks in the records that are produced to a topic. `None` checks nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SchemaValidation {
    pub key: Option<SchemaCheck>,
    pub value: Option<SchemaCheck>,
}

/// The check of keys or of values. The schema ID is always checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaCheck {
    pub strategy: SubjectNameStrategy,
    /// Whether the payload must also match the schema.
    pub payload: bool,
}

/// How the subject of a key or value is named.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(clippy::enum_variant_names, reason = "Confluent's names")]
pub enum SubjectNameStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    #[default]
    TopicName,
    /// The full name of the record type.
    RecordName,
    /// `TOPIC-` and the full name of the record type.
    TopicRecordName,
}

impl SchemaValidation {
    pub fn is_enabled(&self) -> bool {
        self.key.is_some() || self.value.is_some()
    }

    pub(crate) fn effective(overrides: &Overrides, broker: &Settings) -> Self {
        let is_set = |key: Key<bool>| read(overrides, broker, key).unwrap_or(false);
        let check = |id, payload, strategy: Key<String>| {
            let strategy = read(overrides, broker, strategy).and_then(|name| SubjectNameStrategy::parse(&name)).unwrap_or_default();
            (is_set(id) || is_set(payload)).then(|| SchemaCheck { strategy, payload: is_set(payload) })
        };
        Self {
            key: check(topic::KEY_SCHEMA_VALIDATION, topic::KEY_PAYLOAD_VALIDATION, topic::KEY_SUBJECT_NAME_STRATEGY),
            value: check(topic::VALUE_SCHEMA_VALIDATION, topic::VALUE_PAYLOAD_VALIDATION, topic::VALUE_SUBJECT_NAME_STRATEGY),
        }
    }
}

impl SubjectNameStrategy {
    /// Reads Confluent's class name, with or without its package.
    pub fn parse(name: &str) -> Option<Self> {
        match name.strip_prefix("io.confluent.kafka.serializers.subject.").unwrap_or(name) {
            "TopicNameStrategy" => Some(Self::TopicName),
            "RecordNameStrategy" => Some(Self::RecordName),
            "TopicRecordNameStrategy" => Some(Self::TopicRecordName),
            _ => None,
        }
    }
}

/// Whether `registry.listener` is set.
pub fn is_enabled(settings: &Settings) -> bool {
    !settings.get(broker::REGISTRY_LISTENER).is_empty()
}

/// Every `registry.*` option of a broker, with the defaults that depend on other options.
pub fn properties(settings: &Settings) -> Properties {
    let mut properties = Properties::default();
    let access = [broker::REGISTRY_LISTENER, broker::REGISTRY_AUTHENTICATION, broker::REGISTRY_SUPER_USERS];
    for key in access.into_iter().chain([broker::REGISTRY_COMPATIBILITY_LEVEL, broker::REGISTRY_TOPIC]) {
        let name = key.row.name;
        settings.optional(key).into_iter().filter(|text| !text.is_empty()).for_each(|text| properties.set(name, text));
    }
    if settings.get(broker::REGISTRY_RESTRICT_REGISTRATION) {
        properties.set(broker::REGISTRY_RESTRICT_REGISTRATION.row.name, "true");
    }
    let factor = settings.optional(broker::REGISTRY_TOPIC_REPLICATION_FACTOR);
    let factor = factor.unwrap_or_else(|| settings.get(broker::OFFSETS_TOPIC_REPLICATION_FACTOR));
    properties.set(broker::REGISTRY_TOPIC_REPLICATION_FACTOR.row.name, factor.to_string());
    settings.others().iter().filter(|(name, _)| has_prefix(name)).for_each(|(name, value)| properties.set(name, value));
    properties
}

pub(crate) fn has_prefix(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic_config::{self, TopicConfig, TopicConfigError};

    fn settings(text: &str) -> Settings {
        Settings::read(&Properties::parse(text.as_bytes()).unwrap()).0
    }

    #[test]
    fn validation_is_refused_without_a_registry() {
        for name in ["confluent.key.schema.validation", "milena.value.payload.validation"] {
            assert_eq!(topic_config::check([(name, Some("true"))], &settings("")), [TopicConfigError::NoRegistry]);
            assert_eq!(topic_config::check([(name, Some("false"))], &settings("")), []);
            assert_eq!(topic_config::check([(name, Some("true"))], &settings("registry.listener=:8081")), []);
        }
    }

    #[test]
    fn payload_validation_includes_the_id() {
        let options = [("milena.value.payload.validation", "true"), ("confluent.value.subject.name.strategy", STRATEGIES[1])];
        let overrides = options.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let value = Some(SchemaCheck { strategy: SubjectNameStrategy::RecordName, payload: true });
        assert_eq!(TopicConfig::effective(&overrides, &settings("")).schema_validation, SchemaValidation { key: None, value });
    }

    #[test]
    fn prefixed_options_reach_the_registry() {
        let properties = properties(&settings("registry.listener=:1\nregistry.client.a=b\noffsets.topic.replication.factor=2\nother=c"));
        assert_eq!((properties.get("registry.client.a"), properties.get("other")), (Some("b"), None));
        assert_eq!(properties.get("registry.topic.replication.factor"), Some("2"));
    }
}

//! Warns of records that are probably not what their consumers expect. Each warning appears once.

use std::ops::Range;
use std::time::Duration;

use milena_client::admin::{Admin, ConfigResource};

use super::input::Input;
use super::json::JsonRecord;
use crate::context::Context;
use crate::time;

/// As seconds, these are the years 2001 to 2286. As milliseconds, they are in 1970.
const TEN_DIGITS: Range<i64> = 1_000_000_000..10_000_000_000;
/// Only an older timestamp makes the command ask for the topic's retention.
const MIN_AGE_MS: i64 = 60_000;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Warnings {
    /// Whether the command sends the values without a registry's schema, and has not warned of that yet.
    watches_schemas: bool,
    has_subject: bool,
    watches_timestamps: bool,
    /// Taken to look up `retention_ms`, once.
    admin: Option<Admin>,
    retention_ms: Option<i64>,
}

impl Warnings {
    /// Without `admin`, the topic's retention stays unknown.
    pub(super) fn new(admin: Option<Admin>) -> Self {
        Self { watches_schemas: false, has_subject: false, watches_timestamps: true, admin, retention_ms: None }
    }

    /// For a command that encodes nothing with the registry. `has_subject` is whether the topic is known to have a schema.
    pub(super) fn watch_schemas(&mut self, has_subject: bool) {
        self.watches_schemas = true;
        self.has_subject = has_subject;
    }

    /// `value` is the one to be sent, and `line` its source with `--input json`.
    pub(super) async fn check(
        &mut self,
        topic: &str,
        value: Option<&[u8]>,
        line: Option<&JsonRecord>,
        input: &Input,
        context: &mut Context,
    ) {
        if self.watches_schemas
            && let Some(warning) = self.of_schema(topic, value, line, input)
        {
            self.watches_schemas = false;
            context.warn(warning);
        }
        if self.watches_timestamps
            && let Some(timestamp) = line.and_then(|line| line.timestamp)
            && let Some(warning) = self.of_timestamp(topic, timestamp).await
        {
            self.watches_timestamps = false;
            context.warn(warning);
        }
    }

    async fn of_timestamp(&mut self, topic: &str, timestamp: i64) -> Option<String> {
        let risk = "retention may delete the record at once";
        if TEN_DIGITS.contains(&timestamp) {
            return Some(format!(
                "the timestamp {timestamp} is read as milliseconds, so it is in 1970 and {risk}; multiply seconds by 1000"
            ));
        }
        let age_ms = time::now_ms() - timestamp;
        if let Some(admin) = self.admin.take_if(|_| age_ms > MIN_AGE_MS) {
            self.retention_ms = tokio::time::timeout(LOOKUP_TIMEOUT, retention_ms(&admin, topic)).await.ok().flatten();
        }
        let remedy = "remove the field \"timestamp\", or raise the option";
        (age_ms > self.retention_ms?)
            .then(|| format!("the timestamp {timestamp} is older than the topic's retention.ms, so {risk}; {remedy}"))
    }

    fn of_schema(&self, topic: &str, value: Option<&[u8]>, line: Option<&JsonRecord>, input: &Input) -> Option<String> {
        if line.is_some_and(JsonRecord::names_schema) && !input.encoding.has_proto_file() {
            return Some(
                "these lines were decoded with a schema, and are sent as plain JSON; add --keep-schemas to encode them again".to_owned(),
            );
        }
        let has_id = matches!(value?, [0, _, _, _, _, ..]) || line.is_some_and(JsonRecord::has_id_header);
        if has_id || !self.has_subject {
            return None;
        }
        let remedy = if input.encoding.has_proto_file() { "replace --proto with" } else { "add" };
        Some(format!("the topic {topic} has a schema, and these values are not encoded with it; {remedy} --value-schema latest"))
    }
}

/// `None` if it is unknown, or if the topic deletes nothing by its producers' timestamps.
async fn retention_ms(admin: &Admin, topic: &str) -> Option<i64> {
    let entries = admin.describe_configs(&[ConfigResource::topic(topic)]).await.ok()?.into_values().next()?.ok()?;
    let option = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
    let applies = option("cleanup.policy")?.contains("delete") && option("message.timestamp.type")? == "CreateTime";
    option("retention.ms")?.parse().ok().filter(|retention_ms| applies && *retention_ms >= 0)
}

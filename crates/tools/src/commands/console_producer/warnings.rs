//! Warns of records that are probably not what their consumers expect. Each warning appears once.

use std::ops::Range;

use super::input::Input;
use super::json::JsonRecord;
use crate::context::Context;

/// As seconds, these are the years 2001 to 2286. As milliseconds, they are in 1970.
const TEN_DIGITS: Range<i64> = 1_000_000_000..10_000_000_000;

pub(super) struct Warnings {
    /// Whether the command sends the values without a registry's schema, and has not warned of that yet.
    watches_schemas: bool,
    has_subject: bool,
    watches_timestamps: bool,
}

impl Warnings {
    pub(super) fn new() -> Self {
        Self { watches_schemas: false, has_subject: false, watches_timestamps: true }
    }

    /// For a command that encodes nothing with the registry. `has_subject` is whether the topic is known to have a schema.
    pub(super) fn watch_schemas(&mut self, has_subject: bool) {
        self.watches_schemas = true;
        self.has_subject = has_subject;
    }

    /// `value` is the one to be sent, and `line` its source with `--input json`.
    pub(super) fn check(&mut self, topic: &str, value: Option<&[u8]>, line: Option<&JsonRecord>, input: &Input, context: &mut Context) {
        if self.watches_schemas
            && let Some(warning) = self.of_schema(topic, value, line, input)
        {
            self.watches_schemas = false;
            context.warn(warning);
        }
        if self.watches_timestamps
            && let Some(timestamp) = line.and_then(|line| line.timestamp)
            && TEN_DIGITS.contains(&timestamp)
        {
            self.watches_timestamps = false;
            context.warn(format_args!("the timestamp {timestamp} is read as milliseconds, so it is in 1970; multiply seconds by 1000"));
        }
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

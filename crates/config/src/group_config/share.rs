//! The options by which a partition leader delivers records to a share group.

use std::time::Duration;

use super::{GroupConfig, MembershipOptions, Values};
use crate::settings::{BadValue, Settings};
use crate::topic_config::Overrides;
use crate::value::{Value, ValueError};
use crate::{group, topic};

/// The effective delivery options of one share group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareConfig {
    pub offset_reset: OffsetReset,
    pub read_committed: bool,
    pub delivery_limit: i16,
    pub lock_duration: Duration,
    pub max_locks: i64,
    pub may_renew: bool,
    pub dead_letter_topic: Option<String>,
    pub dead_letter_copies_record: bool,
    pub backoff: Duration,
    pub backoff_max: Duration,
    /// `None` if delay headers are ignored.
    pub delay_max: Option<Duration>,
    pub key_order: bool,
    pub max_waiting: i64,
}

/// `share.auto.offset.reset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is no older than this.
    ByDuration(Duration),
}

impl ShareConfig {
    pub fn effective(overrides: &Overrides, broker: &Settings) -> Self {
        let values = Values { overrides, broker };
        let offset_reset = match values.get(group::SHARE_AUTO_OFFSET_RESET).as_str() {
            "earliest" => OffsetReset::Earliest,
            text => text
                .strip_prefix("by_duration:")
                .and_then(crate::property::iso_duration)
                .map_or(OffsetReset::Latest, OffsetReset::ByDuration),
        };
        let delay_max = Duration::from_millis(values.get(group::SHARE_DELAY_MAX_MS).unsigned_abs());
        Self {
            offset_reset,
            read_committed: values.get(group::SHARE_ISOLATION_LEVEL) == "read_committed",
            delivery_limit: i16::try_from(values.bounded(group::SHARE_DELIVERY_COUNT_LIMIT)).unwrap_or(i16::MAX),
            lock_duration: values.ms(group::SHARE_RECORD_LOCK_DURATION_MS),
            max_locks: values.bounded(group::SHARE_PARTITION_MAX_RECORD_LOCKS).into(),
            may_renew: values.get(group::SHARE_RENEW_ACKNOWLEDGE_ENABLE),
            dead_letter_topic: Some(values.get(group::DEAD_LETTER_TOPIC_NAME)).filter(|name| !name.is_empty()),
            dead_letter_copies_record: values.get(group::DEAD_LETTER_COPY_RECORD_ENABLE),
            backoff: values.ms(group::SHARE_RETRY_BACKOFF_MS),
            backoff_max: values.ms(group::SHARE_RETRY_BACKOFF_MAX_MS),
            delay_max: values.get(group::SHARE_DELAY_ENABLE).then_some(delay_max),
            key_order: values.get(group::SHARE_ORDERING) == "key",
            max_waiting: values.get(group::SHARE_PARTITION_MAX_WAITING_RECORDS).into(),
        }
    }
}

impl GroupConfig {
    /// Only what the heartbeats of a share group need.
    pub fn share(overrides: &Overrides, broker: &Settings) -> MembershipOptions {
        Values { overrides, broker }.membership(
            group::SHARE_SESSION_TIMEOUT_MS,
            group::SHARE_HEARTBEAT_INTERVAL_MS,
            group::SHARE_ASSIGNMENT_INTERVAL_MS,
        )
    }
}

/// Whether a topic with these overrides may be a dead-letter topic. Without this consent, the right to configure a group would be the
/// right to write to any topic.
pub fn accepts_dead_letters(topic: &Overrides) -> bool {
    let row = topic::DEAD_LETTER_GROUP_ENABLE.row;
    topic.get(row.name).is_some_and(|text| matches!(row.parse(text), Ok(Value::Boolean(true))))
}

pub(super) fn check_dead_letter_topic(overrides: &Overrides) -> Result<(), BadValue> {
    let row = group::DEAD_LETTER_TOPIC_NAME.row;
    let Some(name) = overrides.get(row.name).map(|name| name.trim()) else { return Ok(()) };
    let is_legal = name.len() <= 249 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_legal && !name.starts_with("__") {
        return Ok(());
    }
    Err(BadValue::new(row, name, ValueError::NotAllowed { allowed: "a topic name that does not start with __".to_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letter_topic_names_are_checked() {
        for (name, is_accepted) in [("dlq.jobs", true), ("", true), ("__consumer_offsets", false), ("a b", false)] {
            let overrides = Overrides::from([("errors.deadletterqueue.topic.name".to_owned(), name.to_owned())]);
            assert_eq!(super::super::check(&overrides, &Settings::default()).is_ok(), is_accepted, "{name}");
        }
    }
}

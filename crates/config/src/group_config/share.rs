//! The options by which a partition leader delivers records to a share group.

use std::time::Duration;

use super::{GroupConfig, MembershipOptions, Values};
use crate::broker::GROUP_SHARE_DELIVERY_COUNT_LIMIT;
use crate::option::OptionRow;
use crate::settings::{BadValue, Settings};
use crate::topic_config::Overrides;
use crate::value::{Value, ValueError};
use crate::{group, topic};

/// The default of `share.record.lock.duration.ms` in a work queue.
const WORK_QUEUE_LOCK_MS: i32 = 1_800_000;
/// The default of `share.retry.backoff.ms` in a work queue.
const WORK_QUEUE_BACKOFF_MS: i32 = 1000;
/// The limit of the lock duration in a work queue. The broker's limit protects against dead members, whose locks a work queue ends by itself.
pub(super) const WORK_QUEUE_LOCK_MAX_MS: i32 = 43_200_000;

/// The effective delivery options of one share group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareConfig {
    pub offset_reset: OffsetReset,
    pub read_committed: bool,
    pub delivery_limit: i16,
    /// Whether a record is given up at the limit. A work queue without a dead-letter topic or a stated limit never gives one up.
    pub gives_up: bool,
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
    /// `share.work.queue.enable`.
    pub is_work_queue: bool,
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
        let dead_letter_topic = Some(values.get(group::DEAD_LETTER_TOPIC_NAME)).filter(|name| !name.is_empty());
        let states_limit =
            overrides.contains_key(group::SHARE_DELIVERY_COUNT_LIMIT.row.name) || broker.is_given(GROUP_SHARE_DELIVERY_COUNT_LIMIT);
        Self {
            gives_up: !is_work_queue(overrides) || states_limit || dead_letter_topic.is_some(),
            offset_reset,
            read_committed: values.get(group::SHARE_ISOLATION_LEVEL) == "read_committed",
            delivery_limit: i16::try_from(values.bounded(group::SHARE_DELIVERY_COUNT_LIMIT)).unwrap_or(i16::MAX),
            lock_duration: values.ms(group::SHARE_RECORD_LOCK_DURATION_MS),
            max_locks: values.bounded(group::SHARE_PARTITION_MAX_RECORD_LOCKS).into(),
            may_renew: values.get(group::SHARE_RENEW_ACKNOWLEDGE_ENABLE),
            dead_letter_topic,
            dead_letter_copies_record: values.get(group::DEAD_LETTER_COPY_RECORD_ENABLE),
            backoff: values.ms(group::SHARE_RETRY_BACKOFF_MS),
            backoff_max: values.ms(group::SHARE_RETRY_BACKOFF_MAX_MS),
            delay_max: values.get(group::SHARE_DELAY_ENABLE).then_some(delay_max),
            key_order: values.get(group::SHARE_ORDERING) == "key",
            max_waiting: values.get(group::SHARE_PARTITION_MAX_WAITING_RECORDS).into(),
            is_work_queue: is_work_queue(overrides),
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

/// Whether a group with these overrides sets `share.work.queue.enable`.
pub fn is_work_queue(group: &Overrides) -> bool {
    let row = group::SHARE_WORK_QUEUE_ENABLE.row;
    group.get(row.name).is_some_and(|text| matches!(row.parse(text), Ok(Value::Boolean(true))))
}

/// The default of `row` in a work queue, if `group` is one and that default is not Kafka's.
pub(crate) fn work_queue_default(group: &Overrides, row: &OptionRow) -> Option<Value> {
    let defaults = [
        (group::SHARE_RECORD_LOCK_DURATION_MS.row, Value::Int(WORK_QUEUE_LOCK_MS)),
        (group::SHARE_AUTO_OFFSET_RESET.row, Value::Text("earliest".to_owned())),
        (group::SHARE_ISOLATION_LEVEL.row, Value::Text("read_committed".to_owned())),
        (group::SHARE_RETRY_BACKOFF_MS.row, Value::Int(WORK_QUEUE_BACKOFF_MS)),
        (group::SHARE_DELAY_ENABLE.row, Value::Boolean(true)),
    ];
    is_work_queue(group).then_some(defaults)?.into_iter().find(|(other, _)| other.name == row.name).map(|(_, value)| value)
}

/// Whether `row` is the lock duration of a work queue, which has its own limit.
pub(super) fn is_work_queue_lock(group: &Overrides, row: &OptionRow) -> bool {
    row.name == group::SHARE_RECORD_LOCK_DURATION_MS.row.name && is_work_queue(group)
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
    fn a_work_queue_has_its_own_default_and_limit_of_the_lock() {
        let cases = [
            ("false", None, Some(30_000)),
            ("false", Some("60001"), None),
            ("true", None, Some(1_800_000)),
            ("true", Some("15000"), Some(15_000)),
            ("true", Some("43200000"), Some(43_200_000)),
            ("true", Some("43200001"), None),
        ];
        for (is_enabled, lock, expected) in cases {
            let mut overrides = Overrides::from([("share.work.queue.enable".to_owned(), is_enabled.to_owned())]);
            overrides.extend(lock.map(|lock| ("share.record.lock.duration.ms".to_owned(), lock.to_owned())));
            let checked = super::super::check(&overrides, &Settings::default());
            let found = checked.ok().map(|()| ShareConfig::effective(&overrides, &Settings::default()).lock_duration.as_millis());
            assert_eq!(found, expected, "{overrides:?}");
            let described = crate::describe::group(&overrides, &Default::default());
            let shown = described.into_iter().find(|entry| entry.name == "share.record.lock.duration.ms").unwrap().value;
            assert!(expected.is_none() || shown == expected.map(|ms| ms.to_string()), "{overrides:?}");
        }
    }

    #[test]
    fn dead_letter_topic_names_are_checked() {
        for (name, is_accepted) in [("dlq.jobs", true), ("", true), ("__consumer_offsets", false), ("a b", false)] {
            let overrides = Overrides::from([("errors.deadletterqueue.topic.name".to_owned(), name.to_owned())]);
            assert_eq!(super::super::check(&overrides, &Settings::default()).is_ok(), is_accepted, "{name}");
        }
    }
}

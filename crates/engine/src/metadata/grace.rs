//! Decides which removed segments are held: those that the topic's longest recent retention would still keep.
//!
//! That covers DeleteRecords and a shortened retention, on leaders and followers alike, and leaves ordinary retention as it is. The
//! controller records the former retention when a request shortens it, as options of a resource that clients cannot see.

use std::sync::Arc;

use milena_config::settings::Settings;
use milena_config::topic::{CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS, RETENTION_PAUSED_UNTIL_MS};
use milena_config::topic_config::{Overrides, TopicConfig};
use milena_protocol::Uuid;
use milena_support::CollectByInsert;

use crate::metadata::{ConfigKind, ConfigResource, Image, Metadata, Record, Topic, is_internal};
use crate::types::{Timestamp, TopicId};

/// The entry for the topics that rely on the brokers' defaults.
const DEFAULTS: &str = "default";
/// The names that Kafka Streams gives the repartition topics of named operators, of foreign-key joins included.
const REPARTITION_SUFFIXES: [&str; 3] = ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
/// Those of unnamed foreign-key joins have one of these, followed by a number and `-topic`.
const GENERATED_INFIXES: [&str; 2] = ["-SUBSCRIPTION-REGISTRATION-", "-SUBSCRIPTION-RESPONSE-"];

/// Whether a stream application deletes the records of this topic all the time, once they are processed.
pub fn is_repartition_topic(name: &str) -> bool {
    let is_generated = name.ends_with("-topic") && GENERATED_INFIXES.iter().any(|infix| name.contains(infix));
    is_generated || REPARTITION_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// `retention.ms` and `retention.bytes`. `i64::MAX` is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Retention {
    ms: i64,
    bytes: i64,
}

/// What a topic holds of the segments that leave it at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grace {
    longest: Retention,
    now: Timestamp,
    until: Timestamp,
}

impl Retention {
    const UNLIMITED: Self = Self { ms: i64::MAX, bytes: i64::MAX };

    /// `options` are the topic's own, which may pause its retention.
    fn of(config: &TopicConfig, options: Option<&Overrides>, now: Timestamp) -> Self {
        let paused_until = options.and_then(|options| options.get(RETENTION_PAUSED_UNTIL_MS.row.name)?.trim().parse().ok());
        let is_paused = paused_until.is_some_and(|until| now < Timestamp(until));
        let limits = Self { ms: config.retention_ms.unwrap_or(i64::MAX), bytes: config.retention_bytes.unwrap_or(i64::MAX) };
        if config.cleanup_policy.delete && !is_paused { limits } else { Self::UNLIMITED }
    }

    fn or(self, other: Self) -> Self {
        Self { ms: self.ms.max(other.ms), bytes: self.bytes.max(other.bytes) }
    }
}

impl Grace {
    /// When the period of records that are removed now ends.
    pub fn until(&self) -> Timestamp {
        self.until
    }

    /// Until when to hold a segment whose newest record has this time, if `remaining` bytes stay in its partition.
    pub fn hold_until(&self, newest: Timestamp, remaining: u64) -> Option<Timestamp> {
        let until = self.until.min(Timestamp(newest.get().saturating_add(self.longest.ms)));
        (until > self.now && remaining < self.longest.bytes.unsigned_abs()).then_some(until)
    }
}

fn resource() -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: "former-retention".to_owned() }
}

fn key(topic: TopicId) -> String {
    Uuid(topic.0).to_string()
}

/// An entry is `MS,BYTES,UNTIL`. `None` once it has expired.
fn parse(entry: &str, now: Timestamp) -> Option<Retention> {
    let numbers: Vec<i64> = entry.split(',').map(str::parse).collect::<Result<_, _>>().ok()?;
    let [ms, bytes, until] = numbers[..] else { return None };
    (until > now.get()).then_some(Retention { ms, bytes })
}

impl Image {
    fn former_retention(&self, key: &str, now: Timestamp) -> Option<Retention> {
        parse(self.configs(&resource())?.get(key)?, now)
    }

    /// `None` if the topic holds nothing. `config` has its options on this node, and `file` the node's own options.
    pub fn grace(&self, topic: TopicId, config: &TopicConfig, file: &Arc<Settings>, now: Timestamp) -> Option<Grace> {
        let topic = self.topic_or_held(topic).filter(|topic| config.cleanup_policy.delete && Self::holds_records_of(topic))?;
        let period = Some(self.undelete_period(file)).filter(|period| !period.is_zero())?;
        let mut longest = Retention::of(config, self.topic_configs(&topic.name).map(|options| &**options), now);
        longest = self.former_retention(&key(topic.id), now).map_or(longest, |former| longest.or(former));
        if let Some(defaults) = self.former_retention(DEFAULTS, now) {
            let inherits = |name: &str| self.topic_configs(&topic.name).is_none_or(|options| !options.contains_key(name));
            let was_compacted = inherits(CLEANUP_POLICY.row.name) && defaults == Retention::UNLIMITED;
            let ms = if inherits(RETENTION_MS.row.name) || was_compacted { defaults.ms } else { 0 };
            let bytes = if inherits(RETENTION_BYTES.row.name) || was_compacted { defaults.bytes } else { 0 };
            longest = longest.or(Retention { ms, bytes });
        }
        Some(Grace { longest, now, until: now.plus(period) })
    }

    fn holds_records_of(topic: &Topic) -> bool {
        let is_of_streams = is_repartition_topic(&topic.name) || topic.name.ends_with("-changelog");
        !is_of_streams && !is_internal(&topic.name)
    }
}

impl Metadata {
    /// The records that remember each retention that the option changes in `records` shorten, and forget the expired ones.
    pub(super) fn remember_retention(&self, now: Timestamp, records: &[Record]) -> Vec<Record> {
        let (file, before) = (&self.options.settings, &self.image);
        let period = before.undelete_period(file);
        let resources =
            records.iter().filter_map(|record| if let Record::Config { resource, .. } = record { Some(resource) } else { None });
        let resources: std::collections::BTreeSet<&ConfigResource> = resources.filter(|_| !period.is_zero()).collect_by_insert();
        if resources.is_empty() {
            return Vec::new();
        }
        let mut after = before.clone();
        records.iter().for_each(|record| after.apply(record));
        let (shared, none) = ([before, &after].map(|image| image.broker_levels(file, None).effective()), Overrides::new());
        let mut shortened = std::collections::BTreeMap::new();
        for changed in resources {
            let (key, [old, new]) = match (changed.kind, before.topic(&changed.name)) {
                (ConfigKind::Topic, Some(topic)) => {
                    let retention = |image: &Image, shared| {
                        let options = image.configs(changed).map_or(&none, |options| &**options);
                        Retention::of(&TopicConfig::effective(options, shared), Some(options), now)
                    };
                    (key(topic.id), [retention(before, &shared[0]), retention(&after, &shared[1])])
                }
                (ConfigKind::Broker, _) => {
                    let broker = changed.name.parse().ok().map(crate::types::BrokerId);
                    let defaults = |image: &Image| TopicConfig::effective(&none, &image.broker_levels(file, broker).effective());
                    (DEFAULTS.to_owned(), [before, &after].map(|image| Retention::of(&defaults(image), None, now)))
                }
                _ => continue,
            };
            if old.or(new) != new {
                let longest = shortened.get(&key).copied().or_else(|| before.former_retention(&key, now)).map_or(old, |it| old.or(it));
                shortened.insert(key, longest);
            }
        }
        let set = |name: String, value| Record::Config { resource: resource(), name, value };
        let entries = before.configs(&resource()).into_iter().flat_map(|entries| entries.iter());
        let expired = entries.filter(|(_, entry)| parse(entry, now).is_none()).map(|(name, _)| set(name.clone(), None));
        let until = now.plus(period).get();
        expired.chain(shortened.into_iter().map(|(name, it)| set(name, Some(format!("{},{},{until}", it.ms, it.bytes))))).collect()
    }
}

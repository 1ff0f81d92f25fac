//! Finds, reads and appends to the restored topics in which a schema registry or Connect keeps its state.
//!
//! Their names are configurable, so they are recognised by their first record.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use milena_admin::storage::restore::Restored;
use milena_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, Producer, ProducerConfig, ProducerRecord, SeekTo,
    TopicPartition,
};
use milena_os::clock::Clock;
use milena_support::CollectByInsert;
use serde_json::Value;

const POLL: Duration = Duration::from_millis(200);
const STALL_LIMIT: Duration = Duration::from_secs(60);
const DEFAULT_REGISTRY_TOPIC: &str = "_schemas";
const CONFIG_KEYS: [&str; 6] = ["connector-", "task-", "commit-", "target-state-", "output-version-", "session-key"];
const CONFIG_FIELDS: [&str; 5] = ["properties", "tasks", "state", "version", "algorithm"];

/// What a topic stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Schemas,
    ConnectorConfigs,
    ConnectorStatuses,
    ConnectorOffsets,
}

/// See the module documentation.
pub(super) struct StateTopics {
    client: ClientConfig,
    /// The end of each partition of the compacted topics.
    ends: BTreeMap<TopicPartition, i64>,
    purposes: BTreeMap<String, Purpose>,
    producer: Option<Producer>,
}

pub(super) fn json(bytes: Option<&[u8]>) -> Value {
    bytes.and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default()
}

fn purpose_of(key: &[u8], value: Option<&[u8]>) -> Option<Purpose> {
    let (text, key, fields) = (String::from_utf8_lossy(key), json(Some(key)), json(value));
    let has_any = |names: &[&str]| value.is_none() || names.iter().any(|name| fields.get(name).is_some());
    if key.get("keytype").is_some_and(Value::is_string) {
        Some(Purpose::Schemas)
    } else if key.as_array().is_some_and(|parts| parts.len() == 2 && parts[0].is_string()) {
        Some(Purpose::ConnectorOffsets)
    } else if text.starts_with("status-") && has_any(&["worker_id", "topic"]) {
        Some(Purpose::ConnectorStatuses)
    } else {
        (CONFIG_KEYS.iter().any(|prefix| text.starts_with(prefix)) && has_any(&CONFIG_FIELDS)).then_some(Purpose::ConnectorConfigs)
    }
}

impl StateTopics {
    pub(super) async fn find(client: ClientConfig, restored: &Restored) -> anyhow::Result<Self> {
        let compacted = restored.partitions.values().filter(|it| it.is_backed_up && !it.is_restoring);
        let ends = compacted.map(|it| (TopicPartition::new(it.topic.as_str(), it.partition), it.log_end)).collect_by_insert();
        let mut topics = Self { client: client.connection_only(), ends, purposes: BTreeMap::new(), producer: None };
        let filled = topics
            .ends
            .iter()
            .filter(|(it, end)| **end > 0 && !it.topic().starts_with("__"))
            .map(|(partition, _)| (partition.topic(), partition.clone()));
        let samples: BTreeMap<&str, TopicPartition> = filled.collect_by_insert();
        let mut purposes = BTreeMap::new();
        let classify = |record: ConsumerRecord| {
            purposes
                .extend(purpose_of(record.key().unwrap_or_default(), record.value()).map(|purpose| (record.topic().to_owned(), purpose)));
            false
        };
        topics.read(samples.into_values().collect(), classify).await?;
        // Its first schemas may be what was lost.
        if topics.ends.get(&TopicPartition::new(DEFAULT_REGISTRY_TOPIC, 0)) == Some(&0) {
            purposes.insert(DEFAULT_REGISTRY_TOPIC.to_owned(), Purpose::Schemas);
        }
        topics.purposes = purposes;
        Ok(topics)
    }

    pub(super) fn has_registry(&self) -> bool {
        !self.named(Purpose::Schemas).is_empty()
    }

    pub(super) fn named(&self, purpose: Purpose) -> Vec<String> {
        self.purposes.iter().filter(|(_, it)| **it == purpose).map(|(name, _)| name.clone()).collect()
    }

    /// Passes each committed record of `topic` to `take`, in the order of its partition.
    pub(super) async fn read_all(&self, topic: &str, take: impl FnMut(ConsumerRecord)) -> anyhow::Result<()> {
        self.read_partitions(self.ends.keys().filter(|partition| partition.topic() == topic).cloned().collect(), take).await
    }

    /// As [`StateTopics::read_all`], for some partitions.
    pub(super) async fn read_partitions(
        &self,
        partitions: Vec<TopicPartition>,
        mut take: impl FnMut(ConsumerRecord),
    ) -> anyhow::Result<()> {
        let take_all = |record| {
            take(record);
            true
        };
        self.read(partitions, take_all).await
    }

    /// Reads each partition to its restored end, or until `take` returns `false` for it.
    async fn read(&self, mut open: Vec<TopicPartition>, mut take: impl FnMut(ConsumerRecord) -> bool) -> anyhow::Result<()> {
        open.retain(|partition| self.ends.get(partition).is_some_and(|end| *end > 0));
        if open.is_empty() {
            return Ok(());
        }
        let config = ConsumerConfig::from(self.client.clone()).isolation_level(IsolationLevel::ReadCommitted).auto_commit(false);
        let mut consumer = Consumer::new(config.set("allow.auto.create.topics", "false")?)?;
        consumer.assign(open.iter().cloned())?;
        open.iter().try_for_each(|partition| consumer.seek(partition, SeekTo::Beginning))?;
        let mut advanced_at = Clock::Real.monotonic();
        while let Some(first) = open.first() {
            ensure!(
                Clock::Real.monotonic() < advanced_at + STALL_LIMIT,
                "no record of {first} has arrived for {} s",
                STALL_LIMIT.as_secs()
            );
            for record in consumer.poll(POLL).await? {
                let partition = record.topic_partition().clone();
                advanced_at = Clock::Real.monotonic();
                if open.contains(&partition) && !take(record) {
                    consumer.pause(std::slice::from_ref(&partition))?;
                    open.retain(|other| *other != partition);
                }
            }
            let positions = consumer.positions();
            open.retain(|partition| positions.get(partition).is_none_or(|position| position.offset < self.ends[partition]));
        }
        Ok(consumer.close().await?)
    }

    /// Returns when `record` is acknowledged.
    pub(super) async fn append(&mut self, record: ProducerRecord<'_>) -> anyhow::Result<()> {
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => Producer::new(ProducerConfig::from(self.client.clone()))?,
        };
        self.producer.insert(producer).send(record).await?.await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_recognised_by_its_key_and_value() {
        let cases = [
            (r#"{"keytype":"NOOP","magic":0}"#, None, Some(Purpose::Schemas)),
            (r#"["in",{"filename":"a"}]"#, Some(r#"{"position":3}"#), Some(Purpose::ConnectorOffsets)),
            ("status-task-in-0", Some(r#"{"state":"RUNNING","worker_id":"a"}"#), Some(Purpose::ConnectorStatuses)),
            ("connector-in", Some(r#"{"properties":{}}"#), Some(Purpose::ConnectorConfigs)),
            ("task-17", Some("buy milk"), None),
            ("status-17", Some(r#"{"open":true}"#), None),
            ("[1,2]", Some("{}"), None),
        ];
        for (key, value, expected) in cases {
            assert_eq!(purpose_of(key.as_bytes(), value.map(str::as_bytes)), expected, "{key}");
        }
    }
}

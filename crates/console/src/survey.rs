//! One pass over all partitions, reduced to totals for each topic and broker. Two surveys give the throughput between them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, LogDir, OffsetSpec, PartitionDescription, TopicDescription};
use milena_support::CollectByInsert;
use serde::Serialize;
use serde_json::{Value, json};

use crate::failure::Result;
use crate::health::Sample;
use crate::now_ms;

/// Bounds the size of requests and responses, and so the memory of a survey.
const TOPICS_PER_REQUEST: usize = 500;
const MAX_LISTED_PARTITIONS: usize = 50;

#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) time_ms: i64,
    pub(crate) topics: BTreeMap<String, TopicUsage>,
    /// For each topic, by partition: the bytes of the largest replica that was measured.
    partition_sizes: BTreeMap<String, Vec<Option<i64>>>,
    pub(crate) brokers: BTreeMap<i32, BrokerUsage>,
    pub(crate) partitions: PartitionCounts,
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct TopicUsage {
    pub(crate) internal: bool,
    /// The sum of the high watermarks, if all are known.
    end: Option<i64>,
    /// Of all replicas, in bytes.
    pub(crate) size: Option<i64>,
    /// The replicas that `size` omits.
    pub(crate) unmeasured_replicas: usize,
    /// Records per second since the previous survey.
    pub(crate) rate: Option<f64>,
}

#[derive(Debug, Default, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BrokerUsage {
    leaders: usize,
    replicas: usize,
    out_of_sync: usize,
    /// In bytes; `None` if the broker did not describe its log directories.
    pub(crate) size: Option<i64>,
    offline_dirs: usize,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartitionCounts {
    pub(crate) total: usize,
    /// Those of internal topics.
    internal: usize,
    offline: usize,
    under_replicated: usize,
    /// Led by another replica than the preferred one.
    not_preferred: usize,
    /// Some of the offline and under-replicated partitions, offline ones first.
    unhealthy: Vec<Value>,
}

/// Rates per second. `None` is a gap in the chart.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Throughput {
    time: i64,
    records: Option<f64>,
    bytes: Option<f64>,
}

impl Throughput {
    pub(crate) fn gap(time: i64) -> Self {
        Self { time, records: None, bytes: None }
    }
}

impl Survey {
    pub(crate) async fn take(admin: &Admin, topics: &[String], health: &Sample) -> Result<Self> {
        let mut survey = Self { time_ms: now_ms(), ..Self::default() };
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let mut described: Vec<TopicDescription> = admin.describe_topics(names).await?.into_values().flatten().collect();
            described.iter_mut().for_each(|topic| health.remove_unreachable(topic));
            described.iter_mut().for_each(|topic| health.remove_unfinished(topic));
            let ends = offsets(admin, &described, OffsetSpec::Latest).await?;
            described.into_iter().for_each(|topic| survey.add_topic(topic, &ends));
        }
        let mut brokers = admin.describe_cluster().await?.nodes;
        brokers.retain(|broker| !health.unreachable.contains(&broker.id));
        let requests: Vec<_> = brokers.iter().map(|broker| admin.describe_log_dirs(broker.id)).collect();
        for (broker, directories) in brokers.iter().zip(join_all(requests).await) {
            // Sizes need a cluster permission that the user may lack.
            directories.iter().flatten().for_each(|directory| survey.add_directory(broker.id, directory));
        }
        Ok(survey)
    }

    /// Sets the rate of each topic, and returns the total. Topics that shrank or were not fully measured twice do not count.
    pub(crate) fn compare(&mut self, earlier: &Self) -> Throughput {
        let seconds = (self.time_ms - earlier.time_ms) as f64 / 1000.0;
        if seconds <= 0.0 {
            return Throughput::gap(self.time_ms);
        }
        let rate = |now: Option<i64>, before: Option<i64>| Some((now? - before?).max(0) as f64 / seconds);
        let measured = self.measured_brokers();
        let has_sizes = !measured.is_empty() && measured == earlier.measured_brokers();
        let (mut records, mut bytes) = (0.0, 0.0);
        for (name, topic) in &mut self.topics {
            let before = earlier.topics.get(name).copied().unwrap_or_default();
            topic.rate = rate(topic.end, before.end);
            if !topic.internal {
                records += topic.rate.unwrap_or(0.0);
                bytes += rate(topic.size, before.size).unwrap_or(0.0);
            }
        }
        Throughput { time: self.time_ms, records: Some(records), bytes: has_sizes.then_some(bytes) }
    }

    pub(crate) fn partition_size(&self, topic: &str, index: i32) -> Option<i64> {
        *self.partition_sizes.get(topic)?.get(usize::try_from(index).ok()?)?
    }

    fn measured_brokers(&self) -> Vec<i32> {
        self.brokers.iter().filter(|(_, usage)| usage.size.is_some()).map(|(id, _)| *id).collect()
    }

    fn add_topic(&mut self, topic: TopicDescription, ends: &BTreeMap<TopicPartition, i64>) {
        let internal = is_internal(&topic.name, topic.internal);
        for partition in &topic.partitions {
            self.partitions.add(&topic.name, partition);
            self.partitions.internal += usize::from(internal);
            for replica in &partition.replicas {
                let broker = self.brokers.entry(*replica).or_default();
                broker.replicas += 1;
                broker.leaders += usize::from(partition.leader == Some(*replica));
                broker.out_of_sync += usize::from(!partition.isr.contains(replica));
            }
        }
        let unmeasured_replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).sum();
        let usage = TopicUsage { internal, end: sum(&topic, ends), size: None, unmeasured_replicas, rate: None };
        self.partition_sizes.insert(topic.name.clone(), vec![None; topic.partitions.len()]);
        self.topics.insert(topic.name, usage);
    }

    fn add_directory(&mut self, broker: i32, directory: &LogDir) {
        let broker = self.brokers.entry(broker).or_default();
        broker.offline_dirs += usize::from(directory.error.is_some());
        *broker.size.get_or_insert(0) += directory.replicas.iter().map(|replica| replica.size).sum::<i64>();
        for replica in &directory.replicas {
            if let Some(topic) = self.topics.get_mut(replica.partition.topic()) {
                *topic.size.get_or_insert(0) += replica.size;
                topic.unmeasured_replicas = topic.unmeasured_replicas.saturating_sub(1);
            }
            let sizes = self.partition_sizes.get_mut(replica.partition.topic());
            if let Some(size) = sizes.and_then(|sizes| sizes.get_mut(usize::try_from(replica.partition.partition()).ok()?)) {
                *size = (*size).max(Some(replica.size));
            }
        }
    }
}

impl PartitionCounts {
    fn add(&mut self, topic: &str, partition: &PartitionDescription) {
        self.total += 1;
        if partition.leader.is_none() {
            self.offline += 1;
            self.unhealthy.insert(0, partition_json(topic, partition));
        } else if partition.isr.len() < partition.replicas.len() {
            self.under_replicated += 1;
            self.unhealthy.push(partition_json(topic, partition));
        }
        self.unhealthy.truncate(MAX_LISTED_PARTITIONS);
        self.not_preferred += usize::from(partition.leader.is_some_and(|leader| partition.replicas.first() != Some(&leader)));
    }
}

/// The brokers do not mark the registry's topic, because it is a client's.
pub(crate) fn is_internal(topic: &str, is_marked: bool) -> bool {
    is_marked || topic == milena_admin::health::SCHEMAS_TOPIC
}

pub(crate) fn partition_json(topic: &str, partition: &PartitionDescription) -> Value {
    json!({ "topic": topic, "partition": partition.index, "leader": partition.leader, "replicas": partition.replicas, "isr": partition.isr })
}

/// The partitions that have a leader. A request about any other would be retried until its timeout.
pub(crate) fn online(topic: &TopicDescription) -> Vec<TopicPartition> {
    let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
    led.map(|partition| TopicPartition::new(&topic.name, partition.index)).collect()
}

/// The offsets of the partitions of `topics` that have one.
pub(crate) async fn offsets(admin: &Admin, topics: &[TopicDescription], spec: OffsetSpec) -> Result<BTreeMap<TopicPartition, i64>> {
    let partitions: Vec<TopicPartition> = topics.iter().flat_map(online).collect();
    let listed = admin.list_offsets(&partitions, spec).await?;
    Ok(listed.into_iter().filter_map(|(partition, listed)| Some((partition, listed.ok()??.offset))).collect_by_insert())
}

/// `None` unless every partition of `topic` has an offset.
pub(crate) fn sum(topic: &TopicDescription, offsets: &BTreeMap<TopicPartition, i64>) -> Option<i64> {
    topic.partitions.iter().map(|partition| offsets.get(&TopicPartition::new(&topic.name, partition.index)).copied()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(time_ms: i64, brokers: i32, ends: &[(&str, Option<i64>)]) -> Survey {
        let usage = |end: Option<i64>| TopicUsage { end, size: end.map(|end| end * 10), ..TopicUsage::default() };
        Survey {
            time_ms,
            topics: ends.iter().map(|(name, end)| ((*name).to_owned(), usage(*end))).collect(),
            brokers: (0..brokers).map(|id| (id, BrokerUsage { size: Some(0), ..BrokerUsage::default() })).collect(),
            ..Survey::default()
        }
    }

    #[test]
    fn topics_that_appear_recover_or_are_recreated_cause_no_spike() {
        let before = survey(0, 3, &[("steady", Some(100)), ("recovers", None), ("recreated", Some(900))]);
        let mut after = survey(2000, 3, &[("steady", Some(120)), ("recovers", Some(500)), ("recreated", Some(1)), ("new", Some(700))]);
        assert_eq!(after.compare(&before), Throughput { time: 2000, records: Some(10.0), bytes: Some(100.0) });
    }

    #[test]
    fn a_returning_broker_or_a_clock_step_leaves_a_gap() {
        let before = survey(5000, 2, &[("t", Some(0))]);
        assert_eq!(survey(6000, 3, &[("t", Some(5))]).compare(&before), Throughput { time: 6000, records: Some(5.0), bytes: None });
        assert_eq!(survey(5000, 2, &[("t", Some(5))]).compare(&before).records, None);
    }
}

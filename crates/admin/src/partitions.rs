//! Looks up the partitions of a topic and their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::admin::{Admin, OffsetSpec, TopicDescription};
use milena_client::{Result, TopicPartition};
use milena_support::ByInsert;

pub type Offsets = BTreeMap<TopicPartition, i64>;

/// A partition counts as offline only if it is still without a leader after this time, which an election does not take.
const ELECTION_TIME: Duration = Duration::from_secs(1);

/// Fails if the topic does not exist.
pub async fn all_partitions(admin: &Admin, topic: &str) -> Result<Vec<TopicPartition>> {
    Ok(describe(admin, topic).await?.partitions.iter().map(|partition| TopicPartition::new(topic, partition.index)).collect())
}

/// All partitions of the topics of `partitions`. A topic that cannot be described keeps only the given ones.
pub async fn whole_topics(admin: &Admin, partitions: &[TopicPartition]) -> Result<Vec<TopicPartition>> {
    let mut all = BTreeSet::by_insert(partitions.iter().cloned());
    let names = BTreeSet::by_insert(partitions.iter().map(|partition| partition.topic().to_owned()));
    for topic in admin.describe_topics(&Vec::from_iter(names)).await?.into_values().flatten() {
        all.extend(topic.partitions.iter().map(|partition| TopicPartition::new(topic.name.as_str(), partition.index)));
    }
    Ok(Vec::from_iter(all))
}

/// Those of `partitions` that have no leader. The clients retry requests for them until their timeout, without a word.
///
/// It leaves any other problem, such as a topic that cannot be described, to the caller's own requests.
pub async fn offline(admin: &Admin, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
    let suspects = leaderless(admin, partitions).await;
    if suspects.is_empty() {
        return suspects;
    }
    tokio::time::sleep(ELECTION_TIME).await;
    leaderless(admin, &suspects).await
}

/// Resolves once some of `partitions` are [`offline`]. It sends no request in its first second.
pub async fn until_offline(admin: &Admin, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
    loop {
        tokio::time::sleep(ELECTION_TIME).await;
        let found = offline(admin, partitions).await;
        if !found.is_empty() {
            return found;
        }
    }
}

async fn leaderless(admin: &Admin, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
    let names = BTreeSet::by_insert(partitions.iter().map(|partition| partition.topic().to_owned()));
    let mut found = Vec::new();
    for topic in admin.describe_topics(&Vec::from_iter(names)).await.unwrap_or_default().into_values().flatten() {
        let without_leader = topic.partitions.iter().filter(|partition| partition.leader.is_none());
        found.extend(without_leader.map(|partition| TopicPartition::new(topic.name.as_str(), partition.index)));
    }
    found.retain(|partition| partitions.contains(partition));
    found
}

/// Fails if any partition does, and omits those in which no record matches `spec`.
pub async fn look_up(admin: &Admin, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<Offsets> {
    let mut offsets = Offsets::new();
    for (partition, listed) in admin.list_offsets(partitions, spec).await? {
        offsets.extend(listed?.map(|listed| (partition, listed.offset)));
    }
    Ok(offsets)
}

pub(crate) async fn describe(admin: &Admin, topic: &str) -> Result<TopicDescription> {
    admin.describe_topics(&[topic.to_owned()]).await?.remove(topic).expect("every requested topic has a result")
}

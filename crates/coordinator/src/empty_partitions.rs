//! Gives a group that has committed the start of each subscribed partition that is still empty.
//!
//! librdkafka commits nothing in a partition that has had no record. After a restart, it would follow `auto.offset.reset` there, and skip
//! what has arrived meanwhile. In an empty partition, every policy leads to the same offset, so storing that offset overrides no choice.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use milena_engine::group::{CommitOffsets, CommitPartition, GroupId, Request};
use milena_engine::metadata::Image;
use milena_engine::types::{BrokerId, LeaderEpoch, Monotonic, Offset};
use milena_storage::replica::Replicas;

use super::Shard;
use super::leaders::{Leader, PartitionKey, local_log};

/// How long a request waits for the leaders. The group's next fetch of offsets asks again.
const TIME_LIMIT: Duration = Duration::from_secs(1);
const OFFSETS_PER_BATCH: usize = 500;

impl Shard {
    /// Whether a commit would be the group's first, which [`Shard::store_empty_starts`] must follow.
    pub fn awaits_first_commit(&self, group: &GroupId) -> bool {
        self.with_machine(|machine| !machine.has_offsets(group)).unwrap_or(false)
    }

    /// Stores the start of the empty partitions without an offset, among those that `is_wanted`.
    pub async fn store_empty_starts(&self, replicas: &Replicas, group: &GroupId, is_wanted: impl Fn(&str, i32) -> bool) {
        let (node, image) = (&replicas.node, replicas.node.image());
        let mut by_leader: BTreeMap<BrokerId, Vec<PartitionKey>> = BTreeMap::new();
        for (name, index) in self.with_machine(|machine| machine.uncommitted(group)).unwrap_or_default() {
            // A link copies the offsets of its topics from the source.
            let topic = image.topic(name.as_str()).filter(|topic| is_wanted(&topic.name, index.get()));
            let Some(topic) = topic.filter(|topic| image.unfinished_link_of(&topic.name).is_none()) else { continue };
            if let Some(leader) = topic.partitions.get(&index).and_then(|partition| partition.leader) {
                by_leader.entry(leader).or_default().push((topic.id, index));
            }
        }
        let deadline = node.monotonic() + TIME_LIMIT;
        let found = join_all(by_leader.iter().map(|(leader, keys)| starts_of_empty(replicas, &image, *leader, keys, deadline))).await;
        let commit = |((topic_id, partition), offset): (PartitionKey, Offset)| {
            let topic = (&*image.topic_by_id(topic_id)?.name).into();
            Some(CommitPartition { topic, topic_id, partition, offset, leader_epoch: LeaderEpoch::NONE, metadata: None })
        };
        let commits: Vec<CommitPartition> = found.into_iter().flatten().filter_map(commit).collect();
        for batch in commits.chunks(OFFSETS_PER_BATCH) {
            let import = |waiter| {
                let (group, partitions) = (group.clone(), batch.to_vec());
                let ask = CommitOffsets {
                    waiter,
                    group,
                    generation: -1,
                    knows_epochs: true,
                    member: None,
                    instance: None,
                    retention: None,
                    partitions,
                };
                Request::ImportOffsets(ask, vec![None; batch.len()])
            };
            // A coordinator that cannot append has logged that, and its successor tries again.
            if self.ask(replicas, import).await.is_err() {
                return;
            }
        }
    }
}

async fn starts_of_empty(
    replicas: &Replicas,
    image: &Image,
    leader: BrokerId,
    keys: &[PartitionKey],
    deadline: Monotonic,
) -> Vec<(PartitionKey, Offset)> {
    let logs: Vec<_> = if leader == replicas.node.id() {
        let hosted = replicas.partitions.hosted();
        keys.iter().filter_map(|key| Some((*key, local_log(hosted.by_id(key.0)?.led(key.1).ok()?)?))).collect()
    } else if let Some(leader) = Leader::new(&replicas.node, image, leader, deadline) {
        leader.logs(keys).await.into_iter().collect()
    } else {
        Vec::new()
    };
    logs.into_iter().filter(|(_, log)| log.is_empty()).map(|(key, log)| (key, Offset(log.start))).collect()
}

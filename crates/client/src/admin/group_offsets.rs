//! Reading, setting and deleting the committed offsets of a group.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;

use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_delete_request::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use milena_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use milena_support::CollectByInsert;

use super::changes::ItemResults;
use super::routing::{AtMost, by_topic, check, indexes_by_topic, routed};
use super::{Admin, Each};
use crate::cluster::Target;
use crate::{CommittedOffset, Result, TopicPartition};

/// The last version of OffsetCommit and OffsetFetch that identifies topics by name, as these calls do.
pub(super) const BY_NAME: i16 = 9;
/// The last version of OffsetCommit in which the client chooses the retention.
const WITH_RETENTION: i16 = 4;
/// A century.
const LASTING_RETENTION_MS: i64 = 100 * 365 * 86_400_000;

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOffset {
    pub offset: i64,
    pub leader_epoch: Option<i32>,
    pub metadata: String,
}

impl Admin {
    /// All committed offsets of a group; none if the group does not exist.
    pub async fn list_group_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, GroupOffset>> {
        let build = |version| {
            let group_id = group.to_owned();
            Ok(AtMost::<_, BY_NAME>(if version >= 8 {
                let groups = vec![OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() }];
                OffsetFetchRequest { groups, ..Default::default() }
            } else {
                OffsetFetchRequest { group_id, topics: None, ..Default::default() }
            }))
        };
        self.cluster.call(&Target::Group(group.to_owned()), self.cluster.deadline(), build, fetched_offsets).await
    }

    /// Commits offsets for a group that has no members. A group with members rejects them with `UNKNOWN_MEMBER_ID`.
    pub async fn try_alter_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<ItemResults<TopicPartition, ()>> {
        let offsets = offsets.iter().map(|(partition, offset)| (partition.clone(), CommittedOffset::new(*offset)));
        self.commit_offsets::<BY_NAME>(group, &offsets.collect_by_insert(), -1).await.map(ItemResults)
    }

    /// As [`try_alter_group_offsets`](Self::try_alter_group_offsets), with the metadata and the leader epoch of each offset.
    pub async fn try_commit_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<ItemResults<TopicPartition, ()>> {
        self.commit_offsets::<BY_NAME>(group, offsets, -1).await.map(ItemResults)
    }

    /// As [`try_commit_group_offsets`](Self::try_commit_group_offsets), for offsets that stay until their topic or group is deleted. They
    /// have no leader epoch. For Milena's replays of dead letters; not a stable interface.
    #[doc(hidden)]
    pub async fn commit_lasting_offsets(&self, group: &str, offsets: &BTreeMap<TopicPartition, CommittedOffset>) -> Result<()> {
        self.commit_offsets::<WITH_RETENTION>(group, offsets, LASTING_RETENTION_MS).await?.into_values().collect()
    }

    /// A `retention_time_ms` of -1 stands for the broker's `offsets.retention.minutes`.
    async fn commit_offsets<const VERSION: i16>(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
        retention_time_ms: i64,
    ) -> Result<Each<TopicPartition, ()>> {
        let partitions = offsets.iter().map(|(partition, offset)| {
            let committed = OffsetCommitRequestPartition {
                partition_index: partition.partition(),
                committed_offset: offset.offset,
                committed_leader_epoch: offset.leader_epoch.unwrap_or(-1),
                committed_metadata: Some(offset.metadata.clone()),
                ..Default::default()
            };
            (partition, committed)
        });
        let topics = by_topic(partitions).map(|(name, partitions)| OffsetCommitRequestTopic { name, partitions, ..Default::default() });
        let request = OffsetCommitRequest { group_id: group.to_owned(), retention_time_ms, topics: topics.collect(), ..Default::default() };
        self.call(&Target::Group(group.to_owned()), AtMost::<_, VERSION>(request), |response| {
            let mut results = Each::new();
            for topic in response.topics {
                let partition = |index| TopicPartition::new(topic.name.as_str(), index);
                results.extend(topic.partitions.iter().map(|it| (partition(it.partition_index), check(it.error_code, None))));
            }
            routed(results)
        })
        .await
    }

    /// Deletes offsets of topics that the group does not subscribe to.
    pub async fn try_delete_group_offsets(&self, group: &str, partitions: &[TopicPartition]) -> Result<ItemResults<TopicPartition, ()>> {
        let topics = indexes_by_topic(partitions).map(|(name, indexes)| OffsetDeleteRequestTopic {
            name,
            partitions: indexes.into_iter().map(|partition_index| OffsetDeleteRequestPartition { partition_index }).collect(),
        });
        let request = OffsetDeleteRequest { group_id: group.to_owned(), topics: topics.collect() };
        self.call(&Target::Group(group.to_owned()), request, |response| {
            check(response.error_code, None)?;
            let mut results = Each::new();
            for topic in response.topics {
                let partition = |index| TopicPartition::new(topic.name.as_str(), index);
                results.extend(topic.partitions.iter().map(|it| (partition(it.partition_index), check(it.error_code, None))));
            }
            Ok(results)
        })
        .await
        .map(ItemResults)
    }
}

pub(super) fn fetched_offsets(response: OffsetFetchResponse) -> Result<BTreeMap<TopicPartition, GroupOffset>> {
    let mut offsets = BTreeMap::new();
    let mut add = |topic: &str, index: i32, offset: i64, epoch: i32, metadata: Option<String>| {
        if offset >= 0 {
            let committed = GroupOffset { offset, leader_epoch: (epoch >= 0).then_some(epoch), metadata: metadata.unwrap_or_default() };
            offsets.insert(TopicPartition::new(topic, index), committed);
        }
    };
    check(response.error_code, None)?;
    for topic in response.topics {
        for it in topic.partitions {
            check(it.error_code, None)?;
            add(&topic.name, it.partition_index, it.committed_offset, it.committed_leader_epoch, it.metadata);
        }
    }
    for group in response.groups {
        check(group.error_code, None)?;
        for topic in group.topics {
            for it in topic.partitions {
                check(it.error_code, None)?;
                add(&topic.name, it.partition_index, it.committed_offset, it.committed_leader_epoch, it.metadata);
            }
        }
    }
    Ok(offsets)
}

//! Describing share groups, and reading, setting and deleting their start offsets.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use milena_protocol::messages::delete_share_group_offsets_request::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic};
use milena_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use milena_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use milena_protocol::messages::share_group_describe_response::Member;
use milena_protocol::{RawTaggedField, extensions};
use milena_support::CollectByInsert;

use super::groups::partitions;
use super::routing::{by_topic, check, missing, routed};
use super::{Admin, Each, GroupDescription, GroupMember, ItemResults};
use crate::cluster::Target;
use crate::{Result, TopicPartition};

/// How far a share group has come in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupOffset {
    /// Every record before this offset is finished. `None` until the group first fetches from the partition.
    pub start_offset: Option<i64>,
    pub leader_epoch: Option<i32>,
    /// The number of offsets from the start offset on that are not finished (KIP-1226). `None` if the broker cannot tell.
    pub lag: Option<i64>,
    /// The records that a member would get if it asked. Only [`Admin::measure_share_group`] sets it. `None` if the broker cannot tell.
    pub due: Option<i64>,
    /// How long the oldest of the due records has been due; zero without any. `None` in the same cases as `due`.
    pub due_age: Option<Duration>,
}

impl Admin {
    /// Describes a share group. An unknown group, or one of another type, is the error `GROUP_ID_NOT_FOUND`.
    ///
    /// [`list_groups`](Self::list_groups) and [`delete_group`](Self::delete_group) cover share groups too.
    pub async fn describe_share_group(&self, id: &str) -> Result<GroupDescription> {
        let target = Target::Group(id.to_owned());
        let request = ShareGroupDescribeRequest { group_ids: vec![id.to_owned()], ..Default::default() };
        let described = self.call(&target, request, |response| {
            let group = response.groups.into_iter().next().ok_or_else(|| missing(&id))?;
            check(group.error_code, group.error_message.as_deref()).map(|()| group)
        });
        let mut group = described.await?;
        group.members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
        Ok(GroupDescription {
            id: group.group_id,
            group_type: "Share".to_owned(),
            state: group.group_state,
            assignor: group.assignor_name,
            coordinator: self.cluster.coordinator(&target, self.cluster.deadline()).await?,
            epoch: Some(group.group_epoch),
            target_assignment_epoch: Some(group.assignment_epoch),
            members: group.members.into_iter().map(share_member).collect(),
        })
    }

    /// The start offset and lag of every partition that a share group has state for.
    pub async fn list_share_group_offsets(&self, group: &str) -> Result<Each<TopicPartition, ShareGroupOffset>> {
        self.share_group_offsets(group, Vec::new()).await
    }

    /// As [`list_share_group_offsets`](Self::list_share_group_offsets), with the due records. Only Milena reports those, from 0.10.0 on.
    pub async fn measure_share_group(&self, group: &str) -> Result<Each<TopicPartition, ShareGroupOffset>> {
        self.share_group_offsets(group, vec![extensions::DUE_RECORDS.with(Vec::new())]).await
    }

    async fn share_group_offsets(
        &self,
        group: &str,
        unknown_tagged_fields: Vec<RawTaggedField>,
    ) -> Result<Each<TopicPartition, ShareGroupOffset>> {
        let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.to_owned(), topics: None, unknown_tagged_fields }];
        self.call(&Target::Group(group.to_owned()), DescribeShareGroupOffsetsRequest { groups, ..Default::default() }, |response| {
            let described = response.groups.into_iter().next().ok_or_else(|| missing(&group))?;
            check(described.error_code, described.error_message.as_deref())?;
            let mut offsets = Each::new();
            for topic in described.topics {
                for it in topic.partitions {
                    let field = extensions::DUE_RECORDS.find(&it.unknown_tagged_fields);
                    let numbers = field.map_or(&[][..], |field| field.as_chunks().0);
                    let offset = ShareGroupOffset {
                        due: numbers.first().copied().map(i64::from_be_bytes),
                        due_age: numbers.get(1).and_then(|ms| u64::try_from(i64::from_be_bytes(*ms)).ok()).map(Duration::from_millis),
                        start_offset: (it.start_offset >= 0).then_some(it.start_offset),
                        leader_epoch: (it.leader_epoch >= 0).then_some(it.leader_epoch),
                        lag: (it.lag >= 0).then_some(it.lag),
                    };
                    let result = check(it.error_code, it.error_message.as_deref()).map(|()| offset);
                    offsets.insert(TopicPartition::new(topic.topic_name.as_str(), it.partition_index), result);
                }
            }
            routed(offsets)
        })
        .await
    }

    /// Sets start offsets, and discards the delivery state of those partitions. It creates the group if needed. A group with members
    /// is the error `NON_EMPTY_GROUP`.
    pub async fn try_alter_share_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<ItemResults<TopicPartition, ()>> {
        let entries = offsets.iter().map(|(partition, offset)| {
            let partition_index = partition.partition();
            (partition, AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: *offset, ..Default::default() })
        });
        let topics = by_topic(entries).map(|(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        });
        let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics: topics.collect(), ..Default::default() };
        self.call(&Target::Group(group.to_owned()), request, |response| {
            check(response.error_code, response.error_message.as_deref())?;
            let mut results: Each<_, _> = offsets.keys().map(|partition| (partition.clone(), Err(missing(partition)))).collect_by_insert();
            for topic in response.responses {
                let partition = |index| TopicPartition::new(topic.topic_name.as_str(), index);
                results.extend(
                    topic.partitions.iter().map(|it| (partition(it.partition_index), check(it.error_code, it.error_message.as_deref()))),
                );
            }
            routed(results)
        })
        .await
        .map(ItemResults)
    }

    /// Deletes a share group's state of `topics`. A group with members is the error `NON_EMPTY_GROUP`.
    pub async fn try_delete_share_group_offsets(&self, group: &str, topics: &[String]) -> Result<ItemResults<String, ()>> {
        let listed = topics.iter().map(|topic| DeleteShareGroupOffsetsRequestTopic { topic_name: topic.clone(), ..Default::default() });
        let request = DeleteShareGroupOffsetsRequest { group_id: group.to_owned(), topics: listed.collect(), ..Default::default() };
        self.call(&Target::Group(group.to_owned()), request, |response| {
            check(response.error_code, response.error_message.as_deref())?;
            let mut results: Each<_, _> = topics.iter().map(|topic| (topic.clone(), Err(missing(topic)))).collect_by_insert();
            results.extend(response.responses.into_iter().map(|it| (it.topic_name, check(it.error_code, it.error_message.as_deref()))));
            routed(results)
        })
        .await
        .map(ItemResults)
    }
}

fn share_member(member: Member) -> GroupMember {
    GroupMember {
        id: member.member_id,
        instance_id: None,
        client_id: member.client_id,
        host: member.client_host,
        assignment: partitions(member.assignment.topic_partitions.into_iter().map(|topic| (topic.topic_name, topic.partitions))),
        target_assignment: None,
        epoch: Some(member.member_epoch),
        upgraded: None,
    }
}

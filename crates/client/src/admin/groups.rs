//! Listing, describing and deleting groups.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::cmp::Reverse;

use milena_protocol::extensions::GROUP_LIVENESS;
use milena_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use milena_protocol::messages::consumer_group_describe_response::{self, Assignment, Member};
use milena_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use milena_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use milena_protocol::messages::describe_groups_response::{self, DescribedGroupMember};
use milena_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::list_groups_response::ListedGroup;
use milena_protocol::records::consumer_protocol::consumer_protocol_assignment::ConsumerProtocolAssignment;
use milena_protocol::{Cursor, ErrorCode, RawTaggedField};
use tokio::time::Instant;

use super::Admin;
use super::routing::{check, failure, missing};
use crate::cluster::{Target, Topics};
use crate::{ErrorKind, Node, Result, TopicPartition};

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupListing {
    pub id: String,
    /// `Classic`, `Consumer`, `Share` or `Streams`.
    pub group_type: String,
    /// `consumer` for consumers; empty for a group that only stores offsets.
    pub protocol_type: String,
    /// `Stable`, `Empty` and so on.
    pub state: String,
}

#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GroupDescription {
    pub id: String,
    /// `Classic`, `Consumer` or `Share`.
    pub group_type: String,
    pub state: String,
    /// Empty while a classic group has no members.
    pub assignor: String,
    pub coordinator: Node,
    /// `None` in a classic group.
    pub epoch: Option<i32>,
    pub target_assignment_epoch: Option<i32>,
    /// Ordered by member id.
    pub members: Vec<GroupMember>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub assignment: Vec<TopicPartition>,
    /// `None` in a classic or share group.
    pub target_assignment: Option<Vec<TopicPartition>>,
    pub epoch: Option<i32>,
    /// Whether a member of a KIP-848 group uses that protocol rather than the classic one.
    pub upgraded: Option<bool>,
}

impl Admin {
    /// Lists the groups of all brokers, ordered by id. Fails if one broker does, because the list would be incomplete.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>> {
        let mut groups = self.list_groups_with(Vec::new()).await?;
        groups.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        Ok(groups)
    }

    /// As [`Admin::list_groups`], with the live groups first. Of a broker that does not rank its groups, those with members come first.
    #[doc(hidden)]
    pub async fn list_live_groups_first(&self) -> Result<Vec<GroupListing>> {
        self.list_groups_with(vec![GROUP_LIVENESS.with(Vec::new())]).await
    }

    async fn list_groups_with(&self, fields: Vec<RawTaggedField>) -> Result<Vec<GroupListing>> {
        // Each attempt starts from fresh metadata, so that a dead broker is not waited for once it has been fenced.
        let deadline = self.cluster.deadline();
        self.cluster.retry(deadline, || self.list_groups_once(&fields, deadline)).await
    }

    async fn list_groups_once(&self, fields: &[RawTaggedField], deadline: Instant) -> Result<Vec<GroupListing>> {
        let mut groups = Vec::new();
        for id in self.cluster.metadata(Topics::None, deadline).await?.nodes.keys() {
            let request = |version| {
                let unknown_tagged_fields = if version >= 3 { fields.to_vec() } else { Vec::new() };
                Ok(ListGroupsRequest { unknown_tagged_fields, ..ListGroupsRequest::default() })
            };
            let listed = self.call_once(*id, deadline, request).await?;
            check(listed.error_code, None)?;
            groups.extend(listed.groups);
        }
        groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        // Two brokers may list a group while its coordinator moves.
        groups.dedup_by(|a, b| a.group_id == b.group_id);
        groups.sort_by_key(|group| Reverse(liveness(group)));
        let listing = |group: ListedGroup| GroupListing {
            id: group.group_id,
            group_type: group_type(&group.group_type),
            protocol_type: group.protocol_type,
            state: group.group_state,
        };
        Ok(groups.into_iter().map(listing).collect())
    }

    /// Describes a classic or KIP-848 group. An unknown group is the error `GROUP_ID_NOT_FOUND`.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription> {
        match self.describe_consumer_group(group).await {
            Err(error) if may_be_classic(&error) => self.describe_classic_group(group).await,
            described => described,
        }
    }

    /// Deletes an empty group and its offsets.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let request = DeleteGroupsRequest { groups_names: vec![group.to_owned()], ..Default::default() };
        self.call(&Target::Group(group.to_owned()), request, |response| {
            check(response.results.first().ok_or_else(|| missing(&group))?.error_code, None)
        })
        .await
    }

    /// Removes a static member without waiting for its session to expire.
    pub async fn remove_static_member(&self, group: &str, instance_id: &str) -> Result<()> {
        self.leave_group(group, MemberIdentity { group_instance_id: Some(instance_id.to_owned()), ..Default::default() }).await
    }

    /// Removes a member by its member ID. If it is still running, it joins again.
    pub async fn remove_member(&self, group: &str, member_id: &str) -> Result<()> {
        self.leave_group(group, MemberIdentity { member_id: member_id.to_owned(), ..Default::default() }).await
    }

    async fn leave_group(&self, group: &str, member: MemberIdentity) -> Result<()> {
        let name = member.group_instance_id.clone().unwrap_or_else(|| member.member_id.clone());
        let request = LeaveGroupRequest { group_id: group.to_owned(), members: vec![member], ..Default::default() };
        self.call(&Target::Group(group.to_owned()), request, |response| {
            check(response.error_code, None)?;
            check(response.members.first().ok_or_else(|| missing(&name))?.error_code, None)
        })
        .await
    }

    async fn describe_consumer_group(&self, id: &str) -> Result<GroupDescription> {
        let target = Target::Group(id.to_owned());
        let request = ConsumerGroupDescribeRequest { group_ids: vec![id.to_owned()], ..Default::default() };
        let described = self.call(&target, request, |response| {
            let group = response.groups.into_iter().next().ok_or_else(|| missing(&id))?;
            check(group.error_code, group.error_message.as_deref()).map(|()| group)
        });
        let group = described.await?;
        Ok(consumer_group(group, self.cluster.coordinator(&target, self.cluster.deadline()).await?))
    }

    async fn describe_classic_group(&self, id: &str) -> Result<GroupDescription> {
        let target = Target::Group(id.to_owned());
        let request = DescribeGroupsRequest { groups: vec![id.to_owned()], ..Default::default() };
        let described = self.call(&target, request, |response| {
            let group = response.groups.into_iter().next().ok_or_else(|| missing(&id))?;
            check(group.error_code, group.error_message.as_deref()).map(|()| group)
        });
        let group = described.await?;
        // Before version 6, an unknown group is described as dead.
        if group.group_state == "Dead" {
            return Err(failure(ErrorCode::GroupIdNotFound, format!("group {id} does not exist")));
        }
        Ok(classic_group(group, self.cluster.coordinator(&target, self.cluster.deadline()).await?))
    }
}

/// Whether this answer to ConsumerGroupDescribe leaves open that the group is a classic one.
pub(super) fn may_be_classic(error: &crate::Error) -> bool {
    error.kind() == ErrorKind::UnsupportedVersion
        || matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}

pub(super) fn consumer_group(group: consumer_group_describe_response::DescribedGroup, coordinator: Node) -> GroupDescription {
    GroupDescription {
        id: group.group_id,
        group_type: "Consumer".to_owned(),
        state: group.group_state,
        assignor: group.assignor_name,
        coordinator,
        epoch: Some(group.group_epoch),
        target_assignment_epoch: Some(group.assignment_epoch),
        members: by_id(group.members.into_iter().map(consumer_member).collect()),
    }
}

pub(super) fn classic_group(group: describe_groups_response::DescribedGroup, coordinator: Node) -> GroupDescription {
    let of_consumers = group.protocol_type == "consumer";
    GroupDescription {
        id: group.group_id,
        group_type: "Classic".to_owned(),
        state: group.group_state,
        assignor: group.protocol_data,
        coordinator,
        epoch: None,
        target_assignment_epoch: None,
        members: by_id(group.members.into_iter().map(|member| classic_member(member, of_consumers)).collect()),
    }
}

fn by_id(mut members: Vec<GroupMember>) -> Vec<GroupMember> {
    members.sort_by(|a, b| a.id.cmp(&b.id));
    members
}

/// Brokers send the type in lower case, and none before ListGroups 5.
/// Higher for a group that has members, and then for one that was active more recently.
fn liveness(group: &ListedGroup) -> (bool, Option<u64>) {
    let rank = GROUP_LIVENESS.find(&group.unknown_tagged_fields).and_then(|rank| rank.first_chunk().copied());
    (!matches!(group.group_state.as_str(), "Empty" | "Dead"), rank.map(u64::from_be_bytes))
}

fn group_type(listed: &str) -> String {
    let mut letters = listed.chars();
    letters.next().map_or_else(|| "Classic".to_owned(), |first| first.to_uppercase().chain(letters).collect())
}

fn consumer_member(member: Member) -> GroupMember {
    let assigned = |it: Assignment| partitions(it.topic_partitions.into_iter().map(|topic| (topic.topic_name, topic.partitions)));
    GroupMember {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        assignment: assigned(member.assignment),
        target_assignment: Some(assigned(member.target_assignment)),
        epoch: Some(member.member_epoch),
        upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
    }
}

fn classic_member(member: DescribedGroupMember, is_consumer: bool) -> GroupMember {
    // The coordinator does not validate assignments, and they are empty during a rebalance.
    let mut cursor = Cursor::new(&member.member_assignment);
    let version = cursor.i16().min(ConsumerProtocolAssignment::HIGHEST);
    let assignment = ConsumerProtocolAssignment::decode(&mut cursor, version).ok().filter(|_| is_consumer).unwrap_or_default();
    GroupMember {
        assignment: partitions(assignment.assigned_partitions.into_iter().map(|topic| (topic.topic, topic.partitions))),
        id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        host: member.client_host,
        target_assignment: None,
        epoch: None,
        upgraded: None,
    }
}

pub(super) fn partitions(topics: impl Iterator<Item = (String, Vec<i32>)>) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    for (topic, indexes) in topics {
        all.extend(indexes.into_iter().map(|index| TopicPartition::new(topic.as_str(), index)));
    }
    all.sort();
    all
}

//! Describing streams groups (KIP-1071). The calls for consumer groups list and delete them and manage their offsets.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;

use milena_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use milena_protocol::messages::streams_group_describe_response::{self as wire, Assignment, Member, TaskIds, TopicInfo};
use milena_support::CollectByInsert;

use super::Admin;
use super::routing::{check, missing};
use crate::cluster::Target;
use crate::{Node, Result};

#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StreamsGroupDescription {
    pub id: String,
    /// `Empty`, `NotReady`, `Assigning`, `Reconciling` or `Stable`.
    pub state: String,
    pub coordinator: Node,
    pub epoch: i32,
    pub target_assignment_epoch: i32,
    pub topology_epoch: i32,
    pub subtopologies: Vec<StreamsSubtopology>,
    /// Ordered by member ID.
    pub members: Vec<StreamsGroupMember>,
}

/// The topics of one subtopology.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsSubtopology {
    pub id: String,
    pub source_topics: Vec<String>,
    pub repartition_source_topics: Vec<String>,
    pub repartition_sink_topics: Vec<String>,
    pub changelog_topics: Vec<String>,
}

/// One stream thread.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsGroupMember {
    pub id: String,
    pub epoch: i32,
    pub client_id: String,
    pub host: String,
    /// The application instance that the thread belongs to.
    pub process_id: String,
    pub topology_epoch: i32,
    /// The host and port of its `application.server`.
    pub endpoint: Option<(String, u16)>,
    pub is_classic: bool,
    pub assignment: StreamsTasks,
    pub target_assignment: StreamsTasks,
}

/// Partitions by subtopology ID, for each role.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsTasks {
    pub active: BTreeMap<String, Vec<i32>>,
    pub standby: BTreeMap<String, Vec<i32>>,
    pub warmup: BTreeMap<String, Vec<i32>>,
}

impl StreamsGroupDescription {
    /// The group with the input partitions of each member's active tasks, for the tools that explain a lag.
    #[doc(hidden)]
    pub fn to_consumer_group(&self) -> super::GroupDescription {
        let member = |member: &StreamsGroupMember| super::GroupMember {
            id: member.id.clone(),
            instance_id: None,
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            assignment: self.subtopologies.iter().flat_map(|subtopology| subtopology.inputs(&member.assignment)).collect(),
            target_assignment: None,
            epoch: Some(member.epoch),
            upgraded: None,
        };
        super::GroupDescription {
            id: self.id.clone(),
            group_type: "Streams".to_owned(),
            state: self.state.clone(),
            assignor: String::new(),
            coordinator: self.coordinator.clone(),
            epoch: Some(self.epoch),
            target_assignment_epoch: Some(self.target_assignment_epoch),
            members: self.members.iter().map(member).collect(),
        }
    }
}

impl StreamsSubtopology {
    fn inputs(&self, tasks: &StreamsTasks) -> Vec<crate::TopicPartition> {
        let topics = || self.source_topics.iter().chain(&self.repartition_source_topics);
        let indexes = tasks.active.get(&self.id).into_iter().flatten();
        indexes.flat_map(|index| topics().map(|topic| crate::TopicPartition::new(topic.as_str(), *index))).collect()
    }
}

impl Admin {
    /// Describes the group of an application with `group.protocol=streams`. An unknown group, or one of another type, is the error
    /// `GROUP_ID_NOT_FOUND`.
    pub async fn describe_streams_group(&self, id: &str) -> Result<StreamsGroupDescription> {
        let target = Target::Group(id.to_owned());
        let request = StreamsGroupDescribeRequest { group_ids: vec![id.to_owned()], ..Default::default() };
        let described = self.call(&target, request, |response| {
            let group = response.groups.into_iter().next().ok_or_else(|| missing(&id))?;
            check(group.error_code, group.error_message.as_deref()).map(|()| group)
        });
        let group = described.await?;
        let topology = group.topology.unwrap_or_default();
        let mut members: Vec<_> = group.members.into_iter().map(member).collect();
        members.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(StreamsGroupDescription {
            id: group.group_id,
            state: group.group_state,
            coordinator: self.cluster.coordinator(&target, self.cluster.deadline()).await?,
            epoch: group.group_epoch,
            target_assignment_epoch: group.assignment_epoch,
            topology_epoch: topology.epoch,
            subtopologies: topology.subtopologies.into_iter().flatten().map(subtopology).collect(),
            members,
        })
    }
}

fn subtopology(subtopology: wire::Subtopology) -> StreamsSubtopology {
    let names = |topics: Vec<TopicInfo>| topics.into_iter().map(|topic| topic.name).collect();
    StreamsSubtopology {
        id: subtopology.subtopology_id,
        source_topics: subtopology.source_topics,
        repartition_source_topics: names(subtopology.repartition_source_topics),
        repartition_sink_topics: subtopology.repartition_sink_topics,
        changelog_topics: names(subtopology.state_changelog_topics),
    }
}

fn member(member: Member) -> StreamsGroupMember {
    StreamsGroupMember {
        id: member.member_id,
        epoch: member.member_epoch,
        client_id: member.client_id,
        host: member.client_host,
        process_id: member.process_id,
        topology_epoch: member.topology_epoch,
        endpoint: member.user_endpoint.map(|endpoint| (endpoint.host, endpoint.port)),
        is_classic: member.is_classic,
        assignment: tasks(member.assignment),
        target_assignment: tasks(member.target_assignment),
    }
}

fn tasks(assignment: Assignment) -> StreamsTasks {
    let sorted = |mut tasks: TaskIds| {
        tasks.partitions.sort_unstable();
        (tasks.subtopology_id, tasks.partitions)
    };
    let by_subtopology = |tasks: Vec<TaskIds>| tasks.into_iter().map(sorted).collect_by_insert();
    StreamsTasks {
        active: by_subtopology(assignment.active_tasks),
        standby: by_subtopology(assignment.standby_tasks),
        warmup: by_subtopology(assignment.warmup_tasks),
    }
}

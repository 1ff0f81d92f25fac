//! StreamsGroupDescribe (89): the state, topology, members and tasks of streams groups.
//!
//! Behaviour
//! - GROUP_ID_NOT_FOUND for a group that does not exist or is of another type; the message says which.
//! - A group that is named again is described again, within the limit of `repeats`; beyond it, INVALID_REQUEST.
//! - Needs Describe on the group and on every topic of its topology.
//!
//! Versions
//! - 1: the assignor's name (KIP-1357). No topology description is stored (KIP-1331).
//!
//! Source: KIP-1071.

use std::collections::{BTreeMap, BTreeSet};

use milena_engine::group::streams::{DescribedMember, Description, InternalTopic, Subtopology, TaskId, Tasks, by_subtopology};
use milena_engine::group::{GroupId, TopicName};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use milena_protocol::messages::streams_group_describe_response::{self as response, DescribedGroup, StreamsGroupDescribeResponse};

use super::access::{Operation, Resource};
use super::operations;
use super::repeats::Repeats;
use super::streams_group_heartbeat::{authorize_topics, check_enabled};
use crate::api::context::Context;

/// The status of a topology description on a broker without a plugin that stores them.
const NOT_STORED: i8 = 1;

pub(super) async fn handle(context: &Context<'_>, request: StreamsGroupDescribeRequest) -> StreamsGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    let (mut seen, mut repeats) = (BTreeSet::new(), Repeats::new());
    for group_id in request.group_ids {
        let is_repeat = !seen.insert(group_id.clone());
        let mut described =
            if is_repeat && repeats.is_spent() { Err(Refusal::of(ErrorCode::InvalidRequest)) } else { describe(context, &group_id).await };
        if is_repeat {
            let size = described.as_ref().map_or(0, |group| group.members.len() + group.topology.topics().count());
            described = repeats.take(size.max(1)).and(described);
        }
        let wants_operations = request.include_authorized_operations && described.is_ok();
        let authorized_operations = operations::of_group(context, wants_operations, &group_id);
        let group = match described {
            Ok(description) if request.include_topology_description => {
                DescribedGroup { topology_description_status: NOT_STORED, ..to_wire(description) }
            }
            Ok(description) => to_wire(description),
            Err(refusal) => DescribedGroup { error_code: refusal.error.code(), error_message: refusal.message, ..Default::default() },
        };
        groups.push(DescribedGroup { group_id, authorized_operations, ..group });
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe(context: &Context<'_>, group_id: &str) -> Result<Description, Refusal> {
    check_enabled(context.node)?;
    context.authorize(Operation::Describe, Resource::group(group_id))?;
    let (shard, id) = (context.broker.coordinator.shard(context.node, group_id)?, GroupId::from(group_id));
    let description = shard.read(|machine| machine.describe_streams(&id)).await??;
    authorize_topics(context, &description.topology)?;
    Ok(description)
}

fn to_wire(description: Description) -> DescribedGroup {
    let subtopologies = Some(description.topology.subtopologies.into_iter().map(subtopology).collect());
    DescribedGroup {
        group_state: description.state.name().to_owned(),
        group_epoch: description.epoch,
        assignor_name: Some("sticky".to_owned()),
        assignment_epoch: description.target_epoch,
        topology: Some(response::Topology { epoch: description.topology.epoch, subtopologies, ..Default::default() }),
        members: description.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

fn subtopology(subtopology: Subtopology) -> response::Subtopology {
    let topic = |topic: InternalTopic| response::TopicInfo {
        name: topic.name.to_string(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: pairs(topic.configs),
        ..Default::default()
    };
    response::Subtopology {
        subtopology_id: subtopology.id.to_string(),
        source_topics: subtopology.sources.iter().map(TopicName::to_string).collect(),
        repartition_sink_topics: subtopology.repartition_sinks.iter().map(TopicName::to_string).collect(),
        state_changelog_topics: subtopology.changelogs.into_iter().map(topic).collect(),
        repartition_source_topics: subtopology.repartition_sources.into_iter().map(topic).collect(),
        ..Default::default()
    }
}

fn member(member: DescribedMember) -> response::Member {
    let profile = member.profile;
    response::Member {
        member_id: member.id.to_string(),
        member_epoch: member.epoch,
        rack_id: profile.rack,
        client_id: profile.client_id,
        client_host: profile.client_host,
        topology_epoch: profile.topology_epoch,
        process_id: profile.process,
        user_endpoint: profile.endpoint.map(|endpoint| response::Endpoint {
            host: endpoint.host,
            port: endpoint.port,
            ..Default::default()
        }),
        client_tags: pairs(profile.tags),
        assignment: assignment(&member.assigned),
        target_assignment: assignment(&member.target),
        ..Default::default()
    }
}

fn assignment(tasks: &Tasks) -> response::Assignment {
    let list = |tasks: &BTreeSet<TaskId>| {
        let groups = by_subtopology(tasks).into_iter();
        groups.map(|(subtopology_id, partitions)| response::TaskIds { subtopology_id, partitions, ..Default::default() }).collect()
    };
    response::Assignment { active_tasks: list(&tasks.active), standby_tasks: list(&tasks.standby), ..Default::default() }
}

fn pairs(pairs: BTreeMap<String, String>) -> Vec<response::KeyValue> {
    pairs.into_iter().map(|(key, value)| response::KeyValue { key, value, ..Default::default() }).collect()
}

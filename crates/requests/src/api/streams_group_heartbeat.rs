//! StreamsGroupHeartbeat (88): membership and task assignment in a streams group (KIP-1071).
//!
//! Behaviour
//! - Epoch 0 joins and carries the topology; -1 leaves. A null field is unchanged.
//! - The response has the tasks when the member joins, when they change, or when it reports other ones. It has the endpoint table when
//!   the member's endpoint information epoch is not the group's.
//! - Missing internal topics are created on the client's behalf. A failure is added to the status MISSING_INTERNAL_TOPICS, and the next
//!   heartbeat tries again.
//! - INVALID_REQUEST for a malformed request, a changed topology, static membership, warm-up tasks and source topic
//!   patterns; STREAMS_INVALID_TOPOLOGY; STREAMS_TOPOLOGY_FENCED; GROUP_ID_NOT_FOUND; UNKNOWN_MEMBER_ID;
//!   FENCED_MEMBER_EPOCH; GROUP_MAX_SIZE_REACHED.
//! - Task offsets are accepted and ignored, because the assignor places no warm-up tasks.
//! - UNSUPPORTED_VERSION if `streams.version` is 0, or `group.coordinator.rebalance.protocols` lacks `streams`.
//! - Needs Read on the group, Describe on every topic of the topology, and Create on internal topics that are missing.
//!
//! Source: KIP-1071; semantics rules 113, 145.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_engine::group::streams::{
    CopartitionGroup, Endpoint, EndpointPartitions, Heartbeat, InternalTopic, Response, Status, Subtopology, TaskId, Tasks, Topology,
    by_subtopology,
};
use milena_engine::group::{Reply, Request, TopicName};
use milena_engine::metadata::{ConfigSetting, CreateTopic};
use milena_engine::types::{TopicId, Waiter};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::enums::StreamsStatus;
use milena_protocol::messages::streams_group_heartbeat_request::{self as request, StreamsGroupHeartbeatRequest};
use milena_protocol::messages::streams_group_heartbeat_response::{self as response, StreamsGroupHeartbeatResponse};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::as_java::java_address;
use super::create_topics;
use crate::api::context::Context;

/// The most failed topic creations that a status describes.
const FAILURES_LISTED_MAX: usize = 3;

pub(super) async fn handle(context: &Context<'_>, request: StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse {
    let (member_id, endpoints_epoch) = (request.member_id.clone(), request.endpoint_information_epoch);
    let member_epoch = request.member_epoch;
    match heartbeat(context, request).await.map_err(|refusal| super::link_extension::for_moved_member(context, member_epoch, refusal)) {
        Ok(response) => to_wire(member_id, endpoints_epoch, response),
        Err(refusal) => {
            StreamsGroupHeartbeatResponse { error_code: refusal.error.code(), error_message: refusal.message, ..Default::default() }
        }
    }
}

/// Errors: streams groups are disabled.
pub(super) fn check_enabled(node: &NodeContext) -> Result<(), Refusal> {
    let reason = if !node.config.groups.rebalance_protocols.iter().any(|name| name == "streams") {
        "streams groups are disabled: add `streams` to group.coordinator.rebalance.protocols"
    } else if node.image().feature_level("streams.version") < 1 {
        "streams groups are disabled: upgrade the feature streams.version to 1"
    } else {
        return Ok(());
    };
    Err(Refusal::because(ErrorCode::UnsupportedVersion, &reason))
}

pub(super) fn authorize_topics(context: &Context<'_>, topology: &Topology) -> Result<(), Refusal> {
    topology.topics().try_for_each(|topic| context.authorize(Operation::Describe, Resource::topic(topic.as_str())))
}

async fn heartbeat(context: &Context<'_>, request: StreamsGroupHeartbeatRequest) -> Result<Response, Refusal> {
    let broker = context.broker;
    check_enabled(&broker.node)?;
    context.authorize(Operation::Read, Resource::group(&request.group_id))?;
    check_supported(&request)?;
    super::link_extension::check_not_held(context, &request.group_id)?;
    let heartbeat = from_wire(context, request);
    heartbeat.topology.iter().try_for_each(|topology| authorize_topics(context, topology))?;
    let shard = broker.coordinator.shard(&broker.node, heartbeat.group.as_str())?;
    let mut response = match shard.ask(&broker.replicas, |waiter| Request::StreamsHeartbeat(Heartbeat { waiter, ..heartbeat })).await? {
        Reply::StreamsHeartbeat(result) => result?,
        other => unreachable!("unexpected reply to a heartbeat: {other:?}"),
    };
    if !response.missing_topics.is_empty() {
        // Boxed, so that ordinary heartbeats do not carry this large future.
        Box::pin(create_internal_topics(context, &mut response)).await;
    }
    Ok(response)
}

/// Refuses the parts of the schema that Kafka 4.3 also refuses.
fn check_supported(request: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    let has_pattern = |subtopology: &request::Subtopology| {
        !subtopology.source_topic_regex.is_empty() || subtopology.copartition_groups.iter().any(|it| !it.source_topic_regex.is_empty())
    };
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks].map(Option::is_some);
    let faults = [
        (request.instance_id.is_some(), "streams groups have no static members: remove group.instance.id"),
        (request.warmup_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty()), "warm-up tasks are not supported"),
        (
            request.topology.iter().flat_map(|it| &it.subtopologies).any(has_pattern),
            "source topic patterns are not supported: list the topics",
        ),
        (lists.contains(&true) && lists.contains(&false), "the three lists of tasks must be all null or all present"),
    ];
    match faults.into_iter().find(|(applies, _)| *applies) {
        Some((_, fault)) => Err(Refusal::because(ErrorCode::InvalidRequest, &fault)),
        None => Ok(()),
    }
}

async fn create_internal_topics(context: &Context<'_>, response: &mut Response) {
    let topics = std::mem::take(&mut response.missing_topics).into_iter().map(|topic| CreateTopic {
        name: topic.name.to_string(),
        topic_id: TopicId::NONE,
        num_partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        assignments: Vec::new(),
        configs: topic.configs.into_iter().map(|(name, value)| ConfigSetting { name, value: Some(value) }).collect(),
    });
    let failures = create_topics::create_missing(context, topics.collect()).await;
    if failures.is_empty() {
        response.shorten_interval(Duration::ZERO);
    }
    for status in &mut response.statuses {
        let Status::MissingInternalTopics(detail) = status else { continue };
        for (topic, refusal) in failures.iter().take(FAILURES_LISTED_MAX) {
            let reason = refusal.message.clone().unwrap_or_else(|| format!("{:?}", refusal.error));
            detail.push_str(&match refusal.error {
                ErrorCode::TopicAuthorizationFailed => format!("; Unauthorized to CREATE on topics {topic}."),
                _ => format!("; cannot create {topic}: {reason:.500}"),
            });
        }
    }
}

fn from_wire(context: &Context<'_>, request: StreamsGroupHeartbeatRequest) -> Heartbeat {
    let tasks = |tasks: Vec<request::TaskIds>| {
        tasks.into_iter().flat_map(|it| TaskId::all_of(&it.subtopology_id, it.partitions)).collect_by_insert()
    };
    let topology =
        |it: request::Topology| Topology { epoch: it.epoch, subtopologies: it.subtopologies.into_iter().map(subtopology).collect() };
    Heartbeat {
        waiter: Waiter(0),
        group: request.group_id.into(),
        member: request.member_id.into(),
        epoch: request.member_epoch,
        client_id: context.client_id().into_owned(),
        client_host: java_address(context.facts.peer.ip()),
        shutdown: request.shutdown_application,
        topology: request.topology.map(topology).map(Arc::new),
        rack: request.rack_id,
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        process: request.process_id,
        endpoint: request.user_endpoint.map(|endpoint| Endpoint { host: endpoint.host, port: endpoint.port }),
        tags: request.client_tags.map(pairs),
        owned: request
            .active_tasks
            .zip(request.standby_tasks)
            .map(|(active, standby)| Tasks { active: tasks(active), standby: tasks(standby) }),
    }
}

fn subtopology(subtopology: request::Subtopology) -> Subtopology {
    let topic = |topic: request::TopicInfo| InternalTopic {
        name: topic.name.into(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: pairs(topic.topic_configs),
    };
    let group =
        |it: request::CopartitionGroup| CopartitionGroup { sources: it.source_topics, repartition_sources: it.repartition_source_topics };
    Subtopology {
        id: subtopology.subtopology_id.into(),
        sources: subtopology.source_topics.into_iter().map(TopicName::from).collect(),
        repartition_sources: subtopology.repartition_source_topics.into_iter().map(topic).collect(),
        repartition_sinks: subtopology.repartition_sink_topics.into_iter().map(TopicName::from).collect(),
        changelogs: subtopology.state_changelog_topics.into_iter().map(topic).collect(),
        copartition_groups: subtopology.copartition_groups.into_iter().map(group).collect(),
    }
}

fn pairs(pairs: Vec<request::KeyValue>) -> BTreeMap<String, String> {
    pairs.into_iter().map(|pair| (pair.key, pair.value)).collect_by_insert()
}

fn to_wire(member_id: String, known_endpoints_epoch: i32, response: Response) -> StreamsGroupHeartbeatResponse {
    let tasks = |tasks: &BTreeSet<TaskId>| {
        let groups = by_subtopology(tasks).into_iter();
        groups.map(|(subtopology_id, partitions)| response::TaskIds { subtopology_id, partitions, ..Default::default() }).collect()
    };
    let (assignment, endpoints) = (response.assignment.as_ref(), &response.endpoints);
    let sends_endpoints = response.epoch > 0 && endpoints.epoch != known_endpoints_epoch;
    StreamsGroupHeartbeatResponse {
        member_id,
        member_epoch: response.epoch,
        heartbeat_interval_ms: i32::try_from(response.interval.as_millis()).unwrap_or(i32::MAX),
        // Never null: clients keep the previous statuses until they get a list.
        status: Some(response.statuses.into_iter().map(status).collect()),
        active_tasks: assignment.map(|assignment| tasks(&assignment.active)),
        standby_tasks: assignment.map(|assignment| tasks(&assignment.standby)),
        warmup_tasks: assignment.map(|_| Vec::new()),
        endpoint_information_epoch: endpoints.epoch,
        partitions_by_user_endpoint: sends_endpoints.then(|| endpoints.partitions.iter().map(endpoint).collect()),
        ..Default::default()
    }
}

fn status(status: Status) -> response::Status {
    let (code, status_detail) = match status {
        Status::StaleTopology(detail) => (StreamsStatus::StaleTopology, detail),
        Status::MissingSourceTopics(detail) => (StreamsStatus::MissingSourceTopics, detail),
        Status::IncorrectlyPartitionedTopics(detail) => (StreamsStatus::IncorrectlyPartitionedTopics, detail),
        Status::MissingInternalTopics(detail) => (StreamsStatus::MissingInternalTopics, detail),
        Status::ShutdownApplication(detail) => (StreamsStatus::ShutdownApplication, detail),
        Status::AssignmentDelayed(detail) => (StreamsStatus::AssignmentDelayed, detail),
    };
    response::Status { status_code: code.to_wire(), status_detail, ..Default::default() }
}

fn endpoint((endpoint, served): (&Endpoint, &EndpointPartitions)) -> response::EndpointToPartitions {
    let topic = |(name, partitions): (&TopicName, &BTreeSet<i32>)| response::TopicPartition {
        topic: name.to_string(),
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    };
    response::EndpointToPartitions {
        user_endpoint: response::Endpoint { host: endpoint.host.clone(), port: endpoint.port, ..Default::default() },
        active_partitions: served.active.iter().map(topic).collect(),
        standby_partitions: served.standby.iter().map(topic).collect(),
        ..Default::default()
    }
}

//! CreateTopics (19): makes topics, or only checks whether they could be made. Any broker takes it and hands it to the controller.
//!
//! Behaviour
//! - Each topic succeeds or fails alone; those that succeed are made together. The answer comes when they are committed, and this
//!   broker serves the partitions that it hosts.
//! - A name that comes twice in a request: INVALID_REQUEST, told once. The other refusals: rule 143 and `engine/metadata/topics`.
//! - The settings told back are those in force: the topic's own, else this broker's, else the defaults; in the order of their names.
//! - Not within `timeout_ms`: REQUEST_TIMED_OUT for each topic, which may be made yet.
//! - Needs Create on the cluster or on the topic. Without DescribeConfigs on the topic, its settings are withheld.
//!
//! Versions
//! - 2: throttle time. 4: -1 stands for the default count and factor (taken in all versions here, as in Kafka). 5: flexible encoding;
//!   settings, count and factor are told back (KIP-525). 6: THROTTLING_QUOTA_EXCEEDED (KIP-599). 7: topic ids.
//!
//! Source: KIP-4, KIP-464, KIP-525; semantics rules 42, 143; observed 27, 31.

use std::collections::BTreeMap;

use milena_config::Levels;
use milena_control::controller::ControllerError;
use milena_engine::metadata::{ConfigSetting, CreateTopic, CreateTopicsResult, CreatedTopic, Image, ManualAssignment, is_internal};
use milena_engine::types::{BrokerId, PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::extensions;
use milena_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use milena_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse};
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::forwarding::{self, Route};
use crate::api::context::{Caller, Context, RequestInfo};

/// How long a topic that is created on first use is waited for. The client asks again in any case.
const FIRST_USE_WAIT_MS: i32 = 5000;
/// Shorter in a cluster, where a client that waits for a missing controller would be late to learn of new leaders.
const FIRST_USE_CLUSTER_WAIT_MS: i32 = 1000;

pub(super) async fn handle(context: &Context<'_>, mut request: CreateTopicsRequest) -> CreateTopicsResponse {
    if let Some(body) = extensions::TOPICS.find(&request.unknown_tagged_fields).filter(|_| request.topics.is_empty()) {
        let unknown_tagged_fields = vec![extensions::TOPICS.with(Box::pin(super::topics_extension::handle(context, body)).await)];
        return CreateTopicsResponse { unknown_tagged_fields, ..CreateTopicsResponse::default() };
    }
    let denied = take_refused(&mut request, |topic| context.authorize_topic_creation(&topic.name));
    let mut response = if request.topics.is_empty() { CreateTopicsResponse::default() } else { create(context, request).await };
    response.topics.extend(denied);
    response
}

/// Removes the topics that `check` refuses, and returns one result for each name.
fn take_refused(
    request: &mut CreateTopicsRequest,
    mut check: impl FnMut(&CreatableTopic) -> Result<(), Refusal>,
) -> Vec<CreatableTopicResult> {
    let refusals: BTreeMap<_, _> =
        request.topics.iter().filter_map(|topic| check(topic).err().map(|refusal| (topic.name.clone(), refusal))).collect_by_insert();
    request.topics.retain(|topic| !refusals.contains_key(&topic.name));
    refusals.into_iter().map(|(name, refusal)| refused(name, refusal)).collect()
}

async fn create(context: &Context<'_>, mut request: CreateTopicsRequest) -> CreateTopicsResponse {
    let patience = context.patience(request.timeout_ms);
    let forward = match forwarding::route(context, &request, patience).await {
        Route::Answered(response) => return response,
        Route::Local(forward) => forward,
    };
    let mut quota = context.mutations(6, request.validate_only);
    let throttled = take_refused(&mut request, |topic| quota.admit(new_partitions(context, topic)));
    let asked: Vec<CreateTopic> = request.topics.iter().map(from_wire).collect();
    let made = async { forward?.create_topics(asked, request.validate_only, patience).await }.await;
    let created = match &made {
        Ok(results) => Some(results.iter().filter_map(|result| usize::try_from(result.result.as_ref().ok()?.num_partitions).ok()).sum()),
        Err(error) => (*error != ControllerError::TimedOut).then_some(0),
    };
    let mut topics: Vec<_> = match made {
        Ok(results) => {
            let asked: BTreeMap<&str, &CreatableTopic> =
                request.topics.iter().map(|topic| (topic.name.as_str(), topic)).collect_by_insert();
            let levels = context.node.options.levels();
            results.into_iter().map(|result| told(context, result, &asked, &levels)).collect()
        }
        Err(error) => {
            let refusal = Refusal::from(error);
            request.topics.into_iter().map(|topic| refused(topic.name, refusal.clone())).collect()
        }
    };
    topics.extend(throttled);
    CreateTopicsResponse { topics, throttle_time_ms: quota.settle(created), ..CreateTopicsResponse::default() }
}

fn new_partitions(context: &Context<'_>, topic: &CreatableTopic) -> usize {
    match topic.num_partitions {
        _ if context.node.image().topic(&topic.name).is_some() => 0,
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        -1 => usize::try_from(context.node.config.topics.num_partitions).unwrap_or(0),
        count => usize::try_from(count).unwrap_or(0),
    }
}

/// Creates topics that a client needs and that do not exist yet, on the client's behalf. Returns why each could not be created; one that
/// another request created meanwhile is no failure. Internal topics are created on the broker's own behalf, regardless of ACLs and quotas.
pub(super) async fn on_first_use(context: &Context<'_>, names: &[&str]) -> BTreeMap<String, Refusal> {
    create_missing(context, names.iter().map(|name| context.node.cluster.topic_on_first_use(name)).collect()).await
}

/// As [`on_first_use`], with the given partition counts and settings.
pub(super) async fn create_missing(context: &Context<'_>, topics: Vec<CreateTopic>) -> BTreeMap<String, Refusal> {
    let timeout_ms = if context.node.cluster.is_lone() { FIRST_USE_WAIT_MS } else { FIRST_USE_CLUSTER_WAIT_MS };
    let node = Caller::node();
    let caller = if topics.iter().all(|topic| is_internal(&topic.name)) { &node } else { context.caller };
    let request = CreateTopicsRequest { topics: topics.into_iter().map(to_wire).collect(), timeout_ms, ..CreateTopicsRequest::default() };
    let context = &Context::new(RequestInfo { version: CreateTopicsRequest::HIGHEST, ..context.request }, caller);
    let response = Box::pin(super::audit::around(context, request, |request| handle(context, request))).await;
    let failures = response.topics.into_iter().filter_map(|topic| match ErrorCode::from_i16(topic.error_code) {
        Some(ErrorCode::None) => {
            tracing::info!(topic = topic.name, "topic_created_on_first_use");
            None
        }
        Some(ErrorCode::TopicAlreadyExists) => None,
        code => Some((topic.name, Refusal { message: topic.error_message, ..Refusal::of(code.unwrap_or(ErrorCode::UnknownServerError)) })),
    });
    failures.collect_by_insert()
}

fn to_wire(topic: CreateTopic) -> CreatableTopic {
    let config = |setting: ConfigSetting| CreatableTopicConfig { name: setting.name, value: setting.value, ..Default::default() };
    CreatableTopic {
        name: topic.name,
        num_partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        configs: topic.configs.into_iter().map(config).collect(),
        ..CreatableTopic::default()
    }
}

fn from_wire(topic: &CreatableTopic) -> CreateTopic {
    let assignment = |assignment: &CreatableReplicaAssignment| ManualAssignment {
        index: PartitionIndex(assignment.partition_index),
        brokers: assignment.broker_ids.iter().copied().map(BrokerId).collect(),
    };
    let configs = topic.configs.iter().map(|config| ConfigSetting { name: config.name.clone(), value: config.value.clone() });
    CreateTopic {
        name: topic.name.clone(),
        topic_id: TopicId::NONE,
        num_partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic.assignments.iter().map(assignment).collect(),
        configs: configs.collect(),
    }
}

fn told(
    context: &Context<'_>,
    result: CreateTopicsResult,
    asked: &BTreeMap<&str, &CreatableTopic>,
    broker: &Levels,
) -> CreatableTopicResult {
    match result.result {
        Err(error) => refused(result.name, error.into()),
        Ok(CreatedTopic { topic_id, .. }) if !context.allows_silently(Operation::DescribeConfigs, Resource::topic(&result.name)) => {
            CreatableTopicResult {
                name: result.name,
                topic_id: Uuid(topic_id.0),
                error_message: None,
                topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
                ..CreatableTopicResult::default()
            }
        }
        Ok(CreatedTopic { topic_id, num_partitions, replication_factor }) => {
            let configs = asked.get(result.name.as_str()).map(|topic| effective(&context.node.image(), topic, broker, replication_factor));
            CreatableTopicResult {
                name: result.name,
                topic_id: Uuid(topic_id.0),
                error_code: ErrorCode::None.code(),
                error_message: None,
                num_partitions,
                replication_factor,
                configs,
                ..CreatableTopicResult::default()
            }
        }
    }
}

fn refused(name: String, refusal: Refusal) -> CreatableTopicResult {
    CreatableTopicResult { name, error_code: refusal.error.code(), error_message: refusal.message, ..CreatableTopicResult::default() }
}

fn effective(image: &Image, topic: &CreatableTopic, broker: &Levels, replicas: i16) -> Vec<CreatableTopicConfigs> {
    let overrides: BTreeMap<String, String> =
        topic.configs.iter().filter_map(|config| Some((config.name.clone(), config.value.clone()?))).collect_by_insert();
    let described =
        super::describe_configs::of_topic(image, &overrides, broker, replicas.unsigned_abs().into()).into_iter().map(|option| {
            CreatableTopicConfigs {
                name: option.name,
                value: option.value,
                read_only: option.read_only,
                config_source: option.source as i8,
                is_sensitive: option.sensitive,
                ..CreatableTopicConfigs::default()
            }
        });
    described.collect()
}

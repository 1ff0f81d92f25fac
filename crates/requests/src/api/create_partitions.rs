//! CreatePartitions (37): gives topics more partitions. Any broker takes it and hands it to the controller.
//!
//! Behaviour
//! - `count` is what the topic is to have; as many as it has, or fewer: INVALID_PARTITIONS. Each topic succeeds or fails alone.
//! - Internal topics keep their count: INVALID_PARTITIONS. Kafka lets them grow, and finds most groups no more after its next start.
//! - So many that a folder's name would be too long for a file system: INVALID_PARTITIONS.
//! - With assignments there is one for each new partition, as wide as the first partition of the topic: INVALID_REPLICA_ASSIGNMENT.
//! - A topic named twice: INVALID_REQUEST, told once. `validate_only` checks and makes nothing.
//! - The answer comes when the partitions are committed, and this broker serves those that it hosts. Group members find out by their
//!   own metadata, and join anew.
//!
//! Versions
//! - 0: KIP-195. 1: throttled clients (KIP-219). 2: flexible encoding. 3: THROTTLING_QUOTA_EXCEEDED (KIP-599).
//!
//! Source: KIP-195; semantics rule 43.

use std::collections::BTreeMap;

use milena_control::controller::ControllerError;
use milena_engine::metadata::GrowTopic;
use milena_engine::types::BrokerId;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use milena_protocol::messages::create_partitions_response::{CreatePartitionsResponse, CreatePartitionsTopicResult};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::forwarding::{self, Route};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, mut request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let denied = take_refused(&mut request, |topic| context.authorize(Operation::Alter, Resource::topic(&topic.name)));
    let mut response = if request.topics.is_empty() { CreatePartitionsResponse::default() } else { grow(context, request).await };
    response.results.extend(denied);
    response
}

/// Removes the topics that `check` refuses, and returns one result for each name.
fn take_refused(
    request: &mut CreatePartitionsRequest,
    mut check: impl FnMut(&CreatePartitionsTopic) -> Result<(), Refusal>,
) -> Vec<CreatePartitionsTopicResult> {
    let refusals: BTreeMap<_, _> =
        request.topics.iter().filter_map(|topic| check(topic).err().map(|refusal| (topic.name.clone(), refusal))).collect_by_insert();
    request.topics.retain(|topic| !refusals.contains_key(&topic.name));
    refusals.into_iter().map(|(name, refusal)| to_wire((name, Err(refusal)))).collect()
}

async fn grow(context: &Context<'_>, mut request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let patience = context.patience(request.timeout_ms);
    let forward = match forwarding::route(context, &request, patience).await {
        Route::Answered(response) => return response,
        Route::Local(forward) => forward,
    };
    let (before, mut quota) = (context.node.image(), context.mutations(3, request.validate_only));
    let added = |topic: &CreatePartitionsTopic| {
        let known = before.topic(&topic.name);
        known.map_or(0, |known| usize::try_from(topic.count).unwrap_or(0).saturating_sub(known.partitions.size()))
    };
    let throttled = take_refused(&mut request, |topic| quota.admit(added(topic)));
    let costs: BTreeMap<String, usize> = request.topics.iter().map(|topic| (topic.name.clone(), added(topic))).collect_by_insert();
    let names: Vec<String> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let asked = request.topics.into_iter().map(from_wire).collect();
    let grown = async { forward?.create_partitions(asked, request.validate_only, patience).await }.await;
    let has_timed_out = matches!(grown, Err(ControllerError::TimedOut));
    let results: Vec<(String, Result<(), Refusal>)> = match grown {
        Ok(told) => told.into_iter().map(|told| (told.name, told.result.map_err(Refusal::from))).collect(),
        Err(error) => {
            let refusal = Refusal::from(error);
            names.into_iter().map(|name| (name, Err(refusal.clone()))).collect()
        }
    };
    let changed = results.iter().filter(|(_, result)| result.is_ok()).filter_map(|(name, _)| costs.get(name)).sum::<usize>();
    let throttle_time_ms = quota.settle((!has_timed_out).then_some(changed));
    let results = results.into_iter().map(to_wire).chain(throttled).collect();
    CreatePartitionsResponse { results, throttle_time_ms, ..CreatePartitionsResponse::default() }
}

fn to_wire((name, result): (String, Result<(), Refusal>)) -> CreatePartitionsTopicResult {
    let (error_code, error_message) = result.err().map_or((0, None), |refusal| (refusal.error.code(), refusal.message));
    CreatePartitionsTopicResult { name, error_code, error_message, ..CreatePartitionsTopicResult::default() }
}

fn from_wire(topic: CreatePartitionsTopic) -> GrowTopic {
    let assignments = topic.assignments.map(|assigned| {
        let brokers = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
        assigned.into_iter().map(|assignment| brokers(assignment.broker_ids)).collect()
    });
    GrowTopic { name: topic.name, count: topic.count, assignments }
}

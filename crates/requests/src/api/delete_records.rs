//! DeleteRecords (21): moves the start of partitions forward, so that older records are gone.
//!
//! Behaviour
//! - Only a partition's leader acts. Each partition succeeds or fails alone.
//! - `offset` is the first record that stays; -1 stands for the high watermark, which has all that a producer was told of before
//!   (`partition/committed`).
//! - Above the high watermark or below -1: OFFSET_OUT_OF_RANGE. At or below the start: nothing to do, no error.
//! - Compact-only and protected topics: POLICY_VIOLATION. Internal topics: INVALID_TOPIC_EXCEPTION. Unknown partitions: UNKNOWN_TOPIC_OR_PARTITION.
//! - The answer is the log start, once it is checkpointed: a crash does not bring records back. Where it cannot be: KAFKA_STORAGE_ERROR.
//! - It waits up to `timeout_ms` for the live followers to do the same. After REQUEST_TIMED_OUT the leader's log start has still advanced.
//!
//! Versions
//! - 0: KIP-107. 1: a throttled client is answered before its pause (KIP-219). 2: flexible encoding (KIP-482).
//!
//! Source: KIP-107, KIP-204; semantics rules 22, 81.

use std::time::Duration;

use milena_engine::metadata::is_repartition_topic;
use milena_engine::replica::leader::UpTo;
use milena_engine::types::{Monotonic, Offset, PartitionIndex};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::delete_records_request::DeleteRecordsRequest;
use milena_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult};
use milena_storage::maintenance::retention::move_log_starts_of;
use milena_storage::replica::partition::StartMoves;
use milena_storage::replica::partition::committed::Uncommitted;
use milena_storage::replica::partition::table::NotHere;

use super::access::{Operation, Resource};
use crate::api::context::Context;
use crate::audit::sampler::{Happening, Sample};

/// Followers report their log start with their next fetch, up to `replica.fetch.wait.max.ms` later.
const FOLLOWER_POLL: Duration = Duration::from_millis(20);

pub(super) async fn handle(context: &Context<'_>, mut request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let deadline = context.now().monotonic + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut response = DeleteRecordsResponse { topics: take_denied(context, &mut request), ..DeleteRecordsResponse::default() };
    uncommitted(context, &request).committed(context.replicas).await;
    let mut moving = Vec::new();
    for topic in request.topics {
        let mut result = DeleteRecordsTopicResult { name: topic.name, ..DeleteRecordsTopicResult::default() };
        for asked in topic.partitions {
            let found = delete(context, &result.name, PartitionIndex(asked.partition_index), UpTo::from_wire(asked.offset));
            if found.as_ref().is_ok_and(|found| found.moves) {
                let hosted = context.replicas.partitions.hosted();
                moving
                    .extend(hosted.by_name(&result.name).and_then(|topic| topic.partition(PartitionIndex(asked.partition_index))).cloned());
            }
            result.partitions.push(told(asked.partition_index, found.map(|found| found.start)));
        }
        response.topics.push(result);
    }
    if !moving.is_empty() {
        let moved = move_log_starts_of(&context.broker.maintenance, Some(moving)).await.is_ok();
        let hosted = context.replicas.partitions.hosted();
        for topic in &mut response.topics {
            let hosted = hosted.by_name(&topic.name);
            let fails =
                |index| hosted.and_then(|topic| topic.partition(PartitionIndex(index))).is_none_or(|found| found.is_out_of_service());
            for partition in topic.partitions.iter_mut().filter(|partition| partition.error_code == 0) {
                if !moved || fails(partition.partition_index) {
                    *partition = told(partition.partition_index, Err(Refusal::storage()));
                }
            }
        }
    }
    for topic in &mut response.topics {
        for result in topic.partitions.iter_mut().filter(|result| result.error_code == 0) {
            let (index, start) = (PartitionIndex(result.partition_index), Offset(result.low_watermark));
            if let Err(refusal) = await_followers(context, (&topic.name, index), start, deadline).await {
                *result = told(result.partition_index, Err(refusal));
            }
        }
        if is_repartition_topic(&topic.name) && topic.partitions.iter().any(|result| result.error_code == 0) {
            let happening = || Happening::RepartitionTrim { topic: topic.name.clone() };
            context.broker.audit.note(context.node, || Sample { actor: context.actor(), happening: happening() });
        }
    }
    response
}

/// Removes the topics on which the client lacks Delete, and returns their results.
fn take_denied(context: &Context<'_>, request: &mut DeleteRecordsRequest) -> Vec<DeleteRecordsTopicResult> {
    let denied = request.topics.extract_if(.., |topic| !context.allows(Operation::Delete, Resource::topic(&topic.name)));
    let refused = denied.map(|topic| {
        let partitions =
            topic.partitions.iter().map(|asked| told(asked.partition_index, Err(Refusal::of(ErrorCode::TopicAuthorizationFailed))));
        DeleteRecordsTopicResult { partitions: partitions.collect(), name: topic.name, ..DeleteRecordsTopicResult::default() }
    });
    refused.collect()
}

/// Returns when every live follower's log starts at `start` or later.
async fn await_followers(
    context: &Context<'_>,
    (topic, index): (&str, PartitionIndex),
    start: Offset,
    deadline: Monotonic,
) -> Result<(), Refusal> {
    loop {
        let followers = context.replicas.partitions.hosted().by_name(topic).ok_or(NotHere::Unknown)?.led(index)?.followers();
        let image = context.node.image();
        if followers.iter().all(|follower| follower.log_start >= start || !image.is_live(follower.replica)) {
            return Ok(());
        }
        if context.now().monotonic >= deadline {
            return Err(Refusal::of(ErrorCode::RequestTimedOut));
        }
        context.node.os.clock.sleep(FOLLOWER_POLL).await;
    }
}

fn uncommitted(context: &Context<'_>, request: &DeleteRecordsRequest) -> Uncommitted {
    let hosted = context.replicas.partitions.hosted();
    let named = request.topics.iter().flat_map(|topic| topic.partitions.iter().map(|asked| (&topic.name, asked.partition_index)));
    Uncommitted::of(named.filter_map(|(topic, index)| hosted.by_name(topic)?.partition(PartitionIndex(index))))
}

/// Refusals come in Kafka's order: unknown partition, what the topic forbids, what the log says.
fn delete(context: &Context<'_>, topic: &str, index: PartitionIndex, up_to: UpTo) -> Result<StartMoves, Refusal> {
    let hosted = context.replicas.partitions.hosted();
    let topic = hosted.by_name(topic).ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?;
    if topic.internal {
        return Err(Refusal::of(ErrorCode::InvalidTopicException));
    }
    let partition = topic.led(index)?;
    let policy = topic.config().cleanup_policy;
    if (policy.compact && !policy.delete) || context.node.image().is_protected(&topic.name) {
        return Err(Refusal::of(ErrorCode::PolicyViolation));
    }
    partition.delete_records(up_to)
}

fn told(index: i32, found: Result<Offset, Refusal>) -> DeleteRecordsPartitionResult {
    let mut told = DeleteRecordsPartitionResult { partition_index: index, low_watermark: -1, ..DeleteRecordsPartitionResult::default() };
    match found {
        Ok(start) => told.low_watermark = start.get(),
        Err(refusal) => told.error_code = refusal.error.code(),
    }
    told
}

//! AlterShareGroupOffsets (91): sets the start offsets of a share group, and forgets the state of the partitions' records.
//!
//! Behaviour
//! - The group must be empty (NON_EMPTY_GROUP). One that does not exist is created; one of another type: GROUP_ID_NOT_FOUND.
//! - Each partition succeeds or fails alone. An unknown one: UNKNOWN_TOPIC_OR_PARTITION. A negative offset: INVALID_REQUEST.

use std::collections::BTreeMap;

use milena_engine::group::GroupId;
use milena_engine::group::share::{ShareOperation, Topics};
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use milena_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition as PartitionResult,
    AlterShareGroupOffsetsResponseTopic as TopicResult,
};
use milena_protocol::{ErrorCode, Uuid};

use super::access::{Operation, Resource};
use super::share_groups::{ask, perform, require_feature, to_wire};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: AlterShareGroupOffsetsRequest) -> AlterShareGroupOffsetsResponse {
    let result = alter(context, request).await;
    let (error_code, error_message) = to_wire(&result);
    AlterShareGroupOffsetsResponse { error_code, error_message, responses: result.unwrap_or_default(), ..Default::default() }
}

async fn alter(context: &Context<'_>, request: AlterShareGroupOffsetsRequest) -> Result<Vec<TopicResult>, Refusal> {
    require_feature(context)?;
    context.authorize(Operation::Read, Resource::group(&request.group_id))?;
    if request.group_id.is_empty() {
        return Err(Refusal::of(ErrorCode::InvalidGroupId));
    }
    let (image, group) = (context.node.image(), GroupId::from(request.group_id));
    let (mut results, mut topics, mut starts) = (Vec::new(), Topics::new(), BTreeMap::new());
    for asked in request.topics {
        let is_allowed = context.allows(Operation::Read, Resource::topic(&asked.topic_name));
        let topic = image.topic(&asked.topic_name).filter(|_| is_allowed);
        let partitions = asked.partitions.iter().map(|partition| {
            let index = PartitionIndex(partition.partition_index);
            let error = match topic.filter(|topic| topic.partitions.contains_key(&index)) {
                None if !is_allowed => Some(ErrorCode::TopicAuthorizationFailed),
                None => Some(ErrorCode::UnknownTopicOrPartition),
                Some(_) if partition.start_offset < 0 => Some(ErrorCode::InvalidRequest),
                Some(topic) => {
                    topics.entry(topic.id).or_default().insert(index);
                    starts.insert((topic.id, index), Offset(partition.start_offset));
                    None
                }
            };
            result(index, error)
        });
        let (partitions, topic_id) = (partitions.collect(), topic.map_or(Uuid::default(), |topic| Uuid(topic.id.0)));
        results.push(TopicResult { topic_name: asked.topic_name, topic_id, partitions, ..Default::default() });
    }
    let work = ask(context, &group, ShareOperation::BeginReset(topics)).await?.work;
    let failures = Box::pin(perform(context, &group, work, &starts)).await?;
    for topic in &mut results {
        for partition in topic.partitions.iter_mut().filter(|partition| partition.error_code == 0) {
            let index = PartitionIndex(partition.partition_index);
            *partition = result(index, failures.get(&(TopicId(topic.topic_id.0), index)).copied());
        }
    }
    Ok(results)
}

fn result(index: PartitionIndex, error: Option<ErrorCode>) -> PartitionResult {
    let (error_code, error_message) = to_wire(&error.map(Refusal::of).map_or(Ok(()), Err));
    PartitionResult { partition_index: index.get(), error_code, error_message, ..Default::default() }
}

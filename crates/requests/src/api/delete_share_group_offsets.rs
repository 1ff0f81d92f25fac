//! DeleteShareGroupOffsets (92): deletes a share group's state for whole topics.
//!
//! Behaviour
//! - The group must exist (GROUP_ID_NOT_FOUND) and be empty (NON_EMPTY_GROUP).
//! - Each topic succeeds or fails alone. One that does not exist, or for which the group has no state: UNKNOWN_TOPIC_OR_PARTITION.

use std::collections::BTreeMap;

use milena_engine::group::GroupId;
use milena_engine::group::share::ShareOperation;
use milena_engine::types::TopicId;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use milena_protocol::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic as TopicResult,
};
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::share_groups::{ask, perform, require_feature, to_wire};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: DeleteShareGroupOffsetsRequest) -> DeleteShareGroupOffsetsResponse {
    let result = delete(context, request).await;
    let (error_code, error_message) = to_wire(&result);
    DeleteShareGroupOffsetsResponse { error_code, error_message, responses: result.unwrap_or_default(), ..Default::default() }
}

async fn delete(context: &Context<'_>, request: DeleteShareGroupOffsetsRequest) -> Result<Vec<TopicResult>, Refusal> {
    require_feature(context)?;
    context.authorize(Operation::Delete, Resource::group(&request.group_id))?;
    if request.group_id.is_empty() {
        return Err(Refusal::of(ErrorCode::InvalidGroupId));
    }
    let (image, group) = (context.node.image(), GroupId::from(request.group_id));
    let resolve = |name: &str| -> Result<TopicId, Refusal> {
        context.authorize(Operation::Read, Resource::topic(name))?;
        Ok(image.topic(name).ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?.id)
    };
    let topics: Vec<_> = request.topics.into_iter().map(|asked| (resolve(&asked.topic_name), asked.topic_name)).collect();
    let ids = topics.iter().filter_map(|(id, _)| id.as_ref().ok().copied()).collect_by_insert();
    let work = ask(context, &group, ShareOperation::BeginDelete(Some(ids))).await?.work;
    let with_state = work.delete.clone();
    let failures = Box::pin(perform(context, &group, work, &BTreeMap::new())).await?;
    let failures: BTreeMap<TopicId, ErrorCode> = failures.into_iter().map(|((topic, _), code)| (topic, code)).collect_by_insert();
    let results = topics.into_iter().map(|(id, topic_name)| {
        let topic_id = id.as_ref().map_or(Uuid::default(), |id| Uuid(id.0));
        let (error_code, error_message) = to_wire(&id.and_then(|id| match failures.get(&id) {
            Some(code) => Err(Refusal::of(*code)),
            None if with_state.contains(&id) => Ok(()),
            None => Err(Refusal::because(ErrorCode::UnknownTopicOrPartition, &"the group has no offsets for this topic")),
        }));
        TopicResult { topic_name, topic_id, error_code, error_message, ..Default::default() }
    });
    Ok(results.collect())
}

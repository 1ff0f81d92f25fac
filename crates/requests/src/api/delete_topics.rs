//! DeleteTopics (20): removes topics with everything that is theirs. Any broker takes it and hands it to the controller.
//!
//! Behaviour
//! - Each topic succeeds or fails alone. The answer comes when the removal is committed, and this broker serves it no more.
//! - By name, or by id: both or neither: INVALID_REQUEST. One that comes twice, also by name and by id: INVALID_REQUEST, told
//!   once (by name, with its id), and it stays.
//! - Unknown name: UNKNOWN_TOPIC_OR_PARTITION; unknown id: UNKNOWN_TOPIC_ID, without a name.
//! - Internal topics may be removed (observed 40). With `delete.topic.enable=false`: TOPIC_DELETION_DISABLED.
//! - With `milena.undelete.ms`, the cluster holds the topic under another name (`engine/metadata/undelete`).
//! - A protected topic: POLICY_VIOLATION.
//! - Needs Delete on the cluster, or Describe and Delete on the topic. A client without Describe does not learn whether a name exists.
//!
//! Versions
//! - 1: throttle time. 3: TOPIC_DELETION_DISABLED (before: INVALID_REQUEST). 4: flexible encoding. 5: messages,
//!   THROTTLING_QUOTA_EXCEEDED (KIP-599). 6: by id (KIP-516).
//!
//! Source: KIP-4, KIP-322, KIP-516; semantics rule 44; observed 26, 31.

use std::collections::{BTreeSet, VecDeque};

use milena_control::cluster::forward::{Forward, Patience};
use milena_control::controller::ControllerError;
use milena_engine::metadata::{DeleteTopicError, DeletedTopic, Image, Topic, TopicRef};
use milena_engine::types::TopicId;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use milena_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use milena_protocol::{ErrorCode, Uuid};

use super::access::{Operation, Resource};
use super::forwarding::{self, Route};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, mut request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let (image, may_delete_all) = (context.node.image(), context.allows_silently(Operation::Delete, Resource::CLUSTER));
    let denied = take_refused(&mut request, |asked| if may_delete_all { Ok(()) } else { authorize(context, &image, asked) });
    let is_empty = request.topics.is_empty() && request.topic_names.is_empty();
    let mut response = if is_empty { DeleteTopicsResponse::default() } else { delete_within_quota(context, request).await };
    response.responses.extend(denied);
    response
}

/// Removes the topics that `check` refuses, and returns their results.
fn take_refused(request: &mut DeleteTopicsRequest, mut check: impl FnMut(&TopicRef) -> Result<(), Refusal>) -> Vec<DeletableTopicResult> {
    let mut refused = vec![];
    let mut keep = |asked: &DeleteTopicState| {
        let Some(Err(refusal)) = named(asked).map(|topic| check(&topic)) else { return true };
        let (name, topic_id, error_code) = (asked.name.clone(), asked.topic_id, refusal.error.code());
        refused.push(DeletableTopicResult { name, topic_id, error_code, error_message: refusal.message, ..Default::default() });
        false
    };
    request.topics.retain(&mut keep);
    request.topic_names.retain(|name| keep(&by_name(name.clone())));
    refused
}

/// An unknown topic is refused here, because the controller may already know one that this image cannot check.
fn authorize(context: &Context<'_>, image: &Image, asked: &TopicRef) -> Result<(), Refusal> {
    let known = find(image, asked);
    let name = match asked {
        TopicRef::Name(name) => name,
        TopicRef::Id(_) => &*known.ok_or(Refusal::of(ErrorCode::UnknownTopicId))?.name,
    };
    context.authorize(Operation::Describe, Resource::topic(name))?;
    known.ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?;
    context.authorize(Operation::Delete, Resource::topic(name))
}

fn find<'a>(image: &'a Image, asked: &TopicRef) -> Option<&'a Topic> {
    match asked {
        TopicRef::Name(name) => image.topic(name).map(AsRef::as_ref),
        TopicRef::Id(id) => image.topic_by_id(*id).map(AsRef::as_ref),
    }
}

async fn delete_within_quota(context: &Context<'_>, mut request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let patience = context.patience(request.timeout_ms);
    let forward = match forwarding::route(context, &request, patience).await {
        Route::Answered(response) => return response,
        Route::Local(forward) => forward,
    };
    let (before, mut quota) = (context.node.image(), context.mutations(5, false));
    let partitions = |topic: &TopicRef| find(&before, topic).map_or(0, |known| known.partitions.size());
    let throttled = take_refused(&mut request, |topic| quota.admit(partitions(topic)));
    let mut responses = delete(context, forward, request, patience).await;
    let deleted = responses.iter().filter(|result| result.error_code == 0);
    let changed = deleted.map(|result| partitions(&TopicRef::Id(TopicId(result.topic_id.0)))).sum::<usize>();
    let has_timed_out = responses.iter().any(|result| result.error_code == ErrorCode::RequestTimedOut.code());
    let throttle_time_ms = quota.settle((!has_timed_out).then_some(changed));
    responses.extend(throttled);
    DeleteTopicsResponse { responses, throttle_time_ms, ..DeleteTopicsResponse::default() }
}

async fn delete(
    context: &Context<'_>,
    forward: Result<&Forward, ControllerError>,
    request: DeleteTopicsRequest,
    patience: Patience,
) -> Vec<DeletableTopicResult> {
    let asked = if context.version >= 6 { request.topics } else { request.topic_names.into_iter().map(by_name).collect() };
    let named: Vec<(DeleteTopicState, Option<TopicRef>)> = asked
        .into_iter()
        .map(|asked| {
            let named = named(&asked);
            (asked, named)
        })
        .collect();
    let refs = named.iter().filter_map(|(_, named)| named.clone()).collect();
    let count = named.len();
    let deleted = async { forward?.delete_topics(refs, patience).await }.await;
    let mut answers: VecDeque<Result<DeletedTopic, Refused>> = match deleted {
        Ok(results) => results.into_iter().map(|result| result.map_err(Refused::from)).collect(),
        Err(error) => vec![Err(Refused::Each(error.into())); count].into(),
    };
    let mut told = BTreeSet::new();
    let responses = named.into_iter().filter_map(|(asked, named)| {
        let place = (asked.name.clone(), asked.topic_id);
        let refused = |refusal: Refusal, topic_id: Uuid| DeletableTopicResult {
            name: asked.name.clone(),
            topic_id,
            error_code: code(refusal.error, context.version),
            error_message: refusal.message,
            ..DeletableTopicResult::default()
        };
        match named.and_then(|_| answers.pop_front()) {
            None => {
                let why = "specify a topic by exactly one of its name and its id";
                Some(refused(Refusal::because(ErrorCode::InvalidRequest, &why), asked.topic_id))
            }
            Some(Err(Refused::Each(refusal))) => Some(refused(refusal, asked.topic_id)),
            Some(Err(Refused::Once(refusal))) => told.insert(place).then(|| refused(refusal, asked.topic_id)),
            Some(Err(Refused::ByName(refusal, id))) => asked.name.is_some().then(|| refused(refusal, Uuid(id.0))),
            Some(Ok(gone)) => Some(DeletableTopicResult {
                name: Some(gone.name.to_string()),
                topic_id: Uuid(gone.topic_id.0),
                ..DeletableTopicResult::default()
            }),
        }
    });
    responses.collect()
}

/// Where a refusal is told.
#[derive(Clone)]
enum Refused {
    Each(Refusal),
    /// Of what is named twice the first is answered.
    Once(Refusal),
    /// Of a topic's name and its id the name is answered, with the id.
    ByName(Refusal, TopicId),
}

impl From<DeleteTopicError> for Refused {
    fn from(error: DeleteTopicError) -> Self {
        match error {
            DeleteTopicError::NamedTwice => Self::Once(error.into()),
            DeleteTopicError::NamedBothWays { topic_id } => Self::ByName(error.into(), topic_id),
            DeleteTopicError::UnknownName { .. }
            | DeleteTopicError::UnknownId { .. }
            | DeleteTopicError::Disabled
            | DeleteTopicError::Protected(_) => Self::Each(error.into()),
        }
    }
}

fn by_name(name: String) -> DeleteTopicState {
    DeleteTopicState { name: Some(name), ..DeleteTopicState::default() }
}

/// How the topic is named; `None`: in both ways, or not at all.
fn named(asked: &DeleteTopicState) -> Option<TopicRef> {
    match &asked.name {
        Some(name) if asked.topic_id.is_zero() => Some(TopicRef::Name(name.clone())),
        None if !asked.topic_id.is_zero() => Some(TopicRef::Id(TopicId(asked.topic_id.0))),
        Some(_) | None => None,
    }
}

fn code(error: ErrorCode, version: i16) -> i16 {
    match error {
        ErrorCode::TopicDeletionDisabled if version < 3 => ErrorCode::InvalidRequest.code(),
        error => error.code(),
    }
}

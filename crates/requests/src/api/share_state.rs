//! What the five APIs of the share coordinator have in common. Each response lists its request's partitions in the same order.

use milena_coordinator::share_state::StateCall;
use milena_engine::group::GroupId;
use milena_engine::share::{ShareKey, Stored};
use milena_engine::types::{PartitionIndex, TopicId};
use milena_protocol::{ErrorCode, Uuid};

use crate::api::context::Context;

pub(super) fn key(group: &GroupId, topic: Uuid, partition: i32) -> Result<ShareKey, ErrorCode> {
    if group.as_str().is_empty() || partition < 0 {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(ShareKey { group: group.clone(), topic: TopicId(topic.0), partition: PartitionIndex(partition) })
}

pub(super) async fn serve(
    context: &Context<'_>,
    key: Result<ShareKey, ErrorCode>,
    call: impl Into<StateCall>,
) -> Result<Stored, ErrorCode> {
    context.broker.coordinator.serve_share_state(context.replicas, key?, call.into()).await
}

/// Defines `handle` and the response to a denied request. `$body` gives one partition's `PartitionResult` or error; all partitions are
/// decided before any is awaited.
macro_rules! state_api {
    ($request:ident => $response:ident { $topic:ident }, |$context:ident, $key:ident, $asked:ident| $body:block) => {
        pub(super) async fn handle($context: &$crate::api::context::Context<'_>, request: $request) -> $response {
            let group = &milena_engine::group::GroupId::from(request.group_id);
            let topics = request.topics.into_iter().map(|topic| async move {
                let topic_id = topic.topic_id;
                let partitions = topic.partitions.into_iter().map(|$asked| async move {
                    let (partition, $key) = ($asked.partition, $crate::api::share_state::key(group, topic_id, $asked.partition));
                    let result: Result<PartitionResult, milena_protocol::ErrorCode> = async { $body }.await;
                    result.map_or_else(|code| failed(partition, code), |found| PartitionResult { partition, ..found })
                });
                $topic { topic_id, partitions: futures_util::future::join_all(partitions).await, ..Default::default() }
            });
            $response { results: futures_util::future::join_all(topics).await, ..Default::default() }
        }

        fn failed(partition: i32, code: milena_protocol::ErrorCode) -> PartitionResult {
            PartitionResult { partition, error_code: code.code(), error_message: Some(code.meaning().to_owned()), ..Default::default() }
        }

        impl $crate::api::denied::Denied for $request {
            fn denied(self, _version: i16, refusal: milena_node::runtime::refusal::Refusal) -> $response {
                let topics = self.topics.into_iter().map(|topic| {
                    let partitions = topic.partitions.iter().map(|asked| failed(asked.partition, refusal.error)).collect();
                    $topic { topic_id: topic.topic_id, partitions, ..Default::default() }
                });
                $response { results: topics.collect(), ..Default::default() }
            }
        }
    };
}
pub(super) use state_api;

//! Steps that the share group APIs have in common: asking the group coordinator, and the work that it leaves at the share coordinators.

use std::collections::BTreeMap;

use milena_coordinator::SHARE_STATE_TOPIC;
use milena_coordinator::queues::sessions::TopicPartition;
pub(super) use milena_coordinator::share_work::Failures;
use milena_engine::group::GroupId;
use milena_engine::group::share::{ShareOperation, ShareReply, StateWork};
use milena_engine::types::Offset;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;

use super::find_coordinator::create_if_missing;
use crate::api::context::Context;

pub(super) fn require_feature(context: &Context<'_>) -> Result<(), Refusal> {
    if context.node.image().feature_level("share.version") >= 1 {
        return Ok(());
    }
    let why = "share groups are disabled; enable them with `kafka-features upgrade --feature share.version=1`";
    Err(Refusal::because(ErrorCode::UnsupportedVersion, &why))
}

pub(super) async fn ask(context: &Context<'_>, group: &GroupId, operation: ShareOperation) -> Result<ShareReply, Refusal> {
    context.broker.coordinator.ask_share_group(context.replicas, group, operation).await
}

/// Creates the topic of the share coordinators if necessary, and performs `work` there.
pub(super) async fn perform(
    context: &Context<'_>,
    group: &GroupId,
    work: StateWork,
    starts: &BTreeMap<TopicPartition, Offset>,
) -> Result<Failures, Refusal> {
    if work.is_empty() {
        return Ok(Failures::new());
    }
    create_if_missing(context, SHARE_STATE_TOPIC).await;
    context.broker.coordinator.perform_share_work(context.replicas, group, work, starts).await
}

/// Does nothing unless `group` is a share group.
pub(super) async fn delete_all_state(context: &Context<'_>, group: &str) -> Result<(), Refusal> {
    let group = GroupId::from(group);
    let work = match ask(context, &group, ShareOperation::BeginDelete(None)).await {
        Ok(reply) => reply.work,
        Err(refusal) if refusal.error == ErrorCode::GroupIdNotFound => return Ok(()),
        Err(refusal) => return Err(refusal),
    };
    let failures = Box::pin(perform(context, &group, work, &BTreeMap::new())).await?;
    failures.into_values().next().map_or(Ok(()), |code| Err(Refusal::of(code)))
}

/// The error code and message of a response.
pub(super) fn to_wire<T>(result: &Result<T, Refusal>) -> (i16, Option<String>) {
    let message = |refusal: &Refusal| refusal.message.clone().unwrap_or_else(|| refusal.error.meaning().to_owned());
    result.as_ref().map_or_else(|refusal| (refusal.error.code(), Some(message(refusal))), |_| (0, None))
}

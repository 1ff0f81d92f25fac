//! DeleteGroups (42): groups without members go, and all that they have committed.
//!
//! Behaviour
//! - Each group succeeds or fails alone: NON_EMPTY_GROUP with members, GROUP_ID_NOT_FOUND without a trace. A name asked twice is answered once.
//! - A share group first loses its state at the share coordinators. If that fails, the group stays and the request can be repeated.
//!
//! Versions
//! - 1: a throttled client is answered before its pause. 2: flexible encoding. 3: error messages.
//!
//! Source: semantics rule 114; KIP-229.

use std::collections::BTreeSet;

use milena_engine::group::{DeleteGroup, GroupId, Reply, Request};
use milena_engine::types::Waiter;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use milena_protocol::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};

use super::access::{Operation, Resource};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let (mut results, mut seen) = (Vec::with_capacity(request.groups_names.len()), BTreeSet::new());
    for group_id in request.groups_names {
        if !seen.insert(group_id.clone()) {
            continue;
        }
        let (error_code, error_message) = delete(context, &group_id).await.map_or_else(|it| (it.error.code(), it.message), |()| (0, None));
        context.broker.links.on_group_deleted();
        results.push(DeletableGroupResult { group_id, error_code, error_message, ..DeletableGroupResult::default() });
    }
    DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() }
}

async fn delete(context: &Context<'_>, group_id: &str) -> Result<(), Refusal> {
    context.authorize(Operation::Delete, Resource::group(group_id))?;
    super::share_groups::delete_all_state(context, group_id).await?;
    let shard = context.broker.coordinator.shard(context.node, group_id)?;
    let ask = |waiter: Waiter| Request::DeleteGroup(DeleteGroup { waiter, group: GroupId::from(group_id) });
    match shard.ask(context.replicas, ask).await? {
        Reply::DeleteGroup(result) => Ok(result?),
        other => unreachable!("unexpected reply to a group deletion: {other:?}"),
    }
}

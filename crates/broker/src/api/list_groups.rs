//! ListGroups (16): the groups that this broker coordinates.
//!
//! Behaviour
//! - Only this broker's groups: a tool asks every broker. While any of its shards loads: COORDINATOR_LOAD_IN_PROGRESS and no groups.
//!   The groups of one that cannot be loaded are left out.
//! - Filters by state and by type are names in any case; empty filters let everything through.
//! - Without Describe on the cluster, only the groups that the client may describe.
//!
//! Versions
//! - 3: flexible encoding. 4: state and state filter (KIP-518). 5: type and type filter (KIP-848).
//!
//! Source: KIP-518, KIP-848.

use milena_engine::group::{ListFilter, Listed};
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::list_groups_response::{ListGroupsResponse, ListedGroup};

use super::access::{Operation, Resource};
use crate::api::context::Context;
use crate::coordinator::CoordinatorError;
use crate::runtime::refusal::Refusal;

pub(super) async fn handle(context: &Context<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let filter = ListFilter { states: request.states_filter, types: request.types_filter };
    let mut groups = Vec::new();
    for shard in context.broker.coordinator.shards() {
        match shard.read(|machine| machine.list(&filter)).await {
            Ok(listed) => groups.extend(listed.into_iter().map(told)),
            // It moved to another broker, which lists them; or it cannot be loaded, and the others are listed all the same.
            Err(CoordinatorError::NotCoordinator) => {}
            Err(error @ (CoordinatorError::Loading | CoordinatorError::TooLarge | CoordinatorError::TooFewReplicas)) => {
                return ListGroupsResponse { error_code: Refusal::from(error).error.code(), ..ListGroupsResponse::default() };
            }
        }
    }
    if !context.allows_silently(Operation::Describe, Resource::CLUSTER) {
        groups.retain(|group: &ListedGroup| context.allows_silently(Operation::Describe, Resource::group(&group.group_id)));
    }
    ListGroupsResponse { groups, ..ListGroupsResponse::default() }
}

fn told(group: Listed) -> ListedGroup {
    ListedGroup {
        group_id: group.id.to_string(),
        protocol_type: group.protocol_type,
        group_state: group.state.to_owned(),
        group_type: group.kind.name().to_owned(),
        ..ListedGroup::default()
    }
}

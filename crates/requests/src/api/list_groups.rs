//! ListGroups (16): the groups that this broker coordinates.
//!
//! Behaviour
//! - Only this broker's groups: a tool asks every broker. While any of its shards loads: COORDINATOR_LOAD_IN_PROGRESS and no groups.
//!   The groups of one that cannot be loaded are left out.
//! - Filters by state and by type are names in any case; empty filters let everything through.
//! - Without Describe on the cluster, only the groups that the client may describe.
//! - A request with Milena's field for liveness gets each group's rank, so that the console can put live groups first.
//!
//! Versions
//! - 3: flexible encoding. 4: state and state filter (KIP-518). 5: type and type filter (KIP-848).
//!
//! Source: KIP-518, KIP-848.

use milena_coordinator::CoordinatorError;
use milena_engine::group::{GroupShard, ListFilter, Listed};
use milena_engine::types::Timestamp;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::extensions::GROUP_LIVENESS;
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::list_groups_response::{ListGroupsResponse, ListedGroup};

use super::access::{Operation, Resource};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let filter = ListFilter { states: request.states_filter, types: request.types_filter };
    let ranked_at = GROUP_LIVENESS.find(&request.unknown_tagged_fields).map(|_| context.broker.node.now().wall);
    let mut groups = Vec::new();
    for shard in context.broker.coordinator.shards() {
        match shard.read(|machine| list(machine, &filter, ranked_at)).await {
            Ok(listed) => groups.extend(listed),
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

fn list(machine: &GroupShard, filter: &ListFilter, ranked_at: Option<Timestamp>) -> Vec<ListedGroup> {
    let ranked = |group: Listed| {
        let liveness = ranked_at.and_then(|now| machine.liveness(&group.id, now));
        let field = liveness.map(|liveness| GROUP_LIVENESS.with(liveness.rank().to_be_bytes().to_vec()));
        ListedGroup { unknown_tagged_fields: Vec::from_iter(field), ..told(group) }
    };
    machine.list(filter).into_iter().map(ranked).collect()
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

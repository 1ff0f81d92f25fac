//! DeleteAcls (31): removes the ACLs that filters select. Any broker takes it and hands it to the controller.
//!
//! Behaviour
//! - Each filter succeeds or fails alone, and lists what it removed. One with an unknown element: INVALID_REQUEST.
//! - A filter that would take the request beyond 10,000 ACLs: POLICY_VIOLATION, and it removes nothing.
//! - Without an authorizer: SECURITY_DISABLED for each filter.
//!
//! Versions
//! - 1: pattern types (KIP-290). 2: flexible encoding. 3: the resource type User (KIP-373).
//!
//! Source: KIP-140, KIP-801; semantics rule 136.

use std::sync::Arc;

use milena_control::cluster::forward::Patience;
use milena_engine::metadata::Acl;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::delete_acls_request::DeleteAclsRequest;
use milena_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse};

use super::acls;
use super::forwarding::{self, Route};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: DeleteAclsRequest) -> DeleteAclsResponse {
    delete(context, &request).await.unwrap_or_else(|refusal| all_refused(&request, &refusal))
}

pub(super) fn all_refused(request: &DeleteAclsRequest, refusal: &Refusal) -> DeleteAclsResponse {
    DeleteAclsResponse { filter_results: vec![refused(refusal.clone()); request.filters.len()], ..DeleteAclsResponse::default() }
}

async fn delete(context: &Context<'_>, request: &DeleteAclsRequest) -> Result<DeleteAclsResponse, Refusal> {
    acls::check_enabled(context)?;
    let forward = match forwarding::route(context, request, Patience::Endless).await {
        Route::Answered(response) => return Ok(response),
        Route::Local(forward) => forward?,
    };
    let results = forward.delete_acls(request.filters.iter().cloned().map(acls::filter_from_wire).collect()).await?;
    let results = results.into_iter().map(|result| result.map_or_else(|error| refused(error.into()), |acls| deleted(&acls)));
    Ok(DeleteAclsResponse { filter_results: results.collect(), ..DeleteAclsResponse::default() })
}

fn refused(refusal: Refusal) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult { error_code: refusal.error.code(), error_message: refusal.message, ..DeleteAclsFilterResult::default() }
}

fn deleted(acls: &[Arc<Acl>]) -> DeleteAclsFilterResult {
    let matching = acls.iter().map(|acl| DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource_type.to_wire(),
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type.to_wire(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.to_wire(),
        permission_type: acl.permission.to_wire(),
        ..DeleteAclsMatchingAcl::default()
    });
    DeleteAclsFilterResult { error_message: None, matching_acls: matching.collect(), ..DeleteAclsFilterResult::default() }
}

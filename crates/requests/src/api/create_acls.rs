//! CreateAcls (30): adds ACLs. Any broker takes it and hands it to the controller.
//!
//! Behaviour
//! - Each ACL succeeds or fails alone: INVALID_REQUEST for a malformed one. One that exists already is a success.
//! - The first subnet makes the cluster enforce subnets if it can, and is otherwise stored without effect (`engine/metadata/acls/subnets`).
//! - The response is sent when the ACLs are committed and in effect on this broker.
//! - More than 10,000 in one request: POLICY_VIOLATION for each. Without an authorizer: SECURITY_DISABLED for each.
//!
//! Versions
//! - 1: pattern types (KIP-290). 2: flexible encoding. 3: the resource type User (KIP-373).
//!
//! Source: KIP-140, KIP-801; semantics rule 136.

use milena_control::cluster::forward::Patience;
use milena_engine::metadata::Acl;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};
use milena_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use milena_protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};

use super::acls;
use super::forwarding::{self, Route};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: CreateAclsRequest) -> CreateAclsResponse {
    create(context, &request).await.unwrap_or_else(|refusal| all_refused(&request, &refusal))
}

pub(super) fn all_refused(request: &CreateAclsRequest, refusal: &Refusal) -> CreateAclsResponse {
    CreateAclsResponse { results: vec![to_wire(Err(refusal.clone())); request.creations.len()], ..CreateAclsResponse::default() }
}

async fn create(context: &Context<'_>, request: &CreateAclsRequest) -> Result<CreateAclsResponse, Refusal> {
    acls::check_enabled(context)?;
    let forward = match forwarding::route(context, request, Patience::Endless).await {
        Route::Answered(response) => return Ok(response),
        Route::Local(forward) => forward?,
    };
    let results = forward.create_acls(request.creations.iter().map(from_wire).collect()).await?;
    let results = results.into_iter().map(|result| to_wire(result.map_err(Refusal::from)));
    Ok(CreateAclsResponse { results: results.collect(), ..CreateAclsResponse::default() })
}

pub(super) fn from_wire(creation: &AclCreation) -> Acl {
    Acl {
        resource_type: AclResourceType::from_wire(creation.resource_type).unwrap_or(AclResourceType::Unknown),
        resource_name: creation.resource_name.clone(),
        pattern_type: AclPatternType::from_wire(creation.resource_pattern_type).unwrap_or(AclPatternType::Unknown),
        principal: creation.principal.clone(),
        host: creation.host.clone(),
        operation: AclOperation::from_wire(creation.operation).unwrap_or(AclOperation::Unknown),
        permission: AclPermissionType::from_wire(creation.permission_type).unwrap_or(AclPermissionType::Unknown),
    }
}

fn to_wire(result: Result<(), Refusal>) -> AclCreationResult {
    let (error_code, error_message) = result.err().map_or((0, None), |refusal| (refusal.error.code(), refusal.message));
    AclCreationResult { error_code, error_message, ..AclCreationResult::default() }
}

//! DescribeAcls (29): lists the ACLs that a filter selects, grouped by resource pattern.
//!
//! Behaviour
//! - The ACLs are those in effect on this node, in the order of resource type, name and principal.
//! - A filter with an unknown element: INVALID_REQUEST. Kafka closes the connection.
//! - Without an authorizer: SECURITY_DISABLED.
//!
//! Versions
//! - 1: pattern types (KIP-290). 2: flexible encoding. 3: the resource type User (KIP-373).
//!
//! Source: KIP-140, KIP-290; semantics rule 136; observed 4.

use milena_engine::metadata::Acl;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::delete_acls_request::DeleteAclsFilter;
use milena_protocol::messages::describe_acls_request::DescribeAclsRequest;
use milena_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource, DescribeAclsResponse};

use super::acls;
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: DescribeAclsRequest) -> DescribeAclsResponse {
    match describe(context, request) {
        Ok(resources) => DescribeAclsResponse { error_message: None, resources, ..DescribeAclsResponse::default() },
        Err(refusal) => DescribeAclsResponse { error_code: refusal.error.code(), error_message: refusal.message, ..Default::default() },
    }
}

fn describe(context: &Context<'_>, request: DescribeAclsRequest) -> Result<Vec<DescribeAclsResource>, Refusal> {
    acls::check_enabled(context)?;
    let filter = acls::filter_from_wire(DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
        ..DeleteAclsFilter::default()
    });
    filter.validate()?;
    let image = context.node.image();
    let found: Vec<&Acl> = image.acls().matching(&filter).into_iter().map(|(_, acl)| &**acl).collect();
    let patterns =
        found.chunk_by(|a, b| (a.resource_type, &a.resource_name, a.pattern_type) == (b.resource_type, &b.resource_name, b.pattern_type));
    Ok(patterns.map(to_wire).collect())
}

/// `acls` is not empty, and all have one resource pattern.
fn to_wire(acls: &[&Acl]) -> DescribeAclsResource {
    let entries = acls.iter().map(|acl| AclDescription {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.to_wire(),
        permission_type: acl.permission.to_wire(),
        ..AclDescription::default()
    });
    DescribeAclsResource {
        resource_type: acls[0].resource_type.to_wire(),
        resource_name: acls[0].resource_name.clone(),
        pattern_type: acls[0].pattern_type.to_wire(),
        acls: entries.collect(),
        ..DescribeAclsResource::default()
    }
}

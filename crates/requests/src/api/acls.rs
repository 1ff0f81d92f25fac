//! What the three ACL APIs share.

use milena_engine::metadata::AclFilter;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};
use milena_protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::context::Context;

/// Without an authorizer, an ACL would be stored and have no effect.
pub(super) fn check_enabled(context: &Context<'_>) -> Result<(), Refusal> {
    // Scripts match this text in the output of `kafka-acls`.
    const DISABLED: &str = "No Authorizer is configured on the broker";
    if context.broker.access.is_enabled() { Ok(()) } else { Err(Refusal::because(ErrorCode::SecurityDisabled, &DISABLED)) }
}

/// A number that this build does not know becomes `Unknown`, which validation refuses.
pub(super) fn filter_from_wire(filter: DeleteAclsFilter) -> AclFilter {
    AclFilter {
        resource_type: AclResourceType::from_wire(filter.resource_type_filter).unwrap_or(AclResourceType::Unknown),
        resource_name: filter.resource_name_filter,
        pattern_type: AclPatternType::from_wire(filter.pattern_type_filter).unwrap_or(AclPatternType::Unknown),
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: AclOperation::from_wire(filter.operation).unwrap_or(AclOperation::Unknown),
        permission: AclPermissionType::from_wire(filter.permission_type).unwrap_or(AclPermissionType::Unknown),
    }
}

//! Selects the ACLs that DescribeAcls lists and DeleteAcls removes.

use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};

use super::{Acl, AclError};

/// `None` and `Any` match every value. Any other value matches only itself, so `*` selects the ACLs that were created with `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: AclResourceType,
    pub resource_name: Option<String>,
    /// `Match` selects the ACLs that apply to the named resource: literal, wildcard and prefixed ones.
    pub pattern_type: AclPatternType,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: AclOperation,
    pub permission: AclPermissionType,
}

impl AclFilter {
    /// Refuses a filter with an unknown element.
    pub fn validate(&self) -> Result<(), AclError> {
        let elements = [
            ("resource type", self.resource_type == AclResourceType::Unknown),
            ("pattern type", self.pattern_type == AclPatternType::Unknown),
            ("operation", self.operation == AclOperation::Unknown),
            ("permission type", self.permission == AclPermissionType::Unknown),
        ];
        match elements.into_iter().find(|(_, is_unknown)| *is_unknown) {
            Some((field, _)) => Err(AclError::Invalid { field, value: "UNKNOWN" }),
            None => Ok(()),
        }
    }

    pub(super) fn matches(&self, acl: &Acl) -> bool {
        (self.resource_type == AclResourceType::Any || self.resource_type == acl.resource_type)
            && (self.operation == AclOperation::Any || self.operation == acl.operation)
            && (self.permission == AclPermissionType::Any || self.permission == acl.permission)
            && self.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self.matches_pattern(acl)
    }

    fn matches_pattern(&self, acl: &Acl) -> bool {
        let name = self.resource_name.as_deref();
        if self.pattern_type != AclPatternType::Match {
            let is_of_type = self.pattern_type == AclPatternType::Any || self.pattern_type == acl.pattern_type;
            return is_of_type && name.is_none_or(|name| name == acl.resource_name);
        }
        name.is_none_or(|name| match acl.pattern_type {
            AclPatternType::Prefixed => name.starts_with(&acl.resource_name),
            _ => acl.resource_name == name || acl.resource_name == "*",
        })
    }
}

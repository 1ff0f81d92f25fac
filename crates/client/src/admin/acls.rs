//! Access control lists.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::fmt;

use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};
use milena_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use milena_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use milena_protocol::messages::delete_acls_response::DeleteAclsMatchingAcl;
use milena_protocol::messages::describe_acls_request::DescribeAclsRequest;
use milena_support::CollectByInsert;

use super::routing::{check, missing, routed};
use super::{Admin, ItemResults};
use crate::Result;
use crate::cluster::Target;

/// The resources that an ACL applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct AclResource {
    pub kind: AclResourceType,
    pub name: String,
    pub pattern: AclPatternType,
}

impl AclResource {
    /// The resource with this name, or every resource of the type for `*`.
    pub fn literal(kind: AclResourceType, name: impl Into<String>) -> Self {
        Self { kind, name: name.into(), pattern: AclPatternType::Literal }
    }

    /// The resources whose names start with `prefix`.
    pub fn prefixed(kind: AclResourceType, prefix: impl Into<String>) -> Self {
        Self { kind, name: prefix.into(), pattern: AclPatternType::Prefixed }
    }

    /// The cluster as a whole.
    pub fn cluster() -> Self {
        Self::literal(AclResourceType::Cluster, "kafka-cluster")
    }

    fn from_wire(kind: i8, name: String, pattern: i8) -> Self {
        let kind = AclResourceType::from_wire(kind).unwrap_or(AclResourceType::Unknown);
        Self { kind, name, pattern: AclPatternType::from_wire(pattern).unwrap_or(AclPatternType::Unknown) }
    }
}

/// Allows or denies one operation to one principal.
///
/// ```no_run
/// use milena_client::admin::{Acl, AclFilter, AclOperation, AclResource, AclResourceType, Admin};
///
/// # async fn grant(admin: Admin) -> milena_client::Result<()> {
/// let read = Acl::allow("User:alice", AclOperation::Read, AclResource::prefixed(AclResourceType::Topic, "orders-"));
/// for (_, created) in admin.try_create_acls(&[read]).await? {
///     created?;
/// }
/// let removed = admin.delete_acls(&AclFilter::any().principal("User:bob")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Acl {
    pub resource: AclResource,
    /// `User:name`, or `User:*` for all.
    pub principal: String,
    /// An IP address, a subnet such as `10.0.0.0/8`, or `*` for all.
    pub host: String,
    pub operation: AclOperation,
    pub permission: AclPermissionType,
}

impl Acl {
    /// Allows the operation from every host.
    pub fn allow(principal: impl Into<String>, operation: AclOperation, resource: AclResource) -> Self {
        Self { resource, principal: principal.into(), host: "*".to_owned(), operation, permission: AclPermissionType::Allow }
    }

    /// Denies the operation from every host, whatever other ACLs allow.
    pub fn deny(principal: impl Into<String>, operation: AclOperation, resource: AclResource) -> Self {
        Self { permission: AclPermissionType::Deny, ..Self::allow(principal, operation, resource) }
    }

    /// Restricts the ACL to clients at one IP address, or in one subnet.
    #[must_use]
    pub fn host(self, host: impl Into<String>) -> Self {
        Self { host: host.into(), ..self }
    }

    fn from_wire(resource: AclResource, principal: String, host: String, operation: i8, permission: i8) -> Self {
        let operation = AclOperation::from_wire(operation).unwrap_or(AclOperation::Unknown);
        Self {
            resource,
            principal,
            host,
            operation,
            permission: AclPermissionType::from_wire(permission).unwrap_or(AclPermissionType::Unknown),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource: AclResource { kind, name, pattern }, principal, host, operation, permission } = self;
        write!(f, "{} {principal} from {host} {} on {} {} {name}", permission.name(), operation.name(), pattern.name(), kind.name())
    }
}

/// Selects ACLs. Each value matches only itself, so `*` selects the ACLs that were created with `*`.
#[derive(Debug, Clone, PartialEq)]
pub struct AclFilter(DeleteAclsFilter);

impl AclFilter {
    /// Selects every ACL.
    pub fn any() -> Self {
        Self(DeleteAclsFilter {
            resource_type_filter: AclResourceType::Any.to_wire(),
            resource_name_filter: None,
            pattern_type_filter: AclPatternType::Any.to_wire(),
            principal_filter: None,
            host_filter: None,
            operation: AclOperation::Any.to_wire(),
            permission_type: AclPermissionType::Any.to_wire(),
            ..Default::default()
        })
    }

    /// Selects by resource. The pattern may also be `Any`, or `Match` for the literal, wildcard and prefixed ACLs that apply to the name.
    #[must_use]
    pub fn resource(mut self, resource: &AclResource) -> Self {
        self.0.resource_type_filter = resource.kind.to_wire();
        self.0.resource_name_filter = Some(resource.name.clone());
        self.0.pattern_type_filter = resource.pattern.to_wire();
        self
    }

    /// Selects by the type of the resource.
    #[must_use]
    pub fn resource_type(self, kind: AclResourceType) -> Self {
        Self(DeleteAclsFilter { resource_type_filter: kind.to_wire(), ..self.0 })
    }

    /// Selects by principal.
    #[must_use]
    pub fn principal(self, principal: impl Into<String>) -> Self {
        Self(DeleteAclsFilter { principal_filter: Some(principal.into()), ..self.0 })
    }

    /// Selects by host.
    #[must_use]
    pub fn host(self, host: impl Into<String>) -> Self {
        Self(DeleteAclsFilter { host_filter: Some(host.into()), ..self.0 })
    }

    /// Selects by operation.
    #[must_use]
    pub fn operation(self, operation: AclOperation) -> Self {
        Self(DeleteAclsFilter { operation: operation.to_wire(), ..self.0 })
    }

    /// Selects ACLs that allow, or ACLs that deny.
    #[must_use]
    pub fn permission(self, permission: AclPermissionType) -> Self {
        Self(DeleteAclsFilter { permission_type: permission.to_wire(), ..self.0 })
    }
}

impl From<&Acl> for AclFilter {
    /// Selects exactly this ACL.
    fn from(acl: &Acl) -> Self {
        Self::any().resource(&acl.resource).principal(&acl.principal).host(&acl.host).operation(acl.operation).permission(acl.permission)
    }
}

impl Admin {
    /// Creates up to 10,000 ACLs. One that exists already is a success.
    pub async fn try_create_acls(&self, acls: &[Acl]) -> Result<ItemResults<Acl, ()>> {
        let creations = acls.iter().map(|acl| AclCreation {
            resource_type: acl.resource.kind.to_wire(),
            resource_name: acl.resource.name.clone(),
            resource_pattern_type: acl.resource.pattern.to_wire(),
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation.to_wire(),
            permission_type: acl.permission.to_wire(),
            ..Default::default()
        });
        self.call(&Target::Controller, CreateAclsRequest { creations: creations.collect(), ..Default::default() }, |response| {
            let results = acls.iter().enumerate().map(|(nth, acl)| {
                let result = response.results.get(nth).ok_or_else(|| missing(acl));
                (acl.clone(), result.and_then(|result| check(result.error_code, result.error_message.as_deref())))
            });
            routed(results.collect_by_insert())
        })
        .await
        .map(ItemResults)
    }

    /// The ACLs that `filter` selects, sorted. A broker applies a change a moment after another one has acknowledged it.
    pub async fn describe_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        let filter = filter.0.clone();
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
            ..Default::default()
        };
        let response = self.call(&Target::Any, request, Ok).await?;
        check(response.error_code, response.error_message.as_deref())?;
        let acls = response.resources.into_iter().flat_map(|described| {
            let resource = AclResource::from_wire(described.resource_type, described.resource_name, described.pattern_type);
            described
                .acls
                .into_iter()
                .map(move |it| Acl::from_wire(resource.clone(), it.principal, it.host, it.operation, it.permission_type))
        });
        Ok(sorted(acls.collect()))
    }

    /// Deletes the ACLs that `filter` selects, and returns them sorted. After a retry, those that the first attempt deleted are absent.
    pub async fn delete_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        let deleted = |it: DeleteAclsMatchingAcl| {
            check(it.error_code, it.error_message.as_deref())?;
            let resource = AclResource::from_wire(it.resource_type, it.resource_name, it.pattern_type);
            Ok(Acl::from_wire(resource, it.principal, it.host, it.operation, it.permission_type))
        };
        self.call(&Target::Controller, DeleteAclsRequest { filters: vec![filter.0.clone()], ..Default::default() }, |mut response| {
            let result = response.filter_results.pop().ok_or_else(|| missing(&"the ACL filter"))?;
            check(result.error_code, result.error_message.as_deref())?;
            result.matching_acls.into_iter().map(deleted).collect::<Result<_>>().map(sorted)
        })
        .await
    }
}

fn sorted(mut acls: Vec<Acl>) -> Vec<Acl> {
    acls.sort();
    acls
}

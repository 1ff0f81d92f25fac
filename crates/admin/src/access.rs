//! Asks a broker who the caller is, what its ACLs can match, and what the caller may do.

use std::net::IpAddr;

use milena_client::ErrorCode;
use milena_client::admin::{Acl, AclOperation, AclPatternType, AclPermissionType, AclResource, Admin};
use milena_config::acl::decision::{Operation, Requester, Rule};

use crate::extension::{Error, Request, Response, call_broker};

pub use milena_reports::access::*;

/// The feature whose level 1 makes Milena enforce subnets.
const MILENA_SUBNETS: (&str, i16) = ("milena.access.version", 1);

/// Kafka enforces them from 4.4-IV1 on (KIP-1276).
const KAFKA_SUBNETS: (&str, i16) = ("metadata.version", 32);

/// Asks `broker`, or any broker. `None` from Kafka.
pub async fn describe(admin: &Admin, broker: Option<i32>) -> Result<Option<Access>, Error> {
    match call_broker(admin, broker, &Request::DescribeAccess).await {
        Ok(Response::Access(access)) => Ok(Some(access)),
        Ok(_) => Err(Error::InvalidResponse),
        Err(Error::Unsupported) => Ok(None),
        Err(Error::Refused { code, .. }) if code == ErrorCode::InvalidRequest.code() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The kinds of resource for which a broker decides from another address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ResourceKind {
    Topic,
    Group,
}

/// For each of `names`, the operations that the caller could perform from `address`. They need not exist, and the broker records no
/// denial. `None` from Kafka.
pub async fn operations_from(
    admin: &Admin,
    address: IpAddr,
    kind: ResourceKind,
    names: &[String],
) -> Result<Option<Vec<Vec<AclOperation>>>, Error> {
    let known = |codes: Vec<i8>| codes.into_iter().filter_map(AclOperation::from_wire).collect();
    let request = match kind {
        ResourceKind::Topic => Request::DescribeTopicAccess { address, topics: names.to_vec() },
        ResourceKind::Group => Request::DescribeGroupAccess { address, groups: names.to_vec() },
    };
    match call_broker(admin, None, &request).await {
        Ok(Response::TopicAccess(codes)) if codes.len() == names.len() => Ok(Some(codes.into_iter().map(known).collect())),
        Ok(_) => Err(Error::InvalidResponse),
        Err(Error::Unsupported) => Ok(None),
        Err(Error::Refused { code, .. }) if code == ErrorCode::InvalidRequest.code() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether `acls` allow the operation on a resource with a literal name, as a broker would decide.
pub fn allows<'a>(
    acls: impl IntoIterator<Item = &'a Acl>,
    requester: &Requester<'_>,
    operation: AclOperation,
    resource: &AclResource,
) -> bool {
    let applies = |pattern: &AclResource| match pattern.pattern {
        AclPatternType::Prefixed => resource.name.starts_with(&pattern.name),
        _ => pattern.name == "*" || pattern.name == resource.name,
    };
    let rule = |acl: &'a Acl| Rule {
        principal: &acl.principal,
        host: &acl.host,
        operation: Operation(acl.operation.to_wire()),
        is_denial: acl.permission != AclPermissionType::Allow,
    };
    let applicable = acls.into_iter().filter(|acl| acl.resource.kind == resource.kind && applies(&acl.resource));
    requester.may(Operation(operation.to_wire()), applicable.map(|acl| [rule(acl)]))
}

/// Whether the cluster, which may be Kafka, enforces the subnets in its ACLs.
pub async fn enforces_subnets(admin: &Admin) -> milena_client::Result<bool> {
    let finalized = admin.describe_features(None).await?.finalized;
    Ok([MILENA_SUBNETS, KAFKA_SUBNETS].iter().any(|(name, lowest)| finalized.get(*name).is_some_and(|level| level >= lowest)))
}

//! Asks a broker who the caller is, what its ACLs can match, and what the caller may do.

use std::collections::BTreeSet;
use std::net::IpAddr;

use milena_client::ErrorCode;
use milena_client::admin::{Acl, AclOperation, AclPatternType, AclPermissionType, AclResource, Admin};
use milena_config::acl::decision::{Operation, Requester, Rule};
use serde::{Deserialize, Serialize};

use crate::extension::{Error, Request, Response, call_broker};

/// The feature whose level 1 makes Milena enforce subnets.
const MILENA_SUBNETS: (&str, i16) = ("milena.access.version", 1);
/// Kafka enforces them from 4.4-IV1 on (KIP-1276).
const KAFKA_SUBNETS: (&str, i16) = ("metadata.version", 32);

/// The most topics in one request for [`topic_operations`].
pub const TOPICS_PER_REQUEST: usize = 1000;

/// One broker's access control, as it applies to the caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Access {
    /// The caller, such as `User:alice`.
    pub principal: String,
    /// The caller's groups at its identity provider, without `Group:`.
    pub groups: Vec<String>,
    /// The caller's address, as the broker sees it.
    pub address: Option<IpAddr>,
    /// No ACL applies to the caller, because it is a super user or the broker has no authorizer.
    pub is_unrestricted: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// A listener has `milena.oauth.groups.claim.name`.
    pub has_groups: bool,
    pub enforces_subnets: bool,
    /// The SASL mechanisms that its listeners offer.
    pub mechanisms: BTreeSet<String>,
    /// Why a new subnet would be stored without effect. Empty unless the caller may describe the cluster, like the next two.
    pub subnet_obstacle: Option<String>,
    pub super_users: BTreeSet<String>,
    /// The principals of the users that this broker, its registry and its HTTP proxy log in as.
    pub node_logins: BTreeSet<String>,
}

/// Asks `broker`, or any broker. `None` from Kafka, and from releases before 0.10.0.
pub async fn describe(admin: &Admin, broker: Option<i32>) -> Result<Option<Access>, Error> {
    match call_broker(admin, broker, &Request::DescribeAccess).await {
        Ok(Response::Access(access)) => Ok(Some(access)),
        Ok(_) => Err(Error::InvalidResponse),
        Err(Error::Unsupported) => Ok(None),
        Err(Error::Refused { code, .. }) if code == ErrorCode::InvalidRequest.code() => Ok(None),
        Err(error) => Err(error),
    }
}

/// For each of `topics`, the operations that the caller could perform from `address`. The topics need not exist, and the broker records
/// no denial. `None` from Kafka, and from releases before 0.11.0.
pub async fn topic_operations(admin: &Admin, address: IpAddr, topics: &[String]) -> Result<Option<Vec<Vec<AclOperation>>>, Error> {
    let known = |codes: Vec<i8>| codes.into_iter().filter_map(AclOperation::from_wire).collect();
    match call_broker(admin, None, &Request::DescribeTopicAccess { address, topics: topics.to_vec() }).await {
        Ok(Response::TopicAccess(codes)) if codes.len() == topics.len() => Ok(Some(codes.into_iter().map(known).collect())),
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

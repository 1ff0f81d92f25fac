//! What a broker reports about its caller and its ACLs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The most topics in one request for [`topic_operations`].
pub const TOPICS_PER_REQUEST: usize = 1000;

/// One broker's access control, as it applies to the caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    /// The SASL mechanisms that its listeners offer.
    pub mechanisms: BTreeSet<String>,
    /// Empty unless the caller may describe the cluster, like the next field.
    pub super_users: BTreeSet<String>,
    /// The principals of the users that this broker, its registry and its HTTP proxy log in as.
    pub node_logins: BTreeSet<String>,
}

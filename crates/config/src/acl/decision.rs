//! The one decision whether ACLs allow an operation. The broker's authorizer, the registry and the guard of `milena apply` all call it.
//!
//! 1. A matching Deny beats every Allow.
//! 2. An Allow of Read, Write, Delete or Alter implies Describe, and one of AlterConfigs implies DescribeConfigs. A Deny implies nothing.
//! 3. `allow.everyone.if.no.acl.found` decides about a resource that no ACL applies to, whatever the ACL's principal or operation.
//! 4. An ACL for one of the client's groups counts like one for the client.
//!
//! Deliberately not here: super users, and finding the ACLs of a resource, for which the broker has an index.

use std::net::IpAddr;

use super::{GROUP_PREFIX, matches_host};

/// The principal whose ACLs apply to every client.
pub const ANY_PRINCIPAL: &str = "User:*";

/// An operation, by its number in Kafka's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation(pub i8);

/// An ACL without its resource.
#[derive(Debug, Clone, Copy)]
pub struct Rule<'a> {
    pub principal: &'a str,
    pub host: &'a str,
    pub operation: Operation,
    pub is_denial: bool,
}

/// A client that is subject to ACLs, with the settings of its cluster.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    /// Such as `User:alice`.
    pub principal: &'a str,
    /// Each is `Group:name`.
    pub groups: &'a [String],
    pub address: IpAddr,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

impl Operation {
    const ALL: Self = Self(2);
    const READ: Self = Self(3);
    const WRITE: Self = Self(4);
    const DELETE: Self = Self(6);
    const ALTER: Self = Self(7);
    const DESCRIBE: Self = Self(8);
    const DESCRIBE_CONFIGS: Self = Self(10);
    const ALTER_CONFIGS: Self = Self(11);

    fn implies(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::READ | Self::WRITE | Self::DELETE | Self::ALTER, Self::DESCRIBE) | (Self::ALTER_CONFIGS, Self::DESCRIBE_CONFIGS)
        )
    }
}

impl<'a> Requester<'a> {
    /// `patterns` has an item for each resource pattern that applies to the resource and has ACLs. An item may omit the rules of other
    /// principals than [`Requester::principals`].
    pub fn may<'r>(&self, operation: Operation, patterns: impl IntoIterator<Item = impl IntoIterator<Item = Rule<'r>>>) -> bool {
        let mut has_acls = false;
        let mut is_allowed = false;
        for rules in patterns {
            has_acls = true;
            for rule in rules.into_iter().filter(|rule| self.is_covered_by(rule, operation)) {
                if rule.is_denial {
                    return false;
                }
                is_allowed = true;
            }
        }
        if has_acls { is_allowed } else { self.allows_without_acl }
    }

    /// Whether `rule` allows or denies the operation to this client.
    pub fn is_covered_by(&self, rule: &Rule<'_>, operation: Operation) -> bool {
        let is_named = rule.operation == Operation::ALL || rule.operation == operation;
        let is_implied = !rule.is_denial && rule.operation.implies(operation);
        (is_named || is_implied) && self.principals().any(|own| own == rule.principal) && matches_host(rule.host, self.address)
    }

    /// The principals whose ACLs apply.
    pub fn principals(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        [self.principal, ANY_PRINCIPAL].into_iter().chain(self.groups.iter().map(String::as_str))
    }
}

/// The principal of the identity provider's group with this name.
pub fn group_principal(name: &str) -> String {
    format!("{GROUP_PREFIX}{name}")
}

//! Decides whether a principal may perform an operation on a resource, by the rules of Kafka's StandardAuthorizer.
//!
//! A super user may do everything. For any other client, this module finds the ACLs of the resource, and `config/acl/decision` decides.
//!
//! Deliberately not here: which operation an API needs, and logging (`requests/api/access`).
//!
//! Source: KIP-11, KIP-290, KIP-679, KIP-801, KIP-1276; semantics rule 68.

use std::net::IpAddr;
use std::sync::Arc;

use milena_config::acl::decision::{Operation, Requester, Rule, group_principal};
use milena_config::broker_config::AuthorizerConfig;
use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};

use crate::metadata::{Acl, Acls, CLUSTER_NAME};

/// What an operation is performed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resource<'a> {
    pub kind: AclResourceType,
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster as a whole.
    pub const CLUSTER: Self = Self { kind: AclResourceType::Cluster, name: CLUSTER_NAME };

    /// A topic, which need not exist.
    pub fn topic(name: &'a str) -> Self {
        Self { kind: AclResourceType::Topic, name }
    }

    /// A group of any type.
    pub fn group(id: &'a str) -> Self {
        Self { kind: AclResourceType::Group, name: id }
    }

    /// The identity of a transactional producer.
    pub fn transactional_id(id: &'a str) -> Self {
        Self { kind: AclResourceType::TransactionalId, name: id }
    }

    /// A delegation token.
    pub fn token(id: &'a str) -> Self {
        Self { kind: AclResourceType::DelegationToken, name: id }
    }

    /// The owner of delegation tokens, as `type:name`.
    pub fn user(principal: &'a str) -> Self {
        Self { kind: AclResourceType::User, name: principal }
    }
}

/// A client that is subject to ACLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// `type:name`.
    principal: Arc<str>,
    /// Each is `Group:name`.
    groups: Arc<[String]>,
    host: IpAddr,
    allow_if_no_acl: bool,
}

impl Subject {
    /// `None` for a super user. `principal` has the form `type:name`.
    pub fn new(config: &AuthorizerConfig, principal: &Arc<str>, host: IpAddr) -> Option<Self> {
        let subject = || Self {
            principal: Arc::clone(principal),
            groups: Arc::default(),
            host: host.to_canonical(),
            allow_if_no_acl: config.allow_if_no_acl,
        };
        (!config.super_users.contains(&**principal)).then(subject)
    }

    /// The same client as a member of the identity provider's groups with these names.
    #[must_use]
    pub fn in_groups(self, names: &[String]) -> Self {
        Self { groups: names.iter().map(|name| group_principal(name)).collect(), ..self }
    }

    /// Whether `acls` allow the operation.
    pub fn may(&self, acls: &Acls, operation: AclOperation, resource: Resource<'_>) -> bool {
        let requester = self.requester();
        let patterns = acls.of_resource(resource.kind, resource.name);
        let own = patterns.map(|pattern| requester.principals().flat_map(move |principal| pattern.of_principal(principal)).map(rule));
        requester.may(Operation(operation.to_wire()), own)
    }

    /// Whether `acls` allow the operation on at least one resource of a type, existing or not. This scans the ACLs of that type.
    pub fn may_on_any(&self, acls: &Acls, operation: AclOperation, kind: AclResourceType) -> bool {
        // No topic or prefix has this character, so only wildcard ACLs and the default apply to it.
        const UNNAMED: &str = "\0";
        if self.may(acls, operation, Resource { kind, name: UNNAMED }) {
            return true;
        }
        let requester = self.requester();
        let own = acls.of_type(kind).flat_map(|pattern| requester.principals().flat_map(move |principal| pattern.of_principal(principal)));
        let wanted = Operation(operation.to_wire());
        own.filter(|acl| acl.permission == AclPermissionType::Allow && requester.is_covered_by(&rule(acl), wanted)).any(|acl| {
            // A literal DENY does not cancel a prefixed ALLOW of the same name.
            let suffix = if acl.pattern_type == AclPatternType::Prefixed { UNNAMED } else { "" };
            self.may(acls, operation, Resource { kind, name: &format!("{}{suffix}", acl.resource_name) })
        })
    }

    fn requester(&self) -> Requester<'_> {
        Requester { principal: &self.principal, groups: &self.groups, address: self.host, allows_without_acl: self.allow_if_no_acl }
    }
}

fn rule(acl: &Acl) -> Rule<'_> {
    let is_denial = acl.permission == AclPermissionType::Deny;
    Rule { principal: &acl.principal, host: &acl.host, operation: Operation(acl.operation.to_wire()), is_denial }
}

#[cfg(test)]
mod model_test;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::acl_tests::{acl, id};
    use crate::metadata::{Image, Record};

    fn acls(texts: &[&str]) -> Acls {
        let mut image = Image::default();
        texts.iter().enumerate().for_each(|(nth, text)| image.apply(&Record::Acl { id: id(nth), acl: Some(acl(text)) }));
        image.acls().clone()
    }

    fn alice(host: &str, allow_if_no_acl: bool) -> Subject {
        let mut config = AuthorizerConfig::default();
        config.allow_if_no_acl = allow_if_no_acl;
        Subject::new(&config, &"User:alice".into(), host.parse().unwrap()).unwrap()
    }

    #[test]
    fn acls_combine_as_in_kafka() {
        use AclOperation::{Describe, DescribeConfigs, Read, Write};
        let cases: [(&[&str], AclOperation, bool); 19] = [
            (&[], Read, false),
            (&["ALLOW User:alice READ TOPIC orders"], Read, true),
            (&["ALLOW User:alice READ TOPIC orders"], Write, false),
            (&["ALLOW User:alice READ TOPIC orders"], Describe, true),
            (&["ALLOW User:alice ALTER_CONFIGS TOPIC orders"], DescribeConfigs, true),
            (&["ALLOW User:alice ALTER_CONFIGS TOPIC orders"], Describe, false),
            (&["ALLOW User:alice READ GROUP orders", "ALLOW User:bob READ TOPIC orders", "ALLOW User:alice READ TOPIC ord"], Read, false),
            (&["ALLOW User:* ALL TOPIC *"], Write, true),
            (&["ALLOW User:alice READ TOPIC *~"], Read, false),
            (&["ALLOW User:alice READ TOPIC ord~", "ALLOW User:alice WRITE TOPIC x~"], Read, true),
            (&["ALLOW User:alice READ TOPIC orders~"], Read, true),
            (&["ALLOW User:alice READ TOPIC orders-~"], Read, false),
            (&["ALLOW User:alice READ TOPIC orders", "DENY User:* ALL TOPIC o~"], Read, false),
            (&["ALLOW User:alice ALL TOPIC *", "DENY User:alice READ TOPIC orders"], Describe, true),
            (&["ALLOW User:alice READ TOPIC orders", "DENY User:alice DESCRIBE TOPIC *"], Describe, false),
            (&["ALLOW User:alice READ TOPIC orders 10.0.0.1"], Read, true),
            (&["ALLOW User:alice READ TOPIC orders 10.0.0.2"], Read, false),
            (&["ALLOW User:alice READ TOPIC orders", "DENY User:alice READ TOPIC orders 10.0.0.2"], Read, true),
            (&["ALLOW User:Alice READ TOPIC orders", "ALLOW Group:alice READ TOPIC orders"], Read, false),
        ];
        for (texts, operation, expected) in cases {
            assert_eq!(
                alice("10.0.0.1", false).may(&acls(texts), operation, Resource::topic("orders")),
                expected,
                "{texts:?} {operation:?}"
            );
        }
    }

    #[test]
    fn the_default_applies_only_to_resources_without_any_acl() {
        let may = |text| alice("10.0.0.1", true).may(&acls(&[text]), AclOperation::Read, Resource::topic("orders"));
        assert!(may("ALLOW User:bob READ TOPIC other") && may("DENY User:alice READ GROUP orders"));
        assert!(!may("ALLOW User:bob WRITE TOPIC orders") && !may("DENY User:bob READ TOPIC o~") && !may("ALLOW User:bob READ TOPIC *"));
    }

    #[test]
    fn hosts_are_compared_as_addresses() {
        let may = |client, host| {
            alice(client, false).may(&acls(&[&format!("ALLOW User:alice READ TOPIC t {host}")]), AclOperation::Read, Resource::topic("t"))
        };
        assert!(may("::1", "0:0:0:0:0:0:0:1") && may("::1", "::1") && may("::ffff:10.0.0.1", "10.0.0.1"));
        assert!(!may("127.0.0.1", "localhost") && !may("127.0.0.1", "::1"));
    }

    #[test]
    fn a_prefix_length_inside_a_character_matches_nothing() {
        let acls = acls(&["ALLOW User:alice READ GROUP a~", "ALLOW User:alice DESCRIBE GROUP é~"]);
        let may = |operation| alice("::1", false).may(&acls, operation, Resource::group("été"));
        assert_eq!((may(AclOperation::Read), may(AclOperation::Describe)), (false, true));
    }

    #[test]
    fn write_on_any_topic_needs_an_allow_that_no_deny_covers() {
        let cases: [(&[&str], bool); 7] = [
            (&["ALLOW User:alice READ TOPIC t", "ALLOW User:bob WRITE TOPIC t"], false),
            (&["ALLOW User:alice WRITE TOPIC t"], true),
            (&["ALLOW User:alice WRITE TOPIC t", "DENY User:alice WRITE TOPIC t"], false),
            (&["ALLOW User:alice WRITE TOPIC t~", "DENY User:alice WRITE TOPIC t"], true),
            (&["ALLOW User:alice WRITE TOPIC tt~", "DENY User:* ALL TOPIC t~"], false),
            (&["ALLOW User:alice ALL TOPIC *", "DENY User:alice WRITE TOPIC t~"], true),
            (&["ALLOW User:alice WRITE TOPIC t", "DENY User:alice WRITE TOPIC *"], false),
        ];
        for (texts, expected) in cases {
            assert_eq!(alice("::1", false).may_on_any(&acls(texts), AclOperation::Write, AclResourceType::Topic), expected, "{texts:?}");
        }
    }

    #[test]
    fn a_super_user_is_not_a_subject() {
        let mut config = AuthorizerConfig::default();
        config.super_users.insert("User:admin".to_owned());
        assert_eq!(Subject::new(&config, &"User:admin".into(), IpAddr::from([10, 0, 0, 1])), None);
    }
}

//! Which clients the host and the principal of an ACL can match. The broker, the registry and the tools share it; it is not a stable interface.
//!
//! Source: KIP-1276.

pub mod decision;

use std::net::IpAddr;

use crate::subnet::{Subnet, SubnetError};

/// The feature that has level 1 once a cluster stores an ACL with a subnet.
pub const SUBNET_FEATURE: &str = "milena.access.version";
/// What the principal of an identity provider's group begins with.
pub const GROUP_PREFIX: &str = "Group:";

/// What a cluster's ACLs can match, besides users and single addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AclSupport {
    /// False only for Kafka before 4.4.
    pub subnets: bool,
    pub groups: bool,
}

/// Why an ACL matches no client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoEffect {
    #[error("its host is not an IP address, a subnet such as 10.0.0.0/8, or *")]
    Host,
    #[error("its host is an IPv4 subnet in IPv6 notation; write it as IPv4, which also matches the clients of an IPv6 listener")]
    MappedSubnet,
    #[error("subnets need Milena or Kafka 4.4")]
    SubnetsOff,
    #[error("no listener has milena.oauth.groups.claim.name, so no client belongs to a group")]
    GroupsOff,
    #[error("its principal begins with neither User: nor Group:")]
    PrincipalType,
    #[error("the star in its principal is no wildcard; only User:* is one")]
    PrincipalStar,
    #[error("its principal has a space after a comma, which the name in a certificate never has")]
    SpacedName,
    #[error("no topic can have its name; a star is a wildcard only as the whole name, and each ACL names one topic or prefix")]
    TopicName,
}

impl AclSupport {
    /// `None` if an ACL with this principal and host can match a client. `topic` is its name or prefix, if it applies to some topics only.
    pub fn lacks_effect(self, principal: &str, host: &str, topic: Option<&str>) -> Option<NoEffect> {
        if topic.is_some_and(|name| !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))) {
            return Some(NoEffect::TopicName);
        }
        if principal.ends_with('*') && principal != "User:*" {
            return Some(NoEffect::PrincipalStar);
        }
        if is_spaced_name(principal) {
            return Some(NoEffect::SpacedName);
        }
        let is_group = principal.starts_with(GROUP_PREFIX);
        if is_group && !self.groups {
            return Some(NoEffect::GroupsOff);
        }
        if !is_group && !principal.starts_with("User:") {
            return Some(NoEffect::PrincipalType);
        }
        if host == "*" || host.parse::<IpAddr>().is_ok() {
            return None;
        }
        match host.parse::<Subnet>() {
            Ok(_) => (!self.subnets).then_some(NoEffect::SubnetsOff),
            Err(SubnetError::Mapped) => Some(NoEffect::MappedSubnet),
            Err(SubnetError::Malformed | SubnetError::PrefixTooLong) => Some(NoEffect::Host),
        }
    }
}

/// Whether the host of an ACL includes `client`.
fn matches_host(host: &str, client: IpAddr) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical() == client.to_canonical(),
        Err(_) => host == "*" || host.parse().is_ok_and(|subnet: Subnet| subnet.contains(client)),
    }
}

/// Whether it is a distinguished name as `keytool` and `openssl` print it. A comma inside a value is escaped.
fn is_spaced_name(principal: &str) -> bool {
    let is_attribute = |text: &str| text.split_once('=').is_some_and(|(key, _)| key.trim().bytes().all(|byte| byte.is_ascii_alphabetic()));
    let mut separators = principal.match_indices(", ").filter(|(at, _)| !principal[..*at].ends_with('\\'));
    principal.strip_prefix("User:").is_some_and(is_attribute) && separators.any(|(at, _)| is_attribute(&principal[at + 1..]))
}

/// Whether `host` is a valid subnet.
pub fn is_subnet(host: &str) -> bool {
    host.parse::<Subnet>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: AclSupport = AclSupport { subnets: true, groups: true };

    #[test]
    fn subnets_match_at_their_edges() {
        let cases: [(&str, &[&str], &[&str]); 13] = [
            ("10.0.0.0/8", &["10.0.0.0", "10.255.255.255", "::ffff:10.1.2.3"], &["9.255.255.255", "11.0.0.0", "::10.1.2.3", "a00::"]),
            ("127.0.0.1/8", &["127.0.0.1", "127.9.9.9"], &["128.0.0.1", "::1"]),
            ("192.168.1.128/25", &["192.168.1.128", "192.168.1.255"], &["192.168.1.127", "192.168.2.128"]),
            ("10.0.0.2/31", &["10.0.0.2", "10.0.0.3"], &["10.0.0.1", "10.0.0.4"]),
            ("10.0.0.7/32", &["10.0.0.7", "::ffff:10.0.0.7"], &["10.0.0.6", "10.0.0.8"]),
            ("0.0.0.0/0", &["0.0.0.0", "255.255.255.255", "::ffff:1.2.3.4"], &["::", "::1", "fd00::1"]),
            ("2001:db8::/32", &["2001:db8::", "2001:db8:ffff:ffff:ffff:ffff:ffff:ffff"], &["2001:db7::1", "2001:db9::", "32.1.13.184"]),
            ("2001:DB8:0:0:0:0:0:1/65", &["2001:db8::7fff:0:0:0"], &["2001:db8::8000:0:0:0"]),
            ("::1/128", &["::1"], &["::", "::2", "0.0.0.1", "127.0.0.1"]),
            ("::/0", &["::", "ffff::1"], &["1.2.3.4", "::ffff:1.2.3.4"]),
            ("::ffff:10.0.0.0/104", &[], &["10.0.0.1", "::ffff:10.0.0.1"]),
            ("10.0.0.0/33", &[], &["10.0.0.0"]),
            ("::/129", &[], &["::"]),
        ];
        for (subnet, inside, outside) in cases {
            assert_eq!(ALL.lacks_effect("User:a", subnet, None).is_some(), inside.is_empty(), "{subnet}");
            for client in inside.iter().chain(outside) {
                let address = client.parse().unwrap();
                assert_eq!(matches_host(subnet, address), inside.contains(client), "{subnet} {client}");
            }
        }
    }

    #[test]
    fn an_acl_without_effect_has_a_reason() {
        for host in ["localhost", "", "10.0.0.0/", "/8", "10.0/8", "10.0.0.0/-1", "10.0.0.0/8/8", "10.0.0.0/255.0.0.0", "10.0.0.*"] {
            assert_eq!(ALL.lacks_effect("User:a", host, None), Some(NoEffect::Host), "{host}");
        }
        for (principal, topic, expected) in [
            ("User:shop-*", None, Some(NoEffect::PrincipalStar)),
            ("Group:*", None, Some(NoEffect::PrincipalStar)),
            ("User:CN=*.example.com", Some("a.b_c-1"), None),
            ("User:CN=shop, O=Acme", None, Some(NoEffect::SpacedName)),
            ("User:CN=shop,O=Acme\\, Inc=1,C=US", None, None),
            ("User:Doe, Jane", None, None),
            ("Group:CN=shop, O=Acme", None, None),
            ("User:a", Some("a,b"), Some(NoEffect::TopicName)),
            ("User:a", Some("shop-*"), Some(NoEffect::TopicName)),
        ] {
            assert_eq!(ALL.lacks_effect(principal, "*", topic), expected, "{principal} {topic:?}");
        }
        let none = AclSupport::default();
        assert_eq!(none.lacks_effect("User:a", "10.0.0.0/8", None), Some(NoEffect::SubnetsOff));
        assert_eq!(none.lacks_effect("Group:a", "*", None), Some(NoEffect::GroupsOff));
        assert_eq!(ALL.lacks_effect("user:a", "*", None), Some(NoEffect::PrincipalType));
        assert_eq!([none.lacks_effect("User:*", "::1", None), ALL.lacks_effect("Group:a", "*", None)], [None, None]);
    }
}

//! Compares the authorizer with a model that scans every ACL and knows each host's clients from a table.

use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::*;
use crate::metadata::acl_tests::{acl, id};
use crate::metadata::{Image, Record};

const CLIENTS: [&str; 5] = ["10.0.0.1", "10.1.0.1", "::ffff:10.0.0.1", "fd00::1", "::1"];
const HOSTS: [(&str, &[&str]); 9] = [
    ("*", &CLIENTS),
    ("10.0.0.1", &["10.0.0.1", "::ffff:10.0.0.1"]),
    ("10.0.0.0/8", &["10.0.0.1", "10.1.0.1", "::ffff:10.0.0.1"]),
    ("10.1.2.3/16", &["10.1.0.1"]),
    ("fd00::/8", &["fd00::1"]),
    ("::/0", &["fd00::1", "::1"]),
    ("::ffff:10.0.0.0/104", &[]),
    ("10.0.0.0/33", &[]),
    ("localhost", &[]),
];

#[derive(Debug)]
struct Client {
    address: &'static str,
    groups: Vec<&'static str>,
    allow_if_no_acl: bool,
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let permissions = select(&["ALLOW", "ALLOW", "DENY"][..]);
    let principals = select(&["User:a", "User:b", "User:*", "Group:a", "Group:b", "Group:*", "User:Group:a"][..]);
    let operations = select(&["READ", "WRITE", "DESCRIBE", "ALL"][..]);
    let names = select(&["*", "t", "tt", "t~", "tt~", "u"][..]);
    (permissions, principals, operations, names, select(&HOSTS[..])).prop_map(|(permission, principal, operation, name, (host, _))| {
        acl(&format!("{permission} {principal} {operation} TOPIC {name} {host}"))
    })
}

fn model(acls: &[Acl], client: &Client, operation: AclOperation, topic: &str) -> bool {
    let is_of_topic = |acl: &&Acl| match acl.pattern_type {
        AclPatternType::Prefixed => topic.starts_with(&acl.resource_name),
        _ => acl.resource_name == topic || acl.resource_name == "*",
    };
    let is_of_client = |acl: &&Acl| {
        let is_member = client.groups.iter().any(|group| acl.principal == format!("Group:{group}"));
        let is_there = HOSTS.iter().any(|(host, clients)| *host == acl.host && clients.contains(&client.address));
        (is_member || ["User:a", "User:*"].contains(&&*acl.principal)) && is_there
    };
    let names = |acl: &Acl| acl.operation == AclOperation::All || acl.operation == operation;
    let own = |permission| acls.iter().filter(is_of_topic).filter(is_of_client).filter(move |acl| acl.permission == permission);
    if !acls.iter().any(|acl| is_of_topic(&acl)) {
        return client.allow_if_no_acl;
    }
    !own(AclPermissionType::Deny).any(names) && own(AclPermissionType::Allow).any(|acl| names(acl) || operation == AclOperation::Describe)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]
    #[test]
    fn every_decision_equals_the_model(
        acls in prop::collection::vec(any_acl(), 0..12),
        address in select(&CLIENTS[..]),
        groups in subsequence(vec!["a", "b"], 0..=2),
        allow_if_no_acl: bool,
    ) {
        let client = Client { address, groups, allow_if_no_acl };
        let mut image = Image::default();
        acls.iter().enumerate().for_each(|(nth, acl)| image.apply(&Record::Acl { id: id(nth), acl: Some(acl.clone()) }));
        let mut config = AuthorizerConfig::default();
        config.allow_if_no_acl = allow_if_no_acl;
        let groups: Vec<String> = client.groups.iter().map(|group| (*group).to_owned()).collect();
        let subject = Subject::new(&config, &"User:a".into(), address.parse().unwrap()).unwrap().in_groups(&groups);
        // One topic for each distinct set of patterns.
        let topics = ["t", "tt", "tx", "ttx", "u", "x"];
        for operation in [AclOperation::Read, AclOperation::Write, AclOperation::Describe] {
            let expected = topics.map(|topic| model(&acls, &client, operation, topic));
            prop_assert_eq!(topics.map(|topic| subject.may(image.acls(), operation, Resource::topic(topic))), expected);
            prop_assert_eq!(subject.may_on_any(image.acls(), operation, AclResourceType::Topic), expected.contains(&true));
        }
    }
}

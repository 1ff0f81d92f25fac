//! Describes this broker's access control: for the requests `describe_access` and `describe_topic_access`, and for the health report.

use std::net::IpAddr;

use milena_config::acl::NoEffect;
use milena_config::settings::Settings;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::access::{Access, TOPICS_PER_REQUEST};
use milena_reports::health::AclsWithoutEffect;
use milena_security::jaas;
use milena_support::CollectByInsert;

use super::{Operation, Resource, are_acls_loaded};
use crate::api::context::{Broker, Context};

/// How many ACLs the health report names for each reason.
const EXAMPLES_MAX: usize = 5;

pub(in crate::api) fn describe(context: &Context<'_>) -> Access {
    let security = &context.node.cluster.security;
    let mut access = Access { principal: context.principal().to_string(), ..Access::default() };
    access.groups.clone_from(&context.principal().login.groups);
    access.address = Some(context.facts.peer.ip().to_canonical());
    access.is_unrestricted = context.subject().is_none();
    access.allows_without_acl = context.broker.access.allows_without_acl();
    access.has_groups = security.has_groups();
    for (_, listener) in security.listeners() {
        access.mechanisms.extend(listener.mechanisms.iter().map(|offer| offer.mechanism.to_owned()));
    }
    if context.allows_silently(Operation::Describe, Resource::CLUSTER) {
        access.super_users = context.broker.access.config.iter().flat_map(|config| &config.super_users).cloned().collect_by_insert();
        let users = security.scram_users().into_iter().chain(service_users(&context.node.config.settings));
        access.node_logins = users.map(|user| format!("User:{user}")).collect_by_insert();
    }
    access
}

/// The numbers of the operations that the caller could perform on each resource from `address`. Nothing is logged or remembered, so the
/// address has no effect on the caller's other requests.
pub(in crate::api) fn operations_from(
    context: &Context<'_>,
    address: IpAddr,
    names: &[String],
    resource: fn(&str) -> Resource<'_>,
) -> Result<Vec<Vec<i8>>, Refusal> {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    if names.len() > TOPICS_PER_REQUEST {
        return Err(Refusal::because(ErrorCode::PolicyViolation, &format_args!("a request may name {TOPICS_PER_REQUEST} topics")));
    }
    let subject = context.broker.access.config.as_ref().and_then(|config| context.caller.subject_at(config, address));
    let is_loaded = are_acls_loaded(context.broker);
    let image = context.node.image();
    let allowed = |name: &String| {
        let may = |operation: &Operation| subject.as_ref().is_none_or(|it| is_loaded && it.may(image.acls(), *operation, resource(name)));
        [Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            .into_iter()
            .filter(may)
            .map(Operation::to_wire)
            .collect()
    };
    Ok(names.iter().map(allowed).collect())
}

/// The users as which the registry and the HTTP proxy of this process log in.
fn service_users(settings: &Settings) -> impl Iterator<Item = String> {
    let services =
        [("registry", milena_config::registry::is_enabled(settings)), ("http.proxy", milena_config::http_proxy::is_enabled(settings))];
    services.into_iter().filter(|(_, is_enabled)| *is_enabled).filter_map(|(service, _)| {
        let option = |name: &str| settings.others().get(&format!("{service}.client.{name}"));
        let of_entry = || Some(jaas::parse_entries(option("sasl.jaas.config")?).ok()?.first()?.options.get("username")?.to_owned());
        option("sasl.username").map(|name| name.trim().to_owned()).or_else(of_entry)
    })
}

pub(crate) fn acls_without_effect(broker: &Broker) -> Vec<AclsWithoutEffect> {
    let node = &broker.node;
    let image = node.image();
    let mut found: Vec<(NoEffect, AclsWithoutEffect)> = Vec::new();
    for (acl, reason) in image.acls().without_effect(node.cluster.security.has_groups()) {
        let index = found.iter().position(|(known, _)| *known == reason).unwrap_or(found.len());
        if index == found.len() {
            let acls = AclsWithoutEffect {
                reason: reason.to_string(),
                remedy: remedy(reason, broker.access.allows_without_acl()),
                ..AclsWithoutEffect::default()
            };
            found.push((reason, acls));
        }
        let (_, acls) = &mut found[index];
        acls.count += 1;
        if acls.examples.len() < EXAMPLES_MAX {
            acls.examples.push(acl.to_string());
        }
    }
    found.into_iter().map(|(_, acls)| acls).collect()
}

fn remedy(reason: NoEffect, allows_without_acl: bool) -> String {
    let action = match reason {
        NoEffect::GroupsOff => "Set milena.oauth.groups.claim.name on the OAuth listener of every broker, or remove these ACLs.",
        _ => "Add corrected ACLs, and remove these.",
    };
    let caution = " A resource that loses its last ACL is open to everyone, because of allow.everyone.if.no.acl.found.";
    format!("{action} `milena acls --list` shows all of them.{}", if allows_without_acl { caution } else { "" })
}

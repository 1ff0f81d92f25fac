//! Refuses to start if a variable that lost to another source asked for more protection than the node would have.

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use super::listeners::{self, Endpoint};
use super::merge::Merge;
use crate::broker::METRICS_SECURITY_PROTOCOL;
use crate::dynamic::base_row;
use crate::listener::SecurityProtocol;
use crate::properties::Properties;
use crate::providers;
use crate::security::{self, ALLOW_EVERYONE, CLIENT_AUTH, SUPER_USERS};

const ADVERTISED: &str = "advertised.listeners";
const AUTHORIZER: &str = "authorizer.class.name";

/// Whether `name` decides who can log in or what they can do. The options that assign protocols to Kafka ports are not included.
pub(super) fn is_security_option(name: &str) -> bool {
    security::is_known(name)
        || security::is_default_trust_store(name)
        || providers::is_declaration(name)
        || name.ends_with(security::JAAS_FILE)
        || name.starts_with("milena.ssl.")
        || name == METRICS_SECURITY_PROTOCOL.row.name
        || [AUTHORIZER, SUPER_USERS, ALLOW_EVERYONE, crate::security::KRB5_FILE].contains(&name)
}

pub(super) fn refuse_weakened(merge: &mut Merge<'_>) {
    let mut overridden = std::mem::take(&mut merge.overridden);
    // Compose substitutes an empty string for a variable that is unset, so an empty value requests nothing.
    overridden.retain(|lost| !lost.value.trim().is_empty());
    let mut requested = merge.properties.clone();
    overridden.iter().rev().for_each(|lost| requested.set(&lost.name, &lost.value));
    // Apache's and Confluent's images derive `listeners` from the advertised ones.
    let is_derived = ["KAFKA_LISTENERS", "KAFKA_CFG_LISTENERS", "MILENA_LISTENERS"].iter().all(|name| merge.variable(name).is_none());
    if let Some(lost) = overridden.iter().find(|lost| is_derived && lost.name == ADVERTISED) {
        requested.set("listeners", &lost.value);
    }
    let ports_are_weaker = has_weaker_port(&merge.properties, &requested);
    for lost in overridden {
        let (wanted, actual) = (lost.value.trim(), merge.properties.get(&lost.name).unwrap_or_default().trim());
        let is_weaker = match listeners::OPTIONS.contains(&lost.name.as_str()) || is_derived && lost.name == ADVERTISED {
            true => ports_are_weaker,
            false if listeners::INTER_BROKER.contains(&lost.name.as_str()) => {
                let used = listeners::protocol_of(&merge.properties, &listeners::inter_broker(&merge.properties));
                is_weaker_protocol(used, listeners::protocol_of(&requested, wanted))
            }
            false => is_security_option(&lost.name) && may_be_weaker(&lost.name, wanted, actual),
        };
        if is_weaker && wanted != actual {
            let (variable, name) = (lost.variable, lost.name);
            merge.refuse(format_args!(
                "{variable} is overridden by another value of `{name}`, which could leave the node more open; remove one of the two, or \
                 make them agree"
            ));
        }
    }
}

/// Whether a listener in `actual` lacks the TLS or SASL of its counterpart in `requested`. A listener of either side that has no
/// counterpart is compared with all those of the other side.
fn has_weaker_port(actual: &Properties, requested: &Properties) -> bool {
    let (actual, requested) = (listeners::endpoints(actual), listeners::endpoints(requested));
    let is_same = |a: &Endpoint, b: &Endpoint| a.name == b.name || a.port.is_some_and(|port| port != 0 && Some(port) == b.port);
    let is_unmatched = |endpoint: &Endpoint, others: &[Endpoint]| !others.iter().any(|other| is_same(endpoint, other));
    let is_compared = |found: &Endpoint, wanted: &Endpoint| {
        is_same(found, wanted)
            || found.is_controller == wanted.is_controller && (is_unmatched(wanted, &actual) || is_unmatched(found, &requested))
    };
    requested
        .iter()
        .any(|wanted| actual.iter().any(|found| is_weaker_protocol(found.protocol, wanted.protocol) && is_compared(found, wanted)))
}

fn is_weaker_protocol(actual: SecurityProtocol, wanted: SecurityProtocol) -> bool {
    wanted.has_tls() && !actual.has_tls() || wanted.has_sasl() && !actual.has_sasl()
}

/// Where two values cannot be ranked, as two trust stores cannot, any difference counts.
fn may_be_weaker(name: &str, wanted: &str, actual: &str) -> bool {
    let adds = |separator: char| {
        let set = |list: &str| {
            list.split(separator).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()).collect_by_insert::<BTreeSet<_>>()
        };
        !set(actual).is_subset(&set(wanted))
    };
    let strictness = |value: &str| ["requested", "required"].iter().position(|level| level.eq_ignore_ascii_case(value));
    match base_row(name).map_or(name, |row| row.name) {
        AUTHORIZER | "ssl.endpoint.identification.algorithm" => actual.is_empty(),
        ALLOW_EVERYONE => actual.eq_ignore_ascii_case("true") && !wanted.eq_ignore_ascii_case("true"),
        SUPER_USERS => adds(';'),
        CLIENT_AUTH => strictness(actual) < strictness(wanted),
        "sasl.enabled.mechanisms" | "ssl.enabled.protocols" | "ssl.cipher.suites" => actual.is_empty() || adds(','),
        name if name == METRICS_SECURITY_PROTOCOL.row.name => {
            is_weaker_protocol(listeners::parse_protocol(actual), listeners::parse_protocol(wanted))
        }
        // The node's own key, and how a store is opened, admit nobody.
        name => !(name.starts_with("ssl.keystore.") || [".password", ".type", "Password", "Type"].iter().any(|end| name.ends_with(end))),
    }
}

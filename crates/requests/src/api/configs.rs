//! What the calls about configs share: which resource is meant, and what is refused before the controller is asked.
//!
//! Source: KIP-133, KIP-226, KIP-339; semantics rule 43; observed 28, 30.

use std::collections::{BTreeMap, BTreeSet};

use milena_config::dynamic;
use milena_config::group::DEAD_LETTER_TOPIC_NAME;
use milena_engine::metadata::{AlterConfigs, ConfigChange, ConfigKind, ConfigResource};
use milena_engine::types::BrokerId;
use milena_node::observability::loggers::LoggerChange;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::config_forwarding;
use crate::api::context::{Context, ListenerKind};

/// Kafka's number of the resource that loggers are; their levels are a broker's own and stored nowhere.
pub(super) const BROKER_LOGGER: i8 = 8;

/// A resource as the wire names it.
pub(super) type Named = (i8, String);

/// What one resource of a request asks for; refused already, or to be tried.
pub(super) enum Asked {
    Refused(Refusal),
    Stored(ConfigResource, ConfigChange),
    Loggers(Vec<LoggerChange>),
}

pub(super) fn invalid(why: impl ToString) -> Refusal {
    Refusal::because(ErrorCode::InvalidRequest, &why)
}

/// Does what `resources` ask for; the result of each under its name, in the order asked. One that comes twice is refused.
pub(super) async fn perform_each<R>(
    context: &Context<'_>,
    resources: Vec<R>,
    validate_only: bool,
    named: impl Fn(&R) -> Named,
    from_wire: impl Fn(&Context<'_>, R) -> Result<Asked, Refusal>,
) -> Vec<(Named, Result<(), Refusal>)> {
    let names: Vec<Named> = resources.iter().map(named).collect();
    let mut seen = BTreeSet::new();
    let twice: BTreeSet<&Named> = names.iter().filter(|name| !seen.insert(*name)).collect_by_insert();
    let ask = |(name, resource): (&Named, R)| match twice.contains(name) {
        true => Asked::Refused(invalid("the request names this resource more than once")),
        false => authorize(context, Operation::AlterConfigs, name.0, &name.1)
            .and_then(|()| from_wire(context, resource))
            .and_then(|asked| authorize_dead_letter_topic(context, &asked).map(|()| asked))
            .unwrap_or_else(Asked::Refused),
    };
    let asked = names.iter().zip(resources).map(ask).collect();
    let results = perform(context, asked, validate_only).await;
    names.into_iter().zip(results).collect()
}

/// Topics and groups have their own ACLs. Brokers, loggers and client metrics belong to the cluster.
pub(super) fn authorize(context: &Context<'_>, operation: Operation, kind: i8, name: &str) -> Result<(), Refusal> {
    let resource = match ConfigKind::from_number(kind) {
        Some(ConfigKind::Topic) => Resource::topic(name),
        Some(ConfigKind::Group) => Resource::group(name),
        Some(ConfigKind::Broker | ConfigKind::ClientMetrics) | None => Resource::CLUSTER,
    };
    context.authorize(operation, resource)
}

/// Requires Write on the dead-letter topic from the caller, because the broker produces dead letters under its own principal.
fn authorize_dead_letter_topic(context: &Context<'_>, asked: &Asked) -> Result<(), Refusal> {
    let Asked::Stored(ConfigResource { kind: ConfigKind::Group, .. }, change) = asked else { return Ok(()) };
    let option = DEAD_LETTER_TOPIC_NAME.row.name;
    let topic = match change {
        ConfigChange::Replace(settings) => settings.iter().find(|(name, _)| name == option).map(|(_, topic)| topic),
        ConfigChange::Each(operations) => operations.iter().find_map(|(name, operation)| match operation {
            dynamic::Operation::Set(topic) | dynamic::Operation::Append(topic) => (name == option).then_some(topic),
            dynamic::Operation::Delete | dynamic::Operation::Subtract(_) => None,
        }),
    };
    let Some(topic) = topic.map(|topic| topic.trim()).filter(|topic| !topic.is_empty()) else { return Ok(()) };
    let reason = || format!("setting {option} needs the Write permission on the topic that it names");
    context.authorize(Operation::Write, Resource::topic(topic)).map_err(|denial| Refusal::because(denial.error, &reason()))
}

/// The stored resource that is meant. A broker takes settings for all brokers or for itself, a controller for any broker.
pub(super) fn resource(context: &Context<'_>, kind: i8, name: &str) -> Result<ConfigResource, Refusal> {
    let kind = ConfigKind::from_number(kind).ok_or_else(|| invalid(format!("Unknown resource type {kind}")))?;
    if kind == ConfigKind::Broker && !name.is_empty() {
        // However the number was written, the settings are found under one name.
        return Ok(ConfigResource::broker(match name.parse() {
            Ok(id) if context.listener_kind() == ListenerKind::Controller => BrokerId(id),
            _ => check_is_this_broker(context, name).map(|()| context.node.id())?,
        }));
    }
    Ok(ConfigResource { kind, name: name.to_owned() })
}

pub(super) fn check_is_this_broker(context: &Context<'_>, name: &str) -> Result<(), Refusal> {
    let me = context.node.config.node_id;
    match name.parse::<i32>() {
        Ok(id) if id == me => Ok(()),
        Ok(id) => Err(invalid(format!("this is broker {me}; send requests about broker {id} to that broker"))),
        Err(_) => Err(invalid(format!("`{name}` is not a numeric broker id"))),
    }
}

/// Each name once, each with a value where it needs one.
pub(super) fn check_names<'a>(settings: impl Iterator<Item = (&'a str, bool)>) -> Result<(), Refusal> {
    let (mut seen, mut missing, mut twice) = (BTreeSet::new(), vec![], false);
    for (name, has_what_it_needs) in settings {
        twice |= !seen.insert(name);
        if !has_what_it_needs {
            missing.push(name);
        }
    }
    if !missing.is_empty() {
        return Err(invalid(format!("Null value not supported for : {}", missing.join(","))));
    }
    if twice { Err(invalid("Error due to duplicate config keys")) } else { Ok(()) }
}

async fn perform(context: &Context<'_>, asked: Vec<Asked>, validate_only: bool) -> Vec<Result<(), Refusal>> {
    let (mut results, mut stored, mut places) = (BTreeMap::new(), vec![], vec![]);
    let count = asked.len();
    for (place, asked) in asked.into_iter().enumerate() {
        match asked {
            Asked::Refused(refusal) => drop(results.insert(place, Err(refusal))),
            Asked::Loggers(changes) => {
                let changed = context.broker.loggers.alter(&changes, validate_only);
                results.insert(place, changed.map_err(Refusal::from));
            }
            Asked::Stored(resource, change) => {
                stored.push((resource, change));
                places.push(place);
            }
        }
    }
    if !stored.is_empty() {
        let told = config_forwarding::alter(context, AlterConfigs { resources: stored, validate_only }).await;
        results.extend(places.into_iter().zip(told));
    }
    (0..count).map(|place| results.remove(&place).unwrap_or(Ok(()))).collect()
}

//! Sends the stored part of an AlterConfigs or IncrementalAlterConfigs request to the active controller.
//!
//! The request cannot be forwarded as it came: logger levels are this broker's alone, and its own options must first be checked against
//! its own file, which the controller does not know.

use std::time::Duration;

use milena_config::dynamic::MAINTENANCE;
use milena_config::dynamic::Operation;
use milena_config::topic_config::Overrides;
use milena_config::{broker, security};
use milena_control::cluster::forward::Patience;
use milena_control::cluster::link::Location;
use milena_engine::metadata::{AlterConfigs, ConfigChange, ConfigResource};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::{alter_configs_request as replace, incremental_alter_configs_request as each};
use milena_support::CollectByInsert;

use super::forwarding::{self, Route};
use crate::api::context::Context;

const PUBLICATION_LIMIT: Duration = Duration::from_millis(500);
const PUBLICATION_POLL: Duration = Duration::from_millis(2);

type Outcome = Result<(), Refusal>;

/// Returns one outcome per resource, in the order asked. All changes are of the kind that `context`'s request makes.
pub(super) async fn alter(context: &Context<'_>, mut ask: AlterConfigs) -> Vec<Outcome> {
    let cluster = &context.node.cluster;
    let own = ConfigResource::broker(cluster.node);
    let refused = match ask.resources.iter().enumerate().find(|(_, (resource, _))| *resource == own) {
        Some((place, (_, change))) => check_own(context, change).await.err().map(|refusal| (place, refusal)),
        None => None,
    };
    if let Some((place, _)) = &refused {
        ask.resources.remove(*place);
    }
    let begins_maintenance = |(resource, change): &(ConfigResource, ConfigChange)| match change {
        ConfigChange::Each(operations) => *resource == own && operations.iter().any(|(name, _)| name == MAINTENANCE),
        ConfigChange::Replace(settings) => *resource == own && settings.iter().any(|(name, _)| name == MAINTENANCE),
    };
    let hands_over =
        !ask.validate_only && !context.node.image().is_in_maintenance(cluster.node) && ask.resources.iter().any(begins_maintenance);
    let handover = if hands_over { Some(context.broker.replicas.begin_handover().await) } else { None };
    let mut outcomes = if ask.resources.is_empty() { vec![] } else { send(context, ask).await };
    if handover.is_some() {
        // The controller may answer before this broker has given up its leaderships.
        let deadline = context.node.monotonic() + PUBLICATION_LIMIT;
        while !context.node.image().is_in_maintenance(cluster.node) && context.node.monotonic() < deadline {
            context.node.os.clock.sleep(PUBLICATION_POLL).await;
        }
    }
    if let Some((place, error)) = refused {
        outcomes.insert(place, Err(error));
    }
    outcomes
}

/// A change of TLS or SASL options is tried out, so that one which would not load is never stored.
async fn check_own(context: &Context<'_>, change: &ConfigChange) -> Outcome {
    let cluster = &context.node.cluster;
    let old = context.node.image().configs(&ConfigResource::broker(cluster.node)).cloned().unwrap_or_default();
    let (touches_security, new) = match change {
        ConfigChange::Replace(settings) => {
            let new: Overrides = settings.iter().cloned().collect_by_insert();
            (old.keys().chain(new.keys()).any(|name| security::is_known(name)), new)
        }
        ConfigChange::Each(operations) => {
            let mut new = Overrides::clone(&old);
            // The controller reports an operation that does not apply.
            operations.iter().for_each(|(name, operation)| drop(operation.apply(name, broker::row(name), None, &mut new)));
            (operations.iter().any(|(name, _)| security::is_known(name)), new)
        }
    };
    if touches_security || cluster.link.locate() != Location::Local {
        cluster.check_own_options(change)?;
    }
    if touches_security {
        cluster.security.check_dynamic_options(new).await.map_err(|error| Refusal::because(ErrorCode::InvalidRequest, &error))?;
    }
    Ok(())
}

async fn send(context: &Context<'_>, ask: AlterConfigs) -> Vec<Outcome> {
    let count = ask.resources.len();
    let (replacements, changes) = to_wire(&ask);
    let route = if changes.resources.is_empty() {
        let route = forwarding::route(context, &replacements, Patience::Endless).await;
        route.map(|response| response.responses.into_iter().map(|one| outcome(one.error_code, one.error_message)).collect())
    } else {
        let route = forwarding::route(context, &changes, Patience::Endless).await;
        route.map(|response| response.responses.into_iter().map(|one| outcome(one.error_code, one.error_message)).collect())
    };
    let mut outcomes: Vec<Outcome> = match route {
        Route::Answered(outcomes) => outcomes,
        Route::Local(forward) => match async { forward?.alter_configs(ask).await }.await {
            Ok(results) => results.into_iter().map(|result| result.map_err(Refusal::from)).collect(),
            Err(error) => vec![Err(error.into()); count],
        },
    };
    // A resource that the controller left out has not been changed.
    outcomes.resize(count, Err(Refusal::of(ErrorCode::UnknownServerError)));
    outcomes
}

fn outcome(error_code: i16, message: Option<String>) -> Outcome {
    match ErrorCode::from_i16(error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        error => Err(Refusal { message, ..Refusal::of(error) }),
    }
}

fn to_wire(ask: &AlterConfigs) -> (replace::AlterConfigsRequest, each::IncrementalAlterConfigsRequest) {
    let mut replacements = replace::AlterConfigsRequest { validate_only: ask.validate_only, ..Default::default() };
    let mut changes = each::IncrementalAlterConfigsRequest { validate_only: ask.validate_only, ..Default::default() };
    for (resource, change) in &ask.resources {
        let (resource_type, resource_name) = (resource.kind as i8, resource.name.clone());
        match change {
            ConfigChange::Replace(settings) => {
                let config = |(name, value)| replace::AlterableConfig { name, value: Some(value), ..Default::default() };
                let configs = settings.iter().cloned().map(config).collect();
                replacements.resources.push(replace::AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() });
            }
            ConfigChange::Each(operations) => {
                let configs = operations.iter().cloned().map(operation_to_wire).collect();
                changes.resources.push(each::AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() });
            }
        }
    }
    (replacements, changes)
}

fn operation_to_wire((name, operation): (String, Operation)) -> each::AlterableConfig {
    let (config_operation, value) = match operation {
        Operation::Set(value) => (0, Some(value)),
        Operation::Delete => (1, None),
        Operation::Append(value) => (2, Some(value)),
        Operation::Subtract(value) => (3, Some(value)),
    };
    each::AlterableConfig { name, config_operation, value, ..Default::default() }
}

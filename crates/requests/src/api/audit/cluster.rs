//! The audit events of the requests that change options, features, brokers and voters.

use std::collections::{BTreeMap, BTreeSet};

use milena_config::broker::AUDIT_ENABLE;
use milena_engine::metadata::{ConfigKind, ConfigResource, Image};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::Uuid;
use milena_protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use milena_protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use milena_protocol::messages::alter_configs_request::AlterConfigsRequest;
use milena_protocol::messages::alter_configs_response::{self, AlterConfigsResponse};
use milena_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use milena_protocol::messages::incremental_alter_configs_response::{self, IncrementalAlterConfigsResponse};
use milena_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use milena_protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use milena_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use milena_protocol::messages::unregister_broker_response::UnregisterBrokerResponse;
use milena_protocol::messages::update_features_request::UpdateFeaturesRequest;
use milena_protocol::messages::update_features_response::UpdateFeaturesResponse;
use milena_reports::audit::{Activity, Change, HIDDEN, Resource};
use milena_support::CollectByInsert;
use serde_json::{Map, Value, json};

use super::{Audited, conclude_by_name, outcome};
use crate::api::context::Context;
use crate::api::denied::Denied;
use crate::api::quorum_leader::is_forwarded;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

fn kind_name(resource_type: i8) -> &'static str {
    match resource_type {
        TOPIC => "Topic",
        BROKER => "Broker",
        BROKER_LOGGER => "BrokerLogger",
        CLIENT_METRICS => "ClientMetrics",
        GROUP => "Group",
        _ => "Unknown",
    }
}

/// The value as an event shows it. That of an unknown option is hidden too, since it may be a secret under a mistyped name.
fn shown(resource_type: i8, name: &str, value: Option<&str>) -> Value {
    let row = match resource_type {
        TOPIC => milena_config::topic::row(name),
        BROKER => milena_config::broker::row(name),
        CLIENT_METRICS => milena_config::client_metrics::row(name),
        GROUP => milena_config::group::row(name),
        BROKER_LOGGER => return value.into(),
        _ => None,
    };
    value.map(|value| if row.is_some_and(|row| !row.sensitive()) { value } else { HIDDEN }).into()
}

pub(super) fn shown_for_topic(name: &str, value: Option<&str>) -> Value {
    shown(TOPIC, name, value)
}

/// `None` also for a resource that is in `seen`, so that a request cannot multiply large values by repeating its name.
fn current_options<'a>(
    image: &'a Image,
    (resource_type, name): (i8, &'a str),
    seen: &mut BTreeSet<(i8, &'a str)>,
) -> Option<&'a BTreeMap<String, String>> {
    if !seen.insert((resource_type, name)) {
        return None;
    }
    let kind = match resource_type {
        TOPIC => ConfigKind::Topic,
        // Other names hold the cluster's own state.
        BROKER if name.is_empty() || name.parse::<i32>().is_ok() => ConfigKind::Broker,
        CLIENT_METRICS => ConfigKind::ClientMetrics,
        GROUP => ConfigKind::Group,
        _ => return None,
    };
    image.configs(&ConfigResource { kind, name: name.to_owned() }).map(AsRef::as_ref)
}

fn configured(resource_type: i8, name: &str) -> Resource {
    Resource::new(kind_name(resource_type), if resource_type == BROKER && name.is_empty() { "<default>" } else { name })
}

/// `results` are the type and name of each resource, with its error code.
fn conclude_configs<'a>(change: &mut Change, results: impl Iterator<Item = (i8, &'a str, i16)>) {
    let failed = results.filter(|(.., code)| *code != 0).map(|(kind, name, code)| (configured(kind, name), code));
    let errors: BTreeMap<_, _> = failed.map(|(resource, code)| ((resource.kind, resource.name), code)).collect_by_insert();
    for resource in &mut change.resources {
        resource.outcome = outcome(errors.get(&(resource.kind.clone(), resource.name.clone())).copied().unwrap_or(0));
    }
}

fn enables_audit(resource_type: i8, name: &str, value: Option<&str>) -> bool {
    resource_type == BROKER && name == AUDIT_ENABLE.row.name && value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

impl Audited for AlterConfigsRequest {
    type Response = AlterConfigsResponse;
    const IS_REPAIR: bool = true;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let (image, mut seen) = (context.node.image(), BTreeSet::new());
        let resources = self.resources.iter().map(|asked| {
            let (kind, current) = (asked.resource_type, current_options(&image, (asked.resource_type, &asked.resource_name), &mut seen));
            let old: Map<_, _> =
                current.into_iter().flatten().map(|(name, value)| (name.clone(), shown(kind, name, Some(value)))).collect();
            let new: Map<_, _> = asked.configs.iter().map(|it| (it.name.clone(), shown(kind, &it.name, it.value.as_deref()))).collect();
            configured(kind, &asked.resource_name).from(old.into()).to(new.into())
        });
        (!self.validate_only).then(|| Change::new("AlterConfigs", Activity::Update, resources.collect()))
    }

    fn conclude(response: &AlterConfigsResponse, change: &mut Change) {
        conclude_configs(change, response.responses.iter().map(|it| (it.resource_type, it.resource_name.as_str(), it.error_code)));
    }

    fn refused(self, _: i16, refusal: Refusal) -> AlterConfigsResponse {
        let responses = self.resources.into_iter().map(|asked| alter_configs_response::AlterConfigsResourceResponse {
            error_code: refusal.error.code(),
            error_message: refusal.message.clone(),
            resource_type: asked.resource_type,
            resource_name: asked.resource_name,
            ..Default::default()
        });
        AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
    }

    fn enables_audit(&self) -> bool {
        self.resources.iter().any(|asked| asked.configs.iter().any(|it| enables_audit(asked.resource_type, &it.name, it.value.as_deref())))
    }
}

impl Audited for IncrementalAlterConfigsRequest {
    type Response = IncrementalAlterConfigsResponse;
    const IS_REPAIR: bool = true;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let (image, mut seen) = (context.node.image(), BTreeSet::new());
        let resources = self.resources.iter().map(|asked| {
            let (kind, current) = (asked.resource_type, current_options(&image, (asked.resource_type, &asked.resource_name), &mut seen));
            let (mut old, mut new) = (Map::new(), Map::new());
            for option in &asked.configs {
                let before = current.and_then(|options| options.get(&option.name));
                old.entry(option.name.clone()).or_insert_with(|| shown(kind, &option.name, before.map(String::as_str)));
                let value = shown(kind, &option.name, option.value.as_deref());
                let after = match option.config_operation {
                    1 => Value::Null,
                    2 => json!({ "append": value }),
                    3 => json!({ "subtract": value }),
                    _ => value,
                };
                new.insert(option.name.clone(), after);
            }
            configured(kind, &asked.resource_name).from(old.into()).to(new.into())
        });
        (!self.validate_only).then(|| Change::new("IncrementalAlterConfigs", Activity::Update, resources.collect()))
    }

    fn conclude(response: &IncrementalAlterConfigsResponse, change: &mut Change) {
        conclude_configs(change, response.responses.iter().map(|it| (it.resource_type, it.resource_name.as_str(), it.error_code)));
    }

    fn refused(self, _: i16, refusal: Refusal) -> IncrementalAlterConfigsResponse {
        let responses = self.resources.into_iter().map(|asked| incremental_alter_configs_response::AlterConfigsResourceResponse {
            error_code: refusal.error.code(),
            error_message: refusal.message.clone(),
            resource_type: asked.resource_type,
            resource_name: asked.resource_name,
            ..Default::default()
        });
        IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
    }

    fn enables_audit(&self) -> bool {
        self.resources.iter().any(|asked| asked.configs.iter().any(|it| enables_audit(asked.resource_type, &it.name, it.value.as_deref())))
    }
}

impl Audited for UpdateFeaturesRequest {
    type Response = UpdateFeaturesResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let image = context.node.image();
        let resources = self.feature_updates.iter().map(|update| {
            let old = json!({ "level": image.feature_level(&update.feature) });
            Resource::new("Feature", &update.feature).from(old).to(json!({ "level": update.max_version_level }))
        });
        (!self.validate_only).then(|| Change::new("UpdateFeatures", Activity::Update, resources.collect()))
    }

    fn conclude(response: &UpdateFeaturesResponse, change: &mut Change) {
        change.outcome = outcome(response.error_code);
        conclude_by_name(change, response.results.iter().map(|result| (&result.feature, result.error_code)));
    }

    fn refused(self, version: i16, refusal: Refusal) -> UpdateFeaturesResponse {
        self.denied(version, refusal)
    }
}

/// For a request about one node, whose response has one error code.
macro_rules! about_node {
    ($request:ty, $response:ty, $operation:literal, $activity:ident, $resource:expr) => {
        impl Audited for $request {
            type Response = $response;
            const IS_REPAIR: bool = true;

            fn change(&self, context: &Context<'_>) -> Option<Change> {
                if is_forwarded(context, &self.unknown_tagged_fields) {
                    return None;
                }
                let resource: fn(&Self) -> Resource = $resource;
                Some(Change::new($operation, Activity::$activity, vec![resource(self)]))
            }

            fn conclude(response: &$response, change: &mut Change) {
                change.outcome = outcome(response.error_code);
            }

            fn refused(self, version: i16, refusal: Refusal) -> $response {
                self.denied(version, refusal)
            }
        }
    };
}

fn directory(id: Uuid) -> Value {
    json!({ "directory_id": id.to_string() })
}

about_node!(UnregisterBrokerRequest, UnregisterBrokerResponse, "UnregisterBroker", Delete, |it| Resource::new(
    "Broker",
    it.broker_id.to_string()
));
about_node!(AddRaftVoterRequest, AddRaftVoterResponse, "AddRaftVoter", Create, |it| {
    Resource::new("Voter", it.voter_id.to_string()).to(directory(it.voter_directory_id))
});
about_node!(RemoveRaftVoterRequest, RemoveRaftVoterResponse, "RemoveRaftVoter", Delete, |it| {
    Resource::new("Voter", it.voter_id.to_string()).from(directory(it.voter_directory_id))
});

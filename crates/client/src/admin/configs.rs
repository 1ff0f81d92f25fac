//! Describing and altering the configurations of topics, brokers, loggers, groups and client metrics subscriptions.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::fmt;

use milena_protocol::enums::{ConfigOperation, ConfigResourceType, ConfigSource};
use milena_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use milena_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use milena_support::CollectByInsert;

use super::routing::{ITEMS_PER_REQUEST, check, missing, routed};
use super::{Admin, Each, Effect, ItemResults};
use crate::cluster::Target;
use crate::{Error, ErrorKind, Result};

/// Something that has a configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct ConfigResource {
    pub kind: ConfigResourceType,
    pub name: String,
}

impl ConfigResource {
    pub fn new(kind: ConfigResourceType, name: impl Into<String>) -> Self {
        Self { kind, name: name.into() }
    }

    pub fn topic(name: impl Into<String>) -> Self {
        Self::new(ConfigResourceType::Topic, name)
    }

    pub fn broker(id: i32) -> Self {
        Self::new(ConfigResourceType::Broker, id.to_string())
    }

    /// The dynamic defaults of all brokers.
    pub fn broker_defaults() -> Self {
        Self::new(ConfigResourceType::Broker, "")
    }

    /// The only node that can serve this resource, if there is one.
    fn node(&self) -> Option<i32> {
        matches!(self.kind, ConfigResourceType::Broker | ConfigResourceType::BrokerLogger).then(|| self.name.parse().ok())?
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} '{}'", self.kind.name().to_lowercase(), self.name)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigEntry {
    pub name: String,
    /// `None` if the option is unset or sensitive.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub sensitive: bool,
    pub read_only: bool,
    /// Every place that sets the option, highest precedence first.
    pub synonyms: Vec<ConfigSynonym>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigSynonym {
    pub name: String,
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A change to one option.
#[derive(Debug, Clone)]
pub struct ConfigChange(AlterableConfig);

impl ConfigChange {
    pub fn set(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self::new(ConfigOperation::Set, name.into(), Some(value.into()))
    }

    /// Removes the override, so that the option takes its next source.
    pub fn delete(name: impl Into<String>) -> Self {
        Self::new(ConfigOperation::Delete, name.into(), None)
    }

    /// Adds comma-separated elements to a list option.
    pub fn append(name: impl Into<String>, elements: impl Into<String>) -> Self {
        Self::new(ConfigOperation::Append, name.into(), Some(elements.into()))
    }

    /// Removes comma-separated elements from a list option.
    pub fn subtract(name: impl Into<String>, elements: impl Into<String>) -> Self {
        Self::new(ConfigOperation::Subtract, name.into(), Some(elements.into()))
    }

    fn new(operation: ConfigOperation, name: String, value: Option<String>) -> Self {
        Self(AlterableConfig { name, config_operation: operation.to_wire(), value, ..Default::default() })
    }
}

impl Admin {
    /// Returns every option of each resource, ordered by name.
    pub async fn describe_configs(&self, resources: &[ConfigResource]) -> Result<Each<ConfigResource, Vec<ConfigEntry>>> {
        let mut by_node: BTreeMap<Option<i32>, Vec<&ConfigResource>> = BTreeMap::new();
        resources.iter().for_each(|resource| by_node.entry(resource.node()).or_default().push(resource));
        let mut results = Each::new();
        for (node, resources) in by_node {
            let mut described = match node {
                None => Ok(self.describe_configs_at(&Target::Any, &resources).await?),
                Some(id) => async { self.describe_configs_at(&self.node(id).await?, &resources).await }.await,
            };
            for resource in resources {
                results.entry(resource.clone()).or_insert_with(|| match &mut described {
                    Ok(described) => described.remove(resource).unwrap_or_else(|| Err(missing(resource))),
                    Err(error) => Err(error.clone()),
                });
            }
        }
        Ok(results)
    }

    /// Applies all of `changes` or none, and leaves the resource's other options alone.
    pub async fn alter_configs(&self, resource: &ConfigResource, changes: &[ConfigChange]) -> Result<()> {
        self.change_configs(resource, changes, Effect::Change).await
    }

    /// Checks whether [`Admin::alter_configs`] would succeed, and changes nothing.
    pub async fn validate_configs(&self, resource: &ConfigResource, changes: &[ConfigChange]) -> Result<()> {
        self.change_configs(resource, changes, Effect::ValidateOnly).await
    }

    async fn change_configs(&self, resource: &ConfigResource, changes: &[ConfigChange], effect: Effect) -> Result<()> {
        // A broker validates its own options before it forwards them. Loggers are local to each node.
        let target = match resource.node() {
            Some(id) if resource.kind == ConfigResourceType::BrokerLogger || !self.talks_to_controllers() => self.node(id).await?,
            _ => Target::Controller,
        };
        let mut results = self.change_configs_at(&target, &[(resource.clone(), changes)], effect).await?;
        results.remove(&resource.name).unwrap_or_else(|| Err(missing(resource)))
    }

    /// As [`Admin::alter_configs`] for many topics. Each topic gets all of its changes or none.
    pub async fn try_alter_topic_configs(&self, changes: &[(&str, &[ConfigChange])]) -> Result<ItemResults<String, ()>> {
        self.change_topic_configs(changes, Effect::Change).await.map(ItemResults)
    }

    /// Checks which topics [`Admin::try_alter_topic_configs`] would change, and changes nothing.
    pub async fn validate_topic_configs(&self, changes: &[(&str, &[ConfigChange])]) -> Result<Each<String, ()>> {
        self.change_topic_configs(changes, Effect::ValidateOnly).await
    }

    async fn change_topic_configs(&self, changes: &[(&str, &[ConfigChange])], effect: Effect) -> Result<Each<String, ()>> {
        let mut results = Each::new();
        for part in changes.chunks(ITEMS_PER_REQUEST) {
            let resources = Vec::from_iter(part.iter().map(|(topic, changes)| (ConfigResource::topic(*topic), *changes)));
            let mut answered = self.change_configs_at(&Target::Controller, &resources, effect).await?;
            results
                .extend(part.iter().map(|(topic, _)| (topic.to_string(), answered.remove(*topic).unwrap_or_else(|| Err(missing(topic))))));
        }
        Ok(results)
    }

    /// The results are by the resources' names.
    async fn change_configs_at(
        &self,
        target: &Target,
        changes: &[(ConfigResource, &[ConfigChange])],
        effect: Effect,
    ) -> Result<Each<String, ()>> {
        let resources = changes.iter().map(|(resource, changes)| AlterConfigsResource {
            resource_type: resource.kind.to_wire(),
            resource_name: resource.name.clone(),
            configs: changes.iter().map(|change| change.0.clone()).collect(),
            ..Default::default()
        });
        let validate_only = effect == Effect::ValidateOnly;
        self.call(
            target,
            IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only, ..Default::default() },
            |response| {
                routed(
                    response
                        .responses
                        .into_iter()
                        .map(|it| (it.resource_name, check(it.error_code, it.error_message.as_deref())))
                        .collect_by_insert(),
                )
            },
        )
        .await
    }

    /// The names of the resources of one kind, sorted. Brokers before Kafka 4.1 list only client metrics subscriptions.
    pub async fn list_config_resources(&self, kind: ConfigResourceType) -> Result<Vec<String>> {
        let build = |version| match (version, kind) {
            (0, ConfigResourceType::ClientMetrics) => Ok(ListConfigResourcesRequest::default()),
            (0, _) => Err(Error::new(ErrorKind::UnsupportedVersion, "the broker lists only client metrics resources")),
            _ => Ok(ListConfigResourcesRequest { resource_types: vec![kind.to_wire()], ..Default::default() }),
        };
        let listed = self.cluster.call(&Target::Any, self.cluster.deadline(), build, Ok).await?;
        check(listed.error_code, None)?;
        let mut names: Vec<String> = listed.config_resources.into_iter().map(|resource| resource.resource_name).collect();
        names.sort();
        Ok(names)
    }

    async fn describe_configs_at(&self, target: &Target, resources: &[&ConfigResource]) -> Result<Each<ConfigResource, Vec<ConfigEntry>>> {
        let resources = resources.iter().map(|resource| DescribeConfigsResource {
            resource_type: resource.kind.to_wire(),
            resource_name: resource.name.clone(),
            configuration_keys: None,
            ..Default::default()
        });
        let request = DescribeConfigsRequest { resources: resources.collect(), include_synonyms: true, ..Default::default() };
        let results = self.call(target, request, Ok).await?.results.into_iter().map(|result| {
            let kind = ConfigResourceType::from_wire(result.resource_type).unwrap_or(ConfigResourceType::Unknown);
            let mut entries: Vec<ConfigEntry> = result.configs.into_iter().map(entry).collect();
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            (ConfigResource::new(kind, result.resource_name), check(result.error_code, result.error_message.as_deref()).map(|()| entries))
        });
        Ok(results.collect_by_insert())
    }
}

fn entry(config: DescribeConfigsResourceResult) -> ConfigEntry {
    let source = |code| ConfigSource::from_wire(code).unwrap_or(ConfigSource::Unknown);
    let synonyms = config.synonyms.into_iter().map(|it| ConfigSynonym { name: it.name, value: it.value, source: source(it.source) });
    ConfigEntry {
        name: config.name,
        value: config.value,
        source: source(config.config_source),
        sensitive: config.is_sensitive,
        read_only: config.read_only,
        synonyms: synonyms.collect(),
    }
}

//! Creates the topics that the runtime and its connectors need.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::admin::{Admin, ConfigResource, NewTopic};
use milena_client::{ErrorCode, Uuid};
use milena_support::{ByInsert, CollectByInsert};
use tokio::time::Instant;

use crate::{Config, Error, Properties, Result};

/// How long a new topic may take to reach the broker that describes it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(30);
const PROPAGATION_POLL: Duration = Duration::from_millis(50);

/// A compacted topic that holds state.
#[derive(Debug, Clone)]
pub(crate) struct InternalTopic {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    pub(crate) replication: Replication,
    pub(crate) configs: Properties,
    /// Whether an existing topic with another `cleanup.policy` is an error.
    pub(crate) require_compaction: bool,
}

/// A replication factor, and the option to change if the cluster refuses it.
#[derive(Debug, Clone)]
pub(crate) struct Replication {
    factor: i16,
    option: String,
}

impl Replication {
    pub(crate) fn new(config: &Config, option: &str) -> Result<Self> {
        Ok(Self { factor: config.number(option)?, option: option.to_owned() })
    }
}

impl InternalTopic {
    /// Creates the topic unless it exists, and returns its partition count.
    pub(crate) async fn ensure(&self, admin: &Admin) -> Result<i32> {
        if let Some(count) = partition_count(admin, &self.name).await? {
            return self.check_compaction(admin).await.map(|()| count);
        }
        let mut configs = self.configs.clone();
        configs.insert("cleanup.policy".to_owned(), "compact".to_owned());
        create(admin, &self.name, self.partitions, &self.replication, &configs).await?;
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(count) = partition_count(admin, &self.name).await? {
                return Ok(count);
            }
            tokio::time::sleep(PROPAGATION_POLL).await;
        }
        Err(Error::retriable(format_args!("the new topic {} did not appear within {PROPAGATION_TIMEOUT:?}", self.name)))
    }

    /// Without permission to describe the topic's options, it assumes that they are right.
    async fn check_compaction(&self, admin: &Admin) -> Result<()> {
        if !self.require_compaction {
            return Ok(());
        }
        match cleanup_policy(admin, &self.name).await?.filter(|policy| policy != "compact") {
            None => Ok(()),
            Some(policy) => Err(Error::config(format_args!(
                "the topic {} has cleanup.policy={policy}, with which retention would delete its state; set cleanup.policy=compact",
                self.name
            ))),
        }
    }
}

/// Of a topic that exists. `None` without permission to describe its options.
pub(crate) async fn cleanup_policy(admin: &Admin, name: &str) -> Result<Option<String>> {
    let deadline = Instant::now() + PROPAGATION_TIMEOUT;
    loop {
        match admin.describe_configs(&[ConfigResource::topic(name)]).await?.into_values().next().transpose() {
            Ok(entries) => {
                return Ok(entries.into_iter().flatten().find(|entry| entry.name == "cleanup.policy").and_then(|entry| entry.value));
            }
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => return Ok(None),
            Err(error) if error.is_retriable() && Instant::now() < deadline => tokio::time::sleep(PROPAGATION_POLL).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// `None` if the topic does not exist.
pub(crate) async fn partition_count(admin: &Admin, name: &str) -> Result<Option<i32>> {
    match admin.describe_topics(&[name.to_owned()]).await?.remove(name).transpose() {
        Ok(described) => Ok(described.and_then(|topic| topic.partitions.len().try_into().ok()).filter(|count| *count > 0)),
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The IDs of those of the topics that exist. An ID is `None` if the broker has none, or cannot describe the topic.
pub(crate) async fn ids<'a>(admin: &Admin, names: impl IntoIterator<Item = &'a str>) -> Result<BTreeMap<String, Option<Uuid>>> {
    let names: Vec<String> = BTreeSet::by_insert(names).into_iter().map(str::to_owned).collect();
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let existing = admin.describe_topics(&names).await?.into_iter().filter_map(|(name, described)| match described {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => None,
        described => Some((name, described.ok().map(|topic| topic.id).filter(|id| !id.is_zero()))),
    });
    Ok(existing.collect_by_insert())
}

/// Succeeds if the topic exists already.
pub(crate) async fn create(admin: &Admin, name: &str, partitions: i32, replication: &Replication, configs: &Properties) -> Result<()> {
    let topic = NewTopic::new(name).partitions(partitions).replication_factor(replication.factor);
    let topic = configs.iter().fold(topic, |topic, (name, value)| topic.config(name, value));
    let Some(Err(error)) = admin.try_create_topics(&[topic]).await?.remove(name) else { return Ok(()) };
    match error.code() {
        Some(ErrorCode::TopicAlreadyExists) => Ok(()),
        Some(ErrorCode::InvalidReplicationFactor) => {
            Err(Error::config(format_args!("cannot create the topic {name} with {}={}: {error}", replication.option, replication.factor)))
        }
        Some(ErrorCode::InvalidConfig) => Err(Error::config(format_args!("cannot create the topic {name}: {error}"))),
        _ => Err(Error::from(error).context(format_args!("cannot create the topic {name}"))),
    }
}

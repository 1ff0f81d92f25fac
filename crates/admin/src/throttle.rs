//! Sets, clears and restores the broker and topic options that limit a reassignment's bandwidth (KIP-73).
//!
//! Setting stops at the first failure, but skips offline brokers and deleted topics: partitions are often moved because a broker is
//! down. Clearing and restoring try every resource, so that one failure does not leave the others throttled.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::admin::{Admin, ConfigChange, ConfigResource, ConfigSource, Reassignment};
use milena_client::{ErrorCode, TopicPartition};
use milena_support::CollectByInsert;

const REPLICATION_RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// For the sources and for the destinations.
const THROTTLED_REPLICAS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

pub type Transfers = BTreeMap<TopicPartition, Transfer>;

/// The brokers that take part in copying one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// All old replicas, because any of them may become the leader during the move.
    sources: BTreeSet<i32>,
    destinations: BTreeSet<i32>,
}

/// The changes that restore the values which [`limit_replication`] has replaced.
#[derive(Debug, Default)]
pub struct Undo(Vec<(Resource, Vec<ConfigChange>)>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    Broker(i32),
    Topic(String),
}

/// A resource whose throttle was not changed. After a timeout, the change may still take effect.
#[derive(Debug, thiserror::Error)]
pub enum ThrottleError {
    #[error("broker {broker} is offline, so its throttle is unchanged")]
    BrokerOffline { broker: i32, error: milena_client::Error },
    #[error("topic {topic} does not exist, so it has no throttle")]
    UnknownTopic { topic: String, error: milena_client::Error },
    #[error("cannot change the throttle of {resource}: {error}")]
    Failed { resource: Resource, error: milena_client::Error },
}

type Values = Vec<(&'static str, String)>;

/// Limits what the brokers of `transfers` send and receive for them. Returns the resources that were skipped.
///
/// This replaces each topic's lists of throttled replicas, so `transfers` must include the topic's reassignments in progress. If the
/// call fails or is cancelled, `undo` covers the part that was set. The brokers in `down` get no request, which could wait for a timeout.
pub async fn limit_replication(
    admin: &Admin,
    transfers: &Transfers,
    down: &BTreeSet<i32>,
    bytes_per_second: u64,
    undo: Option<&mut Undo>,
) -> Result<Vec<ThrottleError>, ThrottleError> {
    let brokers: BTreeSet<i32> =
        transfers.values().flat_map(|transfer| transfer.sources.union(&transfer.destinations)).copied().collect_by_insert();
    let mut settings = throttled_replicas(transfers);
    settings.extend(rates(&(&brokers - down), &REPLICATION_RATES, bytes_per_second));
    let mut skipped = set_all(admin, settings, undo).await?;
    skipped.extend(brokers.intersection(down).map(|id| ThrottleError::new(Resource::Broker(*id), ErrorCode::BrokerNotAvailable.into())));
    Ok(skipped)
}

/// Limits moves between the log directories of each of `brokers`. Returns the brokers that were skipped.
pub async fn limit_log_dir_moves(
    admin: &Admin,
    brokers: &BTreeSet<i32>,
    bytes_per_second: u64,
) -> Result<Vec<ThrottleError>, ThrottleError> {
    set_all(admin, rates(brokers, &[LOG_DIR_RATE], bytes_per_second), None).await
}

/// Deletes the rates of both kinds. Returns the brokers that were not changed.
#[must_use]
pub async fn clear_brokers(admin: &Admin, brokers: &BTreeSet<i32>) -> Vec<ThrottleError> {
    let changes: Vec<_> = REPLICATION_RATES.into_iter().chain([LOG_DIR_RATE]).map(ConfigChange::delete).collect();
    alter_all(admin, brokers.iter().map(|id| (Resource::Broker(*id), changes.clone())).collect()).await
}

/// Deletes the lists of throttled replicas. Returns the topics that were not changed.
#[must_use]
pub async fn clear_topics(admin: &Admin, topics: &[String]) -> Vec<ThrottleError> {
    let changes = Vec::from(THROTTLED_REPLICAS.map(ConfigChange::delete));
    alter_all(admin, topics.iter().map(|topic| (Resource::Topic(topic.clone()), changes.clone())).collect()).await
}

impl Transfer {
    /// A partition that stays on `replicas` until [`Transfer::move_to`] names its new ones.
    pub fn from_replicas(replicas: &[i32]) -> Self {
        Self { sources: replicas.iter().copied().collect_by_insert(), destinations: BTreeSet::new() }
    }

    pub fn in_progress(reassignment: &Reassignment) -> Self {
        let destinations: BTreeSet<i32> = reassignment.adding.iter().copied().collect_by_insert();
        Self { sources: reassignment.replicas.iter().copied().filter(|id| !destinations.contains(id)).collect_by_insert(), destinations }
    }

    /// Replaces the destinations with those of `replicas` that have no copy yet.
    pub fn move_to(&mut self, replicas: &[i32]) {
        self.destinations = replicas.iter().copied().filter(|id| !self.sources.contains(id)).collect_by_insert();
    }
}

impl Undo {
    /// Returns the resources that were not restored.
    #[must_use]
    pub async fn restore(mut self, admin: &Admin) -> Vec<ThrottleError> {
        self.0.reverse();
        alter_all(admin, self.0).await
    }

    async fn record(&mut self, admin: &Admin, resource: &Resource, values: &Values) -> milena_client::Result<()> {
        let config = resource.config();
        let described = admin.describe_configs(std::slice::from_ref(&config)).await?.remove(&config);
        let mut entries = described.ok_or(ErrorCode::UnknownServerError)??;
        // An inherited value must stay inherited.
        entries.retain(|entry| matches!(entry.source, ConfigSource::Topic | ConfigSource::DynamicBroker));
        let restore = |name: &str| match entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.clone()) {
            Some(value) => ConfigChange::set(name, value),
            None => ConfigChange::delete(name),
        };
        self.0.push((resource.clone(), values.iter().map(|(name, _)| restore(name)).collect()));
        Ok(())
    }
}

impl Resource {
    fn config(&self) -> ConfigResource {
        match self {
            Self::Broker(id) => ConfigResource::broker(*id),
            Self::Topic(name) => ConfigResource::topic(name),
        }
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Broker(id) => write!(formatter, "broker {id}"),
            Self::Topic(name) => write!(formatter, "topic {name}"),
        }
    }
}

impl ThrottleError {
    pub fn into_parts(self) -> (Resource, milena_client::Error) {
        match self {
            Self::BrokerOffline { broker, error } => (Resource::Broker(broker), error),
            Self::UnknownTopic { topic, error } => (Resource::Topic(topic), error),
            Self::Failed { resource, error } => (resource, error),
        }
    }

    fn new(resource: Resource, error: milena_client::Error) -> Self {
        match (resource, error.code()) {
            (Resource::Broker(broker), Some(ErrorCode::BrokerNotAvailable)) => Self::BrokerOffline { broker, error },
            (Resource::Topic(topic), Some(ErrorCode::UnknownTopicOrPartition)) => Self::UnknownTopic { topic, error },
            (resource, _) => Self::Failed { resource, error },
        }
    }
}

fn rates(brokers: &BTreeSet<i32>, options: &[&'static str], bytes_per_second: u64) -> Vec<(Resource, Values)> {
    let values: Values = options.iter().map(|option| (*option, bytes_per_second.to_string())).collect();
    brokers.iter().map(|id| (Resource::Broker(*id), values.clone())).collect()
}

/// Each topic's lists of `partition:broker` entries.
fn throttled_replicas(transfers: &Transfers) -> Vec<(Resource, Values)> {
    let mut topics: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    for (partition, transfer) in transfers {
        let lists = topics.entry(partition.topic()).or_default();
        for (entries, brokers) in lists.iter_mut().zip([&transfer.sources, &transfer.destinations]) {
            entries.extend(brokers.iter().map(|broker| format!("{}:{broker}", partition.partition())));
        }
    }
    let values = |lists: [Vec<String>; 2]| THROTTLED_REPLICAS.into_iter().zip(lists.map(|entries| entries.join(","))).collect();
    topics.into_iter().map(|(topic, lists)| (Resource::Topic(topic.to_owned()), values(lists))).collect()
}

async fn set_all(
    admin: &Admin,
    settings: Vec<(Resource, Values)>,
    mut undo: Option<&mut Undo>,
) -> Result<Vec<ThrottleError>, ThrottleError> {
    let mut skipped = Vec::new();
    for (resource, values) in settings {
        match set(admin, &resource, values, undo.as_deref_mut()).await.map_err(|error| ThrottleError::new(resource, error)) {
            Ok(()) => {}
            Err(error @ (ThrottleError::BrokerOffline { .. } | ThrottleError::UnknownTopic { .. })) => skipped.push(error),
            Err(error @ ThrottleError::Failed { .. }) => return Err(error),
        }
    }
    Ok(skipped)
}

async fn set(admin: &Admin, resource: &Resource, values: Values, undo: Option<&mut Undo>) -> milena_client::Result<()> {
    // Recorded first: a request that times out may still take effect.
    if let Some(undo) = undo {
        undo.record(admin, resource, &values).await?;
    }
    let changes: Vec<_> = values.into_iter().map(|(name, value)| ConfigChange::set(name, value)).collect();
    admin.alter_configs(&resource.config(), &changes).await
}

async fn alter_all(admin: &Admin, changes: Vec<(Resource, Vec<ConfigChange>)>) -> Vec<ThrottleError> {
    let mut unchanged = Vec::new();
    for (resource, changes) in changes {
        if let Err(error) = admin.alter_configs(&resource.config(), &changes).await {
            unchanged.push(ThrottleError::new(resource, error));
        }
    }
    unchanged
}

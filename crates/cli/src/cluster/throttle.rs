//! Sets Kafka's replication throttle for a batch of moves, and restores the previous values afterwards.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use milena_client::ErrorCode;
use milena_client::admin::{Admin, ConfigChange, ConfigResource, ConfigSource};

use super::join;
use super::plan::{BrokerState, Move};
use super::snapshot::Snapshot;

const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The changes that undo what has been set so far.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    undo: Vec<(ConfigResource, Vec<ConfigChange>)>,
}

impl Throttle {
    /// If this fails or is cancelled, [`Throttle::remove`] undoes the part that was set.
    pub(super) async fn apply(&mut self, admin: &Admin, snapshot: &Snapshot, moves: &[Move], bytes_per_second: u64) -> anyhow::Result<()> {
        let copies = || moves.iter().filter(|change| change.added().next().is_some());
        let brokers: BTreeSet<i32> = copies().flat_map(|change| change.from.iter().chain(&change.to).copied()).collect();
        for id in brokers.into_iter().filter(|id| snapshot.brokers.get(id).is_some_and(|broker| broker.state() != BrokerState::Down)) {
            self.set(admin, ConfigResource::broker(id), RATES.map(|name| (name, bytes_per_second.to_string()))).await?;
        }
        for (topic, [sources, destinations]) in throttled_replicas(copies()) {
            self.set(admin, ConfigResource::topic(topic), [(REPLICAS[0], join(sources)), (REPLICAS[1], join(destinations))]).await?;
        }
        Ok(())
    }

    /// Tries every resource even if one fails.
    pub(super) async fn remove(self, admin: &Admin) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for (resource, changes) in self.undo.iter().rev() {
            match admin.alter_configs(resource, changes).await {
                Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                    failures.push(format!("{}: {error}", describe(resource)));
                }
                Ok(()) | Err(_) => {}
            }
        }
        ensure!(failures.is_empty(), "cannot remove the throttle; delete the *.replication.throttled.* options of {}", failures.join("; "));
        Ok(())
    }

    async fn set(&mut self, admin: &Admin, resource: ConfigResource, values: [(&str, String); 2]) -> anyhow::Result<()> {
        let context = || format!("cannot throttle {}", describe(&resource));
        let mut described = admin.describe_configs(std::slice::from_ref(&resource)).await.with_context(context)?;
        let entries = described.remove(&resource).with_context(context)?.with_context(context)?;
        let restore = |name: &str| {
            let own = entries
                .iter()
                .find(|entry| entry.name == name && matches!(entry.source, ConfigSource::Topic | ConfigSource::DynamicBroker));
            own.and_then(|entry| entry.value.clone()).map_or_else(|| ConfigChange::delete(name), |value| ConfigChange::set(name, value))
        };
        // Recorded first: a request that times out may still take effect.
        self.undo.push((resource.clone(), values.iter().map(|(name, _)| restore(name)).collect()));
        admin.alter_configs(&resource, &values.map(|(name, value)| ConfigChange::set(name, value))).await.with_context(context)
    }
}

fn describe(resource: &ConfigResource) -> String {
    format!("{} {}", format!("{:?}", resource.kind).to_lowercase(), resource.name)
}

/// By topic, the `partition:broker` entries that send and those that receive. Any old replica may become the leader during the move.
fn throttled_replicas<'a>(moves: impl Iterator<Item = &'a Move>) -> BTreeMap<&'a str, [Vec<String>; 2]> {
    let mut topics: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    for change in moves {
        let [sources, destinations] = topics.entry(&change.topic).or_default();
        sources.extend(change.from.iter().map(|broker| format!("{}:{broker}", change.index)));
        destinations.extend(change.added().map(|broker| format!("{}:{broker}", change.index)));
    }
    topics
}

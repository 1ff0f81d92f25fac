//! Sets and clears the broker and topic options that limit a reassignment's bandwidth (KIP-73).

use std::collections::{BTreeMap, BTreeSet};

use milena_client::admin::{Admin, ConfigChange, ConfigResource, Reassignment};
use milena_client::{ErrorCode, TopicPartition};

use super::plan::{self, Moves, Plan, Replicas};
use crate::arguments::{join, plural};
use crate::context::Context;
use crate::failure::Result;

const REPLICATION_RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// For the sources and for the destinations.
const THROTTLED_REPLICAS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The brokers that may send a partition, and those that receive it.
pub(super) type Transfers = BTreeMap<TopicPartition, [BTreeSet<i32>; 2]>;

/// Includes the reassignments in progress, because setting a topic's lists replaces their entries.
pub(super) fn transfers(ongoing: &BTreeMap<TopicPartition, Reassignment>, current: &Replicas, plan: &Plan) -> Transfers {
    let mut transfers = Transfers::new();
    for (partition, it) in ongoing {
        let sources = it.replicas.iter().filter(|id| !it.adding.contains(id)).copied().collect();
        transfers.insert(partition.clone(), [sources, it.adding.iter().copied().collect()]);
    }
    for (partition, placement) in plan {
        let from_current = || [current[partition].iter().copied().collect(), BTreeSet::new()];
        let [sources, destinations] = transfers.entry(partition.clone()).or_insert_with(from_current);
        *destinations = placement.replicas.iter().filter(|id| !sources.contains(id)).copied().collect();
    }
    transfers
}

pub(super) async fn limit_replication(admin: &Admin, transfers: &Transfers, rate: i64, context: &mut Context) -> Result<()> {
    let mut topics: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    for (partition, sides) in transfers {
        for (entries, brokers) in topics.entry(partition.topic()).or_default().iter_mut().zip(sides) {
            entries.extend(brokers.iter().map(|broker| format!("{}:{broker}", partition.partition())));
        }
    }
    for (topic, sides) in topics {
        let changes: Vec<_> =
            THROTTLED_REPLICAS.iter().zip(sides).map(|(option, entries)| ConfigChange::set(*option, entries.join(","))).collect();
        admin.alter_configs(&ConfigResource::topic(topic), &changes).await?;
    }
    let brokers = transfers.values().flatten().flatten().copied().collect();
    alter_brokers(admin, &brokers, &REPLICATION_RATES.map(|option| ConfigChange::set(option, rate.to_string())), context).await
}

pub(super) async fn limit_directory_moves(admin: &Admin, moves: &Moves, rate: i64, context: &mut Context) -> Result<()> {
    alter_brokers(admin, &moves.keys().copied().collect(), &[ConfigChange::set(DIRECTORY_RATE, rate.to_string())], context).await
}

pub(super) async fn clear(admin: &Admin, plan: &Plan, context: &mut Context) -> Result<()> {
    let mut brokers: BTreeSet<i32> = admin.describe_cluster().await?.nodes.iter().map(|node| node.id).collect();
    brokers.extend(plan.values().flat_map(|placement| &placement.replicas));
    outln!(context, "Clearing broker-level throttles on broker{} {}", plural(brokers.len()), join(&brokers, ","));
    let changes: Vec<_> = REPLICATION_RATES.into_iter().chain([DIRECTORY_RATE]).map(ConfigChange::delete).collect();
    alter_brokers(admin, &brokers, &changes, context).await?;

    let topics = plan::topics(plan);
    outln!(context, "Clearing topic-level throttles on topic{} {}", plural(topics.len()), topics.join(","));
    // A deleted topic must not leave the others throttled.
    let mut result = Ok(());
    for topic in topics {
        result = result.and(admin.alter_configs(&ConfigResource::topic(topic), &THROTTLED_REPLICAS.map(ConfigChange::delete)).await);
    }
    Ok(result?)
}

/// Partitions are often moved because a broker is down, so an offline one is only a warning.
async fn alter_brokers(admin: &Admin, brokers: &BTreeSet<i32>, changes: &[ConfigChange], context: &mut Context) -> Result<()> {
    for broker in brokers {
        match admin.alter_configs(&ConfigResource::broker(*broker), changes).await {
            Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
                context.warn(format!("broker {broker} is offline, so its throttle is unchanged"))
            }
            altered => altered?,
        }
    }
    Ok(())
}

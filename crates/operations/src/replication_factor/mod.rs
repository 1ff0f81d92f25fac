//! Changes the replication factor of one topic.
//!
//! All reassignments start together and then need no client, so an interrupted caller leaves nothing to clean up. A later plan for the
//! same factor skips the partitions that are on their way.

mod placement;

use std::collections::{BTreeMap, BTreeSet};

use milena_client::TopicPartition;
use milena_client::admin::{Admin, ConfigResource, PartitionDescription, Reassignment, ReplicationFactorChange};
use milena_config::dynamic::MAINTENANCE;
use milena_engine::balance::{Broker, BrokerState, Disk};
use milena_support::CollectByInsert;
use serde::Serialize;

use self::placement::{Cluster, Replicas, Stored};
use crate::changes::Review;
use crate::disks;

pub const MIN_ISR_OPTION: &str = "min.insync.replicas";
pub(crate) const FEWER_REPLICAS: &str = "With fewer replicas, a partition survives the loss of fewer brokers.";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a replication factor of {factor} is below the topic's {MIN_ISR_OPTION} of {min_isr}; lower that option too")]
    BelowMinIsr { factor: usize, min_isr: usize },
    #[error("the brokers do not report the topic's {MIN_ISR_OPTION}")]
    UnknownMinIsr,
    #[error("{0} is being moved to other brokers; repeat this when `milena reassign --list` no longer shows it")]
    Moving(TopicPartition),
    #[error("{0} has no leader; start a broker that has its data")]
    Offline(TopicPartition),
    #[error("{partition} is to keep {factor} replicas, but has only {in_sync} in sync; repeat this when enough have caught up")]
    TooFewInSync { partition: TopicPartition, factor: usize, in_sync: usize },
    #[error(
        "{partition} can have only {possible} of {factor} replicas; each needs a broker of its own that runs, has disk space, and is neither \
         cordoned nor in maintenance"
    )]
    TooFewBrokers { partition: TopicPartition, factor: usize, possible: usize },
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

/// The new replica lists of the partitions that have to change.
#[derive(Debug)]
pub struct Plan {
    targets: BTreeMap<TopicPartition, Vec<i32>>,
    is_lowering: bool,
}

/// The state of a topic's reassignments.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    pub partitions: usize,
    pub moving: usize,
    /// What the new replicas have yet to copy. `None` if a broker does not report its sizes.
    pub remaining_bytes: Option<u64>,
    /// The brokers whose new replicas are unfinished.
    pub copying: BTreeSet<i32>,
    /// The numbers of replicas that the partitions have.
    pub factors: BTreeSet<usize>,
}

impl Plan {
    /// Changes nothing. `new_min_isr` is a value that the caller sets together with the factor.
    pub async fn new(admin: &Admin, topic: &str, factor: usize, new_min_isr: Option<usize>) -> Result<Self, Error> {
        let moving = admin.list_reassignments().await?;
        let mut changing = Vec::new();
        for described in admin.describe_topic(topic).await?.partitions {
            let partition = TopicPartition::new(topic, described.index);
            changing.extend(to_change(moving.get(&partition), partition, described, factor)?);
        }
        let is_lowering = changing.iter().any(|replicas| replicas.brokers.len() > factor);
        if is_lowering || new_min_isr.is_some() {
            check_min_isr(admin, topic, factor, new_min_isr).await?;
        }
        let targets = if changing.is_empty() { BTreeMap::new() } else { placement::place(&survey(admin).await?, &changing, factor)? };
        Ok(Self { targets, is_lowering })
    }

    pub fn review(&self) -> Review {
        let effect = if self.is_lowering { FEWER_REPLICAS } else { "New replicas copy the whole topic, and spread over the racks." };
        Review { consequences: Vec::from_iter((self.changes() > 0).then(|| effect.to_owned())), ..Review::default() }
    }

    /// Whether a partition loses a replica.
    pub fn is_lowering(&self) -> bool {
        self.is_lowering
    }

    /// The number of partitions that change.
    pub fn changes(&self) -> usize {
        self.targets.len()
    }

    /// After an error, some of the reassignments may have started.
    pub async fn start(&self, admin: &Admin) -> milena_client::Result<()> {
        if self.targets.is_empty() {
            return Ok(());
        }
        let targets = self.targets.iter().map(|(partition, brokers)| (partition.clone(), Some(brokers.clone()))).collect_by_insert();
        admin.try_alter_reassignments(&targets, ReplicationFactorChange::Allow).await?.into_values().collect()
    }
}

impl Progress {
    pub async fn of(admin: &Admin, topic: &str) -> milena_client::Result<Self> {
        let mut moving = admin.list_reassignments().await?;
        moving.retain(|partition, _| partition.topic() == topic);
        let partitions = admin.describe_topic(topic).await?.partitions;
        let partitions = Vec::from_iter(partitions.into_iter().map(|it| (TopicPartition::new(topic, it.index), it)));
        let mut progress = Self { partitions: partitions.len(), moving: moving.len(), ..Self::default() };
        progress.remaining_bytes = remaining_bytes(admin, &moving, &partitions).await.into_values().sum();
        for (partition, described) in &partitions {
            progress.factors.insert(described.replicas.len());
            progress
                .copying
                .extend(moving.get(partition).iter().flat_map(|it| &it.adding).filter(|broker| !described.isr.contains(broker)));
        }
        Ok(progress)
    }
}

/// What the new replicas of each moving one of `partitions` have yet to copy. `None` if a broker does not report its sizes.
pub async fn remaining_bytes(
    admin: &Admin,
    moving: &BTreeMap<TopicPartition, Reassignment>,
    partitions: &[(TopicPartition, PartitionDescription)],
) -> BTreeMap<TopicPartition, Option<u64>> {
    let involved: BTreeSet<i32> = moving.values().flat_map(|it| it.replicas.iter().copied()).collect_by_insert();
    let (storage, _) = disks::storage(admin, involved.into_iter()).await;
    let mut remaining = BTreeMap::new();
    for (partition, described) in partitions {
        let Some(reassignment) = moving.get(partition) else { continue };
        let size_on = |broker: i32| Some(storage.get(&broker)?.sizes.get(partition).copied().unwrap_or(0));
        let missing = |broker: &i32| Some(size_on(described.leader?)?.saturating_sub(size_on(*broker)?));
        remaining.insert(partition.clone(), reassignment.adding.iter().filter(|broker| !described.isr.contains(broker)).map(missing).sum());
    }
    remaining
}

/// `new_min_isr` is a value that the caller sets together with the factor.
pub(crate) async fn check_min_isr(admin: &Admin, topic: &str, factor: usize, new_min_isr: Option<usize>) -> Result<(), Error> {
    let min_isr = match new_min_isr {
        Some(min_isr) => min_isr,
        None => {
            option(admin, ConfigResource::topic(topic), MIN_ISR_OPTION).await?.and_then(|it| it.parse().ok()).ok_or(Error::UnknownMinIsr)?
        }
    };
    if factor < min_isr { Err(Error::BelowMinIsr { factor, min_isr }) } else { Ok(()) }
}

/// `None` if the partition has `factor` replicas, or will have when its reassignment ends. An unfinished change to another factor is replaced.
fn to_change(
    moving: Option<&Reassignment>,
    partition: TopicPartition,
    described: PartitionDescription,
    factor: usize,
) -> Result<Option<Replicas>, Error> {
    let brokers = match moving {
        None if described.replicas.len() == factor => return Ok(None),
        None => described.replicas,
        Some(it) if it.replicas.len() == factor + it.removing.len() => return Ok(None),
        Some(it) if !it.adding.is_empty() && !it.removing.is_empty() => return Err(Error::Moving(partition)),
        Some(it) => it.replicas.iter().copied().filter(|broker| !it.adding.contains(broker)).collect(),
    };
    match described.leader {
        Some(leader) => Ok(Some(Replicas { partition, brokers, leader, in_sync: described.isr })),
        None => Err(Error::Offline(partition)),
    }
}

/// The load comes from the log directories, which unlike the metadata include the topics that the caller may not describe.
async fn survey(admin: &Admin) -> Result<Cluster, Error> {
    // The rack of a broker that is down still counts for the spread. Kafka before 4.0 does not list such a broker.
    let nodes = match admin.describe_cluster_with_fenced().await {
        Ok(cluster) => cluster.nodes,
        Err(_) => admin.describe_cluster().await?.nodes,
    };
    let live = Vec::from_iter(nodes.iter().filter(|node| !node.fenced).map(|node| node.id));
    let (mut storage, failures) = disks::storage(admin, live.into_iter()).await;
    if let Some(refusal) = failures.into_values().find(|error| !disks::is_outage(error)) {
        return Err(refusal.into());
    }
    let mut cluster = Cluster::default();
    for node in nodes {
        let mut broker = Broker::new(node.id, node.rack, BrokerState::Down);
        if let Some(storage) = storage.remove(&node.id) {
            let maintenance = option(admin, ConfigResource::broker(node.id), MAINTENANCE).await?;
            let is_closed = storage.cordoned || maintenance.is_some_and(|value| value.eq_ignore_ascii_case("true"));
            broker.state = if is_closed { BrokerState::Cordoned } else { BrokerState::Active };
            broker.disk = storage.room.map_or(broker.disk, |room| Disk::new(room, room, 0));
            for (partition, bytes) in storage.sizes {
                let stored: &mut Stored = cluster.stored.entry(partition).or_default();
                stored.brokers.push(node.id);
                stored.bytes = stored.bytes.max(bytes);
            }
        }
        cluster.brokers.push(broker);
    }
    Ok(cluster)
}

async fn option(admin: &Admin, resource: ConfigResource, name: &str) -> milena_client::Result<Option<String>> {
    let entries = admin.describe_configs(&[resource]).await?.into_values().next().transpose()?.unwrap_or_default();
    Ok(entries.into_iter().find(|entry| entry.name == name).and_then(|entry| entry.value).map(|value| value.trim().to_owned()))
}

//! Moving the replicas of partitions to other brokers, and stopping a move.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::admin::{Admin, Each, Reassignment, ReplicationFactorChange};
use milena_client::{ErrorKind, TopicPartition};
use milena_support::{ByInsert, CollectByInsert};

use super::{Change, Result, Review, Reviewed, join, outdated, refused};
use crate::replication_factor::{self, FEWER_REPLICAS};

/// The brokers of each partition, with the preferred leader first.
pub type Replicas = BTreeMap<TopicPartition, Vec<i32>>;

pub struct Move {
    pub targets: Replicas,
    /// The [`destinations`] that the user has seen.
    pub seen: Replicas,
    pub factor_change: ReplicationFactorChange,
}

pub struct StopMove(pub TopicPartition);

impl Change for Move {
    type Outcome = Each<TopicPartition, ()>;

    async fn review(&self, admin: &Admin) -> Result<Review> {
        self.check_brokers(admin).await?;
        let current = destinations(admin, &Vec::from_iter(self.targets.keys().cloned())).await?;
        let mut review = Review::of("Replicas on other brokers are deleted when the move ends.");
        // The lowest new factor of each topic that loses replicas.
        let mut lowered = BTreeMap::new();
        for (partition, target) in &self.targets {
            let Some(current) = current.get(partition) else { return refused(format!("partition {partition} does not exist")) };
            if self.seen.get(partition).is_some_and(|seen| seen != current) {
                return outdated(partition);
            }
            if target.len() < current.len() && self.factor_change == ReplicationFactorChange::Allow {
                let lowest = lowered.entry(partition.topic()).or_insert(target.len());
                *lowest = target.len().min(*lowest);
            }
        }
        review.consequences.extend((!lowered.is_empty()).then(|| FEWER_REPLICAS.to_owned()));
        for (topic, factor) in lowered {
            if let Err(error) = replication_factor::check_min_isr(admin, topic, factor, None).await {
                review.refusals.push(format!("{topic}: {error}"));
            }
        }
        Ok(review)
    }

    async fn perform(&self, admin: &Admin, _: Reviewed) -> Result<Self::Outcome> {
        let targets = self.targets.iter().map(|(partition, brokers)| (partition.clone(), Some(brokers.clone()))).collect_by_insert();
        Ok(admin.try_alter_reassignments(&targets, self.factor_change).await?.into_map())
    }
}

impl Move {
    /// A move may name a registered broker that is offline.
    async fn check_brokers(&self, admin: &Admin) -> Result<()> {
        let cluster = match admin.describe_cluster_with_fenced().await {
            Err(error) if error.kind() == ErrorKind::UnsupportedVersion => admin.describe_cluster().await?,
            described => described?,
        };
        let known = Vec::from_iter(cluster.nodes.iter().map(|node| node.id));
        for (partition, brokers) in &self.targets {
            if let Some(id) = brokers.iter().find(|id| !known.contains(id)) {
                return refused(format!("broker {id} is not in the cluster, which has {}", join(&known)));
            }
            if brokers.is_empty() || brokers.iter().collect_by_insert::<BTreeSet<_>>().len() < brokers.len() {
                return refused(format!("{partition} needs at least one broker, and none twice"));
            }
        }
        Ok(())
    }
}

impl Change for StopMove {
    type Outcome = ();

    async fn review(&self, admin: &Admin) -> Result<Review> {
        let Some(moving) = admin.list_reassignments().await?.remove(&self.0) else { return refused(format!("{} is not moving", self.0)) };
        Ok(Review::of(format!(
            "The data copied so far is deleted. The partition keeps the replicas {}, in this order, which may not be its earlier one.",
            join(moving.replicas.iter().filter(|broker| !moving.adding.contains(broker)))
        )))
    }

    async fn perform(&self, admin: &Admin, _: Reviewed) -> Result<()> {
        let results = admin.try_alter_reassignments(&BTreeMap::by_insert([(self.0.clone(), None)]), ReplicationFactorChange::Allow).await?;
        Ok(results.into_values().collect::<milena_client::Result<()>>()?)
    }
}

/// The replicas that all partitions in the topics of `partitions` have, or will have when their moves end.
pub async fn destinations(admin: &Admin, partitions: &[TopicPartition]) -> milena_client::Result<Replicas> {
    let mut topics = BTreeSet::new();
    for partition in partitions {
        topics.insert(partition.topic().to_owned());
    }
    let moving = admin.list_reassignments().await?;
    let remaining = |it: &Reassignment| it.replicas.iter().copied().filter(|broker| !it.removing.contains(broker)).collect();
    let mut replicas = Replicas::new();
    for (name, topic) in admin.describe_topics(&Vec::from_iter(topics)).await? {
        for described in topic?.partitions {
            let partition = TopicPartition::new(name.as_str(), described.index);
            let brokers = moving.get(&partition).map_or(described.replicas, remaining);
            replicas.insert(partition, brokers);
        }
    }
    Ok(replicas)
}

//! Reads the brokers and partitions of a running cluster. The parts come from several requests and may differ slightly in age.
//!
//! Invariant: a snapshot has every partition. Where permissions hide some, taking it fails.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail};
use milena_admin::health::{ClusterView, poll};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, ConfigResource};
use milena_config::broker::BALANCER_PINNED_TOPICS;
use milena_config::dynamic::MAINTENANCE;
pub(super) use milena_operations::disks::storage;
use milena_operations::disks::{Storage, is_outage};
use milena_support::CollectByInsert;

use super::plan::{self, BrokerState};

#[derive(Debug)]
pub(super) struct Snapshot {
    /// Registered brokers, by id.
    pub(super) brokers: BTreeMap<i32, Broker>,
    pub(super) partitions: Partitions,
    /// `milena.balancer.pinned.topics`.
    pinned: Vec<String>,
    /// `milena.leader.racks`, for the topics that have it.
    leader_racks: BTreeMap<String, Vec<String>>,
    pub(super) in_maintenance: BTreeSet<i32>,
}

pub(super) type Partitions = BTreeMap<TopicPartition, Partition>;

#[derive(Debug)]
pub(super) struct Broker {
    pub(super) rack: Option<String>,
    pub(super) fenced: bool,
    /// `None` if the broker is fenced or did not respond.
    pub(super) storage: Option<Storage>,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) internal: bool,
    pub(super) leader: Option<i32>,
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
}

impl Snapshot {
    pub(super) async fn take(admin: &Admin) -> anyhow::Result<Self> {
        let cluster = admin.describe_cluster_with_fenced().await.context("cannot describe the cluster")?;
        let (mut storage, failures) = storage(admin, cluster.nodes.iter().filter(|node| !node.fenced).map(|node| node.id)).await;
        for (id, error) in failures {
            if !is_outage(&error) {
                return Err(error).with_context(|| format!("cannot describe the log directories of broker {id}"));
            }
            eprintln!("milena: warning: broker {id} counts as down, because it does not respond: {error}");
        }
        let brokers = cluster
            .nodes
            .into_iter()
            .map(|node| (node.id, Broker { rack: node.rack, fenced: node.fenced, storage: storage.remove(&node.id) }));
        let (brokers, partitions) = (brokers.collect_by_insert(), partitions(admin).await?);
        Ok(Self { brokers, partitions, pinned: Vec::new(), leader_racks: BTreeMap::new(), in_maintenance: BTreeSet::new() })
    }

    /// Takes the topics' `milena.leader.racks` from `view`, which unlike their options needs no permission on the topics.
    pub(super) fn with_leader_racks(mut self, view: &ClusterView) -> anyhow::Result<Self> {
        let topics = view.topics.as_ref().context("cannot read the topics' milena.leader.racks; run `milena cluster status`")?;
        let listed = topics.iter().filter(|topic| !topic.leader_racks.is_empty());
        self.leader_racks = listed.map(|topic| (topic.name.clone(), topic.leader_racks.clone())).collect_by_insert();
        Ok(self)
    }

    /// Reads the pinned topics and the brokers in maintenance, which a plan must respect.
    pub(super) async fn with_restrictions(mut self, admin: &Admin) -> anyhow::Result<Self> {
        for id in self.brokers.iter().filter(|(_, broker)| broker.storage.is_some()).map(|(id, _)| *id) {
            for entries in admin.describe_configs(&[ConfigResource::broker(id)]).await?.into_values() {
                let entries = entries.with_context(|| format!("cannot read the options of broker {id}"))?;
                let value = |name: &str| entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref());
                let pinned = value(BALANCER_PINNED_TOPICS.row.name).unwrap_or_default().split(',');
                self.pinned.extend(pinned.map(|pattern| pattern.trim().to_owned()));
                self.in_maintenance.extend(value(MAINTENANCE).filter(|value| value.trim().eq_ignore_ascii_case("true")).map(|_| id));
            }
        }
        self.pinned.retain(|pattern| !pattern.is_empty());
        self.pinned.sort();
        self.pinned.dedup();
        Ok(self)
    }

    pub(super) fn plan(&self, goal: plan::Goal) -> Result<Vec<plan::Move>, plan::PlanError> {
        let brokers = self.brokers.iter().map(|(id, broker)| {
            let state = if broker.state() == BrokerState::Active && self.in_maintenance.contains(id) {
                BrokerState::Cordoned
            } else {
                broker.state()
            };
            let mut input = plan::Broker::new(*id, broker.rack.clone(), state);
            let room = broker.storage.as_ref().and_then(|storage| storage.room).unwrap_or(u64::MAX);
            input.disk = plan::Disk::new(room, room, 0);
            input
        });
        let partitions = self.partitions.iter().map(|(name, partition)| {
            let mut input = plan::Partition::new(name.topic().into(), name.partition(), partition.replicas.clone());
            (input.internal, input.load) = (partition.internal, plan::Load::new(self.size(name), 0, 0));
            input.is_fixed = matches!(goal, plan::Goal::Balance { .. }) && plan::is_pinned(&self.pinned, name.topic());
            input.leader_racks = self.leader_racks.get(name.topic()).cloned().unwrap_or_default();
            input
        });
        plan::plan(&brokers.collect::<Vec<_>>(), &partitions.collect::<Vec<_>>(), goal)
    }

    /// What may keep a plan from balancing the brokers.
    pub(super) fn restrictions(&self) -> Vec<String> {
        let largest = self.partitions.keys().map(|partition| self.size(partition)).max().unwrap_or(0);
        let is_short = |broker: &Broker| broker.storage.as_ref().and_then(|storage| storage.room).is_some_and(|room| room <= largest);
        let short = self.brokers.iter().filter(|(_, broker)| is_short(broker)).map(|(id, _)| format!("the free space of broker {id}"));
        let paused = self.in_maintenance.iter().map(|id| format!("the maintenance of broker {id}"));
        let down = self.brokers.iter().filter(|(_, broker)| broker.storage.is_none()).map(|(id, _)| format!("broker {id} is down"));
        let led = (!self.leader_racks.is_empty()).then(|| "the topic option milena.leader.racks".to_owned());
        down.chain(short).chain(paused).chain(led).chain(self.pinned.iter().map(|pattern| format!("the pin on {pattern}"))).collect()
    }

    /// The size of the partition's largest replica, in bytes.
    pub(super) fn size(&self, partition: &TopicPartition) -> u64 {
        self.brokers.values().filter_map(|broker| broker.storage.as_ref()?.sizes.get(partition).copied()).max().unwrap_or(0)
    }
}

impl Broker {
    pub(super) fn state(&self) -> BrokerState {
        match &self.storage {
            None => BrokerState::Down,
            Some(storage) if storage.cordoned => BrokerState::Cordoned,
            Some(_) => BrokerState::Active,
        }
    }
}

pub(super) async fn partitions(admin: &Admin) -> anyhow::Result<Partitions> {
    let view = poll(admin).await;
    if !view.has_all_topics() {
        bail!("the partitions are unknown: {}", view.gaps.iter().map(|gap| gap.message.as_str()).collect::<Vec<_>>().join("; "));
    }
    let partitions = view.partitions().map(|(topic, it)| {
        let state = Partition { internal: topic.is_internal(), leader: it.leader, replicas: it.replicas.clone(), isr: it.isr.clone() };
        (TopicPartition::new(topic.name.as_str(), it.index), state)
    });
    Ok(partitions.collect_by_insert())
}

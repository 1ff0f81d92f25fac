//! The steps of startup and shutdown by which a node joins and leaves its cluster.
//!
//! A broker registers fenced and catches up with the metadata before it looks at its partitions: an older image would make it treat
//! assigned partitions as strays, or lead in an epoch that has ended. It asks to be unfenced once they are open. A lone node's image is
//! complete from the start, so it registers once, unfenced, after opening its partitions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_engine::metadata::{ConfigKind, Delta, Image, LogPosition, WantedState};
use milena_engine::types::{BrokerId, LeaderEpoch, PartitionIndex, TopicId};
use milena_node::runtime::shutdown::Stop;
use milena_storage::replica::Replicas;
use milena_support::lock;
use tokio::task::JoinSet;

use super::{StartError, cluster_events};

/// The leader epoch of each replicated partition of this broker that has no leader.
type Leaderless = BTreeMap<(TopicId, PartitionIndex), LeaderEpoch>;

/// The tasks that keep a node in its cluster. They end when this is dropped.
#[derive(Debug)]
pub(super) struct Membership {
    tasks: JoinSet<()>,
    leaderless: Arc<Mutex<Leaderless>>,
    ports: Vec<(String, u16)>,
}

impl Membership {
    /// Returns when the published image is recent enough to open partitions by. `ports` are those of the bound listeners, by name.
    pub(super) async fn join(replicas: &Arc<Replicas>, ports: Vec<(String, u16)>) -> Result<Self, StartError> {
        let mut membership = Self { tasks: JoinSet::new(), leaderless: Arc::default(), ports };
        let (cluster, roles) = (&replicas.node.cluster, replicas.node.config.roles());
        let node = Arc::clone(&replicas.node);
        membership.tasks.spawn(async move { node.cluster.prefetch_addresses().await });
        if roles.controller {
            let replicas = Arc::clone(replicas);
            membership.tasks.spawn(async move { replicas.node.cluster.watch_brokers().await });
        }
        if !roles.broker {
            follow_options(&replicas.node);
            cluster_events::log_from_now(&replicas.node);
        }
        if !roles.broker || cluster.is_lone() {
            return Ok(membership);
        }
        let registered =
            unless_failed(&replicas.node, cluster.register_fenced(&membership.ports, replicas.log_directories.ids().0)).await?;
        let epoch = registered.map_err(|error| StartError::Failed(format!("cannot register with the controller: {error}")))?;
        tracing::info!(broker_epoch = epoch, "broker_registered");
        membership.start_heartbeats(replicas, epoch);
        let is_registered = |image: &Image| image.broker(cluster.node).is_some_and(|own| own.epoch == epoch);
        unless_failed(&replicas.node, cluster.wait_for_image("this broker's registration has not arrived", is_registered)).await?;
        Ok(membership)
    }

    /// Returns when the broker is unfenced. Its partitions must be open.
    pub(super) async fn unfence(&mut self, replicas: &Arc<Replicas>) -> Result<(), StartError> {
        let cluster = &replicas.node.cluster;
        if cluster.broker_epoch().is_none() {
            let epoch = cluster.register(&self.ports, replicas.log_directories.ids().0).await?;
            // Before the first heartbeat, which would otherwise ask the controller to fence the broker again.
            cluster.want(WantedState::Serving);
            self.start_heartbeats(replicas, epoch);
        }
        self.follow_metadata(&replicas.node);
        cluster.want(WantedState::Serving);
        let is_unfenced = |image: &Image| image.is_live(cluster.node);
        unless_failed(&replicas.node, cluster.wait_for_image("the controller has not unfenced this broker", is_unfenced)).await?;
        replicas.node.options.warn_of_unused_min_isr(&replicas.node.image());
        cluster_events::log_from_now(&replicas.node);
        Ok(())
    }

    /// Hands this broker's leaderships to other brokers. Waits for half of `deadline` or of the session timeout at most, because the quorum
    /// may be gone.
    pub(super) async fn leave(&self, replicas: &Replicas, deadline: Duration) {
        let (node, cluster) = (&replicas.node, &replicas.node.cluster);
        let Some(epoch) = cluster.broker_epoch() else { return };
        if cluster.is_lone() || !node.config.leadership().controlled_shutdown {
            return;
        }
        let _handover = replicas.begin_handover().await;
        cluster.want(WantedState::ShutDown);
        let has_left = |image: &Image| image.broker(cluster.node).is_none_or(|own| own.epoch != epoch || own.in_controlled_shutdown);
        let limit = deadline.min(node.config.quorum.broker_session_timeout) / 2;
        tokio::select! {
            biased;
            () = cluster.wait_for_image("the controller has not moved this broker's leaderships", has_left) => {
                tracing::info!("controlled_shutdown_complete");
            }
            () = node.os.clock.sleep(limit) => {
                tracing::warn!(after_ms = limit.as_millis(), hint = "the quorum may be down", "controlled_shutdown_timed_out");
            }
        }
    }

    fn start_heartbeats(&mut self, replicas: &Arc<Replicas>, epoch: i64) {
        let (replicas, leaderless) = (Arc::clone(replicas), Arc::clone(&self.leaderless));
        self.tasks.spawn(async move {
            let lost = replicas.node.cluster.send_heartbeats(epoch, || (positions(&replicas, &leaderless), replicas.impairments())).await;
            tracing::error!(reason = %lost, "registration_lost");
            replicas.node.stopping.fail(lost.to_string());
        });
    }

    /// Subscribes after the partition table, so a partition listed as leaderless has already stopped fetching and appending.
    fn follow_metadata(&self, node: &Arc<NodeContext>) {
        let (weak, leaderless) = (Arc::downgrade(node), Arc::clone(&self.leaderless));
        node.cluster.published.subscribe(Box::new(move |image, delta| {
            let Some(node) = weak.upgrade() else { return };
            let has_news = track_leaderless(&mut lock(&leaderless), node.id(), image, delta);
            // The broker's options say whether it is cordoned.
            let options_changed = delta.configs.iter().any(|resource| resource.kind == ConfigKind::Broker);
            if has_news || options_changed || !delta.brokers.is_empty() {
                node.cluster.heartbeat_now();
            }
        }));
    }
}

/// On a broker, `hosting` does this. A controller needs the cluster's dynamic defaults to describe configs and new topics.
fn follow_options(node: &Arc<NodeContext>) {
    let weak = Arc::downgrade(node);
    node.cluster.published.subscribe(Box::new(move |image, delta| {
        if let Some(node) = weak.upgrade() {
            node.options.follow(image, delta);
        }
    }));
}

/// Returns whether a partition lost its leader.
fn track_leaderless(leaderless: &mut Leaderless, node: BrokerId, image: &Image, delta: &Delta) -> bool {
    if !delta.removed.is_empty() {
        leaderless.retain(|(topic, _), _| !delta.removed.contains_key(topic));
    }
    let mut has_news = false;
    for (topic, index) in delta.topics.iter().flat_map(|(topic, indexes)| indexes.iter().map(move |index| (*topic, *index))) {
        let partition = image.topic_or_held(topic).and_then(|topic| topic.partitions.get(&index));
        match partition.filter(|partition| partition.leader.is_none() && partition.replicas.len() > 1 && partition.replicas.contains(&node))
        {
            Some(partition) => {
                leaderless.insert((topic, index), partition.leader_epoch);
                has_news = true;
            }
            None => drop(leaderless.remove(&(topic, index))),
        }
    }
    has_news
}

fn positions(replicas: &Replicas, leaderless: &Mutex<Leaderless>) -> Vec<LogPosition> {
    let leaderless = lock(leaderless).clone();
    let hosted = replicas.partitions.hosted();
    let position = |((topic_id, index), leader_epoch)| {
        let topic = hosted.by_id(topic_id)?;
        let partition = topic.partition(index)?;
        let (last_epoch, end_offset) = partition.log_position()?;
        let high_watermark = partition.high_watermark();
        let is_durable = partition.is_durable();
        Some(LogPosition { topic_id, index, leader_epoch, last_epoch, end_offset, high_watermark, is_durable })
    };
    leaderless.into_iter().filter_map(position).collect()
}

async fn unless_failed<T>(node: &NodeContext, step: impl Future<Output = T>) -> Result<T, StartError> {
    tokio::select! {
        biased;
        stop = node.stopping.begun() => Err(StartError::Failed(match stop {
            Stop::Failed(why) => why,
            Stop::Asked => "stopped during startup".to_owned(),
        })),
        done = step => Ok(done),
    }
}

//! A single node without listeners or background jobs, for the unit tests of this layer and those above it.

use std::sync::Arc;
use std::time::Duration;

use milena_config::BrokerConfig;
use milena_control::cluster::forward::Patience;
use milena_control::cluster::{Cluster, NodeContext};
use milena_control::controller::Running;
use milena_control::startup::lifecycle::{self, Home};
use milena_engine::log::transactions::Verification;
use milena_engine::types::{PartitionIndex, Waiter};
use milena_node::runtime::admission::Admission;
use milena_os::Os;
use milena_protocol::batch::validate::Checked;
use milena_protocol::batch::{BatchBuilder, BatchHeader, BatchOptions, Codec};

use super::{Maintenance, hosting, mover};
use crate::replica::Replicas;
use crate::replica::closing::Stopped;
use crate::replica::partition::transactions::Origin;
use crate::replica::partition::turn::Turns;
use crate::replica::partition::{Acks, Appended, Incoming, Partition};

const REQUEST_MEMORY_BYTES: usize = 256 << 20;

/// Dropping it without [`StorageNode::shutdown`] leaves its disk as a killed process would.
#[derive(Debug)]
pub struct StorageNode {
    layers: Arc<Layers>,
    home: Home,
    controller: Running,
}

/// The part of a broker's state that a [`StorageNode`] has.
#[derive(Debug)]
pub struct Layers {
    pub node: Arc<NodeContext>,
    pub replicas: Arc<Replicas>,
    pub maintenance: Arc<Maintenance>,
}

impl StorageNode {
    pub fn broker(&self) -> &Arc<Layers> {
        &self.layers
    }

    /// Closes the partitions as a broker does. Panics if the controller needs more than `deadline` to end.
    pub async fn shutdown(mut self, deadline: Duration) -> Stopped {
        let Layers { node, replicas, .. } = &*self.layers;
        node.stopping.ask();
        replicas.settled().await;
        let stopped = replicas.close(&mut self.home);
        node.cluster.end_controller().await;
        let ended = node.os.clock.timeout(deadline, self.controller).await;
        assert!(ended.is_some(), "the controller did not end");
        stopped
    }
}

/// Opens the node's directories with these options, and registers it with its own controller.
pub async fn start(os: &Os, options: &[(&str, &str)]) -> StorageNode {
    let mut properties = BrokerConfig::without_file();
    for (name, value) in options {
        properties.set(*name, *value);
    }
    let config = Arc::new(BrokerConfig::load(&properties).expect("valid options").config);
    let home = Home::open(os, &config).expect("usable directories");
    let (cluster, controller) = Cluster::start(os, &config, &home).await.expect("the controller starts");
    let node = Arc::new(NodeContext::new(Arc::clone(&config), os.clone(), cluster, Admission::new(REQUEST_MEMORY_BYTES)));
    let maintenance = Arc::new(Maintenance::open(&node, &home).expect("the log directories open"));
    let replicas = Arc::clone(&maintenance.replicas);
    replicas.check_all_space();
    lifecycle::forget_clean_stop(os, &config).expect("a healthy disk");
    maintenance.open_partitions(|| follow_metadata(&maintenance)).expect("the partitions open");
    node.cluster.register(&[], replicas.log_directories.ids().0).await.expect("the node registers");
    mover::resume_found(&maintenance).expect("moves resume");
    StorageNode { layers: Arc::new(Layers { node, replicas, maintenance }), home, controller }
}

fn follow_metadata(maintenance: &Arc<Maintenance>) {
    let weak = Arc::downgrade(maintenance);
    maintenance.node.cluster.published.subscribe(Box::new(move |image, delta| {
        if let Some(maintenance) = weak.upgrade() {
            hosting::follow(&maintenance, image, delta);
        }
    }));
}

/// Makes a topic unless it is there, and returns its first partition.
pub async fn first_of(replicas: &Replicas, topic: &str) -> Arc<Partition> {
    let made = replicas.node.cluster.topic_on_first_use(topic);
    replicas.node.cluster.forward.create_topics(vec![made], false, Patience::Endless).await.expect("answered");
    first(replicas, topic)
}

pub fn first(replicas: &Replicas, topic: &str) -> Arc<Partition> {
    let partition = replicas.partitions.hosted().by_name(topic).and_then(|topic| topic.partition(PartitionIndex(0))).map(Arc::clone);
    partition.expect("it is there")
}

/// A node with the topic `orders` of one partition.
pub async fn with_orders(os: &Os, options: &[(&str, &str)]) -> (StorageNode, Arc<Partition>) {
    let server = start(os, options).await;
    let partition = first_of(&server.broker().replicas, "orders").await;
    (server, partition)
}

/// Appends one record of `length` bytes for `by`: staged in `turns`, or queued at who has the turn.
pub fn append(node: &NodeContext, partition: &Arc<Partition>, by: Waiter, length: usize, turns: &mut Turns) -> Appended {
    append_with(node, partition, by, length, BatchOptions::default(), turns)
}

/// As [`append`], in a batch with these options.
pub fn append_with(
    node: &NodeContext,
    partition: &Arc<Partition>,
    by: Waiter,
    length: usize,
    options: BatchOptions,
    turns: &mut Turns,
) -> Appended {
    let mut bytes = batch_of(options, 1, &vec![7; length]);
    let checked = Checked {
        header: BatchHeader::parse(&bytes).expect("whole"),
        size: bytes.len(),
        codec: Codec::None,
        dense: true,
        misdescribed: false,
    };
    let acks = Acks::All;
    let incoming = Incoming { bytes: &mut bytes, at: None, checked: &checked, acks, by };
    partition.append(node.now(), incoming, Origin::Client(Verification::None), turns).expect("appended")
}

/// A batch of one record without a key.
pub fn batch_of(options: BatchOptions, timestamp: i64, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    builder.append(timestamp, None, Some(value), &[]).expect("fits");
    builder.build()
}

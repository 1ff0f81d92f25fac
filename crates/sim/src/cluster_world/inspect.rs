//! Reads the nodes' metadata images and segment files directly, which no fault can delay.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use milena_config::dynamic::BALANCER_STATE;
use milena_engine::metadata::ConfigResource;
use milena_engine::types::PartitionIndex;
use milena_testkit::cluster::{LOG_DIR, Status};
use milena_testkit::{TestCluster, batches};

use super::consumer::decode;
use super::history::{Entry, Partition};

pub(super) const LOG_DIRS: [&str; 2] = [LOG_DIR, "/second"];

/// A partition in one broker's metadata image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PartitionState {
    /// `topic-index`.
    pub(super) log: String,
    pub(super) leader: Option<i32>,
    pub(super) leader_epoch: i32,
    pub(super) replicas: Vec<i32>,
    isr: Vec<i32>,
    is_moving: bool,
}

/// Empty if the broker is not running.
pub(super) fn partitions(cluster: &TestCluster, broker: i32) -> Vec<PartitionState> {
    let Some(image) = cluster.inspect(broker, |server| server.broker().node.image()) else { return Vec::new() };
    let states = image.topics_with_held().flat_map(|topic| {
        topic.partitions.iter().map(|(index, partition)| PartitionState {
            log: format!("{}-{}", topic.directory, index.0),
            leader: partition.leader.map(|leader| leader.0),
            leader_epoch: partition.leader_epoch.0,
            replicas: partition.replicas.iter().map(|id| id.0).collect(),
            isr: partition.isr.iter().map(|id| id.0).collect(),
            is_moving: !partition.adding.is_empty() || !partition.removing.is_empty(),
        })
    });
    states.collect()
}

/// The responses of leaders that a node could not decode since its start. 0 if it is not running.
pub(super) fn invalid_responses(cluster: &TestCluster, node: i32) -> u64 {
    cluster.inspect(node, |server| server.broker().node.metrics.replication_invalid_responses.get()).unwrap_or(0)
}

/// Succeeds if all nodes run, all brokers agree, and every partition has a leader, a full ISR and no reassignment in progress.
pub(super) fn health(cluster: &TestCluster) -> Result<(), String> {
    if let Some(id) = cluster.ids().into_iter().find(|id| cluster.status(*id) != Status::Running) {
        return Err(format!("node {id} is {:?}", cluster.status(id)));
    }
    let brokers = cluster.broker_ids();
    let states = partitions(cluster, brokers[0]);
    if let Some(other) = brokers[1..].iter().find(|other| partitions(cluster, **other) != states) {
        return Err(format!("brokers {} and {other} have different metadata", brokers[0]));
    }
    let is_degraded = |state: &&PartitionState| state.leader.is_none() || state.is_moving || state.isr.len() < state.replicas.len();
    states.iter().find(is_degraded).map_or(Ok(()), |state| Err(format!("{state:?}")))
}

/// Empty if the broker is not running.
pub(super) fn balancer_state(cluster: &TestCluster, broker: i32) -> String {
    let state =
        cluster.inspect(broker, |server| server.broker().node.image().configs(&ConfigResource::cluster())?.get(BALANCER_STATE).cloned());
    state.flatten().unwrap_or_default()
}

/// The directories of a node's replicas.
pub(super) fn partition_folders(cluster: &TestCluster, node: i32) -> Vec<PathBuf> {
    let is_partition =
        |name: &String| !name.starts_with("__cluster") && name.rsplit_once('-').is_some_and(|(_, it)| it.parse::<u32>().is_ok());
    let within = |directory: &'static str| {
        cluster
            .disk(node)
            .peek_names(Path::new(directory))
            .into_iter()
            .filter(is_partition)
            .map(move |name| Path::new(directory).join(name))
    };
    LOG_DIRS.into_iter().flat_map(within).collect()
}

pub(super) fn folder_of(cluster: &TestCluster, node: i32, partition: Partition) -> Option<PathBuf> {
    partition_folders(cluster, node).into_iter().find(|folder| folder.ends_with(format!("{}-{}", partition.0, partition.1)))
}

/// 0 if the broker has no such replica.
pub(super) fn high_watermark(cluster: &TestCluster, broker: i32, (topic, index): (&str, i32)) -> i64 {
    let view = cluster.inspect(broker, |server| {
        server.broker().replicas.partitions.hosted().by_name(topic)?.partition(PartitionIndex(index))?.view().ok()
    });
    view.flatten().map_or(0, |view| view.high_watermark.get())
}

/// The IDs of the topics in one broker's metadata image.
pub(super) fn topic_ids(cluster: &TestCluster, broker: i32) -> Vec<[u8; 16]> {
    cluster.inspect(broker, |server| server.broker().node.image().topics().map(|topic| topic.id.0).collect()).unwrap_or_default()
}

/// The records in a replica's segment files.
pub(super) fn stored_entries(cluster: &TestCluster, broker: i32, partition: Partition) -> Result<Vec<Entry>, String> {
    decode(&stored_bytes(cluster, broker, partition)?).map(|(entries, _)| entries)
}

/// The keys whose last record in a replica's segment files is not a tombstone.
pub(super) fn stored_keys(cluster: &TestCluster, broker: i32, partition: Partition) -> Result<BTreeSet<u32>, String> {
    let mut keys = BTreeSet::new();
    for record in batches::read_bytes(&stored_bytes(cluster, broker, partition)?).map_err(|error| error.to_string())? {
        let key = record.key.and_then(|key| Some(u32::from_be_bytes(*key.first_chunk()?))).ok_or("a record has no key")?;
        _ = if record.value.is_some() { keys.insert(key) } else { keys.remove(&key) };
    }
    Ok(keys)
}

fn stored_bytes(cluster: &TestCluster, broker: i32, partition: Partition) -> Result<Vec<u8>, String> {
    let (disk, directory) = (cluster.disk(broker), folder_of(cluster, broker, partition).ok_or("its directory is missing")?);
    let mut segments = disk.peek_names(&directory);
    segments.retain(|name| name.ends_with(".log"));
    segments.sort();
    Ok(segments.iter().filter_map(|name| disk.peek(&directory.join(name))).flatten().collect())
}

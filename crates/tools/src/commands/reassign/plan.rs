//! Reassignment plans: their JSON form, and the cluster's current state as a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_support::CollectByInsert;
use serde_json::json;

use crate::arguments::join;
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::files::{self, Element};

const ANY_DIRECTORY: &str = "any";

pub(super) type Plan = BTreeMap<TopicPartition, Placement>;
pub(super) type Replicas = BTreeMap<TopicPartition, Vec<i32>>;
/// The destination directories of each broker's replicas.
pub(super) type Moves = BTreeMap<i32, BTreeMap<TopicPartition, String>>;

pub(super) struct Placement {
    pub(super) replicas: Vec<i32>,
    /// One for each replica.
    directories: Vec<String>,
}

impl Placement {
    pub(super) fn anywhere(replicas: Vec<i32>) -> Self {
        Self { directories: vec![ANY_DIRECTORY.to_owned(); replicas.len()], replicas }
    }
}

/// Where a replica is stored, and where it is being moved to.
#[derive(Default)]
pub(super) struct Location {
    pub(super) current: Option<String>,
    pub(super) future: Option<String>,
}

pub(super) fn read(context: &mut Context, path: &Path) -> Result<Plan> {
    let entries = files::json_list(context, path, "partitions", &["topic", "partition", "replicas", "log_dirs"], entry)?;
    if entries.is_empty() {
        return Err(files::invalid(path, "the list of partitions is empty"));
    }
    files::by_partition(path, entries)
}

fn entry(element: &Element<'_>) -> Result<(TopicPartition, Placement)> {
    let mut placement = Placement::anywhere(element.array("replicas", "an array of broker ids", files::id)?);
    if element.has("log_dirs") {
        placement.directories = element.array("log_dirs", "an array of strings", files::string)?;
    }
    match placement.replicas.len() {
        0 => rejected("\"replicas\" is empty"),
        count if placement.replicas.iter().collect_by_insert::<BTreeSet<_>>().len() < count => {
            rejected("\"replicas\" lists a broker twice")
        }
        count if placement.directories.len() != count => rejected("\"log_dirs\" must have one entry for each replica"),
        _ => Ok((element.partition()?, placement)),
    }
}

/// Formatted by hand to keep Kafka's order of keys.
pub(super) fn format(plan: &Plan) -> String {
    let entries = plan.iter().map(|(partition, it)| {
        let (topic, index) = (json!(partition.topic()), partition.partition());
        format!(r#"{{"topic":{topic},"partition":{index},"replicas":{},"log_dirs":{}}}"#, json!(it.replicas), json!(it.directories))
    });
    format!(r#"{{"version":1,"partitions":[{}]}}"#, join(entries, ","))
}

pub(super) fn topics(plan: &Plan) -> Vec<String> {
    plan.keys().map(|partition| partition.topic().to_owned()).collect_by_insert::<BTreeSet<_>>().into_iter().collect()
}

pub(super) fn moves(plan: &Plan) -> Moves {
    let mut moves = Moves::new();
    for (partition, placement) in plan {
        for (broker, directory) in
            placement.replicas.iter().zip(&placement.directories).filter(|(_, directory)| *directory != ANY_DIRECTORY)
        {
            moves.entry(*broker).or_default().insert(partition.clone(), directory.clone());
        }
    }
    moves
}

/// The replicas of all partitions of `topics`, which must exist.
pub(super) async fn current_replicas(admin: &Admin, topics: &[String]) -> Result<Replicas> {
    let mut replicas = Replicas::new();
    for (name, topic) in admin.describe_topics(topics).await? {
        replicas.extend(topic?.partitions.into_iter().map(|it| (TopicPartition::new(&name, it.index), it.replicas)));
    }
    Ok(replicas)
}

/// Adds each replica's current directory. That of a replica on an offline broker is `any`.
pub(super) async fn with_directories(admin: &Admin, replicas: Replicas) -> Result<Plan> {
    let used: BTreeSet<i32> = replicas.values().flatten().copied().collect_by_insert();
    let mut known = BTreeMap::new();
    for node in admin.describe_cluster().await?.nodes.iter().filter(|node| used.contains(&node.id)) {
        known.insert(node.id, locations(admin, node.id).await?);
    }
    let entries = replicas.into_iter().map(|(partition, replicas)| {
        let directory =
            |broker| known.get(broker).and_then(|it| it.get(&partition)?.current.clone()).unwrap_or_else(|| ANY_DIRECTORY.to_owned());
        let directories = replicas.iter().map(directory).collect();
        (partition, Placement { replicas, directories })
    });
    Ok(entries.collect_by_insert())
}

pub(super) async fn locations(admin: &Admin, broker: i32) -> Result<BTreeMap<TopicPartition, Location>> {
    let mut locations: BTreeMap<TopicPartition, Location> = BTreeMap::new();
    for directory in admin.describe_log_dirs(broker).await? {
        for replica in directory.replicas {
            let location = locations.entry(replica.partition).or_default();
            *(if replica.future { &mut location.future } else { &mut location.current }) = Some(directory.path.clone());
        }
    }
    Ok(locations)
}

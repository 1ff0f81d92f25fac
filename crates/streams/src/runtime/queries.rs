//! Finds the stores that answer a query, in this instance or in another.
//!
//! An instance learns of its tasks before it has their stores. A query must fail in between, because it would miss keys that exist.

use std::collections::BTreeSet;

use milena_protocol::hash::partition_of_key;
use milena_support::lock;

use super::group::Host;
use super::topics::reset_command;
use super::{State, Streams};
use crate::codec::encode;
use crate::store::Role;
use crate::task::TaskId;
use crate::topology::{Graph, StoreId};
use crate::{Codec, Error, ErrorKind, LocalStore, Result};

/// Where a key's state is, by the `application.server` of each instance.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyLocation {
    /// The partition in which Java's partitioner places the key.
    pub partition: i32,
    /// `None` while the task is moving, or if its instance has no `application.server`.
    pub active: Option<String>,
    /// The `application.server` of each instance with a standby copy.
    pub standbys: Vec<String>,
}

/// Where the last rebalance has put the tasks.
#[derive(Debug, Default)]
pub(super) struct Locations {
    hosts: Vec<Host>,
    /// The tasks of this instance.
    local: BTreeSet<TaskId>,
}

impl Locations {
    /// If the leader has not listed the `local` tasks, they are those of the host with this instance's `address`.
    pub(super) fn new(hosts: Vec<Host>, local: BTreeSet<TaskId>) -> Self {
        Self { local, hosts }
    }
}

impl Streams {
    /// The partitions of store `name` that this instance is processing, as of their last commit. A key of another partition is not
    /// found; see [`store_for`](Self::store_for).
    ///
    /// Fails with [`ErrorKind::Unavailable`] unless the instance is [running](State::Running), has a partition of the store, and has
    /// finished taking over all those that are assigned to it.
    pub fn store(&self, name: &str) -> Result<LocalStore> {
        self.active_store(name, None)
    }

    /// Like [`store`](Self::store), but it also fails with [`ErrorKind::Unavailable`] unless this instance has the partition of `key`.
    /// Use it where a key may have moved since it was [located](Self::locate), as in a request from another instance.
    ///
    /// Like `locate`, it fails with [`ErrorKind::Topic`] if the key could be in a partition of another instance.
    pub fn store_for<K: Codec>(&self, name: &str, key: &K) -> Result<LocalStore> {
        let graph = &self.instance.environment.graph;
        if subtopology_of(graph, graph.store_named(name)?).is_none() {
            return self.store(name);
        }
        let task = self.task_of_key(name, key)?;
        let store = self.active_store(name, Some(task.partition))?;
        self.check_placement(name, task, store.partitions.len())?;
        Ok(store)
    }

    /// Like [`store`](Self::store), but also during restoration and with the standby partitions, whose contents may be out of date.
    pub fn stale_store(&self, name: &str) -> Result<LocalStore> {
        self.local_store(name, &|role| matches!(role, Role::Active | Role::Following), &[])
    }

    /// The instances that had `key` of store `name` at the last rebalance.
    ///
    /// It fails with [`ErrorKind::Topic`] if the store is spread over several instances, and its input has a key that Java's partitioner
    /// would place elsewhere.
    pub fn locate<K: Codec>(&self, name: &str, key: &K) -> Result<KeyLocation> {
        let task = self.task_of_key(name, key)?;
        let locations = lock(&self.instance.locations);
        let active = locations.hosts.iter().find(|host| host.active.contains(&task));
        let neighbours = active.map_or(&locations.local, |host| &host.active).iter().filter(|other| other.subtopology == task.subtopology);
        let reachable = neighbours.count();
        let location = KeyLocation {
            partition: task.partition,
            active: active.map(|host| host.address.clone()),
            standbys: locations.hosts.iter().filter(|host| host.standby.contains(&task)).map(|host| host.address.clone()).collect(),
        };
        drop(locations);
        self.check_placement(name, task, reachable)?;
        Ok(location)
    }

    /// Fails if a key of `task` may be outside the `reachable` partitions that a query of store `name` would search.
    fn check_placement(&self, name: &str, task: TaskId, reachable: usize) -> Result<()> {
        let environment = &self.instance.environment;
        let tasks = environment.graph.subtopologies[task.subtopology].task_count(&self.instance.topics.counts);
        let misplaced = self.instance.misplaced_input(environment.graph.store_named(name)?);
        let Some(input) = misplaced.filter(|_| reachable < tasks as usize) else { return Ok(()) };
        let message = format!(
            "the keys of store {name} cannot be located, because {} has keys that Java's partitioner would place elsewhere. Add \
             `repartition` after reading the topic as a stream, and `to_table` for a table, and run {}. To ignore the misplaced keys, name \
             the topic in StreamsConfig::abandon_topic or milena.abandon.topics",
            environment.topics[input],
            reset_command(environment)
        );
        // Once it runs, the instance may have all partitions.
        let kind = if self.state() == State::Running { ErrorKind::Topic } else { ErrorKind::Unavailable };
        Err(Error::new(kind, message))
    }

    fn task_of_key<K: Codec>(&self, name: &str, key: &K) -> Result<TaskId> {
        let graph = &self.instance.environment.graph;
        let subtopology = subtopology_of(graph, graph.store_named(name)?);
        let subtopology =
            subtopology.ok_or_else(|| Error::new(ErrorKind::Topology, format!("every instance has the global store {name}")))?;
        if graph.subtopologies[subtopology].sources.iter().any(|(topic, _)| graph.topics[*topic].has_key_codec) {
            return Err(Error::new(
                ErrorKind::Topology,
                format!("store {name} is partitioned by a TopicCodec, so its keys cannot be located"),
            ));
        }
        let key = encode(key)?.ok_or_else(|| Error::new(ErrorKind::Processing, "the key of a store must not be null"))?;
        let tasks = graph.subtopologies[subtopology].task_count(&self.instance.topics.counts);
        Ok(TaskId { subtopology, partition: partition_of_key(&key[..K::partitioning_length(&key)], tasks) })
    }

    fn active_store(&self, name: &str, key_partition: Option<i32>) -> Result<LocalStore> {
        let graph = &self.instance.environment.graph;
        let subtopology = subtopology_of(graph, graph.store_named(name)?);
        let mut required = Vec::from_iter(key_partition);
        for task in lock(&self.instance.locations).local.iter().filter(|task| Some(task.subtopology) == subtopology) {
            required.push(task.partition);
        }
        let is_running = self.state() == State::Running;
        self.local_store(name, &|role| is_running && role == Role::Active, &required)
    }

    fn local_store(&self, name: &str, accept: &dyn Fn(Role) -> bool, required: &[i32]) -> Result<LocalStore> {
        let graph = &self.instance.environment.graph;
        let store = graph.store_named(name)?;
        let (numbers, partitions): (Vec<i32>, Vec<_>) = self.instance.directory.backends(store, accept).into_iter().unzip();
        let missing = required.iter().find(|partition| numbers.binary_search(partition).is_err());
        if missing.is_none() && !partitions.is_empty() {
            return Ok(LocalStore { name: name.to_owned(), layout: graph.stores[store].layout, partitions });
        }
        let message = match (self.state(), missing) {
            (State::Running, Some(partition)) => {
                format!("this instance cannot serve partition {partition} of store {name} now; call Streams::locate, and try again")
            }
            (State::Running, None) => {
                format!("this instance has no partition of store {name}; Streams::locate finds the one that has a key")
            }
            (state, _) => format!("this instance cannot serve a partition of store {name} now; its state is {state:?}"),
        };
        Err(Error::new(ErrorKind::Unavailable, message))
    }
}

/// `None` for a global store.
fn subtopology_of(graph: &Graph, store: StoreId) -> Option<usize> {
    graph.subtopologies.iter().position(|part| part.stores.contains(&store))
}

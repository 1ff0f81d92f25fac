//! Finds the inputs of stores that have a key outside the partition in which a query would search for it.
//!
//! A task that has seen such a key adds the metadata field `misplaced=1` to its offsets, where the other instances read it.

use milena_client::CommittedOffset;
use milena_client::admin::Admin;
use milena_protocol::hash::partition_of_key;
use milena_support::lock;

use super::{Instance, usage};
use crate::Result;
use crate::task::Environment;
use crate::topology::{StoreId, TopicId};

const MISPLACED: &str = "misplaced";

/// For one partition of an input.
pub(super) struct Misplacement {
    topic: TopicId,
    partition: i32,
    tasks: i32,
    partitioning_length: fn(&[u8]) -> usize,
    is_found: bool,
}

impl Misplacement {
    /// `None` unless queries rely on the placement of the keys in `topic`.
    pub(super) fn of(instance: &Instance, topic: TopicId, partition: i32, committed: Option<&CommittedOffset>) -> Option<Self> {
        let graph = &instance.environment.graph;
        let partitioning_length = graph.topics[topic].partitioning_length.filter(|_| instance.located.contains(&topic))?;
        let is_found = committed.is_some_and(|at| usage::field(&at.metadata, MISPLACED).is_some());
        Some(Self { topic, partition, tasks: graph.reader_of(topic).task_count(&instance.topics.counts), partitioning_length, is_found })
    }

    /// Notes that the partition has `keys`.
    pub(super) fn note<'a>(&mut self, instance: &Instance, mut keys: impl Iterator<Item = &'a [u8]>) {
        let partition_of = |key: &[u8]| partition_of_key(key.get(..(self.partitioning_length)(key)).unwrap_or(key), self.tasks);
        self.is_found = self.is_found || keys.any(|key| partition_of(key) != self.partition);
        if self.is_found {
            lock(&instance.misplaced).insert(self.topic);
        }
    }

    /// The field for the next commit.
    pub(super) fn field(&self) -> String {
        if self.is_found { format!(";{MISPLACED}=1") } else { String::new() }
    }
}

/// The inputs whose keys queries locate.
pub(super) fn located_inputs(environment: &Environment, counts: &[i32]) -> Vec<TopicId> {
    let graph = &environment.graph;
    let is_located = |topic: &TopicId| {
        let has_own_keys = !graph.is_internal(*topic) && !graph.topics[*topic].has_key_codec;
        has_own_keys && graph.reader_of(*topic).task_count(counts) > 1 && !environment.config.abandons(&environment.topics[*topic])
    };
    (0..graph.stores.len()).flat_map(|store| graph.writers_of_store(store)).filter(is_located).collect()
}

impl Instance {
    /// Notes what the tasks of all instances have found.
    pub(super) async fn survey_misplaced(&self, admin: &Admin) -> Result<()> {
        if self.located.iter().all(|topic| lock(&self.misplaced).contains(topic)) {
            return Ok(());
        }
        let committed = admin.list_group_offsets(&self.environment.config.application_id).await?;
        for (partition, _) in committed.iter().filter(|(_, at)| usage::field(&at.metadata, MISPLACED).is_some()) {
            lock(&self.misplaced).extend(self.located.iter().find(|topic| self.environment.topics[**topic] == partition.topic()));
        }
        Ok(())
    }

    /// An input of `store` that is known to have a misplaced key.
    pub(super) fn misplaced_input(&self, store: StoreId) -> Option<TopicId> {
        lock(&self.misplaced).iter().copied().find(|topic| self.environment.graph.writers_of_store(store).contains(topic))
    }
}

//! The shards of one coordinator on this broker: one for each partition of its topic that the broker leads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use milena_control::cluster::NodeContext;
use milena_engine::types::PartitionIndex;
use milena_storage::replica::Replicas;
use milena_support::lock;
use tokio::task::JoinSet;

use super::machine::Machine;
use super::outbox::Outbox;
use super::{CoordinatorError, Shard, partition_of};

#[derive(Debug)]
pub(crate) struct Shards<M: Machine> {
    shards: RwLock<BTreeMap<PartitionIndex, Arc<Shard<M>>>>,
    tasks: Mutex<JoinSet<()>>,
    /// The committed effects of all shards.
    pub(crate) outbox: Arc<Outbox<M>>,
}

impl<M: Machine> Default for Shards<M> {
    fn default() -> Self {
        Self { shards: RwLock::default(), tasks: Mutex::default(), outbox: Arc::default() }
    }
}

impl<M: Machine> Shards<M> {
    /// The shard that `key` hashes to, if it is on this broker.
    pub(crate) fn find(&self, node: &NodeContext, key: &str) -> Result<Arc<Shard<M>>, CoordinatorError> {
        let index = partition_of(node.image().topic(M::TOPIC).ok_or(CoordinatorError::NotCoordinator)?, key);
        self.get(index)
    }

    pub(crate) fn get(&self, index: PartitionIndex) -> Result<Arc<Shard<M>>, CoordinatorError> {
        self.get_for_completion(index).filter(|shard| !shard.partition.is_in_doubt()).ok_or(CoordinatorError::NotCoordinator)
    }

    /// Also returns the shard of an isolated broker. Its machine survives the isolation, and would never repeat a finished effect.
    pub(crate) fn get_for_completion(&self, index: PartitionIndex) -> Option<Arc<Shard<M>>> {
        self.shards.read().unwrap_or_else(PoisonError::into_inner).get(&index).map(Arc::clone)
    }

    /// In partition order.
    pub(crate) fn all(&self) -> Vec<Arc<Shard<M>>> {
        self.shards.read().unwrap_or_else(PoisonError::into_inner).values().map(Arc::clone).collect()
    }

    /// The partition of each shard that is not loaded, and whether its last attempt to load failed.
    pub(crate) fn unloaded(&self) -> Vec<(String, bool)> {
        let unloaded =
            |shard: &Arc<Shard<M>>| shard.load_failed().map(|failed| (format!("{}-{}", M::TOPIC, shard.partition.index.get()), failed));
        self.all().iter().filter_map(unloaded).collect()
    }

    /// Starts a shard for each partition that this broker has begun to lead, and retires those of the others.
    pub(crate) fn follow_partitions(&self, replicas: &Arc<Replicas>) {
        let mut shards = self.shards.write().unwrap_or_else(PoisonError::into_inner);
        let hosted = replicas.partitions.hosted();
        let mut before = std::mem::take(&mut *shards);
        let partitions = hosted.by_name(M::TOPIC).into_iter().flat_map(|topic| topic.partitions());
        for partition in partitions.filter(|partition| !partition.is_out_of_service()) {
            let Some(tenure) = partition.tenure() else { continue };
            let is_current = before.get(&partition.index).is_some_and(|it| Arc::ptr_eq(&it.partition, partition) && it.tenure == tenure);
            let kept = if is_current { before.remove(&partition.index) } else { None };
            let start = || self.start(replicas, Shard::new(replicas, Arc::clone(partition), tenure, Arc::clone(&self.outbox)));
            shards.insert(partition.index, kept.unwrap_or_else(start));
        }
        before.values().for_each(|shard| shard.retire());
    }

    /// Retires the shards whose partitions went out of service.
    pub(crate) fn retire_failed(&self) {
        let mut shards = self.shards.write().unwrap_or_else(PoisonError::into_inner);
        for (_, shard) in shards.extract_if(.., |_, shard| shard.partition.is_out_of_service()) {
            shard.retire();
        }
    }

    fn start(&self, replicas: &Arc<Replicas>, shard: Shard<M>) -> Arc<Shard<M>> {
        let shard = Arc::new(shard);
        let mut tasks = lock(&self.tasks);
        // Collects the tasks of retired shards.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(Arc::clone(&shard).run(Arc::clone(replicas)));
        shard
    }

    /// Returns when every shard's task has ended, which they do once the broker is stopping.
    pub(crate) async fn ended(&self) {
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        while tasks.join_next().await.is_some() {}
    }
}

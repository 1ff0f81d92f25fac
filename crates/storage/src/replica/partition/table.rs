//! The partitions that this broker hosts, by topic name and by topic id.
//!
//! Readers take the whole table as it is at one moment; a change of the metadata publishes a new one that shares all that did not change.
//! Every request looks here, so a look writes to nothing that other threads look at.

use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use milena_config::TopicConfig;
use milena_engine::metadata::is_held_name;
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::observability::traffic::Traffic;
use rpds::RedBlackTreeMapSync;

use super::{OutOfService, Partition};

/// A topic of which this broker hosts partitions.
#[derive(Debug)]
pub struct HostedTopic {
    pub name: Arc<str>,
    pub id: TopicId,
    /// Written by the cluster itself: clients may not produce to it (rule 141).
    pub internal: bool,
    /// It is deleted, and only its replicas may still reach it.
    pub is_held: bool,
    config: ArcSwap<TopicConfig>,
    /// By partition index; `None` where another broker hosts it, or it lies in a directory that was offline at the start.
    partitions: Vec<Option<Arc<Partition>>>,
    /// Allocated on first use, and inherited by an entry that replaces this one.
    traffic: OnceLock<Arc<Traffic>>,
}

/// Why a partition of a hosted topic cannot be asked here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotHere {
    #[error("the topic has no such partition")]
    Unknown,
    #[error("the partition is on another broker, or in a log directory that this one could not open")]
    Elsewhere,
}

impl HostedTopic {
    pub fn new(name: Arc<str>, id: TopicId, internal: bool, config: Arc<TopicConfig>, partitions: Vec<Option<Arc<Partition>>>) -> Self {
        Self { is_held: is_held_name(&name), name, id, internal, config: ArcSwap::new(config), partitions, traffic: OnceLock::new() }
    }

    pub fn partition(&self, index: PartitionIndex) -> Option<&Arc<Partition>> {
        self.find(index).ok()
    }

    /// As [`HostedTopic::partition`], with the reason why it is not here.
    pub fn find(&self, index: PartitionIndex) -> Result<&Arc<Partition>, NotHere> {
        let place = usize::try_from(index.get()).map_err(|_| NotHere::Unknown)?;
        self.partitions.get(place).ok_or(NotHere::Unknown)?.as_ref().ok_or(NotHere::Elsewhere)
    }

    /// As [`HostedTopic::find`], for requests that only the leader serves.
    pub fn led(&self, index: PartitionIndex) -> Result<&Arc<Partition>, NotHere> {
        // A failed partition reports its own error.
        let serves = |partition: &Partition| partition.is_leader() || partition.out_of_service() == Some(OutOfService::Failed);
        self.find(index).and_then(|partition| if serves(partition) { Ok(partition) } else { Err(NotHere::Elsewhere) })
    }

    /// A copy in which `replacements` take the places of the partitions with their indexes.
    pub(crate) fn with(&self, replacements: impl IntoIterator<Item = Arc<Partition>>) -> Self {
        let mut partitions = self.partitions.clone();
        for replacement in replacements {
            let place = usize::try_from(replacement.index.get()).expect("a hosted partition has a valid index");
            partitions[place] = Some(replacement);
        }
        Self::new(Arc::clone(&self.name), self.id, self.internal, self.config.load_full(), partitions)
    }

    pub fn partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.iter().flatten()
    }

    pub fn traffic(&self) -> &Traffic {
        self.traffic.get_or_init(Arc::default)
    }

    /// The options in force.
    pub fn config(&self) -> Guard<Arc<TopicConfig>> {
        self.config.load()
    }

    pub fn reconfigure(&self, config: Arc<TopicConfig>) {
        self.config.store(config);
    }
}

/// All hosted topics at one moment.
#[derive(Debug, Clone, Default)]
pub struct Hosted {
    by_name: RedBlackTreeMapSync<Arc<str>, Arc<HostedTopic>>,
    by_id: RedBlackTreeMapSync<TopicId, Arc<HostedTopic>>,
}

impl Hosted {
    pub fn by_name(&self, name: &str) -> Option<&Arc<HostedTopic>> {
        self.by_name.get(name)
    }

    pub fn by_id(&self, id: TopicId) -> Option<&Arc<HostedTopic>> {
        self.by_id.get(&id)
    }

    /// The live topics, in name order.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<HostedTopic>> {
        self.topics_with_held().filter(|topic| !topic.is_held)
    }

    /// As [`Hosted::topics`], for the code that stores or replicates held topics too.
    pub fn topics_with_held(&self) -> impl Iterator<Item = &Arc<HostedTopic>> {
        self.by_name.values()
    }

    pub fn held_topics(&self) -> impl Iterator<Item = &Arc<HostedTopic>> {
        self.topics_with_held().filter(|topic| topic.is_held)
    }
}

#[derive(Debug, Default)]
pub struct Table {
    current: ArcSwap<Hosted>,
}

impl Table {
    pub fn hosted(&self) -> Guard<Arc<Hosted>> {
        self.current.load()
    }

    /// Adds a topic, or replaces the one of the same name (which then has another id, or more partitions).
    pub fn insert(&self, topic: Arc<HostedTopic>) {
        if let Some(traffic) = self.hosted().by_id(topic.id).and_then(|former| former.traffic.get()) {
            topic.traffic.get_or_init(|| Arc::clone(traffic));
        }
        self.current.rcu(|current| {
            let mut hosted = Hosted::clone(current);
            if let Some(former) = hosted.by_name.get(&topic.name)
                && former.id != topic.id
            {
                let id = former.id;
                hosted.by_id.remove_mut(&id);
            }
            hosted.by_name.insert_mut(Arc::clone(&topic.name), Arc::clone(&topic));
            hosted.by_id.insert_mut(topic.id, Arc::clone(&topic));
            hosted
        });
    }

    /// Gives topics new names in one step, since one may take the name that another gives up.
    pub(crate) fn rename(&self, names: &[(TopicId, Arc<str>)]) {
        let mut hosted = Hosted::clone(&self.hosted());
        let present: Vec<_> = names.iter().filter_map(|(id, name)| Some((Arc::clone(hosted.by_id(*id)?), name))).collect();
        present.iter().for_each(|(topic, _)| _ = hosted.by_name.remove_mut(&topic.name));
        for (topic, name) in present {
            topic.partitions().for_each(|partition| partition.topic.set(name));
            let renamed =
                Arc::new(HostedTopic::new(Arc::clone(name), topic.id, topic.internal, topic.config.load_full(), topic.partitions.clone()));
            hosted.by_name.insert_mut(Arc::clone(name), Arc::clone(&renamed));
            hosted.by_id.insert_mut(topic.id, renamed);
        }
        // The caller holds the lock under which the table changes.
        self.current.store(Arc::new(hosted));
    }

    /// Takes a topic out; requests that hold it finish on what they have.
    pub fn remove(&self, id: TopicId) -> Option<Arc<HostedTopic>> {
        let before = self.current.rcu(|current| {
            let mut hosted = Hosted::clone(current);
            if let Some(topic) = current.by_id(id) {
                hosted.by_id.remove_mut(&id);
                if current.by_name(&topic.name).is_some_and(|named| named.id == id) {
                    hosted.by_name.remove_mut(&topic.name);
                }
            }
            hosted
        });
        before.by_id(id).map(Arc::clone)
    }
}

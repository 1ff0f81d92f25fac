//! The topology that members send when they join, and the checks that do not depend on the cluster's topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_support::CollectByInsert;

use super::layout;
use crate::group::TopicName;
use crate::metadata::{check_topic_name, is_internal};

const SUBTOPOLOGIES_MAX: usize = 1_000;
/// The most entries in all of a topology's lists of topics.
const TOPICS_MAX: usize = 20_000;
/// The topology is one record, and shares its batch with those of the first member.
const BYTES_MAX: usize = 512 * 1024;
/// Every assignment repeats the ID.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 249;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: Vec<Subtopology>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Subtopology {
    pub id: Arc<str>,
    /// The input topics that the user creates.
    pub sources: Vec<TopicName>,
    pub repartition_sources: Vec<InternalTopic>,
    pub repartition_sinks: Vec<TopicName>,
    pub changelogs: Vec<InternalTopic>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A repartition or changelog topic, which the broker creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: TopicName,
    /// 0 if the coordinator derives it.
    pub partitions: i32,
    /// 0 or -1 for the broker's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

/// Input topics that must have the same number of partitions, as indexes into the subtopology's lists.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopartitionGroup {
    pub sources: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    #[error("the topology epoch is negative")]
    NegativeEpoch,
    #[error("the topology has more than {SUBTOPOLOGIES_MAX} subtopologies, {TOPICS_MAX} references to topics or {BYTES_MAX} bytes")]
    TooLarge,
    #[error("a subtopology ID is longer than {SUBTOPOLOGY_ID_BYTES_MAX} bytes")]
    IdTooLong,
    #[error("subtopology {0} is defined twice")]
    DuplicateSubtopology(Arc<str>),
    #[error("subtopology {0} has no input topic")]
    NoInput(Arc<str>),
    #[error("a copartition group of subtopology {0} refers to an input topic that the subtopology does not have")]
    CopartitionIndex(Arc<str>),
    #[error("subtopology {subtopology} has an invalid topic name: {reason}")]
    TopicName { subtopology: Arc<str>, reason: String },
    #[error("topic {0} is internal to the cluster and cannot be part of a topology")]
    ClusterTopic(TopicName),
    #[error("topic {0} is listed as an input more than once")]
    DuplicateInput(TopicName),
    #[error("changelog topic {0} sets a partition count; the coordinator derives it from the number of tasks")]
    ChangelogPartitions(TopicName),
    #[error("repartition topic {0} has a negative partition count")]
    NegativePartitions(TopicName),
    #[error("cannot derive the partition count of repartition topic {0}: no path leads to it from a source topic")]
    Underivable(TopicName),
}

impl Topology {
    pub(super) fn validate(&self) -> Result<(), TopologyError> {
        if self.epoch < 0 {
            return Err(TopologyError::NegativeEpoch);
        }
        let groups = self.subtopologies.iter().flat_map(|subtopology| &subtopology.copartition_groups);
        let copartitioned: usize = groups.map(|group| 1 + group.sources.len() + group.repartition_sources.len()).sum();
        if self.subtopologies.len() > SUBTOPOLOGIES_MAX || self.topics().count() + copartitioned > TOPICS_MAX || self.bytes() > BYTES_MAX {
            return Err(TopologyError::TooLarge);
        }
        let (mut ids, mut inputs) = (BTreeSet::new(), BTreeSet::new());
        for subtopology in &self.subtopologies {
            subtopology.validate()?;
            if !ids.insert(&subtopology.id) {
                return Err(TopologyError::DuplicateSubtopology(Arc::clone(&subtopology.id)));
            }
            // This also bounds the number of tasks by the number of partitions in the cluster.
            if let Some(topic) = subtopology.inputs().find(|topic| !inputs.insert(*topic)) {
                return Err(TopologyError::DuplicateInput(topic.clone()));
            }
        }
        // Whether the counts can be derived does not depend on their values.
        let sources = self.subtopologies.iter().flat_map(|subtopology| &subtopology.sources);
        layout::derive_repartition_counts(self, &mut sources.map(|topic| (topic.clone(), 1)).collect_by_insert())
    }

    /// Every topic that the topology mentions, with duplicates.
    pub fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.subtopologies.iter().flat_map(Subtopology::topics)
    }

    /// Roughly the size of its record.
    fn bytes(&self) -> usize {
        let internal = self.subtopologies.iter().flat_map(|it| it.repartition_sources.iter().chain(&it.changelogs));
        let configs = internal.flat_map(|topic| &topic.configs).map(|(name, value)| name.len() + value.len());
        let ids = self.subtopologies.iter().map(|subtopology| subtopology.id.len());
        configs.chain(ids).chain(self.topics().map(|topic| topic.as_str().len())).map(|length| length + 4).sum()
    }

    pub(super) fn has_topics_of(&self, other: &Self) -> bool {
        let own: BTreeSet<&TopicName> = self.topics().collect_by_insert();
        other.topics().all(|topic| own.contains(topic))
    }

    /// Equality regardless of the order of the subtopologies.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        self.epoch == other.epoch && self.by_id() == other.by_id()
    }

    pub(super) fn reader_of(&self, topic: &TopicName) -> Option<&Subtopology> {
        self.subtopologies.iter().find(|subtopology| subtopology.inputs().any(|input| input == topic))
    }

    pub(super) fn by_id(&self) -> BTreeMap<&str, &Subtopology> {
        self.subtopologies.iter().map(|subtopology| (&*subtopology.id, subtopology)).collect_by_insert()
    }
}

impl Subtopology {
    fn validate(&self) -> Result<(), TopologyError> {
        let id = || Arc::clone(&self.id);
        if self.id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
            return Err(TopologyError::IdTooLong);
        }
        for topic in self.topics() {
            check_topic_name(topic.as_str()).map_err(|error| TopologyError::TopicName { subtopology: id(), reason: error.to_string() })?;
            if is_internal(topic.as_str()) {
                return Err(TopologyError::ClusterTopic(topic.clone()));
            }
        }
        if self.inputs().next().is_none() {
            return Err(TopologyError::NoInput(id()));
        }
        if let Some(topic) = self.changelogs.iter().find(|topic| topic.partitions != 0) {
            return Err(TopologyError::ChangelogPartitions(topic.name.clone()));
        }
        if let Some(topic) = self.repartition_sources.iter().find(|topic| topic.partitions < 0) {
            return Err(TopologyError::NegativePartitions(topic.name.clone()));
        }
        let is_complete = |group: &CopartitionGroup| {
            let (sources, repartition_sources) = self.copartitioned(group);
            sources.len() == group.sources.len() && repartition_sources.len() == group.repartition_sources.len()
        };
        if self.copartition_groups.iter().all(is_complete) { Ok(()) } else { Err(TopologyError::CopartitionIndex(id())) }
    }

    /// The topics that its tasks consume.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &TopicName> {
        self.sources.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.inputs().chain(&self.repartition_sinks).chain(self.changelogs.iter().map(|topic| &topic.name))
    }

    /// The topics of one of its copartition groups. Indexes that are out of range are skipped.
    pub(super) fn copartitioned(&self, group: &CopartitionGroup) -> (Vec<&TopicName>, Vec<&InternalTopic>) {
        fn pick<'a, T>(topics: &'a [T], indexes: &[i16]) -> Vec<&'a T> {
            indexes.iter().filter_map(|index| topics.get(usize::try_from(*index).ok()?)).collect()
        }
        (pick(&self.sources, &group.sources), pick(&self.repartition_sources, &group.repartition_sources))
    }
}

//! Matches a topology against the cluster's topics: the partition counts of internal topics, copartitioning, and the tasks that result.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use milena_support::CollectByInsert;

use super::heartbeat::Status;
use super::member::TaskId;
use super::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology, TopologyError};
use crate::group::TopicName;
use crate::group::consumer::metadata_hash;
use crate::metadata::Image;

/// The most topics that a status message lists.
const LISTED_MAX: usize = 10;

type Counts = BTreeMap<TopicName, i32>;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Layout {
    pub(super) metadata_hash: i64,
    /// Why no tasks can be assigned.
    pub(super) problem: Option<Status>,
    /// The partition count that each topic has, or must have. Incomplete if there is a problem.
    pub(super) partitions: Counts,
    /// The internal topics to create, with their partition counts.
    pub(super) missing: Vec<InternalTopic>,
    /// By subtopology. Empty if there is a problem.
    pub(super) tasks: BTreeMap<Arc<str>, TaskRange>,
}

/// The tasks of one subtopology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TaskRange {
    pub(super) count: i32,
    /// It has a changelog, so its tasks can have standbys.
    pub(super) is_stateful: bool,
}

impl Layout {
    /// Errors: the topology would not pass validation. One that Kafka recorded was not validated here.
    pub(super) fn of(topology: &Topology, image: &Image) -> Result<Self, TopologyError> {
        let mut layout = Self { metadata_hash: metadata_hash(image, &topology.topics().cloned().collect_by_insert()), ..Self::default() };
        let mut absent = BTreeSet::new();
        for source in topology.subtopologies.iter().flat_map(|subtopology| &subtopology.sources) {
            match partition_count(image, source) {
                Some(count) => _ = layout.partitions.insert(source.clone(), count),
                None => _ = absent.insert(source),
            }
        }
        if !absent.is_empty() {
            layout.problem = Some(Status::MissingSourceTopics(format!("Source topics {} are missing.", list(absent.iter()))));
            return Ok(layout);
        }
        derive_repartition_counts(topology, &mut layout.partitions)?;
        match layout.find_tasks(topology, image) {
            Ok(tasks) => layout.tasks = tasks,
            Err(problem) => layout.problem = Some(problem),
        }
        Ok(layout)
    }

    pub(super) fn has_task(&self, task: &TaskId) -> bool {
        self.tasks.get(&task.subtopology).is_some_and(|range| (0..range.count).contains(&task.partition))
    }

    fn find_tasks(&mut self, topology: &Topology, image: &Image) -> Result<BTreeMap<Arc<str>, TaskRange>, Status> {
        let (mut tasks, mut changelogs) = (BTreeMap::new(), Counts::new());
        for subtopology in &topology.subtopologies {
            for group in &subtopology.copartition_groups {
                copartition(subtopology, group, &mut self.partitions)?;
            }
            let count = widest_input(subtopology, &self.partitions).unwrap_or(0);
            tasks.insert(Arc::clone(&subtopology.id), TaskRange { count, is_stateful: !subtopology.changelogs.is_empty() });
            for changelog in &subtopology.changelogs {
                let needed = changelogs.entry(changelog.name.clone()).or_default();
                *needed = count.max(*needed);
            }
        }
        for (name, count) in changelogs {
            // A source topic that doubles as a changelog keeps its own count.
            self.partitions.entry(name).or_insert(count);
        }
        self.missing = self.missing_topics(topology, image)?;
        if self.missing.is_empty() {
            return Ok(tasks);
        }
        let names = list(self.missing.iter().map(|topic| &topic.name));
        Err(Status::MissingInternalTopics(format!("Internal topics are missing: {names}")))
    }

    fn missing_topics(&self, topology: &Topology, image: &Image) -> Result<Vec<InternalTopic>, Status> {
        let mut missing = BTreeMap::new();
        for topic in topology.subtopologies.iter().flat_map(|it| it.repartition_sources.iter().chain(&it.changelogs)) {
            let needed = self.partitions[&topic.name];
            match partition_count(image, &topic.name) {
                None => _ = missing.insert(&topic.name, InternalTopic { partitions: needed, ..topic.clone() }),
                Some(actual) if actual == needed => {}
                Some(actual) => {
                    let detail = format!("internal topic {} has {actual} partitions, but the topology needs {needed}", topic.name);
                    return Err(Status::IncorrectlyPartitionedTopics(detail));
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

/// Adds the repartition topics to the `counts` of the source topics. One without a fixed count is as wide as its widest writer.
///
/// As in Kafka, subtopologies are visited in order and a count is final once set, so a writer counts only with the inputs known by then.
/// A strict maximum could disagree with the topics that Kafka, or the application under the classic protocol, has already created.
pub(super) fn derive_repartition_counts(topology: &Topology, counts: &mut Counts) -> Result<(), TopologyError> {
    let subtopologies = &topology.subtopologies;
    let (mut writers, mut readers) = (BTreeMap::<_, Vec<usize>>::new(), BTreeMap::new());
    for (index, subtopology) in subtopologies.iter().enumerate() {
        subtopology.repartition_sinks.iter().for_each(|sink| writers.entry(sink).or_default().push(index));
        for topic in &subtopology.repartition_sources {
            readers.insert(&topic.name, index);
            if topic.partitions > 0 {
                counts.insert(topic.name.clone(), topic.partitions);
            }
        }
    }
    let mut widths: Vec<Option<i32>> = subtopologies.iter().map(|subtopology| widest_input(subtopology, counts)).collect();
    // Each subtopology is visited once, after its first input is known, so a cycle in the topology is harmless.
    let mut ready: BTreeSet<usize> = (0..widths.len()).filter(|index| widths[*index].is_some()).collect_by_insert();
    while let Some(index) = ready.pop_first() {
        for sink in &subtopologies[index].repartition_sinks {
            if counts.contains_key(sink) {
                continue;
            }
            let count = writers[sink].iter().filter_map(|writer| widths[*writer]).max().expect("a ready subtopology has a width");
            counts.insert(sink.clone(), count);
            if let Some(&reader) = readers.get(sink) {
                ready.extend(widths[reader].is_none().then_some(reader));
                widths[reader] = widths[reader].max(Some(count));
            }
        }
    }
    match readers.into_keys().find(|topic| !counts.contains_key(*topic)) {
        Some(topic) => Err(TopologyError::Underivable(topic.clone())),
        None => Ok(()),
    }
}

/// Gives the topics of one group the same count. Only derived counts can change.
fn copartition(subtopology: &Subtopology, group: &CopartitionGroup, counts: &mut Counts) -> Result<(), Status> {
    let (sources, repartition) = subtopology.copartitioned(group);
    let (fixed, derived): (Vec<_>, Vec<_>) = repartition.into_iter().partition(|topic| topic.partitions > 0);
    let given: Vec<(&TopicName, i32)> =
        sources.into_iter().chain(fixed.iter().map(|topic| &topic.name)).map(|name| (name, counts[name])).collect();
    if let Some([(one, its), (other, others)]) = given.windows(2).find(|pair| pair[0].1 != pair[1].1) {
        let is_fixed = |name: &TopicName| fixed.iter().any(|topic| topic.name == *name);
        let detail = match !is_fixed(one) && is_fixed(other) {
            true => format!(
                "Number of partitions [{others}] of repartition topic [{other}] doesn't match number of partitions [{its}] of the source topic."
            ),
            false => format!("topics {one} and {other} must be copartitioned, but have {its} and {others} partitions"),
        };
        return Err(Status::IncorrectlyPartitionedTopics(detail));
    }
    let widest = || derived.iter().map(|topic| counts[&topic.name]).max();
    if let Some(count) = given.first().map(|(_, count)| *count).or_else(widest) {
        counts.extend(derived.iter().map(|topic| (topic.name.clone(), count)));
    }
    Ok(())
}

fn widest_input(subtopology: &Subtopology, counts: &Counts) -> Option<i32> {
    subtopology.inputs().filter_map(|topic| counts.get(topic).copied()).max()
}

fn partition_count(image: &Image, topic: &TopicName) -> Option<i32> {
    image.topic(topic.as_str()).map(|topic| i32::try_from(topic.partitions.size()).unwrap_or(i32::MAX))
}

fn list(names: impl ExactSizeIterator<Item = impl Display>) -> String {
    let more = names.len().saturating_sub(LISTED_MAX);
    let listed = names.take(LISTED_MAX).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    if more == 0 { listed } else { format!("{listed} and {more} more") }
}

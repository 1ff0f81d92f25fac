//! Derives the partition counts of internal topics from those of the input topics. No I/O.

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use super::{Graph, NodeKind, Subtopology, TopicId, TopicKind};
use crate::{Error, ErrorKind, Result};

impl Graph {
    /// The partition count of each topic. `counts` has those of the external topics and of the internal ones that exist, and otherwise 0.
    /// `names` is for error messages.
    pub(crate) fn partition_counts(&self, names: &[String], mut counts: Vec<i32>) -> Result<Vec<i32>> {
        let existing = counts.clone();
        for (count, topic) in counts.iter_mut().zip(&self.topics) {
            match topic.kind {
                TopicKind::External => {}
                TopicKind::Repartition(chosen) => *count = chosen.unwrap_or(0),
                TopicKind::Changelog(_) => *count = 0,
            }
        }
        let groups = self.copartition_groups();
        for group in &groups {
            let mut fixed = group.iter().filter(|topic| counts[**topic] > 0);
            let Some(&first) = fixed.next() else { continue };
            if let Some(&other) = fixed.find(|topic| counts[**topic] != counts[first]) {
                let message = format!(
                    "topics {} ({} partitions) and {} ({} partitions) are joined or aggregated together and need the same partition \
                     count; repartition one of them",
                    names[first], counts[first], names[other], counts[other]
                );
                return Err(Error::new(ErrorKind::Topic, message));
            }
            group.iter().for_each(|topic| counts[*topic] = counts[first]);
        }
        // A repartition topic keeps its count when its writers gain partitions, because the state after it depends on that count.
        for (topic, spec) in self.topics.iter().enumerate() {
            if spec.kind == TopicKind::Repartition(None) && counts[topic] == 0 {
                let group = groups.iter().find(|group| group.contains(&topic));
                group.into_iter().flatten().chain([&topic]).for_each(|member| counts[*member] = existing[topic]);
            }
        }
        let fixed: Vec<bool> = counts.iter().map(|count| *count > 0).collect();
        // Counts only grow, so this ends although a foreign-key join makes a cycle.
        loop {
            let before = counts.clone();
            for part in &self.subtopologies {
                let tasks = part.task_count(&counts);
                for topic in self.written_by(part).filter(|topic| !fixed[*topic]) {
                    let group = groups.iter().find(|group| group.contains(&topic));
                    group.into_iter().flatten().chain([&topic]).for_each(|topic| counts[*topic] = counts[*topic].max(tasks));
                }
            }
            if counts == before {
                return Ok(counts);
            }
        }
    }

    /// The sink topics and changelogs of `part`.
    pub(crate) fn written_by(&self, part: &Subtopology) -> impl Iterator<Item = TopicId> {
        let sinks = part.nodes.iter().filter_map(|id| if let NodeKind::Sink(topic, _) = self.nodes[*id].kind { Some(topic) } else { None });
        sinks.chain(part.stores.iter().filter_map(|store| self.stores[*store].changelog))
    }

    /// `copartitioned`, with overlapping groups merged.
    pub(crate) fn copartition_groups(&self) -> Vec<BTreeSet<TopicId>> {
        let mut groups: Vec<BTreeSet<TopicId>> = Vec::new();
        for topics in &self.copartitioned {
            let overlapping = groups.extract_if(.., |group| topics.iter().any(|topic| group.contains(topic)));
            let merged = overlapping.flatten().chain(topics.iter().copied()).collect_by_insert();
            groups.push(merged);
        }
        groups
    }
}

impl Subtopology {
    pub(crate) fn task_count(&self, counts: &[i32]) -> i32 {
        self.sources.iter().map(|(topic, _)| counts[*topic]).max().unwrap_or(0)
    }
}

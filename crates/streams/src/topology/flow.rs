//! Follows records from one sub-topology to the next through the internal topics. No I/O.

use std::collections::BTreeSet;

use milena_support::ByInsert;

use super::{Graph, StoreId, Subtopology, TopicId, TopicKind};
use crate::store::Layout;

impl Graph {
    /// False also for a dead-letter topic, whose ID follows those of the graph.
    pub(crate) fn is_internal(&self, topic: TopicId) -> bool {
        self.topics.get(topic).is_some_and(|spec| spec.kind != TopicKind::External)
    }

    /// Whether `topic` is the changelog of a window or session store.
    pub(crate) fn has_windows(&self, topic: TopicId) -> bool {
        matches!(self.topics[topic].kind, TopicKind::Changelog(store) if self.stores[store].layout != Layout::KeyValue)
    }

    pub(crate) fn internal_topics(&self) -> impl Iterator<Item = TopicId> {
        (0..self.topics.len()).filter(|topic| self.is_internal(*topic))
    }

    /// The topics that tasks read, and whose records reach `topic` directly or through internal topics.
    pub(crate) fn upstream_of(&self, topic: TopicId) -> BTreeSet<TopicId> {
        let (mut upstream, mut pending) = (BTreeSet::new(), vec![topic]);
        while let Some(topic) = pending.pop() {
            let writers = self.subtopologies.iter().filter(|part| self.written_by(part).any(|written| written == topic));
            let sources = writers.flat_map(|part| &part.sources).map(|(source, _)| *source);
            pending.extend(sources.filter(|source| upstream.insert(*source) && self.is_internal(*source)));
        }
        upstream
    }

    /// The sources whose records can change `store`. A stream that only looks up a table's rows is none of them.
    pub(crate) fn writers_of_store(&self, store: StoreId) -> Vec<TopicId> {
        if self.stores[store].emitter.is_some() {
            return self.sources_of_store(store);
        }
        self.subtopologies.iter().flat_map(|part| self.sources_reaching(part, |node| self.nodes[node].stores.contains(&store))).collect()
    }

    /// The changelogs of the stores that the records of `input` can change, directly or through repartitions.
    pub(crate) fn changelogs_fed_by(&self, input: TopicId) -> impl Iterator<Item = TopicId> {
        let is_fed = move |store: &StoreId| self.writers_of_store(*store).into_iter().any(|source| self.stems_from(source, input));
        (0..self.stores.len()).filter(is_fed).filter_map(|store| self.stores[store].changelog)
    }

    /// Marks the sub-topologies whose records reach a window or a join through a repartition topic. Async calls end in any order
    /// across tasks, so merging would not help a sub-topology that has some.
    pub(super) fn mark_merged_subtopologies(&mut self) {
        let needs_order =
            |part: &&Subtopology| part.sources.len() > 1 || part.stores.iter().any(|store| self.stores[*store].layout != Layout::KeyValue);
        let sources = self.subtopologies.iter().filter(needs_order).flat_map(|part| &part.sources).map(|(topic, _)| *topic);
        let upstream = BTreeSet::by_insert(sources.filter(|topic| self.is_internal(*topic)).flat_map(|topic| self.upstream_of(topic)));
        for part in &mut self.subtopologies {
            let has_calls = part.nodes.iter().any(|node| self.calls.contains(node));
            part.is_merged = !has_calls && part.sources.iter().any(|(topic, _)| upstream.contains(topic));
        }
    }
}

//! Finds the repartition topics whose records must be sorted by event time, and the windows that their watermarks close. No I/O.

use std::collections::BTreeSet;

use milena_support::ByInsert;

use super::{Graph, NodeId, NodeKind, Rows, StoreId, Subtopology, TopicId, TopicKind};

/// How a task takes the records of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// By offset. The topic is an input, or no final result depends on the order of its writers.
    Offsets,
    /// Sorted across its writers. The task's other inputs wait for its watermark.
    Awaited,
    /// Sorted across its writers. The other inputs cannot wait for it, because its records stem from them.
    Feedback,
}

/// The operators that the watermark of a sub-topology's only input advances.
#[derive(Debug, Clone, Default)]
pub(crate) struct Closing {
    pub(crate) aggregations: Vec<NodeId>,
    pub(crate) suppressions: Vec<Suppression>,
}

/// A node that holds the results of one of [`Closing::aggregations`] until their windows close.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Suppression {
    pub(crate) node: NodeId,
    /// Whether updates can wait in a cache on their way to it.
    pub(crate) is_behind_cache: bool,
}

/// The node of a windowed aggregation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WindowedAggregation {
    pub(crate) node: NodeId,
    pub(crate) store: StoreId,
    /// Whether a window still takes the records of the millisecond in which it closes.
    pub(crate) includes_end: bool,
}

/// A join of a stream with a table.
#[derive(Debug, Clone)]
pub(crate) struct TableJoin {
    /// The topics from which its task reads each side.
    pub(crate) streams: Vec<TopicId>,
    pub(crate) tables: Vec<TopicId>,
    /// The stores that it reads.
    pub(crate) stores: Vec<StoreId>,
    pub(crate) rows: Rows,
}

impl Graph {
    pub(crate) fn order(&self, topic: TopicId) -> Order {
        self.topics.get(topic).map_or(Order::Offsets, |spec| spec.order)
    }

    pub(crate) fn sorted_topics(&self) -> impl Iterator<Item = TopicId> {
        (0..self.topics.len()).filter(|topic| self.order(*topic) != Order::Offsets)
    }

    /// The index of the sub-topology that writes the repartition topic.
    pub(crate) fn writer_of(&self, topic: TopicId) -> usize {
        let writes = |part: &Subtopology| self.written_by(part).any(|written| written == topic);
        self.subtopologies.iter().position(writes).expect("a repartition topic has a sink")
    }

    /// The sources of the writer of the repartition topic whose records can reach it. A table that is only looked up is none of them.
    pub(crate) fn sources_of(&self, topic: TopicId) -> Vec<TopicId> {
        let is_sink = |node: NodeId| matches!(self.nodes[node].kind, NodeKind::Sink(written, _) if written == topic);
        self.sources_reaching(&self.subtopologies[self.writer_of(topic)], is_sink)
    }

    /// The sources whose records update the store of a table.
    pub(crate) fn sources_of_store(&self, store: StoreId) -> Vec<TopicId> {
        self.subtopologies.iter().flat_map(|part| self.sources_reaching(part, |node| self.stores[store].emitter == Some(node))).collect()
    }

    /// Whether the records of the topic `input` can become those of `topic`, directly or through repartitions.
    pub(crate) fn stems_from(&self, topic: TopicId, input: TopicId) -> bool {
        let (mut pending, mut seen) = (vec![topic], BTreeSet::by_insert([topic]));
        while let Some(next) = pending.pop() {
            if self.is_internal(next) {
                pending.extend(self.sources_of(next).into_iter().filter(|source| seen.insert(*source)));
            }
        }
        seen.contains(&input)
    }

    /// The sources of `part` whose records can reach a node that `is_target`.
    pub(crate) fn sources_reaching(&self, part: &Subtopology, is_target: impl Fn(NodeId) -> bool) -> Vec<TopicId> {
        let reaches_target = |source: NodeId| self.downstream(source).any(&is_target);
        part.sources.iter().filter(|(_, node)| reaches_target(*node)).map(|(source, _)| *source).collect()
    }

    /// `first`, and the nodes of its sub-topology that its records can reach.
    pub(super) fn downstream(&self, first: NodeId) -> impl Iterator<Item = NodeId> {
        let mut pending = BTreeSet::by_insert([first]);
        std::iter::from_fn(move || pending.pop_first().inspect(|node| pending.extend(&self.nodes[*node].children)))
    }

    /// Whether the records of `stream` can follow later rows of `table`. If the same input caused both, a record would find its own row.
    pub(crate) fn are_independent(&self, stream: TopicId, table: TopicId) -> bool {
        self.order(table) != Order::Feedback && self.origins_of(stream).is_disjoint(&self.origins_of(table))
    }

    /// `topic`, and the topics whose records reach it.
    pub(super) fn origins_of(&self, topic: TopicId) -> BTreeSet<TopicId> {
        let mut found = BTreeSet::new();
        let mut pending = vec![topic];
        while let Some(topic) = pending.pop() {
            if found.insert(topic) && matches!(self.topics[topic].kind, TopicKind::Repartition(_)) {
                pending.extend(self.sources_of(topic));
            }
        }
        found
    }

    pub(crate) fn reader_of(&self, topic: TopicId) -> &Subtopology {
        let reads = |part: &&Subtopology| part.sources.iter().any(|(source, _)| *source == topic);
        self.subtopologies.iter().find(reads).expect("a repartition topic has a source")
    }

    pub(super) fn assign_orders(&mut self) {
        let needs_order = |part: &&Subtopology| part.sources.len() > 1 || part.stores.iter().any(|store| !self.commutative.contains(store));
        let sorted = BTreeSet::by_insert(self.subtopologies.iter().filter(needs_order).flat_map(|part| self.repartitions_before(part)));
        for topic in sorted {
            let is_in_cycle = self.repartitions_before(&self.subtopologies[self.writer_of(topic)]).contains(&topic);
            // Records enter every cycle at a sub-topology with a second source, so this breaks all cycles.
            let is_feedback = is_in_cycle && self.reader_of(topic).sources.len() > 1;
            self.topics[topic].order = if is_feedback { Order::Feedback } else { Order::Awaited };
        }
    }

    /// The repartition topics whose records reach `part`, except through a foreign-key join.
    fn repartitions_before(&self, part: &Subtopology) -> BTreeSet<TopicId> {
        let mut found = BTreeSet::new();
        let mut pending = vec![part];
        while let Some(part) = pending.pop() {
            for &(topic, _) in &part.sources {
                let is_repartition = matches!(self.topics[topic].kind, TopicKind::Repartition(_));
                if is_repartition && !self.foreign_key_topics.contains(&topic) && found.insert(topic) {
                    pending.push(&self.subtopologies[self.writer_of(topic)]);
                }
            }
        }
        found
    }

    /// A watermark closes a window only if the aggregation reads the topic directly. A filter or a join in between decides by itself
    /// which records advance the window's time, and a second input could see a result before or after its release.
    pub(super) fn assign_closings(&mut self) {
        for index in 0..self.subtopologies.len() {
            let &[(topic, source)] = self.subtopologies[index].sources.as_slice() else { continue };
            if self.order(topic) != Order::Awaited {
                continue;
            }
            let mut closing = Closing::default();
            for aggregation in &self.windowed {
                let users = self.nodes.iter().filter(|node| node.stores.contains(&aggregation.store)).count();
                if users == 1 && self.nodes[source].children.contains(&aggregation.node) && self.nodes[aggregation.node].stage == 0 {
                    closing.aggregations.push(aggregation.node);
                    closing.suppressions.extend(self.suppressions_after(aggregation));
                }
            }
            self.subtopologies[index].closing = closing;
        }
    }

    fn suppressions_after(&self, aggregation: &WindowedAggregation) -> Vec<Suppression> {
        let mut found = Vec::new();
        let mut pending = vec![(aggregation.node, false)];
        while let Some((node, is_behind_cache)) = pending.pop() {
            if self.window_suppressions.contains(&node) {
                found.push(Suppression { node, is_behind_cache });
                continue;
            }
            // These hold updates back by another clock, or end the table.
            if self.order_sensitive.contains(&node) || self.table_streams.contains(&node) {
                continue;
            }
            let caches = self.stores.iter().any(|store| store.emitter == Some(node) && store.cached && !store.is_eager);
            for &child in &self.nodes[node].children {
                let parents = self.nodes.iter().filter(|other| other.children.contains(&child)).count();
                if parents == 1 && self.nodes[child].stage == 0 {
                    pending.push((child, is_behind_cache || caches));
                }
            }
        }
        found
    }
}

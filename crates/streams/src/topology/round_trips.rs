//! Plans the joins of streams with tables that stem from a foreign-key join. No I/O.
//!
//! A row of such a table passes through the task of the foreign key and back. A record waits until the rows that were written before it
//! have arrived. Watermarks tell when that is. A version that is overwritten on the way is lost.
//!
//! Invariants
//! - R1: while a record waits, its task takes every other input that the wait depends on (`Subtopology::feeders`).
//! - R2: no wait depends on a stream that waits in the same task, or on a watermark that needs the wait to end.

use std::collections::BTreeSet;

use milena_support::ByInsert;

use super::{Graph, Order, Subtopology, TableJoin, TopicId};

impl Graph {
    /// Whether the writers of `topic` publish their progress, and instances derive from it what they may still send.
    pub(crate) fn is_tracked(&self, topic: TopicId) -> bool {
        self.order(topic) != Order::Offsets || self.round_trips.contains(&topic)
    }

    pub(crate) fn tracked_topics(&self) -> impl Iterator<Item = TopicId> {
        (0..self.topics.len()).filter(|topic| self.is_tracked(*topic))
    }

    pub(super) fn plan_round_trips(&mut self) {
        for index in 0..self.subtopologies.len() {
            let part = &self.subtopologies[index];
            let (joins, tables) = (Vec::from_iter(self.foreign_joins(part).cloned()), self.foreign_tables(part));
            let needed = self.needed_by(tables.clone());
            let feeders = Vec::from_iter(part.sources.iter().map(|(topic, _)| *topic).filter(|topic| needed.contains(topic)));
            let mut path = BTreeSet::by_insert(tables.iter().flat_map(|table| self.origins_of(*table)));
            path.retain(|topic| self.follows_foreign_key(*topic));
            let is_free = |stream: &TopicId| !needed.contains(stream) && tables.iter().all(|table| self.are_independent(*stream, *table));
            let can_wait = joins.iter().flat_map(|join| &join.streams).all(is_free) && !path.iter().any(|topic| self.blocks_itself(*topic));
            if can_wait {
                self.round_trips.extend(path);
                self.subtopologies[index].feeders = feeders;
            }
        }
    }

    pub(super) fn follows_foreign_key(&self, topic: TopicId) -> bool {
        self.origins_of(topic).iter().any(|origin| self.foreign_key_topics.contains(origin))
    }

    /// The joins in `part` whose tables stem from a foreign-key join.
    fn foreign_joins<'a>(&'a self, part: &'a Subtopology) -> impl Iterator<Item = &'a TableJoin> {
        let is_foreign = |table: &TopicId| part.reads(*table) && self.follows_foreign_key(*table);
        self.table_joins.iter().filter(move |join| join.tables.iter().any(is_foreign))
    }

    /// The topics through which the results of foreign-key joins reach those tables.
    fn foreign_tables(&self, part: &Subtopology) -> Vec<TopicId> {
        self.foreign_joins(part).flat_map(|join| join.tables.iter().copied()).filter(|table| self.follows_foreign_key(*table)).collect()
    }

    /// `topics`, and all others that tasks may have to process before they can finish those.
    fn needed_by(&self, mut topics: Vec<TopicId>) -> BTreeSet<TopicId> {
        let mut needed = BTreeSet::new();
        while let Some(topic) = topics.pop() {
            if needed.insert(topic) {
                let part = self.reader_of(topic);
                let awaited = part.sources.iter().map(|(source, _)| *source).filter(|source| self.order(*source) == Order::Awaited);
                topics.extend(awaited.chain(self.is_internal(topic).then_some(topic)).flat_map(|topic| self.sources_of(topic)));
                topics.extend(self.foreign_tables(part));
            }
        }
        needed
    }

    /// Whether the watermark of `topic` would depend on the tasks that wait for it.
    fn blocks_itself(&self, topic: TopicId) -> bool {
        let reader = self.reader_of(topic);
        self.order(topic) == Order::Awaited && self.needed_by(self.sources_of(topic)).iter().any(|needed| reader.reads(*needed))
    }
}

impl Subtopology {
    fn reads(&self, topic: TopicId) -> bool {
        self.sources.iter().any(|(source, _)| *source == topic)
    }
}

//! What a running task checks about one input partition, and records with that partition's offsets.

use fjall::Slice;
use milena_client::{CommittedOffset, ConsumerRecord};

use super::backlog::Backlog;
use super::misplaced::Misplacement;
use super::partitioners::Comparison;
use super::placement::Placement;
use super::tombstones::{INHERITED, has_inherited_rows};
use super::{Instance, usage};
use crate::Result;
use crate::store::{Layout, Read, TimedKey};
use crate::task::{Input, Task};
use crate::topology::TopicId;

/// How many keys of a store stand for the records that earlier runs have processed.
const STORED_KEYS: usize = 100;

pub(super) struct Notes {
    /// The constant part of the metadata of its offsets.
    usage: String,
    /// The progress that it has published since its last commit.
    pub(super) ahead: String,
    /// For a repartition topic, the latest event time that the task took from another input while this queue was empty.
    pub(super) overtaken_until: Option<i64>,
    placement: Option<Placement>,
    comparison: Option<Comparison>,
    misplacement: Option<Misplacement>,
    pub(super) backlog: Option<Backlog>,
}

impl Notes {
    pub(super) fn new(instance: &Instance, task: &Task, input: &Input, committed: Option<&CommittedOffset>) -> Result<Self> {
        let graph = &instance.environment.graph;
        let can_be_overtaken = graph.is_internal(input.topic) && !graph.foreign_key_topics.contains(&input.topic);
        let mut notes = Self {
            usage: usage::of(instance, &input.partition),
            ahead: String::new(),
            overtaken_until: can_be_overtaken.then_some(-1),
            placement: Placement::of(&instance.environment, input.topic, &instance.topics.counts),
            comparison: Comparison::of(instance, input.topic, task.id.partition),
            misplacement: Misplacement::of(instance, input.topic, task.id.partition, committed),
            backlog: None,
        };
        if let Some(table) = graph.table_inputs.iter().find(|table| table.topic == input.topic) {
            let store = task.store(table.store).borrow();
            if has_inherited_rows(store.backend(), committed)? {
                notes.usage = format!(";{INHERITED}=1{}", notes.usage);
            }
            notes.backlog = Backlog::of(instance, table, &input.partition, store.backend(), committed)?;
        }
        if notes.comparison.is_some() || notes.misplacement.is_some() {
            notes.check_keys(instance, stored_keys(task, input.topic)?.iter().map(|key| &**key))?;
        }
        Ok(notes)
    }

    /// Takes fetched records.
    pub(super) fn check(&mut self, instance: &Instance, run: &[ConsumerRecord]) -> Result<()> {
        self.placement.iter().try_for_each(|placement| placement.check(run))?;
        self.backlog.iter_mut().for_each(|backlog| backlog.note(run));
        self.check_keys(instance, run.iter().filter(|record| record.value().is_some()).filter_map(ConsumerRecord::key))
    }

    /// The last fields of the metadata for the next commit.
    pub(super) fn fields(&self) -> String {
        let misplaced = self.misplacement.as_ref().map(Misplacement::field).unwrap_or_default();
        let unverified = self.backlog.as_ref().map(Backlog::field).unwrap_or_default();
        format!("{misplaced}{unverified}{}", self.usage)
    }

    fn check_keys<'a>(&mut self, instance: &Instance, keys: impl Iterator<Item = &'a [u8]> + Clone) -> Result<()> {
        self.misplacement.iter_mut().for_each(|misplacement| misplacement.note(instance, keys.clone()));
        self.comparison.as_ref().map_or(Ok(()), |comparison| comparison.check(instance, keys))
    }
}

/// Some keys that the task has had from `topic`. They are from the first table after it, because later ones may have windowed keys.
fn stored_keys(task: &Task, topic: TopicId) -> Result<Vec<Slice>> {
    let graph = &task.environment.graph;
    let first = task.stores().find(|(store, _)| !graph.topics[topic].has_key_codec && graph.sources_of_store(*store) == [topic]);
    let Some(store) = first.map(|(_, store)| store.borrow()) else { return Ok(Vec::new()) };
    let key_of = |local: Slice| if store.layout() == Layout::KeyValue { local } else { Slice::new(TimedKey::of(&local).key) };
    Ok(store.backend().scan(&[], None, STORED_KEYS)?.into_iter().map(|(local, _)| key_of(local)).collect())
}

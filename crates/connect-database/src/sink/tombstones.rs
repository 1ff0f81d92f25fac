//! Finds the table of a tombstone when the table name format needs `source`, which only a change event has.
//!
//! A tombstone usually follows its delete event, and has nothing left to do. Compaction removes that event first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_connect_api::{Record, SinkRecord, TopicPartition, Value};

use super::naming::Target;
use super::operation::{Action, Rules};

#[derive(Default)]
pub(super) struct Tombstones {
    /// The tables of the events so far.
    tables: BTreeMap<Stream, BTreeSet<Target>>,
    /// The key of each partition's last record, if that was a delete event.
    deleted: BTreeMap<TopicPartition, Value>,
}

/// A topic can have the events of several tables, whose key schemas then have different names.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Stream {
    topic: Arc<str>,
    key_schema: String,
}

impl Tombstones {
    /// The tables of the tombstones that lack their delete events, by their index in `records`. It logs those whose table is unknown.
    pub(super) fn locate(&mut self, rules: &Rules, records: &[SinkRecord]) -> BTreeMap<usize, Target> {
        if !rules.settings.deletes || !rules.settings.format.needs_source() {
            return BTreeMap::new();
        }
        let mut orphans = Vec::new();
        for (index, SinkRecord { record, origin, .. }) in records.iter().enumerate() {
            let deleted = self.deleted.remove(origin);
            if record.value.value == Value::Null {
                orphans.extend((deleted.as_ref() != Some(&record.key.value)).then_some(index));
            } else if let Some(event) = rules.event(record) {
                self.deleted.extend((event.action == Action::Delete).then(|| (origin.clone(), record.key.value.clone())));
                if let Some(stream) = Stream::of(record) {
                    self.tables.entry(stream).or_default().insert(event.target);
                }
            }
        }
        let mut located = BTreeMap::new();
        let mut unknown = BTreeMap::<&TopicPartition, Vec<i64>>::new();
        for index in orphans {
            let SinkRecord { record, origin, offset, .. } = &records[index];
            let tables = Stream::of(record).and_then(|stream| self.tables.get(&stream));
            match tables.filter(|tables| tables.len() == 1).and_then(BTreeSet::first) {
                Some(table) => drop(located.insert(index, table.clone())),
                None => unknown.entry(origin).or_default().push(*offset),
            }
        }
        for (partition, offsets) in unknown {
            let remedy = "delete their rows if they still exist; a collection.name.format without ${source} needs no change event";
            tracing::warn!(%partition, ?offsets, remedy, "sink_tombstones_not_applied");
        }
        located
    }
}

impl Stream {
    /// `None` if a transform has replaced the key, which then no longer tells tables apart.
    fn of(record: &Record) -> Option<Self> {
        let name = record.key.schema.as_ref()?.name().filter(|name| name.ends_with(".Key"))?;
        Some(Self { topic: record.topic.clone(), key_schema: name.to_owned() })
    }
}

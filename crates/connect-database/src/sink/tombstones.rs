//! Finds the table of a tombstone when the table name format needs `source`, which only a change event has.
//!
//! A tombstone usually follows its delete event, and has nothing left to do. Compaction removes that event first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_connect_api::support::{Loss, WHOLE_KEY};
use milena_connect_api::{Record, Result, Schema, SinkRecord, Struct, TopicPartition, Type, Value};
use milena_support::CollectByInsert;

use super::naming::{NameFormat, Target};
use super::operation::{Action, Rules};
use super::options::Choice;

const UNKNOWN_TABLE: Loss = Loss {
    change: "the tombstone does not say which table has its row, which would stay",
    remedy: "delete the row if it exists and skip the record",
};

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
    /// The tables of the tombstones that lack their delete events, by their index in `records`. `None` if it is unknown.
    pub(super) fn locate(&mut self, rules: &Rules, records: &[SinkRecord]) -> BTreeMap<usize, Option<Target>> {
        if rules.settings.deletes == Choice::No || !rules.settings.format.needs_source() {
            return BTreeMap::new();
        }
        let mut orphans = Vec::new();
        for (index, SinkRecord { record, origin, .. }) in records.iter().enumerate() {
            let deleted = self.deleted.remove(origin);
            if record.value.value == Value::Null {
                orphans.extend((record.key.value != Value::Null && deleted.as_ref() != Some(&record.key.value)).then_some(index));
            } else if let Some(event) = rules.event(record) {
                self.deleted.extend((event.action == Action::Delete).then(|| (origin.clone(), record.key.value.clone())));
                if let Some(stream) = Stream::of(record) {
                    self.tables.entry(stream).or_default().insert(event.target);
                }
            }
        }
        let table = |record: &Record| match Stream::of(record).and_then(|stream| self.tables.get(&stream)) {
            Some(tables) => tables.first().filter(|_| tables.len() == 1).cloned(),
            None => named_by_key(rules, record),
        };
        orphans.into_iter().map(|index| (index, table(&records[index].record))).collect_by_insert()
    }
}

/// For a tombstone that [`Tombstones::locate`] found no table for.
pub(super) fn check_unlocated(tombstone: &Record) -> Result<()> {
    UNKNOWN_TABLE.check_in(&tombstone.topic, WHOLE_KEY)
}

/// The schema of a captured key is named `<prefix>.<schema or database>.<table>.Key`.
fn named_by_key(rules: &Rules, tombstone: &Record) -> Option<Target> {
    let name = Stream::of(tombstone)?.key_schema;
    let [_, table, namespace, _] = name.rsplitn(4, '.').collect::<Vec<_>>()[..] else { return None };
    // That format depends on whether the middle part is a schema or a database.
    if matches!(rules.settings.format, NameFormat::Source) && namespace != "public" {
        return None;
    }
    let fields = ["table", "schema"];
    let source =
        Struct::new(Schema::structure(fields.map(|field| (field, Schema::new(Type::String)))), vec![table.into(), namespace.into()]);
    rules.settings.format.target(&tombstone.topic, Some(&source.ok()?), None).ok()?
}

impl Stream {
    /// `None` if a transform has replaced the key, which then no longer tells tables apart.
    fn of(record: &Record) -> Option<Self> {
        let name = record.key.schema.as_ref()?.name().filter(|name| name.ends_with(".Key"))?;
        Some(Self { topic: record.topic.clone(), key_schema: name.to_owned() })
    }
}

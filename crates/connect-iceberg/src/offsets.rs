//! The offsets that a table has, and the note about them in the group's offsets.
//!
//! Each snapshot of the sink has them as JSON in its summary, under `milena.offsets`: `{"SCOPE/TOPIC_ID": TOPIC}`, where a topic is a
//! [`TopicOffsets`]. The table property of that name has a copy of the latest, which outlasts the expiry of snapshots. The two differ after
//! a rollback.
//!
//! A note is `TABLE:UUID:OFFSET,...`, with hashes of the table's name and UUID. It ends with `skipped` after a skipped upsert.

use std::collections::BTreeMap;
use std::fmt;

use milena_connect_api::support::{Assignment, stable_hash};
use milena_connect_api::{Error, Result, TopicPartition};
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};

use crate::catalog::TableName;
use crate::format::malformed;
use crate::format::metadata::{Metadata, Snapshot};
use crate::options::{ON_ROLLBACK, REPLACES_GROUP, SCOPE, Settings};

pub(crate) const PROPERTY: &str = "milena.offsets";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Offsets(BTreeMap<String, TopicOffsets>);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct TopicOffsets {
    topic: String,
    /// A hash of the cluster's ID.
    cluster: String,
    /// The consumer group of the last commit.
    #[serde(default)]
    group: String,
    /// By partition, the offset after the last record.
    next: BTreeMap<i32, i64>,
    /// The offset at which the sink began, unless that is 0. The table may have earlier records from another writer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    first: BTreeMap<i32, i64>,
    /// The timestamp of the last record.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    last: BTreeMap<i32, i64>,
    /// The IDs of the ID columns. Appends have none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<i32>,
}

/// The records of one partition in a commit.
pub(crate) struct Span {
    pub(crate) first: i64,
    pub(crate) next: i64,
    /// That of the record before `next`.
    pub(crate) timestamp: Option<i64>,
}

/// An assigned partition.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    pub(crate) assignment: Assignment,
    scope: String,
    /// Whether the connector has only one table.
    has_one_table: bool,
    /// What its offsets are stored under.
    key: String,
    /// What the tables held when the group's offset was committed.
    pub(crate) note: Note,
    /// The timestamp of each table's last record, by its offset. A log that was cut and has grown again has another record there.
    pub(crate) landmarks: BTreeMap<i64, i64>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Note {
    /// By the hash of a table's name, the hash of its UUID and its offset.
    tables: BTreeMap<u32, (u32, i64)>,
}

impl Source {
    pub(crate) fn new(assignment: Assignment, settings: &Settings) -> Self {
        let (scope, has_one_table) = (&settings.scope, settings.routing.tables().len() == 1);
        let topic = assignment.topic_id.map_or_else(|| assignment.partition.topic().to_owned(), |id| id.to_string());
        let note = Note::parse(assignment.note.as_deref().unwrap_or_default());
        Self { assignment, scope: scope.clone(), has_one_table, key: format!("{scope}/{topic}"), note, landmarks: BTreeMap::new() }
    }

    pub(crate) fn partition(&self) -> &TopicPartition {
        &self.assignment.partition
    }

    /// The offset that the note has for the table `name`. Fails if the table of `metadata` is another one, unless that has
    /// `stored` at least as much.
    pub(crate) fn noted(&self, name: &TableName, metadata: Option<&Metadata>, stored: Option<i64>) -> Result<Option<i64>> {
        let Some(&(uuid, offset)) = self.note.tables.get(&self.table_hash(name)) else { return Ok(None) };
        let fate = match metadata {
            Some(metadata) if hash(&[&metadata.table_uuid]) == uuid || stored >= Some(offset) => return Ok(Some(offset)),
            Some(_) => "replaced by another of the same name",
            None => "dropped",
        };
        Err(Error::failed(format_args!(
            "the table was {fate}, and had the records of {} before offset {offset}; {}",
            self.partition(),
            self.how_to_start_over()
        )))
    }

    /// Without its group, a connector could repeat the records that its other tables have from an earlier writer.
    pub(crate) fn how_to_start_over(&self) -> String {
        if !self.has_one_table {
            return format!(
                "to write them again, stop the connector, run a temporary one for only this table, and set {REPLACES_GROUP} to its group"
            );
        }
        format!("to write them again, stop the connector and delete its consumer group {}", self.assignment.group)
    }

    /// Notes that the table has the records before `offset`.
    pub(crate) fn set_noted(&mut self, name: &TableName, metadata: &Metadata, offset: Option<i64>) {
        let table = self.table_hash(name);
        match offset {
            Some(offset) => self.note.tables.insert(table, (hash(&[&metadata.table_uuid]), offset)),
            None => self.note.tables.remove(&table),
        };
    }

    fn has_scope_of(&self, key: &str) -> bool {
        key.rsplit_once('/').is_some_and(|(scope, _)| scope == self.scope)
    }

    fn table_hash(&self, name: &TableName) -> u32 {
        hash(&[&self.scope, name.as_str()])
    }

    fn cluster(&self) -> String {
        format!("{:016x}", self.assignment.cluster)
    }
}

impl Offsets {
    /// The offsets of the current snapshot. After a rollback it fails, unless the records are to be `replayed`.
    pub(crate) fn of(metadata: &Metadata, replays: bool) -> Result<Self> {
        let latest = metadata.properties.get(PROPERTY);
        let ancestry = Vec::from_iter(metadata.ancestry(metadata.head_id()));
        let stored = |snapshot: &'_ Snapshot| snapshot.summary.contains_key(PROPERTY);
        let current = match (ancestry.iter().find(|snapshot| stored(snapshot)), ancestry.last()) {
            (Some(snapshot), _) => snapshot.summary.get(PROPERTY),
            (None, None) => None,
            (None, Some(oldest)) => {
                let is_root = oldest.parent_snapshot_id.is_none();
                let is_abandoned = |own: &Snapshot| stored(own) && (is_root || own.sequence_number > oldest.sequence_number);
                match (metadata.snapshots.iter().any(is_abandoned), is_root) {
                    // The sink's snapshots have expired.
                    (false, _) => latest,
                    (true, true) => None,
                    (true, false) => return Err(rolled_back(metadata, "its offsets there have expired, so roll it forward again")),
                }
            }
        };
        if latest.is_none() || current == latest {
            return Self::parse(current);
        }
        if !replays {
            return Err(rolled_back(metadata, &format!("roll it forward again, or set {ON_ROLLBACK}=replay to write them again")));
        }
        let mut offsets = Self::parse(current)?;
        for (key, lost) in Self::parse(latest)?.0 {
            let empty = TopicOffsets { next: BTreeMap::new(), last: BTreeMap::new(), ..lost.clone() };
            let kept = offsets.0.entry(key).or_insert(empty);
            for index in lost.next.keys() {
                kept.next.entry(*index).or_insert(lost.first.get(index).copied().unwrap_or(0));
            }
            kept.first = lost.first;
            kept.group = lost.group;
        }
        Ok(offsets)
    }

    /// What a commit without records stores, so that the offsets outlast the expiry of the snapshots that have them now.
    pub(crate) fn carried(metadata: &Metadata, replays: bool) -> Result<Option<String>> {
        let offsets = Self::of(metadata, replays)?;
        Ok(metadata.properties.contains_key(PROPERTY).then(|| offsets.to_json()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ID columns of all its topics.
    pub(crate) fn keys(&self) -> Vec<i32> {
        self.0.values().flat_map(|stored| stored.keys.clone()).collect()
    }

    /// The ID columns of a table whose truncations have given all its topics the same.
    pub(crate) fn latest_keys(&self) -> Vec<i32> {
        self.0.values().next_back().map(|stored| stored.keys.clone()).unwrap_or_default()
    }

    /// After a truncation, no row has the former ID columns.
    pub(crate) fn set_keys(&mut self, keys: &[i32]) {
        self.0.values_mut().for_each(|stored| stored.keys = keys.to_vec());
    }

    /// Whether the table has records of no other partition than that of `source`.
    pub(crate) fn are_all_of(&self, source: &Source) -> bool {
        let (topic, index) = (source.partition().topic(), source.partition().partition());
        self.0.iter().all(|(key, stored)| source.has_scope_of(key) && stored.topic == topic && stored.next.keys().all(|it| *it == index))
    }

    fn parse(json: Option<&String>) -> Result<Self> {
        json.map_or(Ok(Self::default()), |json| serde_json::from_str(json).map_err(|error| malformed(format_args!("{PROPERTY}: {error}"))))
    }

    /// Whether a rollback has removed records of an earlier topic with the name of `source`, which cannot be replayed.
    pub(crate) fn lacks_deleted_topic(&self, metadata: &Metadata, source: &Source) -> Result<bool> {
        let latest = Self::parse(metadata.properties.get(PROPERTY))?;
        let is_lost = |(key, lost): (&String, &TopicOffsets)| {
            *key != source.key && lost.topic == source.partition().topic() && self.0.get(key).is_none_or(|kept| kept.next != lost.next)
        };
        Ok(latest.0.iter().filter(|(key, _)| source.has_scope_of(key)).any(is_lost))
    }

    /// The offset after the last record of `source` that the table has.
    pub(crate) fn get(&self, source: &Source) -> Option<i64> {
        self.0.get(&source.key)?.next.get(&source.partition().partition()).copied()
    }

    /// The offset and the timestamp of that last record.
    pub(crate) fn last(&self, source: &Source) -> Option<(i64, i64)> {
        let timestamp = self.0.get(&source.key)?.last.get(&source.partition().partition())?;
        Some((self.get(source)? - 1, *timestamp))
    }

    /// The names of the topics that the table has records of, in the scope of `source`.
    pub(crate) fn topics<'a>(&'a self, source: &'a Source) -> impl Iterator<Item = &'a str> {
        self.in_scope(source).map(|stored| stored.topic.as_str())
    }

    fn in_scope<'a>(&'a self, source: &'a Source) -> impl Iterator<Item = &'a TopicOffsets> {
        self.0.iter().filter(|(key, _)| source.has_scope_of(key)).map(|(_, stored)| stored)
    }

    /// Fails unless the offsets apply to `source`, and its records are written as the earlier ones were.
    pub(crate) fn check(&self, source: &Source, settings: &Settings) -> Result<()> {
        self.check_cluster(source)?;
        let topic = source.partition().topic();
        if let Some(TopicOffsets { group, .. }) = self.0.get(&source.key)
            && !["", &source.assignment.group, &settings.replaced_group].contains(&group.as_str())
        {
            return Err(Error::config(format_args!(
                "the connector of the group {group} writes {topic} to it, and this one would skip what that one has passed; set \
                 {REPLACES_GROUP}={group} to continue in its place, or give {SCOPE} a new name to write beside it"
            )));
        }
        if !self.in_scope(source).any(|stored| stored.topic == topic && stored.keys.is_empty() == settings.rules.upserts) {
            return Ok(());
        }
        Err(match settings.rules.upserts {
            true => changed_mode(topic, "appended so far, so it may have several rows of a key"),
            false => changed_mode(topic, "upserted so far, and appending would repeat rows"),
        })
    }

    /// Fails if the topic of `source` was upserted by other ID columns than `keys`.
    pub(crate) fn check_keys(&self, source: &Source, keys: &[i32]) -> Result<()> {
        let topic = source.partition().topic();
        if self.in_scope(source).any(|stored| stored.topic == topic && stored.keys != keys) {
            return Err(changed_mode(topic, "upserted by other ID columns so far, and these would replace other rows"));
        }
        Ok(())
    }

    /// Fails if the table has records of a topic with the same name in another cluster, of which `source` may be a copy.
    fn check_cluster(&self, source: &Source) -> Result<()> {
        let is_namesake = |stored: &TopicOffsets| stored.topic == source.partition().topic() && stored.cluster != source.cluster();
        if self.0.contains_key(&source.key) || !self.in_scope(source).any(is_namesake) {
            return Ok(());
        }
        Err(Error::failed(format_args!(
            "the table has records of a topic {} in another cluster, whose offsets do not apply here; set the offsets of the consumer \
             group {} to the first records that the table lacks, and give {SCOPE} a new name; or copy all rows into a new table",
            source.partition().topic(),
            source.assignment.group
        )))
    }

    pub(crate) fn add(&mut self, source: &Source, span: &Span, keys: &[i32]) {
        let (topic, index) = (source.partition().topic().to_owned(), source.partition().partition());
        let new = || TopicOffsets { topic, cluster: source.cluster(), ..TopicOffsets::default() };
        let stored = self.0.entry(source.key.clone()).or_insert_with(new);
        if stored.next.insert(index, span.next).is_none() && span.first > 0 {
            stored.first.insert(index, span.first);
        }
        stored.last.remove(&index);
        stored.last.extend(span.timestamp.map(|timestamp| (index, timestamp)));
        stored.group.clone_from(&source.assignment.group);
        stored.keys = keys.to_vec();
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("it has only strings and numbers")
    }
}

fn changed_mode(topic: &str, change: &str) -> Error {
    Error::config(format_args!(
        "the records of {topic} were {change}; restore the options, write to a new table, or give {SCOPE} a new name to go on anyway"
    ))
}

fn rolled_back(metadata: &Metadata, remedy: &str) -> Error {
    let head = metadata.head_id().map_or_else(|| "no snapshot".to_owned(), |id| format!("snapshot {id}"));
    Error::failed(format_args!("the table was rolled back or replaced: at {head}, it lacks records that the sink had committed; {remedy}"))
}

impl Note {
    fn parse(text: &str) -> Self {
        let entry = |entry: &str| {
            let mut parts = entry.split(':');
            let mut hash = || u32::from_str_radix(parts.next()?, 16).ok();
            let (table, uuid) = (hash()?, hash()?);
            Some((table, (uuid, parts.next()?.parse().ok()?)))
        };
        Self { tables: text.split(',').filter_map(entry).collect_by_insert() }
    }

    /// Leaves out the earlier tables of the connector, beyond `limit` entries.
    pub(crate) fn limit(&mut self, limit: usize) {
        while self.tables.len() > limit {
            let oldest = self.tables.iter().min_by_key(|(_, (_, offset))| *offset).map(|(table, _)| *table);
            self.tables.retain(|table, _| Some(*table) != oldest);
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.tables.iter().map(|(table, (uuid, offset))| format!("{table:x}:{uuid:x}:{offset}"));
        f.write_str(&Vec::from_iter(entries).join(","))
    }
}

/// It is stored, so it must not change.
fn hash(parts: &[&str]) -> u32 {
    (stable_hash(parts.iter().map(|part| part.as_bytes())) >> 32) as u32
}

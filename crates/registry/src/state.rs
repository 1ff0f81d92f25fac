//! What the topic's records add up to. The maps are persistent, so a clone is a cheap snapshot, and a slow request holds no lock.

use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use milena_schema::{Definition, Guid};
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use serde::Deserialize;
use serde_json::Value;

use crate::parsed::{self, Fingerprints};
use crate::record::{DELETED_CONTEXT_PREFIX, ERASED_PREFIX, ErasedValue, Key, Record, SchemaValue, TRUNCATION_SUBJECT, TruncationValue};
use crate::subject::{self, context_of};

/// A config or mode, with the members that its record has.
pub(crate) type Members = serde_json::Map<String, Value>;
/// A subject and a version number.
type Place = (Arc<str>, i32);

#[derive(Clone, Default)]
pub(crate) struct State {
    subjects: Map<Arc<str>, Map<i32, Arc<Version>>>,
    /// By prefix.
    pub(crate) contexts: Map<String, Context>,
    by_guid: Map<Guid, Set<Place>>,
    /// The versions that refer to a version.
    referrers: Map<Place, Set<Place>>,
    /// By scope.
    pub(crate) configs: Map<String, Members>,
    pub(crate) modes: Map<String, Members>,
    /// The other byte forms in which a key is in the topic.
    spellings: Map<Vec<u8>, Set<Vec<u8>>>,
    /// The keys whose last record reused an ID, each with a copy of that record under another key.
    pub(crate) discarded: Map<Place, Record>,
    /// The size of the record of each ID.
    pub(crate) stored_bytes: usize,
    /// The offset of the last record; `None` for an empty topic.
    pub(crate) last_offset: Option<i64>,
    /// The offset that reading began at. Records were lost unless it is 0.
    pub(crate) log_start: i64,
    /// The first schema of a context gets the ID after this one.
    pub(crate) id_floor: i32,
    pub(crate) truncation: TruncationValue,
    /// The offset of the record that `truncation` is from.
    pub(crate) truncation_offset: Option<i64>,
}

#[derive(Clone, Default)]
pub(crate) struct Context {
    /// The highest ID that has ever been used.
    pub(crate) max_id: i32,
    by_id: Map<i32, Set<Place>>,
    /// The IDs that lost their last version.
    pub(crate) erased: Map<i32, Guid>,
    /// Those of them that have no record of their own yet, because another registry erased them.
    pub(crate) unrecorded: Set<i32>,
    /// Then it is listed only while it has subjects.
    pub(crate) was_deleted: bool,
}

#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) subject: Arc<str>,
    pub(crate) number: i32,
    pub(crate) id: i32,
    pub(crate) stored: Arc<Stored>,
    pub(crate) is_deleted: bool,
    pub(crate) timestamp: i64,
}

/// Shared by the versions that have the same schema.
pub(crate) struct Stored {
    pub(crate) definition: Definition,
    /// Confluent's hash of the definition. Different schemas can have the same, and then only the first has it as its GUID.
    pub(crate) hash: Guid,
    pub(crate) guid: Guid,
    /// Differs from `guid` only for some schemas with metadata or rules.
    former_guid: Guid,
    bytes: usize,
    /// `None` inside if the text cannot be parsed.
    pub(crate) fingerprints: OnceLock<Option<Box<Fingerprints>>>,
}

/// Why a record is skipped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the record is incomplete")]
    Incomplete,
    #[error("Redpanda wrote it for offset {0}: it lost a race, or the topic was copied with other offsets")]
    Misplaced(i64),
    #[error("the ID {0} belongs to an earlier schema")]
    DuplicateId(i32),
}

impl Stored {
    /// `bytes` is the size of its record. `assigned` replaces the hash as its GUID.
    pub(crate) fn new(definition: Definition, assigned: Option<Guid>, bytes: usize) -> Self {
        let hash = definition.guid();
        let has_contract = definition.metadata.is_some() || definition.rule_set.is_some();
        let guid = assigned.unwrap_or(hash);
        let former_guid = if has_contract && assigned.is_none() { definition.former_guid() } else { guid };
        Self { definition, hash, guid, former_guid, bytes, fingerprints: OnceLock::new() }
    }

    pub(crate) fn guids(&self) -> [Guid; 2] {
        [self.guid, self.former_guid]
    }

    pub(crate) fn assigned_guid(&self) -> Option<Guid> {
        Some(self.guid).filter(|guid| *guid != self.hash)
    }

    fn index_keys(&self) -> [Guid; 3] {
        [self.hash, self.guid, self.former_guid]
    }
}

impl Version {
    fn place(&self) -> Place {
        (Arc::clone(&self.subject), self.number)
    }

    /// The versions that this one refers to.
    fn targets(&self) -> impl Iterator<Item = Place> {
        self.stored.definition.references.iter().map(|it| (subject::qualify(context_of(&self.subject), &it.subject).into(), it.version))
    }

    pub(crate) fn value(&self) -> SchemaValue {
        let value = SchemaValue::new(&self.subject, self.number, self.id, &self.stored.definition);
        SchemaValue { deleted: self.is_deleted, guid: self.stored.assigned_guid().map(|guid| guid.to_string()), ..value }
    }
}

impl State {
    pub(crate) fn starting_at(log_start: i64) -> Self {
        Self { log_start, ..Self::default() }
    }

    /// Whether records were lost, and no operator has named their highest ID.
    pub(crate) fn is_truncated(&self) -> bool {
        self.log_start > self.truncation.start
    }

    /// In order, including those that have only soft-deleted versions.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = &str> {
        self.subjects.keys().map(|subject| &**subject)
    }

    /// Oldest first, including soft-deleted ones.
    pub(crate) fn versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = &'a Arc<Version>> + use<'a> {
        self.subjects.get(subject).into_iter().flat_map(Map::values)
    }

    pub(crate) fn live_versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = &'a Arc<Version>> + use<'a> {
        self.versions(subject).filter(|version| !version.is_deleted)
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Arc<Version>> {
        self.subjects.get(subject)?.get(&number)
    }

    pub(crate) fn with_id<'a>(&'a self, context: &str, id: i32) -> impl Iterator<Item = &'a Arc<Version>> + use<'a> {
        self.at(self.contexts.get(context).and_then(|context| context.by_id.get(&id)))
    }

    pub(crate) fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &Arc<Version>> {
        self.at(self.by_guid.get(&guid)).filter(move |version| version.stored.guids().contains(&guid))
    }

    pub(crate) fn with_hash(&self, hash: Guid) -> impl Iterator<Item = &Arc<Version>> {
        self.at(self.by_guid.get(&hash)).filter(move |version| version.stored.hash == hash)
    }

    /// The versions of `subject` with this ID, without visiting the ID's other subjects.
    pub(crate) fn with_id_in(&self, subject: &str, id: i32) -> impl Iterator<Item = &Arc<Version>> {
        let places = self.contexts.get(context_of(subject)).and_then(|context| context.by_id.get(&id));
        let name = self.subjects.get_key_value(subject).map(|(name, _)| name);
        let range = |name: &Arc<str>| (Bound::Included((Arc::clone(name), i32::MIN)), Bound::Included((Arc::clone(name), i32::MAX)));
        places
            .zip(name)
            .into_iter()
            .flat_map(move |(places, name)| places.range(range(name)))
            .filter_map(|(name, at)| self.version(name, *at))
    }

    pub(crate) fn referrers<'a>(&'a self, version: &Version) -> impl Iterator<Item = &'a Arc<Version>> + use<'a> {
        self.at(self.referrers.get(&version.place()))
    }

    /// The version numbers of `subject` that stored schemas refer to. After a takeover or an import, some may not exist.
    pub(crate) fn referenced_numbers<'a>(&'a self, subject: &str) -> impl Iterator<Item = i32> + use<'a> {
        let name: Arc<str> = subject.into();
        let range = (Bound::Included((Arc::clone(&name), 1)), Bound::Included((name, i32::MAX)));
        self.referrers.range(range).map(|((_, number), _)| *number)
    }

    fn at<'a>(&'a self, places: Option<&'a Set<Place>>) -> impl Iterator<Item = &'a Arc<Version>> + use<'a> {
        places.into_iter().flatten().filter_map(|(subject, number)| self.version(subject, *number))
    }

    /// Tombstones for `key` in every byte form that it has had. Otherwise compaction would bring an older value back.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let key = key.bytes();
        let others = self.spellings.get(&key).into_iter().flatten().cloned();
        others.chain([key]).map(|key| Record { key, value: None }).collect()
    }

    pub(crate) fn replay(&mut self, offset: i64, timestamp: i64, key_bytes: &[u8], value: Option<&[u8]>) -> Result<(), ReplayError> {
        self.last_offset = Some(offset);
        let key: Key = serde_json::from_slice(key_bytes)?;
        let (scope, misplaced) = (key.subject.as_deref().unwrap_or_default(), key.seq.filter(|seq| *seq != offset));
        match (key.keytype.as_str(), value) {
            ("SCHEMA", _) => {
                let number = key.version.ok_or(ReplayError::Incomplete)?;
                self.note_spelling(&Key::of_version(scope, number), key_bytes, value.is_some());
                let (replayed, place) = (self.replay_version((scope, number), value, misplaced, timestamp), (scope.into(), number));
                match (&replayed, value) {
                    (Err(ReplayError::DuplicateId(_)), Some(value)) => self.discarded.insert_mut(place, Record::discarded(offset, value)),
                    _ => drop(self.discarded.remove_mut(&place)),
                }
                return replayed;
            }
            (_, Some(_)) if let Some(seq) = misplaced => return Err(ReplayError::Misplaced(seq)),
            ("CONFIG" | "MODE", _) => {
                self.note_spelling(&Key::of_scope(&key.keytype, scope), key_bytes, value.is_some());
                let settings = if key.keytype == "MODE" { &mut self.modes } else { &mut self.configs };
                match value.map(serde_json::from_slice::<Members>).transpose()? {
                    Some(members) => {
                        let members = members.into_iter().filter(|(name, value)| name != "subject" && !value.is_null());
                        settings.insert_mut(scope.to_owned(), members.collect());
                    }
                    None => drop(settings.remove_mut(scope)),
                }
            }
            ("DELETE_SUBJECT", Some(value)) => {
                let last = match &serde_json::from_slice::<Value>(value)?["version"] {
                    // Redpanda names no version.
                    Value::Null => i64::MAX,
                    version => version.as_i64().ok_or(ReplayError::Incomplete)?,
                };
                for version in self.clone().live_versions(scope).filter(|version| i64::from(version.number) <= last) {
                    self.insert(Version { is_deleted: true, ..Version::clone(version) });
                }
            }
            ("CLEAR_SUBJECT", Some(_)) => {
                let before = self.clone();
                let is_cleared = |subject: &&str| *subject == scope || context_of(subject) == scope;
                for version in before.subjects().filter(is_cleared).flat_map(|subject| before.versions(subject)).filter(|it| it.is_deleted)
                {
                    self.erase(version);
                }
            }
            ("CONTEXT", Some(_)) => drop(self.context(&subject::prefix_of(key.context.as_deref().unwrap_or_default()))),
            ("NOOP", Some(value)) if scope == TRUNCATION_SUBJECT => {
                self.truncation = serde_json::from_slice(value)?;
                self.truncation_offset = Some(offset);
            }
            ("NOOP", Some(_)) if let Some(name) = scope.strip_prefix(DELETED_CONTEXT_PREFIX) => {
                self.context(&subject::prefix_of(name)).was_deleted = true;
            }
            ("NOOP", Some(value)) if scope.starts_with(ERASED_PREFIX) => {
                let erased: ErasedValue = serde_json::from_slice(value)?;
                let context = self.context(&subject::prefix_of(&erased.context));
                context.max_id = context.max_id.max(erased.id);
                context.erased.insert_mut(erased.id, erased.guid.parse().map_err(|_| ReplayError::Incomplete)?);
                context.unrecorded.remove_mut(&erased.id);
            }
            _ => {}
        }
        Ok(())
    }

    fn replay_version(
        &mut self,
        place: (&str, i32),
        value: Option<&[u8]>,
        misplaced: Option<i64>,
        timestamp: i64,
    ) -> Result<(), ReplayError> {
        #[derive(Deserialize)]
        struct Id {
            id: i32,
        }
        let (subject, number) = place;
        let Some(bytes) = value else {
            self.version(subject, number).cloned().inspect(|version| self.erase(version));
            return Ok(());
        };
        let parsed = serde_json::from_slice::<SchemaValue>(bytes);
        // A record that is skipped may still have given its ID to a client (R2).
        let id = parsed.as_ref().map_or_else(|_| serde_json::from_slice(bytes).map_or(0, |Id { id }| id), |value| value.id);
        let context = self.context(context_of(subject));
        context.max_id = context.max_id.max(id);
        let value = misplaced.map_or(Ok(parsed?), |seq| Err(ReplayError::Misplaced(seq)))?;
        let mut definition = Definition::new(value.schema_type.unwrap_or_default(), value.schema);
        (definition.references, definition.metadata) = (value.references.unwrap_or_default(), value.metadata);
        definition.rule_set = value.rule_set;
        let guid = value.guid.map(|guid| guid.parse()).transpose().map_err(|_| ReplayError::Incomplete)?;
        // References are resolved in a context, so a schema is shared only within one.
        let stored = match self.with_id(context_of(subject), id).next().map(|version| &version.stored) {
            Some(known) if known.definition == definition => Arc::clone(known),
            Some(known) => {
                tracing::warn!(id, subject = ?subject, version = number, "registry_id_has_two_schemas");
                // Confluent's registry ignores the record in this case, so no producer has used the ID for it (R2).
                if !parsed::is_same_schema(self, subject, &known.definition, &definition) {
                    return Err(ReplayError::DuplicateId(id));
                }
                Arc::new(Stored::new(definition, guid, bytes.len()))
            }
            None => Arc::new(Stored::new(definition, guid, bytes.len())),
        };
        let earlier = self.version(subject, number).cloned();
        if let Some(earlier) = earlier.as_ref().filter(|earlier| earlier.id != id || earlier.stored.guid != stored.guid) {
            self.erase(earlier);
        }
        let subject = self.subjects.get_key_value(subject).map_or_else(|| subject.into(), |(name, _)| Arc::clone(name));
        self.insert(Version { subject, number, id, stored, is_deleted: value.deleted, timestamp });
        Ok(())
    }

    fn note_spelling(&mut self, canonical: &Key, bytes: &[u8], has_value: bool) {
        match canonical.bytes() {
            canonical if canonical == bytes => {}
            canonical if has_value => link(&mut self.spellings, canonical, bytes.to_vec()),
            canonical => unlink(&mut self.spellings, &canonical, &bytes.to_vec()),
        }
    }

    fn context(&mut self, prefix: &str) -> &mut Context {
        if !self.contexts.contains_key(prefix) {
            self.contexts.insert_mut(prefix.to_owned(), Context::default());
        }
        self.contexts.get_mut(prefix).expect("it was just inserted")
    }

    fn insert(&mut self, version: Version) {
        let by_id = &mut self.context(context_of(&version.subject)).by_id;
        let added_bytes = if by_id.contains_key(&version.id) { 0 } else { version.stored.bytes };
        link(by_id, version.id, version.place());
        self.stored_bytes += added_bytes;
        version.stored.index_keys().into_iter().for_each(|guid| link(&mut self.by_guid, guid, version.place()));
        version.targets().for_each(|target| link(&mut self.referrers, target, version.place()));
        match self.subjects.get_mut(&version.subject) {
            Some(versions) => versions.insert_mut(version.number, Arc::new(version)),
            None => self.subjects.insert_mut(Arc::clone(&version.subject), Map::new_sync().insert(version.number, Arc::new(version))),
        }
    }

    fn erase(&mut self, version: &Version) {
        let context = self.context(context_of(&version.subject));
        unlink(&mut context.by_id, &version.id, &version.place());
        let is_last = !context.by_id.contains_key(&version.id);
        if is_last && !context.erased.contains_key(&version.id) {
            context.erased.insert_mut(version.id, version.stored.guid);
            context.unrecorded.insert_mut(version.id);
        }
        self.stored_bytes = self.stored_bytes.saturating_sub(if is_last { version.stored.bytes } else { 0 });
        version.stored.index_keys().iter().for_each(|guid| unlink(&mut self.by_guid, guid, &version.place()));
        version.targets().for_each(|target| unlink(&mut self.referrers, &target, &version.place()));
        if self.subjects.get_mut(&version.subject).is_some_and(|versions| versions.remove_mut(&version.number) && versions.is_empty()) {
            self.subjects.remove_mut(&version.subject);
        }
    }
}

fn link<K: Ord + Clone, V: Ord + Clone>(index: &mut Map<K, Set<V>>, key: K, value: V) {
    match index.get_mut(&key) {
        Some(values) => values.insert_mut(value),
        None => index.insert_mut(key, Set::new_sync().insert(value)),
    }
}

fn unlink<K: Ord + Clone, V: Ord + Clone>(index: &mut Map<K, Set<V>>, key: &K, value: &V) {
    if index.get_mut(key).is_some_and(|values| values.remove_mut(value) && values.is_empty()) {
        index.remove_mut(key);
    }
}

//! Parses stored schemas on demand. Loading the topic needs none of them to be valid.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use milena_schema::{Definition, Guid, Referenced, Schema, cost};

use crate::failure::{Code, Failure, Result};
use crate::lock;
use crate::state::{State, Stored, Version};
use crate::subject::{self, context_of};

/// What an entry counts at least.
const MIN_ENTRY_BYTES: usize = 16 << 10;

pub(crate) struct ParsedCache {
    purpose: Purpose,
    entries: Mutex<Entries>,
}

/// Requests and the broker have a cache each, so that a registration cannot make the broker parse again.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Purpose {
    Requests,
    Validation,
}

#[derive(Default)]
struct Entries {
    /// By the address of the stored schema, which the entry keeps allocated.
    schemas: HashMap<usize, (Arc<Stored>, Result<Arc<Schema>>)>,
    /// An estimate of their memory.
    bytes: usize,
}

/// Hashes of a schema's texts, with which a request finds a version that was stored in another spelling.
#[derive(PartialEq)]
pub(crate) struct Fingerprints {
    pub(crate) text: Guid,
    pub(crate) normalized: Guid,
    pub(crate) resolved: Option<Guid>,
}

impl Fingerprints {
    pub(crate) fn of(schema: &Schema) -> Self {
        let hash = |text: String| Definition::new(schema.format(), text).guid();
        let (normalized, resolved) = schema.comparable_texts();
        Self { text: hash(schema.text()), normalized: hash(normalized), resolved: resolved.map(hash) }
    }
}

impl Purpose {
    /// The cache is emptied before it would exceed this.
    fn max_bytes(self) -> usize {
        match self {
            Self::Requests => 16 << 20,
            Self::Validation => 64 << 20,
        }
    }
}

impl ParsedCache {
    pub(crate) fn new(purpose: Purpose) -> Self {
        Self { purpose, entries: Mutex::default() }
    }

    /// `reserve` is called with the memory that parsing needs, before it begins.
    pub(crate) fn get(&self, state: &State, version: &Version, reserve: impl FnOnce(usize)) -> Result<Arc<Schema>> {
        let (address, definition) = (Arc::as_ptr(&version.stored).addr(), &version.stored.definition);
        if let Some((_, parsed)) = lock(&self.entries).schemas.get(&address) {
            return parsed.clone();
        }
        let referenced = referenced(state, context_of(&version.subject), definition)?;
        let mut bytes = MIN_ENTRY_BYTES;
        let parsed = cost::of_parsing(definition.format, &definition.text, &referenced.sources()).and_then(|needed| {
            reserve(needed);
            let schema = Schema::parse_stored(definition.format, &definition.text, &referenced.sources())?;
            bytes += needed + if self.purpose == Purpose::Validation { cost::of_validator(&schema)? } else { 0 };
            Ok(Arc::new(schema))
        });
        let parsed = parsed.map_err(Failure::from);
        // The broker keeps even the largest schema, because it would otherwise parse it for every batch.
        if bytes <= self.purpose.max_bytes() || self.purpose == Purpose::Validation {
            let mut entries = lock(&self.entries);
            // Dropped after the lock is released, because other request threads take it too.
            let evicted = (entries.bytes + bytes > self.purpose.max_bytes()).then(|| std::mem::take(&mut *entries));
            entries.bytes += bytes;
            entries.schemas.insert(address, (Arc::clone(&version.stored), parsed.clone()));
            drop((entries, evicted));
        }
        parsed
    }
}

/// Includes soft-deleted versions, because a soft-deleted schema must stay readable.
pub(crate) fn referenced(state: &State, context: &str, definition: &Definition) -> Result<Referenced> {
    Referenced::collect(definition, |reference| {
        let found = state.version(&subject::qualify(context, &reference.subject), reference.version);
        found.map(|it| Arc::new(it.stored.definition.clone().qualified(&it.subject))).ok_or_else(|| missing_reference(reference))
    })
}

/// Whether two definitions of `subject` have the same schema. Registries have changed how they print one.
pub(crate) fn is_same_schema(state: &State, subject: &str, first: &Definition, second: &Definition) -> bool {
    let tokens = |definition: &Definition| definition.text.split_whitespace().collect::<String>();
    let printed = |definition: &Definition| {
        let referenced = referenced(state, context_of(subject), definition).ok()?;
        cost::of_parsing(definition.format, &definition.text, &referenced.sources()).ok()?;
        Some(Schema::parse_stored(definition.format, &definition.text, &referenced.sources()).ok()?.comparable_texts().0)
    };
    tokens(first) == tokens(second) || printed(first).is_some_and(|text| printed(second) == Some(text))
}

pub(crate) fn missing_reference(reference: &milena_schema::Reference) -> Failure {
    let (name, subject, version) = (&reference.name, &reference.subject, reference.version);
    Code::InvalidSchema
        .because(format_args!("Invalid schema: the reference {name:?} needs version {version} of {subject:?}, which does not exist"))
}

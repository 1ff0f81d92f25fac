//! Parses stored schemas on demand. Loading the topic parses none, so invalid ones load too.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use milena_schema::{Definition, Guid, Referenced, Schema};

use crate::failure::{Code, Failure, Result};
use crate::lock;
use crate::state::{State, Stored, Version};
use crate::subject::{self, context_of};

/// The cache is emptied when it holds this much schema text, including references.
const MAX_CACHED_BYTES: usize = 8 << 20;
/// What an entry counts at least.
const MIN_ENTRY_BYTES: usize = 2 << 10;

#[derive(Default)]
pub(crate) struct ParsedCache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// By the address of the stored schema, which the entry keeps allocated.
    schemas: HashMap<usize, (Arc<Stored>, Result<Arc<Schema>>)>,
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
        Self { text: hash(schema.text()), normalized: hash(schema.normalized_text()), resolved: schema.resolved_text().map(hash) }
    }
}

impl ParsedCache {
    pub(crate) fn get(&self, state: &State, version: &Version) -> Result<Arc<Schema>> {
        let (address, definition) = (Arc::as_ptr(&version.stored).addr(), &version.stored.definition);
        if let Some((_, parsed)) = lock(&self.0).schemas.get(&address) {
            return parsed.clone();
        }
        let referenced = referenced(state, context_of(&version.subject), definition)?;
        let sources = referenced.sources();
        let parsed = Schema::parse_stored(definition.format, &definition.text, &sources).map(Arc::new).map_err(Failure::from);
        let bytes = MIN_ENTRY_BYTES.max(definition.text.len() + sources.iter().map(|source| source.text.len()).sum::<usize>());
        let mut entries = lock(&self.0);
        // Dropped after the lock is released, because brokers take it too.
        let evicted = (entries.bytes > MAX_CACHED_BYTES).then(|| std::mem::take(&mut *entries));
        entries.bytes += bytes;
        entries.schemas.insert(address, (Arc::clone(&version.stored), parsed.clone()));
        drop((entries, evicted));
        parsed
    }

    pub(crate) fn fingerprints<'a>(&self, state: &State, version: &'a Version) -> Option<&'a Fingerprints> {
        version
            .stored
            .fingerprints
            .get_or_init(|| self.get(state, version).ok().map(|schema| Box::new(Fingerprints::of(&schema))))
            .as_deref()
    }
}

/// Includes soft-deleted versions, because a soft-deleted schema must stay readable.
pub(crate) fn referenced(state: &State, context: &str, definition: &Definition) -> Result<Referenced> {
    Referenced::collect(definition, |reference| {
        let found = state.version(&subject::qualify(context, &reference.subject), reference.version);
        found.map(|version| Arc::new(version.stored.definition.clone())).ok_or_else(|| missing_reference(reference))
    })
}

pub(crate) fn missing_reference(reference: &milena_schema::Reference) -> Failure {
    let (name, subject, version) = (&reference.name, &reference.subject, reference.version);
    Code::InvalidSchema
        .because(format_args!("Invalid schema: the reference {name:?} needs version {version} of {subject:?}, which does not exist"))
}

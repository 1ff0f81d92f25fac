//! Gives a GUID to only one schema (R5).
//!
//! Confluent's hash covers the names of a schema's references and not their texts, and it runs the parts of metadata and rules together.
//! Clients take the GUID from the registry's response, so a schema whose hash is taken can have another.

use milena_schema::{Definition, Format, Guid};
use serde_json::json;

use super::Rules;
use crate::parsed;
use crate::state::Version;
use crate::subject::context_of;

impl Rules<'_> {
    /// The GUID for a new version with `id`. `None` if that is the definition's hash.
    pub(super) fn assign_guid(&self, context: &str, id: i32, definition: &Definition) -> Option<Guid> {
        if let Some(known) = self.state.with_id(context, id).next() {
            return known.stored.assigned_guid();
        }
        let (hash, content) = (definition.guid(), self.content(context, definition));
        let is_taken = match self.state.with_guid(hash).next() {
            Some(holder) => self.content_of(holder) != content,
            // What an erased schema referred to is not known any more.
            None => !is_only_text(definition) && self.state.contexts.values().any(|it| it.erased.values().any(|guid| *guid == hash)),
        };
        is_taken.then_some(content)
    }

    /// Equal for two versions only if they read a record alike, and have the same metadata and rules.
    pub(super) fn content_of(&self, version: &Version) -> Guid {
        self.content(context_of(&version.subject), &version.stored.definition)
    }

    fn content(&self, context: &str, definition: &Definition) -> Guid {
        let referenced = parsed::referenced(self.state, context, definition).ok();
        let sources = referenced.as_ref().map(|it| Vec::from_iter(it.sources().iter().map(|source| [source.name, source.text])));
        Definition::new(Format::Json, json!([definition.format, definition, sources]).to_string()).guid()
    }
}

fn is_only_text(definition: &Definition) -> bool {
    definition.references.is_empty() && definition.metadata.is_none() && definition.rule_set.is_none()
}

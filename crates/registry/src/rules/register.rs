//! Registering, importing and looking up a schema.

use std::collections::HashSet;
use std::sync::Arc;

use milena_schema::{Definition, Format, MAX_SCHEMA_BYTES, Metadata, Reference, Schema};
use serde::Deserialize;
use serde_json::Value;

use super::configure::Mode;
use super::read::entry;
use super::{Change, Deleted, Query, Rules, Selector};
use crate::failure::{Code, Result};
use crate::parsed::{self, Fingerprints, missing_reference};
use crate::record::{Record, SchemaValue};
use crate::state::{Stored, Version};
use crate::subject::{self, context_of};

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SchemaRequest {
    schema: Option<String>,
    schema_type: Option<String>,
    pub(crate) references: Option<Vec<Reference>>,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<serde_json::Map<String, Value>>,
    schema_tags_to_add: Option<Vec<Value>>,
    schema_tags_to_remove: Option<Vec<Value>>,
    id: Option<i32>,
    version: Option<i32>,
}

/// A request's schema, as it would be stored.
pub(super) struct Candidate {
    definition: Definition,
    pub(super) schema: Schema,
    is_normalized: bool,
}

impl Rules<'_> {
    pub(crate) fn look_up(&self, subject: &str, request: &SchemaRequest, query: &Query) -> Result<Value> {
        self.select(subject, Selector::Latest, query.deleted())?;
        // A stored schema may be invalid by today's rules, and must still be found.
        let candidate = self.candidate(subject, request, query, true)?;
        let found = self.find(subject, &candidate, Deleted::Excluded).or_else(|| self.find(subject, &candidate, query.deleted()));
        self.formatted(found.ok_or_else(|| Code::SchemaNotFound.because("Schema not found"))?, query)
    }

    pub(crate) fn register(&self, subject: &str, request: &SchemaRequest, query: &Query) -> Result<Change> {
        subject::check(subject)?;
        let (id, number) = (request.id.filter(|id| *id >= 0), request.version.filter(|number| *number > 0));
        if self.effective_mode(subject) == Mode::Import {
            let id = id.ok_or_else(|| {
                Code::NotPermitted.because(format_args!("Subject {subject} is in IMPORT mode, so the request needs an id"))
            })?;
            return self.import(subject, id, number, self.verbatim(subject, request, query)?);
        }
        // Clients that do not omit the member send 0.
        let id = id.filter(|id| *id > 0);
        let (candidate, invalid) = match self.candidate(subject, request, query, false) {
            Ok(candidate) => (candidate, None),
            Err(failure) if failure.code == Code::TooLarge => return Err(failure),
            Err(failure) => (self.candidate(subject, request, query, true).map_err(|_| failure.clone())?, Some(failure)),
        };
        let known = self.find(subject, &candidate, Deleted::Excluded);
        if let Some(known) = known.filter(|known| id.is_none_or(|id| id == known.id) && number.is_none_or(|number| number == known.number))
        {
            return Ok(Change { records: Vec::new(), response: registered(known) });
        }
        invalid.map_or(Ok(()), Err)?;
        self.check_writable(subject)?;
        self.check_ids_are_known()?;
        self.check_settings_supported(subject)?;
        if id.is_some() {
            return Err(Code::NotPermitted.because(format_args!("Subject {subject} is not in import mode, so the request must have no id")));
        }
        let next = self.next_number(subject)?;
        if number.is_some_and(|number| number != next) {
            return Err(Code::InvalidSchema.because(format_args!("Version is not one more than previous version; the next is {next}")));
        }
        let problems = self.problems(subject, &candidate.schema)?;
        if !problems.is_empty() {
            let (level, problems) = (self.level(subject)?.name(), problems.join("; "));
            let lead = "Schema being registered is incompatible with an earlier schema for subject";
            return Err(Code::Incompatible.because(format_args!("{lead} \"{subject}\" under {level}: {problems}")));
        }
        let mut definition = candidate.definition;
        let inherited = || self.state.live_versions(subject).next_back()?.stored.definition.metadata.clone();
        definition.metadata = definition.metadata.or_else(inherited);
        self.store(subject, next, self.id_for(context_of(subject), &definition)?, definition)
    }

    /// `is_lenient` accepts what older registries did, and references to soft-deleted versions.
    pub(super) fn candidate(&self, subject: &str, request: &SchemaRequest, query: &Query, is_lenient: bool) -> Result<Candidate> {
        let text =
            request.schema.as_deref().filter(|text| !text.trim().is_empty()).ok_or_else(|| Code::InvalidSchema.because("Empty schema"))?;
        let has_rules = request.rule_set.iter().flatten().any(|(_, rules)| rules.as_array().is_some_and(|rules| !rules.is_empty()));
        let has_tags = [&request.schema_tags_to_add, &request.schema_tags_to_remove].into_iter().flatten().any(|tags| !tags.is_empty());
        if !is_lenient && has_rules || has_tags {
            return Err(Code::InvalidSchema.because("This registry does not support ruleSet, schemaTagsToAdd or schemaTagsToRemove"));
        }
        let format = request.schema_type.as_deref().filter(|name| !name.is_empty()).map_or(Ok(Format::Avro), str::parse)?;
        let is_normalized = query.flag("normalize") || self.normalizes(subject);
        let mut definition = Definition::new(format, "");
        definition.metadata = request.metadata.clone().filter(|metadata| **metadata != Metadata::default());
        definition.references = self.pin(subject, request.references.as_deref().unwrap_or_default(), is_lenient)?;
        if is_normalized {
            definition.references.sort();
        }
        let referenced = parsed::referenced(self.state, context_of(subject), &definition)?;
        let parse = if is_lenient && text.len() <= MAX_SCHEMA_BYTES { Schema::parse_stored } else { Schema::parse };
        let mut schema = parse(format, text, &referenced.sources())?;
        definition.text = if is_normalized { schema.normalized_text() } else { schema.text() };
        if definition.text != text {
            // What is stored must be readable, and is what later versions are compared with.
            schema = Schema::parse_stored(format, &definition.text, &referenced.sources())?;
        }
        Ok(Candidate { definition, schema, is_normalized })
    }

    /// An import keeps the text as it is, because records may name the schema by the GUID of that text.
    fn verbatim(&self, subject: &str, request: &SchemaRequest, query: &Query) -> Result<Definition> {
        if request.rule_set.iter().flatten().any(|(_, rules)| rules.as_array().is_some_and(|rules| !rules.is_empty())) {
            return Err(Code::InvalidSchema.because("This registry does not support ruleSet"));
        }
        let mut definition = self.candidate(subject, request, query, true)?.definition;
        let text = request.schema.as_deref().unwrap_or_default();
        let is_descriptor = definition.format == Format::Protobuf && !text.contains([';', '{']);
        if !is_descriptor && !query.flag("normalize") {
            text.clone_into(&mut definition.text);
            definition.references = self.pin(subject, request.references.as_deref().unwrap_or_default(), true)?;
        }
        Ok(definition)
    }

    /// Checks the direct references, and replaces version -1 by the latest.
    fn pin(&self, subject: &str, references: &[Reference], allows_deleted: bool) -> Result<Vec<Reference>> {
        let (mut pinned, mut seen, mut names) = (Vec::new(), HashSet::new(), HashSet::new());
        for reference in references {
            let target = subject::qualify(context_of(subject), &reference.subject);
            let invalid =
                |problem| Code::InvalidSchema.because(format_args!("Invalid schema: the reference {:?} {problem}", reference.name));
            if context_of(&target) != context_of(subject) {
                return Err(invalid("is in another context"));
            }
            let found = match reference.version {
                -1 => self.state.live_versions(&target).next_back(),
                number => self.state.version(&target, number).filter(|version| allows_deleted || !version.is_deleted),
            };
            let version = found.ok_or_else(|| missing_reference(reference))?.number;
            if seen.insert((&reference.name, target, version)) && !names.insert(&reference.name) {
                return Err(invalid("is given twice, with different targets"));
            }
            pinned.push(Reference { version, ..reference.clone() });
        }
        Ok(pinned)
    }

    /// The newest version with the candidate's text, or else the newest with the same schema in another spelling.
    fn find(&self, subject: &str, candidate: &Candidate, deleted: Deleted) -> Option<&Arc<Version>> {
        let wanted = &candidate.definition;
        let versions = || {
            self.state.versions(subject).rev().filter(|version| {
                let stored = &version.stored.definition;
                deleted.includes(version)
                    && stored.format == wanted.format
                    && (wanted.metadata.is_none() || wanted.metadata == stored.metadata)
            })
        };
        let references = |definition: &Definition| {
            let key = |it: &Reference| (it.name.clone(), subject::qualify(context_of(subject), &it.subject), it.version);
            definition.references.iter().map(key).collect::<HashSet<_>>()
        };
        let wanted_references = references(wanted);
        let has_same_references = |version: &Version| references(&version.stored.definition) == wanted_references;
        versions().find(|version| version.stored.definition.text == wanted.text && has_same_references(version)).or_else(|| {
            let ours = Fingerprints::of(&candidate.schema);
            let is_inline = wanted.format == Format::Avro && wanted.references.is_empty();
            versions().filter(|version| is_inline || has_same_references(version)).find(|version| {
                self.parsed.fingerprints(self.state, version).is_some_and(|theirs| {
                    let is_same_text = theirs.text == ours.text || candidate.is_normalized && theirs.normalized == ours.normalized;
                    is_same_text && has_same_references(version) || ours.resolved.is_some() && theirs.resolved == ours.resolved
                })
            })
        })
    }

    fn next_number(&self, subject: &str) -> Result<i32> {
        let last = self.state.versions(subject).next_back().map_or(0, |version| version.number);
        last.checked_add(1).ok_or_else(|| Code::NotPermitted.because(format_args!("Subject {subject} has used the highest version number")))
    }

    /// The ID of an equal schema in the context, or else one that has never been used.
    fn id_for(&self, context: &str, definition: &Definition) -> Result<i32> {
        let is_equal = |version: &Arc<Version>| version.stored.definition == *definition && version.stored.rule_set.is_none();
        let mut equal =
            self.state.with_guid(definition.guid()).filter(|version| context_of(&version.subject) == context && is_equal(version));
        if let Some(version) = equal.find(|version| self.state.with_id(context, version.id).all(is_equal)) {
            return Ok(version.id);
        }
        let highest = self.state.contexts.get(context).map_or(0, |context| context.max_id).max(self.state.truncation.highest_id);
        highest.checked_add(1).ok_or_else(|| Code::NotPermitted.because("The context has used the highest ID; use another context"))
    }

    fn import(&self, subject: &str, id: i32, number: Option<i32>, definition: Definition) -> Result<Change> {
        let (context, guid) = (context_of(subject), definition.guid());
        let erased = self.state.contexts.get(context).and_then(|context| context.erased.get(&id));
        if self.state.with_id(context, id).any(|version| version.stored.definition != definition) || erased.is_some_and(|it| *it != guid) {
            return Err(
                Code::NotPermitted.because(format_args!("Overwrite new schema with id {id} is not permitted: it has had another schema"))
            );
        }
        let known = match number {
            Some(number) => self.state.version(subject, number),
            None => self.state.live_versions(subject).rfind(|version| version.id == id),
        };
        match known {
            Some(known) if known.id != id => {
                Err(Code::NotPermitted
                    .because(format_args!("Version {} of {subject} exists already, with the id {}", known.number, known.id)))
            }
            Some(known) if !known.is_deleted => Ok(Change { records: Vec::new(), response: registered(known) }),
            _ => self.store(subject, number.map_or_else(|| self.next_number(subject), Ok)?, id, definition),
        }
    }

    fn store(&self, subject: &str, number: i32, id: i32, definition: Definition) -> Result<Change> {
        let record = SchemaValue::new(subject, number, id, &definition).record();
        let size = record.value.as_ref().map_or(0, Vec::len);
        if size > MAX_SCHEMA_BYTES {
            return Err(
                Code::TooLarge.because(format_args!("The schema's record would have {size} bytes; the limit is {MAX_SCHEMA_BYTES}"))
            );
        }
        let context = context_of(subject);
        let is_new_context = !context.is_empty() && !self.state.contexts.contains_key(context);
        let records = is_new_context.then(|| Record::context(context)).into_iter().chain([record]).collect();
        let stored = Arc::new(Stored { guid: definition.guid(), definition, rule_set: None, fingerprints: Default::default() });
        Ok(Change {
            records,
            response: registered(&Version { subject: subject.into(), number, id, stored, is_deleted: false, timestamp: -1 }),
        })
    }
}

fn registered(version: &Version) -> Value {
    let mut members = entry(version);
    members.retain(|name, _| !["subject", "ts", "deleted"].contains(&name.as_str()));
    members.into()
}

//! Soft and permanent deletion.
//!
//! A subject is soft-deleted with one record for each version. A `DELETE_SUBJECT` record is not used, because compaction lets a
//! later one with a lower version replace it.

use std::collections::{BTreeMap, HashSet};

use milena_support::CollectByInsert;
use serde_json::{Value, json};

use super::{Change, Deleted, Rules, Selector};
use crate::failure::{Code, Result};
use crate::record::{Key, Record, SchemaValue};
use crate::state::Version;
use crate::subject::context_of;

impl Rules<'_> {
    pub(crate) fn delete_subject(&self, subject: &str, is_permanent: bool) -> Result<Change> {
        self.select(subject, Selector::Latest, Deleted::Included)?;
        match (is_permanent, self.state.live_versions(subject).next().is_some()) {
            (true, true) => {
                let reason = format_args!("Subject '{subject}' was not deleted first before being permanently deleted");
                return Err(Code::SubjectNotSoftDeleted.because(reason));
            }
            (false, false) => {
                let reason = format_args!("Subject '{subject}' was soft deleted. Set permanent=true to delete permanently");
                return Err(Code::SubjectSoftDeleted.because(reason));
            }
            _ => {}
        }
        let versions: Vec<&Version> = self.state.versions(subject).filter(|it| it.is_deleted == is_permanent).map(|it| &**it).collect();
        self.delete(subject, &versions, is_permanent, versions.iter().map(|version| version.number).collect())
    }

    pub(crate) fn delete_version(&self, subject: &str, selector: Selector, is_permanent: bool) -> Result<Change> {
        let deleted = if is_permanent || selector != Selector::Latest { Deleted::Included } else { Deleted::Excluded };
        let version = self.select(subject, selector, deleted)?;
        let name = format!("Subject '{subject}' Version {}", version.number);
        match (is_permanent, version.is_deleted) {
            (true, false) => {
                Err(Code::VersionNotSoftDeleted.because(format_args!("{name} was not deleted first before being permanently deleted")))
            }
            (false, true) => {
                Err(Code::VersionSoftDeleted.because(format_args!("{name} was soft deleted. Set permanent=true to delete permanently")))
            }
            _ => self.delete(subject, &[version], is_permanent, version.number.into()),
        }
    }

    /// Only removes the context from the list. It keeps its highest ID and its erased IDs, in case it is used again (R2).
    pub(crate) fn delete_context(&self, prefix: &str) -> Result<Change> {
        if prefix.is_empty() {
            return Err(Code::NotPermitted.because("The default context cannot be deleted"));
        }
        if self.state.subjects().any(|subject| context_of(subject) == prefix) {
            return Err(
                Code::ContextNotEmpty.because(format_args!("The context {prefix} is not empty; delete its subjects permanently first"))
            );
        }
        self.check_writable(prefix)?;
        let is_listed = self.state.contexts.get(prefix).is_some_and(|context| !context.was_deleted);
        Ok(Change { records: Vec::from_iter(is_listed.then(|| Record::deleted_context(prefix))), response: json!({}) })
    }

    fn delete(&self, subject: &str, versions: &[&Version], is_permanent: bool, response: Value) -> Result<Change> {
        self.check_writable(subject)?;
        let numbers: HashSet<i32> = versions.iter().map(|version| version.number).collect();
        let stays = |version: &Version| *version.subject != *subject || !numbers.contains(&version.number);
        for version in versions {
            if let Some(referrer) = self.state.referrers(version).find(|it| stays(it) && (is_permanent || !it.is_deleted)) {
                let (number, id) = (version.number, referrer.id);
                let reason =
                    format_args!("One or more references exist to version {number} of {subject}, such as from the schema with id {id}");
                return Err(Code::Referenced.because(reason));
            }
        }
        if !is_permanent {
            return Ok(Change {
                records: versions.iter().map(|it| SchemaValue { deleted: true, ..it.value() }.record()).collect(),
                response,
            });
        }
        let context = context_of(subject);
        let unused = versions.iter().filter(|version| !self.state.with_id(context, version.id).any(|user| stays(user)));
        let erased: BTreeMap<_, _> = unused.map(|version| (version.id, version.stored.guid)).collect_by_insert();
        let mut records: Vec<Record> = erased.into_iter().map(|(id, guid)| Record::erased(context, id, guid)).collect();
        records.extend(versions.iter().flat_map(|version| self.state.tombstones(&Key::of_version(subject, version.number))));
        if !self.state.versions(subject).any(|version| stays(version)) {
            let settings =
                [("CONFIG", &self.state.configs), ("MODE", &self.state.modes)].into_iter().filter(|(_, it)| it.contains_key(subject));
            records.extend(settings.flat_map(|(keytype, _)| self.state.tombstones(&Key::of_scope(keytype, subject))));
        }
        Ok(Change { records, response })
    }

    /// The records of `change`, with those that secure what another registry has left in the topic.
    pub(crate) fn with_repairs(&self, change: Vec<Record>) -> Vec<Record> {
        self.duplicate_ids().chain(change).chain(self.unrecorded_ids()).collect()
    }

    /// Moves the records that reused an ID to other keys. Otherwise compaction could make one of them the first with that ID.
    fn duplicate_ids(&self) -> impl Iterator<Item = Record> {
        self.state.discarded.iter().flat_map(|((subject, number), copy)| {
            let replacements = match self.state.version(subject, *number) {
                Some(valid) => vec![valid.value().record()],
                None => self.state.tombstones(&Key::of_version(subject, *number)),
            };
            [copy.clone()].into_iter().chain(replacements)
        })
    }

    /// Records for the IDs that another registry has erased, highest first, while their traces are still in the topic.
    fn unrecorded_ids(&self) -> impl Iterator<Item = Record> {
        const MAX_PER_CONTEXT: usize = 1000;
        self.state.contexts.iter().flat_map(|(prefix, context)| {
            context
                .unrecorded
                .iter()
                .rev()
                .take(MAX_PER_CONTEXT)
                .filter_map(|id| Some(Record::erased(prefix, *id, *context.erased.get(id)?)))
        })
    }
}

//! The routes that only read. `is_visible` tells whether the user may see a subject.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_schema::{Format, Guid};
use milena_support::CollectByInsert;
use serde_json::{Value, json};

use super::{Rules, Selector};
use crate::failure::{Code, Failure, Result};
use crate::state::{Members, Version};
use crate::subject::{self, context_of};

type Visible<'v> = &'v dyn Fn(&str) -> bool;

/// A request's query parameters, the context in its path, and what its client needs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query {
    pub(crate) parameters: Vec<(String, String)>,
    /// The prefix.
    pub(crate) context: String,
    /// Whether the client's message indexes skip the map entries that its Protobuf descriptors have.
    pub(crate) skips_map_entries: bool,
}

/// Which of the soft-deleted versions a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deleted {
    Excluded,
    Included,
    Only,
}

impl Deleted {
    pub(super) fn includes(self, version: &Version) -> bool {
        self == Self::Included || version.is_deleted == (self == Self::Only)
    }
}

impl Query {
    fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn deleted(&self) -> Deleted {
        match (self.flag("deletedOnly"), self.flag("deleted")) {
            (true, _) => Deleted::Only,
            (false, true) => Deleted::Included,
            (false, false) => Deleted::Excluded,
        }
    }

    /// `subjectPrefix`, within the path's context if there is one.
    fn prefix(&self, default: &str) -> String {
        match self.get("subjectPrefix").unwrap_or(default) {
            wanted if self.context.is_empty() && wanted.starts_with(":*:") => wanted.to_owned(),
            wanted => subject::qualify(&self.context, wanted.trim_start_matches(":*:")),
        }
    }

    /// Applies `offset` and `limit`. A negative limit is no limit.
    fn page<T: Into<Value>>(&self, items: impl IntoIterator<Item = T>) -> Result<Value> {
        Ok(self.window(items)?.collect())
    }

    fn window<T>(&self, items: impl IntoIterator<Item = T>) -> Result<impl Iterator<Item = T>> {
        let number = |name: &str, default: usize| match self.get(name).map(str::parse::<i64>) {
            None => Ok(default),
            Some(Ok(number)) => Ok(usize::try_from(number).unwrap_or(default)),
            Some(Err(_)) => Err(Code::BadRequest.because(format_args!("The parameter {name} is not a number"))),
        };
        Ok(items.into_iter().skip(number("offset", 0)?).take(number("limit", usize::MAX)?))
    }
}

pub(crate) fn entry(version: &Version) -> Members {
    let Ok(Value::Object(mut members)) = serde_json::to_value(version.value()) else { unreachable!("a struct is serialized as an object") };
    members.remove("milenaGuid");
    members.insert("guid".to_owned(), version.stored.guid.to_string().into());
    members.extend((version.timestamp >= 0).then(|| ("ts".to_owned(), version.timestamp.into())));
    members
}

fn schema_not_found(id: impl std::fmt::Display) -> Failure {
    Code::SchemaNotFound.because(format_args!("Schema {id} not found"))
}

impl<'a> Rules<'a> {
    /// The entry, with its text in the requested `format`.
    pub(super) fn formatted(&self, version: &Version, query: &Query) -> Result<Value> {
        let parsed = || self.parse(version);
        let text = match (query.get("format").map(str::to_lowercase).as_deref(), version.stored.definition.format) {
            (Some("serialized"), Format::Protobuf) => parsed()?.serialized(),
            (Some("resolved"), Format::Avro) => {
                Some(parsed()?.resolved_text().ok_or_else(|| Code::TooLarge.because("It is nested too deeply"))?)
            }
            _ => None,
        };
        let mut members = entry(version);
        members.extend(text.map(|text| ("schema".to_owned(), text.into())));
        Ok(members.into())
    }

    pub(crate) fn subjects(&self, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        let (prefix, deleted) = (query.prefix(":*:"), query.deleted());
        let is_listed = |subject: &str| {
            deleted == Deleted::Included || self.state.live_versions(subject).next().is_none() == (deleted == Deleted::Only)
        };
        query.page(
            self.state.subjects().filter(|subject| subject::has_prefix(subject, &prefix) && is_listed(subject) && is_visible(subject)),
        )
    }

    pub(crate) fn schemas(&self, query: &Query, is_visible: Visible<'_>) -> Result<Vec<Arc<Version>>> {
        let (prefix, deleted, is_latest_only) = (query.prefix(""), query.deleted(), query.flag("latestOnly"));
        let subjects = self.state.subjects().filter(|subject| subject::has_prefix(subject, &prefix) && is_visible(subject));
        let listed = query.window(subjects.flat_map(|subject| {
            let versions = || self.state.versions(subject).filter(move |version| deleted.includes(version));
            let first = versions().next_back().filter(|_| is_latest_only).map_or(i32::MIN, |latest| latest.number);
            versions().filter(move |version| version.number >= first)
        }))?;
        Ok(listed.cloned().collect())
    }

    /// A context is visible if its prefix or one of its subjects is.
    pub(crate) fn contexts(&self, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        let of_subjects = self.state.subjects().filter(|subject| is_visible(subject)).map(context_of);
        let kept = self.state.contexts.iter().filter(|(_, context)| !context.was_deleted).map(|(prefix, _)| prefix.as_str());
        let prefixes = kept.filter(|prefix| is_visible(prefix)).chain(of_subjects);
        query.page(prefixes.map(subject::name_of).chain(["."]).collect_by_insert::<BTreeSet<_>>())
    }

    pub(crate) fn version_numbers(&self, subject: &str, query: &Query) -> Result<Value> {
        self.select(subject, Selector::Latest, query.deleted())?;
        query.page(self.state.versions(subject).filter(|version| query.deleted().includes(version)).map(|version| version.number))
    }

    pub(crate) fn version(&self, subject: &str, selector: Selector, query: &Query) -> Result<Value> {
        self.formatted(self.select(subject, selector, query.deleted())?, query)
    }

    pub(crate) fn referenced_by(&self, subject: &str, selector: Selector, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        let version = self.select(subject, selector, Deleted::Excluded).or_else(|_| self.select(subject, selector, Deleted::Included))?;
        let referrers = self.state.referrers(version).filter(|it| query.deleted().includes(it) && is_visible(&it.subject));
        query.page(referrers.map(|it| it.id).collect_by_insert::<BTreeSet<_>>())
    }

    pub(crate) fn latest_with_metadata(&self, subject: &str, query: &Query) -> Result<Value> {
        self.select(subject, Selector::Latest, query.deleted())?;
        let matches = |version: &&Arc<Version>| {
            let properties = version.stored.definition.metadata.as_ref().and_then(|metadata| metadata.properties.as_ref());
            properties.is_some_and(|properties| {
                query.all("key").zip(query.all("value")).all(|(key, value)| properties.get(key).is_some_and(|it| it == value))
            })
        };
        let found = self.state.versions(subject).filter(|version| query.deleted().includes(version)).rfind(matches);
        self.formatted(found.ok_or_else(|| Code::SchemaNotFound.because("Schema not found"))?, query)
    }

    /// The context in which `id` is meant. A subject without a context stands for the one in which it has that ID, as in Confluent's
    /// registry, and otherwise for the default context.
    fn context_of_id(&self, id: i32, query: &Query) -> Result<String> {
        let (given, state) = (query.get("subject").unwrap_or_default(), self.state);
        let subject = subject::qualify(&query.context, given);
        if given.is_empty() || given.starts_with(":.") || !query.context.is_empty() || state.with_id_in(&subject, id).next().is_some() {
            return Ok(context_of(&subject).to_owned());
        }
        let in_context = |prefix: &String| state.with_id_in(&format!("{prefix}{given}"), id).next().cloned();
        let mut found = state.contexts.keys().filter_map(in_context);
        let Some(first) = found.next() else { return Ok(String::new()) };
        match found.find(|other| self.content_of(other) != self.content_of(&first)) {
            None => Ok(context_of(&first.subject).to_owned()),
            Some(_) => Err(Code::NotPermitted.because(format_args!(
                "The ID {id} of {given} stands for different schemas in several contexts; name one in the URL, as in /contexts/.NAME"
            ))),
        }
    }

    /// The visible versions with `id`, those of the parameter `subject` first.
    fn users(&self, id: i32, query: &Query, is_visible: Visible<'_>) -> Result<Vec<&'a Arc<Version>>> {
        let context = self.context_of_id(id, query)?;
        let subject = subject::qualify(&context, query.get("subject").unwrap_or_default());
        let mut users: Vec<_> = self.state.with_id(&context, id).collect();
        if users.is_empty() {
            return Err(schema_not_found(id));
        }
        users.retain(|version| is_visible(&version.subject));
        users.sort_by_key(|version| (*version.subject != *subject, version.is_deleted));
        if users.is_empty() { Err(not_visible()) } else { Ok(users) }
    }

    pub(crate) fn by_id(&self, id: i32, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        let version = self.users(id, query, is_visible)?[0];
        let mut entry = self.without_id(version, query)?;
        if query.flag("fetchMaxId") {
            let highest = self.state.contexts.get(context_of(&version.subject)).map_or(id, |context| context.max_id);
            entry["maxId"] = highest.max(self.state.truncation.highest_id).into();
        }
        Ok(entry)
    }

    pub(crate) fn by_guid(&self, guid: Guid, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        self.state.with_guid(guid).next().ok_or_else(|| schema_not_found(guid))?;
        let visible = self.state.with_guid(guid).filter(|version| is_visible(&version.subject));
        let rank = |it: &&Arc<Version>| (it.stored.guid != guid, context_of(&it.subject) != query.context, it.is_deleted);
        self.without_id(visible.min_by_key(rank).ok_or_else(not_visible)?, query)
    }

    /// The ID that the schema has in each context.
    pub(crate) fn ids_of_guid(&self, guid: Guid, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        self.state.with_guid(guid).next().ok_or_else(|| schema_not_found(guid))?;
        let visible = self.state.with_guid(guid).filter(|version| is_visible(&version.subject));
        let ids: BTreeSet<(&str, i32)> = visible.map(|it| (subject::name_of(context_of(&it.subject)), it.id)).collect_by_insert();
        if ids.is_empty() {
            return Err(not_visible());
        }
        query.page(ids.into_iter().map(|(context, id)| json!({ "context": context, "id": id })))
    }

    fn without_id(&self, version: &Version, query: &Query) -> Result<Value> {
        let mut entry = self.formatted(version, query)?;
        entry.as_object_mut().and_then(|members| members.remove("id"));
        Ok(entry)
    }

    pub(crate) fn subjects_of_id(&self, id: i32, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        let users = self.users(id, query, is_visible)?.into_iter().filter(|version| query.deleted().includes(version));
        query.page(users.map(|version| &*version.subject).collect_by_insert::<BTreeSet<_>>())
    }

    pub(crate) fn versions_of_id(&self, id: i32, query: &Query, is_visible: Visible<'_>) -> Result<Value> {
        let users = self.users(id, query, is_visible)?.into_iter().filter(|version| query.deleted().includes(version));
        query.page(users.map(|version| json!({ "subject": *version.subject, "version": version.number })))
    }
}

fn not_visible() -> Failure {
    Code::Forbidden.because("Reading the schema needs Describe on the topic of one of its subjects")
}

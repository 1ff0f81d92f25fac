//! Predicts what a registry would do with a series of registrations, and stores nothing.
//!
//! The registry gives the verdict whenever it can. It cannot for a schema that refers to a version which the series has yet to register, or
//! under a level that has yet to be set. The comparison then runs here, with the code of Milena's registry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_schema::client::{Method, RegistryClient};
use milena_schema::comparison::{Comparison, effective_metadata};
use milena_schema::level::Level;
use milena_schema::{Definition, Policy, Reference, Referenced, Schema, cost};
use serde_json::json;

use super::failure;
use super::imports::{Destination, latest_version};
use super::subjects::{self, Config};
use crate::failure::{Failure, Result, rejected};

pub(crate) struct Forecast<'a> {
    client: &'a RegistryClient,
    /// The levels that are set before the first registration, by subject.
    levels: BTreeMap<String, Level>,
    steps: Vec<Step>,
    /// The subjects whose latest version in the registry stands in for a missing file.
    assumed: BTreeSet<String>,
    /// The versions that have been fetched, and the new ones, by subject and number.
    definitions: BTreeMap<(String, i32), Arc<Definition>>,
}

/// One registration.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub(crate) subject: String,
    pub(crate) definition: Definition,
    /// The number that it has, or would get.
    pub(crate) version: i32,
    pub(crate) verdict: Verdict,
}

#[derive(Debug, Clone)]
pub(crate) enum Verdict {
    /// The subject has the schema already. `later` are the numbers of its newer versions, in order.
    Known {
        later: Vec<i32>,
    },
    /// The subject has no version to compare with.
    First,
    Compatible,
    Incompatible {
        reasons: Vec<String>,
    },
}

impl Step {
    pub(crate) fn is_new(&self) -> bool {
        !matches!(self.verdict, Verdict::Known { .. })
    }
}

impl<'a> Forecast<'a> {
    pub(crate) fn new(client: &'a RegistryClient, levels: BTreeMap<String, Level>) -> Self {
        Self { client, levels, steps: Vec::new(), assumed: BTreeSet::new(), definitions: BTreeMap::new() }
    }

    /// Each comes after those that it refers to.
    pub(crate) fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// The level under which `subject` would get a new version.
    pub(crate) fn level(&self, subject: &str) -> Result<Level> {
        self.levels.get(subject).map_or_else(|| subjects::level(self.client, subject), |level| Ok(*level))
    }

    /// Adds a registration. An invalid schema is an error. After an incompatible one, the series goes on as if it had been accepted.
    pub(crate) fn add(&mut self, subject: &str, mut definition: Definition, normalize: bool) -> Result<Step> {
        for reference in definition.references.iter_mut().filter(|reference| reference.version == -1) {
            reference.version = self.latest(&subjects::qualified(subject, &reference.subject))?.unwrap_or(-1);
        }
        if let Some(step) = self.steps.iter().find(|step| step.subject == subject && step.definition == definition) {
            return Ok(step.clone());
        }
        let is_new = |it: &Reference| self.new_version(&subjects::qualified(subject, &it.subject)) == Some(it.version);
        let has_new_references = definition.references.iter().any(is_new);
        let known = if has_new_references { None } else { subjects::registered_version(self.client, subject, &definition, normalize)? };
        let live = self.client.versions(subject).map_err(failure)?;
        let is_contested = |step: &Step| step.subject == subject && (known.is_none() || step.is_new());
        if self.steps.iter().any(is_contested) || known.is_none() && self.assumed.contains(subject) {
            let remedy = "declare that subject with its one file, or give an unrelated file its own subject in `references`";
            return rejected(format!("{subject} would get a new version, but another schema imports it from elsewhere; {remedy}"));
        }
        if let Some(version) = known {
            let mut later = Vec::new();
            for number in live.into_iter().filter(|number| *number > version) {
                later.extend((subjects::without_map_entries(self.client, subject, number)? != Some(version)).then_some(number));
            }
            return Ok(self.push(Step { subject: subject.to_owned(), definition, version, verdict: Verdict::Known { later } }));
        }
        let reasons = if has_new_references || self.levels.contains_key(subject) {
            self.compare(subject, &definition, &live)?
        } else {
            self.ask(subject, &definition, normalize)?
        };
        let verdict = match reasons {
            Some(reasons) => Verdict::Incompatible { reasons },
            None if live.is_empty() => Verdict::First,
            None => Verdict::Compatible,
        };
        let version = subjects::next_version(self.client, subject)?;
        self.definitions.insert((subject.to_owned(), version), Arc::new(with_full_names(subject, definition.clone())));
        Ok(self.push(Step { subject: subject.to_owned(), definition, version, verdict }))
    }

    fn push(&mut self, step: Step) -> Step {
        self.steps.push(step.clone());
        step
    }

    fn new_version(&self, subject: &str) -> Option<i32> {
        self.steps.iter().find(|step| step.subject == subject && step.is_new()).map(|step| step.version)
    }

    /// The registry's reasons, if it would refuse the schema.
    fn ask(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<Option<Vec<String>>> {
        let path = ["compatibility", "subjects", subject, "versions"];
        let query = [("normalize", if normalize { "true" } else { "false" }), ("verbose", "true")];
        let verdict = self.client.request(Method::POST, &path, &query, Some(&json!(definition))).map_err(failure)?;
        let reasons = verdict["messages"].as_array().into_iter().flatten().filter_map(|message| message.as_str().map(str::to_owned));
        Ok((verdict["is_compatible"] != true).then(|| reasons.collect()))
    }

    /// As [`Forecast::ask`]. `live` are the versions of `subject` that are not deleted, oldest first.
    fn compare(&mut self, subject: &str, definition: &Definition, live: &[i32]) -> Result<Option<Vec<String>>> {
        let Config(config) = subjects::effective_config(self.client, subject)?;
        let level = self.level(subject)?;
        let policy = if config["compatibilityPolicy"] == "LENIENT" { Policy::Lenient } else { Policy::Strict };
        let mut absolute = with_full_names(subject, definition.clone());
        self.require_live(&absolute.references)?;
        let referenced = self.referenced(&absolute)?;
        let sources = referenced.sources();
        let parse = if config["validateNewSchemas"] == false { Schema::parse_stored } else { Schema::parse };
        let parsed = cost::of_parsing(definition.format, &definition.text, &sources)
            .and_then(|_| parse(definition.format, &definition.text, &sources));
        let new = parsed.map_err(|error| Failure::Rejected(format!("the schema is invalid: {error}")))?;
        let Some(latest) = live.last() else { return Ok(None) };
        let settings = ["defaultMetadata", "overrideMetadata"].map(|name| serde_json::from_value(config[name].clone()).ok());
        let inherited = self.definition(subject, *latest)?.metadata.clone();
        absolute.metadata = effective_metadata(settings, absolute.metadata.take(), inherited);
        let mut comparison = Comparison::new(level, policy, config["compatibilityGroup"].as_str(), &absolute);
        for number in live.iter().rev() {
            if comparison.is_complete() {
                break;
            }
            let stored = self.definition(subject, *number)?;
            if !comparison.selects(&stored) {
                continue;
            }
            let old = Schema::parse_stored(stored.format, &stored.text, &self.referenced(&stored)?.sources());
            let reasons = comparison.problems(&new, *number, old.as_ref());
            if !reasons.is_empty() {
                return Ok(Some(reasons));
            }
        }
        Ok(None)
    }

    /// A stored schema may refer to a soft-deleted version, but a new one may not.
    fn require_live(&self, references: &[Reference]) -> Result<()> {
        for Reference { name, subject, version } in references.iter().filter(|it| self.new_version(&it.subject) != Some(it.version)) {
            if let Err(error) = self.client.version(subject, Some(*version)) {
                return rejected(format!("the reference {name} needs version {version} of {subject}: {error}"));
            }
        }
        Ok(())
    }

    /// The references of `definition` have full names.
    fn referenced(&mut self, definition: &Definition) -> Result<Referenced> {
        /// `Referenced::collect` needs an error type that it can convert its own errors into.
        struct Fetch(Failure);
        impl From<milena_schema::Error> for Fetch {
            fn from(error: milena_schema::Error) -> Self {
                Self(failure(error))
            }
        }
        let fetch = |reference: &Reference| self.definition(&reference.subject, reference.version).map_err(Fetch);
        Referenced::collect(definition, fetch).map_err(|Fetch(problem)| problem)
    }

    /// A stored or new version, whose references have full names.
    fn definition(&mut self, subject: &str, number: i32) -> Result<Arc<Definition>> {
        let key = (subject.to_owned(), number);
        if let Some(definition) = self.definitions.get(&key) {
            return Ok(Arc::clone(definition));
        }
        let unreadable =
            |problem: &dyn std::fmt::Display| Failure::Rejected(format!("cannot read version {number} of {subject}: {problem}"));
        let entry = self.client.request(Method::GET, &["subjects", subject, "versions", &number.to_string()], &[("deleted", "true")], None);
        let stored = serde_json::from_value(entry.map_err(|error| unreadable(&error))?).map_err(|error| unreadable(&error))?;
        let definition = Arc::new(with_full_names(subject, stored));
        self.definitions.insert(key, Arc::clone(&definition));
        Ok(definition)
    }
}

impl Destination for Forecast<'_> {
    fn put(&mut self, subject: &str, definition: &Definition) -> Result<i32> {
        self.add(subject, definition.clone(), false).map(|step| step.version)
    }

    fn latest(&mut self, subject: &str) -> Result<Option<i32>> {
        if let Some(version) = self.new_version(subject) {
            return Ok(Some(version));
        }
        self.assumed.insert(subject.to_owned());
        latest_version(self.client, subject)
    }
}

/// Makes the references of a schema of `subject` independent of its context.
fn with_full_names(subject: &str, mut definition: Definition) -> Definition {
    for reference in &mut definition.references {
        reference.subject = subjects::qualified(subject, &reference.subject);
    }
    definition
}

//! Which versions of a subject a new schema is compared with, and the metadata that it inherits. The registry decides by these rules, and
//! the tools predict its decision.
//!
//! For Milena's registry and tools; not a stable interface.

use std::fmt::Display;

use crate::level::Level;
use crate::{Definition, Metadata, Policy, Schema};

/// Compares a new schema with a subject's live versions, which the caller offers from the newest to the oldest.
#[derive(Debug)]
pub struct Comparison<'a> {
    level: Level,
    policy: Policy,
    /// The setting `compatibilityGroup`. Only versions with the same value of this property are compared.
    group_property: Option<&'a str>,
    new: &'a Definition,
    remaining: usize,
}

impl<'a> Comparison<'a> {
    /// `new` has its [`effective_metadata`].
    pub fn new(level: Level, policy: Policy, group_property: Option<&'a str>, new: &'a Definition) -> Self {
        Self { level, policy, group_property, new, remaining: level.compared_versions() }
    }

    /// Whether no further version would be selected.
    pub fn is_complete(&self) -> bool {
        self.remaining == 0
    }

    /// Whether the next version is compared.
    pub fn selects(&mut self, stored: &Definition) -> bool {
        let is_selected = !self.is_complete() && self.group(stored) == self.group(self.new);
        self.remaining -= usize::from(is_selected);
        is_selected
    }

    /// Why `new` cannot follow version `number`. `old` is the result of parsing that version.
    pub fn problems(&self, new: &Schema, number: i32, old: Result<&Schema, impl Display>) -> Vec<String> {
        match old {
            Ok(old) => self.level.problems(new, old, number, self.policy),
            Err(error) => vec![format!("Version {number} cannot be compared; delete it, or use the level NONE. {error}")],
        }
    }

    fn group<'d>(&self, definition: &'d Definition) -> Option<&'d String> {
        definition.metadata.as_ref()?.properties.as_ref()?.get(self.group_property?)
    }
}

/// The metadata of a new version: the subject's `default`, then its `own` or else that of the `latest` version, then the `overrides`.
pub fn effective_metadata(
    [default, overrides]: [Option<Box<Metadata>>; 2],
    own: Option<Box<Metadata>>,
    latest: Option<Box<Metadata>>,
) -> Option<Box<Metadata>> {
    [default, own.or(latest), overrides].into_iter().flatten().reduce(|mut base, added| {
        added.tags.into_iter().for_each(|tags| base.tags.get_or_insert_default().extend(tags));
        added.properties.into_iter().for_each(|properties| base.properties.get_or_insert_default().extend(properties));
        added.sensitive.into_iter().for_each(|names| base.sensitive.get_or_insert_default().extend(names));
        base
    })
}

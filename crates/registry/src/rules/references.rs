//! A reference keeps its meaning. Clients resolve one by subject and version, and that request follows the subject's alias.

use std::sync::Arc;

use milena_schema::Definition;

use super::configure::Mode;
use super::register::references;
use super::{Rules, alias_target};
use crate::failure::{Code, Failure, Result};
use crate::state::Version;

impl Rules<'_> {
    /// Fails if a reference to `subject` would lead to another schema once its requests go to `target`.
    pub(super) fn check_alias(&self, subject: &str, target: &str) -> Result<()> {
        let former = alias_target(self.state, subject);
        if former == target {
            return Ok(());
        }
        for number in self.state.referenced_numbers(subject) {
            let meant = self.state.version(subject, number).or_else(|| self.state.version(&former, number));
            let is_kept = match (meant, self.state.version(target, number)) {
                (Some(meant), served) => served.is_some_and(|served| is_same(meant, target, &served.stored.definition)),
                // An import may restore what is missing.
                (None, served) => served.is_none() || self.effective_mode(subject) == Mode::Import,
            };
            if !is_kept {
                return Err(diverted(subject, number, target));
            }
        }
        Ok(())
    }

    /// Fails if an alias would lead clients from a new reference to another schema than `version`.
    pub(super) fn check_not_hidden(&self, version: &Arc<Version>) -> Result<()> {
        let target = alias_target(self.state, &version.subject);
        match self.state.version(&target, version.number) {
            Some(served) if Arc::ptr_eq(served, version) || is_same(version, &target, &served.stored.definition) => Ok(()),
            _ => Err(diverted(&version.subject, version.number, &target)),
        }
    }

    /// Fails if a reference would reach a new version through an alias, although it means another schema.
    pub(super) fn check_aliases_of(&self, subject: &str, number: i32, definition: &Definition) -> Result<()> {
        for alias in self.state.configs.keys().filter(|scope| *scope != subject && alias_target(self.state, scope) == subject) {
            let is_referenced = self.state.referenced_numbers(alias).any(|referenced| referenced == number);
            if is_referenced && !self.state.version(alias, number).is_some_and(|meant| is_same(meant, subject, definition)) {
                return Err(diverted(alias, number, subject));
            }
        }
        Ok(())
    }
}

/// Whether `definition` under `subject` is the schema of `version`.
fn is_same(version: &Version, subject: &str, definition: &Definition) -> bool {
    let stored = &version.stored.definition;
    stored.format == definition.format
        && stored.text == definition.text
        && references(&version.subject, stored) == references(subject, definition)
}

fn diverted(subject: &str, number: i32, target: &str) -> Failure {
    Code::NotPermitted.because(format_args!(
        "With this change, a reference to version {number} of {subject} would lead clients to version {number} of {target}, \
         which is not the same schema; check the alias of {subject}"
    ))
}

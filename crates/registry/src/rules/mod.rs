//! The registry's decisions. Each takes a snapshot of the state, and returns a response or a [`Change`]. Nothing here does I/O.

mod compatibility;
mod configure;
mod delete;
mod read;
mod register;
#[cfg(test)]
mod tests;
mod truncation;

use std::sync::Arc;

use serde_json::Value;

pub(crate) use self::configure::{Level, alias_target};
pub(crate) use self::read::{Deleted, Query};
pub(crate) use self::register::SchemaRequest;
use crate::failure::{Code, Failure, Result};
use crate::parsed::ParsedCache;
use crate::record::Record;
use crate::state::{State, Version};

pub(crate) struct Rules<'a> {
    pub(crate) state: &'a State,
    pub(crate) parsed: &'a ParsedCache,
    pub(crate) default_level: Level,
}

/// Records to commit together, and the response once they have.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) records: Vec<Record>,
    pub(crate) response: Value,
}

/// A version in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selector {
    Latest,
    Number(i32),
}

impl Selector {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(Code::InvalidVersion.because(format_args!("The version {text:?} is invalid: use a number from 1, or \"latest\""))),
        }
    }
}

impl<'a> Rules<'a> {
    fn select(&self, subject: &str, selector: Selector, deleted: Deleted) -> Result<&'a Arc<Version>> {
        let latest = self.state.versions(subject).rfind(|version| deleted.includes(version)).ok_or_else(|| subject_not_found(subject))?;
        let Selector::Number(number) = selector else { return Ok(latest) };
        let found = self.state.version(subject, number).filter(|version| deleted.includes(version));
        found.ok_or_else(|| Code::VersionNotFound.because(format_args!("Version {number} not found.")))
    }
}

fn subject_not_found(subject: &str) -> Failure {
    Code::SubjectNotFound.because(format_args!("Subject '{subject}' not found."))
}

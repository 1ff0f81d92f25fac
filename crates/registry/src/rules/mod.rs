//! The registry's decisions. Each takes a snapshot of the state, and returns a response or a [`Change`]. Nothing here does I/O.

mod compatibility;
mod configure;
mod contract;
mod delete;
mod failover;
mod guids;
mod read;
mod references;
mod register;
#[cfg(test)]
mod tests;
mod truncation;

use std::cell::OnceCell;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_schema::Schema;
pub(crate) use milena_schema::level::Level;
use serde_json::Value;

pub(crate) use self::configure::{alias_target, parse_level};
pub(crate) use self::failover::skip_lost_ids;
pub(crate) use self::read::{Deleted, Query, entry};
pub(crate) use self::register::SchemaRequest;
use crate::failure::{Code, Failure, Result};
use crate::lock;
use crate::parsed::{Fingerprints, ParsedCache};
use crate::record::Record;
use crate::state::{State, Version};

/// Only one request of the process at a time parses schemas that need more memory than this.
const LARGE_BYTES: usize = 4 << 20;
static LARGE_SCHEMAS: Mutex<()> = Mutex::new(());

/// The decisions of one request.
pub(crate) struct Rules<'a> {
    state: &'a State,
    parsed: &'a ParsedCache,
    default_level: Level,
    /// Held from the request's first large schema.
    large_schemas: OnceCell<MutexGuard<'static, ()>>,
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
    pub(crate) fn new(state: &'a State, parsed: &'a ParsedCache, default_level: Level) -> Self {
        Self { state, parsed, default_level, large_schemas: OnceCell::new() }
    }

    /// Waits until a schema that needs `bytes` of memory may be parsed.
    fn reserve(&self, bytes: usize) {
        if bytes > LARGE_BYTES {
            self.large_schemas.get_or_init(|| lock(&LARGE_SCHEMAS));
        }
    }

    fn parse(&self, version: &Version) -> Result<Arc<Schema>> {
        self.parsed.get(self.state, version, |bytes| self.reserve(bytes))
    }

    fn fingerprints<'v>(&self, version: &'v Version) -> Option<&'v Fingerprints> {
        let known = &version.stored.fingerprints;
        // Not computed inside the cell, because a request that waits there may hold the lock for large schemas.
        if known.get().is_none() {
            let computed = self.parse(version).ok().map(|schema| Box::new(Fingerprints::of(&schema)));
            known.get_or_init(|| computed);
        }
        known.get()?.as_deref()
    }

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

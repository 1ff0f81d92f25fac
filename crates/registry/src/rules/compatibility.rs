//! Checks a new schema against a subject's versions.

use std::time::{Duration, Instant};

use milena_schema::{Definition, Schema};
use serde_json::{Value, json};

use super::register::Strictness;
use super::{Deleted, Query, Rules, SchemaRequest, Selector};
use crate::failure::{Code, Result};
use crate::state::Version;

/// How long one request may compare versions.
const TIME_LIMIT: Duration = Duration::from_secs(20);

impl Rules<'_> {
    /// Tests against one version, or as registration would.
    pub(crate) fn test(&self, subject: &str, selector: Option<Selector>, request: &SchemaRequest, query: &Query) -> Result<Value> {
        let against = match selector {
            Some(Selector::Latest) => self.state.live_versions(subject).next_back(),
            Some(number) => Some(self.select(subject, number, Deleted::Excluded).map_err(|it| Code::VersionNotFound.because(it.message))?),
            None => None,
        };
        let mut candidate = self.candidate(subject, self.requested(subject, request)?, query, Strictness::New)?;
        self.complete_contract(subject, self.next_number(subject)?, &mut candidate.definition)?;
        let group = |definition| self.compatibility_group(subject, definition);
        let messages = match against {
            Some(version) if group(&version.stored.definition) != group(&candidate.definition) => Vec::new(),
            Some(version) => self.problems_with(subject, &candidate.schema, [&**version])?,
            None => self.problems(subject, &candidate.definition, &candidate.schema)?,
        };
        let is_compatible = messages.is_empty();
        Ok(if query.flag("verbose") {
            json!({ "is_compatible": is_compatible, "messages": messages })
        } else {
            json!({ "is_compatible": is_compatible })
        })
    }

    /// Why `schema` cannot be the next version of `subject`.
    pub(super) fn problems(&self, subject: &str, definition: &Definition, schema: &Schema) -> Result<Vec<String>> {
        let count = self.level(subject)?.compared_versions();
        let group = self.compatibility_group(subject, definition);
        let versions =
            self.state.live_versions(subject).rev().filter(|it| self.compatibility_group(subject, &it.stored.definition) == group);
        self.problems_with(subject, schema, versions.take(count).map(|version| &**version))
    }

    /// Stops at the first version that is incompatible.
    fn problems_with<'v>(&self, subject: &str, schema: &Schema, versions: impl IntoIterator<Item = &'v Version>) -> Result<Vec<String>> {
        let (level, policy, started) = (self.level(subject)?, self.policy(subject), Instant::now());
        for version in versions.into_iter().filter(|_| level.compared_versions() > 0) {
            if started.elapsed() > TIME_LIMIT {
                return Err(Code::Timeout.because(format_args!("Comparing with the versions of {subject} took more than {TIME_LIMIT:?}")));
            }
            let number = version.number;
            let old = match self.parse(version) {
                Ok(old) => old,
                Err(failure) => {
                    return Ok(vec![format!("Version {number} cannot be compared; delete it, or use the level NONE. {}", failure.message)]);
                }
            };
            let problems = level.problems(schema, &old, number, policy);
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }
}

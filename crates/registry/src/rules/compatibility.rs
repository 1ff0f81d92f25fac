//! Checks a new schema against a subject's versions.

use std::time::{Duration, Instant};

use milena_schema::comparison::Comparison;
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
        let messages = match against {
            Some(version) => self.problems_with(subject, &candidate.definition, &candidate.schema, [&**version])?,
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
        self.problems_with(subject, definition, schema, self.state.live_versions(subject).rev().map(|version| &**version))
    }

    /// Stops at the first version that is incompatible.
    fn problems_with<'v>(
        &self,
        subject: &str,
        definition: &Definition,
        schema: &Schema,
        versions: impl IntoIterator<Item = &'v Version>,
    ) -> Result<Vec<String>> {
        let group_property = self.inherited(subject, "compatibilityGroup").and_then(Value::as_str);
        let mut comparison = Comparison::new(self.level(subject)?, self.policy(subject), group_property, definition);
        let started = Instant::now();
        for version in versions {
            if !comparison.selects(&version.stored.definition) {
                continue;
            }
            if started.elapsed() > TIME_LIMIT {
                return Err(Code::Timeout.because(format_args!("Comparing with the versions of {subject} took more than {TIME_LIMIT:?}")));
            }
            let old = self.parse(version);
            let problems = comparison.problems(schema, version.number, old.as_deref().map_err(|failure| &failure.message));
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }
}

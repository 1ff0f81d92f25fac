//! Writes who has changed what to the node's own log, whether or not the audit log is on.
//!
//! A line shows what the change's audit event would show, so it has no secrets. Unlike that event, it never delays or refuses the change.

use std::fmt::Write;
use std::hash::Hash;

use milena_engine::types::Monotonic;
use milena_reports::audit::{Change, HIDDEN, Outcome, Resource};
use milena_support::Limiter;
use serde_json::Value;

use crate::audit::event::Actor;

/// Clients choose the names and values.
const TEXT_BYTES_MAX: usize = 1024;

/// The rate limits of one node.
#[derive(Debug, Default)]
pub struct ChangeLog {
    /// By principal, address and operation, so that a flood of one kind does not hide other changes.
    of_source: Limiter<60, 200>,
    of_node: Limiter<60, 2000>,
    omissions: Limiter<60, 1, 100>,
    pub(super) outside_commits: super::moves::OfNode,
}

impl ChangeLog {
    /// Logs one line for each resource that has changed or may have.
    pub(super) fn write(&self, now: Monotonic, actor: &Actor, change: &Change) {
        let (principal, operation) = (actor.principal.as_str(), change.operation.as_str());
        let (address, client_id) = (actor.address.map(tracing::field::display), actor.client_id.as_deref());
        let source = (principal, actor.address, operation);
        for resource in change.resources.iter().filter(|resource| !is_unchanged(resource)) {
            let outcome = match if change.outcome == Outcome::Success { &resource.outcome } else { &change.outcome } {
                Outcome::Success => None,
                Outcome::Unknown(_) => Some("unknown"),
                Outcome::Failure(_) => continue,
            };
            let Some(suppressed) = self.admit(now, source) else {
                if self.omissions.admit_at(now.0, source).is_some() {
                    tracing::info!(operation, principal, address, client_id, "changes_not_logged");
                }
                continue;
            };
            // Both log formats escape a field of the type `str`.
            tracing::info!(
                operation,
                resource = cut(format!("{}:{}", resource.kind, resource.name)).as_str(),
                old = flattened(&resource.old).as_deref(),
                new = flattened(&resource.new).as_deref(),
                outcome,
                principal,
                address,
                client_id,
                suppressed = (suppressed > 0).then_some(suppressed),
                "resource_changed"
            );
        }
    }

    /// The number of lines that were omitted before this one. `None` if it is omitted too.
    fn admit(&self, now: Monotonic, source: impl Hash) -> Option<u64> {
        Some(self.of_source.admit_at(now.0, source)?.suppressed + self.of_node.admit_at(now.0, ())?.suppressed)
    }
}

/// Mirrors and Kubernetes operators set the same options and ACLs again and again. Two hidden values may differ.
fn is_unchanged(Resource { old, new, .. }: &Resource) -> bool {
    old == new && new.as_object().is_some_and(|members| members.values().all(|value| value != HIDDEN))
}

/// Such as `partitions=3 configs.retention.ms=1000`. `None` if that is empty.
fn flattened(value: &Value) -> Option<String> {
    let mut text = String::new();
    flatten("", value, &mut text);
    (!text.is_empty()).then(|| cut(text))
}

fn flatten(path: &str, value: &Value, text: &mut String) {
    let separator = if text.is_empty() { "" } else { " " };
    // Writing to a string cannot fail.
    let _ = match value {
        Value::Object(members) => {
            let dot = if path.is_empty() { "" } else { "." };
            return members.iter().for_each(|(name, member)| flatten(&format!("{path}{dot}{name}"), member, text));
        }
        _ if path.is_empty() || text.len() > TEXT_BYTES_MAX => return,
        Value::String(string) => write!(text, "{separator}{path}={string}"),
        other => write!(text, "{separator}{path}={other}"),
    };
}

fn cut(mut text: String) -> String {
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push_str("...");
    }
    text
}

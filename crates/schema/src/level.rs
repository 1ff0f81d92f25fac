//! Compatibility levels. For Milena's registry and tools; not a stable interface.

use crate::{Policy, Schema};

/// Which versions of a subject a new one must be compatible with, and in which direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level(&'static str);

impl Level {
    /// The default.
    pub const BACKWARD: Self = Self("BACKWARD");
    /// The names of all levels.
    pub const NAMES: [&str; 7] = ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];

    /// Ignores case.
    pub fn parse(text: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|name| name.eq_ignore_ascii_case(text)).map(Self)
    }

    /// The name in the REST API.
    pub fn name(self) -> &'static str {
        self.0
    }

    /// How many versions a new one is compared with, from the latest backwards.
    pub fn compared_versions(self) -> usize {
        match self.0 {
            "NONE" => 0,
            name if name.ends_with("TRANSITIVE") => usize::MAX,
            _ => 1,
        }
    }

    /// Why `new` cannot follow `old`, which is version `number`.
    pub fn problems(self, new: &Schema, old: &Schema, number: i32, policy: Policy) -> Vec<String> {
        let mut problems = Vec::new();
        if self.0.starts_with("BACKWARD") || self.0.starts_with("FULL") {
            let findings = new.incompatibilities(old, policy).into_iter();
            problems.extend(findings.map(|it| format!("The new schema (reader) cannot read data of version {number} (writer) {it}")));
        }
        if self.0.starts_with("FORWARD") || self.0.starts_with("FULL") {
            let findings = old.incompatibilities(new, policy).into_iter();
            problems.extend(findings.map(|it| format!("Version {number} (reader) cannot read data of the new schema (writer) {it}")));
        }
        problems
    }
}

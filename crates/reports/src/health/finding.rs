//! The result of an assessment.

use serde::Serialize;

/// The overall status and the findings behind it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Health {
    pub status: Status,
    /// Problems first, then unknowns, then warnings. Causes come before their effects.
    pub findings: Vec<Finding>,
}

/// The worst that the findings show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// There are at most warnings.
    Healthy,
    /// There is a problem, but the quorum, the partitions and the coordinators are available.
    Degraded,
    /// The quorum, a partition or a coordinator is unavailable.
    Unavailable,
    /// No problem was found, but something could not be checked.
    Unknown,
}

/// Ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Problem,
    Unknown,
    Warning,
}

/// One thing that needs attention, or that prevents stopping a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// A stable name, such as `broker_down`.
    pub code: &'static str,
    /// The node that the finding is about, if there is one.
    pub node: Option<i32>,
    pub message: String,
    /// The next step, usually a command.
    pub remedy: String,
}

impl Severity {
    /// The name in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
        }
    }
}

impl Finding {
    /// The code of the finding for a missing permission.
    pub const NOT_AUTHORIZED: &'static str = "not_authorized";
    /// The code of the finding for an API that the cluster lacks.
    pub const NOT_SUPPORTED: &'static str = "not_supported";

    pub(super) fn problem(code: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: Severity::Problem, code, node: None, message: message.into(), remedy: remedy.into() }
    }

    pub(super) fn unknown(code: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: Severity::Unknown, ..Self::problem(code, message, remedy) }
    }

    pub(super) fn warning(code: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::problem(code, message, remedy) }
    }

    pub(super) fn about(self, node: i32) -> Self {
        Self { node: Some(node), ..self }
    }
}

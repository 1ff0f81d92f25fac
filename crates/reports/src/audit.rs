//! The audit log: what its events describe, how other services submit theirs (`reporter`), and how it is searched (`search`).

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The topic that holds the events, in its partition 0.
pub const TOPIC: &str = "__milena_audit";
/// Stands for a value that may be a secret.
pub const HIDDEN: &str = "[hidden]";

/// OCSF's kinds of API activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    Create,
    Update,
    Delete,
    Other,
}

/// How an operation ended, as a whole or for one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    #[default]
    Success,
    /// It changed nothing, for this reason.
    Failure(String),
    /// It may have taken effect.
    Unknown(String),
}

/// Something that an operation changes. Its values must not contain secrets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resource {
    /// Such as `Topic` or `Connector`.
    pub kind: String,
    pub name: String,
    pub old: Value,
    pub new: Value,
    pub outcome: Outcome,
}

impl Resource {
    pub fn new(kind: &str, name: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), name: name.into(), ..Self::default() }
    }

    /// With its value before the operation.
    pub fn from(self, old: Value) -> Self {
        Self { old, ..self }
    }

    /// With the value that the operation asks for.
    pub fn to(self, new: Value) -> Self {
        Self { new, ..self }
    }
}

/// One request that changes something.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// Such as `DeleteTopics`.
    pub operation: String,
    pub activity: Activity,
    pub resources: Vec<Resource>,
    /// Anything but success applies to all resources.
    pub outcome: Outcome,
}

impl Change {
    pub fn new(operation: impl Into<String>, activity: Activity, resources: Vec<Resource>) -> Self {
        Self { operation: operation.into(), activity, resources, outcome: Outcome::Success }
    }
}

/// The user of another service, as that service knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    /// Such as `User:alice`.
    pub principal: String,
    pub address: Option<std::net::IpAddr>,
    /// The user for whom the client claims to act, as the console does with its own login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<String>,
}

impl User {
    /// `name` is `None` for a user who has not logged in.
    pub fn new(name: Option<&str>, address: Option<std::net::IpAddr>) -> Self {
        Self { principal: format!("User:{}", name.unwrap_or("ANONYMOUS")), address, on_behalf_of: None }
    }

    /// A claim to act for the principal itself is left out.
    #[must_use]
    pub fn acting_for(self, name: Option<String>) -> Self {
        Self { on_behalf_of: name.map(|name| format!("User:{name}")).filter(|other| *other != self.principal), ..self }
    }
}

/// An event of another service. The broker adds the principal that has submitted it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Submission {
    /// Such as `registry`.
    pub service: String,
    pub user: User,
    pub step: Step,
}

/// See [`Submission`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Only asks whether the cluster keeps an audit log.
    Probe,
    Begin(Change),
    Finish {
        token: [u8; 16],
        change: Change,
    },
    Denied {
        operation: String,
        kind: String,
        name: String,
    },
    LoginFailed {
        reason: String,
    },
}

//! What a coordinator reports about the latest rebalances of a group.

use serde::{Deserialize, Serialize};

/// An event that began a rebalance, or a member's departure during one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebalance {
    pub time_ms: i64,
    /// As in the metric `milena_group_rebalances_total`, such as `session_over`.
    pub cause: String,
    /// `None` if no member caused it, like `client_id` and `host`.
    pub member_id: Option<String>,
    pub instance_id: Option<String>,
    pub client_id: Option<String>,
    pub host: Option<String>,
    /// The client's own explanation. Only some clients of the classic protocol send one.
    pub reason: Option<String>,
}

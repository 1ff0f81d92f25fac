//! Asks whether a topic is the copy of a cluster link, and how that link has ended. The answer outlasts the link.

use serde::{Deserialize, Serialize};

/// Where a topic's records have come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// No link has created the topic.
    Own,
    /// The link keeps it read-only.
    Linked {
        link: String,
    },
    Promoted,
    /// The source may have had records from `end` on in the first partition.
    FailedOver {
        end: i64,
    },
}

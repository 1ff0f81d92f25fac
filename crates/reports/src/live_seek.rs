//! The requests of a live seek, and the coordinator's responses. The broker uses the same types.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A topic and the index of one of its partitions.
pub type Partition = (String, i32);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SeekRequest {
    pub group: String,
    /// Chosen by the caller. It tells its seek from any other.
    pub id: u64,
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Asks whether `Begin` would be accepted, and changes nothing.
    Check(Vec<Partition>),
    /// Begins to withhold the partitions. They are given back ten seconds after the last request of the seek.
    Begin(Vec<Partition>),
    Poll,
    /// Stores all offsets and gives the partitions back, if they are released and have the expected offsets. Otherwise it only polls.
    Store(Vec<Replacement>),
    /// Gives the partitions back.
    End,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Replacement {
    pub partition: Partition,
    pub expected: Option<i64>,
    pub offset: i64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeekStatus {
    Possible,
    Refused(Obstacle),
    /// `members` may be empty between two steps of a rebalance. `in_transactions` have offsets in open transactions.
    Waiting {
        members: Vec<Member>,
        in_transactions: Vec<Partition>,
    },
    /// No member owns the partitions, which have these committed offsets.
    Released(Vec<(Partition, Option<i64>)>),
    /// No member subscribes to the `unread` topics.
    Stored {
        unread: Vec<String>,
    },
    /// The seek holds nothing, or was never known to this coordinator.
    Ended,
}

/// Why a group cannot be moved while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    #[error("it is a share group; stop its workers, and use `milena share-groups reset-offsets`")]
    Share,
    #[error("it belongs to a Streams application, whose state would not match; stop the application, and use `milena streams-reset`")]
    Streams,
    #[error(
        "it belongs to a sink connector; run `milena connectors stop NAME`, move the stopped group, and run `milena connectors resume NAME`"
    )]
    ConnectSink,
    #[error("its members do not use the consumer protocol; stop them first")]
    OtherProtocol,
    #[error("another live seek of it is in progress, or was killed less than ten seconds ago")]
    Busy,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
}

/// Clients choose their IDs, so those are escaped.
impl fmt::Display for Member {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.instance_id.as_ref().unwrap_or(&self.member_id);
        write!(out, "client {:?} on {} (member {name:?})", self.client_id, self.host)
    }
}

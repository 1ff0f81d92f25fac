//! Cluster links: which topics are copies of another cluster's, and the steps that make them writable.
//!
//! ```text
//! Paused ◄──► Active ◄──► Frozen ──► Promoted
//!                            └─────► FailingOver ──► FailedOver
//! ```
//!
//! Not here: talking to the source (`crates/link`), the driver's decisions (`link`), and a copy's own decisions (`replica/link`).
//!
//! Invariants:
//! - K1: a linked topic is created and marked as linked in one entry, so no client can write to it.
//! - K2: a partition's leader epoch is above the source's before it copies a batch of that epoch.
//! - K3: producer IDs that this cluster allocates after a link's creation do not occur in the source.
//! - K4: a step applies only in the generation in which it was decided. Every change of state starts a new one.
//! - K5: a topic ID is linked at most once.
//!
//! Reading order: this file, `stored`, `lifecycle`, `selection`, `reports`, `topics`, `access`, `acls`.

mod access;
mod acls;
mod lifecycle;
mod reports;
mod selection;
mod stored;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::access::{SourceAccess, SourceAcl, SourceQuota};
pub use self::selection::Wave;
pub use self::stored::LinkedTopic;
pub(super) use self::topics::is_copied_option;
pub use self::topics::{SourceOption, SourceTopic};
use crate::types::Timestamp;

/// The first link sets it to 1, after which a broker without links cannot register. The first exclusion sets it to 2, the
/// first stored stop or report of a failover to 3, and the first stored conflict to 4.
pub const LINK_FEATURE: &str = "milena.link.version";

/// A link as the metadata holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub name: String,
    pub spec: LinkSpec,
    pub state: LinkState,
    pub generation: u64,
    /// When the state last changed.
    pub changed_at: Timestamp,
    /// Promotion has added ACLs to the source that deny writes.
    pub is_source_fenced: bool,
    /// Producers here may have IDs that the source uses too: they predate the first link, or came from another source.
    pub had_producers: bool,
}

/// What a link copies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSpec {
    pub source_cluster_id: String,
    /// Regular expressions for whole names.
    pub topics: String,
    /// Topics that match it are left out. Empty for none.
    #[serde(default)]
    pub exclude: String,
    pub groups: String,
    /// The limit for each broker; 0 for none.
    pub bytes_per_second: u64,
    pub copies_acls: bool,
    pub copies_quotas: bool,
    pub keeps_topic_ids: bool,
}

/// The source's address and credentials, in the broker's encoding. `Debug` hides it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkConnection(pub String);

impl fmt::Debug for LinkConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkState {
    Active,
    Paused,
    /// Copying has stopped for the last checks of a promotion or failover.
    Frozen,
    /// Open transactions are being aborted. The link cannot become active again.
    FailingOver,
    Promoted,
    FailedOver,
}

impl LinkState {
    const ALL: [Self; 6] = [Self::Active, Self::Paused, Self::Frozen, Self::FailingOver, Self::Promoted, Self::FailedOver];

    /// The stored and displayed name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Paused => "paused",
            Self::Frozen => "promoting",
            Self::FailingOver => "failing-over",
            Self::Promoted => "promoted",
            Self::FailedOver => "failed-over",
        }
    }

    /// Whether the link's topics are writable.
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Promoted | Self::FailedOver)
    }
}

/// A request to the controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkChange {
    pub name: String,
    /// The generation that the sender saw (K4). `None` for an operator's command.
    pub generation: Option<u64>,
    /// Seeds topic IDs, replica placement and the range of producer IDs.
    pub random: u64,
    pub step: LinkStep,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkStep {
    Create {
        spec: Box<LinkSpec>,
        connection: LinkConnection,
    },
    /// Replaces the regular expressions. Existing copies stay linked.
    Select {
        topics: String,
        exclude: String,
        groups: String,
    },
    Split(Wave),
    Update {
        connection: Option<LinkConnection>,
        bytes_per_second: Option<u64>,
    },
    Pause,
    Resume,
    Delete {
        with_topics: bool,
    },
    CopyTopics(Vec<SourceTopic>),
    CopyAccess(SourceAccess),
    /// Replaces the set of groups that clients cannot join here yet.
    HoldGroups(BTreeSet<String>),
    /// Precedes the creation of [`SourceAcl::fence`] for each linked topic in the source.
    NoteSourceFenced,
    NoteCopies(Vec<CopyNote>),
    Freeze,
    Promote(CopiedState),
    BeginFailover(CopiedState),
    CompleteFailover,
    /// Replaces the causes, by topic name, for which the source's topic cannot be copied.
    NoteStops(BTreeMap<String, String>),
    /// Replaces the groups, by topic name, that have used the copy and have committed in the source since.
    NoteConflicts(BTreeMap<String, BTreeSet<String>>),
}

/// A fact about a copy that must outlive the broker that found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyNote {
    /// The partition's history differs from the source's, so it is never copied again.
    Diverged {
        topic: String,
        partition: i32,
        cause: String,
    },
    Checkpoint {
        topic: String,
        checkpoint: Option<CopyCheckpoint>,
    },
}

/// A time up to which a copy has missed no tombstone and no transaction marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyCheckpoint {
    pub at: i64,
    /// The sum of the source's ends then, or -1 if the copy had not reached them.
    pub end_sum: i64,
}

/// What the copies hold when the link ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedState {
    /// The end of each partition, by topic name.
    pub ends: BTreeMap<String, Vec<i64>>,
    /// The first offset of the oldest open transaction, by topic name and partition. A failover aborts it.
    #[serde(default)]
    pub first_open: BTreeMap<String, Vec<(i32, i64)>>,
    pub max_producer_id: i64,
    /// The highest coordinator epoch in a copied transaction marker.
    pub max_coordinator_epoch: i32,
    /// What a failover loses, in the broker's encoding. It is stored if every node has the feature, and ignored otherwise.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub report: String,
    /// For how many milliseconds the retention of these topics is paused.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retention_pauses: BTreeMap<String, i64>,
}

/// Something that a step has left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkNotice {
    pub kind: LinkNoticeKind,
    /// The topic or group, or empty.
    pub subject: String,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkNoticeKind {
    Topic,
    Option,
    Acl,
    Quota,
}

/// Why a step changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LinkError {
    #[error("a link's name has 1 to 64 ASCII letters, digits, `.`, `_` and `-`")]
    Name,
    #[error("link `{0}` exists")]
    Exists(String),
    #[error("there is no link `{0}`")]
    Unknown(String),
    #[error("a cluster has at most {0} links")]
    TooMany(usize),
    #[error("the link's settings exceed the limit of {0} bytes")]
    TooLarge(usize),
    #[error("the link is {}", .0.name())]
    State(LinkState),
    #[error("the link changed meanwhile; try again")]
    Stale,
    #[error("the link has {0} read-only topics; promote it or fail over to keep them, or add --delete-topics")]
    HasTopics(usize),
    #[error("delete.topic.enable is false")]
    DeletionDisabled,
    #[error("the producer IDs or leader epochs are exhausted")]
    Exhausted,
    /// Only a controller of the previous release returns it.
    #[error("{0}")]
    Gate(String),
    #[error("topic `{0}` is protected from deletion; remove milena.protection.enable on the source, or fail over and remove it here")]
    Protected(String),
}

pub type LinkResult = Result<Vec<LinkNotice>, LinkError>;

//! Creates, inspects and ends cluster links, which copy another cluster's topics with the same offsets.
//!
//! Kafka has no API for this. The messages travel as JSON in a tagged field of DescribeLogDirs, and the broker uses the same types.

mod filter;
pub mod losses;
pub mod origin;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use milena_config::transfer::{Copier, Platform};
use serde::{Deserialize, Serialize};

pub use self::filter::{TopicFilter, whole_names};
use self::losses::Losses;

/// The limit on an encoded request.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// What an encoded request starts with.
pub const REQUEST_PREFIX: &[u8] = br#"{"link":"#;

/// `Status` needs Describe on the cluster. The others need Alter and AlterConfigs too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "link", rename_all = "snake_case")]
pub enum LinkRequest {
    /// Of one link, or of all.
    Status {
        name: Option<String>,
    },
    Create {
        name: String,
        source: SourceSettings,
        selection: Selection,
        bytes_per_second: u64,
    },
    /// As `Create`, although this cluster has a topic `_schemas` too. The link copies that topic once the caller has deleted it.
    CreateBesideSchemas {
        name: String,
        source: SourceSettings,
        selection: Selection,
        bytes_per_second: u64,
    },
    /// Replaces the regular expressions that are given. Existing copies stay linked until they are deleted.
    Select {
        name: String,
        topics: Option<String>,
        exclude: Option<String>,
        groups: Option<String>,
    },
    /// Moves the topics that match to the new link `wave`, and returns that link.
    Split {
        name: String,
        wave: String,
        topics: String,
    },
    /// A rate of 0 removes the limit. Any update also cancels the promotions and failovers that have not taken effect yet.
    Update {
        name: String,
        source: Option<SourceSettings>,
        bytes_per_second: Option<u64>,
    },
    Pause {
        name: String,
    },
    Resume {
        name: String,
    },
    /// Makes one attempt. If the link is not promoted afterwards, its findings are the obstacles.
    Promote {
        name: String,
        dry_run: bool,
        fence_source: bool,
        accepted: BTreeSet<FindingKind>,
    },
    Failover {
        name: String,
        dry_run: bool,
    },
    Delete {
        name: String,
        with_topics: bool,
    },
}

/// How the brokers reach the source. `Debug` shows only the address.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceSettings {
    pub bootstrap_servers: String,
    /// A client's security properties.
    pub options: BTreeMap<String, String>,
    /// The files that the options name, in base64. A broker does not look for them on its own disks.
    pub files: BTreeMap<String, String>,
}

impl fmt::Debug for SourceSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceSettings").field("bootstrap_servers", &self.bootstrap_servers).finish_non_exhaustive()
    }
}

/// What a link copies. The default is everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// A regular expression for whole names.
    pub topics: String,
    /// A regular expression for the whole names of topics to leave out. Empty for none.
    pub exclude: String,
    /// A regular expression for whole names.
    pub groups: String,
    pub acls: bool,
    pub quotas: bool,
}

impl Default for Selection {
    fn default() -> Self {
        Self { topics: ".*".to_owned(), exclude: String::new(), groups: ".*".to_owned(), acls: true, quotas: true }
    }
}

/// A broker's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkResponse {
    Links(Vec<LinkStatus>),
    /// The request must go to this broker.
    Coordinator(i32),
    Refused {
        message: String,
        is_temporary: bool,
    },
}

/// A link, and how far its copies are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkStatus {
    pub name: String,
    /// `active`, `paused`, `promoting`, `promoted`, `failing-over` or `failed-over`.
    pub state: String,
    pub source_bootstrap_servers: String,
    pub source_cluster_id: String,
    /// The link has security options for the source, which it never shows.
    pub has_source_options: bool,
    /// A promotion has tried to add fence ACLs to the source.
    pub may_have_fenced_source: bool,
    pub selection: Selection,
    /// The limit for each broker; 0 for none.
    pub bytes_per_second: u64,
    pub partitions: Vec<PartitionStatus>,
    /// How many groups have their offsets copied.
    pub groups: usize,
    /// The groups that clients cannot join here yet.
    pub held_groups: BTreeSet<String>,
    pub findings: Vec<Finding>,
    /// What a failover would lose now, or what it has lost. `None` after a promotion, and for a failover whose report was not stored.
    pub losses: Option<Losses>,
}

/// One copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionStatus {
    pub topic: String,
    pub partition: i32,
    /// The source's high watermark, if it responds.
    pub source_end: Option<i64>,
    /// The last high watermark that the source has reported, until the link ends. It outlasts the source.
    pub known_source_end: Option<i64>,
    /// The copy's high watermark, if its leader responds. Once the link has ended, the end of the copied records.
    pub copy_end: Option<i64>,
    /// The copy has every record that the source had this long ago. During its first copy, it is the age of its newest record.
    pub lag_ms: Option<u64>,
    /// Why nothing is copied at the moment.
    pub problem: Option<String>,
    /// The problem needs an operator.
    pub is_stopped: bool,
    /// The source did not list the topic at the last contact. It has deleted the topic, or hides it from the link.
    pub is_unlisted: bool,
    /// The source has another topic of this name.
    pub is_recreated: bool,
}

/// An obstacle to promotion, or a note.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub message: String,
}

/// What a finding is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    /// A copy cannot continue.
    Stopped,
    /// Clients are writing to the source.
    Writes,
    /// A copy is behind, a transaction is open, or a broker has not responded.
    Pending,
    Topics,
    /// A compacted copy may have missed tombstones or transaction markers.
    Compaction,
    Options,
    Acls,
    Quotas,
    Users,
    Groups,
    TransactionalIds,
    /// A producer that used the cluster before the link may have the ID of one in a copy.
    Producers,
    /// No obstacle.
    Note,
}

impl FindingKind {
    /// The kinds of obstacle that an operator can accept.
    pub const ACCEPTABLE: [Self; 9] = [
        Self::Topics,
        Self::Compaction,
        Self::Options,
        Self::Acls,
        Self::Quotas,
        Self::Users,
        Self::Groups,
        Self::TransactionalIds,
        Self::Producers,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Writes => "writes",
            Self::Pending => "pending",
            Self::Topics => "topics",
            Self::Compaction => "compaction",
            Self::Options => "options",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
            Self::Users => "users",
            Self::Groups => "groups",
            Self::TransactionalIds => "transactional-ids",
            Self::Producers => "producers",
            Self::Note => "note",
        }
    }

    /// Whether it prevents a promotion that accepts `accepted`.
    pub fn is_obstacle(self, accepted: &BTreeSet<Self>) -> bool {
        self != Self::Note && !(Self::ACCEPTABLE.contains(&self) && accepted.contains(&self))
    }

    /// Whether waiting may remove it.
    pub fn is_temporary(self) -> bool {
        matches!(self, Self::Writes | Self::Pending)
    }
}

impl Finding {
    pub fn new(kind: FindingKind, message: impl ToString) -> Self {
        Self { kind, message: message.to_string() }
    }
}

impl LinkStatus {
    /// Whether its topics are writable.
    pub fn is_finished(&self) -> bool {
        ["promoted", "failed-over"].contains(&self.state.as_str())
    }
}

impl PartitionStatus {
    /// How many offsets the source has beyond the copy.
    pub fn lag(&self) -> Option<i64> {
        Some((self.source_end? - self.copy_end?).max(0))
    }
}

/// Whether an option describes a cluster's own brokers and disks, or is one that Kafka has removed. A link does not copy it.
pub fn is_local_option(name: &str) -> bool {
    Copier::Link.leaves_out(Platform::Kafka, name)
}

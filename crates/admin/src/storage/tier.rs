//! The parts of a storage report that describe tiered storage and the backup in its object store.

use serde::{Deserialize, Serialize};

/// The refusal of a restore whose topics the cluster has already.
pub const NOTHING_TO_RESTORE: &str = "this cluster already has every topic of the backup";

/// One broker's use of the object store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TierReport {
    /// The first few of `problem_count`.
    pub problems: Vec<String>,
    pub problem_count: u64,
    /// One of the problems that is a missing or corrupt object.
    pub loss: Option<String>,
    /// How long the oldest upload that is due has been pending.
    pub upload_delay_ms: u64,
    /// The bytes in the store, over the partitions that the broker leads.
    pub bytes: u64,
    /// The partitions that serve nothing until they have continued the records in the store.
    pub restoring: u64,
    /// Only for `DescribeTier`.
    pub partitions: Vec<TierPartition>,
}

/// A partition as its leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TierPartition {
    pub topic: String,
    pub partition: i32,
    pub is_tiered: bool,
    /// The store holds a copy for a restore, and the replicas keep everything.
    pub is_backed_up: bool,
    pub is_restoring: bool,
    pub log_start: i64,
    pub local_start: i64,
    pub log_end: i64,
    pub local_bytes: u64,
    /// The first offset that is not in the store. `None` if none is known to be there.
    pub stored_end: Option<i64>,
    /// `None` until the leader has read the manifest.
    pub stored_bytes: Option<u64>,
    pub upload_delay_ms: u64,
}

/// The metadata backup in the object store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupReport {
    /// The cluster that owned the store's prefix before the request.
    pub cluster_id: Option<String>,
    pub topics: Vec<BackupTopic>,
    pub acls: u64,
    /// The number of SCRAM credentials.
    pub credentials: u64,
}

/// A topic in a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupTopic {
    pub name: String,
    pub partitions: u64,
    /// It was tiered or compacted. Any other topic is restored empty.
    pub has_records: bool,
    /// The defaults of the backup's brokers that become options of the topic, because this cluster has others.
    pub pinned: Vec<String>,
}

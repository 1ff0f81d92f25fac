//! The parts of a storage report that describe tiered storage and the backup in its object store.

use serde::{Deserialize, Serialize};

/// The refusal of a restore whose topics the cluster has already.
pub const NOTHING_TO_RESTORE: &str = "this cluster already has every topic of the backup";

/// One broker's use of the object store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierReport {
    /// The first few of `problem_count`.
    pub problems: Vec<String>,
    pub problem_count: u64,
    /// One of the problems that is a missing or corrupt object.
    pub loss: Option<String>,
    /// How long the oldest upload that is due has been pending.
    pub upload_delay_ms: u64,
    /// The uploaded partitions whose leader has not read their manifest, so that their size and delay are unknown.
    pub unread: u64,
    /// How long a local segment has stayed beyond its local retention. `None` if tiered storage is off on the broker.
    pub eviction_delay_ms: Option<u64>,
    /// The bytes in the store, over the partitions that the broker leads.
    pub bytes: u64,
    /// The partitions that serve nothing until they have continued the records in the store.
    pub restoring: u64,
    /// The age of the oldest verified recovery point among the partitions that the broker leads, and the metadata if it backs that up.
    pub recovery_point_age_ms: Option<u64>,
    /// The partitions that the broker leads and uploads, and that have no verified recovery point.
    pub unverified: u64,
    /// The partitions that the broker leads and does not upload.
    pub excluded: u64,
    /// The cluster only reads the store.
    pub is_rehearsal: bool,
    /// `milena cluster restore` was interrupted or has failed.
    pub is_restore_unfinished: bool,
    /// The cluster owns the prefix in the format of release 0.3.0, which does not tell two clusters with the same ID apart.
    pub lacks_owner_epochs: bool,
    /// Only for `DescribeTier`.
    pub partitions: Vec<TierPartition>,
}

/// A partition as its leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    pub topic_id: Option<[u8; 16]>,
}

/// The metadata backup in the object store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupReport {
    /// The cluster that owned the store's prefix before the request.
    pub cluster_id: Option<String>,
    pub topics: Vec<BackupTopic>,
    pub acls: u64,
    /// The number of SCRAM credentials.
    pub credentials: u64,
    pub number: u64,
    /// The numbers of all backups in the store.
    pub numbers: Vec<u64>,
    /// The broker's time, in milliseconds since 1970 like the other times.
    pub now_ms: i64,
    /// The backup has every change of the metadata before this time.
    pub complete_at_ms: Option<i64>,
    pub owner: OwnerState,
    /// The cluster that responds owns the prefix.
    pub is_owner: bool,
    /// What the owner writes into its manifests. 0 if its claim has the format of release 0.3.0.
    pub owner_epoch: u64,
    /// Why this cluster cannot restore the backup.
    pub obstacle: Option<String>,
    /// The cluster has every topic of the backup.
    pub is_restored: bool,
    pub is_restore_unfinished: bool,
    /// What a restore would leave out or get wrong.
    pub problems: Vec<String>,
    /// What the store does not tell.
    pub unchecked: Vec<String>,
    pub warnings: Vec<String>,
}

/// Whether the cluster that owns the store's prefix runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnerState {
    /// It is the cluster that responds.
    This,
    Running,
    Stopped,
    /// It counts as stopped if it stays silent for this much longer.
    Undecided {
        left_ms: u64,
    },
    /// It does not report to the store.
    #[default]
    Unknown,
}

/// What to restore, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreOptions {
    /// The number of a backup, instead of the latest.
    pub backup: Option<u64>,
    /// Only this topic and its options.
    pub topic: Option<String>,
    pub is_rehearsal: bool,
    pub fences_live_owner: bool,
    /// Topics of this cluster that the caller has found empty, and that the backup's topics of the same names may replace.
    pub empty_topics: Vec<String>,
    /// The topics whose retention is paused after the restore.
    pub paused_topics: Vec<String>,
}

/// Where the verification of a partition's objects continues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredPosition {
    pub topic_id: [u8; 16],
    pub partition: i32,
    pub from: i64,
}

/// A partition's manifest, and the result of checking some of the objects that it lists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredPage {
    /// The number of the manifest. 0 if there is none.
    pub manifest: u64,
    pub owner_epoch: u64,
    /// Whether its records were uploaded for a tiered topic or as a backup. `None` if it lists none.
    pub is_tiered: Option<bool>,
    pub start: i64,
    pub end: i64,
    /// The bytes of all batches in the manifest.
    pub bytes: u64,
    /// The time from which retention counts for the first segment.
    pub oldest_ms: Option<i64>,
    pub last_upload_ms: Option<i64>,
    /// The manifest lists every record that was committed before this time. Releases before 0.6.0 do not store it.
    pub complete_at_ms: Option<i64>,
    /// The records that were read.
    pub records: u64,
    /// Describes each object that is missing or corrupt.
    pub faults: Vec<String>,
    /// The uploaded segments after `end` that the manifest does not list.
    pub unlisted: u64,
    /// Why the page could not be checked.
    pub error: Option<String>,
    /// The offset at which the next page begins.
    pub next: Option<i64>,
}

/// A partition in a backup, with what its last leader has reported to the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupPartition {
    /// Its leader in the cluster that responds.
    pub leader: Option<i32>,
    pub is_reported: bool,
    /// The leader has found that this manifest lacks some of its records, and cannot upload them.
    pub is_stuck: bool,
    pub manifest: u64,
    pub end: i64,
    /// That manifest lists every record that was committed before this time.
    pub complete_at_ms: Option<i64>,
}

/// A topic in a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupTopic {
    pub name: String,
    pub partitions: u64,
    /// It was tiered or compacted. Any other topic is restored empty.
    pub has_records: bool,
    /// The defaults of the backup's brokers that become options of the topic, because this cluster has others.
    pub pinned: Vec<String>,
    pub id: [u8; 16],
    /// Its records stay in the store. Those of any other topic are copied to the disks.
    pub is_tiered: bool,
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<u64>,
    /// One for each partition, if the topic has records.
    pub reported: Vec<BackupPartition>,
}

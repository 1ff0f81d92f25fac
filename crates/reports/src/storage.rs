//! Inspects and repairs the storage of Milena brokers: damaged replicas, scrubs, disk space and stray directories.
//!
//! Kafka has no API for this. The messages travel as JSON in a tagged field of DescribeLogDirs, and the broker uses the same types.

mod tier;

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

pub use self::tier::{
    BackupPartition, BackupReport, BackupTopic, NOTHING_TO_RESTORE, OwnerState, RestoreOptions, StoredPage, StoredPosition, TierPartition,
    TierReport,
};

/// A restore pauses the retention of topics that would lose records within this time. The pause lasts for `retention.ms`, and at least as long.
pub const RETENTION_PAUSE_MS: i64 = 24 * 3600 * 1000;

/// What a broker is asked to do. It responds to `Health` with a [`crate::health::HealthResponse`], and to the others with a
/// [`StorageReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum StorageRequest {
    /// Changes nothing. Needs Describe on the cluster.
    Describe,
    /// Queues a scrub of one topic, or of all topics and the metadata log. Needs Alter on the cluster too.
    Scrub { topic: Option<String> },
    /// Gives up the records of a replica that no repair can restore. Needs Alter on the cluster too.
    AcceptLoss { topic: String, partition: i32 },
    /// Changes nothing. Needs Describe on the cluster. With `cluster`, the broker adds its metadata and probes the voters.
    Health { cluster: bool },
    /// Changes nothing. The report of the replica names the transactions whose outcome `AcceptLoss` cannot keep.
    PreviewLoss { topic: String, partition: i32 },
    /// Changes nothing. The report lists the stray logs of one topic.
    DescribeStrays { topic: String },
    /// Chooses the stray directory at `path` for a partition of the topic that `RestoreTopic` will create. Needs Alter on the cluster too.
    StageStray { path: String, topic_id: [u8; 16], partition: i32 },
    /// Creates a topic from staged strays. Each partition has a broker and its log's last epoch. Needs Alter on the cluster too.
    RestoreTopic { topic: String, topic_id: [u8; 16], partitions: Vec<(i32, i32)> },
    /// Changes nothing. The report lists the partitions that the broker leads, with their records in each tier.
    DescribeTier,
    /// Changes nothing. The report describes a backup, what the store's reports say about it, and what would prevent its restore.
    DescribeBackup { options: RestoreOptions },
    /// Restores the metadata of a backup, and marks the restore as unfinished. Needs Alter on the cluster too.
    Restore { options: RestoreOptions },
    /// Removes that mark. Needs Alter on the cluster too.
    FinishRestore,
    /// Checks one page of each partition's objects. Reading their contents needs Alter on the cluster too.
    VerifyStored { positions: Vec<StoredPosition>, reads_contents: bool },
    /// Makes the cluster the owner of the store's prefix, without restoring anything. Needs Alter on the cluster too.
    ClaimStore { fences_live_owner: bool },
    /// Makes the broker ignore the upload deadline for its next rounds. Needs Alter on the cluster too.
    UploadNow,
}

/// The state of one broker's storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageReport {
    /// The replicas that are damaged or have no leader.
    pub replicas: Vec<ReplicaReport>,
    pub directories: Vec<DirectoryReport>,
    /// The options whose value in the broker's file is overridden by a dynamic one.
    pub overridden: Vec<OverriddenOption>,
    /// The dynamic options that begin with `milena.` and that this broker does not have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown_options: Vec<String>,
    pub scrub: ScrubProgress,
    /// The latest repairs, oldest first.
    pub repairs: Vec<RepairReport>,
    /// The replicas that start after another replica does, although neither retention nor DeleteRecords is known to have caused that.
    pub unconfirmed_starts: Vec<UnconfirmedStart>,
    /// Only for `DescribeStrays`.
    pub stray_logs: Vec<StrayReport>,
    /// Why a request about strays or the object store did nothing.
    pub refusal: Option<String>,
    /// `None` if the broker has no object store and needs none.
    pub tier: Option<TierReport>,
    /// Only for `DescribeBackup` and `Restore`.
    pub backup: Option<BackupReport>,
    /// Only for `VerifyStored`, in the order of its positions.
    pub stored: Vec<StoredPage>,
    /// Why `Restore` or `ClaimStore` did nothing, if the reason is that the store's owner may be running.
    pub owner: Option<OwnerState>,
    /// The bytes of this broker's replicas of each deleted topic that is held, by the topic's ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub held_bytes: BTreeMap<String, u64>,
}

/// A log start that the other replicas do not adopt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnconfirmedStart {
    pub topic: String,
    pub partition: i32,
    /// The offsets that this replica lacks and another one keeps.
    pub offsets: Range<i64>,
}

/// A stray directory that holds a whole log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StrayReport {
    pub path: String,
    /// The ID of the topic that it belonged to, in base64.
    pub topic_id: String,
    pub partition: i32,
    /// The latest leader epoch that it records, or -1.
    pub last_epoch: i32,
    /// It reaches at least this offset.
    pub end: i64,
    pub bytes: u64,
}

/// A transaction that may have had its marker in a hole.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UndecidedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// Its records will be hidden as aborted. Otherwise they count as committed, or the producer's next marker decides them.
    pub is_aborted: bool,
}

/// The position and damage of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaReport {
    pub topic: String,
    pub partition: i32,
    /// The leader epoch of the last record, or -1.
    pub last_epoch: i32,
    pub log_end: i64,
    pub high_watermark: i64,
    /// Offsets whose batches are corrupt or missing.
    pub holes: Vec<Range<i64>>,
    /// A repair, or the scan before it, is in progress or has not been tried yet.
    pub is_repairing: bool,
    /// The offset that the log had reached before it lost its end.
    pub short_of: Option<i64>,
    /// The replica waits to be copied again from its start.
    pub is_outdated: bool,
    /// Committed offsets that the replica keeps although its leader lacks them.
    pub refused: Option<Range<i64>>,
    /// Offsets at which another replica has other batches, with no majority for either.
    pub disputed: Option<Range<i64>>,
    /// Only for `PreviewLoss`.
    pub undecided: Vec<UndecidedTransaction>,
}

/// The space of one online log directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryReport {
    /// The segments that DeleteRecords or a shortened retention has removed, and that are held.
    #[serde(default)]
    pub held_record_bytes: u64,
    pub path: String,
    /// The broker refuses produce requests for partitions in this directory.
    pub is_full: bool,
    pub reserve_bytes: u64,
    /// What has run out, if that is not the file system's space: `inodes` or `quota`.
    pub shortage: Option<String>,
    /// The size in bytes of each directory that belongs to no replica, by name.
    pub strays: BTreeMap<String, u64>,
}

/// An option with another value in effect than in the broker's file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OverriddenOption {
    pub name: String,
    pub in_file: String,
    pub in_effect: String,
}

/// Counts the requested scrubs of one broker process. The `n`th request is complete when `completed` reaches `n`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubProgress {
    /// Changes when the broker restarts.
    pub broker_epoch: i64,
    pub requested: u64,
    pub completed: u64,
    /// What the requested scrubs have verified.
    pub replicas: u64,
    pub bytes: u64,
    /// Replicas that they could not read.
    pub failures: u64,
    /// Replicas with records that they could compare with no other in-sync replica.
    pub uncompared: u64,
}

/// Damage that a broker has removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RepairReport {
    /// Counts from 1 in each broker process.
    pub sequence: u64,
    pub topic: String,
    pub partition: i32,
    /// Empty if no record was affected.
    pub offsets: Range<i64>,
    /// No replica had the records, and an operator gave them up.
    pub is_skipped: bool,
}

impl ReplicaReport {
    /// Describes each kind of damage that the replica has.
    pub fn problems(&self) -> Vec<String> {
        let holes: Vec<String> = self.holes.iter().filter(|hole| !hole.is_empty()).map(offsets).collect();
        let repair = if self.is_repairing { "a repair is in progress" } else { "no other replica can supply them" };
        let damage = match (holes.is_empty(), self.is_repairing) {
            (false, _) => Some(format!("{} are corrupt or missing; {repair}", holes.join(", "))),
            (true, true) => Some("a segment is being checked and repaired".to_owned()),
            (true, false) => self.holes.first().map(|_| "a segment must be rebuilt, which has failed; see the broker's log".to_owned()),
        };
        let short = self.short_of.map(|end| format!("it lost the end of its log, which had reached offset {end}, and is not in sync yet"));
        let outdated = self.is_outdated.then(|| "it missed a compaction and must be copied again".to_owned());
        let refused = self.refused.as_ref().map(|kept| format!("it keeps committed {} that the leader lacks", offsets(kept)));
        let disputed = self.disputed.as_ref().map(|range| format!("its {} differ from another replica's", offsets(range)));
        [damage, short, outdated, refused, disputed].into_iter().flatten().collect()
    }
}

/// Such as "offsets 10 to 19", with an inclusive end.
pub fn offsets(range: &Range<i64>) -> String {
    format!("offsets {} to {}", range.start, range.end - 1)
}

/// The replica that an unclean election chooses. `replicas` are the live ones, in assignment order.
pub fn most_complete<'a>(replicas: &[(i32, &'a ReplicaReport)]) -> Option<(i32, &'a ReplicaReport)> {
    replicas.iter().copied().rev().max_by_key(|(_, replica)| (replica.last_epoch, replica.log_end))
}

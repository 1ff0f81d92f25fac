//! Tiered storage: what a partition uploads, what the object store holds of it, and what may then leave the disk or the store.
//!
//! A [`Log`](crate::log::Log) holds only the local records. The partition starts earlier if its [`TierStart`] says so. The leader uploads
//! *tier segments*, and lists them in a numbered [`Manifest`].
//!
//! Not here: requests to the store (`storage/replica/tier`), and the order of the steps (`storage/maintenance/tiering`).
//!
//! Invariants
//! - T1: only records below the last stable offset are uploaded, with every aborted transaction that overlaps them.
//! - T2: a manifest's segments are contiguous, and each ends with a batch.
//! - T3: a replica removes a local segment only if the latest manifest lists its records in the replica's own history, and it has
//!   read them back from the store.
//! - T4: a segment leaves the manifest only below a confirmed log start, when a replacement is listed, or to be set aside.
//! - T5: a writer deletes an object only if its own latest manifest does not list it, and its epoch is not later than the writer's.
//! - T6: a log that continues the store sets aside the unlisted segments beyond its end, because their manifest may be missing.
//! - T7: a broker reads the claim again before each commit, deletion and eviction, and never replaces the manifest of a later owner.
//! - T8: a topic's objects are deleted only if the metadata records its deletion, and the latest backup lacks the topic.
//!
//! Reading order: this file, `owner`, `start`, `manifest`, `index`, `writer`, `plan`, `upkeep`, `merge`, `point`, `report`, `names`,
//! `listing`, `sealed`.

mod index;
mod listing;
mod manifest;
pub mod merge;
pub mod names;
pub mod owner;
pub mod plan;
pub mod point;
pub mod report;
pub mod sealed;
mod start;
#[cfg(test)]
mod tests;
pub mod upkeep;
mod writer;

use milena_config::tiering::TopicTiering;

pub use self::index::{Part, SegmentIndex, Slice};
pub use self::listing::Listing;
pub use self::manifest::{Kind, Manifest, SegmentId, TierSegment};
pub use self::start::TierStart;
pub use self::writer::SegmentWriter;
use crate::metadata::{AUDIT_TOPIC, is_internal};

/// The cluster-wide feature that is set once a topic has been tiered. Earlier releases cannot join such a cluster.
pub const TIER_FEATURE: &str = "milena.tier.version";

/// What the object store holds of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Nothing is uploaded. Records that are only in the store stay readable until they expire.
    Off,
    /// Segments are uploaded, and local retention applies.
    Tiered,
    /// The store holds a copy for a restore, and the replicas keep everything.
    Backup,
    /// Tiering is off, and its objects are to be deleted.
    Deleting,
}

impl Mode {
    /// The mode of the topic `name`.
    pub fn of(name: &str, tiering: &TopicTiering, is_compacted: bool, has_backups: bool) -> Self {
        // A restored coordinator would complete transactions whose records are lost.
        let is_backed_up = has_backups && (is_compacted || is_internal(name)) && !["__transaction_state", AUDIT_TOPIC].contains(&name);
        if tiering.is_enabled && !is_compacted && !is_internal(name) {
            Self::Tiered
        } else if is_backed_up {
            Self::Backup
        } else if tiering.deletes_on_disable && !tiering.is_enabled {
            Self::Deleting
        } else {
            Self::Off
        }
    }

    /// The kind of manifest that it writes.
    pub fn kind(self) -> Option<Kind> {
        match self {
            Self::Tiered => Some(Kind::Tier),
            Self::Backup => Some(Kind::Backup),
            Self::Off | Self::Deleting => None,
        }
    }
}

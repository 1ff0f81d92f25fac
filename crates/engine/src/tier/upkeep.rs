//! Decides what leaves a partition's manifest, and which objects may then be deleted.

use std::collections::BTreeSet;
use std::ops::Range;

use milena_support::CollectByInsert;

use super::{Kind, Manifest, Mode, SegmentId, TierSegment};
use crate::log::Log;
use crate::types::{LeaderEpoch, Offset, Timestamp};

/// After a topic's deletion, uploads that were in flight can arrive for this long.
pub const LATE_UPLOADS_MS: i64 = 300_000;
/// A backup keeps values that compaction has removed for at most this long, or for `max.compaction.lag.ms` if that is shorter.
const ERASURE_MS: i64 = 24 * 3600 * 1000;

/// What a leader knows when it derives the next manifest.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    pub now: Timestamp,
    pub log: &'a Log,
    /// The partition's start, which is below the log's if records are only in the store.
    pub start: Offset,
    /// Retention or DeleteRecords is known to have set `start`.
    pub is_start_confirmed: bool,
    /// Compaction has changed the batches below this offset.
    pub compacted_below: Offset,
    pub mode: Mode,
    pub deletes_on_disable: bool,
    pub leader_epoch: LeaderEpoch,
    pub precedence: Precedence,
    /// The topic's options let the leader upload.
    pub uploads: bool,
    /// The segments with a missing or corrupt object.
    pub damaged: &'a BTreeSet<SegmentId>,
}

/// Whose records count where the log and the store differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precedence {
    /// Nothing explains a difference.
    Neither,
    /// The log's, after an unclean election or a change of the owner.
    Log,
    /// The log's, and equal leader epochs prove nothing: the prefix was reclaimed, perhaps from a copy of the same cluster.
    LogThroughout,
}

/// What [`reconcile`] has done that an operator should know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reconciled {
    /// Uploaded offsets that the leader's history contradicts.
    pub set_aside: Option<Range<Offset>>,
    /// The first damaged segment, if the leader still has its records.
    pub uploaded_again: Option<SegmentId>,
}

/// Why a leader must not change the manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// The partition's records at these offsets are neither in the log nor in the manifest.
    Unlisted(Range<Offset>),
    /// The store has records at these offsets that the log lacks, and nothing explains that.
    Unexplained(Range<Offset>),
}

/// Removes from `next` what the log start, the topic's mode, damage or the leader's history rule out (T4).
pub fn reconcile(next: &mut Manifest, situation: &Situation<'_>) -> Result<Reconciled, Mismatch> {
    let Situation { now, log, start, mode, .. } = *situation;
    let (local_start, agreed_end, mut done) = (log.start(), next.agreed_end(log), Reconciled::default());
    let first_foreign = next.first_after_epoch(situation.leader_epoch);
    if let Some(first) = first_foreign.filter(|first| start.max(*first) < local_start) {
        return Err(Mismatch::Unlisted(start.max(first)..local_start));
    }
    let agreed_end = first_foreign.map_or(agreed_end, |first| first.min(agreed_end));
    let replaces_all = situation.precedence == Precedence::LogThroughout && situation.uploads;
    let agreed_end = if replaces_all { agreed_end.min(local_start) } else { agreed_end };
    let only_stored = |manifest: &Manifest| manifest.start().max(start)..manifest.end().min(agreed_end).min(local_start);
    let needed = only_stored(next);

    let is_replaced = mode == Mode::Deleting || mode.kind().is_some_and(|kind| kind != next.kind);
    let may_clear = situation.is_start_confirmed || next.kind == Kind::Backup || situation.deletes_on_disable;
    // Nothing replaces such a backup, so it goes with the first value that it should no longer have.
    let is_abandoned = mode == Mode::Off && is_erasure_due(now, next, log, situation.compacted_below);
    if (is_replaced || is_abandoned) && start == local_start && may_clear {
        next.clear();
    } else if agreed_end < next.end() && !next.segments().is_empty() {
        if situation.precedence == Precedence::Neither {
            return Err(Mismatch::Unexplained(agreed_end..next.end()));
        }
        done.set_aside = Some(agreed_end..next.end());
        next.set_aside_from(now, agreed_end);
    }
    if situation.is_start_confirmed {
        next.advance_start(start);
        if situation.uploads && start == log.end() {
            next.note_empty_at(start);
        }
    }
    next.expire_set_aside(now);

    let is_replaceable = |it: &&TierSegment| situation.damaged.contains(&it.id) && it.id.base.max(next.start()) >= local_start;
    done.uploaded_again = next.segments().iter().find(is_replaceable).map(|segment| segment.id).filter(|_| situation.uploads);
    if let Some(damaged) = done.uploaded_again {
        // A part of a backup would lack the tombstones that compaction has removed since.
        next.remove_from(if next.kind == Kind::Backup { next.start() } else { damaged.base });
    }
    let end = if next.segments().is_empty() { start } else { next.end() };
    if end < local_start && next.kind == Kind::Backup && start == local_start {
        next.clear();
    } else if end < local_start {
        return Err(Mismatch::Unlisted(end..local_start));
    }
    assert!(needed.is_empty() || only_stored(next) == needed, "T4: records that only the store has stay listed");
    Ok(done)
}

/// Whether a backup has had values for too long that compaction has removed from `log`.
pub fn is_erasure_due(now: Timestamp, manifest: &Manifest, log: &Log, compacted_below: Offset) -> bool {
    let oldest = manifest.segments().iter().map(|segment| segment.since).min();
    let limit = log.options().max_compaction_lag_ms.min(ERASURE_MS);
    if manifest.kind != Kind::Backup || oldest.is_none_or(|oldest| now.get().saturating_sub(oldest.get()) < limit) {
        return false;
    }
    // Each upload lies within one local segment, so the two sizes are equal unless compaction has removed something since.
    let Some(boundary) = log.segments().iter().map(|segment| segment.base).find(|base| *base >= compacted_below) else { return false };
    let stored = manifest.segments().iter().filter(|segment| segment.id.base < boundary).map(|segment| segment.bytes);
    let local = log.segments().iter().filter(|segment| segment.base < boundary).map(|segment| u64::from(segment.size));
    compacted_below > manifest.start() && stored.sum::<u64>() > local.sum::<u64>()
}

/// The segments that may be deleted once `committed` has replaced `earlier` (T5).
///
/// `found` are those that the store has. `owner_epoch` and `epoch` are the writer's own.
pub fn garbage(
    earlier: &Manifest,
    committed: &Manifest,
    found: impl Iterator<Item = SegmentId>,
    (owner_epoch, epoch): (u64, LeaderEpoch),
) -> BTreeSet<SegmentId> {
    assert_eq!(committed.number, earlier.number + 1, "T5: no other writer has listed anything in between");
    assert_eq!((committed.owner_epoch, committed.writer_epoch), (owner_epoch, epoch), "T5: the manifest is the writer's own");
    let mut garbage: BTreeSet<SegmentId> = earlier.referenced().chain(found.filter(|id| id.epoch <= epoch)).collect_by_insert();
    for listed in committed.referenced() {
        garbage.remove(&listed);
    }
    garbage
}

/// Those of `found` that `manifest` does not list, and that no later leader can be uploading.
pub fn orphans(manifest: &Manifest, found: impl Iterator<Item = SegmentId>, epoch: LeaderEpoch) -> BTreeSet<SegmentId> {
    found.filter(|id| id.epoch <= epoch && !manifest.references(*id)).collect_by_insert()
}

/// Whether the objects of a topic may be deleted, given that the metadata records its deletion (T8).
///
/// `emptied_at` is when they were first deleted. Objects that appear long after that are a copy that somebody has put back.
pub fn may_delete_topic(now: Timestamp, is_in_backup: bool, emptied_at: Option<Timestamp>) -> bool {
    !is_in_backup && emptied_at.is_none_or(|at| now.get().saturating_sub(at.get()) < LATE_UPLOADS_MS)
}

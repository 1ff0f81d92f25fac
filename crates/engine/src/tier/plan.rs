//! Decides what to upload, which local segments to evict, and which tier segments have expired.

use std::ops::Range;

use milena_config::tiering::TopicTiering;

use super::Manifest;
use crate::log::retain::RetentionLimits;
use crate::log::{Log, Segment};
use crate::planted::Planted;
use crate::types::{Offset, Timestamp};

/// One manifest adds segments until it has this many, or [`COMMIT_BYTES`].
const COMMIT_SEGMENTS: usize = 32;
const COMMIT_BYTES: u64 = 256 << 20;
/// This many small uploads from one local segment are uploaded again as one, so that a slow topic's manifest stays short.
const MERGED_SEGMENTS: usize = 15;
const MERGED_BYTES_MAX: u64 = 8 << 20;
/// A backup is replaced when it exceeds twice the local log by this much.
const BACKUP_SLACK_BYTES: u64 = 16 << 20;

/// How much of the log must be uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// Closed segments, as the copy lag allows, and records beyond the local retention.
    Normal,
    /// The upload deadline has passed, so the active segment counts too.
    Overdue,
    /// Everything, in one manifest.
    Complete,
}

/// Each local segment with its end offset.
fn with_ends(log: &Log) -> impl Iterator<Item = (&Segment, Offset)> {
    log.segments().iter().zip(log.segments().iter().skip(1).map(|next| next.base).chain([log.reserved_end()]))
}

/// The age by the records' timestamps, so that a backfill leaves the disk once it is uploaded. A segment with a timestamp in the future
/// ages by its file time (KAFKA-20609).
fn age_ms(now: Timestamp, segment: &Segment) -> i64 {
    let newest = segment.largest.map(|largest| largest.timestamp).filter(|newest| *newest <= now);
    now.get().saturating_sub(newest.unwrap_or(segment.created).get())
}

/// The offset ranges to upload next, from `offsets.start` and below the last stable offset `offsets.end`. Each lies in one local segment.
pub fn uploads(now: Timestamp, log: &Log, tiering: &TopicTiering, offsets: Range<Offset>, urgency: Urgency) -> Vec<Range<Offset>> {
    let stable = if Planted::UploadUndecided.is_on() { log.end() } else { offsets.end };
    let due_to =
        if urgency == Urgency::Normal { evictable_to(now, log, tiering, Offset(i64::MAX), None).unwrap_or_default() } else { stable };
    let (mut ranges, mut later_bytes, mut bytes) = (Vec::new(), log.size(), 0);
    let active = log.segments().back().map(|active| active.base);
    for (segment, end) in with_ends(log) {
        later_bytes -= u64::from(segment.size);
        let range = segment.base.max(offsets.start)..end.min(stable);
        let has_lagged = tiering.copy_lag_ms.is_some_and(|lag| lag == 0 || age_ms(now, segment) >= lag)
            || tiering.copy_lag_bytes.is_some_and(|lag| later_bytes >= lag);
        let is_ready = Some(segment.base) != active && end <= stable && has_lagged;
        let is_full = urgency != Urgency::Complete && (ranges.len() >= COMMIT_SEGMENTS || bytes >= COMMIT_BYTES);
        if end <= offsets.start {
            continue;
        } else if range.is_empty() || is_full || !(is_ready || range.start < due_to) {
            break;
        }
        bytes += u64::from(segment.size);
        ranges.push(range);
    }
    ranges
}

/// Where the next upload starts if it replaces the latest small segments. They lie in one local segment, at or after `floor`.
pub fn merge_base(manifest: &Manifest, log: &Log, floor: Offset) -> Option<Offset> {
    let floor = floor.max(log.start()).max(manifest.start()).max(log.extent_at(manifest.end())?.offsets.start);
    let mut bytes = 0_u64;
    let small = manifest.segments().iter().rev().take_while(|segment| {
        bytes = bytes.saturating_add(segment.bytes);
        segment.id.base >= floor && bytes <= MERGED_BYTES_MAX
    });
    small.skip(MERGED_SEGMENTS - 1).last().map(|segment| segment.id.base)
}

/// Whether a backup must be uploaded again: it is mostly superseded, or compaction may have removed tombstones that it lacks.
pub fn is_backup_outdated(manifest: &Manifest, log: &Log, compacted_below: Offset) -> bool {
    let is_bloated = manifest.bytes() > log.size().saturating_mul(2).saturating_add(BACKUP_SLACK_BYTES);
    !manifest.segments().is_empty() && (compacted_below > manifest.end() || is_bloated)
}

/// The local start that local retention allows, if it is later than the present one. The store has the records below `stored_end` (T3).
///
/// Segments up to `damaged` go whatever their age, since the store's copy replaces a repair.
pub fn evictable_to(now: Timestamp, log: &Log, tiering: &TopicTiering, stored_end: Offset, damaged: Option<Offset>) -> Option<Offset> {
    let mut excess = tiering.local_retention_bytes.map_or(0, |limit| log.size().saturating_sub(limit));
    let stored = || with_ends(log).take_while(|(segment, end)| *end <= stored_end && segment.base < *end);
    let damaged = damaged.filter(|damaged| stored().any(|(segment, _)| segment.base == *damaged));
    let evicted = stored().take_while(|(segment, end)| {
        let (size, is_old) = (u64::from(segment.size), tiering.local_retention_ms.is_some_and(|limit| age_ms(now, segment) > limit));
        let is_excess = excess > 0 && size <= excess;
        excess = excess.saturating_sub(size);
        is_old || is_excess || *end <= log.start() || Some(segment.base) <= damaged
    });
    evicted.last().map(|(_, end)| end).filter(|end| *end > log.start())
}

/// The log start that `retention.ms` and `retention.bytes` call for among the tier segments. Bytes in both tiers count once.
pub fn expired_to(now: Timestamp, manifest: &Manifest, log: &Log, start: Offset) -> Offset {
    expired_within(log.retention_options().at(now), manifest, log, start)
}

/// As [`expired_to`], with `limits` in place of the log's options.
pub fn expired_within(limits: RetentionLimits, manifest: &Manifest, log: &Log, start: Offset) -> Offset {
    let agreed_end = manifest.agreed_end(log);
    let kept = || manifest.segments().iter().filter(|segment| segment.end > start && segment.end <= agreed_end);
    let local = log.segments().iter().filter(|segment| segment.base >= agreed_end).map(|segment| u64::from(segment.size));
    let total = kept().map(|segment| segment.bytes).chain(local).fold(0, u64::saturating_add);
    let mut excess = limits.excess(total);
    let expired = kept().take_while(|segment| {
        let is_excess = segment.bytes <= excess;
        excess = excess.saturating_sub(segment.bytes);
        is_excess || limits.is_expired(segment.age_from())
    });
    expired.last().map_or(start, |segment| segment.end)
}

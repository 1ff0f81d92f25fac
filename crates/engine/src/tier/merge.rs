//! Merges tier segments whose records have left the disk, so that a slow topic does not pile up objects and its manifest stays short.
//!
//! Tiny segments are always merged. Medium ones cost a download and an upload each, so they are merged only once the manifest, which every
//! upload rewrites, has grown to a twentieth of an upload.

use std::ops::Range;

use milena_protocol::batch::batches;

use super::{Kind, Manifest, SegmentId, SegmentIndex, SegmentWriter, TierSegment};
use crate::log::{AbortedTransaction, Log, Producers};
use crate::types::Timestamp;

/// A merge of tiny segments replaces at least this many, so that each upload causes a constant number of requests.
const MERGED_MIN: usize = 16;
const MERGED_MAX: usize = 64;
/// Likewise for medium segments.
const MEDIUM_MERGED_MIN: usize = 8;
const TINY: Class = Class { below: 1 << 20, merged_max: 15 << 20 };
const MEDIUM: Class = Class { below: 64 << 20, merged_max: 512 << 20 };
/// The size of a segment's entry in the manifest.
const ENTRY_BYTES: u64 = 65;
const UPLOAD_PER_MANIFEST: u64 = 20;

/// The bytes of the segments that are merged together, and of the result.
#[derive(Debug, Clone, Copy)]
struct Class {
    below: u64,
    merged_max: u64,
}

/// The positions in the manifest of a run of segments to merge.
///
/// The result spans no more than a local segment may, so that retention deletes records as promptly as without tiering.
pub fn mergeable(manifest: &Manifest, log: &Log) -> Option<Range<usize>> {
    let options = log.options();
    let bytes_max = u64::from(options.segment_bytes).min(options.retention_bytes.map_or(u64::MAX, |limit| limit / 8));
    let span_max = options.segment_ms.min(options.retention_ms.map_or(i64::MAX, |limit| limit / 8));
    let evicted = manifest.segments().partition_point(|segment| segment.end <= log.start());
    let segments = manifest.segments().get(..evicted).filter(|_| manifest.kind == Kind::Tier)?;
    let fitting = |class: Class, candidates: &mut dyn Iterator<Item = &TierSegment>| {
        let (mut bytes, mut oldest, mut newest) = (0, i64::MAX, i64::MIN);
        let fits = |segment: &&TierSegment| {
            bytes += segment.bytes;
            (oldest, newest) = (oldest.min(segment.oldest().get()), newest.max(segment.age_from().get()));
            let is_whole = !segment.is_truncated && segment.id.base >= manifest.start();
            is_whole && segment.bytes < class.below && bytes <= bytes_max.min(class.merged_max) && newest.saturating_sub(oldest) <= span_max
        };
        candidates.take(MERGED_MAX).take_while(fits).count()
    };
    let tiny_before = |end: usize| end - fitting(TINY, &mut segments[..end].iter().rev())..end;
    let latest_tiny = (MERGED_MIN..=segments.len()).rev().map(tiny_before).find(|run| run.len() >= MERGED_MIN);
    if latest_tiny.is_some() || !is_long(manifest) {
        return latest_tiny;
    }
    let medium_from = |start: usize| start..start + fitting(MEDIUM, &mut segments[start..].iter());
    // The last run is left to grow, and so is one that only tiny segments follow, so that no record is merged again and again.
    let is_ripe = |run: &Range<usize>| run.len() >= MEDIUM_MERGED_MIN && run.end + MERGED_MIN <= segments.len();
    (0..segments.len()).map(medium_from).find(is_ripe)
}

fn is_long(manifest: &Manifest) -> bool {
    let upload = manifest.segments().iter().rev().take(MERGED_MIN).map(|segment| segment.bytes).max().unwrap_or(0);
    manifest.segments().len() as u64 * ENTRY_BYTES * UPLOAD_PER_MANIFEST > upload
}

/// Builds the segment that replaces a run, from the verified parts of that run in order. It holds one object at a time.
#[derive(Debug)]
pub struct Merger {
    writer: SegmentWriter,
    aborted: Vec<AbortedTransaction>,
    snapshot: Vec<u8>,
}

impl Merger {
    pub fn new(id: SegmentId) -> Self {
        Self { writer: SegmentWriter::new(id, Producers::default()), aborted: Vec::new(), snapshot: Vec::new() }
    }

    /// Returns the objects that are full, with their numbers. `None` if a batch is invalid or out of order.
    pub fn on_part(&mut self, bytes: &[u8]) -> Option<Vec<(u32, Vec<u8>)>> {
        let mut objects = Vec::new();
        for batch in batches(bytes) {
            if self.writer.on_batch(batch.ok().filter(|batch| batch.last_offset() >= self.writer.end().get())?) {
                objects.extend(self.writer.take_object());
            }
        }
        Some(objects)
    }

    /// Takes the index of each source, in order.
    pub fn on_index(&mut self, index: SegmentIndex) {
        self.aborted.extend(index.aborted);
        self.snapshot = index.snapshot;
    }

    /// Call it after the last part.
    pub fn last_object(&mut self) -> Option<(u32, Vec<u8>)> {
        self.writer.take_object()
    }

    /// The segment and its index. `None` unless it has exactly the batches of `sources`.
    pub fn finish(mut self, now: Timestamp, sources: &[TierSegment]) -> Option<(TierSegment, Vec<u8>)> {
        self.aborted.sort_by_key(|transaction| (transaction.first_offset, transaction.last_offset));
        self.aborted.dedup();
        let last = sources.last()?;
        let (mut segment, index) = self.writer.finish_with(now, self.aborted, self.snapshot)?;
        // The next merge must know how far back it reaches. Without timestamps, retention counts from this time instead.
        segment.since = if segment.largest.is_some() { sources.iter().map(TierSegment::oldest).min()? } else { last.since };
        let is_exact = segment.end == last.end && segment.bytes == sources.iter().map(|source| source.bytes).sum::<u64>();
        let arrived = sources.iter().filter(|source| source.is_late).map(|source| source.since).max();
        is_exact.then_some((segment.arrived_at(arrived), index))
    }
}

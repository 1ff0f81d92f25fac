//! Merges small tier segments whose records have left the disk, so that a slow topic does not pile up objects.

use std::ops::Range;

use milena_protocol::batch::batches;

use super::{Kind, Manifest, SegmentId, SegmentIndex, SegmentWriter, TierSegment};
use crate::log::{AbortedTransaction, Log, Producers};
use crate::types::Timestamp;

/// A merge replaces at least this many segments, so that each upload causes a constant number of requests.
const MERGED_MIN: usize = 16;
const MERGED_MAX: usize = 64;
/// A larger segment is left as it is.
const SMALL_BYTES: u64 = 1 << 20;
/// The result fits one object.
const MERGED_BYTES_MAX: u64 = 15 << 20;

/// The positions in the manifest of the latest run of segments to merge.
///
/// The result spans no more than a local segment may, so that retention deletes records as promptly as without tiering.
pub fn mergeable(manifest: &Manifest, log: &Log) -> Option<Range<usize>> {
    let options = log.options();
    let bytes_max = MERGED_BYTES_MAX.min(options.segment_bytes.into()).min(options.retention_bytes.map_or(u64::MAX, |limit| limit / 8));
    let span_max = options.segment_ms.min(options.retention_ms.map_or(i64::MAX, |limit| limit / 8));
    let evicted = manifest.segments().partition_point(|segment| segment.end <= log.start());
    let segments = manifest.segments().get(..evicted).filter(|_| manifest.kind == Kind::Tier)?;
    let run_before = |end: usize| {
        let (mut bytes, mut oldest, mut newest) = (0, i64::MAX, i64::MIN);
        let fits = |segment: &&TierSegment| {
            bytes += segment.bytes;
            (oldest, newest) = (oldest.min(segment.oldest().get()), newest.max(segment.age_from().get()));
            let is_whole = !segment.is_truncated && segment.id.base >= manifest.start();
            is_whole && segment.bytes < SMALL_BYTES && bytes <= bytes_max && newest.saturating_sub(oldest) <= span_max
        };
        end - segments[..end].iter().rev().take(MERGED_MAX).take_while(fits).count()..end
    };
    (MERGED_MIN..=segments.len()).rev().map(run_before).find(|run| run.len() >= MERGED_MIN)
}

/// One segment of a merge, as it was read from the store and verified.
#[derive(Debug)]
pub struct Source<'a> {
    pub segment: &'a TierSegment,
    pub index: SegmentIndex,
    pub batches: Vec<u8>,
}

/// The segment that replaces `sources`, its only object and its index. `None` unless it has exactly their batches.
pub fn merge(now: Timestamp, id: SegmentId, sources: &[Source<'_>]) -> Option<(TierSegment, Vec<u8>, Vec<u8>)> {
    let mut writer = SegmentWriter::new(id, Producers::default());
    let mut aborted: Vec<AbortedTransaction> = Vec::new();
    for source in sources {
        for batch in batches(&source.batches) {
            writer.on_batch(batch.ok().filter(|batch| batch.last_offset() >= writer.end().get())?);
        }
        aborted.extend(source.index.aborted.iter().copied());
    }
    aborted.sort_by_key(|transaction| (transaction.first_offset, transaction.last_offset));
    aborted.dedup();
    let (_, object) = writer.take_object()?;
    let last = sources.last()?;
    let (mut segment, index) = writer.finish_with(now, aborted, last.index.snapshot.clone())?;
    // The next merge must know how far back it reaches. Without timestamps, retention counts from this time instead.
    segment.since = if segment.largest.is_some() { sources.iter().map(|it| it.segment.oldest()).min()? } else { last.segment.since };
    let is_exact = segment.end == last.segment.end && segment.bytes == sources.iter().map(|source| source.segment.bytes).sum::<u64>();
    is_exact.then_some((segment, object, index))
}

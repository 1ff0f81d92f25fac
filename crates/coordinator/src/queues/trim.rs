//! Cuts the acquired records out of a large batch, so that a worker that takes one job does not receive the whole batch.

use std::sync::{Arc, Mutex};

use milena_engine::share::Span;
use milena_engine::types::Offset;
use milena_protocol::batch::{self, BatchBuilder, BatchHeader, BatchOptions, Codec, RawBatch};
use milena_support::lock;

use super::read::DECOMPRESSED_MAX;

/// A smaller batch is sent whole, even for one of its records.
const TRIM_FROM_BYTES: usize = 4096;
/// A queue keeps this much of its current batch decoded, so that it decompresses the batch once for many fetches.
const EXCERPT_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Trimmer(Mutex<Option<Arc<Excerpt>>>);

/// The records in `span` of the batch that has the header `source`, as a batch without compression.
#[derive(Debug)]
struct Excerpt {
    source: BatchHeader,
    span: Span,
    batch: Vec<u8>,
}

impl Trimmer {
    /// Appends `raw`, of which `count` records are among the `acquired`. If they are few, it appends only those.
    pub(super) fn append(&self, out: &mut Vec<u8>, raw: RawBatch<'_>, count: i64, acquired: &[(Span, i16)]) {
        let whole = raw.bytes();
        let header = raw.header().ok().filter(|header| whole.len() >= TRIM_FROM_BYTES && count * 8 <= i64::from(header.records_count));
        match header.and_then(|header| self.trim(raw, &header, acquired)) {
            Some(builder) => builder.finish(out),
            None => out.extend_from_slice(whole),
        }
    }

    /// `None` if the result would not be smaller, or would hide a corruption behind a new checksum.
    fn trim(&self, raw: RawBatch<'_>, header: &BatchHeader, acquired: &[(Span, i16)]) -> Option<BatchBuilder> {
        let from = |offset: Offset| acquired.get(acquired.partition_point(|(span, _)| span.last < offset)).map(|(span, _)| *span);
        let first = from(Offset(header.base_offset))?.first.max(Offset(header.base_offset));
        let wanted = Span { first, last: acquired.last()?.0.last.min(Offset(header.last_offset())) };
        let excerpt = self.excerpt(raw, header, wanted);
        let source = match &excerpt {
            Some(excerpt) => batch::batches(&excerpt.batch).next()?.ok()?,
            None => raw.checksum_matches().then_some(raw)?,
        };
        let is_acquired = |offset| from(offset).is_some_and(|span| span.contains(offset));
        let (mut builder, copied) = copy(source, header, wanted, is_acquired, raw.bytes().len())?;
        builder.end_at(header.last_offset());
        (copied == wanted && !builder.is_empty()).then_some(builder)
    }

    /// `None` if the records in `wanted` are too large for an excerpt.
    fn excerpt(&self, raw: RawBatch<'_>, header: &BatchHeader, wanted: Span) -> Option<Arc<Excerpt>> {
        let covers = |it: &Arc<Excerpt>| it.source == *header && it.span.contains(wanted.first) && it.span.contains(wanted.last);
        let kept = lock(&self.0).clone().filter(covers);
        if kept.is_some() || !raw.checksum_matches() {
            return kept;
        }
        let (builder, span) = copy(raw, header, Span { last: Offset(header.last_offset()), ..wanted }, |_| true, EXCERPT_BYTES)?;
        let excerpt = Some(Arc::new(Excerpt { source: *header, span, batch: builder.build() })).filter(covers)?;
        *lock(&self.0) = Some(Arc::clone(&excerpt));
        Some(excerpt)
    }
}

/// Copies the selected records of `span` while the copy stays below `max_bytes`. Also returns the part of `span` that it has covered.
fn copy(
    source: RawBatch<'_>,
    header: &BatchHeader,
    span: Span,
    is_selected: impl Fn(Offset) -> bool,
    max_bytes: usize,
) -> Option<(BatchBuilder, Span)> {
    let mut builder = BatchBuilder::new(BatchOptions { codec: Codec::None, ..BatchOptions::of(header) });
    let mut scratch = Vec::new();
    for record in source.records(DECOMPRESSED_MAX, &mut scratch).ok()? {
        let record = record.ok()?;
        let offset = Offset(record.offset);
        if offset > span.last {
            break;
        }
        if offset < span.first || !is_selected(offset) {
            continue;
        }
        let headers: Vec<_> = record.headers.iter().collect();
        let parts = headers.iter().flat_map(|(name, value)| [Some(*name), *value]).chain([record.key, record.value]);
        if builder.uncompressed_size() + parts.flatten().map(<[u8]>::len).sum::<usize>() >= max_bytes {
            return Some((builder, Span::until(span.first, offset)));
        }
        builder.append_at(record.offset, record.timestamp, record.key, record.value, &headers).ok()?;
    }
    Some((builder, span))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: i64 = 100;

    fn value(salt: u64, offset: i64) -> Vec<u8> {
        format!("{:020}", (salt + offset.unsigned_abs()).wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(9).into_bytes()
    }

    fn large_batch(salt: u64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset: BASE, codec: Codec::Zstd, ..BatchOptions::default() });
        (BASE..BASE + 2000).for_each(|offset| builder.append(offset, None, Some(&value(salt, offset)), &[]).unwrap());
        builder.build()
    }

    fn cut(trimmer: &Trimmer, whole: &[u8], offsets: &[i64]) -> Vec<u8> {
        let (mut out, acquired) = (Vec::new(), Vec::from_iter(offsets.iter().map(|offset| (Span::one(Offset(*offset)), 1))));
        trimmer.append(&mut out, batch::batches(whole).next().unwrap().unwrap(), 1, &acquired);
        out
    }

    fn assert_has(trimmed: &[u8], salt: u64, offsets: &[i64]) {
        let (raw, mut scratch) = (batch::batches(trimmed).next().unwrap().unwrap(), Vec::new());
        assert!(raw.checksum_matches() && raw.last_offset() == BASE + 1999);
        let records = raw.records(DECOMPRESSED_MAX, &mut scratch).unwrap().map(Result::unwrap);
        let found = Vec::from_iter(records.map(|record| (record.offset, record.timestamp, record.value.unwrap().to_vec())));
        assert_eq!(found, Vec::from_iter(offsets.iter().map(|offset| (*offset, *offset, value(salt, *offset)))));
    }

    #[test]
    fn single_jobs_decompress_their_batch_once_for_each_excerpt() {
        let (trimmer, whole, mut starts) = (Trimmer::default(), large_batch(0), Vec::new());
        for offset in BASE..BASE + 2000 {
            assert_has(&cut(&trimmer, &whole, &[offset]), 0, &[offset]);
            starts.push(lock(&trimmer.0).as_ref().unwrap().span.first);
        }
        starts.dedup();
        assert_eq!(starts.len(), 6);
    }

    #[test]
    fn distant_records_and_other_batches_bypass_the_excerpt() {
        let (trimmer, whole) = (Trimmer::default(), large_batch(0));
        assert_has(&cut(&trimmer, &whole, &[7, 150, 160, 9000]), 0, &[150, 160]);
        assert_has(&cut(&trimmer, &whole, &[150, 2000]), 0, &[150, 2000]);
        assert_has(&cut(&trimmer, &whole, &[150]), 0, &[150]);
        assert_has(&cut(&trimmer, &large_batch(1), &[151]), 1, &[151]);
    }

    #[test]
    fn a_damaged_batch_keeps_its_checksum() {
        let mut whole = large_batch(0);
        whole[30] ^= 1;
        assert_eq!(cut(&Trimmer::default(), &whole, &[150]), whole);
    }
}

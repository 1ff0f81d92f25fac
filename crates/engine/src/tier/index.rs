//! A tier segment's index, and reading within one of its *parts*: the unit that is downloaded, verified and cached.
//!
//! ```text
//! body (`sealed`, "milenai1"):  the random part of the segment's name 8, parts, aborted transactions, producer snapshot to the end
//! a list:                       count 4, items
//! a part:                       end offset 8, largest timestamp 8, object 4, position 4, length 4, CRC-32C 4
//! an aborted transaction:       as in `.txnindex`
//! ```
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

use std::ops::Range;

use milena_protocol::batch::{EndTxnMarker, RawBatch, batches, header};
use milena_protocol::hash::crc32c;
use milena_protocol::wire::Cursor;

use super::SegmentId;
use super::sealed::{put_list, seal, take_list, unseal};
use crate::log::time_index::timestamp_of;
use crate::log::{AbortedTransaction, Producers, TimeOffset};
use crate::types::{LeaderEpoch, Offset, Timestamp};

const MAGIC: [u8; 8] = *b"milenai1";
/// What Produce lets a batch decompress to.
const DECOMPRESSED_MAX: usize = 256 << 20;

/// See the module documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentIndex {
    pub(super) parts: Vec<Part>,
    /// By their first offsets.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The producers at the segment's end.
    pub(super) snapshot: Vec<u8>,
}

/// Whole batches in a byte range of one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    pub end: Offset,
    pub largest: Timestamp,
    pub object: u32,
    pub position: u32,
    pub length: u32,
    /// Also covers the offsets and leader epochs, which a batch's own CRC does not.
    pub(super) crc: u32,
}

/// Whole batches of a part.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Slice {
    pub bytes: Range<usize>,
    /// One past their last offset.
    pub end: Offset,
}

impl SegmentIndex {
    /// `None` if the object is corrupt, or belongs to another segment.
    pub fn parse(id: SegmentId, bytes: &[u8]) -> Option<Self> {
        let mut fields = Cursor::new(unseal(MAGIC, bytes)?);
        let is_own = fields.i64().cast_unsigned() == id.random;
        let parts = take_list(&mut fields, |fields| {
            let (end, largest) = (Offset(fields.i64()), Timestamp(fields.i64()));
            Part { end, largest, object: fields.u32(), position: fields.u32(), length: fields.u32(), crc: fields.u32() }
        })?;
        let aborted = take_list(&mut fields, AbortedTransaction::take)?.into_iter().collect::<Option<_>>()?;
        (is_own && fields.check().is_ok()).then(|| Self { parts, aborted, snapshot: fields.rest().to_vec() })
    }

    /// The contents of the object.
    pub fn to_bytes(&self, id: SegmentId) -> Vec<u8> {
        let mut body = id.random.to_be_bytes().to_vec();
        put_list(&mut body, &self.parts, |part, bytes| {
            bytes.extend([part.end.get(), part.largest.get()].into_iter().flat_map(i64::to_be_bytes));
            bytes.extend([part.object, part.position, part.length, part.crc].into_iter().flat_map(u32::to_be_bytes));
        });
        put_list(&mut body, &self.aborted, |aborted, bytes| bytes.extend(aborted.to_bytes()));
        body.extend(&self.snapshot);
        seal(MAGIC, &body)
    }

    /// The parts with offsets at or after `offset`.
    pub fn parts_from(&self, offset: Offset) -> &[Part] {
        self.parts.get(self.parts.partition_point(|part| part.end <= offset)..).unwrap_or_default()
    }

    /// The aborted transactions that a reader of `offsets` may meet.
    pub fn aborted_within(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let begun = self.aborted.iter().take_while(|aborted| aborted.first_offset < offsets.end);
        begun.filter(|aborted| aborted.last_offset >= offsets.start).copied().collect()
    }

    /// The producer state at the segment's end, in the format of a `.snapshot` file.
    pub fn snapshot(&self) -> &[u8] {
        &self.snapshot
    }

    /// Markers for the transactions that began in the segment or before it and are open in `producers`, with the outcomes that they had (T1).
    ///
    /// `ends` runs from the segment's end to the log's, where the markers go.
    pub fn closing_markers(&self, producers: &Producers, ends: Range<Offset>, (epoch, now): (LeaderEpoch, Timestamp)) -> Vec<u8> {
        let open = producers.iter().filter(|(_, producer)| producer.transaction.is_some_and(|first| first < ends.start));
        let marker = |((id, producer), offset): ((_, &crate::log::producers::Producer), i64)| {
            let committed = !self.aborted.iter().any(|aborted| aborted.producer == id && aborted.last_offset >= ends.start);
            let (producer_epoch, coordinator_epoch) = (producer.epoch.get(), producer.coordinator_epoch.max(0));
            let mut batch =
                EndTxnMarker { committed, producer_id: id.get(), producer_epoch, coordinator_epoch, timestamp: now.get() }.batch();
            header::set_base_offset(&mut batch, offset);
            header::set_leader_epoch(&mut batch, epoch.get());
            batch
        };
        open.zip(ends.end.get()..).flat_map(marker).collect()
    }
}

impl Part {
    /// The range in its object.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.length)
    }

    /// Whether `bytes` are what was uploaded.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        u32::try_from(bytes.len()) == Ok(self.length) && crc32c(bytes) == self.crc
    }

    /// The number of records in a verified part, without markers. `None` if a batch is invalid.
    pub fn count_records(bytes: &[u8]) -> Option<u64> {
        let count = |batch: RawBatch<'_>| {
            let header = batch.header().ok()?;
            Some(if header.is_control() { 0 } else { u64::from(header.records_count.cast_unsigned()) })
        };
        batches(bytes).map(|batch| count(batch.ok()?)).sum()
    }

    /// The batches of a verified part that overlap `offsets` and fit `max_bytes`. With `at_least_one`, the first one may exceed that.
    pub fn slice(bytes: &[u8], offsets: &Range<Offset>, max_bytes: u64, at_least_one: bool) -> Slice {
        let mut slice = Slice { bytes: 0..0, end: offsets.start };
        for batch in batches(bytes).map_while(Result::ok) {
            let (last, next) = (Offset(batch.last_offset()), slice.bytes.end + batch.bytes().len());
            if last < offsets.start {
                slice.bytes = next..next;
            } else if last < offsets.end && ((next - slice.bytes.start) as u64 <= max_bytes || (at_least_one && slice.bytes.is_empty())) {
                (slice.bytes.end, slice.end) = (next, last.plus(1));
            } else {
                break;
            }
        }
        slice
    }

    /// The first record of a verified part in `offsets` whose timestamp is at or after `target`.
    pub fn find_time(bytes: &[u8], offsets: &Range<Offset>, target: Timestamp) -> Option<TimeOffset> {
        let is_candidate = |batch: &RawBatch<'_>| timestamp_of(*batch) >= target && Offset(batch.last_offset()) >= offsets.start;
        let mut scratch = Vec::new();
        batches(bytes).map_while(Result::ok).filter(is_candidate).find_map(|batch| {
            let records = batch.records(DECOMPRESSED_MAX, &mut scratch).ok()?.map_while(Result::ok);
            let mut times = records.map(|record| TimeOffset { timestamp: Timestamp(record.timestamp), offset: Offset(record.offset) });
            times.find(|found| found.timestamp >= target && offsets.contains(&found.offset))
        })
    }
}

//! Packs verified batches into the objects and the index of a tier segment.

use milena_protocol::batch::RawBatch;
use milena_protocol::hash::crc32c;

use super::{Part, SegmentId, SegmentIndex, TierSegment};
use crate::log::time_index::timestamp_of;
use crate::log::{AbortedTransaction, Producers, TimeOffset};
use crate::types::{Offset, Timestamp};

/// A part ends with the batch that reaches this size.
const PART_BYTES: usize = 4 << 20;
/// An object ends with the batch that reaches this size. It is uploaded in one request.
const OBJECT_BYTES: usize = 16 << 20;

/// See the module documentation.
#[derive(Debug)]
pub struct SegmentWriter {
    id: SegmentId,
    end: Offset,
    producers: Producers,
    parts: Vec<Part>,
    object: Vec<u8>,
    object_number: u32,
    /// Where the open part starts in `object`, and its largest timestamp.
    open: (usize, Timestamp),
    largest: Option<TimeOffset>,
}

impl SegmentWriter {
    /// `producers` is the state at the segment's base.
    pub fn new(id: SegmentId, producers: Producers) -> Self {
        Self {
            id,
            end: id.base,
            producers,
            parts: Vec::new(),
            object: Vec::new(),
            object_number: 0,
            open: (0, Timestamp::NONE),
            largest: None,
        }
    }

    /// One past the last batch.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Adds the next batch. Returns whether the object is full.
    pub fn on_batch(&mut self, batch: RawBatch<'_>) -> bool {
        let (timestamp, offset) = (timestamp_of(batch), Offset(batch.last_offset()));
        assert!(offset >= self.end, "batches are added in offset order");
        if let Ok(header) = batch.header() {
            self.producers.replay(&header, batch);
        }
        if timestamp > self.largest.map_or(Timestamp::NONE, |largest| largest.timestamp) {
            self.largest = Some(TimeOffset { timestamp, offset });
        }
        if self.object.len() + batch.bytes().len() > OBJECT_BYTES / 2 {
            // Doubling would allocate twice the object.
            self.object.reserve_exact(batch.bytes().len().max(OBJECT_BYTES.saturating_sub(self.object.len())));
        }
        self.object.extend_from_slice(batch.bytes());
        (self.end, self.open.1) = (offset.plus(1), self.open.1.max(timestamp));
        if self.object.len() - self.open.0 >= PART_BYTES {
            self.close_part();
        }
        self.object.len() >= OBJECT_BYTES
    }

    /// The number and contents of the current object. `None` if it is empty.
    pub fn take_object(&mut self) -> Option<(u32, Vec<u8>)> {
        self.close_part();
        self.open.0 = 0;
        let number = self.object_number;
        self.object_number += u32::from(!self.object.is_empty());
        Some((number, std::mem::take(&mut self.object))).filter(|(_, object)| !object.is_empty())
    }

    fn close_part(&mut self) {
        let (position, largest) = std::mem::replace(&mut self.open, (self.object.len(), Timestamp::NONE));
        let (bytes, narrow) = (&self.object[position..], |size: usize| u32::try_from(size).expect("an object is smaller than 4 GiB"));
        if !bytes.is_empty() {
            let (position, length) = (narrow(position), narrow(bytes.len()));
            self.parts.push(Part { end: self.end, largest, object: self.object_number, position, length, crc: crc32c(bytes) });
        }
    }

    /// The manifest entry and the index object, or `None` without batches, and the producers at the end.
    pub fn finish(
        mut self,
        now: Timestamp,
        aborted: Vec<AbortedTransaction>,
        producer_expiry_ms: i64,
    ) -> (Option<(TierSegment, Vec<u8>)>, Producers) {
        if !self.parts.is_empty() {
            self.producers.expire(now, producer_expiry_ms);
        }
        let producers = std::mem::take(&mut self.producers);
        (self.finish_with(now, aborted, producers.to_snapshot()), producers)
    }

    /// As [`SegmentWriter::finish`], with the producers at the end given as `snapshot`.
    pub(super) fn finish_with(self, now: Timestamp, aborted: Vec<AbortedTransaction>, snapshot: Vec<u8>) -> Option<(TierSegment, Vec<u8>)> {
        assert!(self.object.is_empty(), "every object has been taken");
        if self.parts.is_empty() {
            return None;
        }
        let bytes = self.parts.iter().map(|part| u64::from(part.length)).sum();
        let index = SegmentIndex { parts: self.parts, aborted, snapshot }.to_bytes(self.id);
        let index_bytes = u32::try_from(index.len()).unwrap_or(u32::MAX);
        let segment = TierSegment {
            id: self.id,
            end: self.end,
            bytes,
            index_bytes,
            largest: self.largest,
            since: now,
            is_late: false,
            is_truncated: false,
        };
        Some((segment, index))
    }
}

//! The entries that wait for the journal's next write, in frames.

use std::collections::VecDeque;
use std::sync::Arc;

use milena_engine::journal::frame::Encoding;
use milena_engine::journal::gathering::Gathering;
use milena_engine::journal::{ALIGN, Key, frame};
use milena_engine::types::Offset;
use milena_node::runtime::admission::{Admission, Charge};
use milena_os::disk::AlignedBuffer;

use super::{FRAME_MAX, KEEP_CAPACITY, STAGED_MAX};
use crate::replica::partition::Partition;

/// What is to be written next.
#[derive(Debug)]
pub(super) struct Staged {
    /// Room for the frame's head, then entries.
    pub(super) buffer: AlignedBuffer,
    pub(super) entries: u32,
    /// Bytes that compression has saved.
    pub(super) saved: usize,
    pub(super) touched: Vec<Touched>,
    /// For the entries.
    pub(super) charge: Option<Charge>,
}

#[derive(Debug)]
pub(super) struct Touched {
    pub(super) partition: Arc<Partition>,
    pub(super) key: Key,
    /// One past the last offset.
    pub(super) end: Offset,
    pub(super) bytes: usize,
}

/// Describes an entry that is about to be staged.
#[derive(Debug, Clone, Copy)]
struct Entry {
    /// One past the last offset.
    end: Offset,
    /// As the batches are in the segment.
    batch_bytes: usize,
    encoding: Encoding,
    content_bytes: usize,
}

impl Staged {
    pub(super) fn new() -> Self {
        Self { buffer: AlignedBuffer::with_capacity(ALIGN), entries: 0, saved: 0, touched: Vec::new(), charge: None }
    }

    /// The frame's length if nothing in it were compressed. Limits apply to this length.
    pub(super) fn plain_len(&self) -> usize {
        self.buffer.len() + self.saved
    }

    /// Adds an entry that consists of `pieces`.
    fn push<'a>(&mut self, partition: &Arc<Partition>, entry: Entry, pieces: impl Iterator<Item = &'a [u8]>) {
        let Entry { end, batch_bytes, encoding, content_bytes } = entry;
        let key = Key { topic: partition.topic_id, partition: partition.index };
        if self.buffer.is_empty() {
            self.buffer.extend_from_slice(&[0; frame::HEAD]);
        }
        let head = frame::encoded_entry_head(key, encoding, u32::try_from(content_bytes).expect("a batch, or less than a frame"));
        self.buffer.extend_from_slice(&head);
        pieces.for_each(|piece| self.buffer.extend_from_slice(piece));
        self.entries += 1;
        self.saved += batch_bytes.saturating_sub(content_bytes);
        match self.touched.last_mut() {
            Some(last) if Arc::ptr_eq(&last.partition, partition) => {
                last.end = end;
                last.bytes += batch_bytes;
            }
            Some(_) | None => self.touched.push(Touched { partition: Arc::clone(partition), key, end, bytes: batch_bytes }),
        }
    }

    fn charge(&mut self, bytes: usize, admission: Option<&Arc<Admission>>) {
        match (&mut self.charge, admission) {
            (Some(charge), _) => charge.enter_more(bytes),
            (none @ None, Some(admission)) => *none = Some(admission.enter(bytes)),
            (None, None) => {}
        }
    }

    pub(super) fn clear(&mut self) {
        if self.buffer.capacity() > KEEP_CAPACITY {
            self.buffer = AlignedBuffer::with_capacity(ALIGN);
        }
        self.buffer.clear();
        self.entries = 0;
        self.saved = 0;
        self.touched.clear();
        self.charge = None;
    }
}

#[derive(Debug)]
pub(super) struct Staging {
    pub(super) staged: Staged,
    /// Frames before it that are full.
    pub(super) full: VecDeque<Staged>,
    /// A writer is active, and checks the staged batches again before it stops.
    pub(super) writing: bool,
    pub(super) failed: bool,
    /// The number of the frame that `next` returns next.
    pub(super) next_frame: u64,
    /// Concerns `staged`. The full frames never wait.
    pub(super) gathering: Gathering,
}

impl Staging {
    pub(super) fn push_plain<'a>(
        &mut self,
        partition: &Arc<Partition>,
        mut batches: impl Iterator<Item = (Offset, &'a [u8])> + Clone,
        admission: Option<&Arc<Admission>>,
    ) {
        // Mostly one entry has all of them.
        while let Some((count, length, end)) = entry_of(batches.clone()) {
            self.make_room(length);
            self.staged.charge(length, admission);
            let entry = Entry { end, batch_bytes: length, encoding: Encoding::Plain, content_bytes: length };
            self.staged.push(partition, entry, batches.by_ref().take(count).map(|(_, batch)| batch));
        }
    }

    pub(super) fn push_compressed(
        &mut self,
        partition: &Arc<Partition>,
        (end, batch): (Offset, &[u8]),
        compressed: &[u8],
        admission: Option<&Arc<Admission>>,
    ) {
        self.make_room(batch.len());
        self.staged.charge(compressed.len(), admission);
        let entry = Entry { end, batch_bytes: batch.len(), encoding: Encoding::Compressed, content_bytes: compressed.len() };
        self.staged.push(partition, entry, std::iter::once(compressed));
    }

    /// Begins another frame where `length` bytes more would be too much for this one.
    fn make_room(&mut self, length: usize) {
        if self.staged.entries > 0 && self.staged.plain_len() + frame::ENTRY_HEAD + length > FRAME_MAX {
            self.full.push_back(std::mem::replace(&mut self.staged, Staged::new()));
        }
    }

    /// Takes what is to be written next; `spare` stands in for it.
    pub(super) fn next(&mut self, spare: &mut Vec<Staged>) -> Option<Staged> {
        if !self.has_next() {
            return None;
        }
        self.next_frame += 1;
        if let Some(full) = self.full.pop_front() {
            return Some(full);
        }
        self.gathering.on_taken();
        Some(std::mem::replace(&mut self.staged, spare.pop().unwrap_or_else(Staged::new)))
    }

    /// Whether there is a next frame, and it takes at most `room` bytes with its overlap field.
    pub(super) fn next_fits(&self, room: usize) -> bool {
        self.has_next() && (self.full.front().unwrap_or(&self.staged).buffer.len() + 1).next_multiple_of(ALIGN) <= room
    }

    fn has_next(&self) -> bool {
        !self.full.is_empty() || (self.staged.entries > 0 && !self.gathering.is_waiting())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.full.is_empty() && self.staged.entries == 0
    }

    pub(super) fn is_below_limit(&self) -> bool {
        self.full.is_empty() && self.staged.plain_len() <= STAGED_MAX
    }
}

/// The first of `batches`, as many as one entry takes: how many, their bytes, the end of the last. `None`: there is none.
pub(super) fn entry_of<'a>(batches: impl Iterator<Item = (Offset, &'a [u8])>) -> Option<(usize, usize, Offset)> {
    let mut entry = None;
    for (end, batch) in batches {
        let (count, length) = entry.map_or((0, 0), |(count, length, _)| (count, length));
        if count > 0 && frame::HEAD + frame::ENTRY_HEAD + length + batch.len() > FRAME_MAX {
            break;
        }
        entry = Some((count + 1, length + batch.len(), end));
    }
    entry
}

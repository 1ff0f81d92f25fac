//! The file of resume points. A checkpoint appends only what has changed.
//!
//! ```text
//! file    magic 8 · version 2 · blocks
//! block   length of the points 4 · their CRC-32C 4 · points
//! point   topic id 16 · partition 4 · offset 8 · the segment as it was (`segment`) with the last entry of its index ·
//!         position of the last batch 4 · the producers that differ from the partition's previous point · the IDs of those that are gone
//! ```
//!
//! A block only adds points or advances them. Any other change replaces the file, so each prefix of the blocks holds points that are still
//! true, and a torn or corrupt block only makes recovery longer.
//!
//! Releases before 0.7.0 wrote version 0, which is an `own_file` with all producers in each point. They ignore version 1.

use std::sync::Arc;

use milena_protocol::hash::crc32c;
use milena_protocol::wire::Cursor;

use super::{ResumePoint, ResumePoints};
use crate::log::own_file::{self, OwnFileError};
use crate::log::producers::Producers;
use crate::log::segment::Segment;
use crate::types::{Offset, PartitionIndex, TopicId};

const MAGIC: [u8; 8] = *b"milena-r";
const VERSION: i16 = 1;
const VERSION_0: own_file::Kind = own_file::Kind { magic: MAGIC, version: 0 };
/// The file is replaced once its appended blocks exceed both this size and its first block.
const APPENDED_MIN: usize = 256 << 10;

/// What a checkpoint has to do to the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    Nothing,
    Append { position: u64, bytes: Vec<u8> },
    Replace(Vec<u8>),
}

/// What this process has written to the file. The default knows nothing, so its first update replaces the file.
#[derive(Debug, Default)]
pub struct Written {
    points: ResumePoints,
    /// The file's length when it was last replaced, and now. Both are 0 while the file is unknown.
    replaced_length: usize,
    length: usize,
}

impl Written {
    /// Makes the file hold `points`. If the caller fails to perform the update, it must start again from the default.
    pub fn update(&mut self, points: ResumePoints) -> Update {
        let advances = |(key, earlier)| points.get(key).is_some_and(|point| Arc::ptr_eq(point, earlier) || point.offset > earlier.offset);
        let has_room = self.length.saturating_sub(self.replaced_length) <= self.replaced_length.max(APPENDED_MIN);
        let update = if self.length > 0 && has_room && self.points.iter().all(advances) {
            let changes = changes(&points, &self.points);
            if changes.is_empty() { Update::Nothing } else { Update::Append { position: self.length as u64, bytes: block(&changes) } }
        } else {
            Update::Replace(to_bytes(&points))
        };
        match &update {
            Update::Nothing => {}
            Update::Append { bytes, .. } => self.length = self.length.saturating_add(bytes.len()),
            Update::Replace(bytes) => {
                self.replaced_length = bytes.len();
                self.length = bytes.len();
            }
        }
        self.points = points;
        update
    }
}

/// The content of a file with one block.
pub fn to_bytes(points: &ResumePoints) -> Vec<u8> {
    [&MAGIC[..], &VERSION.to_be_bytes(), &block(&changes(points, &ResumePoints::new()))].concat()
}

fn block(points: &[u8]) -> Vec<u8> {
    let length = u32::try_from(points.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes()[..], &crc32c(points).to_be_bytes(), points].concat()
}

fn changes(points: &ResumePoints, earlier: &ResumePoints) -> Vec<u8> {
    let mut bytes = Vec::new();
    let none = Producers::default();
    for (key @ (topic, partition), point) in points {
        let previous = earlier.get(key);
        if previous.is_some_and(|previous| Arc::ptr_eq(previous, point)) {
            continue;
        }
        bytes.extend(topic.0);
        bytes.extend(partition.get().to_be_bytes());
        bytes.extend(point.offset.get().to_be_bytes());
        point.segment.put(point.last_index, &mut bytes);
        bytes.extend(point.last_batch.to_be_bytes());
        point.producers.put_changes(previous.map_or(&none, |previous| &previous.producers), &mut bytes);
    }
    bytes
}

/// Reads the content of the file, up to the first block that is not whole. Memory is bounded by its length.
pub fn parse(bytes: &[u8]) -> Result<ResumePoints, OwnFileError> {
    let rest = bytes.strip_prefix(&MAGIC).ok_or(OwnFileError::Damaged)?;
    let (version, blocks) = rest.split_first_chunk::<2>().ok_or(OwnFileError::Damaged)?;
    match i16::from_be_bytes(*version) {
        0 => return VERSION_0.parse(bytes, |fields| take_point(fields, Producers::take)),
        VERSION => {}
        found => return Err(OwnFileError::Version { found, known: VERSION }),
    }
    let mut points = ResumePoints::new();
    // The first block was written atomically, so only damage makes it invalid.
    let mut next = Some(split_block(blocks).ok_or(OwnFileError::Damaged)?);
    while let Some((block, rest)) = next {
        apply(&mut points, block).ok_or(OwnFileError::Damaged)?;
        next = split_block(rest);
    }
    Ok(points)
}

/// The points of the block that `bytes` begin with, and the bytes after it.
fn split_block(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (crc, rest) = rest.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?).filter(|(block, _)| crc32c(block).to_be_bytes() == *crc)
}

fn apply(points: &mut ResumePoints, block: &[u8]) -> Option<()> {
    let mut fields = Cursor::new(block);
    while fields.left() > 0 {
        let key = (TopicId(fields.uuid().0), PartitionIndex(fields.i32()));
        let previous = points.remove(&key).map(|previous| Arc::unwrap_or_clone(previous).producers).unwrap_or_default();
        points.insert(key, take_point(&mut fields, |fields| previous.with_changes(fields))?);
    }
    Some(())
}

/// `None`: it is cut short, or cannot be.
fn take_point(fields: &mut Cursor<'_>, take_producers: impl FnOnce(&mut Cursor<'_>) -> Option<Producers>) -> Option<Arc<ResumePoint>> {
    let offset = Offset(fields.i64());
    let (segment, last_index) = Segment::take(fields)?;
    let last_batch = fields.u32();
    let producers = take_producers(fields)?;
    let is_sound = offset > segment.base && last_batch < segment.size && fields.check().is_ok();
    is_sound.then(|| Arc::new(ResumePoint { offset, segment, last_index, last_batch, producers }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::arithmetic_side_effects, reason = "tests may panic")]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::log::LogOptions;
    use crate::log::tests::{Partition, idempotent};
    use crate::types::{ProducerId, Timestamp};

    /// Two partitions, their points and the file.
    struct Directory {
        partitions: [Partition; 2],
        points: ResumePoints,
        written: Written,
        file: Vec<u8>,
    }

    fn key(index: usize) -> (TopicId, PartitionIndex) {
        (TopicId([1; 16]), PartitionIndex(index.try_into().unwrap()))
    }

    impl Directory {
        fn new() -> Self {
            let partitions = [(); 2].map(|()| Partition::new(LogOptions::DEFAULT));
            Self { partitions, points: ResumePoints::new(), written: Written::default(), file: Vec::new() }
        }

        fn append(&mut self, index: usize, producer: i64) {
            let partition = &mut self.partitions[index];
            let last = partition.log.producers().get(ProducerId(producer)).and_then(|known| known.last_batch());
            partition.append(idempotent(producer, 0, last.map_or(0, |last| last.last_sequence.get() + 1), 1)).unwrap();
            partition.log.take_index(&mut partition.effects);
            let mut point = partition.log.resume_point().unwrap();
            // The moment of making is not kept.
            point.segment.created = Timestamp::NONE;
            self.points.insert(key(index), Arc::new(point));
        }

        fn checkpoint(&mut self) -> Update {
            let update = self.written.update(self.points.clone());
            match &update {
                Update::Nothing => {}
                Update::Append { position, bytes } => {
                    assert_eq!(*position, self.file.len() as u64);
                    self.file.extend(bytes);
                }
                Update::Replace(bytes) => self.file.clone_from(bytes),
            }
            assert_eq!(parse(&self.file).as_ref(), Ok(&self.points));
            update
        }
    }

    #[test]
    fn a_checkpoint_writes_only_the_producers_that_have_changed() {
        let mut directory = Directory::new();
        (0..1000).for_each(|producer| directory.append(0, producer));
        assert!(matches!(directory.checkpoint(), Update::Replace(bytes) if bytes.len() > 50_000));
        assert_eq!(directory.checkpoint(), Update::Nothing);
        for index in 0..2 {
            directory.append(index, 500);
            assert!(matches!(directory.checkpoint(), Update::Append { bytes, .. } if bytes.len() < 300));
        }
    }

    #[test]
    fn the_file_does_not_grow_without_bound() {
        let mut directory = Directory::new();
        for _ in 0..200 {
            (0..20).for_each(|producer| directory.append(0, producer));
            directory.checkpoint();
            assert!(directory.file.len() < APPENDED_MIN + 10_000);
        }
    }

    proptest! {
        /// Whatever a crash leaves of the blocks, no point comes back that was withdrawn, as before a truncation.
        #[test]
        fn any_prefix_holds_only_points_that_are_still_true(
            steps in prop::collection::vec((0_u8..8, 0_usize..2, 0_i64..6), 1..40),
            cut in any::<prop::sample::Index>(),
        ) {
            let mut directory = Directory::new();
            let mut still_true: [Vec<Arc<ResumePoint>>; 2] = Default::default();
            for (kind, index, producer) in steps {
                match kind {
                    0 => {
                        directory.points.remove(&key(index));
                        still_true[index].clear();
                    }
                    1 => directory.partitions[index].log.producers.expire(Timestamp(i64::MAX), 0),
                    _ => directory.append(index, producer),
                }
                still_true[index].extend(directory.points.get(&key(index)).cloned());
                directory.checkpoint();
            }
            let mut torn = directory.file[..cut.index(directory.file.len())].to_vec();
            torn.resize(directory.file.len(), 0);
            for ((_, index), point) in parse(&torn).unwrap_or_default() {
                prop_assert!(still_true[usize::try_from(index.get()).unwrap()].contains(&point));
            }
        }
    }
}

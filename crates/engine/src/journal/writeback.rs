//! Decides when the journaled data of a partition is written back to its segment.
//!
//! A journal write ends with a flush of the device, which also waits for all writeback that was started before it. Partitions with equal
//! loads fill up together, and writing them back at once would stall every producer for that long. So each journal write releases only
//! a share that is proportional to its own size. The checkpoint's fsync makes the data durable, so a wrong count only costs time.

#![deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::Key;

/// A partition is queued once it has this many journaled bytes. Larger pieces did not raise the disk's throughput.
const PIECE_BYTES: usize = 128 * 1024;

/// A pass over the partitions before a checkpoint pauses this many times.
pub const DRAIN_STEPS: u8 = 64;
/// The pauses of both passes together at most.
const DRAIN_MAX: Duration = Duration::from_millis(250);

/// The length of each pause in the two passes that write partitions back before a checkpoint. The second pass finds only what has arrived
/// during the first. Together they pause for a tenth of the `interval` since the last checkpoint, in which a quarter of the journal filled up.
pub fn drain_pauses(interval: Duration) -> [Duration; 2] {
    let step = (interval / 10).min(DRAIN_MAX) / u32::from(DRAIN_STEPS);
    [step - step / 5, step / 5]
}

/// The journaled bytes of one log directory whose writeback has not started.
#[derive(Debug, Default)]
pub struct Writeback {
    dirty: BTreeMap<Key, usize>,
    /// The partitions with at least [`PIECE_BYTES`], in the order in which they reached it.
    queue: VecDeque<Key>,
    /// The bytes that may be released now. A piece is released whole, so this can be negative.
    credit: isize,
}

impl Writeback {
    /// Records a journal write with these bytes of each partition. [`Writeback::next_due`] then returns its share.
    pub fn on_journaled(&mut self, entries: impl Iterator<Item = (Key, usize)>) {
        // Credit that was not used is dropped, or a quiet period would save up for a burst.
        self.credit = self.credit.min(0);
        for (key, bytes) in entries {
            let dirty = self.dirty.entry(key).or_default();
            if *dirty < PIECE_BYTES && *dirty + bytes >= PIECE_BYTES {
                self.queue.push_back(key);
            }
            *dirty += bytes;
            // Half as much again as arrives, so that the queue shrinks.
            self.credit = self.credit.saturating_add_unsigned(bytes + bytes / 2);
        }
    }

    /// The next partition whose writeback is to start now.
    pub fn next_due(&mut self) -> Option<Key> {
        let key = self.queue.pop_front_if(|_| self.credit > 0)?;
        let bytes = self.dirty.get_mut(&key).map_or(0, std::mem::take);
        self.credit = self.credit.saturating_sub_unsigned(bytes);
        Some(key)
    }

    /// Forgets the partitions that are not queued. A checkpoint has fsynced most of them, and some no longer exist.
    pub fn on_checkpoint(&mut self) {
        self.dirty.retain(|_, dirty| *dirty >= PIECE_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::{PartitionIndex, TopicId};

    const BATCH: usize = 16 * 1024;

    /// Returns the bytes that the write releases, partition by partition.
    fn write(writeback: &mut Writeback, entries: &[(i32, usize)]) -> Vec<usize> {
        let key = |index| Key { topic: TopicId([1; 16]), partition: PartitionIndex(index) };
        writeback.on_journaled(entries.iter().map(|(index, bytes)| (key(*index), *bytes)));
        let before = writeback.dirty.clone();
        std::iter::from_fn(|| writeback.next_due()).filter_map(|key| before.get(&key).copied()).collect()
    }

    #[test]
    fn draining_takes_a_small_share_of_the_time_between_checkpoints() {
        for (interval_ms, total_ms) in [(0, 0), (640, 64), (2500, 250), (86_400_000, 250)] {
            let total: Duration = drain_pauses(Duration::from_millis(interval_ms)).into_iter().sum();
            assert_eq!(total * u32::from(DRAIN_STEPS), Duration::from_millis(total_ms));
        }
    }

    #[test]
    fn partitions_that_fill_up_together_are_written_back_in_turn() {
        let mut writeback = Writeback::default();
        let released: Vec<usize> = (0..48 * 100).map(|number| write(&mut writeback, &[(number % 48, BATCH)]).len()).collect();
        assert!(released.windows(4).all(|writes| writes.iter().sum::<usize>() <= 1));
        assert!(writeback.dirty.values().all(|dirty| *dirty < 2 * PIECE_BYTES));
    }

    proptest! {
        #[test]
        fn a_write_releases_its_share_and_the_backlog_is_bounded(
            writes in proptest::collection::vec((proptest::collection::vec((0..8, 1..4 * BATCH), 1..6), 0..40_u8), 1..400),
        ) {
            let mut writeback = Writeback::default();
            for (entries, checkpoint) in writes {
                let journaled: usize = entries.iter().map(|(_, bytes)| bytes).sum();
                let released = write(&mut writeback, &entries);
                let before_the_last: usize = released.iter().rev().skip(1).sum();
                prop_assert!(before_the_last < journaled + journaled / 2);
                prop_assert!(writeback.dirty.values().sum::<usize>() <= 4 * 8 * PIECE_BYTES);
                if checkpoint == 0 {
                    writeback.on_checkpoint();
                }
                let full = writeback.dirty.iter().filter(|(_, dirty)| **dirty >= PIECE_BYTES).map(|(key, _)| *key);
                let mut queued = Vec::from(writeback.queue.clone());
                queued.sort_unstable();
                prop_assert_eq!(queued, full.collect::<Vec<_>>());
            }
        }
    }
}

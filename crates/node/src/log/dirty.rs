//! The appended bytes of one partition whose writeback has not started, so that an fsync can write them in pieces first.
//!
//! Nothing relies on this for durability: an fsync writes whatever is dirty, whether it is listed here or not.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::MutexGuard;

use milena_engine::disk::Work;
use milena_engine::log::FileKind;
use milena_engine::types::Offset;
use milena_support::lock;

use super::PartitionFiles;
use crate::runtime::disk_turns::{DiskTurn, DiskTurns};

/// The last turn also covers this many bytes that were appended during its wait.
const SLACK_BYTES: u64 = 64 << 10;
/// After this many bytes, the fsync follows even if appends have kept pace with the pieces.
const HEAD_BYTES_MAX: usize = 128 << 20;
/// Older segments are forgotten. The kernel has written them, or will with their fsync.
const SEGMENTS_MAX: usize = 64;

/// A range of a segment's `.log` file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) segment: Offset,
    pub(super) bytes: Range<u64>,
}

/// One run for each segment, oldest first.
#[derive(Debug, Default)]
pub(super) struct Dirty(VecDeque<Run>);

impl Dirty {
    pub(super) fn add(&mut self, run: Run) {
        // A length of zero would mean the whole file to the kernel.
        if run.bytes.is_empty() {
            return;
        }
        match self.0.back_mut() {
            Some(last) if last.segment == run.segment => last.bytes = last.bytes.start.min(run.bytes.start)..run.bytes.end,
            Some(_) | None => self.0.push_back(run),
        }
        if self.0.len() > SEGMENTS_MAX {
            self.0.pop_front();
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.iter().map(|run| run.bytes.end - run.bytes.start).sum()
    }

    /// Removes and returns the oldest bytes, at most `limit`.
    pub(super) fn take(&mut self, limit: u64) -> Option<Run> {
        let first = self.0.front_mut()?;
        let split = first.bytes.start.saturating_add(limit);
        if split >= first.bytes.end {
            return self.0.pop_front();
        }
        let start = std::mem::replace(&mut first.bytes.start, split);
        Some(Run { segment: first.segment, bytes: start..split })
    }

    /// Writeback of all of `segment` is about to start.
    pub(super) fn forget(&mut self, segment: Offset) {
        self.0.retain(|run| run.segment != segment);
    }
}

impl PartitionFiles {
    pub(super) fn dirty(&self) -> MutexGuard<'_, Dirty> {
        lock(&self.dirty)
    }

    pub(crate) fn dirty_bytes(&self) -> u64 {
        self.dirty().bytes()
    }

    pub fn forget_dirty(&self) {
        *self.dirty() = Dirty::default();
    }

    /// Calls `write_back` with the bytes of one turn after another, until the rest fits a turn. Returns that turn, if anything is left.
    pub fn write_back_head<'a>(
        &self,
        turns: &'a DiskTurns,
        work: Work,
        write_back: impl Fn(u64) -> io::Result<()>,
    ) -> io::Result<Option<DiskTurn<'a>>> {
        let mut written = 0;
        loop {
            let wanted = usize::try_from(self.dirty_bytes()).unwrap_or(usize::MAX);
            if wanted == 0 {
                return Ok(None);
            }
            let turn = turns.take(work, wanted, || ());
            if self.dirty_bytes() <= turn.bytes as u64 + SLACK_BYTES || written >= HEAD_BYTES_MAX {
                return Ok(Some(turn));
            }
            write_back(turn.bytes as u64)?;
            written += turn.bytes;
        }
    }

    /// Writes the oldest `bytes` dirty bytes, and waits for the disk. Errors: the disk's, which no later fsync reports.
    pub fn write_back(&self, mut bytes: u64) -> io::Result<()> {
        while bytes > 0 {
            let Some(run) = self.dirty().take(bytes) else { break };
            let length = run.bytes.end - run.bytes.start;
            // A file that does not open is gone, or fails its fsync too.
            if let Ok(file) = self.file(run.segment, FileKind::Log) {
                file.write_back(run.bytes.start, length)?;
            }
            bytes -= length;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(segment: i64, bytes: Range<u64>) -> Run {
        Run { segment: Offset(segment), bytes }
    }

    #[test]
    fn pieces_follow_the_log_and_end_with_their_segment() {
        let mut dirty = Dirty::default();
        [run(0, 50..100), run(0, 100..200), run(7, 0..30), run(9, 0..10)].into_iter().for_each(|run| dirty.add(run));
        dirty.forget(Offset(9));
        assert_eq!(dirty.bytes(), 180);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| dirty.take(100))), [run(0, 50..150), run(0, 150..200), run(7, 0..30)]);
    }
}

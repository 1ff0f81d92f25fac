//! Back-pressure: which of a directory's writers must pause, and until when.
//!
//! A connection pauses by not reading its socket, and a follower by asking for no bytes. Both ask only the directories that they write to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use milena_engine::disk::{Work, Writer};
use milena_node::runtime::disk_turns::Totals;

use super::Journal;

/// Why a writer pauses. A later variant outlasts an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// The writer is heavy and the journal has a queue, so the writer waits until more than this many journal writes have ended.
    Queue { writes: u64 },
    /// The writer has used up its share of the next round of fsyncs.
    Backlog(Writer),
    /// The journal or the backlog is at its hard limit.
    Full,
}

/// A wait that the writer owes to one directory.
#[derive(Debug)]
pub struct Pause {
    journal: Arc<Journal>,
    cause: Cause,
}

/// The bytes that wait for the journal, as [`Journal::pause_for`] needs them without a lock.
#[derive(Debug)]
pub(super) struct JournalQueue {
    /// The batches that are staged or being written.
    bytes: AtomicUsize,
    /// See [`milena_engine::disk::Share::journal_limit`].
    limit: AtomicUsize,
    /// The writes that have ended.
    writes: AtomicU64,
    has_waiters: AtomicBool,
    /// Since startup: the bytes of batches that were written, and the microseconds for which connections paused.
    written_bytes: AtomicU64,
    paused_micros: AtomicU64,
}

impl Default for JournalQueue {
    fn default() -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            limit: AtomicUsize::new(usize::MAX),
            writes: AtomicU64::new(0),
            has_waiters: AtomicBool::new(false),
            written_bytes: AtomicU64::new(0),
            paused_micros: AtomicU64::new(0),
        }
    }
}

impl JournalQueue {
    pub(super) fn on_staged(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::SeqCst);
    }

    /// Returns whether a writer waits for the end of this write.
    pub(super) fn on_written(&self, bytes: usize, limit: usize) -> bool {
        self.bytes.fetch_sub(bytes, Ordering::SeqCst);
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.limit.store(limit, Ordering::SeqCst);
        self.writes.fetch_add(1, Ordering::SeqCst);
        self.has_waiters.swap(false, Ordering::SeqCst)
    }

    /// No write will end any more.
    pub(super) fn close(&self) {
        self.limit.store(usize::MAX, Ordering::SeqCst);
    }

    fn is_long(&self) -> bool {
        self.bytes.load(Ordering::SeqCst) > self.limit.load(Ordering::SeqCst)
    }
}

impl Journal {
    /// Whether any writer may have to pause. Costs four loads.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.over.load(Ordering::Acquire) || self.bypass.is_filling() || self.queue.is_long()
    }

    /// Whether the journal and the backlog are below their hard limits.
    pub(crate) fn has_room(&self) -> bool {
        !self.over.load(Ordering::Acquire) && !self.bypass.is_full()
    }

    /// The pause that `writer` must make before it appends again.
    pub(crate) fn pause_for(self: &Arc<Self>, writer: Writer) -> Option<Pause> {
        let cause = if !self.has_room() {
            Cause::Full
        } else if self.bypass.pauses(writer) {
            Cause::Backlog(writer)
        } else if self.queue.is_long() && !self.calls.turns.share().is_light(writer) {
            Cause::Queue { writes: self.queue.writes.load(Ordering::SeqCst) }
        } else {
            return None;
        };
        Some(Pause { journal: Arc::clone(self), cause })
    }

    /// Whether `writer` has used up its share of the next round of fsyncs.
    pub fn has_backlog_of(&self, writer: Writer) -> bool {
        self.bypass.pauses(writer)
    }

    /// The totals of each kind of work, by its label in metrics.
    pub fn work_totals(&self) -> Vec<(&'static str, Totals)> {
        let bytes = self.queue.written_bytes.load(Ordering::Relaxed);
        let waited = Duration::from_micros(self.queue.paused_micros.load(Ordering::Relaxed));
        let turns = Work::ALL.map(Work::name).into_iter().zip(*self.calls.turns.totals());
        turns.chain([("produce", Totals { bytes, waited })]).collect()
    }

    /// Whether a follower in lock step would wait long for its flushes, or make light partitions wait for those of heavy ones.
    pub fn is_slow_for_lock_step(&self) -> bool {
        let share = self.calls.turns.share();
        share.load().is_slow() || share.is_protecting(self.now())
    }

    /// Whether a light writer shares the disk with bulk work.
    pub(crate) fn is_protecting(&self) -> bool {
        self.calls.turns.share().is_protecting(self.now())
    }
}

impl Pause {
    /// The longest of `pauses`.
    pub fn longest(pauses: impl Iterator<Item = Self>) -> Option<Self> {
        pauses.max_by_key(|pause| pause.cause)
    }

    /// Whether the disk cannot keep up, as opposed to a heavy writer that gives way for one journal write.
    pub fn is_for_overload(&self) -> bool {
        !matches!(self.cause, Cause::Queue { .. })
    }

    /// Adds to the time for which the directory has paused connections.
    pub fn count(&self, time: Duration) {
        self.journal.queue.paused_micros.fetch_add(u64::try_from(time.as_micros()).unwrap_or(0), Ordering::Relaxed);
    }

    pub fn is_over(&self) -> bool {
        let Self { journal, cause } = self;
        let has_ended = match *cause {
            Cause::Queue { writes } => {
                journal.queue.has_waiters.store(true, Ordering::SeqCst);
                journal.queue.writes.load(Ordering::SeqCst) > writes || !journal.queue.is_long()
            }
            Cause::Backlog(writer) => !journal.bypass.pauses(writer),
            Cause::Full => true,
        };
        has_ended && journal.has_room()
    }

    /// Returns when the pause is over.
    pub async fn over(&self) {
        loop {
            let changed = self.journal.room.notified();
            if self.is_over() {
                return;
            }
            changed.await;
        }
    }
}

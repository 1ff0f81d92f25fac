//! Shares the disk of one log directory, so that bulk work does not delay the acknowledgements of light producers.
//!
//! A disk serves its requests roughly in order, so a journal write waits for whatever is in flight. Bulk work therefore does its I/O in
//! *turns*, whose bytes together stay within a *window*. Journal writes take no turn. Their durations size the window.
//!
//! ```text
//! light topics ──▶ journal ───────────────────────────────▶ disk
//! heavy topics ──▶ backlog ──▶ segment writes ─┐             ▲
//! cold reads, checkpoints, moves ──────────────┴─▶ turns ────┘
//! ```
//!
//! Invariants
//! - S1: a turn is granted only if it fits the window, or if no other turn is in flight. The first waiter therefore never waits for ever.
//! - S2: light writers together have at most a third of the recent bytes, so writing their bytes twice adds at most a third.
//!
//! No decision here affects durability, so a wrong estimate only costs time.
//!
//! Not here: waiting and I/O (`node/runtime/disk_turns`), and the choice between the journal and an fsync (`journal/route`).
//!
//! Reading order: this file, `turns`, `load`, `window`, `meter`, `writers`, `backlog`. `model` runs them against simulated disks, and
//! `classes` against the appends of a replica.

mod backlog;
#[cfg(test)]
mod classes;
mod load;
mod meter;
#[cfg(test)]
mod model;
mod turns;
mod window;
mod writers;

use std::time::Duration;

pub use self::backlog::Backlog;
pub use self::load::{Load, Wait};
pub(crate) use self::meter::Meter;
use self::turns::Turns;
pub use self::turns::{Ticket, Work};
use self::window::Window;
pub use self::writers::Writer;
use self::writers::Writers;
use crate::types::Monotonic;

/// The smallest piece in which bulk work proceeds. It is the largest operation of common cloud volumes, so smaller pieces would use up
/// their operations.
pub const PIECE_BYTES: usize = 256 << 10;
/// The window and the classes of the writers are revised this often while the disk has work.
pub(crate) const PERIOD: Duration = Duration::from_millis(100);
/// A writer or a kind of work counts as present for this long after its last I/O.
pub(crate) const PRESENCE: Duration = Duration::from_secs(10);
/// Beyond what its own rate explains, a light writer may append at most this many windows in one period. They are ahead of other light writes.
const BURST_WINDOWS: usize = 3;
/// The disk counts as contended for this long after the last sign of a queue.
const CONTENTION: Duration = Duration::from_secs(1);

/// The state of one disk. `T` tells the caller whom a turn is for.
#[derive(Debug)]
pub struct Share<T> {
    turns: Turns<T>,
    load: Load,
    window: Window,
    writers: Writers,
    period_began: Monotonic,
    contended_until: Monotonic,
}

impl<T> Default for Share<T> {
    fn default() -> Self {
        Self {
            turns: Turns::default(),
            load: Load::default(),
            window: Window::default(),
            writers: Writers::default(),
            period_began: Monotonic::default(),
            contended_until: Monotonic::default(),
        }
    }
}

impl<T> Share<T> {
    /// Queues a request for up to `bytes`. The caller then calls [`Share::next_grant`] until that returns `None`.
    pub fn ask(&mut self, now: Monotonic, work: Work, bytes: usize, asker: T) -> Ticket {
        self.advance(now);
        self.turns.ask(now, work, bytes, asker)
    }

    /// Withdraws a request. Returns `false` if the request has been granted.
    pub fn withdraw(&mut self, ticket: Ticket) -> bool {
        self.turns.withdraw(ticket)
    }

    /// The next request that may begin, with the bytes that it may transfer. They are in flight until [`Share::on_done`].
    pub fn next_grant(&mut self, now: Monotonic) -> Option<(T, usize)> {
        let limit = self.limit(now);
        if self.turns.demand() > limit {
            self.window.on_full();
            self.contended_until = now + CONTENTION;
        }
        self.turns.next_grant(limit)
    }

    /// A turn of `bytes` has ended. The caller then calls [`Share::next_grant`] until that returns `None`.
    pub fn on_done(&mut self, now: Monotonic, work: Work, bytes: usize) {
        self.turns.on_done(bytes);
        self.window.on_transferred(bytes);
        if work == Work::Read {
            self.writers.on_read(bytes);
        }
        self.advance(now);
    }

    /// The most bytes that turns may have in flight. There is no limit while one kind of work has the disk to itself.
    pub fn limit(&self, now: Monotonic) -> usize {
        if self.window.has_journal_writes(now) || self.turns.has_rivals(now) { self.window.bytes(&self.load) } else { usize::MAX }
    }

    /// A journal write has ended, with these bytes of each writer.
    pub fn on_journal_write(&mut self, wait: Wait, entries: impl Iterator<Item = (Writer, usize)>) {
        self.load.on_journal_write(wait);
        self.note_saturation(wait.ended);
        for (writer, bytes) in entries {
            self.window.on_journaled(bytes);
            self.writers.on_written(wait.ended, writer, bytes);
        }
        self.window.on_journal_write(wait, &self.load);
        self.advance(wait.ended);
    }

    /// `writer` has appended `bytes` that bypass the journal.
    pub fn on_bypassed(&mut self, now: Monotonic, writer: Writer, bytes: usize) {
        self.advance(now);
        self.writers.on_written(now, writer, bytes);
    }

    /// A round of fsyncs has ended.
    pub fn on_sync_round(&mut self, wait: Wait) {
        self.load.on_sync_round(wait);
        self.note_saturation(wait.ended);
    }

    pub fn load(&self) -> &Load {
        &self.load
    }

    /// Whether an append of `bytes` belongs in the journal however large its commits are. A delay makes a light writer's commits
    /// larger, and an fsync of its own would then wait behind the work that caused the delay.
    pub fn keeps_in_journal(&mut self, now: Monotonic, writer: Writer, bytes: usize) -> bool {
        self.advance(now);
        now < self.contended_until && self.writers.admit_as_light(now, writer, bytes)
    }

    /// Whether a light writer shares a contended disk.
    pub fn is_protecting(&self, now: Monotonic) -> bool {
        now < self.contended_until && self.writers.has_light()
    }

    /// The bytes that may wait for the journal before each connection of a heavy writer gets only one read for each journal write.
    pub fn journal_limit(&self, now: Monotonic) -> usize {
        if self.is_protecting(now) { self.window.journal_bytes(&self.load) } else { usize::MAX }
    }

    pub fn is_light(&self, writer: Writer) -> bool {
        self.writers.is_light(writer)
    }

    fn note_saturation(&mut self, now: Monotonic) {
        if self.load.is_the_limit(now) {
            self.contended_until = now + CONTENTION;
        }
    }

    fn advance(&mut self, now: Monotonic) {
        let elapsed = now - self.period_began;
        if elapsed < PERIOD {
            return;
        }
        self.period_began = now;
        self.window.end_period(elapsed, &self.load);
        self.writers.end_period(now, elapsed, BURST_WINDOWS * self.window.bytes(&self.load));
    }
}

/// The bytes for each second that `bytes` in `elapsed` amount to.
fn rate_of(bytes: usize, elapsed: Duration) -> usize {
    (bytes as f64 / elapsed.as_secs_f64()) as usize
}

/// The bytes that `rate` transfers in `time`.
fn bytes_in(rate: usize, time: Duration) -> usize {
    (rate as f64 * time.as_secs_f64()) as usize
}

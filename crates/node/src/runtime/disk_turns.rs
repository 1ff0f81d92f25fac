//! Makes background threads wait for their turn on the disk of one log directory (`engine/disk`).
//!
//! A thread that waits for a turn holds no append turn, no partition's `flushing` and no other turn. Tasks of the runtime never wait here.
//! A simulation has one thread, so its disk is idle whenever it asks, and it never waits.

use std::sync::mpsc::{self, SyncSender};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_engine::disk::{PIECE_BYTES, Share, Work};
use milena_engine::types::Monotonic;
use milena_os::clock::Clock;
use milena_support::lock;

/// A waiting thread reports this often that it does not hang.
const SIGN_OF_LIFE: Duration = Duration::from_millis(100);
/// After this many reports, the thread goes ahead without a turn. A call that hangs keeps its turn, and must not block a shutdown.
const SIGNS_MAX: usize = 10;

/// What one kind of work has done since startup.
#[derive(Debug, Default, Clone, Copy)]
pub struct Totals {
    pub bytes: u64,
    pub waited: Duration,
}

#[derive(Debug)]
pub struct DiskTurns {
    clock: Clock,
    /// The sender gives a waiting thread the bytes of its turn.
    share: Mutex<Share<SyncSender<usize>>>,
    totals: Mutex<[Totals; Work::ALL.len()]>,
}

/// The right to transfer [`DiskTurn::bytes`], until this is dropped.
#[derive(Debug)]
pub struct DiskTurn<'a> {
    turns: &'a DiskTurns,
    work: Work,
    pub bytes: usize,
    /// The work has the disk to itself, so it may leave further I/O in flight.
    pub is_unlimited: bool,
    is_granted: bool,
    transferred: u64,
}

impl DiskTurns {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, share: Mutex::default(), totals: Mutex::default() }
    }

    pub fn share(&self) -> MutexGuard<'_, Share<SyncSender<usize>>> {
        lock(&self.share)
    }

    pub fn totals(&self) -> MutexGuard<'_, [Totals; Work::ALL.len()]> {
        lock(&self.totals)
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.clock.monotonic())
    }

    /// Blocks until the caller may transfer some of `wanted` bytes. Calls `sign_of_life` during and after the wait.
    pub fn take(&self, work: Work, wanted: usize, sign_of_life: impl Fn()) -> DiskTurn<'_> {
        let began = self.now();
        let (sender, receiver) = mpsc::sync_channel(1);
        let ticket = self.share().ask(began, work, wanted, sender);
        self.grant(began);
        let wait = |_| {
            let granted = receiver.recv_timeout(SIGN_OF_LIFE).ok();
            sign_of_life();
            granted
        };
        let granted = (0..SIGNS_MAX).find_map(wait).or_else(|| {
            self.share().withdraw(ticket);
            receiver.try_recv().ok()
        });
        let bytes = granted.unwrap_or(wanted.min(PIECE_BYTES));
        let is_unlimited = bytes == wanted && self.share().limit(began) == usize::MAX;
        let waited = self.now() - began;
        self.totals()[work as usize].waited += waited;
        DiskTurn { turns: self, work, bytes, is_unlimited, is_granted: granted.is_some(), transferred: bytes as u64 }
    }

    /// Sends under the lock, so that a request is either still queued or has its grant in the channel.
    fn grant(&self, now: Monotonic) {
        let mut share = self.share();
        while let Some((sender, bytes)) = share.next_grant(now) {
            sender.try_send(bytes).expect("the thread waits until it has withdrawn its request");
        }
    }
}

impl DiskTurn<'_> {
    /// Corrects the totals for a turn that reads partly from the page cache, or reads ahead.
    pub fn set_transferred(&mut self, bytes: u64) {
        self.transferred = bytes;
    }
}

impl Drop for DiskTurn<'_> {
    fn drop(&mut self) {
        self.turns.totals()[self.work as usize].bytes += self.transferred;
        if self.is_granted {
            let now = self.turns.now();
            self.turns.share().on_done(now, self.work, self.bytes);
            self.turns.grant(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_turn_that_hangs_blocks_no_other_thread_for_ever_and_the_wait_is_no_hang() {
        let turns = DiskTurns::new(Clock::Real);
        drop(turns.take(Work::Read, 1, || ()));
        let hanging = turns.take(Work::Write, usize::MAX, || ());
        let signs = Cell::new(0);
        let late = turns.take(Work::Read, usize::MAX, || signs.set(signs.get() + 1));
        assert_eq!((late.is_granted, late.bytes, signs.get()), (false, PIECE_BYTES, SIGNS_MAX));
        drop((hanging, late));
        assert!(turns.take(Work::Read, usize::MAX, || ()).is_granted);
        assert!(turns.totals()[Work::Read as usize].waited >= Duration::from_secs(1));
    }
}

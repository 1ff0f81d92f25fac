//! How many files of partitions are kept open, all partitions together: a process may have only so many (`ulimit -n`), and connections
//! need theirs.
//!
//! ```text
//!   files kept          a partition keeps
//!   below 1/2           those of its active segment, and a few of closed ones
//!   below 3/4           the active `.log`
//!   above               none: each use opens and closes
//! ```
//!
//! Connections, and replies that hold a file which may not be kept, are lent their descriptors from the same count. Whoever comes first, some stay free:
//! a write that finds none has failed, and its log directory with it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Descriptors that nobody counts: listeners, journals, the metadata log.
const UNCOUNTED: usize = 64;

/// Shared by the partitions of a broker.
#[derive(Debug)]
pub struct OpenFiles {
    kept: AtomicUsize,
    lent: AtomicUsize,
    limit: usize,
}

/// One that is lent, until this is dropped.
#[derive(Debug)]
pub struct Descriptor(Arc<OpenFiles>);

impl Drop for Descriptor {
    fn drop(&mut self) {
        self.0.lent.fetch_sub(1, Ordering::Relaxed);
    }
}

/// How many files one partition may keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Allowance {
    Usual,
    ActiveLog,
    None,
}

impl OpenFiles {
    /// `limit`: of the whole process.
    pub fn new(limit: usize) -> Self {
        Self { kept: AtomicUsize::new(0), lent: AtomicUsize::new(0), limit }
    }

    /// Files that are kept open now.
    pub fn kept(&self) -> usize {
        self.kept.load(Ordering::Relaxed)
    }

    /// `None`: files need the rest.
    pub fn lend_to_connection(self: &Arc<Self>) -> Option<Descriptor> {
        self.lend(self.shared())
    }

    /// To a reply that has `held` already. `None`: writes and other replies need the rest. Some are for replies alone, so that who is connected can read.
    pub fn lend_to_reply(self: &Arc<Self>, held: usize) -> Option<Descriptor> {
        if held > self.limit / 64 {
            return None;
        }
        self.lend(self.shared() + self.limit / 32)
    }

    fn lend(self: &Arc<Self>, in_all: usize) -> Option<Descriptor> {
        let one_more = |lent| (self.kept() + lent < in_all).then_some(lent + 1);
        self.lent.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).ok().map(|_| Descriptor(Arc::clone(self)))
    }

    /// What kept files and connections may have together.
    fn shared(&self) -> usize {
        self.limit - self.limit / 16 - UNCOUNTED.min(self.limit / 4)
    }

    pub(super) fn allowance(&self) -> Allowance {
        match self.kept() {
            kept if kept + self.lent.load(Ordering::Relaxed) > self.shared() => Allowance::None,
            kept if kept <= self.limit / 2 => Allowance::Usual,
            kept if kept <= self.limit / 4 * 3 => Allowance::ActiveLog,
            _ => Allowance::None,
        }
    }

    pub(super) fn add(&self, files: usize) {
        self.kept.fetch_add(files, Ordering::Relaxed);
    }

    pub(super) fn take(&self, files: usize) {
        self.kept.fetch_sub(files, Ordering::Relaxed);
    }
}

impl Default for OpenFiles {
    /// Without a limit.
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

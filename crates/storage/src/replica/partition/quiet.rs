//! Lets the periodic sweeps of replication and the checkpoints skip a partition in which nothing has happened, without taking its state lock.
//!
//! A sweep that finds nothing to do marks the partition as quiet while it holds the lock. Any later lock that can change the state clears
//! the mark, so no event has to remember to do so.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Partition, State};

/// Written only under the state lock.
#[derive(Debug, Default)]
pub(super) struct Quiet(AtomicBool);

impl Quiet {
    pub(super) fn set(&self, _locked: &State, is_quiet: bool) {
        // Requests on other threads read the neighbouring fields, so an unchanged value must not dirty their cache line.
        if self.0.load(Ordering::Relaxed) != is_quiet {
            self.0.store(is_quiet, Ordering::Release);
        }
    }
}

/// Set by a periodic checkpoint before it reads the state, and cleared like [`Quiet`].
#[derive(Debug, Default)]
pub(super) struct Listed(AtomicBool);

impl Listed {
    pub(super) fn clear(&self, _locked: &State) {
        if self.0.load(Ordering::SeqCst) {
            self.0.store(false, Ordering::SeqCst);
        }
    }
}

impl Partition {
    /// Whether the state may have changed since the last call. If so, the caller must read it afterwards, under the lock.
    pub(crate) fn take_changed(&self) -> bool {
        let listed = &self.status.listed.0;
        !listed.load(Ordering::SeqCst) && !listed.swap(true, Ordering::SeqCst)
    }

    /// Whether the state is unchanged since the leader's lag check or the follower's fetcher found nothing to do.
    pub fn is_quiet(&self) -> bool {
        self.status.quiet.0.load(Ordering::Acquire) && !self.is_out_of_service()
    }
}

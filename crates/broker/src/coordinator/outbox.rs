//! Hands the committed effects of shards to the task that performs them.

use std::sync::{Arc, Mutex, Weak};

use milena_engine::types::{LeaderEpoch, PartitionIndex};
use milena_support::lock;

use super::machine::Machine;
use crate::runtime::waiters::Signal;

/// An effect whose records are committed.
#[derive(Debug)]
pub(super) struct Committed<E> {
    pub(super) effect: E,
    pub(super) partition: PartitionIndex,
    pub(super) coordinator_epoch: LeaderEpoch,
    pub(super) lease: Lease,
}

/// Bounded by the machines, which have at most one effect in progress for each key.
#[derive(Debug)]
pub(super) struct Outbox<M: Machine> {
    queue: Mutex<Vec<Committed<M::Effect>>>,
    filled: Signal,
}

impl<M: Machine> Default for Outbox<M> {
    fn default() -> Self {
        Self { queue: Mutex::default(), filled: Signal::default() }
    }
}

impl<M: Machine> Outbox<M> {
    pub(super) fn push(&self, committed: Committed<M::Effect>) {
        lock(&self.queue).push(committed);
        self.filled.raise();
    }

    /// Waits for a push, and takes everything queued. Cancel-safe.
    pub(super) async fn take(&self) -> Vec<Committed<M::Effect>> {
        self.filled.raised().await;
        std::mem::take(&mut *lock(&self.queue))
    }
}

/// Dropped with a loaded machine. Its successor repeats the unfinished effects, so those of the old machine must stop.
#[derive(Debug, Default)]
pub(super) struct LeaseHolder(Arc<()>);

/// Valid until the machine that issued it is reloaded or retired.
#[derive(Debug)]
pub(super) struct Lease(Weak<()>);

impl LeaseHolder {
    pub(super) fn issue(&self) -> Lease {
        Lease(Arc::downgrade(&self.0))
    }

    pub(super) fn has_issued(&self, lease: &Lease) -> bool {
        std::ptr::eq(Arc::as_ptr(&self.0), lease.0.as_ptr())
    }
}

impl Lease {
    pub(super) fn is_valid(&self) -> bool {
        self.0.strong_count() > 0
    }
}

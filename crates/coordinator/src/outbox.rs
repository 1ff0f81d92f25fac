//! Hands the committed effects of shards to the task that performs them.

use std::sync::{Arc, Mutex, Weak};

use milena_engine::types::{LeaderEpoch, PartitionIndex};
use milena_node::runtime::waiters::Signal;
use milena_support::lock;

use super::machine::Machine;

/// An effect whose records are committed.
#[derive(Debug)]
pub(crate) struct Committed<E> {
    pub(crate) effect: E,
    pub(crate) partition: PartitionIndex,
    pub(crate) coordinator_epoch: LeaderEpoch,
    pub(crate) lease: Lease,
}

/// Bounded by the machines, which have at most one effect in progress for each key.
#[derive(Debug)]
pub(crate) struct Outbox<M: Machine> {
    queue: Mutex<Vec<Committed<M::Effect>>>,
    filled: Signal,
}

impl<M: Machine> Default for Outbox<M> {
    fn default() -> Self {
        Self { queue: Mutex::default(), filled: Signal::default() }
    }
}

impl<M: Machine> Outbox<M> {
    pub(crate) fn push(&self, committed: Committed<M::Effect>) {
        lock(&self.queue).push(committed);
        self.filled.raise();
    }

    /// Waits for a push, and takes everything queued. Cancel-safe.
    pub(crate) async fn take(&self) -> Vec<Committed<M::Effect>> {
        self.filled.raised().await;
        std::mem::take(&mut *lock(&self.queue))
    }
}

/// Dropped with a loaded machine. Its successor repeats the unfinished effects, so those of the old machine must stop.
#[derive(Debug, Default)]
pub(crate) struct LeaseHolder(Arc<()>);

/// Valid until the machine that issued it is reloaded or retired.
#[derive(Debug)]
pub(crate) struct Lease(Weak<()>);

impl LeaseHolder {
    pub(crate) fn issue(&self) -> Lease {
        Lease(Arc::downgrade(&self.0))
    }

    pub(crate) fn has_issued(&self, lease: &Lease) -> bool {
        std::ptr::eq(Arc::as_ptr(&self.0), lease.0.as_ptr())
    }
}

impl Lease {
    pub(crate) fn is_valid(&self) -> bool {
        self.0.strong_count() > 0
    }
}

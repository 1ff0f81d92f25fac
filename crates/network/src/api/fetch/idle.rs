//! Keeps a session's idle partitions out of its fetches, so that the cost of a fetch depends on the active ones.
//!
//! An idle partition stays parked between requests, with a waiter that is labelled with its place in the session. Some changes wake
//! nobody, such as a new log start, so a sweep visits the idle partitions regularly.
//!
//! - A follower's partition is idle when the follower has all of it and knows that it is committed. Once per `replica.fetch.wait.max.ms`,
//!   the sweep also records the follower's progress for those that are not quiet (`replica/partition/quiet`).
//! - A consumer's partition is idle when the consumer has all that it may read. The sweep activates every partition, once per
//!   [`CONSUMER_SWEEP`] and when a fetch has waited in vain.

use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_engine::replica::fetch_session::{FetchSession, SessionEpoch, SessionId, Want};
use milena_engine::replica::view::{Isolation, View};
use milena_engine::types::{Monotonic, Waiter};
use milena_node::runtime::waiters::{Signal, labelled};
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::read::WakeOn;

/// The first fetch of a consumer after this time reads all its partitions.
const CONSUMER_SWEEP: Duration = Duration::from_millis(100);

/// The idle partitions of the session that one connection serves.
#[derive(Debug)]
pub(crate) struct IdlePartitions {
    signal: Arc<Signal>,
    waiter: Waiter,
    /// The request that continues the session. Any other one means that the session has changed elsewhere.
    expected: (SessionId, SessionEpoch),
    /// By place in the session. An entry is obsolete if the session has activated its partition. A consumer that stops fetching must
    /// not keep the files of a deleted partition open, so the references are weak.
    parked: Vec<Option<(Weak<Partition>, View)>>,
    swept_at: Monotonic,
    labels: Vec<u32>,
}

impl IdlePartitions {
    pub(super) fn new(signal: Arc<Signal>, waiter: Waiter) -> Self {
        let expected = (SessionId::NONE, SessionEpoch::INITIAL);
        Self { signal, waiter, expected, parked: Vec::new(), swept_at: Monotonic::default(), labels: Vec::new() }
    }

    /// Starts a request with `epoch`, after its changes have been applied to `session`.
    pub(super) fn begin(&mut self, now: Monotonic, session: &mut FetchSession, epoch: SessionEpoch) {
        if std::mem::replace(&mut self.expected, (session.id(), epoch.next())) != (session.id(), epoch) {
            session.activate_all();
        }
        if !session.has_idle() {
            self.clear();
            self.swept_at = now;
        }
    }

    /// As [`IdlePartitions::begin`], with a consumer's sweep.
    pub(super) fn begin_for_consumer(&mut self, now: Monotonic, session: &mut FetchSession, epoch: SessionEpoch) {
        if now - self.swept_at >= CONSUMER_SWEEP {
            session.activate_all();
        }
        self.begin(now, session, epoch);
    }

    pub(super) fn swept_at(&self) -> Monotonic {
        self.swept_at
    }

    /// Calls `unchanged` for each partition that remains idle, and activates the others. Returns whether there were any.
    pub(super) fn sweep(&mut self, now: Monotonic, session: &mut FetchSession, mut unchanged: impl FnMut(&Arc<Partition>, Want)) -> bool {
        self.swept_at = now;
        let active = session.len();
        for (place, parked) in (0..).zip(&self.parked) {
            let Some(((partition, view), idle)) = parked.as_ref().zip(session.idle(place)) else { continue };
            let Some(partition) = partition.upgrade() else {
                session.activate(place);
                continue;
            };
            let is_served = partition.is_leader() && !partition.is_out_of_service() && partition.leader_epoch() == view.epoch;
            if is_served && (partition.log_start(), partition.log_end()) == (view.log_start, view.log_end) {
                unchanged(&partition, idle.want);
            } else {
                session.activate(place);
            }
        }
        session.len() > active
    }

    /// Activates the partitions that have woken the connection.
    pub(super) fn activate_woken(&mut self, session: &mut FetchSession) {
        self.signal.take_labels(&mut self.labels);
        self.labels.drain(..).for_each(|place| session.activate(place));
    }

    /// Makes the `nth` partition of `session` idle, if `view` shows nothing left to send or to acknowledge.
    pub(super) fn park(&mut self, session: &mut FetchSession, nth: usize, partition: &Arc<Partition>, view: View, isolation: Isolation) {
        let Some((place, offset)) = session.place_of(nth).zip(session.nth(nth).map(|it| it.want.fetch_offset)) else { return };
        let (is_complete, wake_on) = match isolation {
            Isolation::Replica => (view.high_watermark == view.log_end && offset == view.log_end, WakeOn::Append),
            Isolation::ReadCommitted | Isolation::ReadUncommitted => (offset >= view.end(isolation), WakeOn::Commit),
        };
        if !is_complete {
            return;
        }
        let waiter = labelled(self.waiter, place);
        self.parked.resize(self.parked.len().max(place as usize + 1), None);
        let entry = &mut self.parked[place as usize];
        unpark(entry.take(), waiter);
        if partition.park_fetch(view, wake_on, waiter) {
            *entry = Some((Arc::downgrade(partition), view));
            session.set_idle(place);
        }
    }

    fn clear(&mut self) {
        for (place, parked) in (0..).zip(self.parked.drain(..)) {
            unpark(parked, labelled(self.waiter, place));
        }
    }
}

fn unpark(parked: Option<(Weak<Partition>, View)>, waiter: Waiter) {
    if let Some(partition) = parked.and_then(|(partition, _)| partition.upgrade()) {
        partition.unpark_reader(waiter);
    }
}

impl Drop for IdlePartitions {
    fn drop(&mut self) {
        self.clear();
    }
}

//! Keeps a follower's idle partitions out of its fetches, so that the cost of a fetch depends on the active ones.
//!
//! A partition is idle when the follower has all of it and knows that it is committed. It then stays parked between requests, with a
//! waiter that is labelled with its place in the session. Once per `replica.fetch.wait.max.ms`, a sweep records the follower's progress
//! for those that are not quiet (`replica/partition/quiet`), and finds the changes that wake nobody, such as a new log start.

use std::sync::Arc;

use milena_engine::replica::fetch_session::{FetchSession, SessionEpoch, SessionId, Want};
use milena_engine::replica::view::View;
use milena_engine::types::{Monotonic, Waiter};

use crate::replica::partition::Partition;
use crate::replica::partition::read::WakeOn;
use crate::runtime::waiters::{Signal, labelled};

/// The idle partitions of the session that one connection serves.
#[derive(Debug)]
pub(crate) struct IdlePartitions {
    signal: Arc<Signal>,
    waiter: Waiter,
    /// The request that continues the session. Any other one means that the session has changed elsewhere.
    expected: (SessionId, SessionEpoch),
    /// By place in the session. An entry is obsolete if the session has activated its partition.
    parked: Vec<Option<(Arc<Partition>, View)>>,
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

    pub(super) fn swept_at(&self) -> Monotonic {
        self.swept_at
    }

    /// Calls `unchanged` for each partition that remains idle, and activates the others. Returns whether there were any.
    pub(super) fn sweep(&mut self, now: Monotonic, session: &mut FetchSession, mut unchanged: impl FnMut(&Arc<Partition>, Want)) -> bool {
        self.swept_at = now;
        let active = session.len();
        for (place, parked) in (0..).zip(&self.parked) {
            let Some(((partition, view), idle)) = parked.as_ref().zip(session.idle(place)) else { continue };
            let is_served = partition.is_leader() && !partition.is_out_of_service() && partition.leader_epoch() == view.epoch;
            if is_served && (partition.log_start(), partition.log_end()) == (view.log_start, view.log_end) {
                unchanged(partition, idle.want);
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
    pub(super) fn park(&mut self, session: &mut FetchSession, nth: usize, partition: &Arc<Partition>, view: View) {
        let is_complete = view.high_watermark == view.log_end && session.nth(nth).is_some_and(|it| it.want.fetch_offset == view.log_end);
        let Some(place) = session.place_of(nth).filter(|_| is_complete) else { return };
        let waiter = labelled(self.waiter, place);
        self.parked.resize(self.parked.len().max(place as usize + 1), None);
        let entry = &mut self.parked[place as usize];
        if let Some((earlier, _)) = entry.take() {
            earlier.unpark_reader(waiter);
        }
        if partition.park_fetch(view, WakeOn::Append, waiter) {
            *entry = Some((Arc::clone(partition), view));
            session.set_idle(place);
        }
    }

    fn clear(&mut self) {
        for (place, parked) in (0..).zip(self.parked.drain(..)) {
            parked.iter().for_each(|(partition, _)| partition.unpark_reader(labelled(self.waiter, place)));
        }
    }
}

impl Drop for IdlePartitions {
    fn drop(&mut self) {
        self.clear();
    }
}

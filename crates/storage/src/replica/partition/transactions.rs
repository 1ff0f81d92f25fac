//! A partition's part in transactions: appending markers, and writing the index of aborted transactions.

use std::io;
use std::sync::Arc;

use milena_engine::log::producers::Marker;
use milena_engine::log::transactions::{MarkerEpoch, Verification, VerificationGuard};
use milena_engine::log::{self, AbortedTransaction};
use milena_engine::replica::link::LinkMode;
use milena_engine::transaction::Identity;
use milena_engine::types::{Monotonic, Now, Offset, ProducerId, Waiter};
use milena_node::runtime::waiters::Signal;
use milena_protocol::batch::EndTxnMarker;

use super::role::{Tenure, Unacknowledged};
use super::turn::{Place, Taken, Turns};
use super::{AppendError, LeaderAppendError, Partition, State};
use crate::replica::Replicas;

/// Who wrote a data batch, and what the transaction coordinator has confirmed about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Client(Verification),
    /// A producer whose batches after the offset `end` went to another log: to a link's source before a failover, or to another topic
    /// before an undelete.
    AfterGap {
        end: Offset,
        verification: Verification,
    },
    /// Its batches have no sequences.
    Coordinator(Verification),
}

/// A marker to append.
#[derive(Debug, Clone, Copy)]
pub struct IncomingMarker {
    pub marker: EndTxnMarker,
    pub epoch: MarkerEpoch,
    pub by: Waiter,
}

impl Partition {
    /// The guard to verify a transaction under. `None` if its next batch needs no verification, or cannot be appended here.
    pub fn verification_guard(&self, producer: Identity) -> Option<VerificationGuard> {
        let state = self.lock().ok().filter(|state| state.replica.is_leader() && state.replica.link() == LinkMode::Unlinked)?;
        state.log.verification_guard(state.replica.epoch(), producer.id, producer.epoch)
    }

    /// Like [`Partition::append`] with `acks=all`, for a marker. Returns the offset after it.
    pub fn append_marker(self: &Arc<Self>, now: Now, incoming: IncomingMarker, turns: &mut Turns) -> Result<Offset, LeaderAppendError> {
        let IncomingMarker { marker, epoch, by } = incoming;
        let mut bytes = marker.batch();
        let mut state = self.lock().map_err(AppendError::from)?;
        self.admit(&state, None)?;
        let State { log, replica, turn, unindexed_aborts, .. } = &mut *state;
        replica.accepts_acks_all().map_err(AppendError::from)?;
        log.check_marker(&marker, epoch)?;
        let contents = Marker { committed: marker.committed, coordinator_epoch: marker.coordinator_epoch };
        let mut effects = log::Effects::default();
        let appended = log.append_marker(now, replica.epoch(), &mut bytes, contents, &mut effects).map_err(AppendError::from)?;
        log.on_marker_appended(ProducerId(marker.producer_id), appended.base_offset, epoch);
        unindexed_aborts.extend(effects.aborted);
        let (segment, position, counts_at) = (appended.segment, appended.position, appended.last_offset.plus(1));
        let sync = log.flush_is_due() && !self.journaled;
        let place = Place { segment, position, roll: appended.rolled, epoch_began: appended.epoch_began, sync, counts_at };
        match turn.take(by) {
            Taken::Mine => turns.stage(self, place, &bytes, None),
            Taken::Anothers => turn.queue(place, &bytes, None),
        }
        Ok(counts_at)
    }

    /// Waits until an append of `tenure` that ends at `end` is committed. Returns `false` at `deadline`.
    pub async fn wait_committed(
        &self,
        replicas: &Replicas,
        (tenure, end): (Tenure, Offset),
        deadline: Monotonic,
    ) -> Result<bool, Unacknowledged> {
        if self.is_committed(tenure, end)? {
            return Ok(true);
        }
        let signal = Arc::new(Signal::default());
        let registration = replicas.waiters.register(Arc::clone(&signal));
        if let Ok(mut state) = self.lock() {
            // Later batches may be parked already.
            state.replica.commits().park_duplicate(end, registration.waiter());
        }
        while !self.is_committed(tenure, end)? {
            if replicas.node.os.clock.timeout_at(deadline.0, signal.raised()).await.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Appends entries to the `.txnindex` files. The caller holds the append turn, which keeps them in order.
    pub(super) fn index_aborts(&self, replicas: &Replicas, aborted: Vec<(Offset, AbortedTransaction)>) -> io::Result<()> {
        let _appending = replicas.appends.begin(&self.append_count);
        self.site().files.perform(&log::Effects { aborted, ..log::Effects::default() }).map(drop)
    }
}

impl State {
    /// Takes the index entries of the abort markers below `end`.
    pub(super) fn take_unindexed_aborts(&mut self, end: Offset) -> Vec<(Offset, AbortedTransaction)> {
        let count = self.unindexed_aborts.partition_point(|(_, aborted)| aborted.last_offset < end);
        self.unindexed_aborts.drain(..count).collect()
    }
}

//! A leader's side of a cluster link: its position in the source, and what it does with the source's batches.

use std::sync::Arc;

use milena_engine::log::Epochs;
use milena_engine::log::reserve::Pressure;
use milena_engine::replica::follower::Truncation;
use milena_engine::replica::link::{CopyError, CopyPosition, LinkMode};
use milena_engine::types::{Now, Offset, Timestamp, Waiter};

use super::following::Response;
use super::rewriting::Rewrite;
use super::turn::Turns;
use super::{Partition, State};
use crate::replica::Replicas;

/// Whether a copy can take more batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkReadiness {
    Ready(CopyPosition),
    /// The last append is not durable yet.
    Flushing,
    DiskFull,
    Repairing,
    /// This broker does not lead it, its link does not copy, or it is being replaced.
    Gone,
}

impl Partition {
    /// Also adopts the source's log start. If the copy is flushing, `by` is woken when that ends.
    pub fn link_readiness(&self, replicas: &Replicas, source_start: Offset, by: Waiter) -> LinkReadiness {
        let Some(mut state) = self.lock().ok().filter(|state| state.is_copying()) else { return LinkReadiness::Gone };
        let start = source_start.min(state.replica.high_watermark());
        if state.advance_start(start) {
            replicas.replication.log_start_moved.notify_one();
        }
        if self.pressure() >= Pressure::Producers {
            return LinkReadiness::DiskFull;
        }
        if !state.integrity.knows_producers() && self.is_replicated() {
            return LinkReadiness::Repairing;
        }
        if state.log.acknowledgeable() < state.log.reserved_end() {
            state.awaits_flush = Some(by);
            return LinkReadiness::Flushing;
        }
        LinkReadiness::Ready(state.copy_position())
    }

    /// Appends the source's batches. The caller performs `turns` before it awaits anything.
    ///
    /// Returns `false` if the response must be fetched again, because the copy has moved or must first restart at the source's start.
    pub fn append_linked(
        self: &Arc<Self>,
        replicas: &Replicas,
        (now, by): (Now, Waiter),
        (sent, response): (CopyPosition, Response<'_>),
        turns: &mut Turns,
    ) -> Result<bool, CopyError> {
        let Some(mut state) = self.lock().ok().filter(|state| state.is_copying() && state.copy_position() == sent) else {
            return Ok(false);
        };
        if let Some(start) = sent.restart_offset(response.records.map(|records| records.first), response.log_start)? {
            drop(state);
            self.restart_copy(replicas, sent, start);
            return Ok(false);
        }
        if let Some(records) = response.records {
            self.stage_copies(&mut state, (now, by), (records, response.frame), (&Epochs::default(), response.arrived), turns);
        }
        Ok(true)
    }

    /// Replaces the copy by an empty log at `start`. Returns `false` if it has moved since `sent`, or cannot be replaced at the moment.
    pub fn restart_copy(self: &Arc<Self>, replicas: &Replicas, sent: CopyPosition, start: Offset) -> bool {
        // The partition that replaces this one would not know of a proposal.
        let is_ready = |state: &State| state.is_copying() && state.copy_position() == sent && !state.replica.is_changing_isr();
        let Some(mut state) = self.lock().ok().filter(|state| is_ready(state)) else { return false };
        state.integrity.tier.advance(start);
        state.rewrite = Some(Rewrite::Truncate { truncation: Truncation::Restart(start), sets_aside: false });
        drop(state);
        replicas.replication.to_truncate.push(Arc::clone(self));
        true
    }

    /// The copy's options were those of its source at `time`.
    pub fn on_options_confirmed(&self, time: Timestamp) {
        self.lock().iter_mut().for_each(|state| state.options_confirmed_at = time);
    }

    /// The end of the records that a copy may compact: those that it had before its options were last confirmed. `None` if it is no copy.
    pub(crate) fn compactable_copy_end(&self) -> Option<Offset> {
        let state = self.lock().ok().filter(|state| state.replica.link().follows_source())?;
        let earlier = state.log.segments().iter().filter(|segment| segment.created < state.options_confirmed_at);
        Some(earlier.map(|segment| segment.base).max().unwrap_or_default())
    }

    /// Whether the log may still grow by records that the link's source has already.
    pub fn follows_source(&self) -> bool {
        self.lock().is_ok_and(|state| state.replica.link().follows_source())
    }
}

impl State {
    fn is_copying(&self) -> bool {
        self.rewrite.is_none() && self.replica.is_leader() && self.replica.link() == LinkMode::Copying
    }

    fn copy_position(&self) -> CopyPosition {
        CopyPosition::of(&self.log, self.replica.epoch())
    }
}

//! A replica's side of tiered storage: which offsets are only in the object store, evictions, and restarts in the tier.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_engine::log::retain::{RetentionLimits, RetentionOptions};
use milena_engine::log::{self, AbortedTransaction, Epochs, Log};
use milena_engine::replica::follower::{Fetched, Truncation, truncate_to};
use milena_engine::replica::view::View;
use milena_engine::tier::{TierStart, plan};
use milena_engine::types::{Offset, Timestamp, Waiter};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;

use super::following::Position;
use super::read::Ask;
use super::rewriting::Rewrite;
use super::turn::Turns;
use super::{Partition, State};
use crate::replica::Replicas;
use crate::replica::tier::Policy;

/// A leader's response that sends a follower to the tier.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moved {
    sent: Position,
    /// The follower may continue at this offset or a later one.
    pub(crate) continues_at: Offset,
}

/// Where an emptied log continues the tier.
#[derive(Debug)]
pub(crate) struct Restart {
    /// The offsets that the tier has. The log starts at their end.
    pub(crate) stored: Range<Offset>,
    pub(crate) snapshot: Vec<u8>,
}

impl State {
    /// Fails a read that the local log cannot serve, although the partition may have the records.
    pub(super) fn check_local(&self, view: View, ask: Ask) -> Result<(), Refusal> {
        let is_below = ask.want.fetch_offset < self.log.start();
        if self.awaits_store() || (is_below && self.integrity.tier.is_doubtful) {
            return Err(Refusal::storage());
        }
        if is_below && ask.want.fetch_offset >= view.log_start {
            view.check_epoch(ask.want.current_leader_epoch)?;
            return Err(Refusal::of(ErrorCode::OffsetMovedToTieredStorage));
        }
        Ok(())
    }

    fn awaits_store(&self) -> bool {
        self.integrity.tier.is_unchecked && self.replica.is_leader()
    }
}

impl Partition {
    pub(crate) fn tier_start(&self) -> TierStart {
        self.integrity(|integrity| integrity.tier)
    }

    pub(super) fn publish_tier_start(&self, state: &State) {
        self.tier_start.store(state.integrity.tier.first_offset(Offset(i64::MAX)).get(), Ordering::Release);
    }

    /// Whether it leads with a new log that has yet to continue the records in the object store.
    pub fn awaits_store(&self) -> bool {
        self.lock().is_ok_and(|state| state.awaits_store())
    }

    /// The offsets that are only in the object store. Fails while they are unknown.
    pub fn tiered_offsets(&self) -> Result<Range<Offset>, Refusal> {
        let state = self.lock()?;
        if state.awaits_store() || state.integrity.tier.is_doubtful {
            return Err(Refusal::storage());
        }
        Ok(state.first_offset()..state.log.start())
    }

    /// As [`Partition::read_bytes`], from the object store.
    pub(super) async fn read_tier(&self, replicas: &Replicas, ask: Ask) -> Result<(Vec<u8>, Vec<AbortedTransaction>), Refusal> {
        let (tier, from) = (replicas.tier()?, ask.want.fetch_offset);
        let part = tier.in_time(tier.read(self.key(), from..self.local_start())).await.ok_or_else(Refusal::storage)??;
        let (records, aborted) = part.slice(ask);
        Ok((records.to_vec(), aborted))
    }

    /// Retention of a replica that starts in the tier, or whose start a link's source sets. Returns the offset below which local segments are to be removed.
    pub(super) fn note_tier_retention(&self, replicas: &Replicas, state: &mut State, limits: RetentionLimits) -> Option<Offset> {
        let has_moved = state.advance_start(self.expired_in_tier(replicas, state, limits));
        let log = &state.log;
        let first_end = log.segments().get(1).map_or(log.reserved_end(), |next| next.base);
        let has_evicted = first_end <= log.start() && log.segments().front().is_some_and(|first| first.base < first_end);
        (has_moved || has_evicted).then(|| state.start_on_disk())
    }

    /// The first offset that `limits` keep in the tier. Only a leader decides that.
    pub(super) fn expired_in_tier(&self, replicas: &Replicas, state: &State, limits: RetentionLimits) -> Offset {
        let start = state.first_offset();
        let decides = state.replica.is_leader() && !state.replica.link().follows_source();
        let manifest = replicas.tier.as_ref().and_then(|tier| tier.known_manifest(self.key())).filter(|_| decides);
        let expired = manifest.map_or(start, |manifest| plan::expired_within(limits, &manifest, &state.log, start));
        expired.min(state.replica.high_watermark())
    }

    /// `retention.ms`, if the oldest records of this copy are older, on its disk or in the object store.
    pub fn exceeded_retention_ms(&self, replicas: &Replicas, now: Timestamp) -> Option<i64> {
        let manifest = replicas.tier.as_ref().and_then(|tier| tier.known_manifest(self.key()));
        let state = self.lock().ok()?;
        let by_age = RetentionOptions { bytes: None, ..state.log.retention_options() };
        let start = state.first_offset();
        let kept_from = match manifest {
            Some(manifest) if start < state.log.start() => plan::expired_within(by_age.at(now), &manifest, &state.log, start),
            _ => state.log.retained_within(by_age.at(now), state.replica.high_watermark()).unwrap_or(start),
        };
        by_age.ms.filter(|_| kept_from > start)
    }

    /// Moves the local start to the offset that `decide` returns, and keeps the partition's start.
    pub(crate) fn evict(&self, replicas: &Replicas, decide: impl FnOnce(&Log, View) -> Option<Offset>) {
        let Some(mut state) = self.lock().ok().filter(|state| state.rewrite.is_none()) else { return };
        let Some(start) = decide(&state.log, state.view()).filter(|start| *start > state.start_on_disk()) else { return };
        assert!(start <= state.replica.high_watermark(), "T3: only committed records are evicted");
        let (local, next) = (state.log.start(), state.start_on_disk());
        state.integrity.tier.on_evicting(local, next);
        state.start_to_come = start;
        self.confirm_start(&mut state, start);
        self.publish_tier_start(&state);
        replicas.replication.log_start_moved.notify_one();
    }

    /// Gives up the records below `start` that are only in the object store.
    pub(crate) fn drop_tiered_below(&self, replicas: &Replicas, start: Offset) {
        let Ok(mut state) = self.lock() else { return };
        let start = start.min(state.log.start());
        if state.advance_start(start) {
            replicas.replication.log_start_moved.notify_one();
        }
    }

    /// Ends the doubt about a start that has no marks. `stored` are the offsets in the tier.
    pub(crate) fn on_tier_found(&self, stored: Range<Offset>) {
        let Some(mut state) = self.lock().ok().filter(|state| state.integrity.tier.is_doubtful) else { return };
        state.integrity.tier.is_doubtful = false;
        let local = state.log.start();
        if state.integrity.unconfirmed_start().is_some() && stored.start < local && local <= stored.end {
            state.integrity.tier.on_found(stored.start);
            self.confirm_start(&mut state, local);
            self.publish_tier_start(&state);
        }
    }

    /// The log has everything that the object store holds, so it may serve as a leader.
    pub(crate) fn on_tier_continued(&self, replicas: &Replicas) {
        let (mut effects, Ok(mut guard)) = (log::Effects::default(), self.lock()) else { return };
        let state = &mut *guard;
        // The copied batches have replaced the leader's own epoch.
        if state.awaits_store() && !state.replica.link().follows_source() {
            state.log.on_leader_epoch(state.replica.epoch(), &mut effects);
        }
        if state.integrity.tier.on_checked() {
            replicas.replication.log_start_moved.notify_one();
        }
        drop(guard);
        if effects.epochs_changed {
            self.site().files.note_epochs();
        }
    }

    /// The leader has only the tier's copy of the records at `sent`.
    pub fn on_moved_to_tier(self: &Arc<Self>, replicas: &Replicas, sent: Position, (leader_start, continues_at): (Offset, Offset)) {
        if let Some(mut state) = self.lock_at(sent) {
            (state.leader_start, state.moved_to_tier) = ((sent.leader_epoch, leader_start), Some(Moved { sent, continues_at }));
            replicas.replication.to_tier.push(Arc::clone(self));
        }
    }

    /// The leader's last such response, if it still applies.
    pub(crate) fn moved_to_tier(&self) -> Option<Moved> {
        let moved = self.lock().ok()?.moved_to_tier?;
        self.lock_at(moved.sent).map(|_| moved)
    }

    /// Queues the removal of a log that ends within the tier. A follower needs the leader's response; a leader must await the store.
    pub(crate) fn restart_in_tier(self: &Arc<Self>, replicas: &Replicas, moved: Option<Moved>, restart: Restart) {
        let may_lead = |state: &State| state.awaits_store() && state.rewrite.is_none() && !state.replica.is_changing_isr();
        let state = moved.map_or_else(|| self.lock().ok().filter(|state| may_lead(state)), |moved| self.lock_at(moved.sent));
        let Some(mut state) = state.filter(|state| state.log.reserved_end() < restart.stored.end) else { return };
        let start = restart.stored.start.max(state.first_offset()).max(state.leader_start.1);
        state.integrity.tier.on_restarting(start);
        state.rewrite = Some(Rewrite::Truncate { truncation: Truncation::Restart(restart.stored.end), sets_aside: false });
        state.seed = Some(restart.snapshot);
        drop(state);
        tracing::info!(topic = %self.topic, partition = self.index.get(), offset = restart.stored.end.get(), "replica_continues_tier");
        replicas.replication.to_truncate.push(Arc::clone(self));
    }

    /// Queues the removal of the records from `end` on, where the store has others, for a leader that awaits it.
    pub(crate) fn truncate_for_store(self: &Arc<Self>, replicas: &Replicas, end: Offset) {
        let may_lead = |state: &State| state.awaits_store() && state.rewrite.is_none() && !state.replica.is_changing_isr();
        let Some(mut state) = self.lock().ok().filter(|state| may_lead(state)) else { return };
        let sets_aside = end < state.replica.high_watermark();
        state.rewrite = Some(Rewrite::Truncate { truncation: truncate_to(&state.log, end), sets_aside });
        drop(state);
        replicas.replication.to_truncate.push(Arc::clone(self));
    }

    /// A replica that was elected although it may lack committed records serves nothing until it has looked for them in the store.
    pub(super) fn on_elected_incomplete(self: &Arc<Self>, replicas: &Replicas, state: &mut State) {
        let image = replicas.node.image();
        let is_uploaded = replicas.tier.is_some() && Policy::of(&replicas.node, &image, self.name_in(&image)).mode.kind().is_some();
        // The store of a rehearsal has another cluster's records beyond the restored ones.
        if is_uploaded && !image.store_role().is_rehearsal && state.integrity.tier.on_lacking() {
            replicas.replication.log_start_moved.notify_one();
            replicas.replication.to_tier.push(Arc::clone(self));
        }
    }

    /// Appends batches from the object store to a leader that awaits it. Returns `false` if they do not continue its log.
    pub(crate) fn append_restored(self: &Arc<Self>, replicas: &Replicas, by: Waiter, batches: &[u8]) -> bool {
        let Some(mut state) = self.lock().ok().filter(|state| state.awaits_store() && state.rewrite.is_none()) else { return false };
        let records = Fetched::verify(batches, state.replica.epoch()).ok().flatten();
        let Some(records) = records.filter(|records| records.first >= state.log.reserved_end()) else { return false };
        let mut turns = Turns::of(replicas);
        self.stage_copies(&mut state, (replicas.node.now(), by), (records, batches), (&Epochs::default(), None), &mut turns);
        drop(state);
        turns.perform(batches, replicas);
        true
    }
}

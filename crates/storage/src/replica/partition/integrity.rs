//! A partition's damage and disk pressure: how they are recorded, checkpointed and turned into errors.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_engine::journal::Key;
use milena_engine::log::Log;
use milena_engine::log::audit::Stale;
use milena_engine::log::hole::Hole;
use milena_engine::log::marks::LogMarks;
use milena_engine::log::reserve::Pressure;
use milena_engine::metadata::is_internal;
use milena_engine::replica::integrity::Integrity;
use milena_engine::replica::link::LinkMode;
use milena_engine::replica::state::Assignment;
use milena_engine::types::Offset;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_support::lock;

use super::transactions::Origin;
use super::{LeaderAppendError, OutOfService, Partition, State};
use crate::replica::Replicas;

impl Partition {
    pub fn key(&self) -> Key {
        Key { topic: self.topic_id, partition: self.index }
    }

    /// Reads the damage, in service or not.
    pub fn integrity<T>(&self, read: impl FnOnce(&Integrity) -> T) -> T {
        read(&lock(&self.state).integrity)
    }

    pub fn is_damaged(&self) -> bool {
        self.integrity(Integrity::is_damaged)
    }

    /// Changes what is known about the damage, and sends a heartbeat if the controller must learn of it.
    pub fn change_integrity<T>(&self, replicas: &Replicas, change: impl FnOnce(&mut Integrity, &Log) -> T) -> Result<T, OutOfService> {
        let mut state = self.lock()?;
        let State { integrity, log, .. } = &mut *state;
        let before = integrity.impairments();
        let changed = change(integrity, log);
        let has_news = !integrity.impairments().eq(before);
        drop(state);
        if has_news {
            self.announce_damage(replicas);
        }
        Ok(changed)
    }

    /// Tells the repair task and the controller. The partition must be in the table.
    pub fn announce_damage(&self, replicas: &Replicas) {
        replicas.damage.list(self.key());
        replicas.node.cluster.heartbeat_now();
    }

    /// Has the segment that contains `offset` scanned, and verified for readers meanwhile.
    pub fn suspect(&self, replicas: &Replicas, offset: Offset) {
        let Ok(mut state) = self.lock() else { return };
        let State { integrity, log, verified, .. } = &mut *state;
        let Some(segment) = log.extent_at(offset).map(|extent| extent.offsets.start) else { return };
        verified.distrust(log, segment);
        let is_new = integrity.suspect(segment);
        drop(state);
        if is_new {
            self.announce_damage(replicas);
        }
    }

    /// Has `segment` rebuilt and replayed, because its batches contradict another file.
    pub(crate) fn on_stale(&self, replicas: &Replicas, segment: Offset, stale: Stale) {
        if self.change_integrity(replicas, |integrity, _| integrity.on_stale(segment)).is_ok() {
            replicas.node.metrics.damage_found.increment();
            tracing::error!(folder = %self.site().files.folder().display(), segment = segment.get(), file = ?stale, "segment_files_inconsistent");
            self.announce_damage(replicas);
        }
    }

    /// Compaction has changed, or is changing, the batches below this offset: here, or on a leader before this replica copied them.
    pub fn compacted_below(&self) -> Offset {
        // In this order, because a pass records its end before it lists its segments again.
        let own = Offset(self.unlisted_below.load(Ordering::Acquire)).max(self.cleaned_to().unwrap_or_default());
        own.max(Offset(self.copied_compacted_to.load(Ordering::Acquire)))
    }

    /// See [`Integrity::on_leader_compacted`]. The marks are written soon, because the leader may be about to give up its replica.
    pub fn on_leader_compacted(&self, replicas: &Replicas, offset: Offset) {
        if self.copied_compacted_to.fetch_max(offset.get(), Ordering::AcqRel) < offset.get()
            && self.change_integrity(replicas, |integrity, _| integrity.on_leader_compacted(offset)).is_ok()
        {
            replicas.replication.marks_changed.notify_one();
        }
    }

    /// See [`Integrity::purged_to`].
    pub fn purged_to(&self) -> Offset {
        Offset(self.purged_to.load(Ordering::Acquire))
    }

    /// See [`Integrity::on_purging`].
    pub(crate) fn note_purging(&self, offset: Offset) -> bool {
        self.purged_to.fetch_max(offset.get(), Ordering::AcqRel);
        self.lock().is_ok_and(|mut state| state.integrity.on_purging(offset))
    }

    /// See [`Integrity::on_leader_purged`].
    pub fn on_leader_purged(&self, replicas: &Replicas, offset: Offset) -> bool {
        self.purged_to.fetch_max(offset.get(), Ordering::AcqRel);
        self.change_integrity(replicas, |integrity, log| integrity.on_leader_purged(log, offset)).unwrap_or(false)
    }

    /// Logs and counts holes that were not known before.
    pub fn report_holes(&self, replicas: &Replicas, holes: &[Hole], has_peers: bool) {
        let hint = match has_peers {
            true => "the broker copies them from another replica",
            false => "restore the segment from a backup, or give the records up with `milena cluster accept-loss`",
        };
        for hole in holes.iter().filter(|hole| !hole.offsets.is_empty()) {
            replicas.node.metrics.damage_found.increment();
            let (first_offset, last_offset) = (hole.offsets.start.get(), hole.offsets.end.get() - 1);
            let (site, segment) = (self.site(), hole.segment.get());
            tracing::error!(folder = %site.files.folder().display(), segment, first_offset, last_offset, hint, "segment_damaged");
        }
    }

    /// The error for a read that meets damage. With other replicas it is retriable, because one of them takes over or repairs this one.
    pub(super) fn refuse_damaged(&self) -> Refusal {
        if self.is_replicated() { Refusal::storage() } else { Refusal::of(ErrorCode::CorruptMessage) }
    }

    /// The marks for the directory's checkpoint. `None` once the partition is deleted.
    pub(crate) fn marks(&self) -> Option<LogMarks> {
        let compacted_to = self.site().files.compacted_to().min(self.cleaned_to().unwrap_or_default());
        let mut state = lock(&self.state);
        let mut start = state.checkpointed_start();
        if self.is_out_of_service() || self.is_truncated() {
            drop(state);
            start = self.standings().first()?.log_start;
            state = lock(&self.state);
        }
        let mut marks = state.integrity.marks(&state.log, start, state.replica.stored_high_watermark(&state.log));
        marks.compacted_to = compacted_to;
        Some(if self.is_truncated() { state.rewritten_marks(marks) } else { marks })
    }

    /// Lists the fsynced closed segments in the manifest.
    pub(crate) fn extend_manifest(&self) -> io::Result<()> {
        if self.pressure() >= Pressure::Copies {
            return Ok(());
        }
        match self.write_manifest() {
            // The old manifest stays true, and the next checkpoint tries again.
            Err(error) if milena_os::disk::is_out_of_space(&error) => Ok(()),
            result => result,
        }
    }

    /// As [`Partition::extend_manifest`], before a checkpoint lets recovery trust the segments without reading them.
    pub(crate) fn list_synced_segments(&self) {
        // The marks must record a damaged segment before the manifest accepts its size.
        if self.look(|log, _| log.segments().len() > 1).unwrap_or(false)
            && !self.integrity(|integrity| integrity.is_damaged())
            && let Err(error) = self.extend_manifest()
        {
            tracing::warn!(topic = %self.topic, partition = self.index.get(), %error, "segment_manifest_not_written");
        }
    }

    /// Durably takes the segments below `end` out of the manifest, until this is called with 0.
    pub(crate) fn unlist_segments_below(&self, end: Offset) -> io::Result<()> {
        self.unlisted_below.store(end.get(), Ordering::Release);
        self.write_manifest()
    }

    fn write_manifest(&self) -> io::Result<()> {
        if self.is_out_of_service() {
            return Ok(());
        }
        let contents = || self.look(|log, _| log.manifest(Offset(self.unlisted_below.load(Ordering::Acquire)), self.cleaned_to()));
        self.unless_deleted(self.site().files.write_manifest(contents))
    }

    pub fn pressure(&self) -> Pressure {
        self.pressure.get()
    }

    /// Adopts the pressure of the directory that it is in.
    pub(crate) fn follow_pressure(&self, replicas: &Replicas) {
        // Another thread may store a newer level in between.
        let current = || replicas.space.pressure(self.site().files.directory());
        while self.pressure.get() != current() {
            self.pressure.set(current());
        }
        if self.takes_copies() {
            self.stalled.store(false, Ordering::Relaxed);
        }
    }

    /// Whether the disk has room for the leader's records. Coordinators' records are copied for as long as they can be written.
    pub fn takes_copies(&self) -> bool {
        let pressure = self.pressure();
        pressure < Pressure::Copies || (pressure < Pressure::Coordinators && is_internal(&self.topic))
    }

    /// Whether it has refused the leader's records for lack of space.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    pub fn on_stalled(&self, replicas: &Replicas) {
        if !self.stalled.swap(true, Ordering::Relaxed) {
            replicas.node.cluster.heartbeat_now();
        }
    }

    /// Checks whether a leader may append. Markers have no `origin`; a full disk takes them, so that transactions can end.
    pub(super) fn admit(&self, state: &State, origin: Option<Origin>) -> Result<(), LeaderAppendError> {
        if !state.replica.is_leader() || state.rewrite.is_some() {
            return Err(LeaderAppendError::NotLeader);
        }
        if state.replica.link().follows_source() || (origin.is_some() && state.replica.link() != LinkMode::Unlinked) {
            return Err(LeaderAppendError::Linked);
        }
        let limit =
            origin.map(|origin| if matches!(origin, Origin::Coordinator(_)) { Pressure::Coordinators } else { Pressure::Producers });
        if limit.is_some_and(|limit| self.pressure() >= limit) {
            return Err(LeaderAppendError::DiskFull);
        }
        // A sole replica cannot be repaired by waiting.
        if (!state.integrity.knows_producers() && self.is_replicated()) || state.integrity.tier.is_unchecked {
            Err(LeaderAppendError::Repairing)
        } else {
            Ok(())
        }
    }

    /// Ends the states that last until the replica is in sync.
    pub(super) fn follow_isr(self: &Arc<Self>, replicas: &Replicas, state: &mut State, Assignment { me, published, .. }: Assignment<'_>) {
        let was_in_sync = std::mem::replace(&mut state.is_in_sync, published.leader.is_some() && published.isr.contains(&me));
        self.status.catching_up.store(!state.is_in_sync && !state.replica.is_leader(), Ordering::Relaxed);
        // A follower that has caught up with a leader has whatever that leader continued. An unclean election leaves an ISR of one.
        let has_caught_up = state.is_in_sync && !was_in_sync && published.isr.len() > 1 && state.integrity.has_fetched();
        if has_caught_up && state.integrity.tier.on_checked() {
            replicas.replication.log_start_moved.notify_one();
        }
        if state.integrity.tier.is_unchecked || state.integrity.tier.is_doubtful {
            replicas.replication.to_tier.push(Arc::clone(self));
        }
        if published.leader == Some(me) && state.integrity.is_outdated() {
            tracing::error!(topic = &*self.topic, partition = self.index.get(), "outdated_replica_elected");
        }
        let Some(reached) = state.is_in_sync.then(|| state.integrity.on_in_sync()).flatten() else { return };
        let (topic, partition, log_end) = (&*self.topic, self.index.get(), state.log.end());
        if published.leader == Some(me) && log_end < reached {
            self.on_elected_incomplete(replicas, state);
            replicas.node.metrics.offsets_lost.add((reached - log_end).unsigned_abs());
            tracing::error!(topic, partition, first_offset = log_end.get(), last_offset = reached.get() - 1, "short_replica_elected");
        } else {
            replicas.node.metrics.repairs.increment();
            tracing::info!(topic, partition, log_end = log_end.get(), "short_replica_repaired");
        }
    }
}

//! Truncates a follower's log, or replaces a damaged segment, by closing the partition, changing its files and recovering them.
//!
//! The result is a new [`Partition`]. Journal completions, fsyncs, read plans, compactions and moves that are in flight hold the old one,
//! find it out of service and cannot affect the new records.
//!
//! The steps are ordered so that a crash between any two leaves a prefix of the old log:
//! 1. [`Partition::sync_for_truncation`] makes the journal's entries redundant, and the caller fences them (`engine/journal/fences`).
//! 2. [`Truncating::close`] stops all other work on the files. From then on the checkpoints describe the shorter log.
//! 3. The caller writes the checkpoints, so that no recovery trusts what is about to be removed.
//! 4. [`Truncating::reopen`] cuts the files and recovers them.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use milena_engine::log::ResumePoint;
use milena_engine::replica::follower::Truncation;
use milena_engine::replica::integrity::{Integrity, Outdated};
use milena_engine::types::Offset;
use milena_node::log::recovery::Marks;
use milena_node::log::truncate;
use milena_support::lock;

use super::moving::Stay;
use super::rewriting::Rewrite;
use super::{OutOfService, Partition};
use crate::replica::Replicas;
use crate::replica::log_dirs::Standing;
use crate::replica::log_dirs::checking::Replication;

/// A partition whose truncation is in progress. It cannot be removed or moved to another log directory meanwhile.
#[derive(Debug)]
pub struct Truncating<'a> {
    pub partition: &'a Arc<Partition>,
    rewrite: Rewrite,
    /// The fsync replaces the resume point with one at the old log end, which the truncation invalidates.
    earlier_resume: Option<Arc<ResumePoint>>,
    _held: (MutexGuard<'a, ()>, Stay<'a>),
}

impl Partition {
    /// Begins the queued truncation. `None` if the partition has gone out of service.
    pub fn sync_for_truncation(self: &Arc<Self>, replicas: &Replicas) -> io::Result<Option<Truncating<'_>>> {
        let exclusive = self.exclude_truncation();
        self.call_move_off();
        let Ok(stay) = self.stay() else { return Ok(None) };
        let Some(rewrite) = self.lock().ok().and_then(|state| state.rewrite) else { return Ok(None) };
        let earlier_resume = self.resume().clone();
        self.sync_written(replicas)?;
        Ok((!self.is_out_of_service()).then_some(Truncating { partition: self, rewrite, earlier_resume, _held: (exclusive, stay) }))
    }

    /// Waits for a truncation in progress and keeps others from starting.
    pub fn exclude_truncation(&self) -> MutexGuard<'_, ()> {
        lock(&self.truncating)
    }

    /// Whether file ranges that were read from this partition may hold other records by now.
    pub fn is_truncated(&self) -> bool {
        self.truncated.load(Ordering::Acquire)
    }
}

impl Truncating<'_> {
    pub fn close(&self, replicas: &Replicas) {
        let partition = self.partition;
        let _no_fsync_in_flight = (partition.syncing(), lock(&partition.flushing));
        *partition.resume() = self.earlier_resume.clone();
        partition.truncated.store(true, Ordering::Release);
        let mut woken = Vec::new();
        partition.take_out_of_service(OutOfService::Deleted, &mut woken);
        partition.call_move_off();
        partition.site().files.give_up_names();
        replicas.waiters.wake(&woken);
    }

    pub fn is_repair(&self) -> bool {
        matches!(self.rewrite, Rewrite::Repair { .. })
    }

    /// Changes the files and returns the partition that replaces this one. It has no role yet.
    pub fn reopen(&self, replicas: &Replicas) -> io::Result<Partition> {
        let partition = self.partition;
        let standing = partition.standings().into_iter().next().expect("a truncated partition keeps its checkpoint entries");
        let mut promised = partition.marks().expect("and its marks");
        let (log, mut high_watermark, leader_start, earlier, mut repair) = {
            let mut state = lock(&partition.state);
            (state.log.clone(), state.replica.high_watermark(), state.leader_start, state.integrity.clone(), state.repair.take())
        };
        if let Rewrite::Truncate { truncation, sets_aside } = self.rewrite {
            // An outdated replica is copied again only from a leader that has all of its committed records.
            if sets_aside && !earlier.is_outdated() {
                partition.set_aside(replicas, &log, truncation);
            }
            truncate::cut(&partition.site().files, &log, truncation)?;
            let seed = lock(&partition.state).seed.take();
            if let (Truncation::Restart(start), Some(snapshot)) = (truncation, seed) {
                truncate::seed(&partition.site().files, start, &snapshot)?;
            }
            match truncation {
                // Everything that remains is fsynced, so invalid bytes in it are holes.
                Truncation::From(end) => promised.synced = end,
                Truncation::Restart(_) => (promised.is_outdated, promised.suspects) = (false, Vec::new()),
            }
        }
        let is_swapped = repair.as_mut().map(|repair| partition.swap_in(&log, repair, &mut promised)).transpose()?;
        let filled = repair.filter(|_| is_swapped == Some(true)).map(|repair| repair.filled);
        let Standing { folder, recovery_point, log_start, cleaned_to, resume, .. } = standing;
        let marks = Marks { clean: false, recovery_point, log_start: Some(log_start), cleaned_to, resume: resume.map(|(_, point)| point) };
        let replication = Replication { leader_epoch: partition.latest_epoch(), is_being_added: false, is_established: true };
        let expected = replication.expect(Some(promised.clone()));
        let (mut opened, findings) = replicas.log_directories.reopen(folder, (marks, expected), *log.options(), replicas.node.now())?;
        opened.log.restore_arrivals(&promised.arrivals, log.reserved_end());
        // Only a restart removes a short replica from leadership and the ISR.
        if self.is_repair() && opened.log.end() < log.end() {
            return Err(io::Error::other("the end of its log is lost too; restart the broker to repair it"));
        }
        let new_holes: Vec<_> =
            findings.holes.iter().filter(|hole| earlier.holes().iter().all(|known| known.offsets != hole.offsets)).cloned().collect();
        partition.report_holes(replicas, &new_holes, partition.is_replicated());
        filled.into_iter().flatten().for_each(|(offsets, is_skipped)| partition.on_repaired(replicas, offsets, is_skipped));
        if !self.is_repair() {
            // The cut is at the batch boundary below the requested offset.
            promised.synced = promised.synced.min(opened.log.end());
            self.log_truncation(replicas, (log.start(), log.end(), high_watermark), opened.log.end(), earlier.is_outdated());
        }
        let mut integrity = Integrity::new(&opened.log, &promised, findings);
        integrity.inherit(&earlier);
        if let Rewrite::Repair { segment, .. } = self.rewrite {
            integrity.inherit_differences(&earlier, segment);
        }
        // Compaction has removed values because of records that are now gone. The new leader's log replaces all of this one.
        if !self.is_repair() && opened.log.start() < opened.log.end() && partition.cleaned_to() > Some(opened.log.end()) {
            integrity.on_outdated(Outdated::TruncatedBelowCompaction);
            high_watermark = opened.log.start();
        }
        let (topic, opened) = (partition.topic.shared(), (opened, integrity));
        let replacement = Partition::unassigned(topic, partition.topic_id, partition.index, opened, high_watermark);
        replacement.lock().map_err(io::Error::other)?.leader_start = leader_start;
        Ok(replacement)
    }

    fn log_truncation(&self, replicas: &Replicas, (start, from, high_watermark): (Offset, Offset, Offset), to: Offset, is_recopy: bool) {
        let (topic, partition, lost) = (&*self.partition.topic, self.partition.index.get(), high_watermark - to.max(start));
        let (from, to) = (from.get(), to.get());
        if matches!(self.rewrite, Rewrite::Truncate { sets_aside: true, .. }) && !is_recopy {
            replicas.node.metrics.offsets_lost.add(lost.max(0).unsigned_abs());
            tracing::warn!(topic, partition, from, to, high_watermark = high_watermark.get(), "committed_records_truncated");
        } else {
            tracing::info!(topic, partition, from, to, "log_truncated");
        }
    }
}

//! Truncates a follower's log by closing the partition, cutting its files and recovering them as after a crash.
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
use std::sync::{Arc, MutexGuard, PoisonError};

use milena_engine::log::{Log, ResumePoint};
use milena_engine::replica::follower::Truncation;
use milena_engine::types::Offset;

use super::moving::Stay;
use super::{OutOfService, Partition, State};
use crate::log::recovery::Marks;
use crate::log::truncate;
use crate::replica::Replicas;
use crate::replica::log_dirs::Standing;

/// A partition whose truncation is in progress. It cannot be removed or moved to another log directory meanwhile.
#[derive(Debug)]
pub(crate) struct Truncating<'a> {
    pub(crate) partition: &'a Arc<Partition>,
    truncation: Truncation,
    /// The fsync replaces the resume point with one at the old log end, which the truncation invalidates.
    earlier_resume: Option<Arc<ResumePoint>>,
    _held: (MutexGuard<'a, ()>, Stay<'a>),
}

impl Partition {
    /// Begins the queued truncation. `None` if the partition has gone out of service.
    pub(crate) fn sync_for_truncation(self: &Arc<Self>, replicas: &Replicas) -> io::Result<Option<Truncating<'_>>> {
        let exclusive = self.exclude_truncation();
        self.call_move_off();
        let Ok(stay) = self.stay() else { return Ok(None) };
        let Some(truncation) = self.lock().ok().and_then(|state| state.truncation) else { return Ok(None) };
        let earlier_resume = self.resume().clone();
        self.sync_written(replicas)?;
        Ok((!self.is_out_of_service()).then_some(Truncating { partition: self, truncation, earlier_resume, _held: (exclusive, stay) }))
    }

    /// Waits for a truncation in progress and keeps others from starting.
    pub(crate) fn exclude_truncation(&self) -> MutexGuard<'_, ()> {
        self.truncating.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether file ranges that were read from this partition may hold other records by now.
    pub(crate) fn is_truncated(&self) -> bool {
        self.truncated.load(Ordering::Acquire)
    }
}

impl Truncating<'_> {
    pub(crate) fn close(&self, replicas: &Replicas) {
        let partition = self.partition;
        let _no_fsync_in_flight = (partition.syncing(), partition.flushing.lock().unwrap_or_else(PoisonError::into_inner));
        *partition.resume() = self.earlier_resume.clone();
        partition.truncated.store(true, Ordering::Release);
        let mut woken = Vec::new();
        partition.take_out_of_service(OutOfService::Deleted, &mut woken);
        partition.call_move_off();
        partition.site().files.give_up_names();
        replicas.waiters.wake(&woken);
    }

    /// Cuts the files and returns the partition that replaces this one. It has no role yet.
    pub(crate) fn reopen(&self, replicas: &Replicas) -> io::Result<Partition> {
        let partition = self.partition;
        let standing = partition.standings().into_iter().next().expect("a truncated partition keeps its checkpoint entries");
        let (log, high_watermark, leader_start) = {
            let state = partition.state.lock().unwrap_or_else(PoisonError::into_inner);
            (state.log.clone(), state.replica.high_watermark(), state.leader_start)
        };
        truncate::cut(&partition.site().files, &log, self.truncation)?;
        let Standing { folder, recovery_point, log_start, cleaned_to, resume, .. } = standing;
        let marks = Marks { clean: false, recovery_point, log_start: Some(log_start), cleaned_to, resume: resume.map(|(_, point)| point) };
        let opened = replicas.log_directories.reopen(folder, marks, *log.options(), replicas.node.now())?;
        let (topic, index, from, to) = (&*partition.topic, partition.index.get(), log.end().get(), opened.log.end().get());
        if to.max(log.start().get()) < high_watermark.get() {
            // Only an unclean election elects a leader that lacks them.
            tracing::warn!(topic, partition = index, from, to, high_watermark = high_watermark.get(), "committed_records_truncated");
        } else {
            tracing::info!(topic, partition = index, from, to, "log_truncated");
        }
        let replacement = Partition::unassigned(Arc::clone(&partition.topic), partition.topic_id, partition.index, opened, high_watermark);
        replacement.lock().map_err(io::Error::other)?.leader_start = leader_start;
        Ok(replacement)
    }
}

impl State {
    /// Lowers `standing` to what will be true after the truncation.
    pub(super) fn truncated(&self, standing: Standing) -> Standing {
        let (end, log_start, cleaned_to) = match self.truncation {
            Some(Truncation::From(end)) => (end, self.log.start(), standing.cleaned_to.map(|cleaned| cleaned.min(end))),
            Some(Truncation::Restart(start)) => (start, start, None),
            None => return standing,
        };
        Standing {
            recovery_point: standing.recovery_point.min(segment_base(&self.log, end)),
            high_watermark: standing.high_watermark.min(end),
            log_start,
            cleaned_to,
            resume: standing.resume.filter(|(_, point)| log_start < point.offset && point.offset <= end),
            ..standing
        }
    }
}

/// The base of the segment that contains `offset`, or `offset` if the log starts later.
fn segment_base(log: &Log, offset: Offset) -> Offset {
    log.segments().iter().map(|segment| segment.base).take_while(|base| *base <= offset).last().unwrap_or(offset)
}

//! The changes to a partition's files that need it closed and reopened: truncations and rebuilt segments. `truncating` performs them.

use std::io;
use std::ops::Range;
use std::sync::{Arc, MutexGuard};

use milena_config::broker::SET_ASIDE_BYTES;
use milena_engine::log::Log;
use milena_engine::log::marks::{LogMarks, Suspect};
use milena_engine::replica::follower::Truncation;
use milena_engine::replica::integrity::{Consent, Watermarks};
use milena_engine::types::{BrokerId, Offset, TopicId};
use milena_node::log::staging::Staged;
use milena_node::log::truncate;

use super::{Partition, State};
use crate::replica::Replicas;
use crate::replica::log_dirs::Standing;
use crate::replica::log_dirs::log_directory::numbered;
use crate::replica::log_dirs::strays::SET_ASIDE;

/// A change that is queued or in progress. The partition neither appends nor changes its role any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rewrite {
    Truncate {
        truncation: Truncation,
        /// It removes committed records.
        sets_aside: bool,
    },
    /// Replaces `segment` by the state's [`Repair`].
    Repair { segment: Offset, needs_replay: bool },
}

/// A rebuilt segment that is ready to replace a damaged one.
#[derive(Debug)]
pub struct Repair {
    pub staged: Staged,
    pub needs_replay: bool,
    /// The offsets that it restores, or that it skips if the flag is set.
    pub filled: Vec<(Range<Offset>, bool)>,
}

impl Partition {
    /// Queues a truncation that the leader's response calls for. Returns `false` if it would destroy committed records (R8).
    pub(super) fn queue_truncation(
        self: &Arc<Self>,
        replicas: &Replicas,
        mut state: MutexGuard<'_, State>,
        truncation: Truncation,
        leader_high_watermark: Offset,
    ) -> bool {
        let unclean_epoch = replicas.node.image().unclean_epoch(self.topic_id, self.index);
        let State { integrity, log, replica, leader_start, .. } = &mut *state;
        // A restart must not claim that the tier has records below the leader's start.
        if matches!(truncation, Truncation::Restart(_)) {
            integrity.tier.advance(leader_start.1);
        }
        let watermarks = Watermarks { own: replica.high_watermark(), leader: leader_high_watermark };
        let (truncation, sets_aside) = match integrity.consent(log, watermarks, truncation, unclean_epoch) {
            Consent::Truncate(truncation) => (truncation, false),
            Consent::SetAside(truncation) => (truncation, true),
            refusal => {
                let (refused, leader) = (integrity.refused().cloned().unwrap_or_default(), replica.following().map(BrokerId::get));
                drop(state);
                if refusal == (Consent::Refuse { is_new: true }) {
                    let (first_offset, last_offset) = (refused.start.get(), refused.end.get() - 1);
                    let hint = "the leader lacks committed records; stop it and run `milena elect --election-type unclean`, or run `milena cluster accept-loss`";
                    tracing::error!(topic = %self.topic, partition = self.index.get(), leader, first_offset, last_offset, hint, "truncation_refused");
                    self.announce_damage(replicas);
                }
                return false;
            }
        };
        let (Truncation::From(end) | Truncation::Restart(end)) = truncation;
        let cuts_committed = end.max(log.start()) < watermarks.own && integrity.holes().is_empty();
        assert!(sets_aside || !cuts_committed, "committed records are set aside before a truncation");
        state.rewrite = Some(Rewrite::Truncate { truncation, sets_aside });
        drop(state);
        replicas.replication.to_truncate.push(Arc::clone(self));
        true
    }

    /// Queues the removal of all records, so that they are copied from `leader` again. Returns `false` if it follows another broker.
    pub fn start_over(self: &Arc<Self>, replicas: &Replicas, leader: BrokerId) -> bool {
        let Some(mut state) = self.lock().ok().filter(|it| it.rewrite.is_none() && it.replica.following() == Some(leader)) else {
            return false;
        };
        state.rewrite = Some(Rewrite::Truncate { truncation: Truncation::Restart(state.log.start()), sets_aside: true });
        let reason = state.integrity.outdated().map(tracing::field::display);
        drop(state);
        tracing::warn!(topic = %self.topic, partition = self.index.get(), leader = leader.get(), reason, "outdated_replica_recopied");
        replicas.replication.to_truncate.push(Arc::clone(self));
        true
    }

    /// Whether a truncation or a repair is queued or in progress.
    pub fn is_being_rewritten(&self) -> bool {
        self.lock().is_ok_and(|state| state.rewrite.is_some())
    }

    /// Stops appends in order to apply `repair`. The caller then calls [`Partition::queue_repair`] until it succeeds.
    /// `None` if the partition is out of service or is being changed.
    pub fn reopen_with(&self, replicas: &Replicas, repair: Repair) -> Option<()> {
        let mut state = self.lock().ok().filter(|state| state.rewrite.is_none() && !state.replica.is_changing_isr())?;
        state.rewrite = Some(Rewrite::Repair { segment: repair.staged.source().0, needs_replay: repair.needs_replay });
        state.repair = Some(Box::new(repair));
        drop(state);
        replicas.node.cluster.heartbeat_now();
        Some(())
    }

    /// Queues the repair. Returns `false` while appends are still being written.
    pub fn queue_repair(self: &Arc<Self>, replicas: &Replicas) -> bool {
        let is_idle = self.lock().ok().is_none_or(|state| state.log.end() == state.log.reserved_end() && state.turn.is_free());
        if is_idle {
            replicas.replication.to_truncate.push(Arc::clone(self));
        }
        is_idle
    }

    /// Logs, counts and records that `offsets` are no longer a hole.
    pub fn on_repaired(&self, replicas: &Replicas, offsets: Range<Offset>, is_skipped: bool) {
        let (topic, partition, metrics) = (&*self.topic, self.index.get(), &replicas.node.metrics);
        let (first_offset, last_offset) = (offsets.start.get(), offsets.end.get() - 1);
        if offsets.is_empty() {
            metrics.repairs.increment();
            tracing::info!(topic, partition, segment = first_offset, "segment_files_rebuilt");
        } else if is_skipped {
            metrics.offsets_lost.add((offsets.end - offsets.start).unsigned_abs());
            tracing::warn!(topic, partition, first_offset, last_offset, "damaged_records_skipped");
        } else {
            metrics.repairs.increment();
            tracing::info!(topic, partition, first_offset, last_offset, "segment_repaired");
        }
        replicas.damage.record((topic, partition), offsets, is_skipped);
    }

    /// Puts the files of `repair` in place, unless compaction, retention or a move changed its segment. Returns whether it did.
    pub(super) fn swap_in(&self, log: &Log, repair: &mut Repair, marks: &mut LogMarks) -> io::Result<bool> {
        let (segment, generation) = repair.staged.source();
        let current = log.extent_at(segment).filter(|extent| (extent.offsets.start, extent.generation) == (segment, generation));
        let Some(extent) = current.filter(|_| repair.staged.folder() == self.site().files.folder()) else { return Ok(false) };
        marks.suspects.retain(|suspect| suspect.segment != segment);
        marks.suspects.extend(repair.staged.bases().iter().map(|base| {
            let mut suspect = Suspect::to_replay(*base);
            suspect.needs_replay = repair.needs_replay;
            suspect
        }));
        repair.staged.swap_in(extent.size).map(|()| true)
    }

    /// Copies the records that `truncation` removes into a stray directory, as far as `milena.set.aside.bytes` and the disk allow.
    pub(super) fn set_aside(&self, replicas: &Replicas, log: &Log, truncation: Truncation) {
        let (site, name) = (self.site(), format!("{}-{}", self.stored_name, self.index));
        let (disk, directory) = (site.files.disk(), site.files.directory());
        let folder = numbered(directory, &name, TopicId(replicas.node.os.entropy.uuid()), "stray");
        let copy = || {
            let limit = replicas.node.config.settings.get(SET_ASIDE_BYTES).unsigned_abs();
            let free = disk.free_bytes(directory)?.saturating_sub(replicas.space.reserve_bytes(directory));
            let budget = limit.saturating_sub(replicas.log_directories.set_aside_bytes(directory)?).min(free);
            disk.create_dir_all(&folder)?;
            let (kept, dropped) = truncate::copy_removed(&site.files, log, truncation, &folder, budget)?;
            let note = format!("Records of {name} that a truncation removed. Kept: {kept} bytes. Beyond the limit: {dropped} bytes.\n");
            disk.write_atomically(&folder.join(SET_ASIDE), note.as_bytes())?;
            disk.sync_dir(directory).map(|()| (kept, dropped))
        };
        match copy() {
            Ok((kept_bytes, dropped_bytes)) => tracing::warn!(folder = %folder.display(), kept_bytes, dropped_bytes, "records_set_aside"),
            // The truncation has been consented to, and meets a failed disk itself.
            Err(error) => tracing::error!(folder = %folder.display(), %error, "records_not_set_aside"),
        }
    }
}

impl State {
    /// Lowers `standing` to what will be true after the rewrite.
    pub(super) fn rewritten(&self, standing: Standing) -> Standing {
        let (end, log_start, cleaned_to) = match self.rewrite {
            Some(Rewrite::Truncate { truncation: Truncation::From(end), .. }) => {
                (end, self.log.start(), standing.cleaned_to.map(|cleaned| cleaned.min(end)))
            }
            Some(Rewrite::Truncate { truncation: Truncation::Restart(start), .. }) => (start, start, None),
            // The copied batches may be less compacted than their neighbours.
            Some(Rewrite::Repair { segment, .. }) => {
                return Standing { cleaned_to: standing.cleaned_to.map(|cleaned| cleaned.min(segment)), ..standing };
            }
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

    /// Adjusts `marks` so that they hold at every moment of the rewrite.
    pub(super) fn rewritten_marks(&self, mut marks: LogMarks) -> LogMarks {
        match self.rewrite {
            Some(Rewrite::Truncate { truncation: Truncation::From(end) | Truncation::Restart(end), .. }) => {
                // The cut is at a batch boundary somewhere in this segment.
                let kept = segment_base(&self.log, end);
                (marks.synced, marks.committed) = (marks.synced.min(kept), marks.committed.min(kept));
                marks.suspects.retain(|suspect| suspect.segment < end);
            }
            Some(Rewrite::Repair { segment, needs_replay: true }) => marks.suspects.push(Suspect::to_replay(segment)),
            Some(Rewrite::Repair { .. }) | None => {}
        }
        marks
    }
}

/// The base of the segment that contains `offset`, or `offset` if the log starts later.
fn segment_base(log: &Log, offset: Offset) -> Offset {
    log.segments().iter().map(|segment| segment.base).take_while(|base| *base <= offset).last().unwrap_or(offset)
}

//! Advances a partition's log start by retention, and keeps a start that nothing vouches for away from the followers (R9).

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_engine::log::age::{AgeCheck, SecondClock};
use milena_engine::log::audit::Stale;
use milena_engine::log::reserve::Pressure;
use milena_engine::log::scan::Scanned;
use milena_engine::log::{Segment, TimeOffset};
use milena_engine::replica::view::Isolation;
use milena_engine::types::{Now, Offset, Timestamp};

use super::{Partition, State};
use crate::replica::Replicas;

/// Nothing is old at this time.
const BEFORE_EVERYTHING: Timestamp = Timestamp(i64::MIN);

impl Partition {
    /// Notes where retention lets the log begin. `None` if it keeps everything. Reads the end of each segment that it expires.
    ///
    /// Another replica agrees that the records below `agreed_to` are beyond `retention.ms`.
    pub(crate) fn note_retention(&self, replicas: &Replicas, now: Now, second: SecondClock, agreed_to: Offset) -> Option<Offset> {
        let can_wait = self.is_replicated() && self.pressure() == Pressure::None;
        let now = Now { wall: second.retention_time(now.wall, can_wait).unwrap_or(BEFORE_EVERYTHING), ..now };
        loop {
            // Out of service, nothing of it is touched.
            let mut state = self.lock().ok()?;
            // A copy's options can be older than its source's, so only the source's log start deletes its records.
            if state.first_offset() < state.log.start() || state.replica.link().follows_source() {
                return self.note_tier_retention(replicas, &mut state, now);
            }
            // The age and size of a damaged segment are unknown, and the other replicas would follow the new log start.
            let damaged = state.integrity.next_segment(Offset::ZERO).filter(|_| can_wait);
            let limit = damaged.unwrap_or(Offset(i64::MAX)).min(state.replica.high_watermark());
            let age_limit = if can_wait { limit.min(agreed_to) } else { limit };
            let undated = state.log.expired_segments(now, age_limit).find(|segment| state.undated.contains(&segment.base)).cloned();
            let Some(segment) = undated else {
                state.log.expire_producers(now);
                let timeless = Now { wall: BEFORE_EVERYTHING, ..now };
                let from = state.log.retained_from(now, age_limit).max(state.log.retained_from(timeless, limit))?;
                self.note_start(&mut state, from);
                return Some(from);
            };
            drop(state);
            match self.check_age(replicas, &segment) {
                Ok(is_intact) if !is_intact && can_wait => {
                    self.suspect(replicas, segment.base);
                    return None;
                }
                Ok(_) => self.lock().ok()?.undated.start = segment.base.plus(1),
                Err(error) => {
                    tracing::warn!(topic = %self.topic, partition = self.index.get(), %error, "retention_postponed");
                    return None;
                }
            }
        }
    }

    /// The offset below which all records are older than `cutoff`, and whether a record's timestamp sets it. `None` if that is unknown.
    pub(crate) async fn expired_to(self: &Arc<Self>, replicas: &Replicas, cutoff: Timestamp) -> Option<(Offset, bool)> {
        if self.log_start() < self.local_start() {
            let manifest = replicas.tier.as_ref()?.known_manifest(self.key())?;
            let young = manifest.segments().iter().find(|segment| segment.age_from() >= cutoff).map_or(manifest.end(), |it| it.id.base);
            if young < self.local_start() {
                return Some((young, false));
            }
        }
        let undated = self.look(|log, _| log.first_undated_since(cutoff)).ok()?;
        let young = self.find_local_time(replicas, cutoff.max(Timestamp(0)), Isolation::Replica).await.ok()?;
        Some(young.filter(|young| young.offset <= undated).map_or((undated, false), |young| (young.offset, true)))
    }

    /// Notes a start that retention has chosen inside the first segment.
    pub(crate) fn note_retained_from(&self, from: Offset) {
        self.lock().iter_mut().filter(|state| !state.replica.link().follows_source()).for_each(|state| self.note_start(state, from));
    }

    fn note_start(&self, state: &mut State, from: Offset) {
        assert!(from <= state.replica.high_watermark(), "R1: retention deletes only committed records");
        state.advance_start(from);
        self.confirm_start(state, from);
    }

    /// Corrects the segment's largest timestamp by its batches. Returns `false` if some of them cannot be read.
    fn check_age(&self, replicas: &Replicas, segment: &Segment) -> io::Result<bool> {
        let extent = self.look(|log, _| log.extent_at(segment.base)).map_err(io::Error::other)?;
        // Without timestamps, the age is that of the file.
        let (Some(claimed), Some(extent)) = (segment.largest, extent) else { return Ok(true) };
        let (mut check, mut is_intact) = self.read_timestamps(claimed, claimed.offset..extent.offsets.end)?;
        if !check.has_matched() || !is_intact {
            (check, is_intact) = self.read_timestamps(claimed, extent.offsets)?;
        }
        if let Some(newer) = check.newer() {
            self.change(|log, _| log.correct_largest_timestamp(segment.base, newer)).map_err(io::Error::other)?;
            self.on_stale(replicas, segment.base, Stale::TimeIndex);
        }
        Ok(is_intact)
    }

    fn read_timestamps(&self, claimed: TimeOffset, offsets: Range<Offset>) -> io::Result<(AgeCheck, bool)> {
        let (mut check, mut is_intact) = (AgeCheck::new(claimed), true);
        let walked = self.walk(offsets, |scanned| {
            match scanned {
                Scanned::Batch(_, batch) => check.on_batch(batch),
                Scanned::Damage(_) => is_intact = false,
            }
            ControlFlow::Continue(())
        });
        match walked {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok((check, false)),
            walked => walked.map(|()| (check, is_intact)),
        }
    }

    /// Whether followers may adopt its log start.
    pub(crate) fn is_start_confirmed(&self) -> bool {
        !self.is_start_unconfirmed.load(Ordering::Relaxed)
    }

    pub(super) fn confirm_start(&self, state: &mut State, start: Offset) {
        if state.integrity.unconfirmed_start().is_some() {
            state.integrity.confirm_start(start);
            self.is_start_unconfirmed.store(state.integrity.unconfirmed_start().is_some(), Ordering::Relaxed);
        }
    }

    /// The offsets below its unconfirmed log start that another replica is known to keep.
    pub(crate) fn kept_elsewhere(&self) -> Option<Range<Offset>> {
        let state = (!self.is_start_confirmed()).then(|| self.lock().ok()).flatten()?;
        let (epoch, leader_start) = state.leader_start;
        let others =
            state.replica.followers().map(|follower| follower.log_start).chain((epoch == state.replica.epoch()).then_some(leader_start));
        Some(others.filter(|start| *start >= Offset::ZERO).min()?..state.integrity.unconfirmed_start()?)
            .filter(|offsets| !offsets.is_empty())
    }
}

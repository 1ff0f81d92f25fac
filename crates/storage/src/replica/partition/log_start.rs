//! Advances a partition's log start by retention, and keeps a start that nothing vouches for away from the followers (R9).

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_engine::log::age::{AgeCheck, SecondClock};
use milena_engine::log::agreement::Permit;
use milena_engine::log::audit::Stale;
use milena_engine::log::reserve::Pressure;
use milena_engine::log::retain::RetentionLimits;
use milena_engine::log::scan::Scanned;
use milena_engine::log::{Segment, TimeOffset};
use milena_engine::replica::view::Isolation;
use milena_engine::types::{Now, Offset, Timestamp};

use super::{Partition, State};
use crate::replica::Replicas;
use crate::replica::peers::{PeerResponse, PeerRetention};

/// Nothing is old at this time.
const BEFORE_EVERYTHING: Timestamp = Timestamp(i64::MIN);

/// What retention would delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Due {
    /// The partition's first offset afterwards.
    start: Offset,
    /// On a full disk, the head of the first segment goes too.
    trims: bool,
}

impl Due {
    pub(crate) fn includes(self, other: Self) -> bool {
        self.start >= other.start && (self.trims || !other.trims)
    }
}

impl State {
    /// A copy's options can be older than its source's, so only the source's log start deletes its records.
    fn decides_local_start(&self) -> bool {
        self.first_offset() >= self.log.start() && !self.replica.link().follows_source()
    }

    /// Segments below `age_limit` may go for their age, and those below `limit` for the log's size.
    fn retained_from(&self, limits: RetentionLimits, age_limit: Offset, limit: Offset) -> Option<Offset> {
        let by_size = RetentionLimits { cutoff: None, ..limits };
        self.log.retained_within(limits, age_limit).max(self.log.retained_within(by_size, limit))
    }
}

impl Partition {
    /// What its options would delete at `time`, as far as `permit` allows. `None` if that is nothing.
    pub(crate) fn due_for_retention(&self, replicas: &Replicas, time: Timestamp, permit: Permit) -> Option<Due> {
        let is_disk_full = self.pressure() > Pressure::None;
        let state = self.lock().ok()?;
        let own = state.log.retention_options().at(time);
        let limits = own.and(permit.limits);
        let committed = state.replica.high_watermark();
        let start = if state.decides_local_start() {
            state.retained_from(limits, committed.min(permit.aged_to), committed).unwrap_or_default()
        } else {
            self.expired_in_tier(replicas, &state, limits)
        };
        let may_trim = is_disk_full && limits.bytes == own.bytes && !state.replica.link().follows_source();
        let trims = may_trim && state.log.bytes_to_trim().is_some();
        let first = state.first_offset();
        (start > first || trims).then_some(Due { start: start.max(first), trims })
    }

    /// Whether a full disk may make it give up the head of its first segment.
    pub(crate) fn may_trim(&self, replicas: &Replicas, permit: Permit) -> bool {
        self.due_for_retention(replicas, BEFORE_EVERYTHING, permit).is_some_and(|due| due.trims)
    }

    /// Notes where retention lets the log begin. `None` if it keeps everything. Reads the end of each segment that it expires.
    ///
    /// `permit` is what the other replicas allow.
    pub(crate) fn note_retention(&self, replicas: &Replicas, now: Now, second: SecondClock, permit: Permit) -> Option<Offset> {
        let can_wait = self.is_replicated() && !replicas.is_nearly_full(self);
        let now = Now { wall: second.retention_time(now.wall, can_wait).unwrap_or(BEFORE_EVERYTHING), ..now };
        self.expire_producers(replicas, now);
        loop {
            // Out of service, nothing of it is touched.
            let mut state = self.lock().ok()?;
            let limits = state.log.retention_options().at(now.wall).and(permit.limits);
            if !state.decides_local_start() {
                return self.note_tier_retention(replicas, &mut state, limits);
            }
            // The age and size of a damaged segment are unknown, and the other replicas would follow the new log start.
            let damaged = state.integrity.next_segment(Offset::ZERO).filter(|_| can_wait);
            let limit = damaged.unwrap_or(Offset(i64::MAX)).min(state.replica.high_watermark());
            let age_limit = limit.min(permit.aged_to);
            let expired = state.log.expired_segments(limits, age_limit);
            let undated: Vec<Segment> = expired.filter(|segment| state.undated.contains(&segment.base)).cloned().collect();
            if undated.is_empty() {
                let from = state.retained_from(limits, age_limit, limit)?;
                assert!(from <= limit, "retention stops at a damaged segment");
                assert_eq!(limits.and(permit.limits), limits, "A1: retention gives up no more than the other replicas allow");
                self.note_start(&mut state, from);
                return Some(from);
            }
            drop(state);
            for segment in &undated {
                match self.check_age(replicas, segment) {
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
    }

    /// Expires the producers of the log, and then those of its resume point, which would otherwise keep them in memory.
    fn expire_producers(&self, replicas: &Replicas, now: Now) -> Option<()> {
        let current = {
            let mut state = self.lock().ok()?;
            state.log.expire_producers(now);
            state.log.producers().clone()
        };
        let point = self.resume().clone()?;
        let smaller = point.without_expired(&current)?;
        // A newer point may have replaced it meanwhile.
        *self.resume().as_mut().filter(|latest| Arc::ptr_eq(latest, &point))? = Arc::new(smaller);
        // The last checkpoint has a copy too, until the next one.
        replicas.written.iter().for_each(|flag| flag.set());
        Some(())
    }

    /// Answers a replica whose retention would delete the records before `asked`, from this replica's own options and clock.
    pub async fn judge_expiry(self: &Arc<Self>, replicas: &Replicas, asked: Timestamp) -> Option<PeerResponse> {
        let options = self.look(|log, _| log.retention_options()).ok()?;
        let now = replicas.node.now().wall;
        let mut response = PeerResponse {
            retention: Some(PeerRetention { ms: options.ms, bytes: options.bytes }),
            now_ms: now.get(),
            ..PeerResponse::default()
        };
        if let Some(own) = options.at(now).cutoff.filter(|_| asked > BEFORE_EVERYTHING)
            && let Some((offset, timestamp)) = self.expired_to(replicas, own.min(asked)).await
        {
            response.expired_to = offset.get();
            response.has_young_record = timestamp >= Some(asked);
        }
        Some(response)
    }

    /// The offset below which all records are older than `cutoff`, with the timestamp of the record there if that sets it. `None` if it
    /// is unknown.
    async fn expired_to(self: &Arc<Self>, replicas: &Replicas, cutoff: Timestamp) -> Option<(Offset, Option<Timestamp>)> {
        if self.log_start() < self.local_start() {
            let manifest = replicas.tier.as_ref()?.known_manifest(self.key())?;
            let young = manifest.segments().iter().find(|segment| segment.age_from() >= cutoff).map_or(manifest.end(), |it| it.id.base);
            if young < self.local_start() {
                return Some((young, None));
            }
        }
        let undated = self.look(|log, _| log.first_undated_since(cutoff)).ok()?;
        let young = self.find_local_time(replicas, cutoff.max(Timestamp(0)), Isolation::Replica).await.ok()?;
        Some(young.filter(|young| young.offset <= undated).map_or((undated, None), |young| (young.offset, Some(young.timestamp))))
    }

    /// Notes a start that retention has chosen inside the first segment.
    pub fn note_retained_from(&self, from: Offset) {
        self.lock().iter_mut().filter(|state| !state.replica.link().follows_source()).for_each(|state| self.note_start(state, from));
    }

    fn note_start(&self, state: &mut State, from: Offset) {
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
    pub fn is_start_confirmed(&self) -> bool {
        !self.is_start_unconfirmed.load(Ordering::Relaxed)
    }

    pub(super) fn confirm_start(&self, state: &mut State, start: Offset) {
        if state.integrity.unconfirmed_start().is_some() {
            state.integrity.confirm_start(start);
            self.is_start_unconfirmed.store(state.integrity.unconfirmed_start().is_some(), Ordering::Relaxed);
        }
    }

    /// The offsets below its unconfirmed log start that another replica is known to keep.
    pub fn kept_elsewhere(&self) -> Option<Range<Offset>> {
        let state = (!self.is_start_confirmed()).then(|| self.lock().ok()).flatten()?;
        let (epoch, leader_start) = state.leader_start;
        let others =
            state.replica.followers().map(|follower| follower.log_start).chain((epoch == state.replica.epoch()).then_some(leader_start));
        Some(others.filter(|start| *start >= Offset::ZERO).min()?..state.integrity.unconfirmed_start()?)
            .filter(|offsets| !offsets.is_empty())
    }
}

//! What a replica knows that it has lost, and what it may do until it is repaired.
//!
//! | State | Meaning | Ends when |
//! | --- | --- | --- |
//! | suspected | A reader or follower met invalid bytes in a segment. | A scan of the segment finds its holes. |
//! | holes | Batches inside the log are corrupt or missing. | They are copied from other replicas, or an operator skips them. |
//! | short | The log ends below its marks. | The replica is in the ISR of a leader again. |
//! | doubtful | Recovery cut a tail that may have been acknowledged. | Likewise. |
//! | outdated | A compacted log may lack removed tombstones or markers. | It is copied again from its start. |
//! | missing | Another replica has batches in a gap of this one, or two others outvote it. | They become holes, and are copied. |
//! | disputed | Another replica has other batches, and no majority decides. | A later scrub finds the replicas equal. |
//! | refusing | The leader lacks records that this replica knows as committed. | An unclean election, a better leader or an operator resolves it. |
//!
//! Invariants
//! - R7: a replica never returns records from beyond a hole to a reader that is before it.
//! - R8: a replica removes committed records only after an unclean election or an operator's consent, or to copy them again.
//!   A short replica cannot tell which of its records were committed, so it also sets aside those that its leader has committed over.
//! - R9: a leader passes a log start to its followers only if a checksum, DeleteRecords, retention or another replica vouches for it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::follower::{self, Truncation};
use super::view::Isolation;
use crate::log::hole::Hole;
use crate::log::marks::LogMarks;
use crate::log::recover::Findings;
use crate::log::{Durability, Log};
use crate::metadata::Impairment;
use crate::planted::Planted;
use crate::tier::TierStart;
use crate::types::{LeaderEpoch, Offset, Timestamp};

/// Why a log must be copied again from its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Outdated {
    #[error("some of its files are older than its last compaction")]
    OlderFiles,
    #[error("it was found outdated before this start")]
    Stored,
    #[error("a reassignment is adding it, and it has records from before this start")]
    BeingAdded,
    #[error("it ends before tombstones that the leader has removed, as a backup or an interrupted copy does")]
    BehindPurge,
    #[error("it was truncated below the offset that it had been compacted to")]
    TruncatedBelowCompaction,
    #[error("its first segment was lost, and the other replicas' first batch begins before its log start")]
    FirstSegmentLost,
}

/// See the module documentation.
#[derive(Debug, Clone, Default)]
pub struct Integrity {
    /// In offset order.
    holes: Vec<Hole>,
    suspected: BTreeSet<Offset>,
    short_of: Option<Offset>,
    is_doubtful: bool,
    /// An earlier process acknowledged records without an fsync, and the replica has not been in sync since.
    was_page_cache: bool,
    outdated: Option<Outdated>,
    /// The committed offsets that the leader lacks.
    refused: Option<Range<Offset>>,
    /// Offsets that an operator has given up.
    accepted_losses: Vec<Range<Offset>>,
    /// A repair found no source, so waiting for it would keep the replica out of the ISR indefinitely.
    has_repair_failed: bool,
    /// What was fsynced before this log was opened.
    synced_before: Offset,
    scrubbed_at: Timestamp,
    /// Offsets to copy from other replicas although no corrupt bytes mark them, by segment.
    missing: BTreeMap<Offset, Vec<Range<Offset>>>,
    disputed: Option<Range<Offset>>,
    /// A log start that nothing vouches for (R9).
    unconfirmed_start: Option<Offset>,
    /// See [`LogMarks::purged_to`].
    purged_to: Offset,
    /// See [`LogMarks::copied_compacted_to`].
    copied_compacted_to: Offset,
    /// A leader has continued this log since it was opened.
    has_fetched: bool,
    /// Where the partition starts if that is below the local log.
    pub tier: TierStart,
}

/// The high watermarks that a truncation is judged by.
#[derive(Debug, Clone, Copy)]
pub struct Watermarks {
    pub own: Offset,
    /// From the response that calls for the truncation.
    pub leader: Offset,
}

/// Whether a follower may truncate as its leader asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consent {
    /// It removes no committed record.
    Truncate(Truncation),
    /// It removes committed records, which are set aside.
    SetAside(Truncation),
    /// `is_new` is false if it has refused the same before.
    Refuse { is_new: bool },
}

impl Integrity {
    /// The state of a log after recovery and journal replay.
    pub fn new(log: &Log, marks: &LogMarks, findings: Findings) -> Self {
        let promised = marks.synced.max(marks.committed);
        Self {
            short_of: (log.end() < promised && !Planted::ForgetShortLog.is_on()).then_some(promised),
            is_doubtful: marks.is_doubtful || log.end() < findings.doubtful_to,
            outdated: findings.is_outdated.then_some(Outdated::OlderFiles).or(marks.is_outdated.then_some(Outdated::Stored)),
            was_page_cache: marks.is_page_cache,
            holes: findings.holes,
            synced_before: marks.synced.min(log.end()),
            scrubbed_at: marks.scrubbed_at,
            purged_to: marks.purged_to,
            copied_compacted_to: marks.copied_compacted_to.min(log.end()),
            unconfirmed_start: Some(log.start())
                .filter(|start| marks.is_start_unconfirmed && *start > Offset::ZERO && marks.tier_start.is_none()),
            tier: TierStart::new(log, marks),
            ..Self::default()
        }
    }

    /// Takes over what recovery cannot know from the state of the log that this one replaces.
    pub fn inherit(&mut self, earlier: &Self) {
        self.short_of = earlier.short_of;
        self.tier.is_doubtful = earlier.tier.is_doubtful;
        self.suspected.clone_from(&earlier.suspected);
        if !self.holes.is_empty() {
            self.accepted_losses.clone_from(&earlier.accepted_losses);
        }
    }

    /// As [`Integrity::inherit`], for the results of comparisons after `repaired` was rebuilt. A truncation discards them.
    pub fn inherit_differences(&mut self, earlier: &Self, repaired: Offset) {
        self.disputed.clone_from(&earlier.disputed);
        for (segment, ranges) in earlier.missing.iter().filter(|(segment, _)| **segment != repaired) {
            ranges.iter().for_each(|offsets| self.on_missing(*segment, offsets.clone()));
        }
    }

    /// The marks to checkpoint. `start` is the log start that the same checkpoint records.
    pub fn marks(&self, log: &Log, start: Offset, high_watermark: Offset) -> LogMarks {
        let last_synced = log.recovery_point().plus(-1);
        LogMarks {
            start,
            synced: log.synced().max(self.synced_before),
            committed: self.short_of.unwrap_or_default().max(high_watermark),
            // Differences are not stored, so the next process must find them again.
            scrubbed_at: if self.missing.is_empty() && self.disputed.is_none() { self.scrubbed_at } else { Timestamp::default() },
            last_abort: log.last_abort(),
            epoch_at: log.epochs().epoch_of(last_synced).map(|epoch| (last_synced, epoch)),
            is_doubtful: self.is_doubtful,
            is_outdated: self.is_outdated(),
            suspects: self.holes.iter().map(Hole::suspect).collect(),
            compacted_to: Offset::ZERO,
            is_start_unconfirmed: self.unconfirmed_start.is_some(),
            epochs_crc: Some(log.epochs().crc(start, last_synced)),
            purged_to: self.purged_to,
            tier_start: self.tier.noted().filter(|first| *first < start && !Planted::ForgetTierStart.is_on()),
            is_tier_unchecked: self.tier.is_unchecked,
            copied_compacted_to: self.copied_compacted_to,
            is_page_cache: !self.is_durable(log),
            arrivals: log.arrivals(),
        }
    }

    /// Whether every record that this replica has acknowledged was on stable storage by then.
    pub fn is_durable(&self, log: &Log) -> bool {
        log.options().durability == Durability::PowerSafe && !self.was_page_cache
    }

    pub fn holes(&self) -> &[Hole] {
        &self.holes
    }

    /// The offset that a short log had reached.
    pub fn short_of(&self) -> Option<Offset> {
        self.short_of
    }

    pub fn is_outdated(&self) -> bool {
        self.outdated.is_some()
    }

    pub fn outdated(&self) -> Option<Outdated> {
        self.outdated
    }

    /// The committed offsets that this replica keeps although its leader lacks them.
    pub fn refused(&self) -> Option<&Range<Offset>> {
        self.refused.as_ref()
    }

    /// The offsets at which another replica has other batches.
    pub fn disputed(&self) -> Option<&Range<Offset>> {
        self.disputed.as_ref()
    }

    /// The offsets of `segment` that a comparison found missing or wrong.
    pub fn missing_in(&self, segment: Offset) -> &[Range<Offset>] {
        self.missing.get(&segment).map_or(&[], Vec::as_slice)
    }

    /// The log start, if followers must not adopt it (R9).
    pub fn unconfirmed_start(&self) -> Option<Offset> {
        self.unconfirmed_start
    }

    /// Another replica, DeleteRecords or retention vouches for a log start of `start`.
    pub fn confirm_start(&mut self, start: Offset) {
        self.unconfirmed_start.take_if(|unconfirmed| *unconfirmed <= start);
    }

    /// A comparison found that `offsets` of `segment` must be copied from another replica.
    pub fn on_missing(&mut self, segment: Offset, offsets: Range<Offset>) {
        let known = self.missing.entry(segment).or_default();
        if known.iter().all(|known| known.end <= offsets.start || offsets.end <= known.start) {
            known.insert(known.partition_point(|known| known.start < offsets.start), offsets);
        }
        self.suspected.insert(segment);
    }

    /// The batches of `segment` contradict a file that was derived from them. The segment is rebuilt and replayed.
    pub fn on_stale(&mut self, segment: Offset) {
        let at = self.holes.partition_point(|hole| hole.segment < segment);
        if self.holes.iter().all(|hole| hole.segment != segment || !hole.needs_replay) {
            self.holes.insert(at, Hole { needs_replay: true, ..Hole::corrupt(segment, segment..segment) });
        }
        self.suspected.insert(segment);
    }

    /// Records the result of a comparison. `None` means that the whole log was found equal.
    pub fn on_compared(&mut self, disputed: Option<Range<Offset>>) {
        self.disputed = disputed;
    }

    pub fn scrubbed_at(&self) -> Timestamp {
        self.scrubbed_at
    }

    /// Whether the log has, or may have, invalid batches inside it.
    pub fn is_damaged(&self) -> bool {
        !self.holes.is_empty() || !self.suspected.is_empty()
    }

    pub fn is_suspected(&self, segment: Offset) -> bool {
        self.suspected.contains(&segment)
    }

    /// Whether it is damaged, and the repair has yet to succeed or fail.
    pub fn is_repairing(&self) -> bool {
        !self.suspected.is_empty() || (!self.holes.is_empty() && !self.has_repair_failed)
    }

    /// Whether there is nothing to repair or report.
    pub fn is_healthy(&self) -> bool {
        self.impairments().next().is_none() && self.refused.is_none() && self.disputed.is_none()
    }

    /// What the controller must know.
    pub fn impairments(&self) -> impl Iterator<Item = Impairment> + use<> {
        let states = [
            (self.short_of.is_some() || self.is_outdated(), Impairment::Short),
            (self.is_doubtful, Impairment::Doubtful),
            (self.is_damaged(), Impairment::Damaged),
            (self.is_outdated(), Impairment::Outdated),
        ];
        states.into_iter().filter_map(|(applies, impairment)| applies.then_some(impairment))
    }

    /// Whether sequences and transactions can be judged. Otherwise a leader could accept a duplicate or expose aborted records.
    pub fn knows_producers(&self) -> bool {
        self.holes.iter().all(|hole| !hole.needs_replay)
    }

    /// Whether a read that starts at the first of `offsets`, and finds no batch before the last, must fail (R7).
    pub fn blocks_read(&self, offsets: std::ops::RangeInclusive<Offset>, isolation: Isolation) -> bool {
        let overlaps = |hole: &Hole| hole.offsets.start <= *offsets.end() && *offsets.start() < hole.offsets.end;
        self.holes.iter().any(overlaps) || (isolation == Isolation::ReadCommitted && !self.knows_producers())
    }

    /// Whether a follower may fetch. One outside the ISR is repaired first, so that it does not rejoin with holes.
    pub fn may_fetch(&self, is_in_sync: bool) -> bool {
        !self.is_outdated() && (self.holes.is_empty() || is_in_sync || self.has_repair_failed)
    }

    /// Returns whether the suspicion is new.
    pub fn suspect(&mut self, segment: Offset) -> bool {
        self.holes.iter().all(|hole| hole.segment != segment) && self.suspected.insert(segment)
    }

    /// The first segment that is suspected, or else has a hole, from `from` on.
    pub fn next_segment(&self, from: Offset) -> Option<Offset> {
        let with_holes = self.holes.iter().map(|hole| hole.segment).find(|segment| *segment >= from);
        self.suspected.range(from..).next().copied().into_iter().chain(with_holes).min()
    }

    /// Replaces what is known about `segment` by the offsets that a scan of all of it found damaged. Returns the holes that are new.
    pub fn on_scanned(&mut self, segment: Offset, damaged: impl Iterator<Item = Range<Offset>>) -> Vec<Hole> {
        self.suspected.remove(&segment);
        let before: Vec<Hole> = self.holes.extract_if(.., |hole| hole.segment == segment).collect();
        let needs_replay = before.iter().any(|hole| hole.needs_replay) || self.missing.contains_key(&segment);
        let short_end = before.iter().find(|hole| hole.is_short).map(|hole| hole.offsets.end);
        let mut after: Vec<Hole> =
            damaged.map(|offsets| Hole { segment, is_short: short_end == Some(offsets.end), offsets, needs_replay }).collect();
        if after.is_empty() && needs_replay {
            // The batches are back, but only reopening the log applies them.
            after.push(Hole { needs_replay, ..Hole::corrupt(segment, segment..segment) });
        }
        let is_new = |hole: &&Hole| !hole.offsets.is_empty() && before.iter().all(|known| known.offsets != hole.offsets);
        let new = after.iter().filter(is_new).cloned().collect();
        let at = self.holes.partition_point(|hole| hole.segment < segment);
        self.holes.splice(at..at, after);
        self.settle();
        new
    }

    /// Forgets the damage in segments that `log` no longer has.
    pub fn on_log_changed(&mut self, log: &Log) {
        let exists = |base: Offset| log.segments().binary_search_by_key(&base, |segment| segment.base).is_ok();
        self.suspected.retain(|base| exists(*base));
        self.missing.retain(|base, _| exists(*base));
        // A hole that needs a replay goes too: producers whose batches are deleted may be forgotten.
        self.holes.retain(|hole| exists(hole.segment));
        self.settle();
    }

    fn settle(&mut self) {
        if self.holes.is_empty() {
            self.has_repair_failed = false;
            self.accepted_losses.retain(|loss| Some(loss) == self.refused.as_ref());
        }
    }

    /// Returns whether it is the first failure for these holes.
    pub fn on_repair_failed(&mut self) -> bool {
        !std::mem::replace(&mut self.has_repair_failed, true)
    }

    pub fn on_scrubbed(&mut self, at: Timestamp) {
        self.scrubbed_at = at;
    }

    /// The log must be copied again from its start before it can be compacted or served.
    pub fn on_outdated(&mut self, reason: Outdated) {
        self.outdated.get_or_insert(reason);
    }

    /// The replica leads, or is in the ISR of a leader. Returns the offset that it had reached, if it was short.
    pub fn on_in_sync(&mut self) -> Option<Offset> {
        (self.is_doubtful, self.outdated, self.refused) = (false, None, None);
        self.was_page_cache = false;
        self.short_of.take()
    }

    /// The leader's log continues this one.
    pub fn on_following(&mut self) {
        (self.refused, self.has_fetched) = (None, true);
    }

    /// The log has just been opened, and its topic is tiered. Without marks, even a sole replica does not know where the partition starts.
    pub fn doubt_tier_start(&mut self, log: &Log) {
        if self.tier.is_unmarked && log.start() > Offset::ZERO {
            self.unconfirmed_start = Some(log.start());
        }
        self.tier.is_doubtful = self.unconfirmed_start.is_some();
    }

    /// Whether a leader has continued this log since it was opened.
    pub fn has_fetched(&self) -> bool {
        self.has_fetched
    }

    /// Compaction on some replica may have removed tombstones and markers below this offset.
    pub fn purged_to(&self) -> Offset {
        self.purged_to
    }

    /// Every replica has compacted up to `offset`, so this one may purge below it. Returns whether the marks must be written first.
    pub fn on_purging(&mut self, offset: Offset) -> bool {
        let is_new = self.purged_to < offset;
        self.purged_to = self.purged_to.max(offset);
        is_new
    }

    /// The leader has purged up to `offset`. Returns whether that makes this log outdated.
    ///
    /// Every replica had reached `offset`, so records that end below it come from a backup, unless they are a copy in progress.
    pub fn on_leader_purged(&mut self, log: &Log, offset: Offset) -> bool {
        self.purged_to = self.purged_to.max(offset);
        let is_restored = !self.has_fetched && log.start() < log.end() && log.end() < offset;
        if is_restored {
            self.on_outdated(Outdated::BehindPurge);
        }
        is_restored
    }

    /// See [`LogMarks::copied_compacted_to`].
    pub fn copied_compacted_to(&self) -> Offset {
        self.copied_compacted_to
    }

    /// The leader has compacted up to `offset`, and this replica is copying from below it.
    pub fn on_leader_compacted(&mut self, offset: Offset) {
        self.copied_compacted_to = self.copied_compacted_to.max(offset);
    }

    /// Records an operator's consent to lose the current holes and the refused records.
    pub fn accept_loss(&mut self) {
        self.has_repair_failed = false;
        self.accepted_losses = self.holes.iter().map(|hole| hole.offsets.clone()).chain(self.refused.clone()).collect();
    }

    /// Whether an operator has given up all of `offsets`.
    pub fn is_loss_accepted(&self, offsets: &Range<Offset>) -> bool {
        self.accepted_losses.iter().any(|loss| loss.start <= offsets.start && offsets.end <= loss.end)
    }

    /// Decides about a truncation that the leader's response calls for (R8).
    ///
    /// `unclean_epoch` is the leader epoch of the partition's last unclean election.
    pub fn consent(&mut self, log: &Log, watermarks: Watermarks, truncation: Truncation, unclean_epoch: Option<LeaderEpoch>) -> Consent {
        let high_watermark = watermarks.own;
        // An older copy of the directory can end in records that the replica truncated before it checkpointed this high watermark.
        let may_be_stale = self.short_of.is_some() && watermarks.leader >= high_watermark;
        let (Truncation::From(end) | Truncation::Restart(end)) = truncation;
        let lost = end.max(log.start())..high_watermark;
        // A hole has no batch boundaries to cut at.
        let around = self.holes.iter().rev().fold(end, |end, hole| if hole.offsets.contains(&end) { hole.offsets.start } else { end });
        let truncation =
            if around < end && matches!(truncation, Truncation::From(_)) { follower::truncate_to(log, around) } else { truncation };
        if lost.is_empty() || self.holes.iter().any(|hole| hole.offsets.start <= lost.start && lost.end <= hole.offsets.end) {
            Consent::Truncate(truncation)
        } else if may_be_stale || unclean_epoch > log.epochs().epoch_of(high_watermark.plus(-1)) || self.is_loss_accepted(&lost) {
            Consent::SetAside(truncation)
        } else {
            Consent::Refuse { is_new: self.refused.replace(lost.clone()) != Some(lost) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::state::tests::log_of;

    const AT_8: Watermarks = Watermarks { own: Offset(8), leader: Offset(20) };

    #[test]
    fn committed_records_go_only_after_an_unclean_election_or_with_consent() {
        let (log, mut integrity) = (log_of(&[(1, 5), (3, 5)]), Integrity::default());
        let mut consent =
            |end, unclean: Option<i32>| integrity.consent(&log, AT_8, Truncation::From(Offset(end)), unclean.map(LeaderEpoch));
        assert_eq!(consent(8, None), Consent::Truncate(Truncation::From(Offset(8))));
        assert_eq!(consent(7, None), Consent::Refuse { is_new: true });
        assert_eq!(consent(7, Some(3)), Consent::Refuse { is_new: false }, "that election came before these records");
        assert_eq!(consent(7, Some(4)), Consent::SetAside(Truncation::From(Offset(7))));
        integrity.accept_loss();
        assert!(matches!(integrity.consent(&log, AT_8, Truncation::From(Offset(7)), None), Consent::SetAside(_)));
        assert!(matches!(integrity.consent(&log, AT_8, Truncation::Restart(Offset(0)), None), Consent::Refuse { .. }));
        assert!(matches!(integrity.consent(&log, AT_8, Truncation::Restart(Offset(50)), None), Consent::Truncate(_)), "retention");
    }

    #[test]
    fn a_short_log_yields_only_to_a_leader_that_has_committed_as_much() {
        let log = log_of(&[(1, 8)]);
        let mut integrity = Integrity::new(&log, &LogMarks { committed: Offset(20), ..LogMarks::default() }, Findings::default());
        let truncation = Truncation::From(Offset(5));
        let behind = Watermarks { leader: Offset(7), ..AT_8 };
        assert_eq!(integrity.consent(&log, behind, truncation, None), Consent::Refuse { is_new: true });
        assert_eq!(integrity.consent(&log, AT_8, truncation, None), Consent::SetAside(truncation));
    }

    #[test]
    fn a_short_log_keeps_its_promise_until_it_is_in_sync() {
        let log = log_of(&[(1, 5)]);
        let mut integrity = Integrity::new(&log, &LogMarks { synced: Offset(9), ..LogMarks::default() }, Findings::default());
        let after_restart = Integrity::new(&log, &integrity.marks(&log, Offset(0), Offset(5)), Findings::default());
        assert!(after_restart.impairments().eq([Impairment::Short]));
        assert_eq!(integrity.on_in_sync(), Some(Offset(9)));
        assert!(Integrity::new(&log, &integrity.marks(&log, Offset(0), Offset(5)), Findings::default()).is_healthy());
    }

    #[test]
    fn an_unconfirmed_start_survives_a_restart_until_something_vouches_for_it() {
        let mut log = log_of(&[(1, 9)]);
        log.advance_start(Offset(5), &mut crate::log::Effects::default());
        let first = Integrity::new(&log, &LogMarks { is_start_unconfirmed: true, ..LogMarks::default() }, Findings::default());
        let mut second = Integrity::new(&log, &first.marks(&log, Offset(5), Offset(9)), Findings::default());
        for (start, expected) in [(-1, Some(Offset(5))), (4, Some(Offset(5))), (5, None)] {
            second.confirm_start(Offset(start));
            assert_eq!(second.unconfirmed_start(), expected, "{start}");
        }
    }

    #[test]
    fn missing_offsets_outlive_the_repair_of_another_segment_but_not_their_own() {
        let (log, mut integrity) = (log_of(&[(1, 9)]), Integrity::default());
        integrity.on_scrubbed(Timestamp(7));
        [(0, 5..7), (0, 1..3), (0, 6..8), (20, 21..22)].into_iter().for_each(|(segment, offsets)| {
            integrity.on_missing(Offset(segment), Offset(offsets.start)..Offset(offsets.end));
        });
        assert_eq!(integrity.missing_in(Offset(0)), [Offset(1)..Offset(3), Offset(5)..Offset(7)]);
        assert_eq!(integrity.marks(&log, Offset(0), Offset(9)).scrubbed_at, Timestamp(0));
        assert!(integrity.on_scanned(Offset(0), std::iter::once(Offset(1)..Offset(3)))[0].needs_replay);
        let mut reopened = Integrity::default();
        reopened.inherit_differences(&integrity, Offset(0));
        assert_eq!((reopened.missing_in(Offset(0)).len(), reopened.next_segment(Offset(0))), (0, Some(Offset(20))));
    }

    #[test]
    fn reads_stop_at_a_hole() {
        let mut integrity = Integrity::default();
        assert_eq!(integrity.on_scanned(Offset(0), std::iter::once(Offset(4)..Offset(6))).len(), 1);
        let blocks = |from, to| integrity.blocks_read(Offset(from)..=Offset(to), Isolation::ReadCommitted);
        assert_eq!([blocks(3, 3), blocks(4, 4), blocks(5, 5), blocks(6, 6), blocks(3, 6)], [false, true, true, false, true]);
    }
}

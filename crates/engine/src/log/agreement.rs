//! Decides how much retention may delete from a replicated log, from what the other replicas answer.
//!
//! Followers adopt their leader's log start, so one replica's retention deletes records everywhere. A replica therefore deletes only what
//! one other replica would delete too, by that replica's own options, clock and records.
//!
//! Invariant A1: while another replica answers, the permit is within the limits of one that answered, even on a full disk.

use super::age::SecondClock;
use super::retain::{RetentionLimits, RetentionOptions};
use crate::types::{Offset, Timestamp};

/// What retention may delete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Permit {
    pub limits: RetentionLimits,
    /// Another replica has no recent record below this offset.
    pub aged_to: Offset,
}

impl Permit {
    /// Leaves the decision to the replica's own options.
    pub const UNLIMITED: Self = Self { limits: RetentionLimits::KEEP_NOTHING, aged_to: Offset(i64::MAX) };
}

/// The answer of one other replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answer {
    pub options: RetentionOptions,
    /// Its clock.
    pub now: Timestamp,
    /// It has no record below this offset that it, or the asker, considers recent.
    pub expired_to: Offset,
    /// The record at `expired_to` is too recent for the asker too.
    pub has_young_record: bool,
}

impl Answer {
    fn limits(&self) -> RetentionLimits {
        self.options.at(self.now)
    }
}

/// Why retention keeps records that the replica's own options and clock give up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    NoReplica,
    OptionsDiffer,
    ClocksDiffer,
    RecordsDiffer,
    ReplicasBehind,
    Paused,
    FutureTimestamp,
}

impl Wait {
    /// The name in health reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoReplica => "no_replica",
            Self::OptionsDiffer => "options_differ",
            Self::ClocksDiffer => "clocks_differ",
            Self::RecordsDiffer => "records_differ",
            Self::ReplicasBehind => "replicas_behind",
            Self::Paused => "paused",
            Self::FutureTimestamp => "future_timestamp",
        }
    }
}

/// What `answers` allow. A replica whose disk is nearly full does not wait for replicas that are unavailable or lack the records.
pub fn permit(answers: &[Answer], is_disk_full: bool) -> Permit {
    if answers.is_empty() && is_disk_full {
        return Permit::UNLIMITED;
    }
    let limits = answers.iter().map(Answer::limits).fold(RetentionLimits::default(), RetentionLimits::or);
    assert!(limits.cutoff.is_none() || answers.iter().any(|answer| answer.limits().cutoff == limits.cutoff), "A1");
    assert!(limits.bytes.is_none() || answers.iter().any(|answer| answer.limits().bytes == limits.bytes), "A1");
    let confirmed_to = answers.iter().map(|answer| answer.expired_to).max().unwrap_or_default();
    Permit { limits, aged_to: if is_disk_full { Permit::UNLIMITED.aged_to } else { confirmed_to } }
}

/// Why `answers` allow less than `options` at `now` do. `lacks_records` says that [`Permit::aged_to`] is what holds retention back.
///
/// `None` if only a small difference between the clocks is left, which ends by itself.
pub fn wait(options: RetentionOptions, now: Timestamp, answers: &[Answer], lacks_records: bool) -> Option<Wait> {
    if answers.is_empty() {
        return Some(Wait::NoReplica);
    }
    let everyone = |holds: &dyn Fn(RetentionOptions, Timestamp) -> bool| answers.iter().all(|answer| holds(answer.options, answer.now));
    let keeps_more = |theirs: RetentionOptions| options.at(now).and(theirs.at(now)) != options.at(now);
    let is_behind = |their_time| SecondClock::Shows(their_time).retention_time(now, true) != Some(now);
    if everyone(&|theirs, _| keeps_more(theirs)) {
        Some(Wait::OptionsDiffer)
    } else if everyone(&|theirs, their_time| keeps_more(theirs) || is_behind(their_time)) {
        Some(Wait::ClocksDiffer)
    } else if lacks_records && answers.iter().any(|answer| answer.has_young_record) {
        Some(Wait::RecordsDiffer)
    } else {
        lacks_records.then_some(Wait::ReplicasBehind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(10_000_000);
    const OWN: RetentionOptions = RetentionOptions { ms: Some(1000), bytes: Some(50) };

    fn answer(ms: Option<i64>, bytes: Option<u64>, behind_ms: i64, expired_to: i64) -> Answer {
        Answer {
            options: RetentionOptions { ms, bytes },
            now: Timestamp(NOW.get() - behind_ms),
            expired_to: Offset(expired_to),
            has_young_record: false,
        }
    }

    #[test]
    fn a_replica_deletes_only_what_another_one_would() {
        let same = answer(Some(1000), Some(50), 0, 7);
        let longer = answer(Some(5000), Some(90), 0, 3);
        let for_ever = answer(None, None, 0, 0);
        let cases = [
            // name, answers, disk full, and then the age, the size and the offset that are allowed
            ("no answer", vec![], false, (None, None, 0)),
            ("no answer, full", vec![], true, (Some(1000), Some(50), i64::MAX)),
            ("agreement", vec![same], false, (Some(1000), Some(50), 7)),
            ("longer", vec![longer], false, (Some(5000), Some(90), 3)),
            ("longer, full", vec![longer], true, (Some(5000), Some(90), i64::MAX)),
            ("for ever, full", vec![for_ever], true, (None, None, i64::MAX)),
            ("one of two agrees", vec![for_ever, same], false, (Some(1000), Some(50), 7)),
            ("shorter", vec![answer(Some(1), Some(1), 0, 7)], false, (Some(1000), Some(50), 7)),
            ("its clock is behind", vec![answer(Some(1000), None, 500, 7)], false, (Some(1500), None, 7)),
        ];
        for (name, answers, is_disk_full, (ms, bytes, aged_to)) in cases {
            let found = permit(&answers, is_disk_full);
            assert_eq!(OWN.at(NOW).and(found.limits), RetentionOptions { ms, bytes }.at(NOW), "{name}");
            assert_eq!(found.aged_to, Offset(aged_to), "{name}");
        }
    }

    #[test]
    fn a_wait_has_its_reason() {
        let same = answer(Some(1000), Some(50), 0, 0);
        let cases = [
            (vec![], false, Some(Wait::NoReplica)),
            (vec![answer(Some(1001), Some(50), 0, 0)], false, Some(Wait::OptionsDiffer)),
            (vec![answer(Some(1000), None, 0, 0)], true, Some(Wait::OptionsDiffer)),
            (vec![answer(Some(1000), Some(50), 61_000, 0), answer(None, None, 0, 0)], false, Some(Wait::ClocksDiffer)),
            (vec![Answer { has_young_record: true, ..same }], true, Some(Wait::RecordsDiffer)),
            (vec![same, answer(None, None, 0, 0)], true, Some(Wait::ReplicasBehind)),
            (vec![Answer { has_young_record: true, ..answer(Some(1000), Some(50), 59_000, 0) }], false, None),
        ];
        for (answers, lacks_records, expected) in cases {
            assert_eq!(wait(OWN, NOW, &answers, lacks_records), expected, "{answers:?}");
        }
    }
}

//! Finds copies that may have missed tombstones or transaction markers, although their ends agree with the source's.
//!
//! Compaction removes a tombstone or a marker `delete.retention.ms` after the records that it supersedes. A copy that has those records
//! must therefore reach each end of the source within that time. Its *checkpoint* is the last time up to which it has missed nothing.
//! Every topic has one, because the source may enable compaction while the link is not looking.

use crate::metadata::links::CopyCheckpoint;

/// A shorter `delete.retention.ms` counts as this, because rounds and the source's cleaner take seconds anyway.
const RETENTION_MIN_MS: i64 = 60_000;
/// Decides how often the checkpoint of a topic without compaction is stored.
const RETENTION_DEFAULT_MS: i64 = 86_400_000;

/// What one round has seen of a topic.
#[derive(Debug, Clone)]
pub struct Round {
    pub now: i64,
    /// `delete.retention.ms`, if the topic is compacted.
    pub tombstone_ms: Option<u64>,
    /// The round has copied the source's options.
    pub has_current_options: bool,
    /// `None` unless all are known.
    pub source_ends: Option<Vec<i64>>,
    /// `None` unless all are known.
    pub copy_ends: Option<Vec<i64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing is known to be missing.
    Intact,
    /// As `Intact`, and the checkpoint must be stored.
    Store(CopyCheckpoint),
    /// The copy may have missed something.
    Gap,
}

/// What the driver remembers of a topic between rounds.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// It is stored only now and then, because each one is a metadata record.
    latest: Option<CopyCheckpoint>,
    goal: Option<Goal>,
}

/// The source's ends at some time, which the copy is about to reach.
#[derive(Debug, Clone)]
struct Goal {
    at: i64,
    ends: Vec<i64>,
}

impl Progress {
    pub fn advance(&mut self, stored: Option<CopyCheckpoint>, round: &Round) -> Verdict {
        let retention_ms = round.tombstone_ms.map(|ms| i64::try_from(ms).unwrap_or(i64::MAX).max(RETENTION_MIN_MS));
        let before = self.latest.or(stored).unwrap_or(CopyCheckpoint { at: round.now, end_sum: -1 });
        let is_idle = round.source_ends.as_deref().map(sum) == Some(before.end_sum);
        let behind_ms = if is_idle { 0 } else { round.now.saturating_sub(before.at) };
        if retention_ms.is_some_and(|retention_ms| behind_ms > retention_ms) {
            return Verdict::Gap;
        }
        if behind_ms > RETENTION_MIN_MS && !round.has_current_options {
            // The source may have enabled compaction, or shortened the retention, during that time.
            return Verdict::Intact;
        }
        let mut latest = self.reached_goal(round).unwrap_or(before);
        if retention_ms.is_none() && round.has_current_options {
            latest.at = round.now;
        }
        self.latest = Some(latest);
        let interval_ms = retention_ms.unwrap_or(RETENTION_DEFAULT_MS) / 4;
        let is_stored = stored.is_some_and(|stored| {
            let has_caught_up = stored.end_sum < 0 && latest.end_sum >= 0;
            !has_caught_up && latest.at.saturating_sub(stored.at) <= interval_ms
        });
        if is_stored { Verdict::Intact } else { Verdict::Store(latest) }
    }

    fn reached_goal(&mut self, round: &Round) -> Option<CopyCheckpoint> {
        let is_reached = |goal: &Goal| {
            let own = round.copy_ends.as_deref().unwrap_or_default();
            own.len() >= goal.ends.len() && own.iter().zip(&goal.ends).all(|(own, end)| own >= end)
        };
        let newest = round.source_ends.clone().map(|ends| Goal { at: round.now, ends });
        let reached = newest.clone().filter(is_reached).or_else(|| self.goal.clone().filter(is_reached));
        if reached.is_some() || self.goal.is_none() {
            self.goal = newest;
        }
        reached.map(|goal| CopyCheckpoint { at: goal.at, end_sum: sum(&goal.ends) })
    }
}

fn sum(ends: &[i64]) -> i64 {
    ends.iter().copied().fold(0, i64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a round knows of the options.
    #[derive(Clone, Copy)]
    enum Seen {
        Compacted,
        Plain,
        FormerlyPlain,
    }
    use Seen::{Compacted, FormerlyPlain, Plain};

    /// Runs rounds of (second, source end, copy end, options) with a retention of 100 s. Returns the first that finds a gap.
    fn first_gap(rounds: impl IntoIterator<Item = (i64, i64, i64, Seen)>) -> Option<i64> {
        let mut stored = None;
        let mut progress = Progress::default();
        for (second, source, copy, seen) in rounds {
            let round = Round {
                now: second * 1000,
                tombstone_ms: matches!(seen, Compacted).then_some(100_000),
                has_current_options: !matches!(seen, FormerlyPlain),
                source_ends: Some(vec![source]),
                copy_ends: Some(vec![copy]),
            };
            match progress.advance(stored, &round) {
                Verdict::Gap => return Some(second),
                Verdict::Store(checkpoint) => stored = Some(checkpoint),
                Verdict::Intact => {}
            }
        }
        None
    }

    #[test]
    fn only_a_copy_that_is_behind_for_the_retention_has_a_gap() {
        assert_eq!(first_gap((0..1000).map(|now| (now, now + 20, now, Compacted))), None, "a steady lag");
        assert_eq!(first_gap([(0, 5, 5, Compacted), (900, 5, 5, Compacted), (901, 6, 6, Compacted)]), None, "an idle source");
        assert_eq!(first_gap([(0, 5, 5, Compacted), (900, 6, 6, Compacted)]), Some(900), "caught up after an outage");
        assert_eq!(first_gap((0..1000).map(|now| (now, 500, now, Compacted))), Some(101), "a slow first copy");
    }

    #[test]
    fn compaction_that_began_during_an_outage_is_a_gap() {
        assert_eq!(first_gap([(0, 5, 5, Plain), (900, 6, 6, FormerlyPlain), (901, 6, 6, Compacted)]), Some(901));
        assert_eq!(first_gap([(0, 5, 5, Plain), (900, 9, 6, Plain), (901, 9, 9, Compacted)]), None, "it began after the outage");
        let live = (0..5000).map(|now| (now, now, now, if now < 4000 { FormerlyPlain } else { Compacted }));
        assert_eq!(first_gap(live), None, "it began while the copy kept up");
    }

    #[test]
    fn the_first_time_that_a_copy_catches_up_is_stored_at_once() {
        let round = |now, copy| Round {
            now,
            tombstone_ms: None,
            has_current_options: false,
            source_ends: Some(vec![7]),
            copy_ends: Some(vec![copy]),
        };
        let begun = CopyCheckpoint { at: 0, end_sum: -1 };
        let mut progress = Progress::default();
        assert_eq!(progress.advance(None, &round(0, 0)), Verdict::Store(begun));
        assert_eq!(progress.advance(Some(begun), &round(1, 3)), Verdict::Intact);
        assert_eq!(progress.advance(Some(begun), &round(2, 7)), Verdict::Store(CopyCheckpoint { at: 2, end_sum: 7 }));
    }
}

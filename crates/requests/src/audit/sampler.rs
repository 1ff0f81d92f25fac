//! Limits the events that clients can cause at will, and counts what it leaves out.
//!
//! The first of equal samples in a minute becomes an event at once, and the others become one event with their count when the minute
//! ends. Beyond [`DISTINCT_MAX`] different samples in a minute, only the number of further ones is recorded.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_engine::types::{Monotonic, Now, Timestamp};

use super::event::Actor;

const WINDOW: Duration = Duration::from_secs(60);
/// The different samples of one kind in a window. A flood of one kind does not hide the others.
const DISTINCT_MAX: usize = 500;
/// A group ID can have 32 KiB.
const TEXT_BYTES_MAX: usize = 512;

/// What has happened.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Happening {
    Login {
        mechanism: String,
    },
    LoginFailed {
        reason: String,
    },
    Denial {
        operation: String,
        kind: String,
        name: String,
    },
    /// A commit by a client that is no member of the group, such as a reset of its offsets.
    OutsideCommit {
        group: String,
        topic: String,
    },
    /// A stream application's DeleteRecords in one of its repartition topics.
    RepartitionTrim {
        topic: String,
    },
    /// A read of records that were removed from the topic.
    RemovedRead {
        topic: String,
    },
}

/// A [`Happening`] without its details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Login,
    LoginFailed,
    Denial,
    OutsideCommit,
    RepartitionTrim,
    RemovedRead,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sample {
    pub actor: Actor,
    pub happening: Happening,
}

/// The content of one event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Counted {
    pub(crate) subject: Subject,
    pub(crate) count: u64,
    pub(crate) first: Timestamp,
    pub(crate) last: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Sample(Box<Sample>),
    /// Samples that are only counted.
    Dropped(Kind),
}

#[derive(Debug, Default)]
pub(super) struct Sampler {
    window_ends: Monotonic,
    /// The subjects of this window, each with what has not been taken yet.
    seen: BTreeMap<Subject, Tally>,
    distinct: BTreeMap<Kind, usize>,
}

#[derive(Debug)]
struct Tally {
    count: u64,
    first: Timestamp,
    last: Timestamp,
    is_new: bool,
}

impl Happening {
    fn kind(&self) -> Kind {
        match self {
            Self::Login { .. } => Kind::Login,
            Self::LoginFailed { .. } => Kind::LoginFailed,
            Self::Denial { .. } => Kind::Denial,
            Self::OutsideCommit { .. } => Kind::OutsideCommit,
            Self::RepartitionTrim { .. } => Kind::RepartitionTrim,
            Self::RemovedRead { .. } => Kind::RemovedRead,
        }
    }

    fn shorten(&mut self) {
        let texts = match self {
            Self::Login { mechanism: text }
            | Self::LoginFailed { reason: text }
            | Self::RepartitionTrim { topic: text }
            | Self::RemovedRead { topic: text } => vec![text],
            Self::OutsideCommit { group, topic } => vec![group, topic],
            Self::Denial { operation, kind, name } => vec![operation, kind, name],
        };
        texts.into_iter().for_each(|text| text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX)));
    }
}

impl Sampler {
    pub(super) fn add(&mut self, now: Now, mut sample: Sample) {
        if self.seen.is_empty() {
            self.window_ends = now.monotonic + WINDOW;
        }
        sample.happening.shorten();
        let (distinct, dropped) = (self.distinct.entry(sample.happening.kind()).or_default(), Subject::Dropped(sample.happening.kind()));
        let mut subject = Subject::Sample(Box::new(sample));
        if !self.seen.contains_key(&subject) {
            *distinct += 1;
            if *distinct > DISTINCT_MAX {
                subject = dropped;
            }
        }
        let tally = self.seen.entry(subject).or_insert(Tally { count: 0, first: now.wall, last: now.wall, is_new: true });
        if tally.count == 0 {
            tally.first = now.wall;
        }
        (tally.count, tally.last) = (tally.count + 1, now.wall);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.seen.is_empty()
    }

    /// The events that are due.
    pub(super) fn take(&mut self, now: Now) -> Vec<Counted> {
        let (has_ended, mut due) = (now.monotonic >= self.window_ends, Vec::new());
        for (subject, tally) in self.seen.iter_mut().filter(|(_, tally)| tally.count > 0 && (tally.is_new || has_ended)) {
            due.push(Counted { subject: subject.clone(), count: tally.count, first: tally.first, last: tally.last });
            (tally.count, tally.is_new) = (0, false);
        }
        if has_ended {
            *self = Self::default();
        }
        due.sort_by_key(|counted| counted.first);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sample_is_counted_and_the_events_are_bounded() {
        for (distinct, take_every) in [(1, 1), (7, 13), (499, 100), (5000, 100), (5000, 100_000)] {
            let (mut sampler, mut events) = (Sampler::default(), Vec::new());
            let at = |ms: u64| Now { wall: Timestamp(ms as i64), monotonic: Monotonic(Duration::from_millis(ms)) };
            for step in 0..18_000 {
                let happening = Happening::OutsideCommit { group: (step % distinct).to_string(), topic: "t".to_owned() };
                sampler.add(at(step * 10), Sample { actor: Actor::default(), happening });
                if step % take_every == 0 {
                    events.extend(sampler.take(at(step * 10)));
                }
            }
            events.extend(sampler.take(at(1_000_000)));
            assert!(sampler.is_idle());
            assert_eq!(events.iter().map(|event| event.count).sum::<u64>(), 18_000, "{distinct} {take_every}");
            assert!(events.len() <= 4 * 2 * (DISTINCT_MAX + 1), "{distinct} {take_every}: {}", events.len());
            let has_dropped = events.iter().any(|event| matches!(event.subject, Subject::Dropped(_)));
            assert_eq!(has_dropped, distinct as usize > DISTINCT_MAX);
        }
    }
}

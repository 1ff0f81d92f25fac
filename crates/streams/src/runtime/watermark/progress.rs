//! A task's times in the metadata of its committed offsets.
//!
//! The field `progress=LAST/CLOSED/HASH:ORDER:LATEST,...` belongs to the offset that it is committed with. `HASH` is that of a tracked topic's
//! name. Without transactions, commits are rare, so a task also publishes `ahead=OFFSET/LAST/...` with its old offset. That says that the
//! output of the input before `OFFSET` is stored. No task resumes from it.

use std::fmt;

use crate::runtime::usage::{field, hash};
use crate::task::{Sent, Task};

const PROGRESS: &str = "progress";
const AHEAD: &str = "ahead";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The time of the last record that the task has taken from the offset's partition, as far as that time is confirmed.
    pub(crate) last: i64,
    pub(crate) closed: i64,
    sent: Vec<(String, Sent)>,
}

impl Progress {
    /// `None` if the task neither reads nor writes a tracked topic. [`after`](Self::after) completes it.
    pub(crate) fn of(task: &Task) -> Option<Self> {
        let (graph, clocks) = (&task.environment.graph, &task.clocks);
        let written = graph.written_by(&graph.subtopologies[task.id.subtopology]).filter(|topic| graph.is_tracked(*topic));
        let sent = Vec::from_iter(written.map(|topic| (hash(&task.environment.topics[topic]), clocks.sent(topic))));
        let takes_part = !sent.is_empty() || task.inputs.iter().any(|input| graph.is_tracked(input.topic));
        takes_part.then(|| Self { last: clocks.unconfirmed_after().unwrap_or(i64::MAX), closed: clocks.closed.get(), sent })
    }

    /// The same for a partition whose last record had the time `last`.
    pub(crate) fn after(&self, last: i64) -> Self {
        Self { last: last.min(self.last), ..self.clone() }
    }

    pub(crate) fn committed(metadata: &str) -> Option<Self> {
        Self::parse(field(metadata, PROGRESS)?)
    }

    /// The latest progress in the `metadata` of `offset`, with the offset up to which it covers the input.
    pub(super) fn published(offset: i64, metadata: &str) -> (i64, Option<Self>) {
        let ahead = field(metadata, AHEAD).and_then(|text| {
            let (offset, progress) = text.split_once('/')?;
            Some((offset.parse().ok()?, Self::parse(progress)))
        });
        ahead.unwrap_or_else(|| (offset, Self::committed(metadata)))
    }

    /// Whether the task writes a tracked topic.
    pub(crate) fn has_readers(&self) -> bool {
        !self.sent.is_empty()
    }

    pub(crate) fn to_field(&self) -> String {
        format!(";{PROGRESS}={self}")
    }

    pub(crate) fn to_ahead_field(&self, offset: i64) -> String {
        format!(";{AHEAD}={offset}/{self}")
    }

    /// Continues the stamps of a task that has yet to start.
    pub(crate) fn restore(&self, task: &Task) {
        for topic in task.environment.graph.sorted_topics() {
            task.clocks.restore(topic, self.sent_to(&hash(&task.environment.topics[topic])));
        }
    }

    pub(super) fn sent_to(&self, topic_hash: &str) -> Sent {
        self.sent.iter().find(|(hash, _)| hash == topic_hash).map_or(Sent::NOTHING, |(_, sent)| *sent)
    }

    fn parse(text: &str) -> Option<Self> {
        let time = |text: &str| text.parse().ok().filter(|time| (-1..=crate::window::MAX_TIME).contains(time));
        let entry = |entry: &str| {
            let mut parts = entry.split(':');
            Some((parts.next()?.to_owned(), Sent { order: time(parts.next()?)?, latest: time(parts.next()?)? }))
        };
        let mut parts = text.split('/');
        let last = time(parts.next()?)?;
        let closed = time(parts.next()?)?;
        let sent = parts.next()?.split_terminator(',').map(entry).collect::<Option<_>>()?;
        Some(Self { last, closed, sent })
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sent = Vec::from_iter(self.sent.iter().map(|(hash, sent)| format!("{hash}:{}:{}", sent.order, sent.latest)));
        write!(f, "{}/{}/{}", self.last, self.closed, sent.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str =
        "stream-time=9;ahead=40/12/-1/0a0b0c0d:12:11;progress=9/3/0a0b0c0d:9:8,ffffffff:-1:-1;cluster=1;topics=2:3:4;stores=";

    #[test]
    fn the_stored_format_is_read() {
        let sent = vec![("0a0b0c0d".to_owned(), Sent { order: 9, latest: 8 }), ("ffffffff".to_owned(), Sent::NOTHING)];
        let committed = Progress { last: 9, closed: 3, sent };
        let ahead = Progress { last: 12, closed: -1, sent: vec![("0a0b0c0d".to_owned(), Sent { order: 12, latest: 11 })] };
        assert!(SAMPLE.contains(&(ahead.to_ahead_field(40) + &committed.to_field())));
        assert_eq!((Progress::committed(SAMPLE), Progress::published(30, SAMPLE)), (Some(committed), (40, Some(ahead))));
        assert_eq!(Progress::published(30, "stream-time=9"), (30, None));
    }

    #[test]
    fn edited_metadata_gives_valid_times_or_none() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5000 {
            let mut text = SAMPLE.to_owned();
            let at = random.usize(..text.len());
            text.replace_range(at..=at, ["", "/", ",", ":", "-", ";", "99999999999999999", "é"][random.usize(..8)]);
            for progress in [Progress::committed(&text), Progress::published(0, &text).1].into_iter().flatten() {
                assert!((-1..=crate::window::MAX_TIME).contains(&progress.closed), "{text}");
                assert_eq!(Progress::committed(&progress.to_field()), Some(progress));
            }
        }
    }
}

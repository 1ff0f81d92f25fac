//! Fences: for each partition, the first frame whose entries may still be replayed.
//!
//! Replay goes by offset, so after a truncation it would bring discarded batches back. An entry in the journal could not prevent that, because
//! journal files are reused out of order and the older batches may outlive it. Instead the broker fsyncs the partition, which makes all its
//! entries redundant, and then records a fence in a separate file.
//!
//! The file has the text format of Kafka's checkpoints. A line holds a topic ID, a partition and a frame number:
//!
//! ```text
//! 0
//! 1
//! BwcHBwcHBwcHBwcHBwcHBw 3 4711
//! ```

use std::collections::BTreeMap;

use milena_protocol::Uuid;

use super::Key;
use crate::log::checkpoint::{self, CheckpointError};
use crate::types::{PartitionIndex, TopicId};

/// The file's name in a log directory.
pub const FENCES: &str = "milena-journal-fences";

/// See the module documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fences(BTreeMap<Key, u64>);

impl Fences {
    pub fn parse(text: &[u8]) -> Result<Self, CheckpointError> {
        let mut fences = Self::default();
        checkpoint::parse(text, |number, fields| {
            let mut entry = || {
                let topic = TopicId(fields.next()?.parse::<Uuid>().ok()?.0);
                let key = Key { topic, partition: PartitionIndex(fields.next()?.parse().ok()?) };
                let frame = fields.next()?.parse::<i64>().ok().and_then(|frame| u64::try_from(frame).ok())?;
                fields.next().is_none().then_some((key, frame))
            };
            let (key, frame) = entry().ok_or(CheckpointError::Line { number })?;
            fences.raise(key, frame);
            Ok(())
        })?;
        Ok(fences)
    }

    pub fn to_text(&self) -> String {
        checkpoint::text(self.0.iter().map(|(key, frame)| format!("{} {} {frame}", Uuid(key.topic.0), key.partition)))
    }

    /// Voids the entries of `key` in frames before `frame`.
    pub fn raise(&mut self, key: Key, frame: u64) {
        let known = self.0.entry(key).or_default();
        *known = frame.max(*known);
    }

    /// Whether the entries of `key` in `frame` are to be replayed.
    pub fn admits(&self, key: Key, frame: u64) -> bool {
        self.0.get(&key).is_none_or(|first| frame >= *first) || crate::planted::Planted::ReplayTruncated.is_on()
    }

    /// The lowest number that a new frame may have. A crash can lose frames that a fence counted.
    pub fn next_frame(&self) -> u64 {
        self.0.values().copied().max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let (text, key) = ("0\n1\nBwcHBwcHBwcHBwcHBwcHBw 3 4711\n", Key { topic: TopicId([7; 16]), partition: PartitionIndex(3) });
        let fences = Fences::parse(text.as_bytes()).unwrap();
        assert_eq!((fences.to_text().as_str(), fences.next_frame()), (text, 4711));
        assert_eq!([fences.admits(key, 4710), fences.admits(key, 4711)], [false, true]);
        assert!(fences.admits(Key { partition: PartitionIndex(4), ..key }, 1));
        for length in 0..text.len() - 5 {
            assert!(Fences::parse(&text.as_bytes()[..length]).is_err(), "{length}");
        }
    }
}

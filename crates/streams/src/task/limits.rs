//! What the topics accept, so that a record that the broker would refuse fails while its input is still known.
//!
//! The limits are unknown until the broker has refused a record. Checking from the start would need a further permission, and would
//! refuse good records if this machine's clock is wrong.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_support::lock;

use super::{Outgoing, Stamp};
use crate::runtime::wall_clock;
use crate::topology::TopicId;
use crate::{Error, ErrorKind, Result};

const BATCH_HEADER_BYTES: usize = 61;
/// The attributes, the timestamp delta and the offset delta of a batch's first record.
const RECORD_PREFIX_BYTES: usize = 3;

#[derive(Default)]
pub(crate) struct Limits {
    are_known: AtomicBool,
    topics: Mutex<BTreeMap<TopicId, TopicLimits>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicLimits {
    /// `message.timestamp.before.max.ms`.
    pub(crate) max_age: i64,
    /// `message.timestamp.after.max.ms`.
    pub(crate) max_lead: i64,
    /// `max.message.bytes`, unless compression makes the size of a batch unpredictable.
    pub(crate) max_bytes: Option<usize>,
    pub(crate) needs_key: bool,
}

impl Limits {
    pub(crate) fn are_known(&self) -> bool {
        self.are_known.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self, topics: BTreeMap<TopicId, TopicLimits>) {
        *lock(&self.topics) = topics;
        self.are_known.store(true, Ordering::Release);
    }

    /// Fails if the topic of `record`, which is called `name`, would refuse it.
    pub(crate) fn check(&self, name: &str, record: &Outgoing) -> Result<()> {
        let Some(limits) = self.of(record.topic) else { return Ok(()) };
        match limits.max_bytes {
            Some(limit) if batch_bytes(record) > limit => Err(refusal(name, format!("it exceeds max.message.bytes ({limit})"))),
            _ if limits.needs_key && record.key.is_none() => Err(refusal(name, "the topic is compacted, and the record has no key".into())),
            _ => self.check_time(record.topic, name, record.timestamp),
        }
    }

    pub(crate) fn check_time(&self, topic: TopicId, name: &str, timestamp: i64) -> Result<()> {
        let (Some(limits), lead) = (self.of(topic), timestamp.saturating_sub(wall_clock())) else { return Ok(()) };
        let option = match () {
            () if lead > limits.max_lead => "message.timestamp.after.max.ms",
            () if lead.saturating_neg() > limits.max_age => "message.timestamp.before.max.ms",
            () => return Ok(()),
        };
        Err(refusal(name, format!("its timestamp {timestamp} is beyond {option}")))
    }

    fn of(&self, topic: TopicId) -> Option<TopicLimits> {
        self.are_known().then(|| lock(&self.topics).get(&topic).copied()).flatten()
    }
}

/// The size of an uncompressed batch that has only `record`.
fn batch_bytes(record: &Outgoing) -> usize {
    // A zigzag varint has 7 bits in each byte, one of which is the sign. The length of null, -1, takes one byte as 0 does.
    let varint = |number: usize| (usize::BITS - number.leading_zeros()) as usize / 7 + 1;
    let field = |length: usize| varint(length) + length;
    let nullable = |bytes: Option<&[u8]>| field(bytes.map_or(0, <[u8]>::len));
    let headers = record.headers.iter().map(|(name, value)| field(name.len()) + nullable(value)).sum::<usize>();
    let stamp = record.stamp.map_or(0, |_| field(Stamp::HEADER.len()) + field(Stamp::BYTES));
    let count = record.headers.iter().count() + usize::from(record.stamp.is_some());
    let payload = nullable(record.key.as_deref()) + nullable(record.value.as_deref()) + varint(count) + headers + stamp;
    BATCH_HEADER_BYTES + field(RECORD_PREFIX_BYTES + payload)
}

fn refusal(topic: &str, reason: String) -> Error {
    Error::new(ErrorKind::Processing, format!("topic {topic} refuses a record: {reason}"))
}

//! The cause headers of a dead letter (KIP-1191).

use std::str::FromStr;

use milena_client::{ConsumerRecord, TopicPartition};

use crate::failure::{Failure, Result};

const PREFIX: &str = "__dlq.errors.";
/// A replayed record is due at once. A malformed delay would also send it straight back.
const DELAY_HEADERS: [&[u8]; 2] = [b"milena.deliver.at", b"milena.delay.ms"];

pub(super) struct Cause {
    pub(super) source: TopicPartition,
    pub(super) offset: i64,
    pub(super) delivery_count: Option<u16>,
    pub(super) message: Option<String>,
}

impl Cause {
    pub(super) fn of(letter: &ConsumerRecord) -> Result<Self> {
        let invalid = |name| Failure::Rejected(format!("the header {PREFIX}{name} is missing or malformed"));
        let topic: String = parsed(letter, "topic").filter(|topic: &String| !topic.is_empty()).ok_or_else(|| invalid("topic"))?;
        let partition = parsed(letter, "partition").filter(|index: &i32| *index >= 0).ok_or_else(|| invalid("partition"))?;
        Ok(Self {
            source: TopicPartition::new(topic, partition),
            offset: parsed(letter, "offset").filter(|offset: &i64| *offset >= 0).ok_or_else(|| invalid("offset"))?,
            delivery_count: parsed(letter, "delivery.count"),
            message: parsed(letter, "message"),
        })
    }
}

pub(super) fn belongs_to(letter: &ConsumerRecord, group: &str) -> bool {
    header(letter, "group") == Some(group.as_bytes())
}

/// Whether the dead letter has anything of its record. Without `errors.deadletterqueue.copy.record.enable`, it has only the cause.
pub(super) fn has_copy(letter: &ConsumerRecord) -> bool {
    letter.key().is_some() || letter.value().is_some() || letter.headers().any(|(name, _)| !name.starts_with(PREFIX.as_bytes()))
}

pub(super) fn is_replayed(header: &[u8]) -> bool {
    !header.starts_with(PREFIX.as_bytes()) && !DELAY_HEADERS.contains(&header)
}

fn parsed<T: FromStr>(letter: &ConsumerRecord, name: &str) -> Option<T> {
    str::from_utf8(header(letter, name)?).ok()?.parse().ok()
}

/// The last value, because the broker appends its headers to those of the record.
fn header<'a>(letter: &'a ConsumerRecord, name: &str) -> Option<&'a [u8]> {
    letter.headers().filter(|(found, _)| found.strip_prefix(PREFIX.as_bytes()) == Some(name.as_bytes())).last()?.1
}

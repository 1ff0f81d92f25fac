//! The name of a partition.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::{Error, ErrorKind, Result};

/// A topic name and a partition index. Cloning does not allocate.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
}

impl TopicPartition {
    pub fn new(topic: impl AsRef<str>, partition: i32) -> Self {
        Self { topic: topic.as_ref().into(), partition }
    }

    pub fn topic(&self) -> &str {
        &self.topic
    }

    pub fn partition(&self) -> i32 {
        self.partition
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl fmt::Debug for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Refuses a name that no broker accepts. In a Metadata request, an overlong one would also fail the requests for other topics.
pub(crate) fn check_topic_name(name: &str) -> Result<()> {
    let legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if legal && (1..=249).contains(&name.len()) && name != "." && name != ".." {
        return Ok(());
    }
    let shown: String = name.chars().take(260).collect();
    Err(Error::new(
        ErrorKind::InvalidArgument,
        format!("invalid topic name {shown:?}: use 1 to 249 ASCII letters, digits, `.`, `_` or `-`"),
    ))
}

/// Checks that a response has the code 0 for each of the `requested` partitions. `error` converts another code, or ignores it.
/// A permanent error takes precedence over a retriable one.
pub(crate) fn check_each<'a>(
    requested: impl IntoIterator<Item = &'a TopicPartition>,
    codes: &BTreeMap<(&str, i32), i16>,
    error: impl Fn(i16) -> Option<Error>,
) -> Result<()> {
    let errors = requested.into_iter().filter_map(|partition| match codes.get(&(partition.topic(), partition.partition)) {
        Some(0) => None,
        Some(code) => Some(error(*code)?.about(partition)),
        None => Some(Error::new(ErrorKind::Protocol, "the response omits the partition").about(partition)),
    });
    errors.min_by_key(Error::is_retriable).map_or(Ok(()), Err)
}

/// Groups neighbouring entries of the same topic, the shape that requests need.
pub(crate) fn by_topic<'a, T>(entries: impl IntoIterator<Item = (&'a TopicPartition, T)>) -> Vec<(String, Vec<T>)> {
    let mut topics: Vec<(String, Vec<T>)> = Vec::new();
    for (partition, entry) in entries {
        match topics.last_mut() {
            Some((name, entries)) if name == partition.topic() => entries.push(entry),
            _ => topics.push((partition.topic().to_owned(), vec![entry])),
        }
    }
    topics
}

//! A record to send that owns its data.

use bytes::Bytes;

use super::ProducerRecord;
use crate::ConsumerRecord;

/// Like a [`ProducerRecord`], but it owns its data, so a function can return it and a channel can carry it. Clones share the bytes.
///
/// ```
/// use milena_client::OwnedRecord;
///
/// fn payment(order: u64) -> OwnedRecord {
///     OwnedRecord::new("orders").key(order.to_string()).value("paid").header("source", Some("web".into()))
/// }
/// assert_ne!(payment(1), payment(2));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct OwnedRecord {
    topic: String,
    partition: Option<i32>,
    timestamp: Option<i64>,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(Bytes, Option<Bytes>)>,
}

impl OwnedRecord {
    /// A record for `topic` whose key and value are null.
    pub fn new(topic: impl Into<String>) -> Self {
        Self { topic: topic.into(), partition: None, timestamp: None, key: None, value: None, headers: Vec::new() }
    }

    /// A record for `topic` with copies of the key, value, headers and timestamp of `record`. The partitioner chooses its partition.
    pub fn copy_of(topic: impl Into<String>, record: &ConsumerRecord) -> Self {
        let copy = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
        Self {
            timestamp: Some(record.timestamp()).filter(|timestamp| *timestamp >= 0),
            key: copy(record.key()),
            value: copy(record.value()),
            headers: record.headers().map(|(name, value)| (Bytes::copy_from_slice(name), copy(value))).collect(),
            ..Self::new(topic)
        }
    }

    /// Sets the key, from a `String`, a `Vec<u8>`, `Bytes` or a static string.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Overrides the partitioner.
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Milliseconds since 1970. The default is the time of the `send` call.
    pub fn timestamp(mut self, millis: i64) -> Self {
        self.timestamp = Some(millis);
        self
    }

    /// Adds a header. Headers keep their order, and a name may repeat.
    pub fn header(mut self, name: impl Into<String>, value: Option<Bytes>) -> Self {
        self.headers.push((name.into().into(), value));
        self
    }

    /// Like [`header`](Self::header), for a value that is not null.
    pub fn with_header(self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.header(name, Some(value.into()))
    }

    /// Borrows the record, to send it and keep it.
    pub fn as_record(&self) -> ProducerRecord<'_> {
        ProducerRecord {
            topic: &self.topic,
            partition: self.partition,
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: self.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect(),
        }
    }
}

//! The record that connectors and transforms exchange.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::sync::Arc;

use super::Data;

/// A record before it is serialized, or after it has been deserialized.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Record {
    pub topic: Arc<str>,
    /// For a source's record, `None` leaves the choice to the producer.
    pub partition: Option<i32>,
    /// The offset that a sink's record was consumed from. It is ignored in a source's record.
    pub offset: Option<i64>,
    /// Milliseconds since 1970. For a source's record, `None` means the time of sending.
    pub timestamp: Option<i64>,
    pub key: Data,
    pub value: Data,
    pub headers: Vec<Header>,
}

/// A record header. Names may repeat.
#[derive(Debug, Clone, PartialEq)]
pub struct Header {
    pub name: String,
    pub value: Data,
}

impl Record {
    /// A record with a null key. A null value without a schema, `Data::default()`, is a tombstone.
    pub fn new(topic: impl Into<Arc<str>>, value: Data) -> Self {
        Self { topic: topic.into(), partition: None, offset: None, timestamp: None, key: Data::default(), value, headers: Vec::new() }
    }

    #[must_use]
    pub fn with_key(mut self, key: Data) -> Self {
        self.key = key;
        self
    }
}

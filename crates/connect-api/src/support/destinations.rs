//! What the worker tells a source about the topics that its records reach.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;

use crate::{Record, Result};

#[async_trait]
pub trait Destinations: fmt::Debug + Send + Sync {
    /// What the connector's transforms would make of `record`.
    fn transform(&self, record: Record) -> Result<Option<Record>>;

    /// Creates the topic as a record would.
    async fn layout(&self, topic: Arc<str>) -> Result<TopicLayout>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicLayout {
    pub partitions: i32,
    /// `None` if the connector may not describe the topic's options.
    pub is_compacted: Option<bool>,
}

//! The deleted topics that a cluster still holds.

use milena_protocol::Uuid;
use serde::{Deserialize, Serialize};

/// The held topics that a user may see.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletedTopics {
    /// In the order of their deletion.
    pub topics: Vec<DeletedTopic>,
    /// How long a topic that is deleted now is held, by the options of the broker that has responded.
    pub period_ms: u64,
}

/// A topic that can be undeleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletedTopic {
    /// The name under which it was deleted.
    pub name: String,
    pub topic_id: [u8; 16],
    pub partitions: usize,
    pub deleted_at_ms: i64,
    pub purge_at_ms: i64,
    /// The brokers that have a replica of it.
    pub brokers: Vec<i32>,
}

impl DeletedTopic {
    /// The topic's ID as Kafka's tools print it.
    pub fn id(&self) -> String {
        Uuid(self.topic_id).to_string()
    }
}

//! Tells a source what becomes of a record before it sends that record.

use std::fmt;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use milena_client::Producer;
use milena_client::admin::Admin;
use milena_connect_api::support::{Destinations, Loss, TopicLayout};
use milena_support::lock;

use super::topic_creation::TopicCreation;
use crate::storage::topics;
use crate::transform::Chain;
use crate::{Record, Result};

pub(super) struct TaskDestinations {
    /// Transforms can have state, so these are not the task's own instances.
    pub(super) transforms: Mutex<Chain>,
    pub(super) creation: tokio::sync::Mutex<TopicCreation>,
    pub(super) producer: Producer,
    pub(super) admin: Admin,
}

#[async_trait]
impl Destinations for TaskDestinations {
    fn transform(&self, record: Record) -> Result<Option<Record>> {
        Loss::enter(&record.topic);
        lock(&self.transforms).apply(record).map_err(|(_, error)| error)
    }

    async fn layout(&self, topic: Arc<str>) -> Result<TopicLayout> {
        self.creation.lock().await.ensure(&topic).await?;
        let partitions = self.producer.partition_count(&topic).await?;
        let policy = topics::cleanup_policy(&self.admin, &topic).await?;
        Ok(TopicLayout { partitions, is_compacted: policy.map(|policy| policy.contains("compact")) })
    }
}

impl fmt::Debug for TaskDestinations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskDestinations").finish_non_exhaustive()
    }
}

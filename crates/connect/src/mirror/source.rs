//! `MirrorSourceConnector`: copies records, keeping their partition, timestamp and headers, and writes offset syncs.
//!
//! Its source partition is `{"cluster", "topic", "partition"}`, and its offset `{"offset"}`, the last copied record. In addition to
//! Kafka's format, the offset has `topic_id` and `target_topic_id`, by which a recreated topic or copy is recognized, and
//! `target_offset` and `repeating`, which tell how many records a restart may repeat.

mod task;

use async_trait::async_trait;
use serde_json::Value as Json;

use self::task::Task;
use super::flow::{CLUSTERS, End, Flow, OFFSET_SYNCS, TOPICS};
use super::metadata;
use crate::runtime::halts::SKIP_RECORDS;
use crate::{Config, Connector, Error, Key, Kind, Planner, Problem, Result, Source, SourceConnector, SourceOffsets, TaskContext};

pub(super) const ASSIGNED_PARTITIONS: &str = "task.assigned.partitions";
/// A JSON object with the reason for each topic whose copy could not be prepared. The first task shows them in its status.
pub(super) const REFUSED_TOPICS: &str = "task.refused.topics";

const OPTIONS: &[Key] = &[
    OFFSET_SYNCS,
    Key::with_default("offset.lag.max", Kind::NON_NEGATIVE, "100", "The most records between two offset syncs."),
    SKIP_RECORDS,
];

pub(super) struct MirrorSource {
    options: Vec<Key>,
    local: Config,
}

impl MirrorSource {
    pub(super) fn new(local: &Config) -> Self {
        Self { options: [CLUSTERS, TOPICS, metadata::OPTIONS, OPTIONS].concat(), local: local.clone() }
    }
}

#[async_trait]
impl Connector for MirrorSource {
    fn options(&self) -> &[Key] {
        &self.options
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        Flow::problems(config, &self.local, &[End::Source, End::Target])
    }

    async fn plan(&self, config: &Config, planner: &Planner) -> Result<()> {
        metadata::maintain(&Flow::checked(config, &self.local)?, planner).await
    }
}

#[async_trait]
impl SourceConnector for MirrorSource {
    async fn start(&self, task: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>> {
        Ok(Box::new(Task::start(Flow::checked(&task.config, &self.local)?, &offsets, task.exactly_once).await?))
    }

    fn supports_exactly_once(&self, config: &Config) -> bool {
        Flow::new(config, &self.local).is_ok_and(|flow| flow.clients(End::Source).consumer.get("isolation.level") == Some("read_committed"))
    }

    fn isolates_partitions(&self) -> bool {
        true
    }

    fn check_offset(&self, _: &Config, partition: &Json, offset: &Json) -> Result<()> {
        if !(partition["cluster"].is_string() && partition["topic"].is_string() && partition["partition"].is_u64()) {
            return Err(Error::config("the partition needs cluster, topic and partition"));
        }
        last_copied(offset).map(drop)
    }
}

fn last_copied(offset: &Json) -> Result<i64> {
    offset["offset"]
        .as_i64()
        .filter(|offset| (-1..i64::MAX).contains(offset))
        .ok_or_else(|| Error::config("the offset needs an offset of -1 or more"))
}

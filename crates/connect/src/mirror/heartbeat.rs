//! `MirrorHeartbeatConnector`: writes a record to the target's `heartbeats` topic at an interval. Other flows copy that topic, so
//! the names of its copies show which clusters are upstream.

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep_until};

use super::flow::{CLUSTERS, End, Flow, HEARTBEATS, SECONDS};
use super::formats::heartbeat;
use crate::{
    Config, Connector, Key, Kind, Planner, Problem, Properties, Result, Source, SourceBatch, SourceConnector, SourceOffsets, TaskContext,
};

const OPTIONS: &[Key] = &[
    Key::with_default("emit.heartbeats.enabled", Kind::Boolean, "true", "Whether heartbeats are written."),
    Key::with_default("emit.heartbeats.interval.seconds", SECONDS, "1", "How often."),
    Key::with_default("heartbeats.topic.replication.factor", Kind::TOPIC_SIZE, "3", "Used when the topic is created."),
];

pub(super) struct MirrorHeartbeat {
    options: Vec<Key>,
    local: Config,
}

struct Task {
    flow: Flow,
    next: Instant,
}

impl MirrorHeartbeat {
    pub(super) fn new(local: &Config) -> Self {
        Self { options: [CLUSTERS, OPTIONS].concat(), local: local.clone() }
    }
}

#[async_trait]
impl Connector for MirrorHeartbeat {
    fn options(&self) -> &[Key] {
        &self.options
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        Flow::problems(config, &self.local, &[End::Target])
    }

    async fn plan(&self, config: &Config, planner: &Planner) -> Result<()> {
        let flow = Flow::new(config, &self.local)?;
        if flow.interval("emit.heartbeats").is_some() {
            flow.internal_topic(HEARTBEATS.to_owned(), HEARTBEATS)?.ensure(&flow.clients(End::Target).admin.admin()?).await?;
            planner.set_tasks(vec![Properties::new()]);
        }
        Ok(())
    }
}

#[async_trait]
impl SourceConnector for MirrorHeartbeat {
    async fn start(&self, task: TaskContext, _: SourceOffsets) -> Result<Box<dyn Source>> {
        Ok(Box::new(Task { flow: Flow::new(&task.config, &self.local)?, next: Instant::now() }))
    }
}

#[async_trait]
impl Source for Task {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        sleep_until(self.next.min(Instant::now() + timeout)).await;
        let mut batch = SourceBatch::default();
        if Instant::now() >= self.next {
            self.next = Instant::now() + self.flow.interval("emit.heartbeats").unwrap_or(timeout);
            batch.records.push(heartbeat(HEARTBEATS, [&self.flow.source, &self.flow.target], crate::wall_clock_ms())?);
        }
        Ok(batch)
    }
}

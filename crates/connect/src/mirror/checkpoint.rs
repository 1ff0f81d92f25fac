//! `MirrorCheckpointConnector`: translates the offsets of the source's groups, writes them as checkpoints, and can commit them in the
//! target. Each task takes the groups whose name hashes to it, so new groups need no new tasks.

mod own_topics;
mod task;

use async_trait::async_trait;

use self::task::Task;
pub(super) use self::task::start_offsets;
use super::flow::{CLUSTERS, End, Flow, OFFSET_SYNCS, SECONDS, TOPICS};
use crate::{
    Config, Connector, Error, Key, Kind, Planner, Problem, Properties, Result, Source, SourceConnector, SourceOffsets, TaskContext,
};

const OWN_TOPICS: Key = Key::with_default(
    "sync.group.offsets.own.topics.enabled",
    Kind::Boolean,
    "true",
    "Whether a group that reads the copies of the target's own topics gets offsets in those topics.",
);

const OPTIONS: &[Key] = &[
    OWN_TOPICS,
    Key::with_default("groups", Kind::Patterns, ".*", "The groups whose offsets are translated."),
    Key::with_default("groups.exclude", Kind::Patterns, "console-consumer-.*, connect-.*, __.*", "The groups to leave out."),
    Key::optional("group.filter.class", Kind::Choice(&["org.apache.kafka.connect.mirror.DefaultGroupFilter"]), "Only the default exists."),
    Key::with_default("refresh.groups.enabled", Kind::Boolean, "true", "Whether new groups are looked for."),
    Key::with_default("refresh.groups.interval.seconds", SECONDS, "600", "How often."),
    Key::with_default("emit.checkpoints.enabled", Kind::Boolean, "true", "Whether offsets are translated and checkpoints written."),
    Key::with_default("emit.checkpoints.interval.seconds", SECONDS, "60", "How often."),
    Key::with_default(
        "sync.group.offsets.enabled",
        Kind::Boolean,
        "false",
        "Whether checkpoints are committed for the target's inactive groups.",
    ),
    Key::with_default("sync.group.offsets.interval.seconds", SECONDS, "60", "How often."),
    OFFSET_SYNCS,
    Key::with_default("checkpoints.topic.replication.factor", Kind::TOPIC_SIZE, "3", "Used when the topic is created."),
];

pub(super) struct MirrorCheckpoint {
    options: Vec<Key>,
    local: Config,
}

impl MirrorCheckpoint {
    pub(super) fn new(local: &Config) -> Self {
        Self { options: [CLUSTERS, TOPICS, OPTIONS].concat(), local: local.clone() }
    }
}

#[async_trait]
impl Connector for MirrorCheckpoint {
    fn options(&self) -> &[Key] {
        &self.options
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        let mut problems = Flow::problems(config, &self.local, &[End::Source, End::Target]);
        for needed in ["emit.checkpoints.enabled", OFFSET_SYNCS.name] {
            if config.flag("sync.group.offsets.enabled") && !config.flag(needed) {
                problems.push(Problem::new(needed, Error::config(format_args!("sync.group.offsets.enabled needs {needed}"))));
            }
        }
        problems
    }

    async fn plan(&self, config: &Config, planner: &Planner) -> Result<()> {
        if Flow::checked(config, &self.local)?.interval("emit.checkpoints").is_some() {
            planner.set_tasks(vec![Properties::new(); planner.max_tasks()]);
        }
        Ok(())
    }
}

#[async_trait]
impl SourceConnector for MirrorCheckpoint {
    async fn start(&self, task: TaskContext, _: SourceOffsets) -> Result<Box<dyn Source>> {
        Ok(Box::new(Task::start(Flow::checked(&task.config, &self.local)?, task.task).await?))
    }
}

//! The status topic. It has text keys and JSON values, and null deletes an entry.
//!
//! | Key | Value |
//! | --- | --- |
//! | `status-connector-<name>`, `status-task-<name>-<n>` | [`Status`] |
//! | `status-topic-<topic>:connector-<name>` | `{"topic": {"name", "connector", "task", "discoverTimestamp"}}` |

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{Entry, Job, Replay, parse_json};
use crate::{Error, Result, wall_clock_ms};

#[derive(Debug, Default)]
pub(crate) struct StatusState {
    pub(crate) jobs: BTreeMap<Job, Status>,
    /// The topics that each connector has used.
    pub(crate) topics: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) state: State,
    pub(crate) trace: Option<String>,
    /// Absent if the trace describes a failure, as in Kafka Connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trace_kind: Option<TraceKind>,
    pub(crate) worker_id: String,
    pub(crate) generation: i32,
    pub(crate) version: Option<String>,
}

/// What a trace describes, if the job has not failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TraceKind {
    OutdatedTables,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum State {
    Unassigned,
    Running,
    Paused,
    Stopped,
    Failed,
    Restarting,
}

impl StatusState {
    /// The statuses of a connector and of its tasks, in that order.
    pub(crate) fn of(&self, connector: &str) -> impl Iterator<Item = (&Job, &Status)> {
        self.jobs.range(Job::new(connector, None)..=Job::new(connector, Some(u32::MAX)))
    }

    /// Tombstones for the topics that `connector` has used.
    pub(crate) fn forget_topics(&self, connector: &str) -> Vec<Entry> {
        self.topics.get(connector).into_iter().flatten().map(|topic| Entry::json(topic_key(connector, topic), &Json::Null)).collect()
    }
}

impl Replay for StatusState {
    fn replay(&mut self, _: i64, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let key = str::from_utf8(key).map_err(Error::data)?;
        if let Some((topic, connector)) = key.strip_prefix("status-topic-").and_then(|rest| rest.split_once(":connector-")) {
            let topics = self.topics.entry(connector.to_owned()).or_default();
            match value {
                Some(_) => topics.insert(topic.to_owned()),
                None => topics.remove(topic),
            };
            if topics.is_empty() {
                self.topics.remove(connector);
            }
            return Ok(());
        }
        let job = match (key.strip_prefix("status-connector-"), key.strip_prefix("status-task-")) {
            (Some(connector), _) => Job::new(connector, None),
            (_, Some(task)) => Job::parse_task(task).map(|(connector, task)| Job::new(connector, Some(task)))?,
            _ => return Err(Error::data("unknown key")),
        };
        match value {
            Some(value) => self.jobs.insert(job, parse_json(value)?),
            None => self.jobs.remove(&job),
        };
        Ok(())
    }
}

pub(crate) fn status_entry(job: &Job, status: Option<&Status>) -> Entry {
    Entry::json(format!("status-{}-{job}", if job.task.is_some() { "task" } else { "connector" }), &json!(status))
}

pub(crate) fn topic_entry(job: &Job, topic: &str) -> Entry {
    let value = json!({ "topic": { "name": topic, "connector": job.connector, "task": job.task, "discoverTimestamp": wall_clock_ms() } });
    Entry::json(topic_key(&job.connector, topic), &value)
}

fn topic_key(connector: &str, topic: &str) -> String {
    format!("status-topic-{topic}:connector-{connector}")
}

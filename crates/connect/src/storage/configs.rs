//! The config topic. It has one partition, text keys and JSON values.
//!
//! | Key | Value |
//! | --- | --- |
//! | `connector-<name>` | `{"properties": {...}}`; null deletes the connector |
//! | `task-<name>-<n>` | `{"properties": {...}}`; counts only after the next commit record |
//! | `commit-<name>` | `{"tasks": n}` |
//! | `target-state-<name>` | `{"state": "STARTED" or "PAUSED", "state.v2": the same, or "STOPPED"}` |
//! | `tasks-fencing-<name>` | `{"task-count": n}`: the producers of earlier tasks are fenced, and `n` tasks may start |
//! | `restart-connector-<name>` | `{"include-tasks": bool, "only-failed": bool}`; Milena adds `"task": n` to restart one task |
//! | `output-version-<name>` | An [`OutputRecord`], for the migration. Only Milena has it; other workers log and skip it. |
//! | `logger-cluster-<logger>` | `{"level": "DEBUG"}` |

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{Entry, Job, Replay, parse_json};
use crate::config::properties_from_json;
use crate::migration::OutputRecord;
use crate::{Error, Properties, Result, stable_hash};

/// The task option that ties a task's configuration to the connector configuration it was planned for.
pub(crate) const FINGERPRINT: &str = "task.connector.fingerprint";
/// Requests are dropped if this many more arrive before the worker has seen them.
const MAX_REQUESTS: usize = 1024;

#[derive(Default)]
pub(crate) struct ConfigState {
    /// The offset after the last record.
    pub(crate) end: i64,
    pub(crate) connectors: BTreeMap<String, StoredConnector>,
    /// Kept apart from `connectors`, because compaction can leave these records before the connector's own.
    tasks: BTreeMap<String, TaskSet>,
    targets: BTreeMap<String, Target>,
    uncommitted: BTreeMap<String, BTreeMap<u32, Properties>>,
    /// The task count and offset of the last fencing record. It outlives the connector, whose name may be used again.
    fenced: BTreeMap<String, (u32, i64)>,
    outputs: BTreeMap<String, OutputRecord>,
    pub(crate) requests: VecDeque<(i64, Request)>,
}

pub(crate) struct StoredConnector {
    pub(crate) config: Properties,
    /// The offset of its record.
    pub(crate) version: i64,
    fingerprint: String,
}

pub(crate) struct TaskSet {
    pub(crate) configs: Vec<Properties>,
    /// The offset of the commit record.
    pub(crate) generation: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Target {
    #[default]
    Started,
    Paused,
    Stopped,
}

/// A record that asks the running workers to act once.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    Restart(String, Restart),
    LogLevel { logger: String, level: String },
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct Restart {
    pub(crate) include_tasks: bool,
    pub(crate) only_failed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) task: Option<u32>,
}

impl Restart {
    pub(crate) fn covers(self, task: Option<u32>, failed: bool) -> bool {
        (task == self.task || self.include_tasks) && (failed || !self.only_failed)
    }
}

impl ConfigState {
    pub(crate) fn target(&self, connector: &str) -> Target {
        self.targets.get(connector).copied().unwrap_or_default()
    }

    pub(crate) fn output(&self, connector: &str) -> Option<OutputRecord> {
        self.outputs.get(connector).copied()
    }

    pub(crate) fn task_configs(&self, connector: &str) -> &[Properties] {
        self.tasks.get(connector).map_or(&[], |tasks| &tasks.configs)
    }

    /// The tasks, if they were planned for the connector's current configuration.
    pub(crate) fn current_tasks(&self, connector: &str) -> Option<&TaskSet> {
        let fingerprint = &self.connectors.get(connector)?.fingerprint;
        self.tasks.get(connector).filter(|tasks| tasks.configs.iter().all(|config| config.get(FINGERPRINT) == Some(fingerprint)))
    }

    /// If the last tasks still await their fencing record: their generation, and how many earlier tasks may have producers.
    pub(crate) fn unfenced(&self, connector: &str) -> Option<(i64, u32)> {
        let (count, offset) = self.fenced.get(connector).copied().unwrap_or((0, -1));
        self.tasks.get(connector).filter(|tasks| tasks.generation > offset).map(|tasks| (tasks.generation, count))
    }

    pub(crate) fn jobs(&self) -> BTreeSet<Job> {
        let jobs = self
            .connectors
            .keys()
            .flat_map(|name| (0..).zip(self.task_configs(name)).map(|(task, _)| Some(task)).chain([None]).map(|task| Job::new(name, task)));
        jobs.collect_by_insert()
    }

    pub(crate) fn has(&self, job: &Job) -> bool {
        self.connectors.contains_key(&job.connector)
            && job.task.is_none_or(|task| (task as usize) < self.task_configs(&job.connector).len())
    }

    /// An incomplete set is what compaction leaves of an interrupted update. The connector then plans its tasks again.
    fn commit_tasks(&mut self, connector: &str, count: u32, generation: i64) {
        let mut uncommitted = self.uncommitted.remove(connector).unwrap_or_default();
        let configs: Option<_> = (0..count).map(|task| uncommitted.remove(&task)).collect();
        self.tasks.insert(connector.to_owned(), TaskSet { configs: configs.unwrap_or_default(), generation });
    }

    fn request(&mut self, offset: i64, request: Request) {
        if self.requests.len() == MAX_REQUESTS {
            self.requests.pop_front();
        }
        self.requests.push_back((offset, request));
    }
}

impl Replay for ConfigState {
    fn replay(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        self.end = offset + 1;
        let key = str::from_utf8(key).map_err(Error::data)?;
        let Some(bytes) = value else {
            if let Some(name) = key.strip_prefix("connector-") {
                self.connectors.remove(name);
                self.tasks.remove(name);
                self.uncommitted.remove(name);
            } else if let Some(name) = key.strip_prefix("target-state-") {
                self.targets.remove(name);
            } else if let Some(name) = key.strip_prefix("output-version-") {
                self.outputs.remove(name);
            }
            return Ok(());
        };
        let value: Json = parse_json(bytes)?;
        if let Some(name) = key.strip_prefix("connector-") {
            let config = properties_from_json(&value["properties"])?;
            self.connectors.insert(name.to_owned(), StoredConnector { fingerprint: fingerprint(&config), config, version: offset });
        } else if let Some(task) = key.strip_prefix("task-") {
            let (name, task) = Job::parse_task(task)?;
            self.uncommitted.entry(name.to_owned()).or_default().insert(task, properties_from_json(&value["properties"])?);
        } else if let Some(name) = key.strip_prefix("commit-") {
            self.commit_tasks(name, field(&value, "tasks")?, offset);
        } else if let Some(name) = key.strip_prefix("target-state-") {
            self.targets.insert(name.to_owned(), field(&value, "state.v2").or_else(|_| field(&value, "state"))?);
        } else if let Some(name) = key.strip_prefix("tasks-fencing-") {
            self.fenced.insert(name.to_owned(), (field::<u16>(&value, "task-count")?.into(), offset));
        } else if let Some(name) = key.strip_prefix("restart-connector-") {
            self.request(offset, Request::Restart(name.to_owned(), parse_json(bytes)?));
        } else if let Some(name) = key.strip_prefix("output-version-") {
            self.outputs.insert(name.to_owned(), parse_json(bytes)?);
        } else if let Some(logger) = key.strip_prefix("logger-cluster-") {
            self.request(offset, Request::LogLevel { logger: logger.to_owned(), level: field(&value, "level")? });
        } else if key != "session-key" {
            return Err(Error::data("unknown key"));
        }
        Ok(())
    }
}

pub(crate) fn connector_entry(name: &str, config: Option<&Properties>) -> Entry {
    Entry::json(format!("connector-{name}"), &config.map_or(Json::Null, |config| json!({ "properties": config })))
}

pub(crate) fn target_entry(name: &str, target: Option<Target>) -> Entry {
    let value = |target| json!({ "state": if target == Target::Stopped { Target::Paused } else { target }, "state.v2": target });
    Entry::json(format!("target-state-{name}"), &target.map_or(Json::Null, value))
}

pub(crate) fn output_entry(name: &str, record: Option<OutputRecord>) -> Entry {
    Entry::json(format!("output-version-{name}"), &record.map_or(Json::Null, OutputRecord::to_json))
}

pub(crate) fn task_entries(name: &str, configs: &[Properties]) -> Vec<Entry> {
    let tasks =
        configs.iter().enumerate().map(|(task, config)| Entry::json(format!("task-{name}-{task}"), &json!({ "properties": config })));
    tasks.chain([Entry::json(format!("commit-{name}"), &json!({ "tasks": configs.len() }))]).collect()
}

pub(crate) fn fencing_entry(name: &str, task_count: usize) -> Entry {
    Entry::json(format!("tasks-fencing-{name}"), &json!({ "task-count": task_count }))
}

pub(crate) fn restart_entry(name: &str, restart: Restart) -> Entry {
    Entry::json(format!("restart-connector-{name}"), &json!(restart))
}

pub(crate) fn log_level_entry(logger: &str, level: &str) -> Entry {
    Entry::json(format!("logger-cluster-{logger}"), &json!({ "level": level }))
}

/// The stored configuration of a task: the connector's, with unresolved placeholders, and what the connector planned for the task.
pub(crate) fn task_config(connector: &Properties, planned: &Properties) -> Properties {
    let mut config = connector.clone();
    config.extend(planned.clone());
    config.insert(FINGERPRINT.to_owned(), fingerprint(connector));
    config
}

fn fingerprint(config: &Properties) -> String {
    format!("{:016x}", stable_hash(config.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()])))
}

fn field<'a, T: Deserialize<'a>>(value: &'a Json, name: &str) -> Result<T> {
    T::deserialize(&value[name]).map_err(|_| Error::data(format_args!("the field {name} is missing or invalid")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::properties;

    fn replayed(entries: &[Entry]) -> ConfigState {
        let mut state = ConfigState::default();
        (0..).zip(entries).for_each(|(offset, entry)| state.replay(offset, &entry.key, entry.value.as_deref()).unwrap());
        state
    }

    #[test]
    fn tasks_count_after_their_commit_and_for_one_connector_configuration() {
        let (old, new) = (properties(&[("a", "1")]), properties(&[("a", "2")]));
        let mut entries = vec![connector_entry("c-1", Some(&old))];
        entries.extend(task_entries("c-1", &vec![task_config(&old, &Properties::new()); 2]));
        assert_eq!(replayed(&entries[..3]).jobs().len(), 1);
        assert_eq!(replayed(&entries).current_tasks("c-1").unwrap().configs.len(), 2);
        assert_eq!(replayed(&entries).unfenced("c-1"), Some((3, 0)));

        entries.extend([fencing_entry("c-1", 2), connector_entry("c-1", Some(&new))]);
        assert!(replayed(&entries).current_tasks("c-1").is_none());
        assert_eq!(replayed(&entries).unfenced("c-1"), None);

        // Compaction has removed the first connector record, and a task record of an interrupted update.
        let compacted = replayed(&entries[2..]);
        assert_eq!((compacted.jobs().len(), compacted.task_configs("c-1").len()), (1, 0));
    }

    #[test]
    fn malformed_records_change_nothing() {
        let mut state = ConfigState::default();
        for (key, value) in [("connector-c", "{"), ("connector-c", "[]"), ("task-c", "{}"), ("commit-c", r#"{"tasks":-1}"#), ("other", "1")]
        {
            assert!(state.replay(0, key.as_bytes(), Some(value.as_bytes())).is_err(), "{key} {value}");
        }
        state.replay(1, b"commit-c", Some(br#"{"tasks":4000000000}"#)).unwrap();
        assert!(state.jobs().is_empty());
    }
}

//! What source and sink connectors share: their options, and the division of their work into tasks.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;

use crate::support::Destinations;
use crate::{Config, Key, Problem, Properties, Result};

/// A kind of connector. One instance serves all connectors of its class, so it holds no state of theirs.
///
/// Implement [`SourceConnector`](crate::SourceConnector) or [`SinkConnector`](crate::SinkConnector) as well.
#[async_trait]
pub trait Connector: Send + Sync + 'static {
    /// The connector's own options. The worker checks them before it accepts a configuration, and fills in their defaults.
    fn options(&self) -> &[Key];

    /// The defaults that follow from the options in `config`, which has no defaults yet. They apply to the connector, and to those of
    /// its converters that have an option of that name.
    #[doc(hidden)]
    fn implied_options(&self, _config: &Config) -> Vec<(&'static str, &'static str)> {
        Vec::new()
    }

    /// Further checks, such as those across options. It is called only if each of the [`options`](Self::options) is valid.
    async fn validate(&self, _config: &Config) -> Vec<Problem> {
        Vec::new()
    }

    /// Checks that contact the external system. Only the REST API's `config/validate` calls it, for a configuration without other
    /// problems, so a connector can still be created during an outage.
    async fn probe(&self, _config: &Config) -> Vec<Problem> {
        Vec::new()
    }

    /// Divides the work with [`Planner::set_tasks`]. It runs on one worker, and again after a change of configuration or a failure.
    ///
    /// It may return at once, or keep watching the external system and set other tasks later. It is cancelled when the connector
    /// stops or pauses. The default is `tasks.max` identical tasks for a sink, and one task for a source.
    async fn plan(&self, _config: &Config, planner: &Planner) -> Result<()> {
        planner.set_tasks(vec![Properties::new(); planner.default_tasks]);
        Ok(())
    }
}

/// Receives the tasks of one connector.
#[derive(Debug)]
pub struct Planner {
    max_tasks: usize,
    default_tasks: usize,
    tasks: watch::Sender<Option<Vec<Properties>>>,
}

impl Planner {
    #[doc(hidden)]
    pub fn new(max_tasks: usize, default_tasks: usize, tasks: watch::Sender<Option<Vec<Properties>>>) -> Self {
        Self { max_tasks, default_tasks, tasks }
    }

    /// `tasks.max`. The connector fails if it sets more tasks.
    pub fn max_tasks(&self) -> usize {
        self.max_tasks
    }

    /// Sets one task for each element. A task's configuration is that of the connector, overridden by the element.
    ///
    /// If the list differs from the previous one, all tasks restart. The elements are stored in the config topic as they are, so do
    /// not copy secrets into them.
    pub fn set_tasks(&self, tasks: Vec<Properties>) {
        self.tasks.send_replace(Some(tasks));
    }
}

/// Identifies a task and carries its options.
#[derive(Debug)]
#[non_exhaustive]
pub struct TaskContext {
    pub connector: String,
    /// The index in the list given to [`Planner::set_tasks`].
    pub task: u32,
    pub config: Config,
    /// Whether the worker writes a source's records and offsets in transactions.
    pub exactly_once: bool,
    /// How long the task can stand still before another may take its place.
    #[doc(hidden)]
    pub lease: Option<Duration>,
    /// For a source that runs in a worker.
    #[doc(hidden)]
    pub destinations: Option<Arc<dyn Destinations>>,
}

impl TaskContext {
    /// The context of a task without exactly-once delivery, for example in a connector's tests.
    pub fn new(connector: impl Into<String>, task: u32, config: Config) -> Self {
        Self { connector: connector.into(), task, config, exactly_once: false, lease: None, destinations: None }
    }
}

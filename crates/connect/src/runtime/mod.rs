//! Runs connectors and tasks.
//!
//! Workers do not call each other. Any worker writes a request to the config topic, and every worker reacts to what it reads there.
//! The group leader only assigns jobs, that is, connectors and tasks.
//!
//! Reading order: `settings` and `setup` (options); `member`, `lease` and `assignor` (which jobs run here); `supervisor` and `job` (their
//! threads); `planning`, `source_task` and `sink_task` (what the threads do); `halts` and `gaps` (stopped partitions);
//! `publisher` (statuses); `control`, `offsets` and `metrics` (what the REST API calls).

mod assignor;
pub(crate) mod control;
mod dead_letters;
mod destinations;
pub(crate) mod gaps;
pub(crate) mod halts;
pub(crate) mod ignored;
mod job;
pub(crate) mod lease;
mod locations;
pub(crate) mod log_levels;
pub(crate) mod member;
pub(crate) mod metrics;
pub(crate) mod offsets;
mod pipeline;
mod planning;
#[cfg(feature = "iceberg")]
pub(crate) mod probe;
pub(crate) mod publisher;
pub(crate) mod settings;
pub(crate) mod setup;
mod sink_task;
mod source_metrics;
mod source_task;
pub(crate) mod stamp;
pub(crate) mod supervisor;
mod topic_creation;
pub(crate) mod troubles;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI32, Ordering};

use milena_client::admin::Admin;
use tokio::sync::{Mutex, watch};

use self::log_levels::LogLevels;
use self::settings::Settings;
use crate::Plugins;
use crate::storage::configs::ConfigState;
use crate::storage::offsets::OffsetStore;
use crate::storage::statuses::{State, Status, StatusState, TraceKind};
use crate::storage::{Job, Log};

/// In the status of a job or partition that is not retried any more.
const GIVEN_UP: &str = "errors.restart.max.attempts is used up";

/// The version of the worker and of its plugins.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What the parts of a worker share.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) plugins: Plugins,
    pub(crate) audit: milena_admin::audit::Reporter,
    pub(crate) worker_id: String,
    pub(crate) cluster_id: String,
    pub(crate) configs: Log<ConfigState>,
    pub(crate) statuses: Log<StatusState>,
    pub(crate) offsets: OffsetStore,
    pub(crate) log_levels: LogLevels,
    pub(crate) metrics: metrics::Metrics,
    /// The statuses of this worker's jobs, which `publisher` copies to `statuses`.
    pub(crate) local: watch::Sender<BTreeMap<Job, Status>>,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) generation: AtomicI32,
    pub(crate) lease: lease::Lease,
    /// Makes this worker's changes to connectors take turns.
    pub(crate) control: Mutex<()>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    Starting,
    Healthy,
    Unhealthy(String),
}

impl Shared {
    fn report(&self, job: &Job, state: State, trace: Option<String>) {
        self.report_kind(job, state, trace, None);
    }

    fn report_kind(&self, job: &Job, state: State, trace: Option<String>, trace_kind: Option<TraceKind>) {
        let (worker_id, generation) = (self.worker_id.clone(), self.generation.load(Ordering::Relaxed));
        let status = Status { state, trace, trace_kind, worker_id, generation, version: Some(VERSION.to_owned()) };
        self.local.send_modify(|local| drop(local.insert(job.clone(), status)));
    }
}

/// The ID of the cluster that `admin` connects to.
pub(crate) async fn cluster_id(admin: Admin) -> crate::Result<String> {
    Ok(admin.describe_cluster().await.map_err(|error| crate::Error::from(error).context("cannot reach bootstrap.servers"))?.id)
}

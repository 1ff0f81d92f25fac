//! The dedicated mode: one distributed worker for each flow of an `mm2.properties` file. A flow whose target cannot be reached keeps
//! trying, without holding up the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_support::CollectByInsert;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::compare::{self, Comparison};
use super::file::{CHECKPOINT, File, HEARTBEAT, Plan, SOURCE};
use super::monitor;
use crate::rest::Listeners;
use crate::runtime::Shared;
use crate::worker::Compiled;
use crate::{Error, ErrorKind, OwnedTask, Properties, Result, Worker};

/// How long `start` waits for a flow, so that it can return the mistakes in its options.
const START_WAIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs the flows of a MirrorMaker 2 configuration. Processes with the same configuration share the work.
#[derive(Debug)]
pub struct MirrorMaker {
    flows: watch::Sender<Flows>,
    /// Closed to stop the flows.
    stop: watch::Sender<()>,
    tasks: Vec<OwnedTask<()>>,
    url: Option<String>,
    _listeners: Vec<OwnedTask<()>>,
}

/// By name, such as `A->B`.
pub(super) type Flows = BTreeMap<String, FlowState>;

pub(super) enum FlowState {
    Starting,
    /// The last attempt to start has failed, and another follows.
    Unreachable(Error),
    Running(Arc<Shared>),
    Failed(Error),
}

impl MirrorMaker {
    /// Starts the flows into the clusters named in `targets`, or all flows if it is empty. A flow that takes longer than ten seconds
    /// goes on starting in the background.
    pub async fn start(properties: &Properties, targets: &[String]) -> Result<Self> {
        Self::boxed_start(properties, targets).await
    }

    #[inline(never)]
    fn boxed_start<'a>(properties: &'a Properties, targets: &'a [String]) -> Compiled<'a, Result<Self>> {
        Box::pin(Self::start_flows(properties, targets))
    }

    async fn start_flows(properties: &Properties, targets: &[String]) -> Result<Self> {
        let file = File::parse(properties)?;
        let plans = file.plans(targets)?;
        let flows = watch::Sender::new(plans.iter().map(|plan| (plan.name.clone(), FlowState::Starting)).collect_by_insert::<Flows>());
        let listeners = match file.listener_options()? {
            Some(config) => Some(Listeners::bind(&config).await.map_err(|error| error.context(monitor::LISTENERS))?),
            None => None,
        };
        let (stop, url) = (watch::Sender::new(()), listeners.as_ref().map(|listeners| listeners.url.clone()));
        let tasks = plans.into_iter().map(|plan| OwnedTask::spawn(run(plan, flows.clone(), stop.subscribe()))).collect();
        let _listeners = listeners.map(|listeners| listeners.serve_only(&monitor::routes(flows.subscribe()))).unwrap_or_default();
        let (mut states, maker) = (flows.subscribe(), Self { flows, stop, tasks, url, _listeners });
        let has_started = |flows: &Flows| failure(flows).is_some() || !flows.values().any(|state| matches!(state, FlowState::Starting));
        drop(timeout(START_WAIT, states.wait_for(has_started)).await);
        let Some(error) = failure(&states.borrow()) else { return Ok(maker) };
        maker.stop().await;
        Err(error)
    }

    /// Compares the copies in the clusters named in `targets`, or in all, with their sources. It only reads, and a mirror may be running.
    pub async fn compare(properties: &Properties, targets: &[String]) -> Result<Comparison> {
        let mut comparison = Comparison::default();
        for plan in File::parse(properties)?.plans(targets)? {
            boxed_comparison(&plan, &mut comparison).await.map_err(|error| error.context(&plan.name))?;
        }
        Ok(comparison)
    }

    /// The address of the first of `metrics.listeners`, such as `http://127.0.0.1:8083`.
    pub fn url(&self) -> Option<&str> {
        self.url.as_deref()
    }

    /// Like [`Worker::failure`], for any of the flows. It also resolves if no flow has been able to start.
    pub async fn failure(&self) -> Error {
        let mut flows = self.flows.subscribe();
        let failed = flows.wait_for(|flows| failure(flows).is_some()).await;
        failed.ok().and_then(|flows| failure(&flows)).expect("the mirror holds the sender")
    }

    /// Stops every flow, and waits for its tasks to commit their offsets.
    pub async fn stop(self) {
        drop(self.stop);
        for mut task in self.tasks {
            let _ = (&mut task.0).await;
        }
    }
}

#[inline(never)]
fn boxed_comparison<'a>(plan: &'a Plan, comparison: &'a mut Comparison) -> Compiled<'a, Result<()>> {
    Box::pin(compare::flow(plan, comparison))
}

fn failure(flows: &Flows) -> Option<Error> {
    let none_is_reachable = flows.values().all(|state| matches!(state, FlowState::Unreachable(_)));
    flows.iter().find_map(|(name, state)| match state {
        FlowState::Failed(error) => Some(error.clone().context(name)),
        FlowState::Unreachable(error) if none_is_reachable => Some(error.clone().context(name)),
        FlowState::Starting | FlowState::Unreachable(_) | FlowState::Running(_) => None,
    })
}

async fn run(plan: Plan, flows: watch::Sender<Flows>, mut stop: watch::Receiver<()>) {
    let report = |state| flows.send_modify(|flows| drop(flows.insert(plan.name.clone(), state)));
    let mut worker = None;
    let serve = async {
        loop {
            match start(&plan, &mut worker).await {
                Ok(worker) => {
                    report(FlowState::Running(worker.shared.clone()));
                    return worker.failure().await;
                }
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    tracing::error!(flow = plan.name, %error, "flow_start_failed");
                    report(FlowState::Unreachable(error));
                    sleep(RETRY_PAUSE).await;
                }
                Err(error) => return error,
            }
        }
    };
    tokio::select! {
        biased;
        _ = stop.changed() => {}
        error = serve => report(FlowState::Failed(error)),
    }
    if let Some(worker) = worker {
        worker.stop().await;
    }
}

/// Starts the worker unless an earlier call has, and stores the flow's connectors.
async fn start<'a>(plan: &Plan, worker: &'a mut Option<Worker>) -> Result<&'a Worker> {
    if worker.is_none() {
        let mut builder = Worker::builder(plan.worker.clone()).plugins(plan.plugins.clone());
        builder.embedded_id = Some(format!("{}@{}:{}", plan.name, crate::rest::host_name(), std::process::id()));
        *worker = Some(builder.distributed().await?);
    }
    let worker = worker.as_ref().expect("started above");
    for name in [SOURCE, CHECKPOINT, HEARTBEAT] {
        match plan.connectors.get(name) {
            Some(config) => drop(worker.shared.put_connector(name, config.clone()).await?),
            None if worker.shared.connector_config(name).is_ok() => worker.shared.delete_connector(name).await?,
            None => {}
        }
    }
    Ok(worker)
}

impl std::fmt::Debug for FlowState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Starting => f.write_str("Starting"),
            Self::Running(_) => f.write_str("Running"),
            Self::Unreachable(error) | Self::Failed(error) => error.fmt(f),
        }
    }
}

//! One sink in a worker of its own, without a REST API or internal topics, as `milena table` runs it.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use milena_http::prometheus::CONTENT_TYPE;
use milena_support::ByInsert;
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::rest::Listeners;
use crate::runtime::{Health, Shared, metrics, probe};
use crate::storage::statuses::State as JobState;
use crate::worker::Compiled;
use crate::{Config, Error, OwnedTask, Properties, Result, Worker};

/// Nothing answers for the sink's health before the brokers have answered.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough for another probe of the brokers.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(4);
/// A run that is meant to end waits this long for brokers that do not serve its topic. A restart of one takes less.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

/// A running sink.
#[derive(Debug)]
pub struct SingleSink {
    worker: Worker,
    _listeners: Vec<OwnedTask<()>>,
    probe: probe::Probe,
}

impl SingleSink {
    /// Starts the sink that `connector` describes. `listener` is the URL for `/health` and `/metrics`.
    #[inline(never)]
    pub fn start(mut worker: Properties, connector: Properties, listener: Option<String>) -> Compiled<'static, Result<Self>> {
        Box::pin(async move {
            let listeners = bind(listener).await?;
            // A standalone worker requires the option, but this one opens no file.
            worker.insert("offset.storage.file.filename".to_owned(), "unused".to_owned());
            let mut builder = Worker::builder(worker);
            builder.embedded_id = Some(format!("{}:{}", crate::rest::host_name(), std::process::id()));
            let late =
                |_| Error::retriable(format_args!("the brokers have not answered within {START_TIMEOUT:?}; check --bootstrap-server"));
            let worker = timeout(START_TIMEOUT, builder.standalone()).await.map_err(late)??;
            let probe = match worker.put_connector(connector.clone()).await.and_then(|_| probe::start(worker.shared.clone(), &connector)) {
                Ok(probe) => probe,
                Err(error) => {
                    worker.stop().await;
                    return Err(error);
                }
            };
            Ok(Self { _listeners: serve(listeners, &worker.shared), worker, probe })
        })
    }

    /// Resolves when a task or one of its partitions has failed and is not retried any more.
    pub async fn failure(&self) -> Error {
        given_up(&self.worker.shared).await
    }

    /// Resolves when the sink has taken every record that its partitions had at their last fetch. [`Self::stop`] commits them.
    ///
    /// Fails if its topic does not exist, or the brokers have not served it for two minutes.
    pub async fn caught_up(&self) -> Result<()> {
        self.probe.require_topics().await?;
        let mut served_at = Instant::now();
        while !self.worker.shared.metrics.has_caught_up() {
            tokio::time::sleep(CATCH_UP_INTERVAL).await;
            match &*self.worker.shared.health.borrow() {
                Health::Unhealthy(reason) if served_at.elapsed() >= OUTAGE_TIMEOUT => {
                    return Err(Error::failed(format_args!("the sink could not read its topic for {OUTAGE_TIMEOUT:?}: {reason}")));
                }
                Health::Unhealthy(_) => {}
                Health::Starting | Health::Healthy => served_at = Instant::now(),
            }
        }
        Ok(())
    }

    /// Stops the sink, which first commits what it has. Fails unless it was able to.
    pub async fn stop(self) -> Result<()> {
        let shared = self.worker.shared.clone();
        let is_failing = shared.local.borrow().values().any(|status| status.state == JobState::Failed);
        self.worker.stop().await;
        let mut health = shared.health.subscribe();
        drop(timeout(RECOVERY_TIMEOUT, health.wait_for(|health| !matches!(health, Health::Unhealthy(_)))).await);
        if let Health::Unhealthy(reason) = &*health.borrow() {
            return Err(Error::failed(format_args!("the sink has stopped while it could not read its topic: {reason}")));
        }
        if is_failing || shared.metrics.has_failed_stop() {
            return Err(Error::failed(
                "the sink has stopped after a failure, which the log names; the next run writes the remaining records",
            ));
        }
        Ok(())
    }
}

/// Resolves with the cause when a job is not retried any more.
pub(crate) async fn given_up(shared: &Shared) -> Error {
    let mut statuses = shared.local.subscribe();
    loop {
        // A job records its trouble before it changes its status.
        statuses.mark_unchanged();
        if let Some((_, trouble)) = shared.metrics.troubles().into_iter().find(|(_, trouble)| trouble.is_given_up) {
            return Error::failed(trouble);
        }
        statuses.changed().await.expect("the worker holds the sender");
    }
}

pub(crate) async fn bind(url: Option<String>) -> Result<Option<Listeners>> {
    let Some(url) = url else { return Ok(None) };
    Listeners::bind(&Config::new(Properties::by_insert([("listeners".to_owned(), url)]), &[])).await.map(Some)
}

/// Serves `/health` and `/metrics`.
pub(crate) fn serve(listeners: Option<Listeners>, shared: &Arc<Shared>) -> Vec<OwnedTask<()>> {
    let routes = Router::new().route("/health", get(health)).route("/metrics", get(render)).with_state(shared.clone());
    listeners.iter().for_each(|listeners| tracing::info!(url = listeners.url, "metrics_listening"));
    listeners.map(|listeners| listeners.serve_only(&routes)).unwrap_or_default()
}

async fn health(State(shared): State<Arc<Shared>>) -> impl IntoResponse {
    let jobs = shared.local.borrow();
    let mut problems = Vec::from_iter(jobs.values().filter(|status| status.state == JobState::Failed).map(|status| status.trace.clone()));
    if problems.is_empty() && shared.metrics.has_failing_table() {
        problems.push(Some("the sink has committed no records since its last failure, which the log names".to_owned()));
    }
    let input = shared.health.borrow().clone();
    if let Health::Unhealthy(reason) = &input {
        problems.push(Some(reason.clone()));
    }
    let is_running = input == Health::Healthy && jobs.iter().any(|(job, status)| job.task.is_some() && status.state == JobState::Running);
    let (code, status) = match (problems.is_empty(), is_running) {
        (false, _) => (StatusCode::INTERNAL_SERVER_ERROR, "unhealthy"),
        (true, false) => (StatusCode::SERVICE_UNAVAILABLE, "starting"),
        (true, true) => (StatusCode::OK, "healthy"),
    };
    (code, axum::Json(json!({ "status": status, "problems": problems })))
}

async fn render(State(shared): State<Arc<Shared>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], metrics::render(&shared))
}

//! Starts and stops a worker.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::config::clients::Clients;
use crate::config::{parse_properties, properties_from_json, read_file};
use crate::rest::Listeners;
use crate::runtime::control::NewConnector;
use crate::runtime::log_levels::{ApplyLevels, LogLevels};
use crate::runtime::member::Member;
use crate::runtime::settings::{Mode, Settings};
use crate::runtime::supervisor::{Assigned, Supervisor};
use crate::runtime::{Health, Shared, publisher};
use crate::storage::Log;
use crate::storage::offsets::OffsetStore;
use crate::storage::topics::partition_count;
use crate::{Error, Json, OwnedTask, Plugins, Properties, Result};

/// A running worker. Dropping it stops its connectors and tasks without waiting for them, and without leaving its group.
///
/// ```no_run
/// # #[tokio::main] async fn main() -> milena_connect::Result<()> {
/// use milena_connect::{Worker, read_properties};
///
/// let worker = Worker::builder(read_properties("worker.properties".as_ref())?).standalone().await?;
/// worker.add_connector_file("source.properties".as_ref()).await?;
/// tokio::signal::ctrl_c().await.expect("signals can be handled");
/// worker.stop().await;
/// # Ok(()) }
/// ```
pub struct Worker {
    pub(crate) shared: Arc<Shared>,
    url: Option<String>,
    supervisor: Supervisor,
    /// The REST listeners and the status publisher.
    services: Vec<OwnedTask<()>>,
    /// Dropping the sender makes the task leave the group.
    member: Option<(oneshot::Sender<()>, OwnedTask<()>)>,
    failure: watch::Sender<Option<Error>>,
}

/// Chooses the plugins and the mode of a [`Worker`].
#[must_use]
pub struct WorkerBuilder {
    properties: Properties,
    plugins: Plugins,
    log_control: Option<(String, ApplyLevels)>,
    /// Set for a worker without a REST API, which has no address to be known by.
    pub(crate) embedded_id: Option<String>,
    /// Whether a distributed worker joins no group, and stores only its offsets.
    pub(crate) is_alone: bool,
}

/// A future whose code is compiled in this crate, and not again in each crate that awaits it.
pub(crate) type Compiled<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

impl WorkerBuilder {
    /// Replaces the [built-in plugins](Plugins::builtin).
    pub fn plugins(mut self, plugins: Plugins) -> Self {
        self.plugins = plugins;
        self
    }

    /// Enables `/admin/loggers`. `level` is the current root level, and `apply` receives `tracing` filter directives on each change.
    pub fn log_control(mut self, level: &str, apply: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.log_control = Some((level.to_owned(), Box::new(apply)));
        self
    }

    /// Starts a worker that keeps its connectors in memory and their source offsets in a file.
    pub async fn standalone(self) -> Result<Worker> {
        self.boxed_start(Mode::Standalone).await
    }

    /// Starts a worker that keeps its state in topics and shares the work with the others of its `group.id`.
    pub async fn distributed(self) -> Result<Worker> {
        self.boxed_start(Mode::Distributed).await
    }

    #[inline(never)]
    fn boxed_start(self, mode: Mode) -> Compiled<'static, Result<Worker>> {
        Box::pin(self.start(mode))
    }

    async fn start(self, mode: Mode) -> Result<Worker> {
        let mut settings = Settings::new(mode, &self.properties, &self.plugins)?;
        let listeners = if self.embedded_id.is_some() { None } else { Some(Listeners::bind(&settings.config).await?) };
        listeners.iter().filter(|_| settings.logs_in()).try_for_each(Listeners::require_login)?;
        let cluster = settings.connection().admin()?.describe_cluster().await;
        let cluster = cluster.map_err(|error| Error::from(error).context("cannot reach bootstrap.servers"))?;
        settings.add_brokers(&cluster.nodes);
        let admin = settings.connection().admin()?;
        let (configs, statuses, offsets) = match mode {
            // It runs only a sink, which has no source offsets.
            Mode::Standalone if self.embedded_id.is_some() => {
                (Log::in_memory(), Log::in_memory(), OffsetStore::new(Log::in_memory(), None))
            }
            Mode::Standalone => {
                let offsets = OffsetStore::in_file(settings.config.string("offset.storage.file.filename")?.as_ref()).await?;
                (Log::in_memory(), Log::in_memory(), offsets)
            }
            // Its connectors come from the command line, and have passwords. Transactions need the offsets in a topic.
            Mode::Distributed if self.is_alone => {
                let offsets = Log::open(&settings.internal_topic("offset")?, &Clients::uniform(settings.connection())).await?;
                (Log::in_memory(), Log::in_memory(), OffsetStore::new(offsets, None))
            }
            Mode::Distributed => {
                let (clients, topic) = (Clients::uniform(settings.connection()), settings.internal_topic("config")?);
                if let Some(count @ 2..) = partition_count(&admin, &topic.name).await? {
                    return Err(Error::config(format_args!(
                        "config.storage.topic must have one partition, but {} has {count}",
                        topic.name
                    )));
                }
                let configs = Log::open(&topic, &clients).await?;
                let statuses = Log::open(&settings.internal_topic("status")?, &clients).await?;
                (configs, statuses, OffsetStore::new(Log::open(&settings.internal_topic("offset")?, &clients).await?, None))
            }
        };
        configs.read_to_end().await?;
        statuses.read_to_end().await?;
        let shared = Shared {
            worker_id: listeners.as_ref().map(|listeners| listeners.worker_id.clone()).or(self.embedded_id).unwrap_or_default(),
            settings,
            plugins: self.plugins,
            audit: milena_admin::audit::Reporter::new(admin, "connect", matches!(mode, Mode::Standalone)),
            cluster_id: cluster.id,
            configs,
            statuses,
            offsets,
            log_levels: LogLevels::new(self.log_control),
            metrics: Default::default(),
            local: watch::Sender::default(),
            health: watch::Sender::new(Health::Starting),
            generation: 0.into(),
            lease: Default::default(),
            control: Default::default(),
        };
        Worker::start(Arc::new(shared), listeners, if self.is_alone { Mode::Standalone } else { mode }).await
    }
}

impl Worker {
    /// `properties` are the options of a Kafka Connect worker.
    pub fn builder(properties: Properties) -> WorkerBuilder {
        WorkerBuilder { properties, plugins: Plugins::builtin(), log_control: None, embedded_id: None, is_alone: false }
    }

    /// The address of the first REST listener, such as `http://127.0.0.1:8083`.
    pub fn url(&self) -> &str {
        self.url.as_deref().unwrap_or_default()
    }

    /// Validates `config`, and creates or updates the connector that its `name` option names.
    pub async fn put_connector(&self, config: Properties) -> Result<()> {
        let NewConnector { name, config, .. } = NewConnector::from_properties(config);
        Ok(self.shared.put_connector(&name, config).await.map(drop)?)
    }

    /// Creates a connector from a properties file, a JSON object of options, or the JSON body of `POST /connectors`.
    pub async fn add_connector_file(&self, path: &Path) -> Result<()> {
        let bytes = read_file(path)?;
        let about = |error: Error| error.context(path.display());
        let text = milena_config::decode_text(&bytes).ok();
        if let Some(problem) = text.as_deref().and_then(crate::config::text_before_json) {
            return Err(Error::file(path, format_args!("invalid JSON: {problem}")));
        }
        let connector = match text.filter(|text| text.trim_start().starts_with('{')) {
            None => NewConnector::from_properties(parse_properties(path, &bytes)?),
            Some(text) => {
                match serde_json::from_str::<Json>(&text).map_err(|error| Error::file(path, format_args!("invalid JSON: {error}")))? {
                    json if json["config"].is_object() => NewConnector::from_json(&json).map_err(about)?,
                    json => NewConnector::from_properties(properties_from_json(&json).map_err(about)?),
                }
            }
        };
        self.shared.create_connector(connector).await.map_err(|refusal| about(refusal.into()))
    }

    /// Resolves if the worker cannot go on, for example because it is not authorized to join its group. Call `stop` afterwards.
    pub async fn failure(&self) -> Error {
        let mut failure = self.failure.subscribe();
        failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone()).expect("the worker holds the sender")
    }

    /// Stops all connectors and tasks, which commit their offsets, and leaves the group.
    pub async fn stop(mut self) {
        match self.member.take() {
            Some((signal, mut task)) => {
                drop(signal);
                let _ = (&mut task.0).await;
            }
            None => self.supervisor.assign(Assigned::Jobs(BTreeSet::new())).await,
        }
        self.services.clear();
        tracing::info!(worker_id = self.shared.worker_id, "worker_stopped");
    }

    async fn start(shared: Arc<Shared>, listeners: Option<Listeners>, membership: Mode) -> Result<Self> {
        let (supervisor, failure) = (Supervisor::start(shared.clone()), watch::Sender::default());
        let member = match membership {
            Mode::Standalone => {
                supervisor.assign(Assigned::All).await;
                shared.health.send_replace(Health::Healthy);
                None
            }
            Mode::Distributed => {
                let (member, (signal, stop)) = (Member::new(shared.clone(), supervisor.clone())?, oneshot::channel());
                Some((signal, OwnedTask::spawn(take_part(shared.clone(), member, stop, failure.clone()))))
            }
        };
        let url = listeners.as_ref().map(|listeners| listeners.url.clone());
        let mut services = listeners.map(|listeners| listeners.serve(&shared)).unwrap_or_default();
        services.push(OwnedTask::spawn(publisher::run(shared.clone())));
        tracing::info!(worker_id = shared.worker_id, url, "worker_started");
        Ok(Self { shared, url, supervisor, services, member, failure })
    }
}

/// The jobs stop before the worker leaves, so that no other worker starts them too early.
async fn take_part(shared: Arc<Shared>, mut member: Member, stop: oneshot::Receiver<()>, failure: watch::Sender<Option<Error>>) {
    tokio::select! {
        biased;
        _ = stop => {}
        error = member.run() => {
            shared.health.send_replace(Health::Unhealthy(error.to_string()));
            failure.send_replace(Some(error));
        }
    }
    member.stop_jobs().await;
    if !matches!(timeout(shared.settings.flush_timeout, publisher::publish(&shared)).await, Ok(Ok(()))) {
        tracing::warn!("final_statuses_not_written");
    }
    member.leave().await;
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("id", &self.shared.worker_id).finish_non_exhaustive()
    }
}

impl fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerBuilder").field("plugins", &self.plugins).finish_non_exhaustive()
    }
}

//! A broker's life: from its directories to listening, and back to a clean stop.
//!
//! Start, in this order: directories are locked; listeners are bound, and that of the metrics serves; directories are formatted if they are empty, and taken
//! over from a Kafka; the node joins the metadata quorum and catches up; hosted partitions are opened; the broker is unfenced; then connections are taken.
//! Nothing is served before everything that was acknowledged can be read again. `membership` has the steps that involve the controller.
//!
//! Stop: leaderships move to other brokers; no new connection and no new request, what was begun is answered, partitions are closed, the
//! clean stop is noted last. A node without the broker role leaves the partitions in its log directories alone.

mod check;
mod cluster_events;
mod controller_listeners;
mod disk_watchdog;
mod initial_topics;
mod marker_delivery;
mod membership;
mod request_memory;
pub mod scrape;
mod share_queues;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use milena_config::broker::LOG_LEVEL;
use milena_config::{BrokerConfig, Listener as ListenerConfig};
use milena_control::cluster::{Cluster, NodeContext, RegisterError};
use milena_control::controller;
use milena_control::startup::lifecycle::{self, Claimed, Home, HomeError};
use milena_coordinator::Coordinator;
use milena_engine::replica::fetch_session::FetchSessions;
use milena_link::nodes::LocalNode;
use milena_network::listener::{Census, listen};
use milena_node::observability::loggers::Loggers;
use milena_node::observability::metrics_listener::{self, Exposed, Health, MetricsListenerError};
use milena_node::runtime::Compiled;
use milena_node::runtime::admission::Admission;
use milena_node::runtime::security::Security;
use milena_node::runtime::shutdown::Stop;
use milena_os::Os;
use milena_os::net::{BindError, ListenOptions, Listener};
use milena_requests::api::access::Access;
use milena_requests::api::client_telemetry::Telemetry;
use milena_requests::api::context::Broker;
use milena_requests::api::link_extension;
use milena_requests::api::quotas::Quotas;
use milena_requests::api::refused_batches::RefusedBatches;
use milena_storage::maintenance::Maintenance;
use milena_storage::maintenance::cleaner;
use milena_storage::maintenance::full_disk;
use milena_storage::maintenance::hosting;
use milena_storage::maintenance::mover;
use milena_storage::maintenance::opening::OpenError;
use milena_storage::maintenance::retention;
use milena_storage::maintenance::scrub;
use milena_storage::replica::Replicas;
pub use milena_storage::replica::closing::Stopped;
use milena_storage::replica::directory_failure;
use tokio::task::{JoinHandle, JoinSet};

pub use self::check::{check, check_with_warnings};
#[doc(hidden)]
pub use self::initial_topics::InitialTopic;
use crate::server::controller_listeners::ControllerListeners;
use crate::server::membership::Membership;
use crate::server::scrape::Scraper;

/// What a start waits for its resume points at most: a disk may hang.
const RESUME_POINTS_PATIENCE: Duration = Duration::from_secs(2);

/// Lets the tasks of a failed start release their ports and directories.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Why a broker does not start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Home(#[from] HomeError),
    #[error("the metadata quorum: {0}")]
    Controller(#[from] controller::StartError),
    #[error("listeners={listener}: cannot resolve the host: {source}")]
    NoAddress { listener: String, source: std::io::Error },
    #[error("listeners={listener}: {source}; use another port, or stop the other process")]
    Bind { listener: String, source: BindError },
    /// Not produced: every protocol is served.
    #[error("listeners={listener}: {protocol} is not served")]
    Protocol { listener: String, protocol: &'static str },
    #[error(transparent)]
    Metrics(#[from] MetricsListenerError),
    #[error("registering with the controller: {0}")]
    Register(#[from] RegisterError),
    #[error(transparent)]
    Storage(#[from] OpenError),
    #[error("{0}")]
    Failed(String),
}

/// A running broker.
#[derive(Debug)]
pub struct Server {
    broker: Arc<Broker>,
    home: Home,
    addresses: Vec<SocketAddr>,
    metrics_address: Option<SocketAddr>,
    listeners: Mutex<JoinSet<()>>,
    exposed: Arc<Exposed>,
    metrics: JoinSet<()>,
    controller: JoinHandle<()>,
    membership: Membership,
    controller_listeners: ControllerListeners,
}

/// Starts a broker; returns when clients can connect. To be called inside a tokio runtime.
pub async fn start(config: BrokerConfig, os: Os) -> Result<Server, StartError> {
    start_with_topics(config, os, Vec::new()).await
}

/// As [`start`]. A single node first creates those of `topics` that are missing.
#[doc(hidden)]
pub async fn start_with_topics(config: BrokerConfig, os: Os, topics: Vec<InitialTopic>) -> Result<Server, StartError> {
    match boxed_start(config.clone(), os.clone(), topics.clone()).await {
        // No partition has been served, and the second attempt discards the obsolete metadata log.
        Err(StartError::Failed(why)) if why.ends_with(controller::FOREIGN_HISTORY) => {
            os.clock.sleep(RESTART_PAUSE).await;
            boxed_start(config, os, topics).await
        }
        result => result,
    }
}

#[inline(never)]
fn boxed_start(config: BrokerConfig, os: Os, topics: Vec<InitialTopic>) -> Compiled<'static, Result<Server, StartError>> {
    Box::pin(start_once(config, os, topics))
}

async fn start_once(config: BrokerConfig, os: Os, topics: Vec<InitialTopic>) -> Result<Server, StartError> {
    let security = Security::load_at_startup(&os, &config).await.map_err(|error| StartError::Failed(error.to_string()))?;
    // Before the listeners: a broker that was killed has let go of its ports when it has of its directories, for which this waits.
    config.log_dirs.iter().chain([&config.metadata_log_dir]).for_each(|directory| os.disk.use_ballast(directory));
    let claimed = Claimed::new(&os, &config)?;
    // Before anything is changed: where a port is taken, the Kafka whose directories they are can start again.
    let bound = bind_all(&os, &config).await?;
    let exposed = Arc::new(Exposed::default());
    // Whoever watches sees the start too: it may have much to recover.
    let (metrics, metrics_address) = serve_metrics(&os, &config, &exposed, &security).await?;
    let home = claimed.open(&os, &config)?;
    let config = Arc::new(config);
    let (cluster, running) = Cluster::start_secured(&os, &config, &home, security).await?;
    let broker = Arc::new(assemble(config, os, &home, cluster)?);
    let controller = watch_controller(&broker.node, running);
    let controller_listeners = controller_listeners::start(&broker).await?;
    directory_failure::look_at_start(&broker.replicas).map_err(StartError::Failed)?;
    broker.replicas.check_all_space();
    let ports = bound.iter().map(|(listener, _, address)| (listener.name.clone(), address.port())).collect();
    let mut membership = Membership::join(&broker.replicas, ports).await?;
    broker.node.cluster.security.apply_dynamic_options().await.map_err(|error| StartError::Failed(error.to_string()))?;
    lifecycle::forget_clean_stop(&broker.node.os, &broker.node.config)?;
    let is_broker = broker.node.config.roles().broker;
    if is_broker {
        open_partitions(&broker)?;
    }
    let noted = note_resume_points(&broker.replicas);
    if is_broker {
        // First, because a replica does not lead in a directory that the broker does not register. What cannot be told now is told later.
        mover::tell_places(&broker.maintenance).await;
        membership.unfence(&broker.replicas).await?;
        initial_topics::create(&broker.node.cluster, topics).await?;
    }
    if let Some(Stop::Failed(why)) = broker.node.stopping.word() {
        return Err(StartError::Failed(why));
    }
    let census = Arc::new(Census::default());
    let scraper = expose(&broker, &census, &exposed)?;
    noted.await;
    let addresses = bound.iter().map(|(_, _, address)| *address).collect();
    let mut listeners = if is_broker { serve_partitions(&broker, bound, &census)? } else { JoinSet::new() };
    listeners.spawn(
        disk_watchdog::start(&broker.replicas, &scraper)
            .map_err(|error| StartError::Failed(format!("a thread that watches the disks: {error}")))?,
    );
    listeners.spawn(until_stopped(&broker.node, broker.node.cluster.security.clone().watch()));
    exposed.set_health(Health::Serving);
    Ok(Server {
        broker,
        membership,
        home,
        addresses,
        metrics_address,
        listeners: Mutex::new(listeners),
        exposed,
        metrics,
        controller,
        controller_listeners,
    })
}

fn open_partitions(broker: &Arc<Broker>) -> Result<(), OpenError> {
    broker.maintenance.open_partitions(|| host_partitions(broker))?;
    let repairs = broker.replicas.log_directories.repairs();
    let repairs = Some(repairs.to_string()).filter(|repairs| !repairs.is_empty());
    tracing::info!(repairs, "partitions_opened");
    Ok(())
}

/// Starts the listeners, replication and background maintenance.
fn serve_partitions(broker: &Arc<Broker>, bound: Vec<Bound>, census: &Arc<Census>) -> Result<JoinSet<()>, StartError> {
    let no_moves = |error: std::io::Error| StartError::Failed(format!("moves between log directories: {error}"));
    mover::resume_found(&broker.maintenance).map_err(no_moves)?;
    let mut tasks = JoinSet::new();
    for (listener, socket, address) in bound {
        tracing::info!(listener = %listener.name, %address, "listening");
        tasks.spawn(listen(Arc::clone(broker), Arc::from(listener.name), socket, Arc::clone(census)));
    }
    let coordinating = Arc::clone(broker);
    milena_replication::start(
        &broker.maintenance,
        &mut tasks,
        Box::new(move || coordinating.coordinator.follow_partitions(&coordinating.replicas)),
    );
    tasks.spawn(marker_delivery::run(Arc::clone(broker)));
    tasks.spawn(until_stopped(&broker.node, milena_link::run(link_environment(broker))));
    tasks.spawn(share_queues::run(Arc::clone(broker)));
    tasks.spawn(share_queues::prune_state(Arc::clone(broker)));
    tasks.spawn(retention::run(Arc::clone(&broker.maintenance)));
    let scrub = broker.node.os.worker("scrub", 1).map_err(|error| StartError::Failed(format!("the scrub thread: {error}")))?;
    tasks.spawn(until_stopped(&broker.node, scrub::run(Arc::clone(&broker.maintenance), scrub)));
    tasks.spawn(until_stopped(&broker.node, full_disk::run(Arc::clone(&broker.maintenance))));
    tasks.spawn(until_stopped(&broker.node, milena_storage::maintenance::held_topics::run(Arc::clone(&broker.maintenance))));
    let auditing = Arc::clone(broker);
    tasks.spawn(until_stopped(&broker.node, async move {
        tokio::join!(auditing.audit.flush(&auditing.node), milena_requests::audit::drain::run(&auditing.audit, &auditing.replicas));
    }));
    tasks.spawn(until_stopped(&broker.node, milena_storage::maintenance::tiering::run(Arc::clone(&broker.maintenance))));
    tasks.spawn(until_stopped(&broker.node, milena_storage::maintenance::strays::run(Arc::clone(&broker.replicas))));
    tasks.spawn(mover::report_offline_directories(Arc::clone(&broker.maintenance)));
    mover::start(&broker.maintenance, &mut tasks).map_err(no_moves)?;
    cleaner::start(&broker.maintenance, &mut tasks).map_err(|error| StartError::Failed(format!("a cleaner thread: {error}")))?;
    Ok(tasks)
}

fn link_environment(broker: &Arc<Broker>) -> milena_link::Environment {
    let serving = Arc::clone(broker);
    let local: LocalNode = Arc::new(move |request| {
        let broker = Arc::clone(&serving);
        Box::pin(async move { link_extension::serve(&broker, request).await })
    });
    let (replicas, links) = (Arc::clone(&broker.replicas), Arc::clone(&broker.links));
    milena_link::Environment {
        replicas,
        links,
        local,
        has_authorizer: broker.access.is_enabled(),
        allows_without_acl: broker.access.allows_without_acl(),
    }
}

fn until_stopped<T: Future<Output = ()>>(node: &Arc<NodeContext>, task: T) -> impl Future<Output = ()> + use<T> {
    let node = Arc::clone(node);
    async move {
        tokio::select! {
            biased;
            _ = node.stopping.begun() => {}
            () = task => {}
        }
    }
}

/// Begins to write where the next recovery may go on in each partition: a clean stop leaves nothing of that, and what follows may be a kill, after
/// which every active segment would be read whole. Returns who waits until it is written, which nobody does for long.
///
/// Where a partition could not be opened, what the checkpoints say of it stays as it is.
fn note_resume_points(replicas: &Arc<Replicas>) -> impl Future<Output = ()> + use<> {
    let (tell, told) = tokio::sync::oneshot::channel();
    let note = |replicas: &Arc<Replicas>| {
        let _ = replicas.write_checkpoints();
        let _ = tell.send(());
    };
    if replicas.node.stopping.word().is_some() || replicas.partitions.hosted().topics_with_held().next().is_none() {
        drop(note);
    } else if !replicas.run_in_background(note) {
        tracing::warn!("checkpoints_not_written");
    }
    let clock = replicas.node.os.clock.clone();
    async move {
        tokio::select! {
            biased;
            // Also when nobody will tell.
            _ = told => {}
            () = clock.sleep(RESUME_POINTS_PATIENCE) => {}
        }
    }
}

impl Server {
    /// The first listener's address, as a client's `bootstrap.servers` has it.
    pub fn bootstrap(&self) -> String {
        self.addresses.first().map(SocketAddr::to_string).unwrap_or_default()
    }

    /// In the order of `listeners`.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Those of the controller listeners, which [`Server::addresses`] does not include.
    pub fn controller_addresses(&self) -> &[SocketAddr] {
        &self.controller_listeners.addresses
    }

    /// Where metrics and health are served.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Whether a log directory is offline: threads may hang in its disk for ever.
    pub fn has_lost_directory(&self) -> bool {
        self.broker.replicas.log_directories.offline().next().is_some()
    }

    /// Returns, with the reason, when the broker cannot go on by itself.
    pub async fn wait_stopped(&self) -> String {
        match self.broker.node.stopping.begun().await {
            Stop::Failed(why) => why,
            Stop::Asked => "asked to stop".to_owned(),
        }
    }

    /// Stops: answers what was begun, closes the partitions, notes the clean stop. Takes `deadline` at most; what is not done by then
    /// is recovered by the next start.
    pub async fn shutdown(self, deadline: Duration) -> Stopped {
        self.boxed_shutdown(deadline).await
    }

    #[inline(never)]
    fn boxed_shutdown(self, deadline: Duration) -> Compiled<'static, Stopped> {
        Box::pin(self.shut_down_within(deadline))
    }

    async fn shut_down_within(self, deadline: Duration) -> Stopped {
        let Broker { node, replicas, coordinator, .. } = &*self.broker;
        let until = node.now().monotonic + deadline;
        if !node.stopping.has_begun() {
            self.exposed.set_health(Health::Stopping);
        }
        self.membership.leave(replicas, deadline).await;
        node.stopping.ask();
        // The first reason stands.
        let why = node.stopping.word().and_then(|stop| if let Stop::Failed(why) = stop { Some(why) } else { None });
        self.exposed.set_health(why.map_or(Health::Stopping, Health::Failed));
        let mut listeners = self.listeners.into_inner().unwrap_or_else(PoisonError::into_inner);
        let all_ended = async { while listeners.join_next().await.is_some() {} };
        if node.os.clock.timeout_at(until.0, all_ended).await.is_none() {
            tracing::warn!("connections_cut_off");
        }
        drop(self.metrics);
        coordinator.ended().await;
        replicas.settled().await;
        let left = until - node.monotonic();
        let mut home = self.home;
        let stopped = replicas.close(&mut home);
        // Here, because a runtime that ends cuts its tasks off in any order.
        let controller_ended = async {
            node.cluster.end_controller().await;
            let _ = self.controller.await;
        };
        // Writing a backlog must not use up the time in which an active controller hands over.
        if node.os.clock.timeout(left, controller_ended).await.is_none() {
            tracing::warn!("controller_cut_off");
        }
        stopped
    }
}

type Bound = (ListenerConfig, Listener, SocketAddr);

/// Binds the broker listeners, and checks that the controller listeners can be bound.
async fn bind_all(os: &Os, config: &BrokerConfig) -> Result<Vec<Bound>, StartError> {
    let mut bound = Vec::new();
    for listener in config.listeners.iter().filter(|listener| !listener.controller) {
        bound.push(bind(os, config, listener).await?);
    }
    controller_listeners::check_ports(os, config).await?;
    Ok(bound)
}

async fn bind(os: &Os, config: &BrokerConfig, listener: &ListenerConfig) -> Result<Bound, StartError> {
    let no_address = |source| StartError::NoAddress { listener: listener.to_string(), source };
    let address = os.net.place(listener.host.as_deref(), listener.port).await.map_err(no_address)?;
    let options = ListenOptions {
        backlog: config.connections.listen_backlog,
        send_buffer: config.connections.send_buffer_bytes.and_then(|bytes| u32::try_from(bytes).ok()),
        receive_buffer: config.connections.receive_buffer_bytes.and_then(|bytes| u32::try_from(bytes).ok()),
    };
    let refused = |source| StartError::Bind { listener: listener.to_string(), source };
    let socket = os.net.bind(address, options).map_err(refused)?;
    let address = socket.local_addr().map_err(no_address)?;
    Ok((listener.clone(), socket, address))
}

fn assemble(config: Arc<BrokerConfig>, os: Os, home: &Home, cluster: Cluster) -> Result<Broker, StartError> {
    let memory = request_memory::bytes(&config, os.memory_limit());
    let node = Arc::new(NodeContext::new(Arc::clone(&config), os, cluster, Admission::new(memory)));
    let maintenance = Arc::new(Maintenance::open(&node, home)?);
    let replicas = Arc::clone(&maintenance.replicas);
    Ok(Broker {
        clients: Default::default(),
        client_table: milena_node::observability::client_table::ClientTable::new(node.monotonic()),
        traffic: node.config.settings.get(milena_config::broker::METRICS_KAFKA_NAMES).then(Box::default),
        listener_slots: Default::default(),
        node,
        replicas,
        maintenance,
        fetch_sessions: Mutex::new(FetchSessions::new(config.fetch.session_cache_slots)),
        telemetry: Telemetry::default(),
        refused_batches: RefusedBatches::default(),
        schema_validator: milena_requests::api::schema_validation::InstalledValidator::default(),
        access: Access::new(&config),
        audit: Default::default(),
        change_log: Default::default(),
        fenced: Default::default(),
        quotas: Quotas::new(&config),
        links: Arc::default(),
        coordinator: Coordinator::default(),
        loggers: Loggers::new(&config.settings.get(LOG_LEVEL)).map_err(|error| StartError::Failed(error.to_string()))?,
    })
}

/// Stops the broker when the metadata log fails: nothing can be decided any more. The task ends with the controller.
fn watch_controller(node: &Arc<NodeContext>, running: controller::Running) -> JoinHandle<()> {
    let node = Arc::downgrade(node);
    tokio::spawn(async move {
        let why = match running.await {
            Ok(Ok(())) => return,
            Ok(Err(stopped)) => format!("the metadata quorum stopped: {}", stopped.reason),
            Err(panicked) => format!("the controller panicked: {panicked}"),
        };
        if let Some(node) = Weak::upgrade(&node) {
            tracing::error!(reason = %why, "controller_stopped");
            node.stopping.fail(why);
        }
    })
}

fn host_partitions(broker: &Arc<Broker>) {
    let weak = Arc::downgrade(broker);
    broker.replicas.failure_listeners.register(move || weak.upgrade().iter().for_each(|broker| broker.coordinator.retire_failed()));
    let weak = Arc::downgrade(broker);
    broker.node.cluster.published.subscribe(Box::new(move |image, delta| {
        if let Some(broker) = Weak::upgrade(&weak) {
            let options_changed = hosting::follow(&broker.maintenance, image, delta);
            broker.coordinator.follow(&broker.replicas, image, delta, options_changed);
            broker.links.follow(image);
        }
    }));
}

fn expose(broker: &Arc<Broker>, census: &Arc<Census>, exposed: &Exposed) -> Result<Arc<Scraper>, StartError> {
    let scraper = Scraper::start(&broker.node.os, broker, Arc::clone(census));
    let scraper = Arc::new(scraper.map_err(|error| StartError::Failed(format!("the thread for metrics: {error}")))?);
    broker.node.metrics.process_start.set(broker.node.now().wall.get() / 1000);
    let scraping = Arc::clone(&scraper);
    exposed.scrape_by(move || {
        let scraper = Arc::clone(&scraping);
        Box::pin(async move { scraper.text().await })
    });
    let checking = Arc::clone(&scraper);
    exposed.check_readiness_by(move || {
        let scraper = Arc::clone(&checking);
        Box::pin(async move { scraper.readiness().await })
    });
    Ok(scraper)
}

/// Serves until what is returned is dropped.
async fn serve_metrics(
    os: &Os,
    config: &BrokerConfig,
    exposed: &Arc<Exposed>,
    security: &Security,
) -> Result<(JoinSet<()>, Option<SocketAddr>), StartError> {
    let mut serving = JoinSet::new();
    let Some(place) = &config.metrics_listener else { return Ok((serving, None)) };
    let listener = metrics_listener::bind(os, place).await?;
    let address = listener.local_addr().ok();
    if let Some(address) = address {
        tracing::info!(%address, "metrics_listening");
    }
    serving.spawn(metrics_listener::serve_guarded(os.clone(), listener, Arc::clone(exposed), security.metrics_guard()));
    Ok((serving, address))
}

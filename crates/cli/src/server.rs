//! `milena server`: reads the options, starts the broker, waits until it is told to stop, stops it.
//!
//! Not here: what the options mean (`milena_config`), what the broker does (`milena_broker`).

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::thread::available_parallelism;
use std::time::Duration;

use anyhow::{Context, bail};
use milena_broker::server::{self, InitialTopic, Server, StartError, Stopped};
use milena_config::broker::{ADVERTISED_LISTENERS, LOG_FORMAT, NUM_IO_THREADS};
use milena_config::properties::Properties;
use milena_config::sources::{Merged, Notice};
use milena_config::{BrokerConfig, HostPort, Loaded, Warning};
use milena_control::startup::adoption;
use milena_engine::metadata::adoption::Carried;
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::disk::Disk;
use milena_os::process::{self, end_after, keep_code_in_use, raise_open_files_limit, take_signals_apart};
use milena_os::thread::run_apart;
use milena_tools::StopSignals;
use tokio::signal::unix::{SignalKind, signal};

use crate::deployment::healthcheck::{self, Phase};
use crate::deployment::{self, Input, image, image_format, service};
use crate::dev::node::Disposable;
use crate::log_queue::QUEUE;
use crate::logging::Reload;
use crate::startup_topics::StartupTopics;
use crate::systemd::{self, misconfigured};
use crate::{configuration, console, embedded, http_proxy, registry};

/// Start a broker.
///
/// Without FILE, the broker listens on 127.0.0.1:9092 and stores its data in ./milena-data. FILE is a `server.properties` of Kafka 0.8
/// or later. The log goes to standard error. SIGTERM or Ctrl-C starts a clean shutdown; a later second signal exits immediately.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  milena server\n  milena server --port 19092\n  milena server --console --registry\n  milena server server.properties\n  \
    milena server --override listeners=PLAINTEXT://0.0.0.0:9092 --override log.dirs=/var/lib/milena\n  milena server --check server.properties\n\n\
    An option may also come from the environment: MILENA_LOG_RETENTION_MS=1000 is log.retention.ms=1000.\n\
    KAFKA_* and KAFKA_CFG_* variables work the same way, for options that nothing else sets.\n\
    Every option is described in docs/reference/config.md."
)]
pub(crate) struct Arguments {
    /// The broker's options, as a Java properties file.
    file: Option<PathBuf>,
    /// Load the options, key stores, config providers and SASL mechanisms as startup does, without binding a port or writing a file. Also
    /// list the options that have no effect, and what would be adopted from Kafka's directories.
    #[arg(long)]
    check: bool,
    /// The port of the client listener; 0 selects a free one [default: 9092].
    #[arg(long)]
    port: Option<u16>,
    /// Set an option, with precedence over the environment and the file. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    #[command(flatten)]
    console: console::Embedded,
    /// Also serve the schema registry: on registry.listener, by default on 127.0.0.1:8081, or on port 8081 of the container.
    #[arg(long)]
    registry: bool,
    /// Also serve the HTTP proxy: on http.proxy.listener, by default on 127.0.0.1:8082, or on port 8082 of the container.
    #[arg(long)]
    http_proxy: bool,
    /// Create the missing topics of this TOML or JSON file; see `milena apply --help`.
    #[arg(long, value_name = "FILE")]
    topics: Option<PathBuf>,
    #[command(flatten)]
    disposable: Disposable,
}

/// What the process runs or sets up besides the broker.
struct Extras<'a> {
    console: Option<console::Pending>,
    registry: Option<registry::Pending>,
    http_proxy: Option<http_proxy::Pending>,
    topics: StartupTopics,
    disposable: &'a Disposable,
}

/// Open files below which a broker with some thousand partitions and clients runs dry.
const FEW_OPEN_FILES: u64 = 4096;
/// Beyond the time for a stop: then what is not closed hangs in a disk that failed.
const HANGING: Duration = Duration::from_secs(10);
/// Beyond that where no failure is known, in times of `milena.disk.stall.timeout.ms`: a disk that is only busy may need several syncs.
const MAYBE_HANGING: u32 = 2;
/// After so long what runs is what the broker is there for.
const SETTLED: Duration = Duration::from_secs(1);
/// A start that is not over so long after a signal is ended.
const NEARLY_DONE: Duration = Duration::from_secs(3);
/// With more, the serial stages of a log directory are the limit. With fewer than two, one slow disk stops everything.
const WORKERS: std::ops::RangeInclusive<usize> = 2..=32;

/// Returns once the broker has stopped in order; every failure before or after is told as an error.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (Merged { mut loaded, scram_users, .. }, notices) = configure(arguments).map_err(misconfigured)?;
    let console_options = arguments.console.take_options(&mut loaded, &arguments.overrides).map_err(misconfigured)?;
    let Loaded { config, warnings } = loaded;
    let log_filter = crate::logging::filter(&config).map_err(misconfigured)?;
    let credentials = crate::add_scram::of_environment(&Os::real(), &scram_users).map_err(misconfigured)?;
    let mut risks = deployment::check_directories(&config, &arguments.overrides).map_err(misconfigured)?;
    risks.extend(image::check_zookeeper(&config).map_err(misconfigured)?);
    risks.extend(image::port_warning(&config));
    let topics = StartupTopics::load(arguments.topics.as_deref(), &config, &mut risks).map_err(misconfigured)?;
    if arguments.check {
        risks.iter().for_each(|risk| eprintln!("milena: {risk}"));
        return check(arguments, &config, &console_options, &warnings, &notices).map_err(|error| deployment::explain(error, &config));
    }
    // A taken port may become free, so only the options of the embedded services count as a configuration error.
    registry::check(&config).map_err(misconfigured)?;
    http_proxy::check(&config).map_err(misconfigured)?;
    let registry = registry::bind(&config)?;
    let http_proxy = http_proxy::bind(&config, local_url(registry.as_ref()))?;
    let is_invalid = || arguments.console.check(|| console_defaults(&config, None, &console_options)).is_err();
    let flags = if is_published(&config) { arguments.console.exposed() } else { arguments.console.clone() };
    let console = flags.bind(|| console_defaults(&config, registry.as_ref(), &console_options));
    let console = console.map_err(|error| if is_invalid() { misconfigured(error) } else { error })?;
    take_signals_apart().context("cannot start a thread")?;
    arguments.disposable.prepare(&config, &warnings)?;
    let logging = crate::logging::start(&config, log_filter)?;
    tracing::info!(version = crate::VERSION, "starting");
    notices.iter().for_each(configuration::log);
    for warning in &warnings {
        tell(warning);
    }
    risks.iter().for_each(|reason| tracing::warn!(reason, "configuration_warning"));
    milena_os::process::exclude_other_users();
    match raise_open_files_limit() {
        Ok((_, limit)) if limit >= FEW_OPEN_FILES => {}
        Ok((_, limit)) => tracing::warn!(limit, hint = "raise `ulimit -n`", "open_files_limit_is_low"),
        Err(error) => tracing::warn!(%error, hint = "raise `ulimit -n`", "open_files_limit_not_raised"),
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers(&config, Os::real().memory_limit()))
        .thread_name("milena-io")
        .enable_all()
        .build()
        .context("cannot start threads")?;
    let start = || {
        image_format::format(&config, &credentials)?;
        if !credentials.is_empty() && crate::storage::is_new_standalone(&config) {
            runtime.block_on(server::check(&config, &Os::real())).map_err(failed_check)?;
            crate::storage::format_standalone(&config, &credentials)?;
        }
        let extras = Extras { console, registry, http_proxy, topics, disposable: &arguments.disposable };
        runtime.block_on(serve(config.clone(), logging, extras))
    };
    let done = start().map_err(|error| deployment::explain(error, &config));
    runtime.shutdown_timeout(config.shutdown_timeout);
    done
}

/// Whether users reach the node through a container's published ports, which do not lead to its loopback interface.
fn is_published(config: &BrokerConfig) -> bool {
    deployment::is_image() && embedded::is_exposed(config)
}

/// A registry with TLS is left out, because its certificate is unlikely to name the loopback address.
fn local_url(registry: Option<&registry::Pending>) -> Option<String> {
    registry.map(registry::Pending::url).filter(|url| url.starts_with("http:"))
}

fn console_defaults(config: &BrokerConfig, registry: Option<&registry::Pending>, options: &Properties) -> anyhow::Result<Properties> {
    let mut properties = embedded::properties_for(config)?;
    if let Some(url) = local_url(registry) {
        properties.set("console.registry.url", url);
    }
    options.iter().for_each(|(name, value)| properties.set(name, value));
    Ok(properties)
}

/// Loads the options, and adds those that `--port`, `--registry` and `--http-proxy` stand for.
fn configure(arguments: &Arguments) -> anyhow::Result<(Merged, Vec<Notice>)> {
    let mut environment: Vec<_> = process::environment().collect();
    let found = || image::find_file().inspect(|file| image::prefer_variables(file, &mut environment));
    let file = arguments.file.clone().or_else(found);
    let load = |overrides: &[String]| configuration::load(file.as_deref(), overrides, environment.iter().cloned());
    let loaded = load(&arguments.overrides)?;
    let config = &loaded.0.loaded.config;
    let mut added = Vec::new();
    if let Some(port) = arguments.port {
        let bytes = file.as_ref().and_then(|file| Disk::Real.read(file).ok());
        added = options_for_port(config, port, &Input::new(bytes.as_deref(), &arguments.overrides, &environment))?;
    }
    let host = if is_published(config) { "" } else { "127.0.0.1" };
    if arguments.registry && !milena_config::registry::is_enabled(&config.settings) {
        anyhow::ensure!(embedded::is_broker(config), "--registry needs a broker listener, and this node is only a controller");
        added.push(format!("registry.listener={host}:8081"));
    }
    if arguments.http_proxy && !milena_config::http_proxy::is_enabled(&config.settings) {
        anyhow::ensure!(embedded::is_broker(config), "--http-proxy needs a broker listener, and this node is only a controller");
        added.push(format!("http.proxy.listener={host}:{}", http_proxy::DEFAULT_PORT));
    }
    if added.is_empty() { Ok(loaded) } else { load(&[&arguments.overrides[..], &added].concat()) }
}

/// The overrides that move the client listener to `port`, together with an advertised address that is only a default.
fn options_for_port(config: &BrokerConfig, port: u16, input: &Input<'_>) -> anyhow::Result<Vec<String>> {
    let mut listeners = config.listeners.clone();
    let mut options = Vec::new();
    match listeners.iter_mut().filter(|listener| !listener.controller).collect::<Vec<_>>().as_mut_slice() {
        [_] if input.names("advertised.listeners") => {
            bail!(
                "--port cannot be used with advertised.listeners, which would keep the old port; change listeners and that option instead"
            )
        }
        [listener] => {
            listener.port = port;
            if let Some(address) = listener.advertised.clone().filter(|_| config.settings.is_given(ADVERTISED_LISTENERS)) {
                options.push(format!("advertised.listeners={}://{}", listener.name, HostPort { port, ..address }));
            }
        }
        others => bail!("--port needs exactly one client listener, and this node has {}; set listeners instead", others.len()),
    }
    options.push(format!("listeners={}", listeners.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")));
    Ok(options)
}

/// What `server::check` finds is a configuration error, except for a host name that may yet resolve.
fn failed_check(error: StartError) -> anyhow::Error {
    let may_pass = matches!(error, StartError::NoAddress { .. });
    let error = anyhow::Error::new(error).context("cannot start");
    if may_pass { error } else { misconfigured(error) }
}

/// Starts the broker, and keeps systemd informed.
async fn start(config: BrokerConfig, topics: Vec<InitialTopic>) -> anyhow::Result<Server> {
    let _extending = systemd::extend_start_timeout().context("cannot start a thread")?;
    let supervised = systemd::is_supervising().then(|| config.clone());
    match (server::start_with_topics(config, Os::real(), topics).await, supervised) {
        // The error does not tell whether a restart could succeed, so the check is repeated.
        (Err(error), Some(config)) if server::check(&config, &Os::real()).await.is_err() => Err(failed_check(error)),
        (started, _) => started.context("cannot start"),
    }
}

/// Runs the steps of startup that need neither a port nor a write, and reports success only if all of them pass.
fn check(
    arguments: &Arguments,
    config: &BrokerConfig,
    console_options: &Properties,
    warnings: &[Warning],
    notices: &[Notice],
) -> anyhow::Result<()> {
    let os = Os::real();
    let checked = || {
        arguments.console.check(|| console_defaults(config, None, console_options))?;
        registry::check(config)?;
        http_proxy::check(config)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
        for warning in runtime.block_on(server::check_with_warnings(config, &os)).context("cannot start")? {
            eprintln!("milena: warning: the node would start, but may be unable to join its cluster: {warning}");
        }
        anyhow::Ok(adoption::preview(&os, config).transpose()?)
    };
    let remarks = warnings.iter().map(ToString::to_string).chain(notices.iter().map(ToString::to_string));
    let carried = checked().inspect_err(|_| remarks.for_each(|remark| eprintln!("milena: {remark}")))?;
    print!("{}", report(warnings));
    notices.iter().for_each(|notice| println!("  {notice}"));
    print!("{}", carried.as_ref().map(of_a_kafka).unwrap_or_default());
    Ok(())
}

/// What `--check` has to say about options that would start a broker.
fn report(warnings: &[Warning]) -> String {
    let mut text = String::from("the configuration is valid\n");
    for warning in warnings {
        text.push_str(&format!("  {warning}\n"));
    }
    text
}

/// What `--check` has to say about directories that a Kafka has left.
fn of_a_kafka(carried: &Carried) -> String {
    let lines = carried.to_string().lines().map(|line| format!("  {line}\n")).collect::<String>();
    format!("the directories hold Kafka's data, which startup will adopt\n{lines}")
}

/// Loads the configuration for a command that has no log: notices go to standard error.
pub(crate) fn load(
    file: Option<&Path>,
    overrides: &[String],
    environment: impl Iterator<Item = (String, String)>,
) -> anyhow::Result<Merged> {
    let (merged, notices) = configuration::load(file, overrides, environment)?;
    notices.iter().for_each(|notice| eprintln!("milena: {notice}"));
    Ok(merged)
}

/// What is likely a slip is a warning; what a later release will obey, or never needs to, is news.
fn tell(warning: &Warning) {
    match warning {
        Warning::NotYet { .. } | Warning::OneListener { .. } | Warning::ControllerListener { .. } | Warning::WithoutEffect { .. } => {
            tracing::info!(reason = %warning, "option_without_effect");
        }
        Warning::Unknown { .. }
        | Warning::NoOption { .. }
        | Warning::Retired { .. }
        | Warning::Replaced { .. }
        | Warning::TakenOver { .. }
        | Warning::ClassPassedOver { .. } => {
            tracing::warn!(reason = %warning, "option_passed_over");
        }
    }
}

/// As many as asked for; not asked, as many as there are processors, within reason and within the memory limit.
fn workers(config: &BrokerConfig, memory_limit: Option<u64>) -> usize {
    if config.settings.is_given(NUM_IO_THREADS) {
        return config.num_io_threads;
    }
    let processors = available_parallelism().map_or(*WORKERS.start(), usize::from);
    default_workers(processors, memory_limit)
}

fn default_workers(processors: usize, memory_limit: Option<u64>) -> usize {
    /// A busy worker holds about 4 MiB, so the workers take a sixteenth of the limit.
    const LIMIT_PER_WORKER: u64 = 64 << 20;
    let affordable = memory_limit.and_then(|limit| usize::try_from(limit / LIMIT_PER_WORKER).ok()).unwrap_or(usize::MAX);
    processors.min(affordable).clamp(*WORKERS.start(), *WORKERS.end())
}

async fn serve(config: BrokerConfig, logging: Reload, extras: Extras<'_>) -> anyhow::Result<()> {
    let Extras { console, registry, http_proxy, topics, disposable } = extras;
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let phase = healthcheck::serve();
    // Without a handler, SIGHUP ends the process, and systemd takes that for a clean exit. A paused node of `milena dev` gets it when
    // its parent is killed, and must live to delete the data.
    let ignores_hangups = service::is_service() || disposable.is_enabled();
    let _hangups = ignores_hangups.then(|| signal(SignalKind::hangup())).transpose().context("cannot listen for signals")?;
    let deadline = config.shutdown_timeout;
    let stall_timeout = config.log.disk_stall_timeout;
    let during_start = tokio::spawn(end_at_signal(StopSignals::listen().context("cannot listen for signals")?));
    let initial_topics = if disposable.awaits_brokers() { Vec::new() } else { topics.initial() };
    let started = Box::pin(start(config.clone(), initial_topics)).await;
    // What comes before this is done has reached `signals` too.
    during_start.abort();
    let server: Server = started?;
    server.broker().loggers.connect(logging);
    let started = registry.and_then(|registry| Some((registry.drain(), start_registry(registry, &config, &server)?)));
    let (drain_registry, registry) = started.unzip();
    let console = console.and_then(|console| start_console(console, &config, &server));
    let http_proxy = http_proxy.and_then(|proxy| start_http_proxy(proxy, &config, &server));
    if disposable.is_enabled() {
        Box::pin(disposable.report_ready(&config, &server, &topics)).await?;
    }
    topics.complete(&config, &server);
    systemd::notify("READY=1\nSTATUS=Serving");
    phase.send_replace(Phase::Serving);
    log_readiness(&config);
    let proxy_url = http_proxy.as_ref().map(|proxy| proxy.url().to_owned());
    let services = [("Console:", console), ("Schema registry:", registry), ("HTTP proxy:", proxy_url)];
    let has_services = services.iter().any(|(_, url)| url.is_some());
    let has_reader = config.settings.get(LOG_FORMAT) != "json" && (deployment::is_image() || has_services);
    let addresses = (has_reader && !disposable.is_enabled()).then(|| where_to_connect(&config, &server, services));
    // A test may end within a second.
    tokio::spawn(settle(if disposable.is_enabled() { Duration::ZERO } else { SETTLED }, addresses));
    let failure = tokio::select! {
        biased;
        signal = signals.next() => {
            tracing::info!(?signal, "stopping");
            None
        }
        why = server.wait_stopped() => Some(why),
    };
    phase.send_replace(Phase::Stopping);
    systemd::notify("STOPPING=1\nSTATUS=Shutting down");
    let failed = failure.is_some() || server.has_lost_directory();
    let http_proxy = http_proxy.filter(|_| !failed);
    let patience = patience(deadline, stall_timeout, failed) + http_proxy.as_ref().map_or(Duration::ZERO, |_| http_proxy::STOP_TIME);
    end_after(patience, 1, move || tell_given_up(patience)).context("cannot start a thread")?;
    // On a thread of its own, because every other one may wait for a disk.
    drop(run_apart("second-signal", &Clock::Real, end_at_once(signals)).context("cannot start a thread")?);
    // The proxy's consumers leave their groups while the broker still answers.
    if let Some(proxy) = http_proxy {
        proxy.stop().await;
    }
    if let Some(drain) = drain_registry.filter(|_| !failed) {
        drain.await;
    }
    let stopped = server.shutdown(deadline).await;
    match (failure, stopped) {
        (Some(why), _) => bail!("stopped: {why}"),
        (None, Stopped::Unclosed(why)) => bail!("the shutdown was not clean: {why}; the next startup recovers the logs"),
        (None, Stopped::InOrder) => {
            tracing::info!("stopped");
            Ok(())
        }
    }
}

/// Testcontainers and scripts for Kafka wait for one of these phrases.
fn log_readiness(config: &BrokerConfig) {
    let as_in_kafka = format!("Transitioning from RECOVERY to RUNNING. Kafka Server started. [KafkaServer id={}] started", config.node_id);
    let as_in_kafka = (deployment::is_image() || !std::io::stderr().is_terminal()).then_some(as_in_kafka);
    tracing::info!(as_in_kafka, "server_ready");
}

/// Releases the code that only startup has needed, and prints `addresses`.
async fn settle(delay: Duration, addresses: Option<String>) {
    Clock::Real.sleep(delay).await;
    match keep_code_in_use() {
        // A container's usual limit is too low, and its user has no shell in which to raise it.
        Ok((kept, all)) if kept < all && deployment::is_image() => {
            tracing::debug!(kept_bytes = kept, of_bytes = all, hint = "pass `--ulimit memlock=-1`", "code_may_leave_memory");
        }
        Ok((kept, all)) if kept < all => {
            tracing::info!(kept_bytes = kept, of_bytes = all, hint = "raise `ulimit -l`", "code_may_leave_memory");
        }
        Ok(_) => {}
        Err(error) => tracing::info!(%error, "code_may_leave_memory"),
    }
    // By now the registry has logged its start too, so these lines are the last.
    addresses.inspect(|lines| QUEUE.put(lines.as_bytes()));
}

/// Returns the console's URL. Its port and options were checked before the broker started, so a failure here does not stop the broker.
fn start_console(console: console::Pending, config: &BrokerConfig, server: &Server) -> Option<String> {
    let started = console.start(&embedded::bootstrap_for(config, server.addresses()).unwrap_or_default());
    let (url, warnings) = started.inspect_err(|error| tracing::error!(error = format!("{error:#}"), "console_start_failed")).ok()?;
    warnings.iter().for_each(|warning| tracing::warn!(warning, "console_warning"));
    tracing::info!(%url, "console_started");
    Some(url)
}

/// Returns the registry's URL. After a failure, the broker keeps running, and topics with schema validation refuse records.
fn start_registry(registry: registry::Pending, config: &BrokerConfig, server: &Server) -> Option<String> {
    let url = registry.url();
    registry.start(config, server).inspect_err(|error| tracing::error!(error = format!("{error:#}"), "registry_start_failed")).ok()?;
    Some(url)
}

/// After a failure, the broker keeps running.
fn start_http_proxy(proxy: http_proxy::Pending, config: &BrokerConfig, server: &Server) -> Option<http_proxy::Running> {
    let broker = std::sync::Arc::downgrade(server.broker());
    let is_healthy = move || broker.upgrade().is_some_and(|broker| broker.node.cluster.is_in_contact());
    let started = proxy.start_in_node(&embedded::bootstrap_for(config, server.addresses()).unwrap_or_default(), is_healthy);
    started.inspect_err(|error| tracing::error!(error = format!("{error:#}"), "http_proxy_start_failed")).ok()
}

/// One line for each service of the node. `services` has titles and URLs.
fn where_to_connect(config: &BrokerConfig, server: &Server, services: [(&str, Option<String>); 3]) -> String {
    let listeners = config.listeners.iter().filter(|listener| !listener.controller).zip(server.addresses());
    let addresses: Vec<String> = listeners
        .map(|(listener, bound)| match listener.advertised.clone().filter(|advertised| !advertised.host.is_empty()) {
            Some(HostPort { host, port }) => HostPort { host, port: if port == 0 { bound.port() } else { port } }.to_string(),
            None if bound.ip().is_unspecified() => format!("localhost:{}", bound.port()),
            None => bound.to_string(),
        })
        .collect();
    let line = |title: &str, address: Option<String>| address.map(|address| format!("{title:<17}{address}\n")).unwrap_or_default();
    let kafka = (!addresses.is_empty()).then(|| addresses.join(", "));
    line("Kafka clients:", kafka) + &services.map(|(title, url)| line(title, url)).concat()
}

/// Ends the process soon after the next signal. A start has nothing to close, and what it recovers it may read for minutes: to end it is as safe as a kill. One
/// that is nearly done takes this task away in the meantime, and the broker is stopped in order.
///
/// For a task of its own, because a start blocks the thread that it runs on.
async fn end_at_signal(mut signals: StopSignals) {
    let signal = signals.next().await;
    Os::real().clock.sleep(NEARLY_DONE).await;
    tracing::warn!(?signal, "stopped_while_starting");
    QUEUE.end_process(1)
}

/// Ends the process at the next signal: somebody has no patience left, and what is on disk is recovered at the next start.
async fn end_at_once(mut signals: StopSignals) {
    let signal = signals.next().await;
    tracing::warn!(?signal, "stopped_at_once");
    QUEUE.end_process(1)
}

/// The last line of a stop that hangs.
fn tell_given_up(patience: Duration) {
    tracing::error!(
        after_ms = patience.as_millis(),
        hint = "a disk may be hung; the next startup recovers the logs that were not closed",
        "stop_given_up"
    );
    QUEUE.settle();
}

/// How long a stop may take at most. A disk may begin to hang now: nobody looks after that any more, and no deadline reaches who closes the partitions.
fn patience(deadline: Duration, stall_timeout: Duration, failed: bool) -> Duration {
    let unknown = if failed { Duration::ZERO } else { stall_timeout * MAYBE_HANGING };
    deadline + HANGING + unknown
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use milena_config::properties::Properties;

    use super::*;

    #[test]
    fn the_memory_limit_caps_the_default_number_of_workers() {
        let limits = [None, Some(8 << 30), Some(512 << 20), Some(64 << 20)];
        assert_eq!(limits.map(|limit| default_workers(64, limit)), [32, 32, 8, 2]);
        assert_eq!(default_workers(4, Some(512 << 20)), 4);
    }

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    #[test]
    fn a_stop_has_an_end() {
        let seconds = Duration::from_secs;
        assert!(patience(seconds(5), seconds(120), false) > seconds(5 + 120), "a disk that is only busy answers by then");
        assert!(patience(seconds(5), seconds(120), true) < seconds(20), "nobody waits for one that has failed");
    }

    /// Every page of the manual, as text.
    #[allow(clippy::disallowed_methods, reason = "a test that holds files of the repository")]
    fn manual() -> String {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/manual");
        let pages = std::fs::read_dir(folder).unwrap().map(|page| std::fs::read_to_string(page.unwrap().path()).unwrap());
        pages.collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn the_commands_of_the_manual_are_understood() {
        let manual = manual();
        let commands: Vec<&str> = manual.lines().filter(|line| line.starts_with("milena server")).collect();
        assert!(commands.len() > 4);
        for command in commands {
            let words = command.split_whitespace().skip(1);
            let arguments = Line::try_parse_from(words).unwrap_or_else(|error| panic!("{command}: {error}")).arguments;
            // Whatever stands in the file; the options beside it are what is shown.
            let Loaded { warnings, .. } =
                load(None, &arguments.overrides, std::iter::empty()).unwrap_or_else(|error| panic!("{command}: {error}")).loaded;
            assert_eq!(warnings, [], "{command}");
        }
    }

    #[test]
    fn the_files_of_the_manual_are_understood() {
        let manual = manual();
        let files: Vec<&str> = manual.split("```properties\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert!(!files.is_empty());
        for file in files {
            let loaded = BrokerConfig::load(&Properties::parse(file.as_bytes()).unwrap());
            assert_eq!(loaded.unwrap_or_else(|faults| panic!("{file}: {faults}")).warnings, [], "{file}");
        }
    }
}

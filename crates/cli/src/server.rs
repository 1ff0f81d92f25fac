//! `milena server`: reads the options, starts the broker, waits until it is told to stop, stops it.
//!
//! Not here: what the options mean (`milena_config`), what the broker does (`milena_broker`).

use std::path::{Path, PathBuf};
use std::thread::available_parallelism;
use std::time::Duration;

use anyhow::{Context, bail};
use milena_broker::adoption;
use milena_broker::server::{self, Server, StartError, Stopped};
use milena_config::broker::{ADVERTISED_LISTENERS, NUM_IO_THREADS};
use milena_config::sources::{Merged, Notice};
use milena_config::{BrokerConfig, Loaded, Warning};
use milena_engine::metadata::adoption::Carried;
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::process::{self, end_after, keep_code_in_use, raise_open_files_limit, take_signals_apart};
use milena_os::thread::run_apart;
use milena_tools::StopSignals;

use crate::log_queue::QUEUE;
use crate::logging::Reload;
use crate::systemd::{self, misconfigured};
use crate::{configuration, console, embedded, registry};

/// Start a broker.
///
/// Without FILE, the broker listens on 127.0.0.1:9092 and stores its data in ./milena-data. FILE is a `server.properties` of Kafka 0.8
/// or later. The log goes to standard error. SIGTERM or Ctrl-C starts a clean shutdown; a later second signal exits immediately.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  milena server\n  milena server --port 19092\n  milena server server.properties\n  \
    milena server --override listeners=PLAINTEXT://0.0.0.0:9092 --override log.dirs=/var/lib/milena\n  milena server --check server.properties\n\n\
    An option may also come from the environment: MILENA_LOG_RETENTION_MS=1000 is log.retention.ms=1000.\n\
    KAFKA_* and KAFKA_CFG_* variables work the same way, for options that nothing else sets.\n\
    Every option is described in docs/reference/config.md.")]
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
/// More would only wait for each other; fewer than two, and one slow disk stops everything.
const WORKERS: std::ops::RangeInclusive<usize> = 2..=8;

/// Returns once the broker has stopped in order; every failure before or after is told as an error.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (Merged { loaded: Loaded { config, warnings }, scram_users, .. }, notices) = configure(arguments).map_err(misconfigured)?;
    let log_filter = crate::logging::filter(&config).map_err(misconfigured)?;
    let credentials = crate::add_scram::of_environment(&Os::real(), &scram_users).map_err(misconfigured)?;
    if arguments.check {
        return check(arguments, &config, &warnings, &notices);
    }
    // A taken port may become free, so only the options of the registry and the console count as a configuration error.
    registry::check(&config).map_err(misconfigured)?;
    let registry = registry::bind(&config)?;
    let is_invalid = || arguments.console.check(|| embedded::properties_for(&config)).is_err();
    let console = arguments.console.bind(|| console_defaults(&config, registry.as_ref()));
    let console = console.map_err(|error| if is_invalid() { misconfigured(error) } else { error })?;
    take_signals_apart().context("cannot start a thread")?;
    let logging = crate::logging::start(&config, log_filter)?;
    tracing::info!(version = crate::VERSION, "starting");
    notices.iter().for_each(configuration::log);
    for warning in &warnings {
        tell(warning);
    }
    match raise_open_files_limit() {
        Ok((_, limit)) if limit >= FEW_OPEN_FILES => {}
        Ok((_, limit)) => tracing::warn!(limit, hint = "raise `ulimit -n`", "open_files_limit_is_low"),
        Err(error) => tracing::warn!(%error, hint = "raise `ulimit -n`", "open_files_limit_not_raised"),
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers(&config))
        .thread_name("milena-io")
        .enable_all()
        .build()
        .context("cannot start threads")?;
    if !credentials.is_empty() && crate::storage::is_new_standalone(&config) {
        runtime.block_on(server::check(&config, &Os::real())).map_err(failed_check)?;
        crate::storage::format_standalone(&config, &credentials)?;
    }
    let deadline = config.shutdown_timeout;
    let done = runtime.block_on(serve(config, logging, console, registry));
    runtime.shutdown_timeout(deadline);
    done
}

/// A registry with TLS is left out, because its certificate is unlikely to name the loopback address.
fn console_defaults(config: &BrokerConfig, registry: Option<&registry::Pending>) -> anyhow::Result<milena_config::properties::Properties> {
    let mut properties = embedded::properties_for(config)?;
    if let Some(url) = registry.map(registry::Pending::url).filter(|url| url.starts_with("http:")) {
        properties.set("console.registry.url", url);
    }
    Ok(properties)
}

/// Loads the options, and applies `--port` to the listener that they define.
fn configure(arguments: &Arguments) -> anyhow::Result<(Merged, Vec<Notice>)> {
    let load = |overrides: &[String]| configuration::load(arguments.file.as_deref(), overrides, process::environment());
    let loaded = load(&arguments.overrides)?;
    let Some(port) = arguments.port else { return Ok(loaded) };
    let config = &loaded.0.loaded.config;
    let mut listeners = config.listeners.clone();
    match listeners.iter_mut().filter(|listener| !listener.controller).collect::<Vec<_>>().as_mut_slice() {
        [_] if config.settings.is_given(ADVERTISED_LISTENERS) => {
            bail!(
                "--port cannot be used with advertised.listeners, which would keep the old port; change listeners and that option instead"
            )
        }
        [listener] => listener.port = port,
        others => bail!("--port needs exactly one client listener, and this node has {}; set listeners instead", others.len()),
    }
    let listeners: Vec<String> = listeners.iter().map(ToString::to_string).collect();
    load(&[&arguments.overrides[..], &[format!("listeners={}", listeners.join(","))]].concat())
}

/// What `server::check` finds is a configuration error, except for a host name that may yet resolve.
fn failed_check(error: StartError) -> anyhow::Error {
    let may_pass = matches!(error, StartError::NoAddress { .. });
    let error = anyhow::Error::new(error).context("cannot start");
    if may_pass { error } else { misconfigured(error) }
}

/// Starts the broker, and keeps systemd informed.
async fn start(config: BrokerConfig) -> anyhow::Result<Server> {
    let _extending = systemd::extend_start_timeout().context("cannot start a thread")?;
    let supervised = systemd::is_supervising().then(|| config.clone());
    match (server::start(config, Os::real()).await, supervised) {
        // The error does not tell whether a restart could succeed, so the check is repeated.
        (Err(error), Some(config)) if server::check(&config, &Os::real()).await.is_err() => Err(failed_check(error)),
        (started, _) => started.context("cannot start"),
    }
}

/// Runs the steps of startup that need neither a port nor a write, and reports success only if all of them pass.
fn check(arguments: &Arguments, config: &BrokerConfig, warnings: &[Warning], notices: &[Notice]) -> anyhow::Result<()> {
    let os = Os::real();
    let checked = || {
        arguments.console.check(|| embedded::properties_for(config))?;
        registry::check(config)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
        runtime.block_on(server::check(config, &os)).context("cannot start")?;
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

/// As many as asked for; not asked, as many as there are processors, within reason.
fn workers(config: &BrokerConfig) -> usize {
    if config.settings.is_given(NUM_IO_THREADS) {
        return config.num_io_threads;
    }
    let processors = available_parallelism().map_or(*WORKERS.start(), usize::from);
    processors.clamp(*WORKERS.start(), *WORKERS.end())
}

async fn serve(
    config: BrokerConfig,
    logging: Reload,
    console: Option<console::Pending>,
    registry: Option<registry::Pending>,
) -> anyhow::Result<()> {
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let deadline = config.shutdown_timeout;
    let stall_timeout = config.log.disk_stall_timeout;
    let console = console.map(|console| (console, config.clone()));
    let registry = registry.map(|registry| (registry, config.clone()));
    let during_start = tokio::spawn(end_at_signal(StopSignals::listen().context("cannot listen for signals")?));
    let started = Box::pin(start(config)).await;
    // What comes before this is done has reached `signals` too.
    during_start.abort();
    let server: Server = started?;
    server.broker().loggers.connect(logging);
    // As for the console, the port and the options have been checked. Topics with schema validation refuse records after a failure.
    if let Some(Err(error)) = registry.map(|(registry, config)| registry.start(&config, &server)) {
        tracing::error!(error = format!("{error:#}"), "registry_start_failed");
    }
    if let Some((console, config)) = console {
        start_console(console, &config, &server);
    }
    systemd::notify("READY=1\nSTATUS=Serving");
    // Testcontainers and scripts for Kafka wait for one of these phrases.
    tracing::info!(as_in_kafka = "Transitioning from RECOVERY to RUNNING. Kafka Server started", "server_ready");
    let clock = server.broker().os.clock.clone();
    let settled = clock.now().1 + SETTLED;
    tokio::spawn(async move {
        clock.sleep_until(settled).await;
        match keep_code_in_use() {
            Ok((kept, all)) if kept < all => {
                tracing::info!(kept_bytes = kept, of_bytes = all, hint = "raise `ulimit -l`", "code_may_leave_memory");
            }
            Ok(_) => {}
            Err(error) => tracing::info!(%error, "code_may_leave_memory"),
        }
    });
    let failure = tokio::select! {
        biased;
        signal = signals.next() => {
            tracing::info!(?signal, "stopping");
            None
        }
        why = server.wait_stopped() => Some(why),
    };
    systemd::notify("STOPPING=1\nSTATUS=Shutting down");
    let failed = failure.is_some() || server.has_lost_directory();
    let patience = patience(deadline, stall_timeout, failed);
    end_after(patience, 1, move || tell_given_up(patience)).context("cannot start a thread")?;
    // On a thread of its own, because every other one may wait for a disk.
    drop(run_apart("second-signal", &Clock::Real, end_at_once(signals)).context("cannot start a thread")?);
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

/// The console's port and options were checked before the broker started, so a failure here does not stop the broker.
fn start_console(console: console::Pending, config: &BrokerConfig, server: &Server) {
    match console.start(&embedded::bootstrap_for(config, server.addresses()).unwrap_or_default()) {
        Ok((url, warnings)) => {
            warnings.iter().for_each(|warning| tracing::warn!(warning, "console_warning"));
            tracing::info!(%url, "console_started");
        }
        Err(error) => tracing::error!(error = format!("{error:#}"), "console_start_failed"),
    }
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
    use super::*;
    use clap::Parser;
    use milena_config::properties::Properties;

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

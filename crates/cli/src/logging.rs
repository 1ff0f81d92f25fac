//! Where log lines go: standard error, as text for people or JSON for machines.
//!
//! Not here: what is logged (events are constant words with fields, so both forms come from the same call); who writes the lines, and waits for
//! who reads them (`log_queue`).

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;
use std::panic::PanicHookInfo;

use anyhow::Context;
use milena_config::BrokerConfig;
use milena_config::broker::{LOG_FORMAT, LOG_LEVEL};
use milena_node::observability::loggers::Loggers;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::Subscriber;

use crate::journal::{Lines, Timestamps};
use crate::log_queue::QUEUE;

/// Takes new directives while lines are written.
pub(crate) type Reload = Box<dyn Fn(&str) + Send + Sync>;

/// The logging flags of commands that have no `server.properties`.
#[derive(Debug, clap::Args)]
pub(crate) struct Log {
    /// The least severe level to log.
    #[arg(long, default_value = "info", value_parser = ["off", "error", "warn", "info", "debug", "trace"])]
    pub(crate) log_level: String,
    /// The format of the log on standard error.
    #[arg(long, default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
}

impl Log {
    #[cfg(any(feature = "connect", feature = "console", feature = "http-proxy", feature = "registry"))]
    pub(crate) fn start(&self) -> anyhow::Result<Reload> {
        start_with_format(self.log_format == "json", EnvFilter::new(&self.log_level))
    }
}

/// What `log.level` lets through. Errors: its value is none.
pub(crate) fn filter(config: &BrokerConfig) -> anyhow::Result<EnvFilter> {
    let directives = Loggers::directives_of(&config.settings.get(LOG_LEVEL))?;
    EnvFilter::try_new(&directives).with_context(|| format!("log.level: {directives}"))
}

/// Log lines are written as `log.format` and `filter` say, from now until the process ends or the levels are altered.
pub(crate) fn start(config: &BrokerConfig, filter: EnvFilter) -> anyhow::Result<Reload> {
    start_with_format(config.settings.get(LOG_FORMAT) == "json", filter)
}

/// Like [`start`], for a command that has no broker configuration.
pub(crate) fn start_with_format(json: bool, filter: EnvFilter) -> anyhow::Result<Reload> {
    QUEUE.start().context("cannot start a thread")?;
    std::panic::set_hook(Box::new(tell_panic));
    // Of a line that cannot be put in it would tell on standard error itself.
    let lines = Subscriber::builder().log_internal_errors(false).with_env_filter(filter).with_writer(Lines);
    if json {
        let lines = lines.json().flatten_event(true).with_filter_reloading();
        let handle = lines.reload_handle();
        tracing::subscriber::set_global_default(lines.finish()).context("logging is started once")?;
        Ok(Box::new(move |new| reload(new, |filter| handle.reload(filter))))
    } else {
        let lines = lines.with_timer(Timestamps).with_ansi(std::io::stderr().is_terminal()).with_target(false).with_filter_reloading();
        let handle = lines.reload_handle();
        tracing::subscriber::set_global_default(lines.finish()).context("logging is started once")?;
        Ok(Box::new(move |new| reload(new, |filter| handle.reload(filter))))
    }
}

/// Says what Rust says of itself, by way of the queue: who panics is not to wait for who reads the log either, for more than a moment. That long he waits
/// because the panic may end the process.
fn tell_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text.push_str(&format!("{backtrace}"));
    }
    QUEUE.put(text.as_bytes());
    QUEUE.settle();
}

fn reload(new: &str, apply: impl FnOnce(EnvFilter) -> Result<(), tracing_subscriber::reload::Error>) {
    let failed = match EnvFilter::try_new(new) {
        Ok(filter) => apply(filter).err().map(|error| error.to_string()),
        Err(error) => Some(error.to_string()),
    };
    if let Some(error) = failed {
        tracing::warn!(%error, "log_levels_not_altered");
    }
}

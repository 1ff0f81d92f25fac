//! The start-up that the console, the schema registry and the HTTP proxy share.

use std::io::ErrorKind;
use std::pin::Pin;
use std::time::Duration;

use anyhow::Context;
use milena_gateway::StartError;
use milena_os::process::TerminationSignals;
use milena_os::thread::{pause, spawn_named};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use crate::embedded::with_host;

pub(crate) const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";
/// For nested schemas and values.
const STACK_BYTES: usize = 8 << 20;
/// A port in use is tried for a second, because a process that was just killed keeps its ports for a moment.
const BIND_RETRIES: u32 = 20;
const BIND_PAUSE: Duration = Duration::from_millis(50);

/// The future that serves requests.
pub(crate) type Serving = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The names of a service.
pub(crate) struct Service {
    /// For messages, such as `the console`.
    pub(crate) title: &'static str,
    pub(crate) thread: &'static str,
    /// Introduces an error in the service's options.
    pub(crate) invalid: &'static str,
}

/// Completes when the service's thread has ended.
pub(crate) type Ended = oneshot::Receiver<()>;

impl Service {
    /// Calls `bind` with the address for `listen`, which the flag or option `source` has given.
    pub(crate) fn bind<T>(&self, listen: &str, source: &str, bind: impl Fn(&str) -> Result<T, StartError>) -> anyhow::Result<T> {
        let mut retries = 0..BIND_RETRIES;
        loop {
            match bind(&with_host(listen)) {
                Err(StartError::Listen { source, .. }) if source.kind() == ErrorKind::AddrInUse && retries.next().is_some() => {
                    pause(BIND_PAUSE)
                }
                Err(error @ StartError::Listen { .. }) => anyhow::bail!("{} {error}; choose another HOST:PORT with {source}", self.title),
                result => return result.context(self.invalid),
            }
        }
    }

    /// Calls `serve` inside a new runtime, and polls the result on a thread of its own, so that a slow request cannot delay a broker.
    pub(crate) fn spawn(&self, mut builder: Builder, serve: impl FnOnce() -> anyhow::Result<Serving>) -> anyhow::Result<Ended> {
        let runtime =
            builder.thread_name(self.thread).thread_stack_size(STACK_BYTES).enable_all().build().context("cannot start the runtime")?;
        let served = {
            let _context = runtime.enter();
            serve()
        };
        let serving = match served {
            Ok(serving) => serving,
            Err(error) => {
                // Dropping a runtime inside the caller's would panic.
                runtime.shutdown_background();
                return Err(error.context(format!("cannot start {}", self.title)));
            }
        };
        let (has_ended, ended) = oneshot::channel();
        let run = move || {
            runtime.block_on(serving);
            // A DNS lookup cannot be cancelled, and must not delay the exit.
            runtime.shutdown_background();
            let _ = has_ended.send(());
        };
        spawn_named(self.thread, run).context("cannot start a thread")?;
        Ok(ended)
    }

    /// Starts a service that has the process to itself, prints its `url`, and returns at SIGTERM or SIGINT.
    pub(crate) fn run_alone(&self, url: &str, start: impl FnOnce() -> anyhow::Result<Ended>) -> anyhow::Result<Ended> {
        let runtime = Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
        runtime.block_on(async {
            let mut signals = TerminationSignals::listen().context("cannot listen for signals")?;
            let mut ended = start()?;
            println!("{url}");
            tokio::select! {
                biased;
                _ = signals.next() => Ok(ended),
                _ = &mut ended => anyhow::bail!("{} has stopped unexpectedly", self.title),
            }
        })
    }
}

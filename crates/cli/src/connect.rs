//! `milena connect-standalone`, `connect-distributed` and `connect-mirror-maker`.

use std::path::PathBuf;

use anyhow::Context;
use milena_connect::{MirrorMaker, Worker, WorkerBuilder, read_properties};
use milena_os::process::{TerminationSignals, raise_open_files_limit};
use tracing_subscriber::EnvFilter;

use crate::logging;

/// Run Connect's connectors in one process, with source offsets in a local file.
#[derive(Debug, clap::Args)]
pub(crate) struct Standalone {
    /// The worker's properties file.
    worker: PathBuf,
    /// One properties or JSON file for each connector.
    connectors: Vec<PathBuf>,
    #[command(flatten)]
    log: Log,
}

/// Run a Connect worker that shares connectors with the other workers of its group.
#[derive(Debug, clap::Args)]
pub(crate) struct Distributed {
    /// The worker's properties file.
    worker: PathBuf,
    #[command(flatten)]
    log: Log,
}

/// Mirror topics and group offsets between clusters.
#[derive(Debug, clap::Args)]
pub(crate) struct Mirror {
    /// The mm2.properties file.
    config: PathBuf,
    /// Run only the flows into these clusters.
    #[arg(long, num_args = 1.., value_name = "ALIAS")]
    clusters: Vec<String>,
    #[command(flatten)]
    log: Log,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Log {
    /// The least severe level to log.
    #[arg(long, default_value = "info", value_parser = ["off", "error", "warn", "info", "debug", "trace"])]
    log_level: String,
    /// The format of the log on standard error.
    #[arg(long, default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
}

pub(crate) fn standalone(Standalone { worker, connectors, log }: &Standalone) -> anyhow::Result<()> {
    let builder = builder(worker, log)?;
    let start = async {
        let worker = builder.standalone().await?;
        for path in connectors {
            if let Err(error) = worker.add_connector_file(path).await {
                worker.stop().await;
                return Err(error);
            }
        }
        Ok(worker)
    };
    serve(start, Worker::failure, Worker::stop)
}

pub(crate) fn distributed(Distributed { worker, log }: &Distributed) -> anyhow::Result<()> {
    serve(builder(worker, log)?.distributed(), Worker::failure, Worker::stop)
}

pub(crate) fn mirror(Mirror { config, clusters, log }: &Mirror) -> anyhow::Result<()> {
    drop(log.start()?);
    serve(MirrorMaker::start(&read_properties(config)?, clusters), MirrorMaker::failure, MirrorMaker::stop)
}

impl Log {
    pub(crate) fn start(&self) -> anyhow::Result<logging::Reload> {
        logging::start_with_format(self.log_format == "json", EnvFilter::new(&self.log_level))
    }
}

fn builder(file: &std::path::Path, log: &Log) -> anyhow::Result<WorkerBuilder> {
    let reload = log.start()?;
    Ok(Worker::builder(read_properties(file)?).log_control(&log.log_level, reload))
}

/// Runs what `start` returns until it fails or a signal arrives. A second signal cuts the stop short.
fn serve<T>(
    start: impl Future<Output = milena_connect::Result<T>>,
    failure: impl AsyncFnOnce(&T) -> milena_connect::Error,
    stop: impl AsyncFnOnce(T),
) -> anyhow::Result<()> {
    // Each task has its own connections and files.
    let _ = raise_open_files_limit();
    // Tasks have their own threads. This one serves the REST API, the group and the internal topics.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    let result = runtime.block_on(async {
        let mut signals = TerminationSignals::listen().context("cannot listen for signals")?;
        let running = tokio::select! {
            biased;
            _ = signals.next() => return Ok(()),
            started = start => started?,
        };
        let result = tokio::select! {
            biased;
            _ = signals.next() => Ok(()),
            error = failure(&running) => Err(error.into()),
        };
        tokio::select! {
            biased;
            () = stop(running) => result,
            _ = signals.next() => Err(anyhow::anyhow!("a second signal ended the process before its tasks had stopped")),
        }
    });
    // A DNS lookup cannot be cancelled, and must not delay the exit.
    runtime.shutdown_background();
    result
}

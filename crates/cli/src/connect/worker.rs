//! Runs a Connect worker until it fails or a signal arrives.

use anyhow::Context;
use milena_connect::{Plugins, Properties, Worker, WorkerBuilder, read_properties, worker_properties};
use milena_os::process::raise_open_files_limit;
use milena_support::CollectByInsert;
use milena_tools::StopSignals;

use super::{Distributed, Standalone, Workers};
use crate::logging::Log;

impl Workers {
    pub(crate) fn standalone(self, Standalone { worker, connectors, log }: &Standalone) -> anyhow::Result<()> {
        let builder = self.builder(|| read_properties(worker), log)?;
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
        serve(start, async |worker: &Worker| Err(worker.failure().await), Worker::stop)
    }

    pub(crate) fn distributed(self, Distributed { worker, log }: &Distributed) -> anyhow::Result<()> {
        let read =
            || worker_properties(worker.as_deref(), &milena_os::process::environment().collect_by_insert(), crate::deployment::is_image());
        serve(self.builder(read, log)?.distributed(), async |worker: &Worker| Err(worker.failure().await), Worker::stop)
    }

    /// `read` runs once the log has started, because it can warn.
    fn builder(self, read: impl FnOnce() -> milena_connect::Result<Properties>, log: &Log) -> anyhow::Result<WorkerBuilder> {
        let reload = log.start()?;
        let plugins = self.plugins.unwrap_or_else(Plugins::builtin);
        Ok(Worker::builder(read()?).plugins(plugins).log_control(&log.log_level, reload))
    }
}

#[cfg(feature = "mirror")]
pub(crate) fn mirror(super::Mirror { config, clusters, compare, log }: &super::Mirror) -> anyhow::Result<()> {
    use milena_connect::MirrorMaker;

    drop(log.start()?);
    let properties = read_properties(config)?;
    if !compare {
        return serve(
            MirrorMaker::start(&properties, clusters),
            async |mirror: &MirrorMaker| Err(mirror.failure().await),
            MirrorMaker::stop,
        );
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    let comparison = runtime.block_on(MirrorMaker::compare(&properties, clusters))?;
    std::io::Write::write_all(&mut std::io::stdout(), comparison.to_string().as_bytes()).context("cannot write the report")?;
    anyhow::ensure!(comparison.differences() == 0, "differences found: {}", comparison.differences());
    Ok(())
}

/// Runs what `start` returns until it fails or a signal arrives. A second signal cuts the stop short.
pub(super) fn serve<T>(
    start: impl Future<Output = milena_connect::Result<T>>,
    end: impl AsyncFnOnce(&T) -> milena_connect::Result<()>,
    stop: impl AsyncFnOnce(T),
) -> anyhow::Result<()> {
    // Each task has its own connections and files.
    let _ = raise_open_files_limit();
    // Tasks have their own threads. This one serves the REST API, the group and the internal topics.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    let result = runtime.block_on(async {
        let mut signals = StopSignals::listen().context("cannot listen for signals")?;
        let running = tokio::select! {
            biased;
            _ = signals.next() => return Ok(()),
            started = start => started?,
        };
        let result = tokio::select! {
            biased;
            _ = signals.next() => Ok(()),
            ended = end(&running) => ended.map_err(Into::into),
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

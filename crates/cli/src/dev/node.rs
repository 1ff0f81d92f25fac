//! What `milena server` does differently as a child of `milena dev`.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use milena_broker::server::Server;
use milena_client::ClientConfig;
use milena_client::admin::Admin;
use milena_config::{BrokerConfig, Warning};
use milena_engine::metadata::Image;
use milena_os::clock::Clock;
use milena_os::thread::spawn_named;

use crate::startup_topics::{self, StartupTopics};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The hidden flags with which `milena dev` starts a node.
#[derive(Debug, clap::Args)]
pub(crate) struct Disposable {
    /// The temporary directory of all nodes.
    #[arg(long, hide = true, requires = "dev_cluster_id")]
    dev_directory: Option<PathBuf>,
    #[arg(long, hide = true)]
    dev_cluster_id: Option<String>,
    /// The node is ready once it knows this many brokers.
    #[arg(long, hide = true, default_value_t = 1)]
    dev_brokers: usize,
    /// The listener that needs no login, if the one for clients does.
    #[arg(long, hide = true)]
    dev_internal_address: Option<String>,
}

impl Disposable {
    pub(crate) fn is_enabled(&self) -> bool {
        self.dev_directory.is_some()
    }

    /// Ties this process to its parent, and formats its directory.
    pub(crate) fn prepare(&self, config: &BrokerConfig, warnings: &[Warning]) -> anyhow::Result<()> {
        let (Some(directory), Some(cluster_id)) = (self.dev_directory.clone(), &self.dev_cluster_id) else { return Ok(()) };
        let is_temporary = directory.file_name().is_some_and(|name| name.to_string_lossy().starts_with(super::DIRECTORY_PREFIX));
        ensure!(is_temporary, "{} is not a directory of `milena dev`", directory.display());
        // Nobody reads the log of a test that passes.
        if let Some(unknown) = warnings.iter().find(|warning| matches!(warning, Warning::Unknown { .. })) {
            bail!("{unknown}");
        }
        spawn_named::<()>("parent", move || end_with_parent(&directory)).context("cannot start a thread")?;
        milena_os::disk::skip_fsync();
        crate::storage::format_unless_formatted(config, cluster_id)
    }

    /// Waits for the other brokers and for the topics, and then reports to the parent.
    pub(crate) async fn report_ready(&self, config: &BrokerConfig, server: &Server, topics: &StartupTopics) -> anyhow::Result<()> {
        until(server, |image| image.brokers().filter(|broker| image.is_live(broker.id)).count() >= self.dev_brokers).await;
        let missing = topics.missing(&server.broker().node.image());
        if !missing.is_empty() && config.node_id == 1 {
            let admin = match &self.dev_internal_address {
                Some(address) => Admin::new(ClientConfig::new(address.clone()))?,
                None => startup_topics::connect(config, server)?,
            };
            startup_topics::create(&admin, &missing).await?;
        }
        until(server, |image| topics.missing(image).is_empty()).await;
        println!("ready");
        Ok(())
    }

    /// The only voter of two nodes starts as a single node, and could not place a second replica yet.
    pub(crate) fn awaits_brokers(&self) -> bool {
        self.dev_brokers > 1
    }
}

async fn until(server: &Server, condition: impl Fn(&Image) -> bool) {
    while !condition(&server.broker().node.image()) {
        Clock::Real.sleep(POLL_INTERVAL).await;
    }
}

/// Standard input closes only if the parent was killed, and so could not clean up.
fn end_with_parent(directory: &Path) -> ! {
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    // Replacing the program ends every thread that could still create a file.
    let _ = Command::new("rm").arg("-rf").arg("--").arg(directory).stderr(Stdio::null()).exec();
    let _ = milena_os::disk::Disk::Real.remove_dir_all(directory);
    milena_os::process::end(1)
}

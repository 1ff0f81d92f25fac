//! `milena cluster up`: starts the nodes of a local cluster as child processes and stops them again.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use milena_client::ClientConfig;
use milena_client::admin::Admin;
use milena_os::Os;
use milena_os::child::Child;
use milena_os::disk::OpenOptions;
use milena_tools::StopSignals;

use super::local::{LocalCluster, PROPERTIES_FILE, Shape};
use super::registries::Registries;
use super::{count, detach, down, join};
use crate::{console, http_proxy};

const NODES_MAX: i64 = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(250);
/// Startup has no deadline, because log recovery may take long. After this time the user is pointed to the logs.
const SLOW_START: Duration = Duration::from_secs(15);
const LOG_TAIL_BYTES: u64 = 4096;

/// Run a cluster of several processes on this machine, until Ctrl-C or `cluster down`.
///
/// The first run creates the cluster in DIR, and later runs start it again with its data. When all nodes are ready, the bootstrap
/// list is printed on standard output. A node that exits is not restarted, so you can kill one to try a failover.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  milena cluster up --nodes 3 my-cluster\n  milena cluster up --detach my-cluster\n  milena cluster up --port 0 --override num.partitions=6 /tmp/test"
)]
pub(super) struct Arguments {
    /// The directory for the properties, data and log of each node.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Number of nodes [default: 3, or as many as DIR has]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=NODES_MAX))]
    nodes: Option<u16>,
    /// Client port of node 1. The other nodes follow it, and controllers start 100 above it; 0 selects free ports [default: 9092]
    #[arg(long)]
    port: Option<u16>,
    /// Set an option on every node for this run. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// Return when the cluster is ready, and leave it running in the background.
    #[arg(short, long)]
    detach: bool,
    /// Marks the process that --detach starts.
    #[arg(long, hide = true)]
    in_background: bool,
    #[command(flatten)]
    console: console::Embedded,
    #[command(flatten)]
    registries: Registries,
    /// Also serve the HTTP proxy, by default on 127.0.0.1:8082.
    #[arg(long)]
    http_proxy: bool,
    /// The HTTP proxy's port; 0 selects a free one. Implies --http-proxy.
    #[arg(long, value_name = "PORT")]
    http_proxy_port: Option<u16>,
}

struct Node {
    id: usize,
    child: Child,
    log: PathBuf,
    /// The length of the log before this run.
    log_start: u64,
    registry: Option<SocketAddr>,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let os = Os::real();
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let (directory, shape) = (&arguments.directory, Shape { nodes: arguments.nodes, port: arguments.port });
    if arguments.detach && !arguments.in_background {
        drop(LocalCluster::prepare(&os, directory, shape)?);
        return detach::run(&os, directory, &mut signals).await;
    }
    arguments.console.check(|| Ok(Default::default()))?;
    let cluster = LocalCluster::prepare(&os, directory, shape)?;
    let proxy_port = arguments.http_proxy_port.or(arguments.http_proxy.then_some(http_proxy::DEFAULT_PORT));
    let registries = arguments.registries.addresses(&os, cluster.node_ids().count(), proxy_port)?;
    let urls = (!registries.is_empty()).then(|| join(registries.iter().map(|address| format!("http://{address}"))));
    let console = arguments.console.bind(|| Ok(urls.iter().map(|urls| ("console.registry.url", urls.as_str())).collect()))?;
    let proxy = proxy_port.map(|port| http_proxy::bind_beside_nodes(port, urls.as_deref(), &arguments.overrides)).transpose()?;
    down::clear(&os, directory)?;
    let how_to_stop = match arguments.in_background {
        true => format!("Run `milena cluster down {}`", directory.display()),
        false => "Press Ctrl-C".to_owned(),
    };
    let spawn = |id: usize| Node::spawn(&os, &cluster, id, &arguments.overrides, registries.get(id - 1).copied());
    let mut nodes = cluster.node_ids().map(spawn).collect::<anyhow::Result<Vec<_>>>()?;
    let result = tokio::select! {
        biased;
        _ = signals.next() => Ok(()),
        () = down::requested(&os, directory) => Ok(()),
        result = supervise(&os, &cluster, &mut nodes, console, proxy, &how_to_stop) => result,
    };
    if !nodes.is_empty() {
        eprintln!("Stopping {}. Press Ctrl-C again to skip the clean shutdown.", count(nodes.len(), "node"));
    }
    let stopped = tokio::select! {
        biased;
        _ = signals.next() => Err(anyhow::anyhow!("killed the remaining nodes; the next startup recovers their logs")),
        stopped = stop(&os, &mut nodes) => stopped,
    };
    result.and(stopped).inspect_err(|error| down::record_failure(&os, directory, error))
}

/// Returns only if the startup fails or no node is left.
async fn supervise(
    os: &Os,
    cluster: &LocalCluster,
    nodes: &mut Vec<Node>,
    console: Option<console::Pending>,
    proxy: Option<http_proxy::Pending>,
    how_to_stop: &str,
) -> anyhow::Result<()> {
    tokio::select! {
        biased;
        exited = next_exit(os, nodes, POLL_INTERVAL) => {
            let (node, status) = exited?;
            bail!("node {} failed to start ({status}). The end of {}:\n{}", node.id, node.log.display(), node.log_tail(os)?);
        }
        ready = wait_until_ready(os, cluster) => ready?,
    }
    for node in nodes.iter() {
        eprintln!("Node {}: {}, process {}, log {}", node.id, cluster.address(node.id), node.child.id(), node.log.display());
    }
    let bootstrap = join(cluster.node_ids().map(|id| cluster.address(id)));
    if nodes.iter().any(|node| node.registry.is_some()) {
        eprintln!("Schema registry: {}", join(nodes.iter().filter_map(|node| node.registry).map(|address| format!("http://{address}"))));
    }
    if let Some(console) = console {
        let (url, warnings) = console.start(&bootstrap)?;
        warnings.iter().for_each(|warning| eprintln!("milena: {warning}"));
        eprintln!("Console: {url}");
    }
    let proxy = proxy.map(|proxy| proxy.start(&bootstrap)).transpose()?;
    proxy.iter().for_each(|proxy| eprintln!("HTTP proxy: {}", proxy.url()));
    eprintln!("The cluster is ready. {how_to_stop} to stop it.");
    println!("{bootstrap}");
    while !nodes.is_empty() {
        let (Node { id, .. }, status) = next_exit(os, nodes, SUPERVISION_INTERVAL).await?;
        eprintln!(
            "Node {id} exited ({status}). To restart it, run `milena server {PROPERTIES_FILE}` in {}",
            cluster.node_directory(id).display()
        );
    }
    bail!("all nodes have exited")
}

/// Waits until a node exits, and removes it from `nodes`.
async fn next_exit(os: &Os, nodes: &mut Vec<Node>, interval: Duration) -> anyhow::Result<(Node, ExitStatus)> {
    loop {
        for index in 0..nodes.len() {
            if let Some(status) = nodes[index].child.exit_status()? {
                return Ok((nodes.remove(index), status));
            }
        }
        os.clock.sleep(interval).await;
    }
}

/// Waits until every node reports all brokers as live.
async fn wait_until_ready(os: &Os, cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut slow_at = Some(os.clock.monotonic() + SLOW_START);
    for id in cluster.node_ids() {
        let config = ClientConfig::new(cluster.address(id).to_string()).api_timeout(Duration::from_secs(1));
        // A new client each time: an old one would back off, and ask whichever broker it has learned of.
        while !Admin::new(config.clone())?.describe_cluster().await.is_ok_and(|view| view.nodes.len() >= cluster.node_ids().count()) {
            if slow_at.take_if(|slow_at| os.clock.monotonic() > *slow_at).is_some() {
                eprintln!("Still waiting for node {id}; its log is in {}", cluster.node_directory(id).display());
            }
            os.clock.sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Stops one node at a time, voters last, so that the quorum serves controlled shutdowns for as long as possible.
async fn stop(os: &Os, nodes: &mut Vec<Node>) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    while let Some(mut node) = nodes.pop() {
        node.child.terminate()?;
        let (node, status) = next_exit(os, &mut vec![node], POLL_INTERVAL).await?;
        if !status.success() {
            failures.push(format!("node {} ({status}, see {})", node.id, node.log.display()));
        }
    }
    ensure!(failures.is_empty(), "not stopped cleanly: {}", failures.join(", "));
    Ok(())
}

impl Node {
    fn spawn(os: &Os, cluster: &LocalCluster, id: usize, overrides: &[String], registry: Option<SocketAddr>) -> anyhow::Result<Self> {
        let directory = cluster.node_directory(id);
        let log = directory.join("server.log");
        let log_start = os.disk.open(&log, OpenOptions::READ).and_then(|file| file.len()).unwrap_or(0);
        cluster.set_registry(os, id, registry)?;
        let overrides = overrides.iter().flat_map(|option| ["--override", option]);
        let arguments: Vec<&str> = ["server", PROPERTIES_FILE].into_iter().chain(overrides).collect();
        let child = Child::spawn(&arguments, &directory, &log).with_context(|| format!("cannot start node {id}"))?;
        Ok(Self { id, child, log, log_start, registry })
    }

    fn log_tail(&self, os: &Os) -> anyhow::Result<String> {
        let file = os.disk.open(&self.log, OpenOptions::READ)?;
        let length = file.len()?;
        let size = length.saturating_sub(self.log_start).min(LOG_TAIL_BYTES);
        let mut bytes = vec![0; usize::try_from(size)?];
        file.read_exact_at(length - size, &mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<String> = text.lines().map(|line| format!("  {line}")).collect();
        Ok(lines[lines.len().saturating_sub(5)..].join("\n"))
    }
}

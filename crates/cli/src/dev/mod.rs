//! `milena dev`: a disposable broker or cluster for development and for the tests of applications.
//!
//! This process owns the directory and the ports, and each node is a child that runs `milena server`.
//!
//! Invariants
//! - V1: no process and no file outlasts the owner of standard input, or a `kill -9` of this process.
//! - V2: faults come from outside the broker, as signals or from a proxy.
//! - V3: a node keeps its addresses across a restart.
//!
//! Reading order: this file, `options`, `host`, `security`, `nodes` (the children), `node` (inside a child), `control` and `proxy` (faults).

mod control;
mod host;
pub(crate) mod node;
mod nodes;
mod options;
mod proxy;
mod security;

use std::cell::Cell;
use std::io::IsTerminal;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use milena_os::clock::Clock;
use milena_os::disk::Disk;
use milena_tools::StopSignals;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use self::control::{Commands, Input};
use self::host::Host;
use self::nodes::Nodes;
use self::security::Security;
use crate::console;

const DIRECTORY_PREFIX: &str = "milena-dev-";
const OWNER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Run a disposable broker for development and tests, on free ports and with a temporary directory.
///
/// When it is ready, it prints its addresses: as one line of JSON, unless the output is a terminal. At Ctrl-C, at SIGTERM, or when a pipe
/// on its standard input closes, it stops and deletes its data. It ignores KAFKA_* and MILENA_* variables.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  milena dev --port 9092 --console --registry\n  milena dev --nodes 3 --topics topics.toml\n  \
    milena dev --override auto.create.topics.enable=false",
    mut_arg("console", |flag| flag.help("Also serve the web console"))
)]
pub(crate) struct Arguments {
    /// Number of nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: u16,
    /// The client port of node 1. The other nodes follow it [default: free ports]
    #[arg(long)]
    port: Option<u16>,
    /// Listen on this address or name, and advertise it. Containers reach the address of their bridge, such as 172.17.0.1.
    #[arg(long, default_value = "127.0.0.1", value_parser = Host::parse)]
    host: Host,
    /// Create the topics of this TOML or JSON file; see `milena apply --help`.
    #[arg(long, value_name = "FILE")]
    topics: Option<PathBuf>,
    /// The contents of such a file, from the packages for Python and Node.js.
    #[arg(long, hide = true, conflicts_with = "topics")]
    topics_text: Option<String>,
    /// Set a broker option on every node. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// Also serve the schema registry.
    #[arg(long)]
    registry: bool,
    /// Serve the schema registry on this port [default: a free port]
    #[arg(long, value_name = "PORT")]
    registry_port: Option<u16>,
    /// Also serve the HTTP proxy from node 1, on a free port.
    #[arg(long)]
    http_proxy: bool,
    /// Require TLS, a SASL login and ACLs, and print the client options of a super user.
    #[arg(long, conflicts_with_all = ["registry", "registry_port", "console", "http_proxy"])]
    secure: bool,
    /// Stop when the process with this ID is no longer the parent. Its forked children may keep standard input open.
    #[arg(long, hide = true)]
    owner: Option<u32>,
    #[command(flatten)]
    console: console::Embedded,
    /// Read commands from standard input: crash, restart, pause or resume, each with an optional node, and lose-ack.
    #[arg(long)]
    faults: bool,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    options::check(&arguments.overrides)?;
    options::check_authorizer(&arguments.overrides, arguments.nodes)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    runtime.block_on(async {
        let mut signals = StopSignals::listen().context("cannot listen for signals")?;
        let mut hangups = signal(SignalKind::hangup()).context("cannot listen for signals")?;
        let Input { commands, closed } = Input::watch(arguments.faults).context("cannot start a thread")?;
        let directory = tempfile::Builder::new().prefix(DIRECTORY_PREFIX).permissions(PermissionsExt::from_mode(0o700)).tempdir();
        let directory = directory.context("cannot create a temporary directory; set TMPDIR")?;
        let is_ready = Cell::new(false);
        // Dropping `serve` kills the nodes.
        let result = tokio::select! {
            biased;
            _ = signals.next() => Ok(()),
            _ = hangups.recv() => Ok(()),
            () = until_orphaned(arguments.owner) => Ok(()),
            Ok(()) = closed => {
                if !is_ready.get() {
                    eprintln!("Stopping, because standard input has closed. To run until a signal instead, add </dev/null.");
                }
                Ok(())
            }
            result = serve(arguments, directory.path(), commands, &is_ready) => result,
        };
        result.and(directory.close().context("cannot delete the data"))
    })
}

async fn until_orphaned(owner: Option<u32>) {
    let Some(owner) = owner else { return std::future::pending().await };
    while std::os::unix::process::parent_id() == owner {
        Clock::Real.sleep(OWNER_CHECK_INTERVAL).await;
    }
}

/// Returns only after a failure.
async fn serve(arguments: &Arguments, directory: &Path, mut commands: Commands, is_ready: &Cell<bool>) -> anyhow::Result<()> {
    let mut topics = arguments.topics.clone();
    if let Some(text) = &arguments.topics_text {
        Disk::Real.write_atomically(topics.insert(directory.join("topics.json")), text.as_bytes()).context("cannot write the topics")?;
    }
    let security = arguments.secure.then(|| Security::create(directory, &arguments.host.name)).transpose()?;
    let mut nodes = Nodes::new(arguments, directory, security.as_ref())?;
    if !arguments.host.address.is_loopback() && security.is_none() {
        eprintln!("milena: anyone who can reach {} can read and change this broker's data", arguments.host.name);
    }
    let (bootstrap_servers, registry_url) = (nodes.bootstrap_servers(), nodes.registry_url());
    let console =
        arguments.console.on_free_port().bind(|| Ok(registry_url.iter().map(|url| ("console.registry.url", url.as_str())).collect()))?;
    nodes.start(topics.as_deref()).await?;
    let (console_url, warnings) = console.map(|console| console.start(&bootstrap_servers)).transpose()?.unzip();
    warnings.iter().flatten().for_each(|warning| eprintln!("milena: {warning}"));
    let mut client_options = security.as_ref().map_or_else(|| json!({}), Security::client_options);
    if std::io::stdout().is_terminal() {
        let pairs = client_options.as_object().into_iter().flatten();
        let login = String::from_iter(pairs.map(|(name, value)| [" -X ", name, "=", value.as_str().unwrap_or_default()].concat()));
        println!("Kafka clients:   {bootstrap_servers}");
        console_url.inspect(|url| println!("Console:         {url}"));
        registry_url.inspect(|url| println!("Schema registry: {url}"));
        nodes.http_proxy_url().inspect(|url| println!("HTTP proxy:      {url}"));
        println!(
            "\nTry: echo hello | milena produce greetings -b {bootstrap_servers}{login}\nPress Ctrl-C to stop and to delete all data."
        );
    } else {
        let directory = directory.to_string_lossy();
        client_options["bootstrap.servers"] = bootstrap_servers.as_str().into();
        let ready = json!({
            "bootstrap_servers": bootstrap_servers,
            "client_options": client_options,
            "schema_registry_url": registry_url,
            "console_url": console_url,
            "http_proxy_url": nodes.http_proxy_url(),
            "directory": directory,
        });
        println!("{ready}");
    }
    is_ready.set(true);
    // Most of what is resident is code that only startup has needed. A failure only costs memory.
    let _ = milena_os::process::keep_code_in_use();
    loop {
        tokio::select! {
            biased;
            id = nodes.next_exit() => bail!("node {id} has exited"),
            Some(line) = commands.recv() => match control::execute(&mut nodes, &line).await {
                Ok(()) => println!("{}", json!({ "ok": true })),
                Err(error) => println!("{}", json!({ "ok": false, "error": format!("{error:#}") })),
            },
        }
    }
}

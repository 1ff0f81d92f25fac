//! The node processes of `milena dev`, and their ports.

use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, bail};
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::tether::Tethered;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpSocket;
use tokio::net::unix::pipe;

use super::proxy::{AcksToLose, Proxy};
use super::security::Security;
use super::{Arguments, options};
use crate::cluster::local::{Description, voter_count};

const START_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Nodes {
    /// Those with the IDs 1, 2, and so on.
    all: Vec<Node>,
    voter_count: usize,
    /// The name under which clients reach them.
    host: String,
    /// The address on node 1.
    http_proxy: Option<SocketAddr>,
    /// `None` with TLS, which the proxy cannot read.
    pub(super) acks_to_lose: Option<AcksToLose>,
    _ports: Ports,
}

pub(super) struct Node {
    id: usize,
    arguments: Vec<String>,
    /// Where clients connect. It differs from `listener` if the proxy is in between.
    advertised: SocketAddr,
    listener: SocketAddr,
    /// Where the other nodes connect, if clients must log in.
    internal: Option<SocketAddr>,
    registry: Option<SocketAddr>,
    acks_to_lose: AcksToLose,
    running: Option<Running>,
}

struct Running {
    process: Tethered,
    /// The node writes a line when it is ready, and the pipe closes when it exits.
    output: pipe::Receiver,
    proxy: Option<Proxy>,
    is_ready: bool,
    is_paused: bool,
}

/// Sockets that are bound but do not listen. Linux hands out none of their ports as a free one, and yet lets a node listen on them.
#[derive(Default)]
struct Ports(Vec<TcpSocket>);

impl Nodes {
    /// Chooses the ports and the options, and starts nothing.
    pub(super) fn new(arguments: &Arguments, directory: &Path, security: Option<&Security>) -> anyhow::Result<Self> {
        let directory = directory.to_str().filter(|path| !path.contains(',')).context("set TMPDIR to a UTF-8 path without a comma")?;
        let (mut ports, mut all, acks_to_lose) = (Ports::default(), Vec::new(), AcksToLose::default());
        let host = &arguments.host;
        for index in 0..arguments.nodes {
            let port = arguments.port.filter(|first| *first > 0).map_or(Some(0), |first| first.checked_add(index));
            let advertised = ports.reserve(host.address, port.context("--port is too high")?)?;
            let listener = if arguments.faults { ports.reserve(Ipv4Addr::LOCALHOST, 0)? } else { advertised };
            let internal = security.map(|_| ports.reserve(Ipv4Addr::LOCALHOST, 0)).transpose()?;
            let has_registry = arguments.registry || arguments.registry_port.is_some();
            let registry_port = arguments.registry_port.filter(|_| index == 0).unwrap_or(0);
            let registry = has_registry.then(|| ports.reserve(host.address, registry_port)).transpose()?;
            let arguments = vec!["server".to_owned(), format!("--dev-directory={directory}")];
            all.push(Node {
                id: all.len() + 1,
                arguments,
                advertised,
                listener,
                internal,
                registry,
                acks_to_lose: acks_to_lose.clone(),
                running: None,
            });
        }
        let http_proxy = arguments.http_proxy.then(|| ports.reserve(host.address, 0)).transpose()?;
        let cluster = Description {
            cluster_id: crate::storage::random_uuid(&Os::real()),
            client_ports: all.iter().map(|node| node.listener.port()).collect(),
            controller_ports: (0..voter_count(arguments.nodes))
                .map(|_| Ok(ports.reserve(Ipv4Addr::LOCALHOST, 0)?.port()))
                .collect::<anyhow::Result<_>>()?,
        };
        for node in &mut all {
            let mut pairs: Vec<String> = cluster.properties(node.id).lines().map(str::to_owned).collect();
            pairs.extend(options::tuned(arguments.nodes.into()));
            pairs.push(format!("log.dirs={directory}/node-{}", node.id));
            pairs.retain(|pair| !pair.starts_with("listeners="));
            pairs.extend(node.listeners(&host.name, cluster.controller_ports.get(node.id - 1).copied()));
            pairs.extend(security.into_iter().flat_map(Security::broker_options));
            node.arguments.extend(node.internal.map(|address| format!("--dev-internal-address={address}")));
            pairs.extend(node.registry.map(|address| format!("registry.listener={address}")));
            pairs.extend(http_proxy.filter(|_| node.id == 1).map(|address| format!("http.proxy.listener={address}")));
            node.arguments.push(format!("--dev-cluster-id={}", cluster.cluster_id));
            node.arguments.extend(pairs.iter().chain(&arguments.overrides).map(|pair| format!("--override={pair}")));
        }
        if std::env::consts::OS != "linux" {
            ports.0.clear();
        }
        let is_tls_option = |pair: &String| pair.starts_with("listener.security.protocol.map") && pair.contains("SSL");
        let has_tls = security.is_some() || arguments.overrides.iter().any(is_tls_option);
        let acks_to_lose = (!has_tls).then_some(acks_to_lose);
        Ok(Self { all, voter_count: cluster.controller_ports.len(), host: host.name.clone(), http_proxy, acks_to_lose, _ports: ports })
    }

    pub(super) fn bootstrap_servers(&self) -> String {
        Vec::from_iter(self.all.iter().map(|node| format!("{}:{}", self.host, node.advertised.port()))).join(",")
    }

    pub(super) fn registry_url(&self) -> Option<String> {
        self.all[0].registry.map(|address| format!("http://{}:{}", self.host, address.port()))
    }

    pub(super) fn http_proxy_url(&self) -> Option<String> {
        self.http_proxy.map(|address| format!("http://{}:{}", self.host, address.port()))
    }

    /// Returns when every node knows all brokers and all of `topics`.
    pub(super) async fn start(&mut self, topics: Option<&Path>) -> anyhow::Result<()> {
        let mut flags = vec![format!("--dev-brokers={}", self.all.len())];
        flags.extend(topics.map(|file| format!("--topics={}", file.display())));
        self.all.iter_mut().try_for_each(|node| node.spawn(&flags))?;
        self.until_ready().await
    }

    /// The node `id`, or all of them.
    pub(super) fn select(&mut self, id: Option<&str>) -> anyhow::Result<&mut [Node]> {
        let Some(id) = id else { return Ok(&mut self.all) };
        let count = self.all.len();
        let node = self.all.iter_mut().find(|node| id.parse() == Ok(node.id));
        node.map(std::slice::from_mut).with_context(|| format!("there is no node {id}; the IDs are 1 to {count}"))
    }

    /// Waits for the nodes that are starting. Without a majority of the voters they cannot finish, so it returns at once.
    pub(super) async fn until_ready(&mut self) -> anyhow::Result<()> {
        if self.all[..self.voter_count].iter().filter_map(Node::active).count() * 2 <= self.voter_count {
            return Ok(());
        }
        while self.all.iter().filter_map(Node::active).any(|running| !running.is_ready) {
            match Clock::Real.timeout(START_TIMEOUT, self.next_event()).await {
                Some(Event::Ready) => {}
                Some(Event::Exited(id)) => bail!("node {id} failed to start"),
                None => bail!("a node was not ready within {} seconds", START_TIMEOUT.as_secs()),
            }
        }
        Ok(())
    }

    /// Returns the ID of a node that has exited by itself.
    pub(super) async fn next_exit(&mut self) -> usize {
        loop {
            if let Event::Exited(id) = self.next_event().await {
                return id;
            }
        }
    }

    async fn next_event(&mut self) -> Event {
        poll_fn(|context| self.all.iter_mut().find_map(|node| node.poll(context)).map_or(Poll::Pending, Poll::Ready)).await
    }
}

enum Event {
    Ready,
    Exited(usize),
}

impl Node {
    /// The options `listeners` and `advertised.listeners`.
    fn listeners(&self, host: &str, controller_port: Option<u16>) -> [String; 2] {
        let protocol = if self.internal.is_some() { "SASL_SSL" } else { "PLAINTEXT" };
        let internal = self.internal.map(|address| format!(",PLAINTEXT://{address}")).unwrap_or_default();
        let controller = controller_port.map(|port| format!(",CONTROLLER://{}:{port}", Ipv4Addr::LOCALHOST)).unwrap_or_default();
        [
            format!("listeners={protocol}://{}{internal}{controller}", self.listener),
            format!("advertised.listeners={protocol}://{host}:{}{internal}", self.advertised.port()),
        ]
    }

    pub(super) fn spawn(&mut self, flags: &[String]) -> anyhow::Result<()> {
        assert!(self.running.is_none(), "a node has one process");
        let is_proxied = self.advertised != self.listener;
        let proxy = is_proxied.then(|| Proxy::start(bind(self.advertised)?, self.listener, self.acks_to_lose.clone())).transpose()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(&self.arguments).args(flags).env_clear();
        command.envs(std::env::vars_os().filter(|(name, _)| !options::is_foreign_variable(&name.to_string_lossy())));
        let (process, output) = Tethered::spawn(&mut command).with_context(|| format!("cannot start node {}", self.id))?;
        self.running = Some(Running { process, output: pipe::Receiver::from_owned_fd(output)?, proxy, is_ready: false, is_paused: false });
        Ok(())
    }

    /// Kills the process if it runs. Afterwards the node's port refuses connections.
    pub(super) async fn crash(&mut self) {
        if let Some(proxy) = self.running.take().and_then(|running| running.proxy) {
            proxy.stop().await;
        }
    }

    pub(super) fn pause(&mut self) -> anyhow::Result<()> {
        let running = self.running.as_mut().with_context(|| format!("node {} has crashed; restart it first", self.id))?;
        running.is_paused = true;
        Ok(running.process.pause()?)
    }

    pub(super) fn resume(&mut self) -> anyhow::Result<()> {
        let running = self.running.as_mut().with_context(|| format!("node {} has crashed; restart it instead", self.id))?;
        running.is_paused = false;
        Ok(running.process.resume()?)
    }

    pub(super) fn has_crashed(&self) -> bool {
        self.running.is_none()
    }

    fn active(&self) -> Option<&Running> {
        self.running.as_ref().filter(|running| !running.is_paused)
    }

    fn poll(&mut self, context: &mut std::task::Context<'_>) -> Option<Event> {
        let running = self.running.as_mut()?;
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        if std::pin::Pin::new(&mut running.output).poll_read(context, &mut buffer).is_pending() {
            return None;
        }
        running.is_ready = !buffer.filled().is_empty();
        Some(if running.is_ready { Event::Ready } else { Event::Exited(self.id) })
    }
}

impl Ports {
    /// Port 0 selects a free one.
    fn reserve(&mut self, host: Ipv4Addr, port: u16) -> anyhow::Result<SocketAddr> {
        let socket = bind((host, port).into())?;
        let address = socket.local_addr()?;
        self.0.push(socket);
        Ok(address)
    }
}

fn bind(address: SocketAddr) -> anyhow::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    if let Err(error) = socket.bind(address) {
        let problem = match error.kind() {
            std::io::ErrorKind::AddrNotAvailable => format!("--host: {} is not an address of this machine", address.ip()),
            _ => format!("cannot use port {}; omit --port or --registry-port for a free one", address.port()),
        };
        return Err(error).context(problem);
    }
    Ok(socket)
}

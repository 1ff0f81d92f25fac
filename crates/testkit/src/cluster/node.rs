//! One node of a [`TestCluster`](super::TestCluster): its host and disk, and the server process that runs on them.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use milena_broker::server::{self, Server, Stopped};
use milena_config::BrokerConfig;
use milena_config::properties::Properties;
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::disk::Disk;
use milena_os::disk::sim::{Faults, SimDisk};
use milena_os::entropy::Entropy;
use milena_os::net::{ListenOptions, Listener, Net};
use milena_support::lock;
use tokio::sync::{Notify, watch};

use crate::process::Process;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// A node's `process.roles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roles {
    Combined,
    Controller,
    Broker,
}

/// The state of a node's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// Never started, stopped cleanly or killed.
    Down,
    Starting,
    Running,
    Stopping,
    /// The process failed to start, stopped by itself or did not shut down cleanly.
    Failed(String),
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) roles: Roles,
    pub(super) address: SocketAddr,
    pub(super) controller_address: SocketAddr,
    /// The name that it advertises instead of its IP address.
    pub(super) host_name: Option<String>,
    /// Its clock is replaced for each run.
    pub(super) os: Os,
    /// The sum of all wall-clock jumps.
    pub(super) clock_offset_ms: i64,
    pub(super) run: Option<Run>,
}

/// One run of the server process.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) process: Process,
    pub(super) shared: Arc<Shared>,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) status: watch::Sender<Status>,
    pub(super) stop: Notify,
    /// Upgraded only under the lock, so shutdown can take ownership.
    pub(super) server: Mutex<Weak<Server>>,
}

impl Node {
    /// `client`: the test's own host. `reserved` receives the sockets that keep real ports free until the node starts.
    pub(super) fn new(id: i32, roles: Roles, client: &Os, reserved: &mut Vec<Listener>) -> Self {
        let (net, [address, controller_address]) = match &client.net {
            Net::Memory(net) => {
                let ip = IpAddr::from([192, 0, 2, u8::try_from(id).ok().filter(|id| *id < 200).expect("node IDs are below 200")]);
                (Net::Memory(net.host(ip)), [9092, 9093].map(|port| SocketAddr::new(ip, port)))
            }
            Net::Tcp => (Net::Tcp, [(); 2].map(|()| reserve_port(reserved))),
        };
        let entropy = Entropy::seeded(client.entropy.next_u64());
        let os = Os { disk: empty_disk(&entropy), clock: Clock::Real, entropy, net };
        Self { id, roles, address, controller_address, host_name: None, os, clock_offset_ms: 0, run: None }
    }

    /// The `host:port` under which other nodes know its listener at `address`.
    pub(super) fn advertised(&self, address: SocketAddr) -> String {
        self.host_name.as_ref().map_or_else(|| address.to_string(), |name| format!("{name}:{}", address.port()))
    }

    /// Moves the node to `ip` on the memory network, and makes its name lead there.
    pub(super) fn set_named_address(&mut self, ip: IpAddr) {
        let Net::Memory(net) = &self.os.net else { panic!("host names need the memory network") };
        net.name_addresses(self.host_name.insert(format!("node-{}.test", self.id)), &[ip]);
        self.os.net = Net::Memory(net.host(ip));
        self.address.set_ip(ip);
        self.controller_address.set_ip(ip);
    }

    pub(super) fn properties(&self) -> Properties {
        let (broker, controller) = (format!("PLAINTEXT://{}", self.address), format!("CONTROLLER://{}", self.controller_address));
        let (roles, listeners) = match self.roles {
            Roles::Combined => ("broker,controller", format!("{broker},{controller}")),
            Roles::Controller => ("controller", controller),
            Roles::Broker => ("broker", broker),
        };
        let options = [
            ("process.roles", roles),
            ("node.id", &self.id.to_string()),
            ("listeners", &listeners),
            ("controller.listener.names", "CONTROLLER"),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("log.dirs", super::LOG_DIR),
            ("metrics.listener", ""),
            ("milena.journal.bytes", "8388608"),
        ];
        let mut properties: Properties = options.into_iter().collect();
        if let Some(name) = &self.host_name {
            properties.set("advertised.listeners", listeners.replace(&self.address.ip().to_string(), name).as_str());
        }
        properties
    }

    pub(super) fn spawn(&mut self, config: BrokerConfig, wall_ms: i64) {
        // Not `Clock::Real` even in real time: this one can jump, and keeps the disk watchdog on the node's runtime.
        self.os.clock = Clock::simulated(wall_ms + self.clock_offset_ms);
        let shared = Arc::new(Shared { status: watch::Sender::new(Status::Starting), stop: Notify::new(), server: Mutex::default() });
        let (os, reported) = (self.os.clone(), Arc::clone(&shared));
        let main = async move || _ = reported.status.send_replace(serve(config, os, &reported).await);
        self.run = Some(Run { process: Process::spawn(self.id, self.address.ip(), &self.os, main), shared });
    }

    pub(super) fn status(&self) -> Status {
        let Some(run) = &self.run else { return Status::Down };
        let ended = run.process.has_ended();
        let status = run.shared.status.borrow().clone();
        match status {
            Status::Down | Status::Failed(_) if !ended => Status::Stopping,
            Status::Starting | Status::Running | Status::Stopping if ended => Status::Failed("the process panicked".to_owned()),
            status => status,
        }
    }
}

pub(super) fn empty_disk(entropy: &Entropy) -> Disk {
    Disk::Sim(SimDisk::new(entropy.next_u64(), Faults::WRITE_BACK))
}

fn reserve_port(reserved: &mut Vec<Listener>) -> SocketAddr {
    let listener = Net::Tcp.bind((Ipv4Addr::LOCALHOST, 0).into(), ListenOptions::default()).expect("cannot bind a loopback port");
    let address = listener.local_addr().expect("a bound socket has an address");
    reserved.push(listener);
    address
}

/// Does what `milena server` does, and returns the final status.
async fn serve(config: BrokerConfig, os: Os, shared: &Shared) -> Status {
    // The clock starts at its first reading, which must happen on this runtime.
    os.clock.now();
    let server = tokio::select! {
        biased;
        started = Box::pin(server::start(config, os)) => match started {
            Ok(server) => Arc::new(server),
            Err(error) => return Status::Failed(format!("startup failed: {error}")),
        },
        () = shared.stop.notified() => return Status::Down,
    };
    let publish = |server| *lock(&shared.server) = server;
    publish(Arc::downgrade(&server));
    shared.status.send_replace(Status::Running);
    let failure = tokio::select! {
        biased;
        reason = server.wait_stopped() => Some(reason),
        () = shared.stop.notified() => None,
    };
    shared.status.send_replace(Status::Stopping);
    publish(Weak::new());
    let server = Arc::into_inner(server).expect("no other reference is left");
    match (failure, Box::pin(server.shutdown(SHUTDOWN_TIMEOUT)).await) {
        (Some(reason), _) | (None, Stopped::Unclosed(reason)) => Status::Failed(reason),
        (None, Stopped::InOrder) => Status::Down,
    }
}

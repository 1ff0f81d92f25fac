//! A cluster of real brokers and controllers inside the test process, each on its own memory disk.
//!
//! Reading order: `builder`, this file (starting, stopping and faults), `topics` (requests and waits), `damage`, `restoring`, `node`.

mod builder;
mod damage;
mod node;
mod restoring;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use milena_broker::server::Server;
use milena_config::BrokerConfig;
use milena_control::startup::format::{self as storage, Format, Levels};
use milena_engine::metadata::METADATA_VERSION;
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::disk::sim::{Crash, SimDisk};
use milena_os::net::{MemoryNet, Net};

pub use self::builder::ClusterBuilder;
pub(crate) use self::damage::EXTENSION_TAG;
pub use self::damage::Files;
use self::node::Node;
pub use self::node::{Roles, Status};
use crate::Client;
use crate::process::{Process, State};

/// The ID that every node is formatted with.
pub const CLUSTER_ID: &str = "bWlsZW5hLXRlc3RraXQtMQ";
/// Every node's `log.dirs`, unless a test overrides it.
pub const LOG_DIR: &str = "/data";
/// The address of the test's own host on the memory network.
pub const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 200));

/// Waits panic after this long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Nodes that can be stopped, killed, paused and partitioned. Dropping the cluster kills them.
///
/// Inside [`simulate`](crate::simulate) the cluster runs deterministically in virtual time, so timeouts cost little. Inside an ordinary
/// runtime, whose time must not be paused, each node has a thread. Set `MILENA_TEST_LOG=info` to see the nodes' logs.
///
/// ```
/// use milena_testkit::{TestCluster, batches, requests, simulate};
///
/// simulate(1, async {
///     let mut cluster = TestCluster::start(3).await;
///     cluster.create_topic("orders", 1, 3, &[]).await;
///     let leader = cluster.wait_for_leader("orders", 0).await;
///     let produce = requests::produce("orders", batches::of_values(0, &[b"first"]));
///     cluster.client(leader).await.call(&produce, 9).await.unwrap();
///
///     cluster.power_off(&[leader]).await;
///     let successor = cluster.wait_for_leader("orders", 0).await;
///     cluster.restart(leader).await;
///     cluster.wait_for_isr("orders", 0, &[1, 2, 3]).await;
///     let fetched = cluster.client(successor).await.call(&requests::fetch("orders", 0, 1024), 12).await.unwrap();
///     assert_eq!(fetched.responses[0].partitions[0].high_watermark, 1);
/// });
/// ```
#[derive(Debug)]
pub struct TestCluster {
    id: &'static str,
    os: Os,
    nodes: BTreeMap<i32, Node>,
    /// The node (`None` for all), name and value. Later entries override earlier ones.
    options: Vec<(Option<i32>, String, String)>,
    disk_latency: Option<RangeInclusive<Duration>>,
    isolated: BTreeSet<i32>,
}

impl TestCluster {
    /// Starts nodes 1 to `nodes`, each both broker and controller, on the memory network.
    pub async fn start(nodes: usize) -> Self {
        Self::builder().combined(nodes).start().await
    }

    /// Starts the description of a cluster.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// The test's own host: the network and clock for clients.
    pub fn os(&self) -> &Os {
        &self.os
    }

    /// The IDs of all nodes.
    pub fn ids(&self) -> Vec<i32> {
        self.nodes.keys().copied().collect()
    }

    /// The nodes with the broker role, running or not.
    pub fn broker_ids(&self) -> Vec<i32> {
        self.nodes.values().filter(|node| node.roles != Roles::Controller).map(|node| node.id).collect()
    }

    /// The roles of node `id`.
    pub fn roles(&self, id: i32) -> Roles {
        self.node(id).roles
    }

    /// Whether node `id` is running.
    pub fn status(&self, id: i32) -> Status {
        self.node(id).status()
    }

    /// The node's broker listener, which is the same after a restart. Only [`TestCluster::set_ip`] changes it.
    pub fn address(&self, id: i32) -> SocketAddr {
        self.node(id).address
    }

    /// The address of node `id`'s controller listener.
    pub fn controller_address(&self, id: i32) -> SocketAddr {
        self.node(id).controller_address
    }

    /// The `host:port` under which the other nodes know the controller listener of node `id`.
    pub fn advertised_controller(&self, id: i32) -> String {
        self.node(id).advertised(self.controller_address(id))
    }

    /// Gives a node that is down another IP address, and updates its name. It needs [`ClusterBuilder::host_names`].
    pub fn set_ip(&mut self, id: i32, ip: IpAddr) {
        assert!(matches!(self.status(id), Status::Down | Status::Failed(_)), "node {id} is still running");
        assert!(self.node(id).host_name.is_some(), "the other nodes know node {id} by its IP address");
        self.node_mut(id).set_named_address(ip);
    }

    /// A value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.broker_ids().iter().map(|id| self.address(*id).to_string()).collect::<Vec<_>>().join(",")
    }

    /// Connects to the node's broker listener.
    pub async fn client(&self, id: i32) -> Client {
        Client::connect(&self.os.net, self.address(id)).await.unwrap_or_else(|error| panic!("cannot connect to node {id}: {error}"))
    }

    /// The node's disk, for reading its files or injecting faults.
    pub fn disk(&self, id: i32) -> &Arc<SimDisk> {
        self.node(id).os.sim_disk().expect("nodes have memory disks")
    }

    /// The memory network, for delays and resets. Panics on loopback.
    pub fn network(&self) -> &MemoryNet {
        match &self.os.net {
            Net::Memory(net) => net,
            Net::Tcp => panic!("network faults need the memory network"),
        }
    }

    /// Reads the state of a running server. Returns `None` if it is not running.
    pub fn inspect<T>(&self, id: i32, read: impl FnOnce(&Server) -> T) -> Option<T> {
        let server = self.node(id).run.as_ref()?.shared.server.lock().unwrap_or_else(PoisonError::into_inner);
        server.upgrade().map(|server| read(&server))
    }

    /// Formats and starts a broker-only node with the next ID, and returns the ID.
    pub async fn add_broker(&mut self, options: &[(&str, &str)]) -> i32 {
        let id = self.add_node(Roles::Broker, options);
        self.restart(id).await;
        id
    }

    /// Formats a node with the next ID without starting it. `controller.quorum.voters` does not change.
    pub fn add_node(&mut self, roles: Roles, options: &[(&str, &str)]) -> i32 {
        let id = self.nodes.keys().last().map_or(1, |last| last + 1);
        self.nodes.insert(id, Node::new(id, roles, &self.os, &mut Vec::new()));
        self.set_options(id, options);
        self.prepare(id);
        id
    }

    /// Sets options that apply from the node's next start.
    pub fn set_options(&mut self, id: i32, options: &[(&str, &str)]) {
        self.options.extend(options.iter().map(|(name, value)| (Some(id), (*name).to_owned(), (*value).to_owned())));
    }

    /// Starts a node that is down and waits until it serves. Panics if it fails.
    pub async fn restart(&mut self, id: i32) {
        self.restart_all(&[id]).await;
    }

    /// As [`TestCluster::restart`], for nodes that need each other to form a quorum.
    pub async fn restart_all(&mut self, ids: &[i32]) {
        ids.iter().for_each(|id| self.begin_start(*id));
        for id in ids {
            let status = self.wait_until_started(*id).await;
            assert_eq!(status, Status::Running, "node {id} did not start");
        }
    }

    /// Starts a node that is down, without waiting.
    pub fn begin_start(&mut self, id: i32) {
        assert!(matches!(self.status(id), Status::Down | Status::Failed(_)), "node {id} is already running");
        if let Net::Memory(net) = &self.os.net {
            net.bring_up(self.address(id).ip());
        }
        let (config, (wall_ms, _)) = (self.config(id), self.os.clock.now());
        self.node_mut(id).spawn(config, wall_ms);
    }

    /// Waits until the node serves or has failed, and returns which.
    pub async fn wait_until_started(&self, id: i32) -> Status {
        let settled = async || Some(self.status(id)).filter(|status| !matches!(status, Status::Starting | Status::Stopping));
        self.wait_for(&format!("node {id} to start"), settled).await
    }

    /// Shuts a node down as SIGTERM does, and waits for it. Panics if the shutdown is not clean.
    pub async fn stop(&mut self, id: i32) {
        self.begin_stop(id);
        if let Some(run) = &mut self.node_mut(id).run {
            run.process.ended().await;
        }
        assert_eq!(self.status(id), Status::Down, "node {id} did not stop cleanly");
    }

    /// As [`TestCluster::stop`], without waiting. Resumes a paused node.
    pub fn begin_stop(&self, id: i32) {
        if let Some(run) = &self.node(id).run {
            run.process.set(State::Running);
            run.shared.stop.notify_one();
        }
    }

    /// Kills a node as SIGKILL does: its connections close and everything it wrote stays.
    pub async fn kill(&mut self, id: i32) {
        self.kill_all(&[id]).await;
    }

    /// Kills several nodes at the same moment.
    pub async fn kill_all(&mut self, ids: &[i32]) {
        let runs: Vec<_> = ids.iter().filter_map(|id| self.node_mut(*id).run.take()).collect();
        runs.iter().for_each(|run| run.process.set(State::Killed));
        for mut run in runs {
            run.process.ended().await;
        }
    }

    /// Cuts the power of several nodes at once. Unsynced writes may be lost, and on the memory network the hosts go silent.
    pub async fn power_off(&mut self, ids: &[i32]) {
        if let Net::Memory(net) = &self.os.net {
            ids.iter().for_each(|id| net.take_down(self.address(*id).ip()));
        }
        self.kill_all(ids).await;
        ids.iter().for_each(|id| drop(self.disk(*id).crash(Crash::Power)));
    }

    /// Replaces the disk of a node that is down with a newly formatted one.
    pub fn wipe(&mut self, id: i32) {
        assert!(matches!(self.status(id), Status::Down | Status::Failed(_)), "node {id} is still running");
        let node = self.node_mut(id);
        node.os.disk = node::empty_disk(&node.os.entropy);
        self.prepare(id);
    }

    /// Freezes a node as SIGSTOP does. Its connections stay open and its clock keeps running.
    pub fn pause(&self, id: i32) {
        self.process(id).inspect(|process| process.set(State::Paused));
    }

    /// Continues a node after a [`pause`](Self::pause).
    pub fn resume(&self, id: i32) {
        self.process(id).inspect(|process| process.set(State::Running));
    }

    /// Moves the node's wall clock by `ms`. The offset survives restarts.
    pub fn jump_clock(&mut self, id: i32, ms: i64) {
        let node = self.node_mut(id);
        node.clock_offset_ms += ms;
        if let Clock::Simulated(clock) = &node.os.clock {
            clock.jump(ms);
        }
    }

    /// Cuts `ids` off from all other nodes in both directions. Clients still reach every node; the waits ignore these nodes.
    pub fn partition(&mut self, ids: &[i32]) {
        for (inside, outside) in ids.iter().flat_map(|inside| self.nodes.keys().map(move |outside| (*inside, *outside))) {
            if !ids.contains(&outside) {
                self.block(inside, outside);
                self.block(outside, inside);
            }
        }
        self.isolated.extend(ids);
    }

    /// Holds back what `from` sends to `to`.
    pub fn block(&self, from: i32, to: i32) {
        self.network().block(self.address(from).ip(), self.address(to).ip());
    }

    /// Resets the connections that `from` has opened to `to`, and refuses new ones.
    pub fn refuse(&self, from: i32, to: i32) {
        self.network().refuse(self.address(from).ip(), self.address(to).ip());
    }

    /// Ends all partitions and delivers what they held back.
    pub fn heal(&mut self) {
        self.network().heal();
        self.isolated.clear();
    }

    /// Polls `probe` until it returns a value. Panics after a minute, naming `what` it waited for.
    pub async fn wait_for<T>(&self, what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
        let poll = async {
            loop {
                if let Some(found) = probe().await {
                    return found;
                }
                self.os.clock.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, poll).await.unwrap_or_else(|_| {
            let nodes: Vec<_> = self.nodes.values().map(|node| (node.id, node.status())).collect();
            panic!("timed out waiting for {what}; nodes: {nodes:?}")
        })
    }

    fn prepare(&mut self, id: i32) {
        if let Some(latency) = &self.disk_latency {
            self.disk(id).set_latency(latency.clone());
        }
        let levels = Levels::new(METADATA_VERSION, &[]).expect("the default feature levels are valid");
        let format = Format { cluster_id: self.id.to_owned(), ignore_formatted: false, levels };
        let os = Os { clock: self.os.clock.clone(), ..self.node(id).os.clone() };
        storage::format(&os, &self.config(id), &format).unwrap_or_else(|error| panic!("cannot format node {id}: {error}"));
    }

    /// The options with which the node starts next.
    pub fn config(&self, id: i32) -> BrokerConfig {
        let mut properties = self.node(id).properties();
        for (_, name, value) in self.options.iter().filter(|(node, ..)| node.is_none_or(|node| node == id)) {
            properties.set(name.as_str(), value.as_str());
        }
        BrokerConfig::load(&properties).unwrap_or_else(|faults| panic!("invalid options for node {id}: {faults:?}")).config
    }

    fn process(&self, id: i32) -> Option<&Process> {
        self.node(id).run.as_ref().map(|run| &run.process)
    }

    fn node(&self, id: i32) -> &Node {
        self.nodes.get(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    fn node_mut(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }
}

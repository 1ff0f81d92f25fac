//! The metadata quorum and the controller that runs on its leader.
//!
//! Every node runs one Raft instance (openraft), as a voter or as an observer, and publishes the committed metadata as its image
//! (`milena_node::runtime::image`). On the leader, one loop owns the deciding state machine: decide, propose, commit, reply. It does not wait
//! for a commit before its next decision. It replays its proposals at once, and each reply waits for the entries that it rests on.
//!
//! Deliberately not here: rules about topics or brokers (`engine/metadata`), and how a request gets here (`crate::cluster::forward`).
//!
//! Invariants
//! - K1: a reply is sent after everything that it rests on is committed. A reply without records also waits until a majority confirms
//!   the leadership.
//! - K2: decisions are appended in the order in which they are made, without gaps, in one term.
//! - K3: a node votes and counts towards a majority only with the disk that the membership names.
//! - K4: no task of the quorum waits for a data disk.
//! - K5: a node that has lost acknowledged entries neither leads nor votes for a log that may lack them.
//!
//! Reading order: this file, `active`, `quorum` with `types`; `election`, `watchdog`, `observer`, `founding`, `voters`, `trimming`,
//! `scrubbing`, `succession`, `discovery`, `clones`; `rpc` with `network` and `service`; `report` with `probe` and `releases`; `machine` with `publisher`;
//! `store` with its formats `entry`, `log_file`, `promise`, `state_files` and `snapshot`.

mod active;
mod clones;
pub mod decoy_key;
mod describe;
mod discovery;
mod doubts;
mod election;
mod entry;
mod founding;
mod log_file;
mod machine;
mod network;
pub mod observations;
mod observer;
mod probe;
mod promise;
mod publisher;
mod quorum;
mod raft_runtime;
mod relay;
mod releases;
mod report;
mod rpc;
mod scrubbing;
mod service;
mod snapshot;
mod state_files;
pub mod store;
mod succession;
#[cfg(test)]
mod tests;
mod trimming;
mod types;
mod voters;
mod watchdog;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use milena_config::BrokerConfig;
use milena_engine::metadata::{Options, Reply, Request, VoterFeatures};
use milena_engine::types::{BrokerId, Offset, TopicId};
use milena_node::runtime::Compiled;
use milena_node::runtime::image::Published;
use milena_node::runtime::peer::{Address, Peer};
use milena_node::runtime::resolver::Resolver;
use milena_node::runtime::security::{Dialer, Security};
use milena_node::runtime::watch;
use milena_os::Os;
use milena_os::thread::run_apart;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};

pub use self::describe::Replica;
pub(crate) use self::observations::Observations;
pub use self::observations::stall_timeout;
use self::publisher::Mailbox;
pub(crate) use self::quorum::stopped;
use self::quorum::{MAX_FETCH_BYTES, Quorum, QuorumStopped};
pub use self::rpc::is_quorum_request;
use self::store::{Limits, Owner, Store, StoreError};
pub use self::types::VoterEndpoint;
use self::voters::Change;
pub use self::voters::VoterError;

/// Requests that may wait for the loop; beyond it callers wait to be let in.
const MAX_QUEUED: usize = 1024;
/// The largest decision that a quorum of several voters accepts.
const MAX_ENTRY_BYTES: usize = 64 << 20;
/// The largest request between members of the quorum.
pub const MAX_QUORUM_REQUEST_BYTES: usize = MAX_ENTRY_BYTES + (1 << 20);
/// How long a reply in a cluster waits for this node's image (K4).
const PUBLICATION_TIMEOUT: Duration = Duration::from_millis(500);
const MIN_SEGMENT_BYTES: u64 = 1024;

/// Why a node's controller cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Quorum(#[from] QuorumStopped),
    #[error("node.id={id}: a controller's id must be 0 or above")]
    NodeId { id: BrokerId },
    #[error(
        "the metadata log has a single voter that is not this node; the directory is a copy of another node's, or process.roles lacks controller"
    )]
    NotLeading,
}

/// Why a node stops when the controllers have other entries than it has under the same IDs. Its next start discards its metadata log.
pub const FOREIGN_HISTORY: &str = "the controllers have another metadata history than this node, as after a restore from a backup; \
    start the node again to join them with its partitions";

/// Why a request has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    /// Nothing took effect.
    #[error("this node is not the active controller")]
    NotController,
    #[error("the controller failed while processing the request; whether it took effect is unknown")]
    Unknown,
    /// What was decided has no form in the metadata log; nothing took effect.
    #[error("the requested change does not fit in the metadata log; nothing was changed")]
    Unwritable,
    #[error("the controller did not respond within the request's timeout; the request may still take effect")]
    TimedOut,
}

/// The leader of the quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveController {
    pub node: BrokerId,
    pub(crate) epoch: i32,
    /// `None` only for this node itself, if it has no controller listener.
    pub address: Option<Address>,
}

/// The node whose controller is started.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster_id: String,
    /// The formatted directory with the metadata log.
    pub(crate) directory: PathBuf,
    /// Its `directory.id`.
    pub(crate) directory_id: [u8; 16],
    pub(crate) dialer: Dialer,
}

/// The handle of this node's controller. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Controller {
    requests: mpsc::Sender<Ask>,
    quorum: Arc<Quorum>,
    published: Arc<Published>,
    runtime: Handle,
}

#[derive(Debug)]
enum Ask {
    /// A heartbeat comes with its broker's observations, and the first use of a gated feature with the features of the voters.
    Decide(Request, Observations, VoterFeatures, oneshot::Sender<Answer>),
    ChangeVoters(Change, oneshot::Sender<Result<(), VoterError>>),
    /// No more requests will come.
    End,
}

/// The reply, and the offset of the last entry that it rests on.
type Answer = Result<(Reply, Offset), ControllerError>;

/// The controller's task. It ends without an error after [`Controller::end`] or when the last [`Controller`] is dropped, and with one
/// when the metadata log fails or the node turns out to belong to another cluster.
pub type Running = JoinHandle<Result<(), QuorumStopped>>;

impl Controller {
    /// Starts the controller of a standalone node with default options; returns once it leads and everything committed is published.
    pub async fn start(
        os: &Os,
        directory: &Path,
        node: BrokerId,
        options: Options,
        published: &Arc<Published>,
    ) -> Result<(Self, Running), StartError> {
        let config = Arc::new(BrokerConfig { node_id: node.get(), ..BrokerConfig::default() });
        let dialer = Security::load(os, &config).await.map_err(stopped)?.to_controllers();
        let node = Node { config, cluster_id: String::new(), directory: directory.to_owned(), directory_id: [0; 16], dialer };
        Self::start_node(os, node, options, published).await
    }

    /// Starts this node's part of the quorum. A sole voter returns once it leads and has published everything committed. Any other
    /// node returns at once and has published only its snapshot.
    pub(crate) async fn start_node(
        os: &Os,
        node: Node,
        options: Options,
        published: &Arc<Published>,
    ) -> Result<(Self, Running), StartError> {
        let Node { config, cluster_id, directory, directory_id, dialer } = node;
        let id = u64::try_from(config.node_id).map_err(|_| StartError::NodeId { id: BrokerId(config.node_id) })?;
        let addresses = config.raft().voters.len() + config.raft().bootstrap_servers.len();
        let has_peers = !config.is_standalone() && (!config.roles().controller || addresses > 1);
        let store = Store::open(os, &directory, store_limits(&config), Owner { node: id, directory_id, has_peers })?;
        let must_be_sole = !store.is_shared();
        let (runtime, thread) = quorum_runtime(os, &config).await?;
        let mailbox = Arc::new(Mailbox::default());
        let (requests, asked) = mpsc::channel(MAX_QUEUED);
        let (send_quorum, started) = oneshot::channel();
        let mut task = JoinSet::new();
        let (task_mailbox, broker_runtime) = (Arc::clone(&mailbox), Handle::current());
        let serve = async move {
            let quorum = Arc::new(Quorum::start(dialer, config, cluster_id, id, store, task_mailbox).await?);
            if let Err(error) = Box::pin(clones::check_at_startup(&quorum)).await {
                quorum.shutdown().await;
                return Err(error);
            }
            drop(send_quorum.send(Arc::clone(&quorum)));
            Box::pin(run(&quorum, &options, asked, &broker_runtime)).await
        };
        task.spawn_on(serve, &runtime);
        let mut running = tokio::spawn(supervise(task, thread, mailbox, Arc::clone(published)));
        let Ok(quorum) = started.await else { return Err(failure(running.await).into()) };
        if must_be_sole && !quorum.is_sole_member() {
            running.abort();
            return Err(StartError::NotLeading);
        }
        let ready = async {
            if quorum.is_sole_member() {
                drop(quorum.active.subscribe().wait_for(Option::is_some).await);
            }
            let offset = quorum.applied.borrow().image.offset();
            published.reached(offset).await;
        };
        tokio::select! {
            biased;
            ended = &mut running => return Err(failure(ended).into()),
            () = ready => {}
        }
        Ok((Self { requests, quorum, published: Arc::clone(published), runtime }, running))
    }

    /// Asks and waits until the reply is committed (K1) and published. In a cluster the wait for the publication is bounded.
    pub async fn ask(&self, request: Request) -> Result<Reply, ControllerError> {
        self.ask_with(request, Observations::default()).await
    }

    /// As [`Controller::ask`], for a heartbeat that carries observations.
    #[inline(never)]
    pub(crate) fn ask_with(&self, request: Request, observed: Observations) -> Compiled<'_, Result<Reply, ControllerError>> {
        Box::pin(self.send_and_wait(request, observed))
    }

    async fn send_and_wait(&self, request: Request, observed: Observations) -> Result<Reply, ControllerError> {
        let (answer, answered) = oneshot::channel();
        let voters = self.voters_for(&request).await;
        self.requests.send(Ask::Decide(request, observed, voters, answer)).await.map_err(|_| ControllerError::NotController)?;
        let (reply, offset) = answered.await.unwrap_or(Err(ControllerError::Unknown))?;
        let is_in_cluster = !self.is_sole_member() || !self.quorum.config.is_standalone();
        tokio::select! {
            biased;
            () = self.published.reached(offset) => {}
            () = self.requests.closed() => {}
            () = self.quorum.sleep(PUBLICATION_TIMEOUT), if is_in_cluster => {}
        }
        Ok(reply)
    }

    /// Ends the controller after the requests that it has taken, and hands over its leadership. Later requests get
    /// [`ControllerError::NotController`].
    pub async fn end(&self) {
        // This fails if the loop has ended already.
        let _ = self.requests.send(Ask::End).await;
    }

    /// The active controller; `None` while there is none or it is unknown. It names this node only once [`Controller::ask`] is
    /// served, but may name another node shortly before that one serves.
    pub fn active(&self) -> watch::Receiver<Option<ActiveController>> {
        self.quorum.active.subscribe()
    }

    /// Whether the published image includes everything that the current leader has reported as committed.
    pub(crate) fn has_published_committed(&self) -> bool {
        let has_applied = self.is_sole_member() || self.quorum.has_applied_committed();
        has_applied && self.published.image().offset() >= self.quorum.applied.borrow().image.offset()
    }

    /// Whether the published image is at most one fetch timeout behind the active controller.
    pub fn has_current_metadata(&self) -> bool {
        let quorum = &*self.quorum;
        let last_contact = quorum.state().last_contact;
        let hears_leader = quorum.active_term().is_some() || quorum.now() < last_contact + quorum.fetch_timeout();
        hears_leader && quorum.active.borrow().is_some() && self.has_published_committed()
    }

    /// Whether the quorum consists of this node alone.
    pub(crate) fn is_sole_member(&self) -> bool {
        self.quorum.is_sole_member()
    }

    /// Whether this node has always been the only voter, and its options name at most one controller.
    pub fn is_unshared(&self) -> bool {
        !self.quorum.store.is_shared() && self.quorum.configured_addresses().len() <= 1
    }

    /// The topics that this node's log knew when it started. Only the first call has any.
    pub fn take_earlier_topics(&self) -> BTreeMap<TopicId, String> {
        self.quorum.store.take_earlier_topics()
    }

    /// The offset of the latest snapshot. Changes up to it may have arrived without the records that caused them.
    pub fn snapshot_offset(&self) -> Offset {
        self.quorum.store.snapshot().map_or(Offset::NONE, |snapshot| snapshot.state.image.offset())
    }

    /// The voter that relays this node's requests to the active controller, if they need one.
    pub(crate) fn route(&self) -> watch::Receiver<Option<Address>> {
        self.quorum.relays.route.subscribe()
    }

    /// Starts the search for a relay.
    pub(crate) fn on_unreachable(&self) {
        self.quorum.relays.trouble.notify_one();
    }

    /// A connection to the controller listener at `address`, which must be that of `node` if one is given.
    pub fn peer(&self, node: Option<BrokerId>, address: Address) -> Peer {
        let origin = &self.quorum.origin;
        let peer = origin.peer(address, &format!("broker-{}", origin.node));
        match node {
            Some(node) => peer.expecting(&origin.cluster_id, node),
            None => peer,
        }
    }

    /// The addresses of the other nodes' names, which all connections of this node share.
    pub fn resolver(&self) -> &Resolver {
        &self.quorum.origin.resolver
    }

    /// The runtime for controller listeners (K4). It may stop once [`Running`] has ended.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Reports the port of the controller listener, for options that leave it to the operating system.
    pub fn on_listening(&self, port: u16) {
        let _ = self.quorum.port.set(port);
    }
}

/// The options of the deciding state machine.
pub(crate) fn options_of(config: &BrokerConfig) -> Options {
    Options {
        num_partitions: config.topics.num_partitions,
        default_replication_factor: config
            .settings
            .is_given(milena_config::broker::DEFAULT_REPLICATION_FACTOR)
            .then_some(config.topics.default_replication_factor),
        delete_topic_enable: config.topics.delete_enable,
        settings: Arc::clone(&config.settings),
    }
}

fn store_limits(config: &BrokerConfig) -> Limits {
    // Only whole segments are deleted, so they are no larger than the distance between snapshots.
    let segment_bytes = config.quorum.metadata_segment_bytes.min(config.quorum.snapshot_after_bytes).max(MIN_SEGMENT_BYTES);
    Limits { segment_bytes, read_bytes: config.raft().fetch_max_bytes.min(MAX_FETCH_BYTES) }
}

/// The runtime for the quorum's tasks. A node that other nodes can depend on gets a thread for it, which ends when the sender is dropped.
async fn quorum_runtime(os: &Os, config: &BrokerConfig) -> Result<(Handle, Option<oneshot::Sender<Infallible>>), QuorumStopped> {
    if os.sim_disk().is_some() || config.is_standalone() && config.controller_listener().is_none() {
        return Ok((Handle::current(), None));
    }
    let ((send_handle, handle), (keep, dropped)) = (oneshot::channel(), oneshot::channel());
    let idle = async move {
        drop(send_handle.send(Handle::current()));
        let _ = dropped.await;
    };
    drop(run_apart("quorum", &os.clock, idle).map_err(stopped)?);
    Ok((handle.await.map_err(stopped)?, Some(keep)))
}

/// Runs the quorum's tasks until the controller loop ends or one of them fails.
async fn run(quorum: &Quorum, options: &Options, asked: mpsc::Receiver<Ask>, broker_runtime: &Handle) -> Result<(), QuorumStopped> {
    let control = async {
        founding::check_alone(quorum).await?;
        active::run(quorum, options, asked).await
    };
    let result = tokio::select! {
        biased;
        Err(error) = founding::watch_for_rival(quorum) => Err(error),
        Err(error) = succession::watch(quorum) => Err(error),
        Err(error) = succession::announce(quorum) => Err(error),
        Err(error) = election::run(quorum) => Err(error),
        Err(error) = watchdog::run(quorum, broker_runtime) => Err(error),
        Err(error) = observer::run(quorum) => Err(error),
        Err(error) = Box::pin(relay::run(quorum)) => Err(error),
        Err(error) = voters::keep_joined(quorum) => Err(error),
        Err(error) = discovery::run(quorum) => Err(error),
        Err(error) = trimming::run(quorum) => Err(error),
        Err(error) = scrubbing::run(quorum) => Err(error),
        result = control => result,
    };
    quorum.shutdown().await;
    if result.is_ok() {
        quorum.store.close().await;
    }
    result
}

/// Publishes images on the broker's runtime until the quorum's task ends. Dropping it aborts that task.
async fn supervise(
    mut task: JoinSet<Result<(), QuorumStopped>>,
    _thread: Option<oneshot::Sender<Infallible>>,
    mailbox: Arc<Mailbox>,
    published: Arc<Published>,
) -> Result<(), QuorumStopped> {
    tokio::select! {
        biased;
        never = mailbox.run(&published) => match never {},
        ended = task.join_next() => ended.expect("the set has one task").map_err(stopped)?,
    }
}

fn failure(ended: Result<Result<(), QuorumStopped>, tokio::task::JoinError>) -> QuorumStopped {
    ended.map_or_else(stopped, |result| result.err().unwrap_or_else(|| stopped("it exited during startup")))
}

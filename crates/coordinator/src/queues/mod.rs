//! The partition leader's side of share groups. A *queue* is one loaded share partition: its state machine (`engine/share`) behind a short
//! lock, and a task that writes its changes, keeps its time and writes its dead letters.
//!
//! Deliberately not here: the rules of delivery (`engine/share`), storing them (`share_state`), membership (`engine/group/share`).
//!
//! Invariants
//! - U1: an acknowledgement is confirmed only when the share coordinator has committed it.
//! - U2: a fetch of a replicated partition returns records only after a write that began during the fetch has been committed. A deposed
//!   leader therefore cannot deliver a record whose acceptance was confirmed before the fetch was sent.
//! - U3: a queue belongs to one tenure of its partition. It is closed and loaded again, never repaired.
//! - U4: a queue exists while a session fetches from it or its share coordinator watches it, and until its locks and writes have ended.
//!
//! Reading order: `queue`, `driver`, `sessions`, `fetch`, `read`, `trim`, `dead_letters`, `watch`, `calls`.

pub(crate) mod calls;
mod dead_letters;
mod driver;
pub mod fetch;
mod queue;
mod read;
pub mod sessions;
mod trim;
pub mod watch;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_config::group_config::ShareConfig;
use milena_control::cluster::NodeContext;
use milena_engine::group::GroupId;
use milena_engine::metadata::ConfigResource;
use milena_engine::share::ShareKey;
use milena_engine::types::Monotonic;
use milena_node::runtime::refusal::Refusal;
use milena_node::runtime::waiters::Signal;
use milena_protocol::ErrorCode;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::role::Tenure;
use milena_support::lock;

pub(crate) use self::queue::Attachment;
pub use self::queue::Queue;
pub(crate) use self::read::DECOMPRESSED_MAX;
pub use self::read::ask;
use self::sessions::Sessions;
use self::watch::Counts;

/// The client's address and ours.
pub type ConnectionId = (SocketAddr, SocketAddr);

/// Bounded by the share partitions that this broker leads (U4).
#[derive(Debug, Default)]
pub struct Queues {
    pub sessions: Sessions,
    table: Mutex<Table>,
    created: Signal,
    metadata_changed: Signal,
}

#[derive(Debug, Default)]
struct Table {
    queues: BTreeMap<ShareKey, Arc<Queue>>,
    /// Those that have no task yet.
    created: Vec<Arc<Queue>>,
}

impl Queues {
    /// Keeps the queue of `key` loaded, and creates it if there is none.
    pub(crate) fn attach(&self, replicas: &Replicas, key: &ShareKey) -> Result<Attachment, ErrorCode> {
        let (partition, tenure) = led_partition(replicas, key)?;
        let mut table = self.lock();
        if let Some(attachment) = table.queues.get(key).and_then(|queue| queue.attach(&replicas.node)) {
            return Ok(attachment);
        }
        let queue = Arc::new(Queue::new(key.clone(), partition, tenure));
        let attachment = queue.attach(&replicas.node).ok_or(ErrorCode::NotLeaderOrFollower)?;
        self.insert(&mut table, queue);
        Ok(attachment)
    }

    /// Keeps the queue of `key` loaded until `until` without a session, and creates it if there is none.
    fn keep(&self, replicas: &Replicas, key: &ShareKey, until: Monotonic) -> Option<Arc<Queue>> {
        // No group consumes a link's copy.
        let (partition, tenure) = led_partition(replicas, key).ok().filter(|(partition, _)| !partition.follows_source())?;
        let mut table = self.lock();
        if let Some(queue) = table.queues.get(key).filter(|queue| queue.keep_until(until)) {
            return Some(Arc::clone(queue));
        }
        let queue = Arc::new(Queue::new(key.clone(), partition, tenure));
        queue.keep_until(until);
        self.insert(&mut table, Arc::clone(&queue));
        Some(queue)
    }

    fn insert(&self, table: &mut Table, queue: Arc<Queue>) {
        table.queues.insert(queue.key.clone(), Arc::clone(&queue));
        table.created.push(queue);
        self.created.raise();
    }

    /// `None` if this broker leads the partition and has not loaded it for the group.
    pub fn find(&self, replicas: &Replicas, key: &ShareKey) -> Result<Option<Arc<Queue>>, ErrorCode> {
        led_partition(replicas, key)?;
        Ok(self.lock().queues.get(key).map(Arc::clone))
    }

    /// Waits for queues that need a task. Cancel-safe.
    pub async fn next_created(&self) -> Vec<Arc<Queue>> {
        self.created.raised().await;
        std::mem::take(&mut self.lock().created)
    }

    /// The contents of each queue.
    pub fn counts(&self, node: &NodeContext) -> Vec<(ShareKey, Counts)> {
        let queues: Vec<_> = self.lock().queues.values().map(Arc::clone).collect();
        queues.iter().filter_map(|queue| Some((queue.key.clone(), queue.counts(node)?))).collect()
    }

    /// Leadership or group options may have changed.
    pub(crate) fn recheck(&self) {
        self.lock().queues.values().for_each(|queue| queue.timer.raise());
        self.metadata_changed.raise();
    }

    fn remove(&self, queue: &Arc<Queue>) {
        let mut table = self.lock();
        if table.queues.get(&queue.key).is_some_and(|current| Arc::ptr_eq(current, queue)) {
            table.queues.remove(&queue.key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }
}

pub fn share_config(node: &NodeContext, group: &GroupId) -> ShareConfig {
    let overrides = node.image().configs(&ConfigResource::group(group.as_str())).cloned().unwrap_or_default();
    ShareConfig::effective(&overrides, &node.config.settings)
}

fn led_partition(replicas: &Replicas, key: &ShareKey) -> Result<(Arc<Partition>, Tenure), ErrorCode> {
    let hosted = replicas.partitions.hosted();
    let partition = hosted.by_id(key.topic).filter(|topic| !topic.is_held).ok_or(ErrorCode::NotLeaderOrFollower)?.led(key.partition)?;
    if let Some(why) = partition.out_of_service() {
        return Err(Refusal::from(why).error);
    }
    Ok((Arc::clone(partition), partition.certain_tenure().ok_or(ErrorCode::NotLeaderOrFollower)?))
}

//! Share sessions: which partitions a member fetches from this broker. A session ends with its connection, and its locks with it.
//! In a work queue, it also ends when the group removes the member for missing heartbeats.
//!
//! Source: KIP-932.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use milena_config::broker::GROUP_SHARE_MAX_SHARE_SESSIONS;
use milena_control::cluster::NodeContext;
use milena_engine::group::{GroupId, MemberId};
use milena_engine::share::{Holding, ShareKey, Window};
use milena_engine::types::{Monotonic, PartitionIndex, TopicId};
use milena_protocol::ErrorCode;
use milena_storage::replica::Replicas;
use milena_support::lock;

use super::fetch::Part;
use super::{Attachment, ConnectionId, Queue, Queues};

/// The most partitions of one session.
pub const PARTITIONS_MAX: usize = 10_000;
pub const OPENING_EPOCH: i32 = 0;
pub const CLOSING_EPOCH: i32 = -1;

pub type TopicPartition = (TopicId, PartitionIndex);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    pub group: GroupId,
    pub member: MemberId,
}

impl SessionId {
    pub fn key(&self, (topic, partition): TopicPartition) -> ShareKey {
        ShareKey { group: self.group.clone(), topic, partition }
    }
}

#[derive(Debug, Default)]
pub struct Sessions {
    open: Mutex<BTreeMap<SessionId, Open>>,
}

#[derive(Debug)]
struct Open {
    connection: ConnectionId,
    next_epoch: i32,
    session: Arc<Session>,
}

#[derive(Debug, Default)]
pub struct Session {
    /// Without an attachment while the partition cannot be fetched here.
    partitions: Mutex<BTreeMap<TopicPartition, Option<Arc<Attachment>>>>,
    work: Mutex<Work>,
    has_ended: AtomicBool,
}

#[derive(Debug, Default)]
struct Work {
    /// Those in which the member may hold locks. It may no longer fetch from them.
    queues: Vec<Weak<Queue>>,
    window: Window,
}

/// What a member holds on this broker.
#[derive(Debug, Clone, Copy)]
pub struct Standing {
    pub(crate) holding: Holding,
    /// How many further records a work queue gives it.
    pub(crate) room: i64,
}

impl Sessions {
    /// Checks the epoch of a request, and advances it. After [`CLOSING_EPOCH`] the caller must [`Session::release`] the result.
    pub fn enter(&self, node: &NodeContext, connection: ConnectionId, id: &SessionId, epoch: i32) -> Result<Arc<Session>, ErrorCode> {
        let mut all = self.lock();
        // The member has given its old connection up, which a waiting fetch keeps this broker from noticing.
        if epoch == OPENING_EPOCH && all.get(id).is_some_and(|open| open.connection != connection) {
            all.remove(id).into_iter().for_each(|open| open.session.release(node, &id.member));
        }
        if epoch == CLOSING_EPOCH {
            return all.remove(id).map(|open| open.session).ok_or(ErrorCode::ShareSessionNotFound);
        }
        if epoch == OPENING_EPOCH && !all.contains_key(id) {
            if all.len() >= usize::try_from(node.config.settings.get(GROUP_SHARE_MAX_SHARE_SESSIONS)).unwrap_or(0) {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            all.insert(id.clone(), Open { connection, next_epoch: OPENING_EPOCH, session: Arc::default() });
        }
        let open = all.get_mut(id).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != OPENING_EPOCH && epoch != open.next_epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        (open.connection, open.next_epoch) = (connection, epoch.checked_add(1).unwrap_or(1));
        Ok(Arc::clone(&open.session))
    }

    pub fn on_disconnect(&self, node: &NodeContext, connection: ConnectionId) {
        let ended: Vec<_> = self.lock().extract_if(.., |_, open| open.connection == connection).collect();
        ended.iter().for_each(|(id, open)| open.session.release(node, &id.member));
    }

    /// Ends the session of a member, if it has one here.
    pub(crate) fn end(&self, node: &NodeContext, id: &SessionId) {
        let ended = self.lock().remove(id);
        ended.into_iter().for_each(|open| open.session.release(node, &id.member));
    }

    /// Whether closing `connection` would end a lock.
    pub fn holds_locks(&self, now: Monotonic, connection: ConnectionId) -> bool {
        let all = self.lock();
        all.iter().any(|(id, open)| open.connection == connection && open.session.standing(now, &id.member).holding.records > 0)
    }

    pub fn count(&self) -> usize {
        self.lock().len()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SessionId, Open>> {
        lock(&self.open)
    }
}

impl Session {
    /// Adds `named` and removes those that are `forgotten`. Returns `false`, and adds none, if the session would be too large.
    pub fn update(&self, named: &BTreeSet<TopicPartition>, forgotten: impl Fn(&TopicPartition) -> bool) -> bool {
        let mut partitions = self.lock();
        partitions.retain(|partition, _| !forgotten(partition));
        let added: Vec<_> = named.iter().filter(|partition| !forgotten(partition) && !partitions.contains_key(partition)).collect();
        let fits = partitions.len() + added.len() <= PARTITIONS_MAX;
        if fits {
            partitions.extend(added.into_iter().map(|partition| (*partition, None)));
        }
        fits
    }

    /// The queue of each partition for which `check` succeeds.
    pub fn attach(
        &self,
        replicas: &Replicas,
        queues: &Queues,
        id: &SessionId,
        mut check: impl FnMut(TopicPartition) -> Result<(), ErrorCode>,
    ) -> Vec<(TopicPartition, Result<Arc<Attachment>, ErrorCode>)> {
        let mut attach = |partition: TopicPartition, current: Option<Arc<Attachment>>| {
            check(partition)?;
            let current = current.filter(|attachment| !attachment.queue.is_closed());
            current.map_or_else(|| queues.attach(replicas, &id.key(partition)).map(Arc::new), Ok)
        };
        let mut partitions = self.lock();
        let attached = partitions.iter_mut().map(|(partition, slot)| {
            let result = attach(*partition, slot.take());
            *slot = result.as_ref().ok().map(Arc::clone);
            (*partition, result)
        });
        attached.collect()
    }

    /// Counts the member's locks, which also tells its window what it has finished.
    pub fn standing(&self, now: Monotonic, member: &MemberId) -> Standing {
        let mut work = self.lock_work();
        let mut holding = Holding::default();
        work.queues.retain(|queue| {
            let found = queue.upgrade().and_then(|queue| queue.peek(|machine| machine.holding(member))).unwrap_or_default();
            holding = holding + found;
            found.records > 0
        });
        work.window.on_held(now, holding.records);
        Standing { holding, room: work.window.room() }
    }

    /// Notes what a fetch has acquired. If the session [has ended](Session::has_ended) by then, the fetch must give it back.
    pub fn on_fetched(&self, now: Monotonic, parts: &[Part]) {
        let mut work = self.lock_work();
        let mut count = 0;
        for part in parts.iter().filter(|part| !part.records.is_empty()) {
            count += part.acquisition.count();
            let queue = Arc::downgrade(part.queue());
            if !work.queues.iter().any(|known| known.ptr_eq(&queue)) {
                work.queues.push(queue);
            }
        }
        work.window.on_acquired(now, count);
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    /// Ends the session, and gives back the records that the member holds.
    pub fn release(&self, node: &NodeContext, member: &MemberId) {
        self.has_ended.store(true, Ordering::SeqCst);
        let queues = std::mem::take(&mut self.lock_work().queues);
        for queue in queues.iter().filter_map(Weak::upgrade) {
            // A queue that is not active has no locks.
            let _ = queue.update(node, |machine, _| machine.on_session_closed(member));
        }
        self.lock().clear();
    }

    fn lock_work(&self) -> MutexGuard<'_, Work> {
        lock(&self.work)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Option<Arc<Attachment>>>> {
        lock(&self.partitions)
    }
}

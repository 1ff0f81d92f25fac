//! Work that partitions hand to the replication tasks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_engine::journal::Key;
use milena_engine::replica::delay::Delays;
use milena_engine::types::Monotonic;
use milena_support::lock;
use tokio::sync::Notify;

use super::partition::Partition;

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Events {
    /// Followers with a new leader, leader epoch or log.
    pub to_follow: Queue,
    /// Leaders with an ISR change to send.
    pub to_propose: Queue,
    pub to_truncate: Queue,
    /// Partitions on a full disk whose first segment is mostly beyond `retention.bytes`.
    pub to_trim: Queue,
    /// Replicas that cannot continue without the object store.
    pub(crate) to_tier: Queue,
    /// A replica has become a stray directory.
    pub(crate) stray_added: Notify,
    /// A follower noted its leader's log start offset.
    pub log_start_moved: Notify,
    /// A follower has learned something that its marks must keep.
    pub marks_changed: Notify,
    /// `num.replica.fetchers` may have changed.
    pub options_changed: Notify,
    /// A follower's `milena.replication.route` has changed.
    pub route_changed: Notify,
    /// This broker leads a partition with followers, whose lag must be checked.
    pub has_followers: Notify,
    pub handovers: super::handover::Handovers,
    /// Since when some partition has been in doubt.
    doubted_since: Mutex<Option<Monotonic>>,
    /// The replicas whose disks were slow, and until when that counts.
    slow: Mutex<BTreeMap<Key, Monotonic>>,
    /// Which replicas the commits of this broker have waited for.
    delays: Mutex<Delays>,
}

impl Events {
    pub fn doubted_since(&self) -> Option<Monotonic> {
        *lock(&self.doubted_since)
    }

    pub fn set_doubted_since(&self, since: Option<Monotonic>) {
        *lock(&self.doubted_since) = since;
    }

    pub fn delays(&self) -> MutexGuard<'_, Delays> {
        lock(&self.delays)
    }

    pub(super) fn slow(&self) -> MutexGuard<'_, BTreeMap<Key, Monotonic>> {
        lock(&self.slow)
    }
}

/// Partitions for one consumer task. Each role change, proposal or truncation adds one entry.
#[derive(Debug, Default)]
pub struct Queue {
    partitions: Mutex<Vec<Arc<Partition>>>,
    pushed: Notify,
}

impl Queue {
    pub fn push(&self, partition: Arc<Partition>) {
        lock(&self.partitions).push(partition);
        self.pushed.notify_one();
    }

    pub fn take(&self) -> Vec<Arc<Partition>> {
        std::mem::take(&mut lock(&self.partitions))
    }

    /// Returns when the queue is not empty.
    pub async fn filled(&self) {
        while lock(&self.partitions).is_empty() {
            self.pushed.notified().await;
        }
    }
}

//! Tells the connections of a SCRAM user that the user has been deleted.
//!
//! Invariant: a login subscribes before it reads the credential or token that admits it, so it cannot miss a deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_node::runtime::image::Published;
use milena_node::runtime::waiters::Signal;
use milena_support::lock;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct UserConnections(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    watchers: BTreeMap<u64, Arc<Watcher>>,
    next_id: u64,
}

#[derive(Debug)]
struct Watcher {
    users: Vec<String>,
    is_deleted: AtomicBool,
    signal: Arc<Signal>,
}

/// One login's subscription, until it is dropped.
#[derive(Debug)]
pub struct UserWatch {
    table: UserConnections,
    id: u64,
    watcher: Arc<Watcher>,
}

impl UserConnections {
    pub(super) fn following(published: &Published) -> Self {
        let connections = Self::default();
        let table = connections.clone();
        published.subscribe(Box::new(move |_, delta| table.on_deleted(&delta.deleted_users)));
        connections
    }

    /// Raises `signal` when one of `users` is deleted.
    pub fn watch(&self, users: Vec<String>, signal: &Arc<Signal>) -> UserWatch {
        let watcher = Arc::new(Watcher { users, is_deleted: AtomicBool::new(false), signal: Arc::clone(signal) });
        let mut table = self.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.watchers.insert(id, Arc::clone(&watcher));
        UserWatch { table: self.clone(), id, watcher }
    }

    fn on_deleted(&self, deleted: &BTreeSet<String>) {
        if deleted.is_empty() {
            return;
        }
        for watcher in self.lock().watchers.values().filter(|watcher| watcher.users.iter().any(|user| deleted.contains(user))) {
            watcher.is_deleted.store(true, Ordering::Release);
            watcher.signal.raise();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        lock(&self.0)
    }
}

impl UserWatch {
    pub fn is_deleted(&self) -> bool {
        self.watcher.is_deleted.load(Ordering::Acquire)
    }
}

impl Drop for UserWatch {
    fn drop(&mut self) {
        self.table.lock().watchers.remove(&self.id);
    }
}

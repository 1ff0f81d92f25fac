//! Tracks the logins in progress on one listener, so that a stalled one gives up its memory or its connection slot to a newer one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;

use super::lock;

/// What the frames of one listener's logins may take together, beyond [`FREE_LOGIN_BYTES`] each.
const LOGIN_MEMORY_BYTES: usize = 32 << 20;
const FREE_LOGIN_BYTES: usize = 16 << 10;
/// A connection that has not logged in for this long can lose its slot. Younger ones keep it, so that a burst makes progress.
const STALLED_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct PendingLogins {
    connections: Arc<Mutex<Queue>>,
    frames: Arc<Mutex<Queue>>,
}

/// Oldest first.
#[derive(Debug, Default)]
struct Queue {
    entries: BTreeMap<u64, Entry>,
    next: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    since: Duration,
    bytes: usize,
    /// Dropping it tells the owner to close its connection.
    _evict: oneshot::Sender<()>,
}

/// A place in a queue, until it is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    queue: Arc<Mutex<Queue>>,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl PendingLogins {
    /// Registers a connection that has yet to log in. `now` is monotonic.
    pub(crate) fn enter(&self, now: Duration) -> Place {
        join(&self.connections, now, 0)
    }

    /// Reserves memory for a frame, and evicts the oldest other reservations if it lacks. `None` if the frame alone is too large.
    pub(crate) fn reserve(&self, now: Duration, frame_bytes: usize) -> Option<Place> {
        match frame_bytes.saturating_sub(FREE_LOGIN_BYTES) {
            // A queue of its own, from which nothing is evicted.
            0 => Some(join(&Arc::default(), now, 0)),
            bytes => (bytes <= LOGIN_MEMORY_BYTES).then(|| join(&self.frames, now, bytes)),
        }
    }

    /// Tells the connection that has been stalled longest to close. Returns whether there is one.
    pub(crate) fn evict_stalled(&self, now: Duration) -> bool {
        let mut queue = lock(&self.connections);
        let oldest = queue.entries.first_entry().filter(|oldest| now.saturating_sub(oldest.get().since) >= STALLED_AFTER);
        oldest.map(|oldest| oldest.remove()).is_some()
    }
}

fn join(shared: &Arc<Mutex<Queue>>, since: Duration, bytes: usize) -> Place {
    let (mut queue, (sender, evicted)) = (lock(shared), oneshot::channel());
    queue.bytes += bytes;
    while queue.bytes > LOGIN_MEMORY_BYTES
        && let Some((_, oldest)) = queue.entries.pop_first()
    {
        queue.bytes -= oldest.bytes;
    }
    let id = queue.next;
    queue.next += 1;
    queue.entries.insert(id, Entry { since, bytes, _evict: sender });
    Place { queue: Arc::clone(shared), id, evicted }
}

impl Place {
    /// Returns when a newer login has taken this place. The owner must then release what it holds.
    pub(crate) async fn evicted(&mut self) {
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut queue = lock(&self.queue);
        queue.bytes -= queue.entries.remove(&self.id).map_or(0, |entry| entry.bytes);
    }
}

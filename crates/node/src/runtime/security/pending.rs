//! Tracks the logins in progress on one listener, so that a stalled one gives up its memory or its connection slot to a newer one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;

use super::lock;

/// What the frames of one listener's logins may take together, beyond [`FREE_LOGIN_BYTES`] each.
const LOGIN_MEMORY_BYTES: usize = 32 << 20;
const FREE_LOGIN_BYTES: usize = 16 << 10;
/// A login that has kept the server waiting this long for its next frame can lose its slot.
const STALLED_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct PendingLogins {
    connections: Arc<Mutex<Waiting>>,
    frames: Arc<Mutex<Queue>>,
}

/// The logins for whose client the server waits. Dropping a sender tells the owner to close its connection.
#[derive(Debug, Default)]
struct Waiting {
    entries: BTreeMap<Wait, oneshot::Sender<()>>,
    next: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Wait {
    /// It has sent nothing, and may be the connection by which a controller watches this broker.
    may_be_watch: bool,
    since: Duration,
    id: u64,
}

/// Records whether a login waits for its client or for the server. Only in the first case can it be evicted.
#[derive(Debug)]
pub struct LoginProgress {
    waiting: Arc<Mutex<Waiting>>,
    wait: Wait,
    /// Held here while the server works.
    evict: Option<oneshot::Sender<()>>,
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
    bytes: usize,
    /// Dropping it tells the owner to close its connection.
    _evict: oneshot::Sender<()>,
}

/// A place in a queue, until it is dropped.
#[derive(Debug)]
pub struct Place {
    queue: Arc<Mutex<Queue>>,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl PendingLogins {
    /// Registers a connection that has yet to log in. `now` is monotonic. The receiver completes when the connection is evicted.
    pub fn enter(&self, now: Duration, may_be_watch: bool) -> (LoginProgress, oneshot::Receiver<()>) {
        let (mut waiting, (sender, evicted)) = (lock(&self.connections), oneshot::channel());
        let wait = Wait { may_be_watch, since: now, id: waiting.next };
        waiting.next += 1;
        waiting.entries.insert(wait, sender);
        (LoginProgress { waiting: Arc::clone(&self.connections), wait, evict: None }, evicted)
    }

    /// Reserves memory for a frame, and evicts the oldest other reservations if it lacks. `None` if the frame alone is too large.
    pub fn reserve(&self, frame_bytes: usize) -> Option<Place> {
        match frame_bytes.saturating_sub(FREE_LOGIN_BYTES) {
            // A queue of its own, from which nothing is evicted.
            0 => Some(join(&Arc::default(), 0)),
            bytes => (bytes <= LOGIN_MEMORY_BYTES).then(|| join(&self.frames, bytes)),
        }
    }

    /// Tells the connection that has been stalled longest to close. Returns whether there is one.
    ///
    /// Possible watch connections come last, and of those the newest, because a controller keeps its own open for a long time.
    pub fn evict_stalled(&self, now: Duration) -> bool {
        let Some(since) = now.checked_sub(STALLED_AFTER) else { return false };
        let entries = &mut lock(&self.connections).entries;
        let stalled =
            |may_be_watch| entries.range(Wait { may_be_watch, since: Duration::ZERO, id: 0 }..=Wait { may_be_watch, since, id: u64::MAX });
        let victim = stalled(false).next().or_else(|| stalled(true).next_back()).map(|(wait, _)| *wait);
        victim.and_then(|wait| entries.remove(&wait)).is_some()
    }
}

impl LoginProgress {
    /// The client has sent what the server waited for.
    pub fn wait_for_server(&mut self) {
        self.evict = self.evict.take().or_else(|| lock(&self.waiting).entries.remove(&self.wait));
    }

    /// Starts the time in which the client must complete its next step.
    pub fn wait_for_client(&mut self, now: Duration) {
        self.wait_for_server();
        self.wait = Wait { may_be_watch: false, since: now, ..self.wait };
        lock(&self.waiting).entries.extend(self.evict.take().map(|sender| (self.wait, sender)));
    }
}

impl Drop for LoginProgress {
    fn drop(&mut self) {
        lock(&self.waiting).entries.remove(&self.wait);
    }
}

fn join(shared: &Arc<Mutex<Queue>>, bytes: usize) -> Place {
    let (mut queue, (sender, evicted)) = (lock(shared), oneshot::channel());
    queue.bytes += bytes;
    while queue.bytes > LOGIN_MEMORY_BYTES
        && let Some((_, oldest)) = queue.entries.pop_first()
    {
        queue.bytes -= oldest.bytes;
    }
    let id = queue.next;
    queue.next += 1;
    queue.entries.insert(id, Entry { bytes, _evict: sender });
    Place { queue: Arc::clone(shared), id, evicted }
}

impl Place {
    /// Returns when a newer login has taken this place. The owner must then release what it holds.
    pub async fn evicted(&mut self) {
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut queue = lock(&self.queue);
        queue.bytes -= queue.entries.remove(&self.id).map_or(0, |entry| entry.bytes);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn only_the_time_spent_waiting_for_the_client_counts() {
        let (logins, at) = (PendingLogins::default(), Duration::from_millis);
        let (mut progress, mut evicted) = logins.enter(at(0), false);
        progress.wait_for_server();
        assert!(!logins.evict_stalled(at(5000)));
        progress.wait_for_client(at(5000));
        assert!(!logins.evict_stalled(at(5999)) && logins.evict_stalled(at(6000)));
        assert_eq!(evicted.try_recv(), Err(TryRecvError::Closed));
    }

    #[test]
    fn the_oldest_silent_connection_of_a_watched_listener_is_evicted_last() {
        let (logins, at) = (PendingLogins::default(), Duration::from_secs);
        let mut connections = [0, 1, 2].map(|second| logins.enter(at(second), true));
        connections[1].0.wait_for_client(at(3));
        for expected in [[false, true, false], [false, true, true], [true; 3]] {
            assert!(logins.evict_stalled(at(4)));
            assert_eq!(connections.each_mut().map(|(_, evicted)| evicted.try_recv() == Err(TryRecvError::Closed)), expected);
        }
    }
}

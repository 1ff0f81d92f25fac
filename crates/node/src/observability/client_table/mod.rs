//! The table behind `milena clients`: who has used this broker, how much, and which topics.
//!
//! It keeps clients that have left while it has room. When it is full, it drops those of the lowest `Rank`, so that a flood of new client IDs
//! displaces neither the busy clients nor the established ones.
//!
//! Not here: the metric series of the busiest clients (`clients`), and permissions (`api/client_listing`).
//!
//! Budget: a warm request compares its client ID, and updates a few atomics. The lock is taken for a connection's first request, and for a
//! client's first use of a topic. The table holds at most about 10 MiB.

mod activity;
mod counter;
mod entry;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_engine::types::{BrokerId, Monotonic, Now, TopicId};
use milena_reports::clients::BrokerClients;
use milena_support::lock;

pub use self::activity::Activity;
pub use self::entry::{Access, RequestKind, Sender};
use self::entry::{Entry, Identity, LastSeen, TopicUse, wall_ms};

const MAX_CLIENTS: usize = 5000;
/// A full table drops this many clients at once, so that it is sorted rarely.
const DROPPED_AT_ONCE: usize = MAX_CLIENTS / 8;
/// A topic that a client both writes and reads counts twice.
const MAX_TOPICS_OF_CLIENT: usize = 1000;
const MAX_TOPICS: usize = 50_000;
/// A client with the most topics gives up one that it has not used for this long.
const TOPIC_STALE_AFTER: Duration = Duration::from_secs(3600);
/// The least time between two searches for clients that have left and whose topics can give way.
const TOPIC_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct ClientTable {
    since: Monotonic,
    rows: Mutex<Rows>,
}

#[derive(Debug, Default)]
struct Rows {
    entries: BTreeMap<Arc<Identity>, Arc<Entry>>,
    /// Of all entries.
    topics: usize,
    next_topic_sweep: Monotonic,
    dropped: u64,
    /// The latest time at which a dropped client was seen.
    dropped_until: Option<Monotonic>,
}

impl ClientTable {
    pub fn new(now: Monotonic) -> Self {
        Self { since: now, rows: Mutex::default() }
    }

    /// Returns the entry with the identity of `entry`, which is `entry` itself if the table had none.
    fn enter(&self, now: Monotonic, entry: Arc<Entry>) -> Arc<Entry> {
        let mut rows = self.lock();
        if let Some(known) = rows.entries.get(&entry.identity) {
            return Arc::clone(known);
        }
        if rows.entries.len() >= MAX_CLIENTS {
            rows.by_rank(now).iter().take(DROPPED_AT_ONCE).for_each(|lowest| rows.remove(lowest));
        }
        entry.is_dropped.store(false, Relaxed);
        rows.entries.insert(Arc::clone(&entry.identity), Arc::clone(&entry));
        entry
    }

    /// Returns `false` if there is no room.
    fn add_topic(&self, now: Monotonic, entry: &Entry, topic: TopicId, access: Access) -> bool {
        let mut rows = self.lock();
        if entry.touch_topic(now, topic, access) {
            return true;
        }
        if rows.topics >= MAX_TOPICS {
            rows.free_topics(now);
        }
        if entry.is_dropped.load(Relaxed) {
            return false;
        }
        let known = entry.topics.load_full();
        let mut topics = Vec::with_capacity(known.len() + 1);
        let is_full = known.len() >= MAX_TOPICS_OF_CLIENT || rows.topics >= MAX_TOPICS;
        topics.extend(known.iter().filter(|used| !is_full || now - used.last_seen.get() < TOPIC_STALE_AFTER).cloned());
        if is_full {
            entry.has_more_topics.store(true, Relaxed);
            if topics.len() == known.len() {
                return false;
            }
        }
        let place = topics.partition_point(|used| (used.topic, used.access) < (topic, access));
        topics.insert(place, TopicUse { topic, access, last_seen: Arc::new(LastSeen::new(now)) });
        topics.shrink_to_fit();
        rows.topics = rows.topics + topics.len() - known.len();
        entry.topics.store(Arc::new(topics));
        true
    }

    /// `name` returns the name of a topic that may be shown. With `only`, the result has only that topic and its clients.
    pub fn list(
        &self,
        now: Now,
        broker: BrokerId,
        only: Option<TopicId>,
        mut name: impl FnMut(TopicId) -> Option<String>,
    ) -> BrokerClients {
        let mut table = BrokerClients::default();
        table.coverage.broker = broker.get();
        table.coverage.since_ms = wall_ms(now, self.since);
        let rows = self.lock();
        table.coverage.dropped_clients = rows.dropped;
        table.coverage.dropped_until_ms = rows.dropped_until.map(|until| wall_ms(now, until));
        let entries: Vec<Arc<Entry>> = rows.entries.values().cloned().collect();
        drop(rows);
        for entry in entries {
            table.coverage.clients_with_more_topics += u64::from(entry.has_more_topics.load(Relaxed));
            let topics = entry.topics.load_full();
            let wanted = || topics.iter().filter(|used| only.is_none_or(|only| only == used.topic));
            if only.is_some() && wanted().next().is_none() {
                continue;
            }
            let mut client = entry.describe(now);
            client.brokers.push(broker.get());
            for used in wanted() {
                let times = match used.access {
                    Access::Write => &mut client.written,
                    Access::Read => &mut client.read,
                };
                times.extend(name(used.topic).map(|name| (name, wall_ms(now, used.last_seen.get()))));
            }
            table.clients.push(client);
        }
        table
    }

    fn lock(&self) -> MutexGuard<'_, Rows> {
        lock(&self.rows)
    }
}

impl Rows {
    /// The lowest first.
    fn by_rank(&self, now: Monotonic) -> Vec<Arc<Entry>> {
        let mut entries: Vec<Arc<Entry>> = self.entries.values().cloned().collect();
        entries.sort_by_cached_key(|entry| entry.rank(now));
        entries
    }

    /// Drops clients that have left, until an eighth of the room for topics is free.
    fn free_topics(&mut self, now: Monotonic) {
        if now < self.next_topic_sweep {
            return;
        }
        self.next_topic_sweep = now + TOPIC_SWEEP_INTERVAL;
        for entry in self.by_rank(now) {
            if self.topics > MAX_TOPICS - MAX_TOPICS / 8 && entry.connections.load(Relaxed) == 0 && !entry.topics.load().is_empty() {
                self.remove(&entry);
            }
        }
    }

    fn remove(&mut self, entry: &Entry) {
        self.entries.remove(&entry.identity);
        self.topics -= entry.topics.swap(Arc::default()).len();
        entry.is_dropped.store(true, Relaxed);
        self.dropped += 1;
        self.dropped_until = self.dropped_until.max(Some(entry.last_seen.get()));
    }
}

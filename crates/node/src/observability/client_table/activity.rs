//! One connection's handle to its row of the client table.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use milena_engine::types::{Monotonic, TopicId};
use milena_protocol::api::ApiKey;

use super::ClientTable;
use super::entry::{Access, Entry, Identity, RequestKind, Sender};
use crate::runtime::compression;

/// A connection that the table has no room for stays away from its lock for this long.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Counts nothing before the first [`Activity::on_request`].
#[derive(Debug, Default)]
pub struct Activity {
    row: Option<Row>,
    /// As sent. The user, the address and the software of a connection do not change.
    client_id: Box<[u8]>,
    /// When the current request began.
    began: Monotonic,
    retry_at: Monotonic,
}

/// Counts as one of the entry's connections while it exists.
#[derive(Debug)]
struct Row(Arc<Entry>);

impl Row {
    fn new(entry: Arc<Entry>) -> Self {
        entry.connections.fetch_add(1, Relaxed);
        Self(entry)
    }
}

impl Drop for Row {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

impl Activity {
    pub fn on_request(&mut self, table: &ClientTable, now: Monotonic, kind: RequestKind, sender: Sender<'_>) {
        self.began = now;
        // A follower's probes are left out like its fetches.
        if kind == ApiKey::ApiVersions.into()
            && [compression::PLAIN_CLIENT_ID, compression::CLIENT_ID].iter().any(|id| id.as_bytes() == sender.client_id)
        {
            return;
        }
        match self.row.as_ref().filter(|_| *self.client_id == *sender.client_id) {
            None => {
                self.client_id = sender.client_id.into();
                self.row = Some(Row::new(table.enter(now, Arc::new(Entry::new(now, Identity::of(sender))))));
            }
            Some(Row(entry)) if entry.is_dropped.load(Relaxed) && now >= self.retry_at => {
                self.retry_at = now + RETRY_AFTER;
                self.row = Some(Row::new(table.enter(now, Arc::clone(entry))));
            }
            Some(_) => {}
        }
        if let Some(Row(entry)) = &self.row {
            entry.on_request(now, kind);
        }
    }

    /// The current request uses `topic`, and is allowed to.
    pub fn on_topic(&mut self, table: &ClientTable, topic: TopicId, access: Access) {
        let Some(Row(entry)) = &self.row else { return };
        let now = self.began;
        if !entry.touch_topic(now, topic, access) && now >= self.retry_at && !table.add_topic(now, entry, topic, access) {
            self.retry_at = now + RETRY_AFTER;
        }
    }

    pub fn on_produced(&self, bytes: u64) {
        if let Some(Row(entry)) = &self.row {
            entry.produced_bytes.add(self.began, bytes);
        }
    }

    /// A fetch may have waited for long, so it counts at `now`.
    pub fn on_fetched(&self, now: Monotonic, bytes: u64) {
        if let Some(Row(entry)) = &self.row {
            entry.fetched_bytes.add(now, bytes);
        }
    }

    pub fn on_throttled(&self, now: Monotonic, delay: Duration) {
        if let Some(Row(entry)) = &self.row {
            entry.throttle_ms.add(now, u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        }
    }
}

//! Watches the queues of groups that may have no member: counts the records that retention has removed, scans the delays of new records,
//! and finds the oldest due record.
//!
//! Only a share coordinator knows which share partitions exist, so it names them to their leaders at intervals (`calls`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::iter;
use milena_control::cluster::NodeContext;
use milena_engine::share::{ShareKey, Summary};
use milena_engine::types::{LeaderEpoch, Monotonic, Offset, Timestamp};
use milena_storage::replica::Replicas;
use serde::{Deserialize, Serialize};

use super::queue::Unavailable;
use super::{Queue, Queues, read};
use crate::{Coordinator, SHARE_STATE_TOPIC};

const INTERVAL: Duration = Duration::from_secs(5);
/// How long a queue stays loaded after it was last named.
const LEASE: Duration = Duration::from_secs(20);
/// How long one call loads and scans. The next call continues.
const TIME_LIMIT: Duration = Duration::from_secs(2);
const CONCURRENT_QUEUES: usize = 16;

/// A share partition to watch.
#[derive(Debug, Clone)]
pub struct Watched {
    pub(super) key: ShareKey,
    /// No leader has read its state, so a queue that is loaded has that of an earlier start offset.
    pub(super) is_reset: bool,
}

/// The due records of a share partition.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Due {
    pub records: i64,
    /// How long the oldest has been due. `None` if that is unknown.
    pub age_ms: Option<i64>,
}

/// The contents of a queue.
#[derive(Debug, Clone, Copy)]
pub struct Counts {
    /// `None` if no member uses the queue.
    pub locked: Option<i64>,
    pub waiting: i64,
    pub due: Due,
    /// The records that were rejected or ran out of deliveries since this leader loaded the queue.
    pub given_up: u64,
}

/// The result of the last search for the oldest due record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Oldest {
    /// The first due offset at that time.
    first: Option<Offset>,
    due_since: Timestamp,
}

impl Watched {
    /// `None` without a start offset: loading the queue would choose one before the group's first fetch.
    pub fn new(key: ShareKey, summary: &Summary) -> Option<Self> {
        (summary.start >= Offset::ZERO).then_some(Self { key, is_reset: summary.leader_epoch == LeaderEpoch::NONE })
    }
}

impl Coordinator {
    /// Has the leaders watch the share partitions that this broker coordinates. Never returns, and has no timer without share groups.
    pub async fn watch_queues(&self, replicas: &Replicas) {
        loop {
            while replicas.node.image().topic(SHARE_STATE_TOPIC).is_none() {
                self.queues.metadata_changed.raised().await;
            }
            let next = replicas.node.monotonic() + INTERVAL;
            replicas.node.os.clock.timeout(TIME_LIMIT, Box::pin(self.initialize_added_partitions(replicas))).await;
            let (summaries, _) = self.share_summaries(usize::MAX);
            self.watch_at_leaders(replicas, summaries.into_iter().filter_map(|(key, summary)| Watched::new(key, &summary)).collect()).await;
            replicas.node.os.clock.sleep_until(next.0).await;
        }
    }
}

impl Queues {
    /// Watches share partitions as their leader. The results are in the same order.
    pub(super) async fn watch(&self, replicas: &Replicas, all: &[Watched]) -> Vec<Option<Due>> {
        let now = replicas.node.monotonic();
        let watches: Vec<_> = all.iter().map(|watched| self.watch_one(replicas, watched, now)).collect();
        iter(watches).buffered(CONCURRENT_QUEUES).collect().await
    }

    async fn watch_one(&self, replicas: &Replicas, watched: &Watched, began: Monotonic) -> Option<Due> {
        let mut queue = self.keep(replicas, &watched.key, began + LEASE)?;
        let work = async {
            if watched.is_reset && !queue.is_confirmed(&replicas.node).await {
                queue = self.keep(replicas, &watched.key, began + LEASE)?;
            }
            queue.survey(replicas).await
        };
        // The counts say what the survey has not covered.
        replicas.node.os.clock.timeout_at((began + TIME_LIMIT).0, work).await;
        queue.counts(&replicas.node).map(|counts| counts.due)
    }
}

impl Queue {
    /// `None` unless it is active.
    pub(super) fn counts(&self, node: &NodeContext) -> Option<Counts> {
        let view = self.partition.view().ok()?;
        let has_sessions = self.lock().sessions > 0;
        let oldest = self.lock().oldest;
        let given_up = self.lock().given_up;
        let counts = self.update(node, |machine, now| {
            let records = machine.due_count(now.wall, view.end(read::isolation(machine.config())));
            let age_ms = if records == 0 { Some(0) } else { oldest.map(|oldest| (now.wall.get() - oldest.due_since.get()).max(0)) };
            let locked = Some(machine.locked_count()).filter(|locked| has_sessions || *locked > 0);
            Counts { locked, waiting: machine.waiting_count(), due: Due { records, age_ms }, given_up }
        });
        counts.ok()
    }

    /// Whether it has the stored state. Otherwise its write is fenced, which closes it.
    async fn is_confirmed(&self, node: &NodeContext) -> bool {
        match self.update(node, |machine, _| machine.request_write()) {
            Ok(write) => self.wait_written(node, write).await.is_ok(),
            Err(why) => why == Unavailable::Loading,
        }
    }

    async fn survey(self: &Arc<Self>, replicas: &Replicas) -> Option<()> {
        loop {
            let changed = self.written.notified();
            match self.update(&replicas.node, |_, _| ()) {
                Ok(()) => break,
                Err(Unavailable::Loading) => changed.await,
                Err(Unavailable::Closed(_)) => return None,
            }
        }
        while read::scan_ahead(replicas, self).await == Some(true) {
            tokio::task::yield_now().await;
        }
        let oldest = self.find_oldest(replicas).await;
        self.lock().oldest = oldest;
        Some(())
    }

    async fn find_oldest(&self, replicas: &Replicas) -> Option<Oldest> {
        let view = self.partition.view().ok()?;
        let now = replicas.node.now().wall;
        let first = self.peek(|machine| machine.first_due(view.end(read::isolation(machine.config()))))?;
        // Records that become due later are no older than this.
        let Some(from) = first else { return Some(Oldest { first, due_since: now }) };
        if let Some(known) = self.lock().oldest.filter(|known| known.first == first) {
            return Some(known);
        }
        let mut times = read::due_times_at(replicas, self, from).await?;
        // A member may have taken the first record during the read.
        self.peek(|machine| times.retain(|(offset, time)| (*offset == from || machine.is_due(*offset)) && time.get() >= 0))?;
        Some(Oldest { first, due_since: times.iter().map(|(_, time)| *time).min()? })
    }
}

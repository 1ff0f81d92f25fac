//! The broker's list of replicas that need a repair or a report, and its history of repairs.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use milena_engine::journal::Key;
use milena_engine::log::reserve::Pressure;
use milena_engine::metadata::{ImpairedReplica, Impairment};
use milena_engine::types::Offset;
use milena_reports::storage::RepairReport;
use milena_support::lock;
use tokio::sync::Notify;

use super::Replicas;
use super::partition::Partition;

/// Repairs that reports list.
const HISTORY_MAX: usize = 1000;
/// Consumers' reads from the page cache are verified up to this many bytes in each second.
const SPOT_CHECK_BYTES: u64 = 8 << 20;

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Damage {
    /// Includes every replica that is not healthy.
    listed: Mutex<BTreeSet<Key>>,
    /// Replicas with news for the repair task, which does not wait for their backoff.
    urgent: Mutex<BTreeSet<Key>>,
    pub changed: Notify,
    history: Mutex<VecDeque<RepairReport>>,
    /// A second of the monotonic clock, and the bytes that spot checks have read in it.
    spot_checks: Mutex<(u64, u64)>,
}

impl Damage {
    pub(crate) fn list(&self, key: Key) {
        lock(&self.listed).insert(key);
        lock(&self.urgent).insert(key);
        self.changed.notify_one();
    }

    /// Whether a spot check of `bytes` fits the budget at `now`.
    pub(crate) fn admits_spot_check(&self, now: std::time::Duration, bytes: u64) -> bool {
        let (second, spent) = &mut *lock(&self.spot_checks);
        if std::mem::replace(second, now.as_secs()) != now.as_secs() {
            *spent = 0;
        }
        *spent = spent.saturating_add(bytes);
        *spent <= SPOT_CHECK_BYTES
    }

    pub fn take_urgent(&self) -> BTreeSet<Key> {
        std::mem::take(&mut lock(&self.urgent))
    }

    /// Adds a repair to the history.
    pub(crate) fn record(&self, (topic, partition): (&str, i32), offsets: Range<Offset>, is_skipped: bool) {
        let mut history = lock(&self.history);
        let mut report = RepairReport { sequence: history.back().map_or(1, |last| last.sequence + 1), ..RepairReport::default() };
        (report.topic, report.partition) = (topic.to_owned(), partition);
        (report.offsets, report.is_skipped) = (offsets.start.get()..offsets.end.get(), is_skipped);
        if history.len() == HISTORY_MAX {
            history.pop_front();
        }
        history.push_back(report);
    }

    pub fn history(&self) -> Vec<RepairReport> {
        lock(&self.history).iter().cloned().collect()
    }
}

impl Replicas {
    pub fn partition(&self, key: Key) -> Option<Arc<Partition>> {
        self.partitions.hosted().by_id(key.topic)?.partition(key.partition).map(Arc::clone)
    }

    /// The replicas that are not healthy.
    pub fn unhealthy(&self) -> Vec<Arc<Partition>> {
        let mut found = Vec::new();
        lock(&self.damage.listed).retain(|key| {
            let partition = self.partition(*key).filter(|partition| !partition.integrity(|integrity| integrity.is_healthy()));
            partition.map(|partition| found.push(partition)).is_some()
        });
        found
    }

    /// What the next heartbeat reports. The controller has no alternative to a sole replica, so those are left out.
    pub fn impairments(&self) -> Vec<ImpairedReplica> {
        let mut impaired = self.slow_replicas();
        for partition in self.unhealthy().iter().filter(|partition| partition.is_replicated()) {
            let reported = partition.integrity(|integrity| integrity.impairments());
            impaired.extend(reported.map(|impairment| (partition.topic_id, partition.index, impairment)));
        }
        for partition in self.full_directories().flat_map(|directory| self.partitions_in(directory)) {
            let states = [(partition.pressure() > Pressure::None, Impairment::Full), (partition.is_stalled(), Impairment::Stalled)];
            let reported = states.into_iter().filter(|(applies, _)| *applies && partition.is_replicated());
            impaired.extend(reported.map(|(_, impairment)| (partition.topic_id, partition.index, impairment)));
        }
        impaired
    }
}

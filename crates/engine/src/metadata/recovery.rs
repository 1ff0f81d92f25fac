//! Elects a leader by comparing logs, when no ISR or ELR member is left to elect.
//!
//! Brokers report where their logs end for every partition without a leader. The *holders* of a partition are its ISR, ELR and last known
//! ELR: each had all committed records, and a holder with a durable log still has them. The controller elects the log with the highest
//! leader epoch and end offset as soon as one of these holds:
//!
//! 1. Every registered replica has reported.
//! 2. A session timeout has passed and every holder has reported.
//! 3. A session timeout has passed and a majority of the replicas has reported, a holder with a durable log among them.
//!
//! One durable holder would do if disks never went back in time. The wait and the majority let a replica that has the data outvote a
//! directory restored from a backup, which nothing else can detect.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::metadata::partitions::{Draft, Election};
use crate::metadata::{Broker, Image, Metadata, Partition};
use crate::types::{BrokerId, LeaderEpoch, Monotonic, Offset, PartitionIndex, TopicId};

/// Where a replica's log ends while its partition has no leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    /// The partition's leader epoch in the broker's metadata. The log does not change during an epoch without a leader.
    pub leader_epoch: LeaderEpoch,
    /// The latest leader epoch in the log.
    pub last_epoch: LeaderEpoch,
    pub end_offset: Offset,
    /// Whether this replica acknowledges records only when they are on disk.
    pub is_durable: bool,
}

#[derive(Debug, Clone, Copy)]
struct Report {
    position: LogPosition,
    broker_epoch: i64,
    since: Monotonic,
}

/// The positions in each broker's latest heartbeat. Soft state: brokers repeat them until there is a leader.
#[derive(Debug, Clone, Default)]
pub(super) struct Positions(BTreeMap<BrokerId, BTreeMap<(TopicId, PartitionIndex), Report>>);

impl Positions {
    pub(super) fn replace(&mut self, now: Monotonic, image: &Image, broker: &Broker, positions: Vec<LogPosition>) {
        let earlier = self.0.remove(&broker.id).unwrap_or_default();
        let exists =
            |position: &LogPosition| image.topic_by_id(position.topic_id).is_some_and(|it| it.partitions.contains_key(&position.index));
        let reports = positions.into_iter().filter(exists).map(|position| {
            let key = (position.topic_id, position.index);
            let repeated = earlier.get(&key).filter(|report| report.position == position && report.broker_epoch == broker.epoch);
            (key, Report { position, broker_epoch: broker.epoch, since: repeated.map_or(now, |report| report.since) })
        });
        self.0.insert(broker.id, reports.collect());
    }

    /// The current reports of the replicas that could lead, in replica order.
    fn of(&self, image: &Image, key: (TopicId, PartitionIndex), partition: &Partition) -> Vec<(BrokerId, Report)> {
        let report = |id: &BrokerId| {
            let report = self.0.get(id)?.get(&key)?;
            let is_current = report.position.leader_epoch == partition.leader_epoch && image.broker(*id)?.epoch == report.broker_epoch;
            (is_current && image.serves(partition, *id)).then_some((*id, *report))
        };
        partition.replicas.iter().filter_map(report).collect()
    }
}

impl Metadata {
    /// Elects a leader wherever the positions that `broker` reported allow it.
    pub(super) fn recover_partitions(&self, now: Monotonic, broker: BrokerId, draft: &mut Draft<'_>) {
        let wait = self.session_timeout();
        for &(topic_id, index) in self.positions.0.get(&broker).into_iter().flat_map(BTreeMap::keys) {
            let partition = draft.image.topic_by_id(topic_id).and_then(|topic| topic.partitions.get(&index));
            let Some(partition) = partition.filter(|partition| partition.leader.is_none()) else { continue };
            let reports = self.positions.of(&draft.image, (topic_id, index), partition);
            if let Some(leader) = choose(now, wait, &draft.image, partition, &reports) {
                draft.change(topic_id, index, |change| change.election(Election::Recovered(leader)));
            }
        }
    }
}

fn choose(now: Monotonic, wait: Duration, image: &Image, partition: &Partition, reports: &[(BrokerId, Report)]) -> Option<BrokerId> {
    let holders = || partition.isr.iter().chain(&partition.elr).chain(&partition.last_known_elr);
    let is_holder = |id: BrokerId| holders().any(|holder| *holder == id);
    let has_reported = |id: &BrokerId| reports.iter().any(|(reporter, _)| reporter == id);
    // Another replica can end in a later epoch and still lack committed records, so it competes only against a single durable holder.
    let trusts_holders = reports.iter().filter(|(id, report)| is_holder(*id) && report.position.is_durable).count() > 1;
    // Reversed, so that the earliest replica wins a tie.
    let candidates = reports.iter().rev().filter(|(id, _)| is_holder(*id) || !trusts_holders);
    let (best, best_report) = candidates.max_by_key(|(_, report)| (report.position.last_epoch, report.position.end_offset))?;
    let all_holders = holders().all(has_reported);
    if all_holders && partition.replicas.iter().all(|id| has_reported(id) || image.broker(*id).is_none()) {
        return Some(*best);
    }
    if holders().next().is_none() || reports.iter().all(|(_, report)| now < report.since + wait) {
        return None;
    }
    // Another replica's log contains a holder's only if both end in the same leader epoch. A later epoch may be a branch that the missing
    // leader has since abandoned.
    let is_vouched_for = reports.iter().any(|(id, Report { position, .. })| {
        is_holder(*id) && position.is_durable && (is_holder(*best) || position.last_epoch == best_report.position.last_epoch)
    });
    (all_holders || (is_vouched_for && 2 * reports.len() > partition.replicas.len())).then_some(*best)
}

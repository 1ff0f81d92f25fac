//! Elects a leader by comparing logs, when no ISR or ELR member is left to elect.
//!
//! Brokers report where their logs end for every partition without a leader. The *holders* of a partition are its ISR, ELR and last known
//! ELR: each had all committed records. A holder is *intact* unless another replica's high watermark proves that it has lost some.
//!
//! The controller elects the intact holder with the highest leader epoch and end offset, or a replica whose log extends that holder's and
//! is not outdated. Any other replica may end in a later epoch and still lack committed records, so it is elected only if no holder is
//! intact. The election takes place as soon as one of these holds:
//!
//! 1. Every registered replica has reported.
//! 2. A session timeout has passed, every holder has reported, and one is intact.
//! 3. A session timeout has passed and a majority of the replicas has reported, an intact holder with a durable log among them. If that
//!    holder's recovery made a doubtful cut, a second one is needed.
//!
//! One durable holder would do if disks never went back in time. The wait and the majority let a replica that has the data outvote a
//! directory restored from a backup, which nothing else can detect.
//!
//! With `durability=majority`, one holder may have lost the end of its log in a power failure, so [`has_complete_log`] replaces 2 and 3.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_support::CollectByInsert;

use crate::metadata::cuts::Cuts;
use crate::metadata::impairments::{Impairment, Impairments};
use crate::metadata::partitions::{Draft, Election};
use crate::metadata::sessions::Sessions;
use crate::metadata::suspicions::Suspicions;
use crate::metadata::{Broker, Image, Metadata, Partition, Topic};
use crate::planted::Planted;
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
    /// The last high watermark that the replica knows. After a restart it is the checkpointed one.
    pub high_watermark: Offset,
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
pub(super) struct Positions {
    by_broker: BTreeMap<BrokerId, BTreeMap<(TopicId, PartitionIndex), Report>>,
    /// The time of the latest heartbeat.
    now: Monotonic,
}

/// What the brokers have reported about their replicas.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reports<'a> {
    positions: &'a Positions,
    pub impairments: &'a Impairments,
    pub sessions: &'a Sessions,
    suspicions: &'a Suspicions,
    /// How long an election waits for a missing report.
    wait: Duration,
}

impl Positions {
    pub(super) fn replace(&mut self, now: Monotonic, image: &Image, broker: &Broker, positions: Vec<LogPosition>) {
        self.now = now;
        let earlier = self.by_broker.remove(&broker.id).unwrap_or_default();
        let exists =
            |position: &LogPosition| image.topic_or_held(position.topic_id).is_some_and(|it| it.partitions.contains_key(&position.index));
        let reports = positions.into_iter().filter(exists).map(|position| {
            let key = (position.topic_id, position.index);
            let repeated = earlier.get(&key).filter(|report| report.position == position && report.broker_epoch == broker.epoch);
            (key, Report { position, broker_epoch: broker.epoch, since: repeated.map_or(now, |report| report.since) })
        });
        self.by_broker.insert(broker.id, reports.collect_by_insert());
    }

    /// The current reports of the replicas that could lead, in replica order.
    fn of(&self, image: &Image, key: (TopicId, PartitionIndex), partition: &Partition) -> Vec<(BrokerId, Report)> {
        let report = |id: &BrokerId| {
            let report = self.by_broker.get(id)?.get(&key)?;
            let is_current = report.position.leader_epoch == partition.leader_epoch && image.broker(*id)?.epoch == report.broker_epoch;
            (is_current && image.serves(partition, *id)).then_some((*id, *report))
        };
        partition.replicas.iter().filter_map(report).collect()
    }
}

impl Reports<'_> {
    /// An unfit replica leads only if no other in-sync replica can.
    pub(super) fn is_fit_to_lead(self, image: &Image, broker: BrokerId, key: (TopicId, PartitionIndex)) -> bool {
        let is_hard_to_reach = self.suspicions.is_demoted(image, broker) || self.suspicions.cuts.is_avoided(broker);
        self.impairments.is_fit_to_lead(broker, key) && !image.is_in_maintenance(broker) && !is_hard_to_reach
    }

    pub(super) fn cuts(&self) -> &Cuts {
        &self.suspicions.cuts
    }

    /// The live replica that an unclean election loses least with. `None` while a live replica has yet to report its position.
    pub(super) fn most_complete(self, image: &Image, key: (TopicId, PartitionIndex), partition: &Partition) -> Option<BrokerId> {
        let live: Vec<BrokerId> = partition.replicas.iter().copied().filter(|id| image.serves(partition, *id)).collect();
        if let [only] = live[..] {
            return Some(only);
        }
        let reports = self.positions.of(image, key, partition);
        let is_settled = reports.len() == live.len() || self.has_waited(&reports);
        self.longest(reports.iter().map(|(id, report)| (*id, report.position))).filter(|_| is_settled).map(|(id, _)| id)
    }

    /// In a tie, an outdated replica loses, and otherwise the earliest wins.
    fn longest(self, logs: impl DoubleEndedIterator<Item = (BrokerId, LogPosition)>) -> Option<(BrokerId, LogPosition)> {
        logs.rev().max_by_key(|(id, log)| (log.last_epoch, log.end_offset, !self.is_outdated(*id, log)))
    }

    fn is_outdated(self, broker: BrokerId, log: &LogPosition) -> bool {
        self.impairments.has(broker, (log.topic_id, log.index), Impairment::Outdated)
    }

    fn has_waited(self, reports: &[(BrokerId, Report)]) -> bool {
        reports.iter().any(|(_, report)| self.positions.now >= report.since + self.wait)
    }
}

impl Metadata {
    pub(super) fn reports(&self) -> Reports<'_> {
        Reports {
            positions: &self.positions,
            impairments: &self.impairments,
            sessions: &self.sessions,
            suspicions: &self.suspicions,
            wait: self.session_timeout(),
        }
    }

    /// Elects a leader wherever the positions that `broker` reported allow it.
    pub(super) fn recover_partitions(&self, broker: BrokerId, draft: &mut Draft<'_>) {
        for &(topic_id, index) in self.positions.by_broker.get(&broker).into_iter().flat_map(BTreeMap::keys) {
            let Some(topic) = draft.image.topic_or_held(topic_id) else { continue };
            let Some(partition) = topic.partitions.get(&index).filter(|partition| partition.leader.is_none()) else { continue };
            let reports = self.positions.of(&draft.image, (topic_id, index), partition);
            if let Some(election) = choose(self.reports(), &draft.image, (topic, partition), &reports) {
                let incomplete = reports.iter().filter(|(_, it)| has_lost_records(&it.position, &reports)).map(|(id, _)| *id).collect();
                draft.change(topic_id, index, |change| change.without_holders(incomplete).election(election));
            } else {
                // The topic may allow an unclean election, which has waited for these positions.
                draft.change(topic_id, index, |change| change);
            }
        }
    }
}

fn choose(all: Reports<'_>, image: &Image, (topic, partition): (&Topic, &Partition), reports: &[(BrokerId, Report)]) -> Option<Election> {
    let holders = || partition.isr.iter().chain(&partition.elr).chain(&partition.last_known_elr);
    let has_reported = |id: &BrokerId| reports.iter().any(|(reporter, _)| reporter == id);
    let logs = || reports.iter().map(|(id, report)| (*id, report.position));
    let intact = || logs().filter(|(id, log)| holders().any(|holder| holder == id) && !has_lost_records(log, reports));
    let best_holder = all.longest(intact());
    // Logs that end in the same leader epoch are prefixes of that leader's log.
    let may_replace = |(id, log): &(BrokerId, LogPosition)| {
        best_holder.is_none_or(|(holder, held)| log.last_epoch == held.last_epoch && (*id == holder || !all.is_outdated(*id, log)))
    };
    let (best, _) = all.longest(logs().filter(may_replace))?;
    let election = if best_holder.is_some() { Election::Recovered(best) } else { Election::BestRemaining(best) };

    let all_holders = holders().all(has_reported);
    if all_holders && partition.replicas.iter().all(|id| has_reported(id) || image.broker(*id).is_none()) {
        return Some(election);
    }
    if image.is_majority(&topic.name) {
        return (all.has_waited(reports) && has_complete_log(all, partition, best_holder?, reports)).then_some(election);
    }
    let durable = || intact().filter(|(_, log)| log.is_durable);
    let is_certain = |(id, log): (BrokerId, LogPosition)| !all.impairments.has(id, (log.topic_id, log.index), Impairment::Doubtful);
    let is_durable_majority = 2 * reports.len() > partition.replicas.len() && (durable().any(is_certain) || durable().count() > 1);
    (all.has_waited(reports) && best_holder.is_some() && (all_holders || is_durable_majority)).then_some(election)
}

/// Whether one of `reports` has every record that was committed with `durability=majority`. `held` is the best intact holder's log.
///
/// At most one holder lacks such a record, so two holders suffice. A record that a holder lacks is durable on two other replicas, so all
/// replicas but one suffice too, unless a log cannot be compared with the holder's, or may be a new one.
fn has_complete_log(
    all: Reports<'_>,
    partition: &Partition,
    (holder, held): (BrokerId, LogPosition),
    reports: &[(BrokerId, Report)],
) -> bool {
    let reporters = || reports.iter().map(|(id, _)| *id);
    let holders = partition.replicas.iter().filter(|id| partition.is_holder(**id)).count();
    let reporting_holders = reporters().filter(|id| partition.is_holder(*id)).count();
    let is_most = 2 * reporters().filter(|id| partition.is_established(*id)).count() > partition.established_replicas();
    if Planted::OneHolderSuffices.is_on() {
        return true;
    }
    if reporting_holders >= 2 {
        return is_most || reporting_holders == holders;
    }
    let is_comparable = |(id, Report { position: log, .. }): &(BrokerId, Report)| {
        let may_be_new = log.end_offset == Offset::ZERO && held.end_offset > Offset::ZERO;
        log.last_epoch <= held.last_epoch && !may_be_new && !all.is_outdated(*id, log)
    };
    let is_certain = !all.impairments.has(holder, (held.topic_id, held.index), Impairment::Doubtful);
    is_most && is_certain && reports.len() + 1 >= partition.replicas.len() && reports.iter().all(is_comparable)
}

/// A high watermark in an earlier epoch proves nothing: it may belong to records that an unclean election has discarded.
fn has_lost_records(log: &LogPosition, reports: &[(BrokerId, Report)]) -> bool {
    reports.iter().any(|(_, Report { position: other, .. })| other.last_epoch >= log.last_epoch && other.high_watermark > log.end_offset)
}

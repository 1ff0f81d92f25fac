//! What brokers report about replicas that are damaged or cannot grow, and how the controller reacts.
//!
//! The reports are soft state. A broker repeats them in every heartbeat, including the one that unfences it, so no replica is elected
//! before the controller knows what it has lost.

use std::collections::{BTreeMap, BTreeSet};

use milena_support::CollectByInsert;

use crate::metadata::partitions::{Draft, Restart};
use crate::metadata::{Broker, Metadata};
use crate::types::{BrokerId, PartitionIndex, TopicId};

/// Why a replica is less fit than its place in the metadata suggests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Impairment {
    /// It lost the end of its log while the broker was down. It is no longer eligible to lead.
    Short,
    /// It may have. It does not prove alone that a log is complete.
    Doubtful,
    /// It has holes. It leads only if no other replica can.
    Damaged,
    /// Its disk is full. It leads only if no other replica can.
    Full,
    /// Its disk is full and it has refused the leader's records. It leaves the ISR without waiting for `replica.lag.time.max.ms`.
    Stalled,
    /// Its compacted log may be wrong anywhere, so its end offset does not prove that it is complete. It is also `Short`.
    Outdated,
    /// Its disk was recently far slower than its followers'. It leads only if no other replica can.
    Slow,
}

/// One impairment of one replica.
pub type ImpairedReplica = (TopicId, PartitionIndex, Impairment);

#[derive(Debug, Clone, Default)]
pub(super) struct Impairments {
    current: BTreeMap<BrokerId, BTreeSet<ImpairedReplica>>,
    /// Those that ended with the latest report.
    ended: Vec<ImpairedReplica>,
}

impl Impairments {
    pub(super) fn has(&self, broker: BrokerId, (topic, index): (TopicId, PartitionIndex), impairment: Impairment) -> bool {
        self.current.get(&broker).is_some_and(|reported| reported.contains(&(topic, index, impairment)))
    }

    pub(super) fn is_fit_to_lead(&self, broker: BrokerId, key: (TopicId, PartitionIndex)) -> bool {
        ![Impairment::Damaged, Impairment::Full, Impairment::Slow].into_iter().any(|impairment| self.has(broker, key, impairment))
    }
}

impl Metadata {
    /// Replaces the impairments of `broker`. Call it right before deciding the heartbeat that carried them.
    pub fn report_impairments(&mut self, broker: BrokerId, broker_epoch: i64, reported: Vec<ImpairedReplica>) {
        self.impairments.ended.clear();
        if self.image.check_broker_epoch(broker, broker_epoch).is_ok() {
            let is_replica = |(topic, index, _): &ImpairedReplica| {
                self.image
                    .topic_or_held(*topic)
                    .and_then(|topic| topic.partitions.get(index))
                    .is_some_and(|it| it.replicas.contains(&broker))
            };
            let reported: BTreeSet<ImpairedReplica> = reported.into_iter().filter(is_replica).collect_by_insert();
            let before = self.impairments.current.remove(&broker).unwrap_or_default();
            self.impairments.ended.extend(before.difference(&reported));
            self.impairments.current.insert(broker, reported);
        }
    }

    /// Applies the impairments of `broker`, before its heartbeat changes anything else.
    pub(super) fn apply_impairments(&self, broker: &Broker, draft: &mut Draft<'_>) {
        for &(topic, index, impairment) in self.impairments.current.get(&broker.id).into_iter().flatten() {
            draft.change(topic, index, |change| match impairment {
                // Once it is unfenced, it may have caught up or been elected since it sent the report.
                Impairment::Short if broker.fenced => change.restarted(broker.id, Restart::DataLost),
                Impairment::Stalled => change.without_follower(broker.id),
                Impairment::Short
                | Impairment::Doubtful
                | Impairment::Damaged
                | Impairment::Full
                | Impairment::Outdated
                | Impairment::Slow => change,
            });
        }
        // A reassignment may have waited for the repair.
        self.impairments.ended.iter().for_each(|(topic, index, _)| draft.change(*topic, *index, |change| change));
    }

    /// Completes the reassignments that have waited for the first report of `broker`.
    pub(super) fn resume_reassignments(&self, broker: BrokerId, draft: &mut Draft<'_>) {
        for (topic, index) in self.hosted.on(broker) {
            let partition = self.image.topic_or_held(topic).and_then(|topic| topic.partitions.get(&index));
            if partition.is_some_and(|it| !it.adding.is_empty() || !it.removing.is_empty()) {
                draft.change(topic, index, |change| change);
            }
        }
    }
}

//! Starts queued moves, and follows those in progress to their end.

use std::sync::Arc;

use super::loads::Key;
use super::planning::{is_moving, target_of};
use super::{BalancerEvent, Cooldown, OwnedMove, SETTLE_INTERVALS, Tick, stored};
use crate::balance::{BrokerState, Move, Reason, is_pinned};
use crate::metadata::Partition;
use crate::metadata::partitions::Election;
use crate::metadata::reassignments::reassign;
use crate::types::{BrokerId, PartitionIndex};

/// Queued moves that one tick handles. Most of a long queue only reorders replicas, which completes at once.
const STEPS_MAX: usize = 500;
/// Leaves room for one more move, and for longer rates, below the size limit of an option's value.
const STORED_BYTES_MAX: usize = 24_000;

impl Tick<'_> {
    fn find(&self, change: &Move) -> Option<(Key, Arc<Partition>)> {
        let (topic, index) = (self.draft.image.topic(&change.topic)?, PartitionIndex(change.index));
        Some(((topic.id, index), Arc::clone(topic.partitions.get(&index)?)))
    }

    /// The moves in progress that have a leader to copy from. The others keep nothing waiting.
    pub(super) fn copying(&self) -> impl Iterator<Item = &Move> {
        let changes = self.owned.iter().map(|owned| &owned.change);
        changes.filter(|change| self.find(change).is_some_and(|(_, partition)| partition.leader.is_some()))
    }

    fn bytes_of(&self, change: &Move) -> u64 {
        self.find(change).and_then(|(key, _)| self.balancer.loads.of(key)).map_or(0, |load| load.bytes)
    }

    pub(super) fn settle_moves(&mut self) {
        for mut owned in std::mem::take(&mut self.owned) {
            let change = owned.change.clone();
            let Some((key, partition)) = self.find(&change).filter(|(_, partition)| target_of(partition) == change.to) else {
                self.balancer.events.push(BalancerEvent::Abandoned(change, "an operator changed the replicas or deleted the topic"));
                continue;
            };
            if !is_moving(&partition) {
                self.finish(key, change);
            } else if let Some(cause) = self.cause_to_cancel(key, &change, &partition)
                && reassign(&mut self.draft, &change.topic, key.1, None, true).is_ok()
            {
                self.balancer.changed_at = self.now;
                self.balancer.events.push(BalancerEvent::Abandoned(change, cause));
            } else {
                // Only a large rise is stored, because each change is a metadata entry.
                let write_rate = self.balancer.loads.of(key).map_or(0, |load| load.write_rate);
                if write_rate > owned.write_rate.saturating_add(owned.write_rate / 2) {
                    owned.write_rate = write_rate;
                }
                self.owned.push(OwnedMove { limit: self.rules.bytes_per_second, ..owned });
            }
        }
    }

    fn cause_to_cancel(&mut self, key: Key, change: &Move, partition: &Partition) -> Option<&'static str> {
        let image = &self.draft.image;
        if partition.adding.iter().all(|id| image.serves(partition, *id)) {
            self.balancer.stalled_since.remove(&key);
        } else {
            self.balancer.stalled_since.entry(key).or_insert(self.now);
        }
        // Cancelling deletes the new replicas, which may be needed for the minimum ISR or be all that is left.
        let (new, old): (Vec<BrokerId>, Vec<BrokerId>) = partition.isr.iter().partition(|id| partition.adding.contains(id));
        let needed = image.min_isr(&change.topic, &self.metadata.options.settings).effective(partition).max(2);
        if partition.leader.is_none() || (!new.is_empty() && old.len() < needed) {
            return None;
        }
        let is_full = |id: i32| self.disk(BrokerId(id)).is_some_and(|disk| disk.repair_room == 0);
        let is_lost = |id: &i32| self.balancer.states.get(&BrokerId(*id)) == Some(&BrokerState::Lost) && !image.is_live(BrokerId(*id));
        if self.balancer.stalled_since.get(&key).is_some_and(|since| self.now - *since >= self.rules.interval * SETTLE_INTERVALS) {
            Some("its destination is down")
        } else if change.reason == Reason::Replace && !partition.removing.is_empty() && partition.removing.iter().all(|id| old.contains(id))
        {
            Some("the replicas that it replaces are in sync again")
        } else if change.added().any(is_full) {
            Some("the disk of its destination is nearly full")
        } else if is_pinned(&self.rules.pinned, &change.topic) {
            Some("the topic is pinned")
        } else {
            (change.reason != Reason::Replace && change.to.iter().any(is_lost)).then_some("the partition needs a repair first")
        }
    }

    fn finish(&mut self, key: Key, change: Move) {
        self.draft.change(key.0, key.1, |builder| builder.election(Election::Preferred));
        let bytes = self.bytes_of(&change);
        change.added().for_each(|broker| self.balancer.loads.charge(BrokerId(broker), bytes));
        if change.reason != Reason::Replace {
            self.balancer.cooling.insert(key, Cooldown { since: self.now, is_by_operator: false });
        }
        if change.reason == Reason::Disk {
            self.balancer.relieved_at = Some(self.now);
        }
        self.balancer.changed_at = self.now;
        self.balancer.events.push(BalancerEvent::Finished(change));
    }

    /// A move whose premises no longer hold is dropped, and left to the next plan.
    pub(super) fn start_moves(&mut self) {
        self.balancer.stalled_since.retain(|_, _| !self.owned.is_empty());
        if self.outage().is_some() {
            self.restart_timeouts();
            return self.balancer.queue.clear();
        }
        for _ in 0..STEPS_MAX {
            if self.copying().count() >= self.rules.max_moves
                || stored::encode(&self.owned).is_some_and(|text| text.len() > STORED_BYTES_MAX)
            {
                return;
            }
            let Some(change) = self.balancer.queue.pop_front() else { return };
            let Some((key, _)) = self.find(&change).filter(|(_, partition)| self.may_start(&change, partition)) else { continue };
            let target: Vec<BrokerId> = change.to.iter().copied().map(BrokerId).collect();
            if reassign(&mut self.draft, &change.topic, key.1, Some(&target), false).is_err() {
                continue;
            }
            let load = self.balancer.loads.of(key).unwrap_or_default();
            self.balancer.events.push(BalancerEvent::Started(change.clone(), load.bytes));
            if change.added().next().is_some() {
                self.balancer.stalled_since.remove(&key);
                self.owned.push(OwnedMove { change, limit: self.rules.bytes_per_second, write_rate: load.write_rate });
            } else {
                self.finish(key, change);
            }
        }
    }

    fn may_start(&self, change: &Move, partition: &Partition) -> bool {
        let is_repair = change.reason == Reason::Replace;
        let fits = |broker: i32| {
            let others = self.owned.iter().map(|owned| &owned.change).filter(|other| other.added().any(|added| added == broker));
            let needed = others.fold(self.bytes_of(change), |sum, other| sum.saturating_add(self.bytes_of(other)));
            let room = self.disk(BrokerId(broker)).map_or(0, |disk| if is_repair { disk.repair_room } else { disk.room });
            needed < room && self.draft.image.is_live(BrokerId(broker)) && !self.metadata.is_cordoned(BrokerId(broker))
        };
        let keeps_only_in_sync = partition.replicas.iter().all(|id| partition.isr.contains(id) || !change.to.contains(&id.get()));
        let mut replaced = partition.replicas.iter().filter(|id| !change.to.contains(&id.get()));
        let is_ready = partition.leader.is_some() && if is_repair { replaced.all(|id| self.is_gone(*id)) } else { keeps_only_in_sync };
        is_ready && !is_moving(partition) && target_of(partition) == change.from && change.added().all(fits)
    }
}

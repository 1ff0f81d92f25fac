//! Decides whether to repair, balance or wait, and fills the queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_support::CollectByInsert;

use super::{Balancer, COOLDOWN_INTERVALS, Cooldown, SETTLE_INTERVALS, Tick};
use crate::balance::{self, Broker, BrokerState, Disk, Goal, Reason, is_pinned};
use crate::metadata::Partition;
use crate::types::{BrokerId, Monotonic};

/// The balancer stops when more than one broker, and more than this fraction of them, is down. That is an outage, and copying would add
/// load to it.
const OUTAGE_DIVISOR: usize = 4;
/// A report counts for three intervals, and at least this long, because the brokers may have another interval.
const REPORT_AGE_MIN: Duration = Duration::from_secs(60);

pub(super) fn is_moving(partition: &Partition) -> bool {
    !partition.adding.is_empty() || !partition.removing.is_empty()
}

/// The replicas once the reassignment in progress has completed.
pub(super) fn target_of(partition: &Partition) -> Vec<i32> {
    partition.replicas.iter().filter(|id| !partition.removing.contains(id)).map(|id| id.get()).collect()
}

fn listed(ids: impl IntoIterator<Item = i32>) -> Option<String> {
    let ids: Vec<String> = ids.into_iter().take(10).map(|id| id.to_string()).collect();
    (!ids.is_empty()).then(|| format!("broker{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(", ")))
}

impl Tick<'_> {
    pub(super) fn plan(&mut self) {
        let (image, now, cooldown) = (&self.metadata.image, self.now, self.rules.interval * COOLDOWN_INTERVALS);
        self.balancer.loads.forget_deleted(image);
        self.balancer.cooling.retain(|_, it| now - it.since < cooldown);
        self.follow_operators();
        let holders = image.topics().flat_map(|topic| topic.partitions.values()).flat_map(|partition| &partition.replicas);
        let live = image.brokers().map(|broker| broker.id).filter(|id| image.is_live(*id));
        let mut ids = BTreeSet::new();
        holders.copied().chain(live).for_each(|id| _ = ids.insert(id));
        self.follow_brokers(&ids);
        if self.balancer.queue.front().is_none_or(|next| next.reason > Reason::Disk) {
            self.balancer.state = self.choose().unwrap_or_else(|state| state);
        }
    }

    /// The cooldown of an operator's reassignment starts when that ends.
    fn follow_operators(&mut self) {
        for topic in self.metadata.image.topics() {
            for (index, _) in topic.partitions.iter().filter(|(_, partition)| is_moving(partition)) {
                if !self.owned.iter().any(|owned| owned.change.topic == topic.name && owned.change.index == index.get()) {
                    self.balancer.cooling.insert((topic.id, *index), Cooldown { since: self.now, is_by_operator: true });
                }
            }
        }
    }

    /// The number of brokers that are down, if that is an outage.
    pub(super) fn outage(&self) -> Option<usize> {
        self.outage_among(self.balancer.states.keys())
    }

    fn outage_among<'i>(&self, brokers: impl ExactSizeIterator<Item = &'i BrokerId>) -> Option<usize> {
        let tolerated = (brokers.len() / OUTAGE_DIVISOR).max(1);
        Some(brokers.filter(|id| !self.draft.image.is_live(**id)).count()).filter(|down| *down > tolerated)
    }

    /// During an outage, the timeouts do not run: the brokers of a rack return one by one, and the first must not get the replicas of the
    /// others. A broker that was lost before the outage stays lost.
    pub(super) fn restart_timeouts(&mut self) {
        let Balancer { down_since, states, .. } = &mut *self.balancer;
        down_since.retain(|id, _| states.get(id) == Some(&BrokerState::Lost));
    }

    /// A broker that is starting sends heartbeats while it is fenced.
    pub(super) fn is_gone(&self, id: BrokerId) -> bool {
        let image = &self.metadata.image;
        !image.is_live(id) && self.metadata.sessions.contact(id).is_none() && !image.is_in_maintenance(id)
    }

    fn follow_brokers(&mut self, ids: &BTreeSet<BrokerId>) {
        let (metadata, image, now) = (self.metadata, &self.metadata.image, self.now);
        let before = std::mem::take(&mut self.balancer.down_since);
        let gone = ids.iter().copied().filter(|id| self.is_gone(*id));
        self.balancer.down_since = gone.map(|id| (id, before.get(&id).copied().unwrap_or(now))).collect_by_insert();
        if self.outage_among(ids.iter()).is_some() {
            self.restart_timeouts();
        }
        let state = |id: BrokerId| match self.balancer.down_since.get(&id) {
            Some(since) if now - *since >= self.rules.broker_timeout => BrokerState::Lost,
            _ if !image.is_live(id) => BrokerState::Down,
            _ if metadata.is_cordoned(id) || image.is_in_maintenance(id) || self.disk(id).is_none() => BrokerState::Cordoned,
            _ => BrokerState::Active,
        };
        let states: BTreeMap<BrokerId, BrokerState> = ids.iter().map(|id| (*id, state(*id))).collect_by_insert();
        if states != self.balancer.states {
            if states.keys().any(|id| !self.balancer.states.contains_key(id)) {
                self.balancer.cooling.retain(|_, cooldown| cooldown.is_by_operator);
            }
            self.balancer.queue.clear();
            (self.balancer.states, self.balancer.changed_at) = (states, now);
        }
    }

    /// `None` without a current report.
    pub(super) fn disk(&self, broker: BrokerId) -> Option<Disk> {
        let max_age = (self.rules.interval * 3).max(REPORT_AGE_MIN);
        self.balancer.loads.disk(&self.metadata.image, broker, (self.now, max_age), self.rules.disk_percent)
    }

    fn in_state(&self, wanted: &[BrokerState]) -> Vec<i32> {
        self.balancer.states.iter().filter(|(_, state)| wanted.contains(state)).map(|(id, _)| id.get()).collect()
    }

    /// Fills the queue if there is work, and returns the state. An error is the state of a balancer that cannot plan.
    ///
    /// Only a repair or a full disk replaces a queue that is not empty.
    fn choose(&mut self) -> Result<String, String> {
        if let Some(down) = self.outage() {
            let all = self.balancer.states.len();
            return Err(format!("stopped: {down} of {all} brokers are down; start them, or run `milena cluster decommission ID` for each"));
        }
        let lost = listed(self.in_state(&[BrokerState::Lost]));
        if let Some(lost) = &lost
            && (self.enqueue(Goal::Repair)? || self.copying().any(|change| change.reason == Reason::Replace))
        {
            return Ok(format!("repairing: replacing the replicas of {lost}"));
        }
        let is_relieving = self.copying().any(|change| change.reason == Reason::Disk);
        let has_excess = self.balancer.states.keys().any(|id| self.has_excess(*id));
        let may_relieve = !is_relieving && self.balancer.relieved_at.is_none_or(|at| self.has_settled(at));
        if is_relieving || (has_excess && may_relieve && self.enqueue(Goal::Relieve)?) {
            return Ok("moving: freeing disk space".to_owned());
        }
        let (is_busy, obstacle) = (!self.balancer.queue.is_empty() || self.copying().next().is_some(), self.obstacle_to_balancing());
        if is_busy || (obstacle.is_none() && self.enqueue(Goal::Maintain)?) {
            return Ok("moving: balancing the brokers".to_owned());
        }
        if let Some(lost) = lost.filter(|_| self.without_report().is_none()) {
            return Err(format!(
                "blocked: some replicas of {lost} cannot be replaced: the partition is offline, pinned or being reassigned, or no other \
                 broker can take it"
            ));
        }
        let is_short = |id: &i32| self.disk(BrokerId(*id)).is_some_and(|disk| disk.room == 0);
        let short = listed(self.in_state(&[BrokerState::Active]).into_iter().filter(is_short));
        let short = short.map(|short| format!("limited: no more replicas fit on {short}; see milena.balancer.max.disk.percent"));
        Ok(obstacle.map(|obstacle| format!("waiting: {obstacle}")).or(short).unwrap_or_else(|| "balanced".to_owned()))
    }

    fn has_excess(&self, broker: BrokerId) -> bool {
        self.metadata.image.is_live(broker) && self.disk(broker).is_some_and(|disk| disk.excess > 0)
    }

    fn has_settled(&self, since: Monotonic) -> bool {
        self.now - since >= self.rules.interval * SETTLE_INTERVALS
    }

    fn without_report(&self) -> Option<String> {
        listed(self.in_state(&[BrokerState::Active, BrokerState::Cordoned]).into_iter().filter(|id| self.disk(BrokerId(*id)).is_none()))
    }

    fn obstacle_to_balancing(&self) -> Option<String> {
        let image = &self.metadata.image;
        let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
        if let Some(down) = listed(self.in_state(&[BrokerState::Down]).into_iter().filter(|id| !image.is_in_maintenance(BrokerId(*id)))) {
            Some(format!("for {down} to return, or for milena.balancer.broker.timeout.ms"))
        } else if let Some(silent) = self.without_report() {
            Some(format!("for a load report from {silent}"))
        } else if partitions.any(|partition| is_moving(partition) && partition.leader.is_some()) {
            Some("for the reassignments in progress".to_owned())
        } else {
            (!self.has_settled(self.balancer.changed_at)).then(|| "for the latest change to settle".to_owned())
        }
    }

    /// Returns whether the plan has any move.
    fn enqueue(&mut self, goal: Goal) -> Result<bool, String> {
        let (partitions, incoming) = self.partitions(goal);
        let broker = |(id, state): (&BrokerId, &BrokerState)| {
            let mut broker = Broker::new(id.get(), self.metadata.image.broker(*id).and_then(|it| it.rack.clone()), *state);
            let (disk, incoming) = (self.disk(*id).unwrap_or(Disk::new(0, 0, 0)), incoming.get(id).copied().unwrap_or(0));
            broker.disk = Disk::new(disk.room.saturating_sub(incoming), disk.repair_room.saturating_sub(incoming), disk.excess);
            broker
        };
        let brokers: Vec<Broker> = self.balancer.states.iter().map(broker).collect();
        let mut moves = balance::plan(&brokers, &partitions, goal).map_err(|error| format!("blocked: {error}"))?;
        moves.sort_by_key(|change| change.reason);
        let has_moves = !moves.is_empty();
        if has_moves {
            self.balancer.queue = moves.into();
        }
        Ok(has_moves)
    }

    /// The planner's input, and the bytes that reassignments in progress copy to each broker.
    fn partitions(&self, goal: Goal) -> (Vec<balance::Partition>, BTreeMap<BrokerId, u64>) {
        let (mut partitions, mut incoming) = (Vec::new(), BTreeMap::<BrokerId, u64>::new());
        for topic in self.metadata.image.topics() {
            let is_pinned = is_pinned(&self.rules.pinned, &topic.name);
            let leader_racks = self.metadata.image.leader_racks(&topic.name);
            for (index, partition) in &topic.partitions {
                let load = self.balancer.loads.of((topic.id, *index));
                let cooldown = self.balancer.cooling.get(&(topic.id, *index));
                let mut out_of_sync = partition.replicas.iter().filter(|id| !partition.isr.contains(id));
                let is_busy = match goal {
                    Goal::Repair => false,
                    // The replicas on a full disk leave the ISR.
                    Goal::Relieve => cooldown.is_some_and(|it| it.is_by_operator) || out_of_sync.any(|id| !self.has_excess(*id)),
                    _ => {
                        let is_paused = partition.replicas.first().is_some_and(|id| self.metadata.image.is_in_maintenance(*id));
                        is_paused || cooldown.is_some() || out_of_sync.next().is_some()
                    }
                };
                let is_stuck = load.is_none() || partition.leader.is_none() || is_moving(partition);
                let mut input = balance::Partition::new(Arc::clone(&topic.name), index.get(), target_of(partition));
                (input.load, input.is_fixed) = (load.unwrap_or_default(), is_pinned || is_stuck || is_busy);
                input.leader_racks.clone_from(&leader_racks);
                for added in &partition.adding {
                    let sum = incoming.entry(*added).or_default();
                    *sum = sum.saturating_add(input.load.bytes);
                }
                partitions.push(input);
            }
        }
        (partitions, incoming)
    }
}

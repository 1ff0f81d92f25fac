//! Builds every change of a partition's leader, ISR, eligible leader replicas and replica set (rules 38-40, 99, 142).
//!
//! A caller states what it wants and [`ChangeBuilder::build`] derives the rest from the image, so all decisions keep these properties:
//! - Every ISR member can serve: its broker is live and has the replica's log directory. Without the ELR feature, the last members
//!   stay listed while the partition has no leader.
//! - Every ISR and ELR member holds all committed records. The leader does not advance the high watermark while the ISR is below the
//!   minimum, so replicas that leave then stay eligible until the ISR reaches the minimum again (KIP-966).
//! - A member that restarts uncleanly moves to the last known ELR. Only `recovery` or an unclean election makes it leader.
//!   After a recovery, the other members stay in that list until the ISR reaches the minimum: the new leader may yet lose its log.
//! - With `durability=majority`, a member that the controller removes stays in those lists until the leader sends an ISR, and the leader
//!   commits nothing meanwhile. After a power failure of all nodes, every member therefore still counts, in whichever order they return.

use std::collections::BTreeMap;

use milena_config::dynamic::MAINTENANCE;
use milena_config::option::Key;
use milena_config::settings::Settings;
use milena_config::value::Typed;
use milena_config::{broker, topic};

use crate::metadata::cuts::Reach;
use crate::metadata::features::ELR;
use crate::metadata::hosted::Affected;
use crate::metadata::impairments::Impairment;
use crate::metadata::recovery::Reports;
use crate::metadata::topics::directory;
use crate::metadata::{ConfigResource, Image, Metadata, MinIsr, Partition, PartitionChange, Record, RecoveryState, Topic};
use crate::planted::Planted;
use crate::types::{BrokerId, PartitionIndex, TopicId};

#[cfg(test)]
thread_local! {
    /// Counts the partitions that were built.
    pub(super) static BUILT: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl Image {
    /// The topic's override, else the cluster-wide default, else the static option.
    fn topic_setting<T: Typed>(&self, topic: &str, of_topic: Key<T>, of_broker: Key<T>, settings: &Settings) -> T {
        let stored = |resource, key: &Key<T>| T::from_value(key.row.parse(self.configs(&resource)?.get(key.row.name)?).ok()?);
        let stored = stored(ConfigResource::topic(topic), &of_topic).or_else(|| stored(ConfigResource::cluster(), &of_broker));
        stored.unwrap_or_else(|| settings.get(of_broker))
    }
}

impl Partition {
    /// The replicas, without those that a reassignment is adding and that have not caught up yet. A copy in progress therefore does
    /// not stop the writes of a partition with fewer replicas than `min.insync.replicas`.
    ///
    /// An added replica still counts after it has left the ISR, because it is then eligible for election and must not fall behind.
    pub fn established_replicas(&self) -> usize {
        self.replicas.iter().filter(|id| self.is_established(**id)).count().max(1)
    }

    /// Whether `replica` counts among the [established replicas](Self::established_replicas).
    pub fn is_established(&self, replica: BrokerId) -> bool {
        !self.adding.contains(&replica) || self.is_holder(replica)
    }

    /// Whether `replica` has had all committed records, which it may have lost in a restart.
    pub fn is_holder(&self, replica: BrokerId) -> bool {
        [&self.isr, &self.elr, &self.last_known_elr].iter().any(|holders| holders.contains(&replica))
    }
}

/// What a replica's log is worth after its broker restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restart {
    /// The log is complete.
    Clean,
    /// Records that were not flushed may be missing.
    Unclean,
    /// The directory is new, or an older copy.
    DataLost,
}

/// How the leader is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Election {
    /// Keeps a valid leader, else elects one as the topic's options allow.
    IfNeeded,
    /// The first replica, if it is in the ISR.
    Preferred,
    /// As `IfNeeded`, but the live replica with the most complete log will do.
    Unclean,
    /// The replica that `recovery` found to hold every committed record, if there is no clean candidate.
    Recovered(BrokerId),
    /// The best replica that `recovery` found, when none holds every committed record.
    BestRemaining(BrokerId),
}

/// The options that govern the partitions of one topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct TopicRules<'a> {
    image: &'a Image,
    topic_id: TopicId,
    min_isr: MinIsr,
    tracks_elr: bool,
    allows_unclean: bool,
    may_commit_by_majority: bool,
    reports: Reports<'a>,
}

impl<'a> TopicRules<'a> {
    /// `image` already contains the decision's broker and config records.
    pub(super) fn new(image: &'a Image, settings: &Settings, reports: Reports<'a>, topic: &Topic) -> Self {
        let (of_topic, of_broker) = (topic::UNCLEAN_LEADER_ELECTION_ENABLE, broker::UNCLEAN_LEADER_ELECTION_ENABLE);
        Self {
            image,
            topic_id: topic.id,
            min_isr: image.min_isr(&topic.name, settings),
            tracks_elr: image.feature_level(ELR) > 0,
            allows_unclean: image.topic_setting(&topic.name, of_topic, of_broker, settings),
            may_commit_by_majority: image.may_commit_by_majority(&topic.name),
            reports,
        }
    }

    pub(super) fn change(self, index: PartitionIndex, partition: &'a Partition) -> ChangeBuilder<'a> {
        let (before, next) = (partition, partition.clone());
        ChangeBuilder {
            rules: self,
            index,
            before,
            next,
            election: Election::IfNeeded,
            restarted: None,
            incomplete: vec![],
            is_from_leader: false,
        }
    }
}

/// One partition's change in the making.
#[derive(Debug)]
pub(super) struct ChangeBuilder<'a> {
    rules: TopicRules<'a>,
    index: PartitionIndex,
    before: &'a Partition,
    next: Partition,
    election: Election,
    restarted: Option<(BrokerId, Restart)>,
    incomplete: Vec<BrokerId>,
    is_from_leader: bool,
}

impl ChangeBuilder<'_> {
    /// Sets the ISR and recovery state that the leader asks for.
    pub(super) fn isr(mut self, isr: Vec<BrokerId>, recovery: RecoveryState) -> Self {
        (self.next.isr, self.next.recovery) = (isr, recovery);
        self.is_from_leader = true;
        self
    }

    /// Sets the replicas and the reassignment in progress, which completes at once if it can.
    pub(super) fn replicas(mut self, replicas: Vec<BrokerId>, adding: Vec<BrokerId>, removing: Vec<BrokerId>) -> Self {
        self.set_replicas(replicas);
        (self.next.adding, self.next.removing) = (adding, removing);
        self
    }

    pub(super) fn election(self, election: Election) -> Self {
        Self { election, ..self }
    }

    /// Removes replicas that are known to lack committed records from both lists of eligible replicas.
    pub(super) fn without_holders(self, incomplete: Vec<BrokerId>) -> Self {
        Self { incomplete, ..self }
    }

    /// Takes `broker` out of the ISR, unless it leads.
    pub(super) fn without_follower(mut self, broker: BrokerId) -> Self {
        self.next.isr.retain(|id| *id != broker || self.before.leader == Some(broker));
        self
    }

    /// Takes `broker` out of the ISR. If it is elected again, it leads in a new leader epoch.
    pub(super) fn restarted(self, broker: BrokerId, restart: Restart) -> Self {
        // No other replica can have diverged from a sole replica that lost nothing.
        let is_unaffected = restart == Restart::Clean && self.before.replicas.len() == 1;
        Self { restarted: (!is_unaffected).then_some((broker, restart)), ..self }
    }

    /// Returns `None` if nothing changes.
    pub(super) fn build(mut self) -> Option<PartitionChange> {
        #[cfg(test)]
        BUILT.set(BUILT.get() + 1);
        let (image, before, restarted) = (self.rules.image, self.before, self.restarted.map(|(broker, _)| broker));
        self.next.isr.retain(|id| image.serves(before, *id) && Some(*id) != restarted);
        self.complete_reassignment();
        let outreached = self.avoid_cuts();
        self.collect_eligible();
        self.elect(&outreached);
        self.trim_eligible();
        self.difference()
    }

    fn set_replicas(&mut self, replicas: Vec<BrokerId>) {
        let directory_of = |id: &BrokerId| self.next.directory(*id).unwrap_or_else(|| directory(self.rules.image, *id));
        self.next.directories = replicas.iter().map(directory_of).collect();
        self.next.isr.retain(|id| replicas.contains(id));
        self.next.replicas = replicas;
    }

    /// Completes when every added replica is in sync, and removing the others leaves enough in sync and none that may have holes.
    fn complete_reassignment(&mut self) {
        let next = &self.next;
        if (next.adding.is_empty() && next.removing.is_empty()) || !next.adding.iter().all(|id| next.isr.contains(id)) {
            return;
        }
        let target: Vec<BrokerId> = next.replicas.iter().copied().filter(|id| !next.removing.contains(id)).collect();
        let lowers_factor = next.removing.len() > next.adding.len();
        let needed = if lowers_factor { target.len() } else { self.rules.min_isr.for_replicas(target.len()).min(target.len()) };
        let reports = self.rules.reports;
        let may_be_damaged = |id: &BrokerId| {
            reports.sessions.is_unheard(*id) || reports.impairments.has(*id, (self.rules.topic_id, self.index), Impairment::Damaged)
        };
        if target.iter().filter(|id| next.isr.contains(id)).count() >= needed.max(1) && !target.iter().any(may_be_damaged) {
            self.set_replicas(target);
            (self.next.adding, self.next.removing) = (vec![], vec![]);
        }
    }

    /// Takes the leader out of the ISR if another replica is better connected, and otherwise the followers that cannot reach it.
    ///
    /// Returns the replicas that must not be elected while the best connected one can be.
    fn avoid_cuts(&mut self) -> Vec<BrokerId> {
        let (image, cuts, min_isr, next) = (self.rules.image, self.rules.reports.cuts(), self.rules.min_isr.of(&self.next), &mut self.next);
        if !cuts.separates_any(image, &next.replicas) {
            return Vec::new();
        }
        let leader = next.leader.filter(|id| next.isr.contains(id));
        // An eligible replica can be elected only from an empty ISR.
        let eligible = next.elr.iter().filter(|id| next.isr.iter().all(|member| Some(*member) == leader) && image.serves(next, **id));
        let reaches: Vec<(BrokerId, Reach)> =
            next.isr.iter().chain(eligible).map(|id| (*id, cuts.reach(image, next, min_isr, *id))).collect();
        let best = reaches.iter().map(|(_, reach)| *reach).max();
        let outreached: Vec<BrokerId> = reaches.into_iter().filter(|(_, reach)| Some(*reach) < best).map(|(id, _)| id).collect();
        match leader {
            Some(leader) if outreached.contains(&leader) => next.isr.retain(|id| *id != leader),
            Some(leader) if next.isr.iter().filter(|id| !cuts.isolates(image, **id, leader)).count() >= min_isr => {
                next.isr.retain(|id| !cuts.isolates(image, *id, leader));
            }
            Some(_) | None => {}
        }
        outreached
    }

    /// Makes every replica that leaves the ISR eligible; `trim_eligible` drops those that the leader can move past.
    fn collect_eligible(&mut self) {
        let (before, next) = (self.before, &mut self.next);
        let is_outside = |id: &BrokerId| next.replicas.contains(id) && !next.isr.contains(id) && !self.incomplete.contains(id);
        next.elr = before.elr.iter().chain(&before.isr).copied().filter(is_outside).collect();
        next.last_known_elr = before.last_known_elr.iter().copied().filter(is_outside).collect();
        match self.restarted {
            None | Some((_, Restart::Clean)) => {}
            Some((broker, Restart::Unclean)) => {
                if next.elr.contains(&broker) && !next.last_known_elr.contains(&broker) {
                    next.last_known_elr.push(broker);
                }
                next.elr.retain(|id| *id != broker);
            }
            Some((broker, Restart::DataLost)) => {
                next.elr.retain(|id| *id != broker);
                next.last_known_elr.retain(|id| *id != broker);
            }
        }
    }

    fn elect(&mut self, outreached: &[BrokerId]) {
        let next = &self.next;
        let in_isr = |id: &BrokerId| next.isr.contains(id) && !outreached.contains(id);
        let live = || next.replicas.iter().copied().filter(|id| self.rules.image.serves(next, *id));
        let preferred = next.replicas.first().copied().filter(|_| self.election == Election::Preferred);
        let key = (self.rules.topic_id, self.index);
        let is_fit = |id: &BrokerId| self.rules.reports.is_fit_to_lead(self.rules.image, *id, key);
        let clean = (preferred.into_iter().chain(next.leader).chain(live()).filter(in_isr).find(is_fit))
            .or_else(|| next.leader.into_iter().chain(live()).find(in_isr))
            .or_else(|| live().filter(|id| next.elr.contains(id)).min_by_key(|id| (outreached.contains(id), !is_fit(id))))
            // A sole replica has the best log there is.
            .or_else(|| live().find(|_| next.replicas.len() == 1));
        let unclean = || match self.election {
            Election::Recovered(broker) | Election::BestRemaining(broker) => live().find(|id| *id == broker),
            Election::IfNeeded | Election::Preferred if !self.rules.allows_unclean => None,
            Election::IfNeeded | Election::Preferred | Election::Unclean => self.rules.reports.most_complete(self.rules.image, key, next),
        };
        let clean = clean.or_else(|| live().find(|_| Planted::ElectOutsideIsr.is_on()));
        let leader = clean.or_else(unclean);
        self.next.leader = leader;
        if let Some(leader) = leader.filter(|id| !self.next.isr.contains(id)) {
            self.next.isr = vec![leader];
            if clean.is_none() {
                let next = &mut self.next;
                let is_holder = |id: &BrokerId| next.elr.contains(id) || next.last_known_elr.contains(id);
                let is_recovery = matches!(self.election, Election::Recovered(_) | Election::BestRemaining(_));
                let holders = next.replicas.iter().copied().filter(|id| is_recovery && is_holder(id)).collect();
                (next.elr, next.last_known_elr) = (vec![], holders);
                // Followers give up committed records only after an election that is marked like this.
                if !matches!(self.election, Election::Recovered(_)) {
                    next.recovery = RecoveryState::Recovering;
                }
            }
        }
    }

    fn trim_eligible(&mut self) {
        let next = &mut self.next;
        let min_isr = if self.rules.tracks_elr { self.rules.min_isr.of(next).min(next.replicas.len()) } else { 1 };
        let awaits_leader = self.rules.may_commit_by_majority && self.rules.min_isr.of(next) >= 2 && !self.is_from_leader;
        if next.isr.len() >= min_isr && !awaits_leader {
            (next.elr, next.last_known_elr) = (vec![], vec![]);
        } else if let Some(leader) = next.leader {
            next.last_known_elr.retain(|id| *id != leader && !next.elr.contains(id));
            next.elr.retain(|id| *id != leader);
        } else if !self.rules.tracks_elr {
            next.isr = std::mem::take(&mut next.elr);
        } else if let Some(last) = self.before.leader.filter(|id| next.elr.contains(id) && !next.last_known_elr.contains(id)) {
            // Kafka's tools show the last leader of an offline partition in this list.
            next.last_known_elr.push(last);
        }
    }

    fn difference(self) -> Option<PartitionChange> {
        fn changed<T: PartialEq>(before: &T, next: T) -> Option<T> {
            (*before != next).then_some(next)
        }
        let (before, next) = (self.before, self.next);
        // A new leader epoch also ends the fetches of a removed replica (rule 142).
        let removes_replica = before.replicas.iter().any(|id| !next.replicas.contains(id));
        let leader_restarted = self.restarted.is_some_and(|(broker, _)| before.leader == Some(broker));
        let blank = PartitionChange { topic_id: self.rules.topic_id, index: self.index, ..PartitionChange::default() };
        let change = PartitionChange {
            leader: (next.leader != before.leader || removes_replica || leader_restarted).then_some(next.leader),
            isr: changed(&before.isr, next.isr),
            directories: (next.replicas != before.replicas).then_some(next.directories),
            replicas: changed(&before.replicas, next.replicas),
            removing: changed(&before.removing, next.removing),
            adding: changed(&before.adding, next.adding),
            recovery: changed(&before.recovery, next.recovery),
            elr: changed(&before.elr, next.elr),
            last_known_elr: changed(&before.last_known_elr, next.last_known_elr),
            ..blank
        };
        (change != blank).then_some(change)
    }
}

/// The records of one decision, and the image after them.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    pub image: Image,
    pub records: Vec<Record>,
    settings: &'a Settings,
    pub reports: Reports<'a>,
    #[cfg(test)]
    makes_full_passes: bool,
}

impl Metadata {
    pub(super) fn draft(&self) -> Draft<'_> {
        Draft {
            image: self.image.clone(),
            records: vec![],
            settings: &self.options.settings,
            reports: self.reports(),
            #[cfg(test)]
            makes_full_passes: self.makes_full_passes,
        }
    }

    /// Appends the partition changes that follow from new options or feature levels in `records`.
    pub(super) fn with_partition_changes(&self, records: Vec<Record>) -> Vec<Record> {
        if !records.iter().any(governs) {
            return records;
        }
        let mut draft = self.draft();
        records.into_iter().for_each(|record| draft.push(record));
        draft.reconcile_all();
        draft.records
    }
}

/// Whether `record` changes the rules for partitions of any broker.
fn governs(record: &Record) -> bool {
    let governing = [topic::MIN_INSYNC_REPLICAS.row.name, topic::UNCLEAN_LEADER_ELECTION_ENABLE.row.name, ELR, MAINTENANCE];
    matches!(record, Record::Config { name, .. } | Record::FeatureLevel { name, .. } if governing.contains(&name.as_str()))
}

impl Draft<'_> {
    pub(super) fn push(&mut self, record: Record) {
        self.image.apply(&record);
        self.records.push(record);
    }

    /// Changes one partition as `shape` describes. Does nothing if the partition does not exist.
    pub(super) fn change(&mut self, topic: TopicId, index: PartitionIndex, shape: impl FnOnce(ChangeBuilder<'_>) -> ChangeBuilder<'_>) {
        let Some(topic) = self.image.topic_or_held(topic) else { return };
        let Some(partition) = topic.partitions.get(&index) else { return };
        if let Some(change) = shape(TopicRules::new(&self.image, self.settings, self.reports, topic).change(index, partition)).build() {
            self.push(Record::PartitionChange(change));
        }
    }

    /// Brings every partition in line with the brokers and options in the image, in one pass and with at most one record each.
    pub(super) fn reconcile_all(&mut self) {
        self.full_pass(None);
    }

    /// As [`Draft::reconcile_all`] and in the same order, but only for the `affected` partitions, unless this decision changes their rules.
    pub(super) fn reconcile(&mut self, affected: Affected, restarted: Option<(BrokerId, Restart)>) {
        let Some(mut keys) = affected else { return };
        let needs_all = self.records.iter().any(governs);
        #[cfg(test)]
        let needs_all = needs_all || self.makes_full_passes;
        if needs_all {
            return self.full_pass(restarted);
        }
        keys.sort_by_key(|(topic, index)| (u128::from_be_bytes(topic.0), *index));
        keys.dedup();
        let image = self.image.clone();
        let mut by_name = BTreeMap::new();
        for keys in keys.chunk_by(|one, other| one.0 == other.0) {
            by_name.extend(image.topic_or_held(keys[0].0).map(|topic| (&topic.name, (topic, keys))));
        }
        for (topic, keys) in by_name.into_values() {
            let rules = TopicRules::new(&image, self.settings, self.reports, topic);
            for (index, partition) in keys.iter().filter_map(|(_, index)| topic.partitions.get_key_value(index)) {
                self.reconcile_one(rules.change(*index, partition), restarted);
            }
        }
    }

    fn full_pass(&mut self, restarted: Option<(BrokerId, Restart)>) {
        let image = self.image.clone();
        for topic in image.topics_with_held() {
            let rules = TopicRules::new(&image, self.settings, self.reports, topic);
            topic.partitions.iter().for_each(|(index, partition)| self.reconcile_one(rules.change(*index, partition), restarted));
        }
    }

    fn reconcile_one(&mut self, mut builder: ChangeBuilder<'_>, restarted: Option<(BrokerId, Restart)>) {
        if let Some((broker, restart)) = restarted.filter(|(broker, _)| builder.before.replicas.contains(broker)) {
            builder = builder.restarted(broker, restart);
        }
        if let Some(change) = builder.build() {
            self.push(Record::PartitionChange(change));
        }
    }
}

//! Which brokers cannot connect to which, and what that means for a partition's leader and ISR.
//!
//! The reports are soft state that each heartbeat repeats. They only move leadership between replicas that hold every committed record,
//! and shrink ISRs, so a wrong report costs availability and never data.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use milena_support::CollectByInsert;

use crate::metadata::hosted::Scope;
use crate::metadata::{Image, Metadata, Partition};
use crate::types::{BrokerId, Monotonic};

const TRANSACTIONS_TOPIC: &str = "__transaction_state";

#[derive(Debug, Clone, Default)]
pub(super) struct Cuts {
    /// By the broker that cannot connect, and its target.
    reported: BTreeMap<(BrokerId, BrokerId), Cut>,
    /// One end of each broken link. Without their leaderships, every coordinator reaches every leader.
    avoided: BTreeSet<BrokerId>,
}

#[derive(Debug, Clone, Copy)]
struct Cut {
    /// The broker epochs of both ends.
    epochs: (i64, i64),
    /// The target has sent a heartbeat since the first report, so it was not simply dead.
    is_confirmed: bool,
}

/// How well a replica could lead. The fields count up to the number that is needed, and the greatest value is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reach {
    /// The replicas with every committed record that it is connected to, itself included.
    complete: usize,
    /// The same among all live replicas.
    live: usize,
    /// If a broken link to one of them leaves too few: the brokers that it is cut from. The one with more of them is probably at fault.
    cuts: Reverse<usize>,
}

impl Cuts {
    /// Whether a broken link lies between any two of `brokers`.
    pub(super) fn separates_any(&self, image: &Image, brokers: &[BrokerId]) -> bool {
        !self.reported.is_empty() && brokers.iter().any(|from| brokers.iter().any(|to| from != to && self.get(image, *from, *to).is_some()))
    }

    fn get(&self, image: &Image, from: BrokerId, to: BrokerId) -> Option<&Cut> {
        let is_current = |id: BrokerId, epoch: i64| image.is_live(id) && image.check_broker_epoch(id, epoch).is_ok();
        self.reported.get(&(from, to)).filter(|cut| is_current(from, cut.epochs.0) && is_current(to, cut.epochs.1))
    }

    /// Whether either has reported the other. A broker tests a link only when it has a reason to.
    fn separates(&self, image: &Image, one: BrokerId, other: BrokerId) -> bool {
        self.get(image, one, other).or_else(|| self.get(image, other, one)).is_some()
    }

    /// Whether `broker` should lead only where no other replica can.
    pub(super) fn is_avoided(&self, broker: BrokerId) -> bool {
        self.avoided.contains(&broker)
    }

    /// Chooses the end of each link that has more broken links, or else the higher ID. Returns the brokers for which that changes.
    ///
    /// Only transactions need links between brokers that share no partition: for their markers, and to verify their writes.
    fn choose_avoided(&mut self, image: &Image) -> Vec<BrokerId> {
        let has_transactions = image.topic(TRANSACTIONS_TOPIC).is_some();
        let confirmed = self.reported.keys().filter(|(from, to)| has_transactions && self.isolates(image, *from, *to));
        let links: BTreeSet<(BrokerId, BrokerId)> = confirmed.map(|(from, to)| (*from.min(to), *from.max(to))).collect_by_insert();
        let mut counts: BTreeMap<BrokerId, usize> = BTreeMap::new();
        links.iter().flat_map(|(one, other)| [one, other]).for_each(|id| *counts.entry(*id).or_default() += 1);
        let avoided =
            links.iter().map(|(lower, higher)| if counts.get(lower) > counts.get(higher) { *lower } else { *higher }).collect_by_insert();
        std::mem::replace(&mut self.avoided, avoided).symmetric_difference(&self.avoided).copied().collect()
    }

    /// The other end of each reported link of `brokers`.
    pub(super) fn partners_of(&self, brokers: &[BrokerId]) -> Vec<BrokerId> {
        let directions = self.reported.keys().flat_map(|(from, to)| [(from, to), (to, from)]);
        directions.filter(|(one, _)| brokers.contains(one)).map(|(_, other)| *other).collect()
    }

    /// What `witness` has reported last.
    #[cfg(test)]
    pub(super) fn targets_of(&self, witness: BrokerId) -> Vec<(BrokerId, i64)> {
        self.reported.iter().filter(|((from, _), _)| *from == witness).map(|((_, to), cut)| (*to, cut.epochs.1)).collect()
    }

    /// Whether `follower` cannot fetch from a `leader` that is known to be alive.
    pub(super) fn isolates(&self, image: &Image, follower: BrokerId, leader: BrokerId) -> bool {
        self.get(image, follower, leader).is_some_and(|cut| cut.is_confirmed)
    }

    pub(super) fn reach(&self, image: &Image, partition: &Partition, min_isr: usize, candidate: BrokerId) -> Reach {
        let needed = min_isr.max(2).min(partition.replicas.len());
        let connected = || partition.replicas.iter().filter(|id| image.serves(partition, **id) && !self.separates(image, **id, candidate));
        let complete = connected().filter(|id| partition.isr.contains(id) || partition.elr.contains(id)).count().min(needed);
        let live = connected().count().min(needed);
        let is_cut_short = live < needed && partition.replicas.iter().any(|id| self.separates(image, *id, candidate));
        let cuts = if is_cut_short { image.brokers().filter(|other| self.separates(image, other.id, candidate)).count() } else { 0 };
        Reach { complete, live, cuts: Reverse(cuts) }
    }
}

impl Metadata {
    /// Replaces the brokers, with their epochs, that `witness` cannot connect to. Call it right before deciding the heartbeat that carried
    /// them. Returns those that are news.
    pub fn report_cuts(&mut self, now: Monotonic, witness: BrokerId, witness_epoch: i64, targets: &[(BrokerId, i64)]) -> Vec<BrokerId> {
        let (image, reported) = (&self.image, &mut self.suspicions.cuts.reported);
        if image.check_broker_epoch(witness, witness_epoch).is_err() {
            return Vec::new();
        }
        let is_current = |id: BrokerId, epoch: i64| image.check_broker_epoch(id, epoch).is_ok();
        let targets: BTreeSet<(BrokerId, i64)> =
            targets.iter().copied().filter(|(id, epoch)| *id != witness && is_current(*id, *epoch)).collect_by_insert();
        reported.retain(|(from, to), cut| {
            is_current(*from, cut.epochs.0) && is_current(*to, cut.epochs.1) && (*from != witness || targets.contains(&(*to, cut.epochs.1)))
        });
        for (_, cut) in reported.iter_mut().filter(|((_, to), cut)| *to == witness && !cut.is_confirmed) {
            cut.is_confirmed = true;
            self.suspicions.pending.add([witness], Scope::Links);
        }
        let news: Vec<(BrokerId, i64)> = targets.into_iter().filter(|(id, _)| !reported.contains_key(&(witness, *id))).collect();
        reported.extend(news.iter().map(|(id, epoch)| ((witness, *id), Cut { epochs: (witness_epoch, *epoch), is_confirmed: false })));
        // Both ends, because the number of a broker's broken links decides between replicas that are equally well connected.
        self.suspicions.pending.add(news.iter().flat_map(|(target, _)| [witness, *target]), Scope::Links);
        let changed = self.suspicions.cuts.choose_avoided(image);
        self.suspicions.pending.add(changed, Scope::All);
        news.iter().for_each(|(id, _)| self.sessions.on_unreachable(now, *id));
        news.into_iter().map(|(id, _)| id).collect()
    }
}

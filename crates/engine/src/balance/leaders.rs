//! Balances preferred leaders by reordering replica lists, which copies no data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_support::ByInsert;

use super::count::{Counts, Precision};
use super::layout::{Layout, Measure, Placement};
use super::level::{Band, level};

/// For each broker, the other brokers that could take over one of its partitions, with those partitions.
type Handovers = Vec<BTreeMap<usize, BTreeSet<usize>>>;

/// Balances the preferred leaders of the partitions that `may_change` selects.
pub(super) fn balance(layout: &mut Layout, precision: Precision, may_change: impl Fn(&Placement) -> bool) {
    let is_open: Vec<bool> = layout.placements.iter().map(|placement| !placement.is_fixed && may_change(placement)).collect();
    (0..is_open.len()).filter(|partition| is_open[*partition]).for_each(|partition| lead_from_listed_rack(layout, partition));
    level(layout, Measure::LeaderTraffic, &[], |_, partition, _| is_open[partition]);
    if precision.is_met(layout, Measure::Leaders) {
        return;
    }
    let open: Vec<usize> = (0..is_open.len()).filter(|partition| is_open[*partition]).collect();
    let leaders = layout.placements.iter().filter_map(|placement| Some((placement.topic, *placement.replicas.first()?)));
    let (mut counts, traffic) = (Counts::new(layout.racks.len(), layout.topics, leaders), Band::of(layout, Measure::LeaderTraffic));
    for pass in counts.passes(&layout.targets) {
        for &partition in &open {
            let Placement { topic, replicas, .. } = &layout.placements[partition];
            let is_allowed =
                |follower: usize| can_take_over(layout, partition, follower) && traffic.allows(layout, partition, replicas[0], follower);
            if let Some(leader) = counts.destination(pass, (*topic, replicas[0]), replicas[1..].iter().copied(), is_allowed) {
                prefer(layout, &mut counts, partition, leader);
            }
        }
    }
    // A chain does not weigh traffic.
    let is_quiet = traffic.is_negligible(layout);
    let idle = open.into_iter().filter(|partition| is_quiet || layout.placements[*partition].weight(Measure::LeaderTraffic) == 0).collect();
    pass_along_chains(layout, &mut counts, idle);
}

fn can_take_over(layout: &Layout, partition: usize, broker: usize) -> bool {
    layout.is_target[broker] && layout.may_lead(partition, broker)
}

fn lead_from_listed_rack(layout: &mut Layout, partition: usize) {
    let replicas = &layout.placements[partition].replicas;
    if layout.may_lead(partition, replicas[0]) {
        return;
    }
    let candidates = replicas.iter().copied().filter(|broker| can_take_over(layout, partition, *broker));
    let leader = candidates.min_by_key(|broker| layout.total(*broker, Measure::Leaders)).expect("otherwise every replica may lead");
    layout.prefer(partition, leader);
}

/// An overloaded broker may share no partition with an underloaded one. Leadership then passes along a chain of brokers.
fn pass_along_chains(layout: &mut Layout, counts: &mut Counts, open: Vec<usize>) {
    let mut handovers: Handovers = vec![BTreeMap::new(); layout.racks.len()];
    open.into_iter().for_each(|partition| offer(&mut handovers, layout, partition));
    loop {
        let fewest = layout.targets.iter().map(|broker| counts.of(*broker)).min().unwrap_or(0);
        let mut sources = (0..handovers.len()).filter(|source| counts.of(*source) >= fewest + 2);
        let Some(chain) = sources.find_map(|source| chain_from(&handovers, counts, source)) else { return };
        for (partition, leader) in chain {
            for partitions in handovers[layout.placements[partition].replicas[0]].values_mut() {
                partitions.remove(&partition);
            }
            prefer(layout, counts, partition, leader);
            offer(&mut handovers, layout, partition);
        }
    }
}

fn prefer(layout: &mut Layout, counts: &mut Counts, partition: usize, leader: usize) {
    let placement = &layout.placements[partition];
    counts.transfer(placement.topic, placement.replicas[0], leader);
    layout.prefer(partition, leader);
}

fn offer(handovers: &mut Handovers, layout: &Layout, partition: usize) {
    let replicas = &layout.placements[partition].replicas;
    for follower in replicas[1..].iter().filter(|broker| can_take_over(layout, partition, **broker)) {
        handovers[replicas[0]].entry(*follower).or_default().insert(partition);
    }
}

/// The shortest chain of handovers from `source` to a broker with at least two leaders fewer, as pairs of partition and new leader.
fn chain_from(handovers: &Handovers, counts: &Counts, source: usize) -> Option<Vec<(usize, usize)>> {
    let mut seen = BTreeSet::by_insert([source]);
    let mut queue = VecDeque::from([(source, Vec::new())]);
    while let Some((broker, chain)) = queue.pop_front() {
        if counts.of(broker) + 2 <= counts.of(source) {
            return Some(chain);
        }
        for (&next, partitions) in &handovers[broker] {
            if let Some(&partition) = partitions.first()
                && seen.insert(next)
            {
                queue.push_back((next, [chain.as_slice(), &[(partition, next)]].concat()));
            }
        }
    }
    None
}

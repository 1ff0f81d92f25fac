//! Balances preferred leaders by reordering replica lists, which copies no data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::load::Load;
use super::{Layout, Placement};

/// For each broker, the other brokers that could take over one of its partitions, with those partitions.
type Handovers = Vec<BTreeMap<usize, BTreeSet<usize>>>;

/// Balances the preferred leaders of the partitions that `may_change` selects.
pub(super) fn balance(layout: &mut Layout, may_change: impl Fn(&Placement) -> bool) {
    let is_open = |partition: &usize| !layout.placements[*partition].replicas.is_empty() && may_change(&layout.placements[*partition]);
    let open: Vec<usize> = (0..layout.placements.len()).filter(is_open).collect();
    let leaders = layout.placements.iter().filter_map(|placement| Some((placement.topic, *placement.replicas.first()?)));
    let mut load = Load::new(layout.racks.len(), layout.topics, leaders);
    for pass in load.passes(&layout.targets) {
        for &partition in &open {
            let placement = &mut layout.placements[partition];
            let followers = placement.replicas[1..].iter().copied().filter(|broker| layout.targets.contains(broker));
            if let Some(leader) = load.destination(pass, placement.topic, placement.replicas[0], followers) {
                prefer(&mut load, placement, leader);
            }
        }
    }
    // An overloaded broker may share no partition with an underloaded one. Leadership then passes along a chain of brokers.
    let mut handovers: Handovers = vec![BTreeMap::new(); layout.racks.len()];
    open.iter().for_each(|partition| offer(&mut handovers, layout, *partition));
    while let Some(chain) = (0..handovers.len()).find_map(|source| chain_from(&handovers, &load, source)) {
        for (partition, leader) in chain {
            let placement = &mut layout.placements[partition];
            for partitions in handovers[placement.replicas[0]].values_mut() {
                partitions.remove(&partition);
            }
            prefer(&mut load, placement, leader);
            offer(&mut handovers, layout, partition);
        }
    }
}

fn prefer(load: &mut Load, placement: &mut Placement, leader: usize) {
    load.remove(placement.topic, placement.replicas[0]);
    load.add(placement.topic, leader);
    let slot = placement.replicas.iter().position(|broker| *broker == leader).expect("the new leader is a replica");
    placement.replicas[..=slot].rotate_right(1);
}

fn offer(handovers: &mut Handovers, layout: &Layout, partition: usize) {
    let replicas = &layout.placements[partition].replicas;
    for follower in replicas[1..].iter().filter(|broker| layout.targets.contains(broker)) {
        handovers[replicas[0]].entry(*follower).or_default().insert(partition);
    }
}

/// The shortest chain of handovers from `source` to a broker with at least two leaders fewer, as pairs of partition and new leader.
fn chain_from(handovers: &Handovers, load: &Load, source: usize) -> Option<Vec<(usize, usize)>> {
    let mut seen = BTreeSet::from([source]);
    let mut queue = VecDeque::from([(source, Vec::new())]);
    while let Some((broker, chain)) = queue.pop_front() {
        if load.of(broker) + 2 <= load.of(source) {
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

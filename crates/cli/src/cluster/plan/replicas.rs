//! Chooses the brokers that hold each partition.

use super::load::{Load, Pass};
use super::{Layout, Placement};

/// Which replicas balancing may move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Movable {
    /// Those that the plan adds. Choosing another broker for one copies no additional data.
    Added,
    All,
}

/// Gives each partition `factors[partition]` replicas in as many racks as possible, then balances the brokers.
pub(super) fn rebalance(layout: &mut Layout, factors: &[usize]) {
    let mut load = load_of(layout);
    fill(layout, &mut load, factors);
    spread_over_racks(layout, &mut load);
    balance(layout, &mut load, Movable::Added);
    balance(layout, &mut load, Movable::All);
}

/// Replaces the replicas on `drained`, and moves no others.
pub(super) fn drain(layout: &mut Layout, factors: &[usize], drained: usize) {
    for placement in &mut layout.placements {
        placement.replicas.retain(|broker| *broker != drained);
    }
    let mut load = load_of(layout);
    fill(layout, &mut load, factors);
    balance(layout, &mut load, Movable::Added);
}

fn load_of(layout: &Layout) -> Load {
    let replicas = layout.placements.iter().flat_map(|placement| placement.replicas.iter().map(|broker| (placement.topic, *broker)));
    Load::new(layout.racks.len(), layout.topics, replicas)
}

/// The number of `replicas` in the rack of `broker`.
fn in_rack(racks: &[usize], replicas: &[usize], broker: usize) -> usize {
    replicas.iter().filter(|replica| racks[**replica] == racks[broker]).count()
}

/// The best broker for one more replica: in the least used rack, then the least loaded.
fn best_addition(racks: &[usize], targets: &[usize], load: &Load, placement: &Placement) -> Option<usize> {
    let free = targets.iter().copied().filter(|target| !placement.replicas.contains(target));
    free.min_by_key(|target| (in_rack(racks, &placement.replicas, *target), load.of(*target), load.of_topic(placement.topic, *target)))
}

fn fill(Layout { racks, targets, placements, .. }: &mut Layout, load: &mut Load, factors: &[usize]) {
    for (placement, factor) in placements.iter_mut().zip(factors) {
        while placement.replicas.len() < *factor {
            let added = best_addition(racks, targets, load, placement).expect("the factor was checked against the available brokers");
            load.add(placement.topic, added);
            placement.replicas.push(added);
        }
    }
}

/// Moves replicas that share a rack into racks that the partition does not use yet.
fn spread_over_racks(Layout { racks, targets, placements, .. }: &mut Layout, load: &mut Load) {
    for placement in placements {
        while let Some(destination) = best_addition(racks, targets, load, placement)
            && in_rack(racks, &placement.replicas, destination) == 0
        {
            let shared = (0..placement.replicas.len()).filter(|slot| in_rack(racks, &placement.replicas, placement.replicas[*slot]) > 1);
            let Some(slot) = shared.max_by_key(|slot| load.of(placement.replicas[*slot])) else { break };
            transfer(load, placement, slot, destination);
        }
    }
}

fn balance(layout: &mut Layout, load: &mut Load, movable: Movable) {
    for pass in load.passes(&layout.targets) {
        // Every transfer lowers the sum of the squared loads, so this ends.
        while run_pass(layout, load, pass, movable) > 0 {}
    }
}

/// Returns the number of transfers.
fn run_pass(Layout { racks, targets, placements, .. }: &mut Layout, load: &mut Load, pass: Pass, movable: Movable) -> usize {
    let mut transfers = 0;
    for placement in placements {
        // Followers first: moving one does not interrupt clients.
        for slot in (0..placement.replicas.len()).rev() {
            let (replicas, source) = (&placement.replicas, placement.replicas[slot]);
            if !targets.contains(&source) || (movable == Movable::Added && placement.before.contains(&source)) {
                continue;
            }
            let keeps_racks =
                |target: &usize| racks[*target] == racks[source] || in_rack(racks, replicas, *target) < in_rack(racks, replicas, source);
            let candidates = targets.iter().copied().filter(|target| !replicas.contains(target)).filter(keeps_racks);
            if let Some(destination) = load.destination(pass, placement.topic, source, candidates) {
                transfer(load, placement, slot, destination);
                transfers += 1;
            }
        }
    }
    transfers
}

fn transfer(load: &mut Load, placement: &mut Placement, slot: usize, destination: usize) {
    load.remove(placement.topic, placement.replicas[slot]);
    load.add(placement.topic, destination);
    placement.replicas[slot] = destination;
}

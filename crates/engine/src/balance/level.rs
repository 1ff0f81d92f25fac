//! Evens out bytes or traffic, once a broker is outside a band around the mean.
//!
//! Levelling starts at the edge of the band and continues until the brokers differ by a quarter of its width. That gap keeps a
//! fluctuating load from causing moves back and forth.

use std::collections::BTreeSet;

use super::Reason;
use super::layout::{Layout, Measure};

/// The band extends a tenth of the mean to each side, and at least this far.
const BYTES_TOLERANCE_MIN: u128 = 64 << 20;
const RATE_TOLERANCE_MIN: u128 = 1 << 20;
/// A replica below this fraction of the average weight is not worth a move.
const NEGLIGIBLE_DIVISOR: u128 = 8;

/// The totals that count as balanced for one measure.
#[derive(Debug, Clone, Copy)]
pub(super) struct Band {
    measure: Measure,
    mean: u128,
    tolerance: u128,
}

impl Band {
    pub(super) fn of(layout: &Layout, measure: Measure) -> Self {
        let sum: u128 = layout.targets.iter().map(|broker| layout.total(*broker, measure)).sum();
        let mean = sum / layout.targets.len().max(1) as u128;
        let least = if measure == Measure::Bytes { BYTES_TOLERANCE_MIN } else { RATE_TOLERANCE_MIN };
        Self { measure, mean, tolerance: (mean / 10).max(least) }
    }

    /// Whether a transfer leaves the two brokers together no further outside the band.
    pub(super) fn allows(self, layout: &Layout, partition: usize, source: usize, destination: usize) -> bool {
        let weight = layout.placements[partition].weight(self.measure);
        let (from, to) = (layout.total(source, self.measure), layout.total(destination, self.measure));
        let cost = |a: u128, b: u128| self.violation(a).saturating_pow(2).saturating_add(self.violation(b).saturating_pow(2));
        cost(from - weight, to + weight) <= cost(from, to)
    }

    /// Whether `broker` would be above the band with one more replica of the partition.
    pub(super) fn would_exceed(self, layout: &Layout, partition: usize, broker: usize) -> bool {
        layout.total(broker, self.measure) + layout.placements[partition].weight(self.measure) > self.mean + self.tolerance
    }

    /// Whether no distribution of the load could put a broker outside the band.
    pub(super) fn is_negligible(self, layout: &Layout) -> bool {
        (0..layout.racks.len()).map(|broker| layout.total(broker, self.measure)).sum::<u128>() <= self.tolerance
    }

    fn violation(self, total: u128) -> u128 {
        total.abs_diff(self.mean).saturating_sub(self.tolerance)
    }
}

/// One run of levelling.
struct Leveller<'a> {
    band: Band,
    /// The measures that matter more.
    guards: &'a [Band],
    /// What a broker's items are counted in, and the mean count.
    counted: (Measure, u128),
    /// By broker: the weight and index of each partition that it may give up.
    held: Vec<BTreeSet<(u128, usize)>>,
}

/// Moves load from the fullest brokers to the emptiest. `may_move` selects replicas by partition and broker.
pub(super) fn level(layout: &mut Layout, measure: Measure, guards: &[Band], may_move: impl Fn(&Layout, usize, usize) -> bool) {
    let (band, brokers) = (Band::of(layout, measure), layout.racks.len());
    let was_outside: Vec<bool> = (0..brokers).map(|it| layout.is_target[it] && band.violation(layout.total(it, measure)) > 0).collect();
    if !was_outside.contains(&true) {
        return;
    }
    let counted = if measure == Measure::LeaderTraffic { Measure::Leaders } else { Measure::Replicas };
    let counted = (counted, Band::of(layout, counted).mean);
    let mut leveller = Leveller { band, guards, counted, held: held(layout, band, counted.1, may_move) };
    let (mut order, mut is_exhausted) = (layout.targets.clone(), vec![false; brokers * brokers]);
    loop {
        order.sort_by_key(|broker| (layout.total(*broker, measure), *broker));
        let found = order.iter().rev().find_map(|&source| {
            let is_far_below = |broker: &&usize| layout.total(**broker, measure) + band.tolerance / 2 < layout.total(source, measure);
            let mut destinations = order.iter().take_while(is_far_below).filter(|broker| was_outside[source] || was_outside[**broker]);
            destinations.find_map(|&destination| {
                let is_exhausted = &mut is_exhausted[source * brokers + destination];
                let item = if *is_exhausted { None } else { leveller.pick(layout, source, destination) };
                *is_exhausted = item.is_none();
                Some((item?, source, destination))
            })
        });
        let Some((item, source, destination)) = found else { return };
        match measure {
            Measure::LeaderTraffic => layout.prefer(item.1, destination),
            Measure::Traffic => layout.transfer(item.1, Reason::Traffic, source, destination),
            _ => layout.transfer(item.1, Reason::Bytes, source, destination),
        }
        leveller.held[source].remove(&item);
        leveller.held[destination].insert(item);
    }
}

fn held(layout: &Layout, band: Band, mean_count: u128, may_move: impl Fn(&Layout, usize, usize) -> bool) -> Vec<BTreeSet<(u128, usize)>> {
    let slots = if band.measure == Measure::LeaderTraffic { 1 } else { usize::MAX };
    let negligible = band.mean / mean_count.max(1) / NEGLIGIBLE_DIVISOR;
    let mut held = vec![Vec::new(); layout.racks.len()];
    for (partition, placement) in layout.placements.iter().enumerate().filter(|(_, it)| it.weight(band.measure) > negligible) {
        for &broker in placement.replicas.iter().take(slots).filter(|broker| may_move(layout, partition, **broker)) {
            held[broker].push((placement.weight(band.measure), partition));
        }
    }
    held.into_iter().map(BTreeSet::from_iter).collect()
}

impl Leveller<'_> {
    /// The heaviest item that takes neither broker far past the mean, else the lightest that still narrows their gap.
    fn pick(&self, layout: &Layout, source: usize, destination: usize) -> Option<(u128, usize)> {
        let Band { measure, mean, tolerance } = self.band;
        let (from, to) = (layout.total(source, measure), layout.total(destination, measure));
        // A heavier one would only swap the roles of the two brokers.
        let heaviest = from - to - tolerance / 4;
        let ideal = if from > mean && mean > to { (from - mean).min(mean - to) + tolerance / 8 } else { (from - to) / 2 }.min(heaviest);
        // A broker that also lacks items gets lighter ones, so that it reaches both means together.
        let missing = self.counted.1.saturating_sub(layout.total(destination, self.counted.0));
        let ideal = if missing > 1 && mean > to { ideal.min((mean - to).div_ceil(missing)) } else { ideal };
        let is_allowed = |(_, partition): &&(u128, usize)| {
            let is_possible = match measure {
                Measure::LeaderTraffic => {
                    layout.placements[*partition].replicas.contains(&destination) && layout.may_lead(*partition, destination)
                }
                _ => layout.may_transfer(*partition, source, destination),
            };
            is_possible && self.guards.iter().all(|guard| guard.allows(layout, *partition, source, destination))
        };
        let held = &self.held[source];
        let heavier = held.range((ideal + 1, 0)..).take_while(|(weight, _)| *weight <= heaviest);
        held.range(..(ideal + 1, 0)).rev().chain(heavier).find(is_allowed).copied()
    }
}

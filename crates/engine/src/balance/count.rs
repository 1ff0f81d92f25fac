//! Counts replicas or leaders per broker, and decides which transfers improve the balance.

use std::collections::BTreeMap;

use super::layout::{Layout, Measure};

/// How even the counts must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    /// They differ by at most one.
    Exact,
    /// Each is within a tenth of the mean, or within one. Beyond that, they are made as even as possible.
    Tolerant,
}

impl Precision {
    pub(super) fn is_met(self, layout: &Layout, measure: Measure) -> bool {
        let counts = || layout.targets.iter().map(|broker| layout.total(*broker, measure));
        let (sum, brokers) = (counts().sum::<u128>(), layout.targets.len() as u128);
        match self {
            // A broker that is no target may still give up leaders.
            Self::Exact => {
                let most = (0..layout.racks.len()).map(|broker| layout.total(broker, measure)).max().unwrap_or(0);
                counts().all(|count| most <= count + 1)
            }
            Self::Tolerant => counts().all(|count| (count * brokers).abs_diff(sum) <= (sum / 10).max(brokers)),
        }
    }
}

#[derive(Debug)]
pub(super) struct Counts {
    by_broker: Vec<usize>,
    /// By topic, then broker. Sparse, because most topics are on few brokers.
    by_topic: Vec<BTreeMap<usize, usize>>,
}

/// One pass of balancing: which transfers it accepts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pass {
    /// The source must have more than this.
    source_above: usize,
    /// The destination must have less than this.
    destination_below: usize,
    /// The source must have at least this many more of the topic than the destination.
    topic_difference: Option<usize>,
}

impl Pass {
    /// It considers every pair of brokers, so it is the slowest.
    pub(super) fn is_last_resort(self) -> bool {
        self.destination_below == usize::MAX
    }

    pub(super) fn spreads_topics(self) -> bool {
        self.topic_difference.is_some()
    }
}

impl Counts {
    /// `items` are pairs of topic and broker.
    pub(super) fn new(brokers: usize, topics: usize, items: impl Iterator<Item = (usize, usize)>) -> Self {
        let mut counts = Self { by_broker: vec![0; brokers], by_topic: vec![BTreeMap::new(); topics] };
        items.for_each(|(topic, broker)| counts.add(topic, broker));
        counts
    }

    pub(super) fn of(&self, broker: usize) -> usize {
        self.by_broker[broker]
    }

    pub(super) fn of_topic(&self, topic: usize, broker: usize) -> usize {
        self.by_topic[topic].get(&broker).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, topic: usize, broker: usize) {
        self.by_broker[broker] += 1;
        *self.by_topic[topic].entry(broker).or_default() += 1;
    }

    pub(super) fn transfer(&mut self, topic: usize, source: usize, destination: usize) {
        self.by_broker[source] -= 1;
        *self.by_topic[topic].get_mut(&source).expect("it was added") -= 1;
        self.add(topic, destination);
    }

    /// The passes that balance `targets`, most selective first.
    ///
    /// The early passes only transfer from brokers above the mean to brokers below it, so no broker both gives and receives. That
    /// makes the number of transfers minimal. The last ones matter only where racks make the mean unreachable.
    pub(super) fn passes(&self, targets: &[usize]) -> Vec<Pass> {
        let total: usize = targets.iter().map(|target| self.of(*target)).sum();
        let (floor, ceiling) = (total / targets.len().max(1), total.div_ceil(targets.len().max(1)));
        let bounds = [(ceiling, floor), (ceiling, ceiling), (floor, floor), (0, usize::MAX)];
        let passes = bounds.into_iter().flat_map(|(source_above, destination_below)| {
            [Some(2), Some(1), None].map(|topic_difference| Pass { source_above, destination_below, topic_difference })
        });
        passes.collect()
    }

    /// The targets that may receive in `pass`, grouped by rack and emptiest first.
    pub(super) fn receivers(&self, pass: Pass, layout: &Layout) -> Vec<Vec<usize>> {
        let mut receivers: Vec<usize> = layout.targets.iter().copied().filter(|target| self.of(*target) < pass.destination_below).collect();
        receivers.sort_by_key(|target| (layout.racks[*target], self.of(*target)));
        receivers.chunk_by(|a, b| layout.racks[*a] == layout.racks[*b]).map(<[usize]>::to_vec).collect()
    }

    /// The best of `candidates` to take over one item of `topic` from `source`, if the pass accepts any.
    pub(super) fn destination(
        &self,
        pass: Pass,
        (topic, source): (usize, usize),
        candidates: impl Iterator<Item = usize>,
        is_allowed: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        if self.of(source) <= pass.source_above {
            return None;
        }
        let improves = |candidate: &usize| self.of(*candidate) < pass.destination_below && self.of(*candidate) + 2 <= self.of(source);
        let spreads_topic = |candidate: &usize| {
            pass.topic_difference.is_none_or(|difference| self.of_topic(topic, *candidate) + difference <= self.of_topic(topic, source))
        };
        let accepted = candidates.filter(improves).filter(|candidate| is_allowed(*candidate)).filter(spreads_topic);
        accepted.min_by_key(|candidate| (self.of_topic(topic, *candidate), self.of(*candidate)))
    }
}

//! Counts replicas or leaders per broker, and decides which transfers improve the balance.

use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Load {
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

impl Load {
    /// `items` are pairs of topic and broker.
    pub(super) fn new(brokers: usize, topics: usize, items: impl Iterator<Item = (usize, usize)>) -> Self {
        let mut load = Self { by_broker: vec![0; brokers], by_topic: vec![BTreeMap::new(); topics] };
        items.for_each(|(topic, broker)| load.add(topic, broker));
        load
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

    pub(super) fn remove(&mut self, topic: usize, broker: usize) {
        self.by_broker[broker] -= 1;
        *self.by_topic[topic].get_mut(&broker).expect("it was added") -= 1;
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

    /// The best of `candidates` to take over one item of `topic` from `source`, if the pass accepts any.
    pub(super) fn destination(&self, pass: Pass, topic: usize, source: usize, candidates: impl Iterator<Item = usize>) -> Option<usize> {
        if self.of(source) <= pass.source_above {
            return None;
        }
        let improves = |candidate: &usize| self.of(*candidate) < pass.destination_below && self.of(*candidate) + 2 <= self.of(source);
        let spreads_topic = |candidate: &usize| {
            pass.topic_difference.is_none_or(|difference| self.of_topic(topic, *candidate) + difference <= self.of_topic(topic, source))
        };
        candidates.filter(improves).filter(spreads_topic).min_by_key(|candidate| (self.of_topic(topic, *candidate), self.of(*candidate)))
    }
}

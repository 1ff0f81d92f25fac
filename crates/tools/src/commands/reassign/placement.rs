//! Proposes replicas for `reassign --generate`. The same input always gives the same proposal.

struct Broker {
    id: i32,
    rack: Option<String>,
    leaders: usize,
    replicas: usize,
}

/// Places one partition after another. It spreads each over as many racks as possible, and then balances the brokers.
pub(super) struct Placer {
    brokers: Vec<Broker>,
    placed: usize,
}

impl Placer {
    pub(super) fn new(brokers: Vec<(i32, Option<String>)>) -> Self {
        Self { brokers: brokers.into_iter().map(|(id, rack)| Broker { id, rack, leaders: 0, replicas: 0 }).collect(), placed: 0 }
    }

    /// The brokers of the next partition, preferred leader first.
    pub(super) fn place(&mut self, count: usize) -> Vec<i32> {
        let total = self.brokers.len();
        assert!(count <= total, "the caller checked that there are enough brokers");
        // Ties are broken differently in each round, so that the partitions of a failed leader go to different brokers.
        let shift = self.placed / total.max(1);
        let mut chosen: Vec<usize> = Vec::new();
        for _ in 0..count {
            let cost = |index: &usize| {
                let broker = &self.brokers[*index];
                let same_rack = chosen.iter().filter(|other| self.brokers[**other].rack == broker.rack).count();
                let leaders = if chosen.is_empty() { broker.leaders } else { 0 };
                (same_rack, leaders, broker.replicas, (index + shift * chosen.len()) % total)
            };
            let best = (0..total).filter(|index| !chosen.contains(index)).min_by_key(cost).expect("a broker is left");
            self.brokers[best].leaders += usize::from(chosen.is_empty());
            self.brokers[best].replicas += 1;
            chosen.push(best);
        }
        self.placed += 1;
        chosen.into_iter().map(|index| self.brokers[index].id).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn replicas_are_distinct_balanced_and_spread_over_racks() {
        for (racks, per_rack, count) in
            (1..=4).flat_map(|racks| (1..=3).flat_map(move |size| (1..=racks * size).map(move |count| (racks, size, count))))
        {
            let mut placer = Placer::new((0..racks * per_rack).map(|id| (id, Some((id % racks).to_string()))).collect());
            for _ in 0..50 {
                let replicas = placer.place(count as usize);
                assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), count as usize);
                assert_eq!(replicas.iter().map(|id| id % racks).collect::<BTreeSet<_>>().len(), count.min(racks) as usize);
            }
            let spread = |load: fn(&Broker) -> usize| {
                placer.brokers.iter().map(load).max().unwrap() - placer.brokers.iter().map(load).min().unwrap()
            };
            assert!(
                spread(|broker| broker.leaders) <= 1 && spread(|broker| broker.replicas) <= 2,
                "{racks} x {per_rack}, {count} replicas"
            );
        }
    }
}

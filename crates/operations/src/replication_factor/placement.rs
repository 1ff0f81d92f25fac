//! Chooses the replicas to add or to keep. The others stay where they are, in their order. No I/O.

use std::collections::BTreeMap;

use milena_client::TopicPartition;
use milena_engine::balance::{self, Broker, BrokerState, Goal, Load, Partition};

use super::Error;

type Targets = BTreeMap<TopicPartition, Vec<i32>>;

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) brokers: Vec<Broker>,
    pub(super) stored: BTreeMap<TopicPartition, Stored>,
}

#[derive(Default)]
pub(super) struct Stored {
    pub(super) brokers: Vec<i32>,
    /// The size of the largest replica.
    pub(super) bytes: u64,
}

/// A partition that has to change.
pub(super) struct Replicas {
    pub(super) partition: TopicPartition,
    /// The first one is the preferred leader.
    pub(super) brokers: Vec<i32>,
    pub(super) leader: i32,
    pub(super) in_sync: Vec<i32>,
}

pub(super) fn place(cluster: &Cluster, changing: &[Replicas], factor: usize) -> Result<Targets, Error> {
    let mut counts = BTreeMap::new();
    changing.iter().flat_map(|replicas| &replicas.brokers).for_each(|broker| *counts.entry(*broker).or_default() += 1);
    let mut targets = Targets::new();
    for replicas in changing {
        targets.insert(replicas.partition.clone(), lower(cluster, replicas, factor, &mut counts)?);
    }
    raise(cluster, &mut targets, factor);
    match targets.iter().find(|(_, brokers)| brokers.len() < factor) {
        Some((partition, brokers)) => Err(Error::TooFewBrokers { partition: partition.clone(), factor, possible: brokers.len() }),
        None => Ok(targets),
    }
}

/// Removes the replicas beyond `factor`. `counts` has the number of the topic's replicas on each broker.
fn lower(cluster: &Cluster, replicas: &Replicas, factor: usize, counts: &mut BTreeMap<i32, usize>) -> Result<Vec<i32>, Error> {
    let mut kept = replicas.brokers.clone();
    let in_sync = kept.iter().filter(|broker| replicas.in_sync.contains(broker)).count();
    // The controller completes a lowering only when every remaining replica is in sync.
    if kept.len() > factor && in_sync < factor {
        return Err(Error::TooFewInSync { partition: replicas.partition.clone(), factor, in_sync });
    }
    let rack_of = |id: i32| cluster.brokers.iter().find(|broker| broker.id == id).and_then(|broker| broker.rack.as_ref());
    while kept.len() > factor {
        let dispensability = |broker: &i32| {
            let is_behind = !replicas.in_sync.contains(broker);
            let in_its_rack = kept.iter().filter(|other| rack_of(**other) == rack_of(*broker)).count();
            (is_behind, *broker != replicas.brokers[0], in_its_rack, *broker != replicas.leader, counts[broker])
        };
        let removed = kept.iter().copied().max_by_key(dispensability).expect("more than `factor` replicas remain");
        kept.retain(|broker| *broker != removed);
        counts.entry(removed).and_modify(|count| *count -= 1);
    }
    Ok(kept)
}

/// Adds as many of the missing replicas as the brokers can take.
///
/// The planner sees each missing replica as one on a lost broker, which has a negative ID. Its repair places exactly those, by racks,
/// disk space and load.
fn raise(cluster: &Cluster, targets: &mut Targets, factor: usize) {
    let vacancies = || (1..).map(|number: i32| -number).take(cluster.brokers.len());
    let lost = vacancies().map(|id| Broker::new(id, None, BrokerState::Lost));
    let brokers = Vec::from_iter(cluster.brokers.iter().cloned().chain(lost));
    let input = |name: &TopicPartition, replicas: Vec<i32>| {
        let mut partition = Partition::new(name.topic().into(), name.partition(), replicas);
        partition.load = Load::new(cluster.stored.get(name).map_or(0, |stored| stored.bytes), 0, 0);
        partition
    };
    let own = targets.iter().map(|(name, brokers)| input(name, brokers.iter().copied().chain(vacancies()).take(factor).collect()));
    let others = cluster.stored.iter().filter(|(name, _)| !targets.contains_key(name)).map(|(name, it)| input(name, it.brokers.clone()));
    let partitions = Vec::from_iter(own.chain(others));
    for change in balance::plan(&brokers, &partitions, Goal::Repair).expect("a repair places what it can, and never fails") {
        targets.entry(TopicPartition::new(&*change.topic, change.index)).and_modify(|brokers| brokers.extend(change.added()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Brokers 0 and 3 share a rack, as do 1 and 4, and 2 and 5.
    fn cluster() -> Cluster {
        Cluster {
            brokers: (0..6).map(|id| Broker::new(id, Some((id % 3).to_string()), BrokerState::Active)).collect(),
            ..Cluster::default()
        }
    }

    fn replicas(index: i32, brokers: &[i32], in_sync: &[i32]) -> Replicas {
        Replicas { partition: TopicPartition::new("t", index), brokers: brokers.to_vec(), leader: in_sync[0], in_sync: in_sync.to_vec() }
    }

    #[test]
    fn raising_spreads_over_racks_and_brokers_and_moves_nothing() {
        let changing = Vec::from_iter((0..12).map(|index| replicas(index, &[index % 6], &[index % 6])));
        let targets = place(&cluster(), &changing, 3).unwrap();
        for (partition, brokers) in &targets {
            assert_eq!(brokers[0], partition.partition() % 6);
            assert_eq!(BTreeSet::from_iter(brokers.iter().map(|id| id % 3)).len(), 3, "{brokers:?}");
        }
        assert!((0..6).all(|id| targets.values().filter(|brokers| brokers.contains(&id)).count() == 6), "{targets:?}");
    }

    #[test]
    fn raising_needs_open_brokers_with_room() {
        let mut cluster = cluster();
        cluster.stored.insert(TopicPartition::new("t", 0), Stored { brokers: vec![0], bytes: 100 });
        cluster.brokers[1].state = BrokerState::Cordoned;
        cluster.brokers[2].state = BrokerState::Down;
        cluster.brokers[3].disk = balance::Disk::new(50, 50, 0);
        for factor in [4, 32_767] {
            assert!(matches!(place(&cluster, &[replicas(0, &[0], &[0])], factor), Err(Error::TooFewBrokers { possible: 3, .. })));
        }
    }

    #[test]
    fn lowering_keeps_in_sync_replicas_racks_and_leaders() {
        for (brokers, in_sync, expected) in [
            (&[0, 1, 2][..], &[1, 2][..], [1, 2]),
            (&[0, 3, 1], &[0, 3, 1], [0, 1]),
            (&[0, 3, 1], &[0, 3], [0, 3]),
            (&[0, 1, 2], &[2, 0, 1], [0, 2]),
        ] {
            assert_eq!(place(&cluster(), &[replicas(0, brokers, in_sync)], 2).unwrap().into_values().next().unwrap(), expected);
        }
        assert!(matches!(place(&cluster(), &[replicas(0, &[0, 1, 2], &[1])], 2), Err(Error::TooFewInSync { in_sync: 1, .. })));
    }
}

use std::collections::BTreeSet;

use milena_os::entropy::Random;

use super::*;

const BALANCE: Goal = Goal::Balance { replication_factor: None };

fn drain(broker: i32) -> Goal {
    Goal::Drain { broker, allow_fewer_replicas: false }
}

/// Active brokers 1, 2, ... with one letter of `racks` each; `-` is no rack.
fn brokers(racks: &str) -> Vec<Broker> {
    let broker = |(id, rack): (i32, char)| Broker { id, rack: (rack != '-').then(|| rack.to_string()), state: BrokerState::Active };
    (1..).zip(racks.chars()).map(broker).collect()
}

fn topic(name: &str, assignment: &[&[i32]]) -> Vec<Partition> {
    let internal = name.starts_with("__");
    (0..)
        .zip(assignment)
        .map(|(index, replicas)| Partition { topic: name.to_owned(), index, internal, replicas: replicas.to_vec() })
        .collect()
}

fn applied(partitions: &[Partition], moves: &[Move]) -> Vec<Partition> {
    let moves: BTreeMap<_, _> = moves.iter().map(|change| ((&change.topic, change.index), &change.to)).collect();
    let replicas =
        |partition: &Partition| moves.get(&(&partition.topic, partition.index)).map_or(partition.replicas.clone(), |to| to.to_vec());
    partitions.iter().map(|partition| Partition { replicas: replicas(partition), ..partition.clone() }).collect()
}

fn copies(moves: &[Move]) -> usize {
    moves.iter().map(|change| change.added().count()).sum()
}

fn replica_counts(brokers: &[Broker], partitions: &[Partition]) -> Vec<usize> {
    brokers.iter().map(|broker| partitions.iter().filter(|partition| partition.replicas.contains(&broker.id)).count()).collect()
}

fn leader_counts(brokers: &[Broker], partitions: &[Partition]) -> Vec<usize> {
    brokers.iter().map(|broker| partitions.iter().filter(|partition| partition.replicas[0] == broker.id).count()).collect()
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn racks_of(brokers: &[Broker], replicas: &[i32]) -> usize {
    brokers.iter().filter(|broker| replicas.contains(&broker.id)).map(|broker| &broker.rack).collect::<BTreeSet<_>>().len()
}

fn below(random: &mut Random, bound: usize) -> usize {
    usize::try_from(random.next_u64() % bound as u64).unwrap()
}

/// Topics with `factor` replicas each, placed at random on a random subset of the brokers.
fn random_partitions(random: &mut Random, brokers: &[Broker], factor: usize) -> Vec<Partition> {
    let used = factor + below(random, brokers.len() - factor + 1);
    let mut partitions = Vec::new();
    for number in 0..=below(random, 5) {
        for index in 0..=i32::try_from(below(random, 12)).unwrap() {
            let mut free: Vec<i32> = brokers[..used].iter().map(|broker| broker.id).collect();
            let replicas = (0..factor).map(|_| free.swap_remove(below(random, free.len()))).collect();
            partitions.push(Partition { topic: format!("topic-{number}"), index, internal: false, replicas });
        }
    }
    partitions
}

#[test]
fn grown_single_node_replicates_internal_topics_and_spreads_each_topic() {
    let brokers = brokers("---");
    let partitions = [topic("__consumer_offsets", &[&[1][..]; 6]), topic("orders", &[&[1][..]; 6])].concat();
    let after = applied(&partitions, &plan(&brokers, &partitions, BALANCE).unwrap());
    assert!(after.iter().all(|partition| partition.replicas.len() == if partition.internal { 3 } else { 1 }));
    assert_eq!(replica_counts(&brokers, &after[6..]), [2, 2, 2]);
    assert_eq!(leader_counts(&brokers, &after), [4, 4, 4]);

    let moves = plan(&brokers, &partitions, Goal::Balance { replication_factor: Some(3) }).unwrap();
    assert_eq!(copies(&moves), 24);
    let after = applied(&partitions, &moves);
    assert_eq!(leader_counts(&brokers, &after[..6]), [2, 2, 2]);
    assert_eq!(leader_counts(&brokers, &after[6..]), [2, 2, 2]);
}

#[test]
fn replication_factor_is_never_lowered_by_a_rebalance() {
    let partitions = topic("orders", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
    assert_eq!(plan(&brokers("---"), &partitions, Goal::Balance { replication_factor: Some(2) }), Ok(Vec::new()));
}

#[test]
fn leadership_passes_along_a_chain() {
    let brokers = brokers("---");
    let partitions = topic("orders", &[&[1, 2], &[1, 2], &[2, 3]]);
    let mut layout = Layout::new(&brokers, &partitions, None);
    leaders::balance(&mut layout, |_| true);
    let leaders: BTreeSet<usize> = layout.placements.iter().map(|placement| placement.replicas[0]).collect();
    assert_eq!(leaders.len(), 3);
}

#[test]
fn impossible_goals_are_refused() {
    let partitions = topic("orders", &[&[1, 2, 3]]);
    let refusal = |brokers: &[Broker], goal| plan(brokers, &partitions, goal).unwrap_err().to_string();
    assert!(refusal(&brokers("---"), Goal::Balance { replication_factor: Some(4) }).starts_with("orders-0 needs 4 replicas, but only 3"));
    assert!(refusal(&brokers("---"), drain(3)).ends_with("--allow-fewer-replicas"));
    assert!(refusal(&brokers("--"), BALANCE).starts_with("broker 3 is down"));
    assert!(refusal(&brokers("a-b"), BALANCE).starts_with("broker 2 has no broker.rack"));
    let last = plan(&brokers("-"), &topic("orders", &[&[1]]), Goal::Drain { broker: 1, allow_fewer_replicas: true });
    assert!(matches!(last, Err(PlanError::TooFewBrokers { available: 0, .. })));
}

#[test]
fn drain_may_drop_a_replica_only_where_no_broker_is_left() {
    let partitions = topic("orders", &[&[3, 1, 2], &[1, 3]]);
    let moves = plan(&brokers("---"), &partitions, Goal::Drain { broker: 3, allow_fewer_replicas: true }).unwrap();
    assert_eq!(moves.iter().map(|change| change.to.clone()).collect::<Vec<_>>(), [[2, 1], [1, 2]]);
}

#[test]
fn cordoned_and_down_brokers_receive_nothing() {
    let mut brokers = brokers("-----");
    (brokers[3].state, brokers[4].state) = (BrokerState::Cordoned, BrokerState::Down);
    let partitions = topic("orders", &[&[1, 2][..]; 6]);
    for goal in [BALANCE, drain(1)] {
        assert_eq!(replica_counts(&brokers, &applied(&partitions, &plan(&brokers, &partitions, goal).unwrap()))[3..], [0, 0]);
    }
}

#[test]
fn rebalance_without_racks_is_even_and_copies_the_minimum() {
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let brokers = brokers(&"-".repeat(3 + below(&mut random, 5)));
        let factor = 1 + below(&mut random, 3);
        let partitions = random_partitions(&mut random, &brokers, factor);
        let moves = plan(&brokers, &partitions, BALANCE).unwrap();
        let (before, after) = (replica_counts(&brokers, &partitions), applied(&partitions, &moves));
        let total = partitions.len() * factor;
        let excess: usize = before.iter().map(|count| count.saturating_sub(total.div_ceil(brokers.len()))).sum();
        let deficit: usize = before.iter().map(|count| (total / brokers.len()).saturating_sub(*count)).sum();
        assert_eq!(copies(&moves), excess.max(deficit), "seed {seed}");
        assert_eq!(replica_counts(&brokers, &after).iter().sum::<usize>(), total, "seed {seed}");
        assert!(spread(&replica_counts(&brokers, &after)) <= 1, "seed {seed}");
        assert!(spread(&leader_counts(&brokers, &after)) <= 1, "seed {seed}");
        assert_eq!(plan(&brokers, &after, BALANCE), Ok(Vec::new()), "seed {seed}");
    }
}

#[test]
fn rebalance_uses_as_many_racks_as_possible() {
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let racks: String = (0..3 + below(&mut random, 5)).map(|_| ['a', 'b', 'c'][below(&mut random, 3)]).collect();
        let brokers = brokers(&racks);
        let (factor, raised) = (1 + below(&mut random, 3), 1 + below(&mut random, 3));
        let partitions = random_partitions(&mut random, &brokers, factor);
        let goal = Goal::Balance { replication_factor: Some(raised) };
        let after = applied(&partitions, &plan(&brokers, &partitions, goal).unwrap());
        let (factor, racks) = (factor.max(raised), racks.chars().collect::<BTreeSet<_>>().len());
        for partition in &after {
            assert_eq!(partition.replicas.iter().collect::<BTreeSet<_>>().len(), factor, "seed {seed}");
            assert_eq!(racks_of(&brokers, &partition.replicas), factor.min(racks), "seed {seed}");
        }
        for rack in brokers.iter().map(|broker| &broker.rack) {
            let neighbours: Vec<Broker> = brokers.iter().filter(|broker| broker.rack == *rack).cloned().collect();
            assert!(spread(&replica_counts(&neighbours, &after)) <= 1, "seed {seed}");
        }
        assert_eq!(plan(&brokers, &after, goal), Ok(Vec::new()), "seed {seed}");
    }
}

#[test]
fn drain_replaces_exactly_the_replicas_of_one_broker() {
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let brokers = brokers(["----", "-----", "aabbcc"][below(&mut random, 3)]);
        let factor = 1 + below(&mut random, 3);
        let partitions = random_partitions(&mut random, &brokers, factor);
        let moves = plan(&brokers, &partitions, drain(1)).unwrap();
        assert_eq!(moves.len(), replica_counts(&brokers, &partitions)[0], "seed {seed}");
        for change in &moves {
            assert_eq!((change.added().count(), change.to.len()), (1, factor), "seed {seed}");
            assert!(!change.to.contains(&1), "seed {seed}");
            assert!(change.from[0] == 1 || change.from[0] == change.to[0], "seed {seed}");
            assert!(racks_of(&brokers, &change.to) >= racks_of(&brokers, &change.from), "seed {seed}");
        }
    }
}

#[test]
fn large_cluster_is_balanced() {
    let brokers = brokers("abcabcabc");
    let partitions: Vec<Partition> = (0..500).flat_map(|number| topic(&format!("topic-{number}"), &[&[1, 2, 3][..]; 90])).collect();
    let after = applied(&partitions, &plan(&brokers, &partitions, BALANCE).unwrap());
    assert_eq!(replica_counts(&brokers, &after), [15_000; 9]);
    assert_eq!(leader_counts(&brokers, &after), [5_000; 9]);
}

//! Plans replica moves. Pure and deterministic: the same cluster gives the same plan.
//!
//! Invariants of a plan:
//! 1. A partition never has two replicas on one broker, and loses a replica only if [`Goal::Drain`] allows it.
//! 2. Only [`BrokerState::Active`] brokers receive replicas or preferred leadership.
//! 3. A rebalance spreads every partition over as many racks as it can, and balancing never reduces that number.
//!
//! Load is the number of replicas, not their size or traffic. Among equally good moves, those that also spread a topic come first.
//!
//! Reading order: this file, `replicas` (which brokers hold a partition), `leaders` (which of them comes first), `load`.

mod leaders;
mod load;
mod replicas;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

/// Internal topics are raised to this replication factor where there are enough brokers.
const INTERNAL_REPLICATION_FACTOR: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Broker {
    pub(super) id: i32,
    pub(super) rack: Option<String>,
    pub(super) state: BrokerState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BrokerState {
    Active,
    /// Running, but all its log directories refuse new replicas.
    Cordoned,
    /// Fenced or not registered.
    Down,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) index: i32,
    pub(super) internal: bool,
    /// The first one is the preferred leader.
    pub(super) replicas: Vec<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Balance replicas and preferred leaders, and raise topics with fewer replicas to `replication_factor`.
    Balance { replication_factor: Option<usize> },
    /// Move all replicas off one broker and nothing else.
    Drain { broker: i32, allow_fewer_replicas: bool },
}

/// A new replica list for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) topic: String,
    pub(super) index: i32,
    pub(super) from: Vec<i32>,
    pub(super) to: Vec<i32>,
}

impl Move {
    /// The brokers that have to copy the partition.
    pub(super) fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanError {
    #[error("broker {0} is down and holds replicas: start it, or remove it with `milena cluster decommission {0}`")]
    BrokerDown(i32),
    #[error("broker {0} has no broker.rack but others do: set it on all brokers or on none")]
    MissingRack(i32),
    #[error("{partition} needs {needed} replicas, but only {available} brokers can hold one: add a broker{alternative}")]
    TooFewBrokers { partition: String, needed: usize, available: usize, alternative: &'static str },
}

/// A partition while it is being planned. Topics, brokers and racks are indexes.
#[derive(Debug)]
struct Placement {
    topic: usize,
    before: Vec<usize>,
    replicas: Vec<usize>,
}

/// The cluster while it is being planned.
#[derive(Debug)]
struct Layout {
    /// By broker.
    racks: Vec<usize>,
    /// The brokers that may receive replicas.
    targets: Vec<usize>,
    topics: usize,
    placements: Vec<Placement>,
}

/// Returns the moves that reach `goal`, in the order of `partitions`. A replica on an unlisted broker counts as down.
pub(super) fn plan(brokers: &[Broker], partitions: &[Partition], goal: Goal) -> Result<Vec<Move>, PlanError> {
    let brokers = with_unregistered(brokers, partitions);
    let drained = match goal {
        Goal::Balance { .. } => None,
        Goal::Drain { broker, .. } => brokers.iter().position(|known| known.id == broker),
    };
    let mut layout = Layout::new(&brokers, partitions, drained);
    check_racks(&brokers, &layout.targets)?;
    let factors =
        partitions.iter().zip(&layout.placements).map(|(partition, placement)| layout.factor(partition, placement, goal, drained));
    let factors = factors.collect::<Result<Vec<_>, _>>()?;
    match goal {
        Goal::Balance { .. } => {
            let holds_replicas = |broker: &&Broker| partitions.iter().any(|partition| partition.replicas.contains(&broker.id));
            if let Some(down) = brokers.iter().filter(|broker| broker.state == BrokerState::Down).find(holds_replicas) {
                return Err(PlanError::BrokerDown(down.id));
            }
            replicas::rebalance(&mut layout, &factors);
            leaders::balance(&mut layout, |_| true);
        }
        Goal::Drain { .. } => {
            let Some(drained) = drained else { return Ok(Vec::new()) };
            replicas::drain(&mut layout, &factors, drained);
            leaders::balance(&mut layout, |placement| placement.before.first() == Some(&drained));
        }
    }
    let moves = partitions.iter().zip(&layout.placements).filter(|(_, placement)| placement.replicas != placement.before);
    let moves = moves.map(|(partition, placement)| Move {
        topic: partition.topic.clone(),
        index: partition.index,
        from: partition.replicas.clone(),
        to: placement.replicas.iter().map(|broker| brokers[*broker].id).collect(),
    });
    Ok(moves.collect())
}

/// All brokers that are listed or hold a replica, ordered by id.
fn with_unregistered(brokers: &[Broker], partitions: &[Partition]) -> Vec<Broker> {
    let mut all: BTreeMap<i32, Broker> = brokers.iter().map(|broker| (broker.id, broker.clone())).collect();
    for &id in partitions.iter().flat_map(|partition| &partition.replicas) {
        all.entry(id).or_insert(Broker { id, rack: None, state: BrokerState::Down });
    }
    all.into_values().collect()
}

fn check_racks(brokers: &[Broker], targets: &[usize]) -> Result<(), PlanError> {
    let targets = || targets.iter().map(|target| &brokers[*target]);
    match targets().find(|broker| broker.rack.is_none()) {
        Some(broker) if targets().any(|other| other.rack.is_some()) => Err(PlanError::MissingRack(broker.id)),
        _ => Ok(()),
    }
}

impl Layout {
    fn new(brokers: &[Broker], partitions: &[Partition], drained: Option<usize>) -> Self {
        let first_in_rack = |broker: &Broker| brokers.iter().position(|other| other.rack == broker.rack).expect("it is in the list");
        let position = |id: &i32| brokers.binary_search_by_key(id, |broker| broker.id).expect("every replica's broker is listed");
        let mut topics = BTreeMap::new();
        let place = |partition: &'_ Partition| {
            let next = topics.len();
            let replicas: Vec<usize> = partition.replicas.iter().map(position).collect();
            Placement { topic: *topics.entry(partition.topic.clone()).or_insert(next), before: replicas.clone(), replicas }
        };
        let placements = partitions.iter().map(place).collect();
        let is_target = |broker: &usize| brokers[*broker].state == BrokerState::Active && Some(*broker) != drained;
        Self {
            racks: brokers.iter().map(first_in_rack).collect(),
            targets: (0..brokers.len()).filter(is_target).collect(),
            topics: topics.len(),
            placements,
        }
    }

    /// The number of replicas that the partition has after the plan.
    fn factor(&self, partition: &Partition, placement: &Placement, goal: Goal, drained: Option<usize>) -> Result<usize, PlanError> {
        let current = placement.replicas.len();
        let kept_elsewhere = placement.replicas.iter().filter(|broker| !self.targets.contains(broker) && Some(**broker) != drained);
        let available = self.targets.len() + kept_elsewhere.count();
        let (needed, alternative) = match goal {
            Goal::Balance { replication_factor } => {
                let internal = if partition.internal { INTERNAL_REPLICATION_FACTOR.min(available) } else { 0 };
                (current.max(internal).max(replication_factor.unwrap_or(0)), ", or lower --replication-factor")
            }
            Goal::Drain { .. } if available == 0 => (current, ""),
            Goal::Drain { allow_fewer_replicas: true, .. } => (current.min(available), ""),
            Goal::Drain { allow_fewer_replicas: false, .. } => (current, ", or pass --allow-fewer-replicas"),
        };
        if needed > available {
            let partition = format!("{}-{}", partition.topic, partition.index);
            return Err(PlanError::TooFewBrokers { partition, needed, available, alternative });
        }
        Ok(needed)
    }
}

//! Plans replica moves, for `milena cluster rebalance` and for the controller's balancer. The same cluster gives the same plan.
//!
//! A plan pursues these aims, and a later one never pushes an earlier one out of its tolerance: the replication factor, racks, free
//! disk space, bytes, write traffic, replica counts, the racks of leaders, leader traffic, leader counts. Every change strictly improves the first aim that
//! it affects. So under a constant load, repeated planning ends with an empty plan.
//!
//! Invariants of a plan:
//! 1. A partition never has two replicas on one broker, and loses a replica only if [`Goal::Drain`] allows it.
//! 2. Only [`BrokerState::Active`] brokers receive replicas or preferred leadership.
//! 3. Balancing never reduces the number of racks that a partition uses.
//! 4. What a broker receives fits its [`Disk`] even if nothing leaves it, so any subset of the moves is safe in any order.
//!
//! Reading order: this file, `layout`, `replicas` (which brokers hold a partition), `leaders` (which of them comes first), `level`
//! (bytes and traffic), `count`.

mod count;
mod layout;
mod leaders;
mod level;
mod replicas;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_support::CollectByInsert;

use self::layout::Layout;

/// A rebalance raises internal topics to this replication factor where there are enough brokers.
const INTERNAL_REPLICATION_FACTOR: usize = 3;
/// A later aim can make room for an earlier one, so planning repeats. Two rounds usually suffice.
const ROUNDS_MAX: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broker {
    pub id: i32,
    pub rack: Option<String>,
    pub state: BrokerState,
    pub disk: Disk,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum BrokerState {
    Active,
    /// Running, but takes no new replicas or leaderships.
    Cordoned,
    /// Fenced or not registered.
    Down,
    /// Down for so long that [`Goal::Repair`] replaces its replicas.
    Lost,
}

/// The bytes that a broker may receive, and those that it must give up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Disk {
    /// For moves that only improve the balance.
    pub room: u64,
    /// For moves that restore a replication factor.
    pub repair_room: u64,
    pub excess: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partition {
    pub topic: Arc<str>,
    pub index: i32,
    pub internal: bool,
    /// The first one is the preferred leader.
    pub replicas: Vec<i32>,
    pub load: Load,
    /// It counts as load, and stays where it is.
    pub is_fixed: bool,
    /// The racks whose replicas should lead. Empty: any.
    pub leader_racks: Vec<String>,
}

/// The size of one replica in bytes, and the bytes per second that clients write to the partition and read from it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Load {
    pub bytes: u64,
    pub write_rate: u64,
    pub read_rate: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Goal {
    /// Balance the brokers, with counts as even as possible, and raise topics with fewer replicas to `replication_factor`.
    Balance { replication_factor: Option<usize> },
    /// Move all replicas off one broker and nothing else.
    Drain { broker: i32, allow_fewer_replicas: bool },
    /// Replace the replicas on lost brokers wherever another broker can take them.
    Repair,
    /// Move replicas off the brokers with excess bytes, and nothing else.
    Relieve,
    /// Balance the brokers, but ignore small differences in counts, and change no replication factor.
    Maintain,
}

/// A new replica list for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Move {
    pub topic: Arc<str>,
    pub index: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    pub reason: Reason,
}

/// The first aim that a move serves, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Reason {
    Replace,
    Factor,
    Racks,
    Disk,
    Bytes,
    Traffic,
    Replicas,
    Leaders,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    #[error("broker {0} is down and holds replicas: start it, or remove it with `milena cluster decommission {0}`")]
    BrokerDown(i32),
    #[error("broker {0} has no broker.rack but others do: set it on all brokers or on none")]
    MissingRack(i32),
    #[error("{partition} needs {needed} replicas, but only {available} brokers can hold one: add a broker{alternative}")]
    TooFewBrokers { partition: String, needed: usize, available: usize, alternative: &'static str },
    #[error("no broker has disk space for another replica of {partition} ({bytes} bytes): free some, or add a broker")]
    NoRoom { partition: String, bytes: u64 },
}

impl Broker {
    /// A broker whose disk sets no limit.
    pub fn new(id: i32, rack: Option<String>, state: BrokerState) -> Self {
        Self { id, rack, state, disk: Disk::new(u64::MAX, u64::MAX, 0) }
    }
}

impl Disk {
    pub fn new(room: u64, repair_room: u64, excess: u64) -> Self {
        Self { room, repair_room, excess }
    }
}

impl Partition {
    /// An empty partition that may move.
    pub fn new(topic: Arc<str>, index: i32, replicas: Vec<i32>) -> Self {
        Self { topic, index, internal: false, replicas, load: Load::default(), is_fixed: false, leader_racks: Vec::new() }
    }

    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }
}

impl Load {
    pub fn new(bytes: u64, write_rate: u64, read_rate: u64) -> Self {
        Self { bytes, write_rate, read_rate }
    }
}

impl Move {
    /// The brokers that have to copy the partition.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }
}

impl Reason {
    const ALL: [Self; 8] =
        [Self::Replace, Self::Factor, Self::Racks, Self::Disk, Self::Bytes, Self::Traffic, Self::Replicas, Self::Leaders];

    /// The word in logs, metrics and stored metadata.
    pub fn name(self) -> &'static str {
        self.texts().0
    }

    pub fn explanation(self) -> &'static str {
        self.texts().1
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.name() == name)
    }

    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Replace => ("replace", "replaces a replica on a lost or departing broker"),
            Self::Factor => ("factor", "raises the replication factor"),
            Self::Racks => ("racks", "spreads the replicas over more racks"),
            Self::Disk => ("disk", "frees space on a disk that is nearly full"),
            Self::Bytes => ("bytes", "evens out the stored bytes"),
            Self::Traffic => ("traffic", "evens out the write traffic"),
            Self::Replicas => ("replicas", "evens out the number of replicas"),
            Self::Leaders => ("leaders", "evens out the leaders and their traffic"),
        }
    }
}

/// Returns the moves that reach `goal`, in the order of `partitions`. A replica on an unlisted broker counts as down.
pub fn plan(brokers: &[Broker], partitions: &[Partition], goal: Goal) -> Result<Vec<Move>, PlanError> {
    let holders: BTreeSet<i32> = partitions.iter().flat_map(|partition| partition.replicas.iter().copied()).collect_by_insert();
    let brokers = with_unregistered(brokers, &holders);
    let is_leaving = |broker: &Broker| match goal {
        Goal::Drain { broker: drained, .. } => broker.id == drained,
        Goal::Repair => broker.state == BrokerState::Lost,
        Goal::Balance { .. } | Goal::Relieve | Goal::Maintain => false,
    };
    let leaving: Vec<bool> = brokers.iter().map(is_leaving).collect();
    let mut layout = Layout::new(&brokers, partitions, &leaving);
    // Redundancy and free space matter more than a complete rack configuration.
    if !matches!(goal, Goal::Repair | Goal::Relieve) {
        check_racks(&brokers, &layout.targets)?;
    }
    let factors = (0..partitions.len()).map(|at| factor(&layout, &partitions[at], at, goal, &leaving)).collect::<Result<Vec<_>, _>>()?;
    let no_room = |at: usize| PlanError::NoRoom { partition: partitions[at].name(), bytes: partitions[at].load.bytes };
    match goal {
        Goal::Balance { .. } => {
            let is_down = |broker: &&Broker| matches!(broker.state, BrokerState::Down | BrokerState::Lost) && holders.contains(&broker.id);
            if let Some(down) = brokers.iter().find(is_down) {
                return Err(PlanError::BrokerDown(down.id));
            }
            replicas::fill(&mut layout, &factors, Reason::Factor).map_err(no_room)?;
            balance(&mut layout, count::Precision::Exact);
        }
        Goal::Relieve => replicas::relieve_disks(&mut layout),
        Goal::Maintain => balance(&mut layout, count::Precision::Tolerant),
        Goal::Drain { .. } | Goal::Repair => {
            let filled = replicas::replace(&mut layout, &factors, &leaving);
            if goal != Goal::Repair {
                filled.map_err(no_room)?;
            }
            let lost_its_leader = |placement: &layout::Placement| placement.reason.is_some() && leaving[placement.before[0]];
            leaders::balance(&mut layout, count::Precision::Exact, lost_its_leader);
        }
    }
    let changed = partitions.iter().zip(&layout.placements).filter(|(_, placement)| placement.replicas != placement.before);
    let moves = changed.map(|(partition, placement)| Move {
        topic: Arc::clone(&partition.topic),
        index: partition.index,
        from: partition.replicas.clone(),
        to: placement.replicas.iter().map(|broker| brokers[*broker].id).collect(),
        reason: placement.reason.filter(|_| !placement.is_reordered()).unwrap_or(Reason::Leaders),
    });
    Ok(moves.collect())
}

fn balance(layout: &mut Layout, precision: count::Precision) {
    replicas::spread_over_racks(layout);
    replicas::relieve_disks(layout);
    replicas::balance_added(layout);
    for _ in 0..ROUNDS_MAX {
        let changes = layout.changes;
        replicas::balance(layout, precision);
        leaders::balance(layout, precision, |_| true);
        if layout.changes == changes {
            break;
        }
    }
}

/// All brokers that are listed or hold a replica, ordered by id.
fn with_unregistered(brokers: &[Broker], holders: &BTreeSet<i32>) -> Vec<Broker> {
    let mut all: BTreeMap<i32, Broker> = brokers.iter().map(|broker| (broker.id, broker.clone())).collect_by_insert();
    for &id in holders {
        all.entry(id).or_insert_with(|| Broker::new(id, None, BrokerState::Down));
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

/// The number of replicas that the partition has after the plan.
fn factor(layout: &Layout, partition: &Partition, at: usize, goal: Goal, leaving: &[bool]) -> Result<usize, PlanError> {
    let replicas = &layout.placements[at].replicas;
    let current = replicas.len();
    let available = layout.targets.len() + replicas.iter().filter(|broker| !layout.is_target[**broker] && !leaving[**broker]).count();
    let (needed, alternative) = match goal {
        Goal::Repair | Goal::Relieve | Goal::Maintain => return Ok(current),
        Goal::Balance { replication_factor } => {
            let internal = if partition.internal { INTERNAL_REPLICATION_FACTOR.min(available) } else { 0 };
            (current.max(internal).max(replication_factor.unwrap_or(0)), ", or lower --replication-factor")
        }
        Goal::Drain { .. } if available == 0 => (current, ""),
        Goal::Drain { allow_fewer_replicas: true, .. } => (current.min(available), ""),
        Goal::Drain { allow_fewer_replicas: false, .. } => (current, ", or pass --allow-fewer-replicas"),
    };
    if needed > available {
        return Err(PlanError::TooFewBrokers { partition: partition.name(), needed, available, alternative });
    }
    Ok(needed)
}

/// Whether one of `patterns` selects `topic`. A pattern is a name, or a prefix followed by `*`.
pub fn is_pinned(patterns: &[String], topic: &str) -> bool {
    patterns.iter().any(|pattern| pattern.strip_suffix('*').map_or(pattern == topic, |prefix| topic.starts_with(prefix)))
}

//! Seeded histories of one replicated partition: brokers with model logs fail and return in any order while the controller decides.
//!
//! Checked after every event: a running ISR or ELR member has every committed record, and epochs follow rule 142. Checked at the end: once
//! all brokers are back, the partition has a leader. One disk per history may lose data; a leader must then still have what any replica has.
//! The fixture also requires of each decision the records that a pass over all partitions gives.

use std::collections::BTreeMap;
use std::time::Duration;

use super::failover_tests::{Fixture, INDEX, SESSION, TOPIC, ids};
use super::*;

const SEEDS: u64 = 250;
const EVENTS: usize = 250;

/// A record: the epoch of the leader that appended it, and a unique value.
type Entry = (i32, usize);

#[derive(Debug, Clone, PartialEq)]
enum Process {
    Stopped { clean_stop_of: Option<i64> },
    Registering(RegisterBroker),
    Running,
}

#[derive(Debug)]
struct Node {
    process: Process,
    directory: DirectoryId,
    log: Vec<Entry>,
}

struct World {
    seed: u64,
    random: u64,
    fixture: Fixture,
    nodes: BTreeMap<i32, Node>,
    committed: Vec<Entry>,
    is_durable: bool,
    has_lost_data: bool,
    /// The choice, the broker, the log lengths and the partition after each event.
    history: Vec<(usize, i32, Vec<usize>, Partition)>,
}

#[test]
fn no_history_elects_a_leader_without_the_committed_records() {
    let (mut recoveries, mut committed) = (0, 0);
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for event in 0..EVENTS {
            let before = world.fixture.partition();
            world.step(event);
            world.check(&before);
            let is_outsider = |leader: &BrokerId| !before.isr.contains(leader) && !before.elr.contains(leader);
            recoveries += world.fixture.partition().leader.iter().filter(|leader| is_outsider(leader)).count();
        }
        world.settle();
        committed += world.committed.len();
    }
    assert!(recoveries > 25 && committed > 500, "the histories are too tame: {recoveries} recoveries, {committed} records");
}

impl World {
    fn new(seed: u64) -> Self {
        let replicas: &[i32] = if seed % 11 == 5 { &[1] } else { [&[1, 2, 3][..], &[1, 2], &[3, 2, 1]][(seed % 3) as usize] };
        let mut fixture = Fixture::new(replicas, 1 + (seed / 3 % 2) as usize);
        if seed.is_multiple_of(7) {
            fixture.metadata.replay(&Record::FeatureLevel { name: features::ELR.to_owned(), level: 0 });
        }
        let node = |id: u8| (i32::from(id), Node { process: Process::Running, directory: DirectoryId([id; 16]), log: vec![] });
        let (nodes, is_durable) = ((1..=4).map(node).collect(), (seed / 6).is_multiple_of(2));
        Self { seed, random: seed, fixture, nodes, committed: vec![], is_durable, has_lost_data: false, history: vec![] }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&id).expect("brokers 1 to 4")
    }

    fn step(&mut self, event: usize) {
        let id = [1, 2, 3, 4][self.below(4)];
        let choice = self.below(100);
        match choice {
            0..45 => self.replicate(id, event),
            45..75 => self.advance(id),
            75..79 => self.stop(id),
            79..81 => self.damage(id),
            81..86 if self.nodes[&id].process != Process::Running => self.fixture.lose(id, ConnectionLoss::Refused),
            81..91 => {
                let seconds = self.below(5) as u64;
                self.fixture.pass(Duration::from_secs(seconds));
            }
            91 => self.fixture.fail_over(),
            92 => {
                (1..=4).for_each(|id| self.kill(id));
                self.fixture.fail_over();
            }
            93..95 => drop(self.fixture.ask(Request::ElectLeaders(ElectLeaders { kind: ElectionKind::Preferred, partitions: None }))),
            95 => {
                let min_isr = 1 + self.below(3);
                self.fixture.set("min.insync.replicas", &min_isr.to_string());
            }
            96 => drop(self.fixture.reassign(None)),
            _ => {
                let target: Vec<i32> = (0..2 + choice % 2).map(|step| (id + i32::try_from(step).expect("small")) % 4 + 1).collect();
                self.fixture.reassign(Some(&target)).expect("registered brokers");
            }
        }
        let partition = self.fixture.partition();
        // A broker deletes a replica that is taken from it.
        self.nodes.iter_mut().filter(|(id, _)| !partition.replicas.contains(&BrokerId(**id))).for_each(|(_, node)| node.log.clear());
        let lengths: Vec<usize> = self.nodes.values().map(|node| node.log.len()).collect();
        self.history.push((choice, id, lengths, partition));
    }

    /// The leader appends, serves a fetch by `id`, changes the ISR or advances the high watermark.
    fn replicate(&mut self, id: i32, event: usize) {
        let partition = self.fixture.partition();
        let Some(leader) = partition.leader.map(BrokerId::get).filter(|leader| self.nodes[leader].process == Process::Running) else {
            return;
        };
        let (log, mut isr) = (self.nodes[&leader].log.clone(), ids(&partition.isr));
        let is_follower = id != leader && partition.replicas.contains(&BrokerId(id));
        match self.below(8) {
            0 | 1 => self.node(leader).log.push((partition.leader_epoch.get(), event)),
            2 if is_follower => {
                isr.retain(|member| *member != id);
                let _ = self.fixture.set_isr(&isr);
            }
            _ if is_follower && self.nodes[&id].process == Process::Running => {
                self.node(id).log = log;
                if !isr.contains(&id) {
                    isr.push(id);
                    let _ = self.fixture.set_isr(&isr);
                }
            }
            _ if isr.len() >= self.fixture.metadata.image().min_isr("t", &Options::default().settings).effective(&partition) => {
                let shared = |member: &i32| log.iter().zip(&self.nodes[member].log).take_while(|(ours, theirs)| ours == theirs).count();
                let high_watermark = isr.iter().map(shared).min().unwrap_or(0);
                if high_watermark > self.committed.len() {
                    self.committed = log[..high_watermark].to_vec();
                }
            }
            _ => {}
        }
    }

    /// Takes the broker one step towards serving.
    fn advance(&mut self, id: i32) {
        let directory = self.nodes[&id].directory;
        match self.nodes[&id].process.clone() {
            Process::Stopped { clean_stop_of } => {
                let ask = RegisterBroker { directories: vec![directory], ..self.fixture.process(id, clean_stop_of) };
                self.node(id).process = Process::Registering(ask);
            }
            Process::Registering(ask) => {
                if self.fixture.register(ask).is_ok() {
                    self.node(id).process = Process::Running;
                }
            }
            Process::Running => {
                let assignment = AssignDirectories { broker: BrokerId(id), replicas: vec![(TOPIC, INDEX, directory)] };
                self.fixture.ask(Request::AssignDirectoriesInEpoch { broker_epoch: self.fixture.epoch(id), assignment });
                let log = &self.nodes[&id].log;
                let committed = log.iter().zip(&self.committed).take_while(|(ours, theirs)| ours == theirs).count();
                let [end, high_watermark] = [log.len(), committed].map(|offset| i64::try_from(offset).expect("small"));
                // Only a disk that has lost data may depend on a current high watermark checkpoint.
                let checkpointed = if self.has_lost_data { high_watermark } else { 0 };
                let position = (log.last().map_or(-1, |(epoch, _)| *epoch), end, checkpointed, self.is_durable);
                self.fixture.logs.insert(id, position);
                self.fixture.heartbeat(id, WantedState::Serving).expect("registered");
            }
        }
    }

    fn stop(&mut self, id: i32) {
        if self.nodes[&id].process != Process::Running || self.below(2) == 0 {
            return self.kill(id);
        }
        // Half of the clean stops do not reach the controller.
        if self.below(2) == 0 {
            self.fixture.heartbeat(id, WantedState::ShutDown).expect("registered");
        }
        self.node(id).process = Process::Stopped { clean_stop_of: Some(self.fixture.epoch(id)) };
    }

    fn kill(&mut self, id: i32) {
        self.node(id).process = Process::Stopped { clean_stop_of: None };
    }

    /// Kills the broker, and replaces its disk or takes the end of its log.
    fn damage(&mut self, id: i32) {
        if std::mem::replace(&mut self.has_lost_data, true) {
            return;
        }
        self.kill(id);
        if self.is_durable || self.below(2) == 0 {
            (self.node(id).log, self.node(id).directory) = (vec![], DirectoryId([99; 16]));
        } else {
            let kept = self.below(self.nodes[&id].log.len() + 1);
            self.node(id).log.truncate(kept);
        }
    }

    fn check(&mut self, before: &Partition) {
        let after = self.fixture.partition();
        let context = || self.context();
        let shared = |node: &Node| node.log.iter().zip(&self.committed).take_while(|(ours, theirs)| ours == theirs).count();
        let surviving = self.nodes.values().map(shared).max().unwrap_or(0);
        assert!(surviving == self.committed.len() || self.has_lost_data, "committed records were dropped, {}", context());
        for member in after.isr.iter().chain(&after.elr) {
            let node = &self.nodes[&member.get()];
            assert!(node.process != Process::Running || shared(node) == surviving, "M6 for broker {member}, {}", context());
        }
        let removed = before.replicas.iter().any(|id| !after.replicas.contains(id));
        assert!(after.leader_epoch > before.leader_epoch || (after.leader == before.leader && !removed), "M2, {}", context());
        assert!(after.epoch > before.epoch || after == *before, "M2, {}", context());
        assert!(after.leader.is_none_or(|leader| self.fixture.metadata.image().serves(&after, leader)), "fenced leader, {}", context());
        self.committed.truncate(surviving);
    }

    fn settle(&mut self) {
        for _ in 0..3 * SESSION.as_secs() {
            let before = self.fixture.partition();
            (1..=4).for_each(|id| self.advance(id));
            self.fixture.pass(Duration::from_secs(1));
            self.check(&before);
        }
        assert!(self.fixture.partition().leader.is_some(), "no leader, {}", self.context());
    }

    fn context(&self) -> String {
        let events: Vec<String> = self.history.iter().map(|event| format!("{event:?}")).collect();
        format!("seed {}:\n{}", self.seed, events.join("\n"))
    }
}

//! Injects overlapping faults and repairs each after a random time.
//!
//! Fault model: two-way and one-way partitions, slow links, connection resets, slow disks, pauses, wall-clock jumps, controlled
//! shutdowns, and kills and power loss of one node, several or all. A node may come back with a wiped disk, and can be hit
//! while it starts or stops, or stay away for long. A disk may fill up, or fail between two operations of a job shortly before its node crashes.
//!
//! `min.insync.replicas=2` tolerates one replica that loses acknowledged data (by a wipe, or by power loss under `page-cache`), so a
//! second such fault waits until the cluster is healthy again. [`Mode::Lossy`] lifts this rule. `storage` adds damage to stored files.
//! `connections` adds dropped new connections, slow and failing name lookups, and nodes that return at another address.

mod connections;
mod storage;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use milena_os::disk::{self, sim::Operation};
use milena_os::entropy::Random;
use milena_testkit::TestCluster;
use milena_testkit::cluster::{CLIENT_IP, Roles, Status};

use super::damage::Damage;
use super::plan::{BALANCER_INTERVAL, Mode, Plan};
use super::session::{Session, Shared};
use super::{inspect, pick, shuffled};

const TICK: Duration = Duration::from_millis(50);

pub(super) struct Faults<'a> {
    cluster: &'a mut TestCluster,
    plan: &'a Plan,
    shared: Rc<Shared>,
    random: Random,
    /// When each repair is due.
    repairs: BTreeMap<Repair, Duration>,
    /// A node has lost data at some time.
    data_lost: bool,
    voter_wiped: bool,
    damage: Damage,
    /// Brokers whose damage may not have been found yet.
    damaged: BTreeSet<i32>,
    /// The crash that ends each node with a failing disk, and its latest time.
    broken_disks: BTreeMap<i32, (Crash, Duration)>,
    pub(super) crashes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Repair {
    Network,
    Disk(i32),
    Resume(i32),
    Start(i32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Crash {
    Kill,
    PowerLoss,
    Wipe,
}

impl<'a> Faults<'a> {
    pub(super) fn new(cluster: &'a mut TestCluster, plan: &'a Plan, shared: &Rc<Shared>, mut random: Random) -> Self {
        Self {
            damage: Damage::new(random.fork()),
            damaged: BTreeSet::new(),
            cluster,
            plan,
            shared: Rc::clone(shared),
            random,
            repairs: BTreeMap::new(),
            broken_disks: BTreeMap::new(),
            data_lost: false,
            // Voters that come and go leave none to spare.
            voter_wiped: plan.has_dynamic_quorum,
            crashes: 0,
        }
    }

    pub(super) async fn inject_for(&mut self, length: Duration) {
        let (end, mut next) = (self.shared.now() + length, Duration::ZERO);
        while self.shared.now() < end {
            if self.shared.now() >= next {
                self.record_leaders();
                self.inject().await;
                next = self.shared.now() + self.random.duration(&(TICK..=self.plan.fault_interval));
            }
            self.tick().await;
        }
    }

    /// Repairs everything, and waits until the cluster is healthy or `deadline` passes.
    pub(super) async fn recover(&mut self, deadline: Duration) -> Result<(), String> {
        self.broken_disks.values_mut().for_each(|(_, deadline)| *deadline = Duration::ZERO);
        loop {
            self.repairs.values_mut().for_each(|due| *due = Duration::ZERO);
            self.tick().await;
            if self.plan.has_leavers {
                super::leaver::unmark(self.cluster, &mut Session::new(&self.shared, &mut self.random)).await;
            }
            if self.plan.mode == Mode::Lossy || self.shared.now() + super::RECOVERY_TIME / 2 >= deadline {
                self.accept_losses().await;
            }
            let mut health =
                if self.repairs.is_empty() { inspect::health(self.cluster) } else { Err(format!("waiting for {:?}", self.repairs)) };
            if health.is_ok() {
                health = self.verify().await.and_then(|()| inspect::health(self.cluster));
            }
            if health.is_ok() || self.shared.now() >= deadline {
                self.record_leaders();
                return health;
            }
        }
    }

    /// Waits until the balancer reports a balanced cluster, and no replica has moved for longer than a moved partition is left alone.
    pub(super) async fn wait_for_the_balancer(&mut self, deadline: Duration) -> Result<(), String> {
        let broker = self.cluster.broker_ids()[0];
        let (mut known, mut since) = (Vec::new(), self.shared.now());
        loop {
            let assignment: Vec<Vec<i32>> = inspect::partitions(self.cluster, broker).into_iter().map(|state| state.replicas).collect();
            if assignment != known {
                (known, since) = (assignment, self.shared.now());
            }
            let state = inspect::balancer_state(self.cluster, broker);
            if self.shared.now() >= since + 70 * BALANCER_INTERVAL && state == "balanced" {
                return self.recover(deadline).await;
            } else if self.shared.now() >= deadline {
                return Err(format!("the balancer does not come to an end: {state}, last move at {since:?}"));
            }
            self.wait(5 * BALANCER_INTERVAL).await;
        }
    }

    async fn tick(&mut self) {
        self.shared.os.clock.sleep(TICK).await;
        for id in self.cluster.ids() {
            // No fault alters the bytes of a connection, and a follower must refuse an altered object before it decodes anything.
            if inspect::invalid_responses(self.cluster, id) > 0 {
                self.shared.history.borrow_mut().node_failures.push((id, "decoded bytes that were not its leader's response".to_owned()));
            }
            let status = self.cluster.status(id);
            if let Some(&(crash, deadline)) = self.broken_disks.get(&id) {
                if self.cluster.disk(id).is_off() || matches!(status, Status::Failed(_)) || self.shared.now() >= deadline {
                    self.broken_disks.remove(&id);
                    self.take_down(&[id], crash).await;
                    // Cancels a pending failure, which a kill does not do if the node was already down.
                    self.cluster.disk(id).crash(disk::sim::Crash::Process);
                    self.cluster.disk(id).set_free(1 << 40);
                }
            } else if let Status::Failed(reason) = status {
                self.shared.history.borrow_mut().node_failures.push((id, format!("{reason} (at {:.3?})", self.shared.now())));
                self.cluster.kill(id).await;
                self.schedule(Repair::Start(id));
            }
        }
        let now = self.shared.now();
        let due: Vec<Repair> = self.repairs.iter().filter(|(_, due)| **due <= now).map(|(repair, _)| *repair).collect();
        for repair in due {
            match repair {
                Repair::Network => self.cluster.heal(),
                Repair::Disk(id) => self.cluster.disk(id).set_latency(self.plan.disk_latency.clone()),
                Repair::Resume(id) => self.cluster.resume(id),
                Repair::Start(id) if self.cluster.status(id) == Status::Down => self.cluster.begin_start(id),
                // Still shutting down.
                Repair::Start(_) => continue,
            }
            tracing::info!(?repair, "repair");
            self.repairs.remove(&repair);
        }
    }

    async fn inject(&mut self) {
        let node = self.target();
        let mut several = shuffled(&mut self.random, self.cluster.ids());
        several.truncate(if self.random.chance(600) { several.len() } else { 2 });
        if self.random.chance(300) {
            let saved = self.target();
            self.damage.back_up(self.cluster, saved);
        }
        if self.random.chance(self.plan.damage_per_mille) {
            return self.inject_damage(node).await;
        }
        match self.random.below(if self.plan.has_host_names { 154 } else { 134 }) {
            0..14 => self.partition(node),
            14..24 => self.degrade_links(node),
            24..30 => self.reset_connections(node),
            30..38 => self.slow_disk(node),
            38..47 => self.pause(node),
            47..51 => self.jump_clock(node),
            51..61 => self.stop(node),
            61..72 => self.crash(&[node], Crash::Kill).await,
            72..83 => self.crash(&[node], Crash::PowerLoss).await,
            83..86 => self.crash(&several, Crash::Kill).await,
            86..93 => self.crash(&several, Crash::PowerLoss).await,
            93..105 => self.break_disk(node),
            105..110 => self.lose_power_with_slow_followers(node).await,
            110..115 => self.depose_and_crash(node).await,
            115..119 => self.stay_away(node).await,
            119..126 if self.may_wipe(node) => self.crash(&[node], Crash::Wipe).await,
            126..134 => self.drop_new_connections(node),
            134..146 => self.break_lookups(node),
            146..154 => self.change_address(node).await,
            _ => {}
        }
    }

    /// A wiped voter stays out of the quorum, so only one of three can be spared.
    fn may_wipe(&self, node: i32) -> bool {
        let is_voter = |id: &i32| self.cluster.roles(*id) != Roles::Broker;
        !is_voter(&node) || (!self.voter_wiped && self.cluster.ids().into_iter().filter(is_voter).count() >= 3)
    }

    /// Any node, with a bias towards partition leaders.
    fn target(&mut self) -> i32 {
        let mut candidates = self.cluster.ids();
        let broker = *pick(&mut self.random, &self.cluster.broker_ids());
        candidates.extend(inspect::partitions(self.cluster, broker).iter().filter_map(|state| state.leader));
        *pick(&mut self.random, &candidates)
    }

    fn partition(&mut self, node: i32) {
        let side = [node, if self.random.chance(300) { self.target() } else { node }];
        tracing::info!(?side, "fault_partition");
        self.cluster.partition(&side);
        self.schedule(Repair::Network);
    }

    /// Blocks or slows one direction of some of the node's links, those to the clients included.
    fn degrade_links(&mut self, node: i32) {
        let ip = self.cluster.address(node).ip();
        let (outbound, block) = (self.random.chance(500), self.random.chance(650));
        let others = self.cluster.ids().into_iter().map(|id| self.cluster.address(id).ip()).chain([CLIENT_IP]);
        for other in others.filter(|other| *other != ip && self.random.chance(600)) {
            let (from, to) = if outbound { (ip, other) } else { (other, ip) };
            tracing::info!(%from, %to, block, "fault_link");
            if block {
                self.cluster.network().block(from, to);
            } else {
                self.cluster.network().set_link_delay(from, to, Duration::from_millis(50)..=Duration::from_millis(900));
            }
        }
        self.schedule(Repair::Network);
    }

    fn reset_connections(&mut self, node: i32) {
        tracing::info!(node, "fault_reset");
        let others = self.cluster.ids().into_iter().filter(|id| *id != node).map(|id| self.cluster.address(id).ip());
        others.chain([CLIENT_IP]).for_each(|other| self.cluster.network().reset_connections(self.cluster.address(node).ip(), other));
    }

    fn slow_disk(&mut self, node: i32) {
        let slowest = Duration::from_millis(*pick(&mut self.random, &[200, 600, 2000]));
        tracing::info!(node, ?slowest, "fault_slow_disk");
        self.cluster.disk(node).set_latency(slowest / 4..=slowest);
        self.schedule(Repair::Disk(node));
    }

    fn pause(&mut self, node: i32) {
        tracing::info!(node, "fault_pause");
        self.cluster.pause(node);
        self.schedule(Repair::Resume(node));
    }

    /// The jumps of a run stay well below `message.timestamp.after.max.ms`.
    fn jump_clock(&mut self, node: i32) {
        let ms = *pick(&mut self.random, &[-300_000, -5_000, 5_000, 300_000]);
        tracing::info!(node, ms, "fault_clock_jump");
        self.move_clock(node, ms);
    }

    /// Moves every clock to the latest time that any has shown, so that no delayed job waits for minutes.
    pub(super) fn align_clocks(&mut self) {
        let clocks = self.shared.history.borrow().queue.clocks.clone();
        let latest = clocks.values().map(|clock| clock.most_ahead_ms).max().unwrap_or(0);
        for node in self.cluster.ids() {
            self.move_clock(node, latest - clocks.get(&node).map_or(0, |clock| clock.ahead_ms));
        }
    }

    fn move_clock(&mut self, node: i32, ms: i64) {
        self.cluster.jump_clock(node, ms);
        let mut history = self.shared.history.borrow_mut();
        let clock = history.queue.clocks.entry(node).or_default();
        clock.ahead_ms += ms;
        clock.most_ahead_ms = clock.most_ahead_ms.max(clock.ahead_ms);
    }

    fn stop(&mut self, node: i32) {
        if self.cluster.status(node) == Status::Running {
            tracing::info!(node, "fault_stop");
            self.cluster.begin_stop(node);
            self.schedule(Repair::Start(node));
        }
    }

    /// Long enough for retention, compaction and a metadata snapshot to pass the node by.
    async fn stay_away(&mut self, node: i32) {
        self.take_down(&[node], Crash::Kill).await;
        self.repairs.insert(Repair::Start(node), self.shared.now() + Duration::from_secs(12));
    }

    /// Makes the disk fail in the middle of a job, often one that truncates, renames or removes files, or fills it up.
    fn break_disk(&mut self, node: i32) {
        let crash = if self.random.chance(600) { Crash::PowerLoss } else { Crash::Kill };
        if !self.admit(&[node], crash) {
            return;
        }
        let operations = [None, Some(Operation::SetLength), Some(Operation::Rename), Some(Operation::Remove), Some(Operation::Write)];
        let (disk, trigger) = (self.cluster.disk(node), *pick(&mut self.random, &operations));
        tracing::info!(node, ?crash, ?trigger, "fault_disk");
        match trigger {
            None => disk.set_free(0),
            Some(operation) => disk.power_off_behind(operation, self.random.between(1, 15)),
        }
        self.broken_disks.insert(node, (crash, self.shared.now() + Duration::from_secs(3)));
    }

    /// All nodes lose power while all but `leader` have slow disks. The others come back first, with only what they had made durable.
    async fn lose_power_with_slow_followers(&mut self, leader: i32) {
        let nodes = self.cluster.ids();
        let mut slow: Vec<i32> = nodes.iter().copied().filter(|id| *id != leader).collect();
        let mode = self.plan.mode;
        match mode {
            Mode::PowerSafe => {}
            // Commits go on beside one slow disk.
            Mode::Majority if self.admit(&nodes, Crash::PowerLoss) => slow = vec![*pick(&mut self.random, &slow)],
            Mode::Majority | Mode::PageCache | Mode::Lossy => return,
        }
        slow.into_iter().for_each(|id| self.slow_disk(id));
        self.wait(Duration::from_millis(400)).await;
        self.take_down(&nodes, Crash::PowerLoss).await;
        let now = self.shared.now();
        self.repairs.values_mut().for_each(|due| *due = now);
        self.repairs.insert(Repair::Start(leader), now + Duration::from_secs(6));
        self.wait(Duration::from_secs(3)).await;
    }

    /// Isolates a leader until it is replaced, and cuts its power soon after it has truncated what it accepted meanwhile.
    async fn depose_and_crash(&mut self, leader: i32) {
        self.partition(leader);
        let isolation = Duration::from_millis(self.plan.session_timeout_ms + 1000);
        self.repairs.insert(Repair::Network, self.shared.now() + isolation);
        let rejoining = self.random.duration(&(TICK..=Duration::from_millis(1500)));
        self.wait(isolation + rejoining).await;
        self.crash(&[leader], Crash::PowerLoss).await;
    }

    async fn wait(&mut self, length: Duration) {
        let end = self.shared.now() + length;
        while self.shared.now() < end {
            self.tick().await;
        }
    }

    async fn crash(&mut self, nodes: &[i32], crash: Crash) {
        if self.admit(nodes, crash) {
            self.take_down(nodes, crash).await;
        }
    }

    /// Whether the crash stays within the promise of the durability mode.
    fn admit(&mut self, nodes: &[i32], crash: Crash) -> bool {
        let is_intact = self.broken_disks.is_empty() && self.damaged.is_empty();
        // A power failure and a lost disk each wait until the cluster has recovered from the other.
        let may_overlap = crash == Crash::Wipe || (crash == Crash::PowerLoss && self.data_lost);
        if self.plan.mode == Mode::Majority && may_overlap && !(is_intact && inspect::health(self.cluster).is_ok()) {
            return false;
        }
        let loses_data = crash == Crash::Wipe || (crash == Crash::PowerLoss && self.plan.mode == Mode::PageCache);
        if !loses_data || self.plan.mode == Mode::Lossy {
            return true;
        }
        let has_recovered = !self.data_lost || (is_intact && inspect::health(self.cluster).is_ok());
        let admitted = nodes.len() == 1 && has_recovered;
        self.data_lost |= admitted;
        admitted
    }

    async fn take_down(&mut self, nodes: &[i32], crash: Crash) {
        self.voter_wiped |= crash == Crash::Wipe && self.cluster.roles(nodes[0]) != Roles::Broker;
        tracing::info!(?nodes, ?crash, "fault_crash");
        self.crashes += 1;
        match crash {
            Crash::Kill => self.cluster.kill_all(nodes).await,
            Crash::PowerLoss | Crash::Wipe => self.cluster.power_off(nodes).await,
        }
        for node in nodes {
            if crash == Crash::Wipe {
                self.cluster.wipe(*node);
            }
            self.schedule(Repair::Start(*node));
        }
    }

    /// Some faults end before any timeout notices them, others after all have expired.
    fn schedule(&mut self, repair: Repair) {
        let longest = Duration::from_millis(*pick(&mut self.random, &[300, 2500, 6000]));
        let due = self.shared.now() + self.random.duration(&(Duration::ZERO..=longest));
        self.repairs.entry(repair).or_insert(due);
    }

    fn record_leaders(&self) {
        let states = self.cluster.broker_ids().into_iter().flat_map(|broker| inspect::partitions(self.cluster, broker));
        // Topics that share a name each start in epoch 0.
        let states = states.filter(|state| !state.log.starts_with("scratch"));
        let leaders = states.filter_map(|state| Some((state.log, state.leader_epoch, state.leader?)));
        self.shared.history.borrow_mut().leaders.extend(leaders);
    }
}

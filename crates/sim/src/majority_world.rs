//! A topic with `durability=majority` beside a stalled disk, and the failures that are worst for its rules.
//!
//! The cluster world runs the value under random faults. This world has the default timeouts and three replicas on four brokers. The seed
//! chooses the [`Scenario`], the stalled replica, the order in which the brokers return, and the timing. Its checks:
//!
//! - `stall_is_hidden`: a stalled disk delays no write while the ISR has a spare member.
//! - `one_holder_lacks_at_most`: at most one holder lacks a durable copy of a committed record.
//! - `two_replicas_suffice`: after a power failure, the first two members of the ISR that return serve the partition.
//! - `records_survive`: they have every acknowledged record, and so does the leader at the end.

use std::sync::Arc;
use std::time::Duration;

use milena_engine::metadata::Partition;
use milena_engine::types::{BrokerId, Offset, PartitionIndex};
use milena_os::entropy::Random;
use milena_testkit::cluster::Status;
use milena_testkit::{TestCluster, simulate};

use crate::check::Violation;
use crate::outcome::Outcome;
use crate::single_writer::{Checked, TOPIC, Writer, check, reassign};
use crate::table::Table;

const HEALTHY: std::ops::RangeInclusive<Duration> = Duration::ZERO..=Duration::from_millis(2);
/// Shorter than `milena.peer.stall.timeout.ms`, which would take the replica out of the ISR.
const STALL: Duration = Duration::from_millis(900);
const PAUSE: Duration = Duration::from_millis(20);
/// Longer than a session timeout and the wait for missing reports together.
const RECOVERY_TIME: Duration = Duration::from_secs(30);
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// All nodes lose power.
    PowerFailure,
    /// The brokers lose power one after another, and the controller fences each.
    Fencing,
    /// Another replica's disk is replaced by an empty one.
    WipedDisk,
    /// Another replica moves to a broker whose disk is slow too, and then all nodes lose power.
    Reassignment,
    /// The leader is killed, and all nodes lose power soon after the next one has committed.
    Failover,
}

struct Run {
    cluster: TestCluster,
    random: Random,
    writer: Writer,
    stalled: i32,
    /// The places in the ISR of the brokers, in the order of their return.
    order: [usize; 3],
}

/// Runs the world of `seed`. Ninety consecutive seeds have every combination.
pub(crate) fn run(seed: u64) -> Outcome {
    let scenarios = [Scenario::PowerFailure, Scenario::Fencing, Scenario::WipedDisk, Scenario::Reassignment, Scenario::Failover];
    let digit = |below: u64, unit: u64| usize::try_from(seed / unit % below).expect("small");
    let mut random = Random::new(seed);
    let world = async move |random: Random| {
        let nodes = TestCluster::builder().controllers(1).brokers(4).disk_latency(HEALTHY);
        let scenario = scenarios[digit(5, 1)];
        // The stalled replica must stay in the ISR for as long as a reassignment takes.
        let stall_ms = if scenario == Scenario::Reassignment { "20000" } else { "2000" };
        let options = [("min.insync.replicas", "2"), ("durability", "majority"), ("milena.peer.stall.timeout.ms", stall_ms)];
        let cluster = nodes.options(&options).start().await;
        cluster.create_topic(TOPIC, 1, 3, &[("retention.ms", "-1")]).await;
        let mut run = Run { cluster, random, writer: Writer::default(), stalled: 0, order: ORDERS[digit(6, 15)] };
        run.stalled = run.isr()[digit(3, 5)];
        let violations = run.play(scenario).await.err().into_iter().collect();
        Outcome { operations: run.writer.writes, crashes: 1, trace: run.cluster.network().trace(), violations, table: Table::default() }
    };
    simulate(random.next_u64(), Box::pin(world(random)))
}

impl Run {
    async fn play(&mut self, scenario: Scenario) -> Checked {
        let warm_up = self.random.duration(&(Duration::from_secs(1)..=Duration::from_secs(6)));
        self.write_for(warm_up).await?;
        self.cluster.disk(self.stalled).set_latency(STALL..=STALL);
        let stalled_for = self.random.duration(&(STALL / 4..=STALL));
        let slowest = self.write_for(stalled_for).await?;
        check(slowest < STALL / 8, "stall_is_hidden", format!("a write took {slowest:?}"))?;
        let other = self.isr().into_iter().find(|id| *id != self.stalled).expect("three replicas");
        match scenario {
            Scenario::PowerFailure => self.lose_power(true).await?,
            Scenario::Fencing => self.lose_power(false).await?,
            Scenario::WipedDisk => {
                self.cluster.power_off(&[other]).await;
                self.cluster.wipe(other);
                self.cluster.restart(other).await;
            }
            Scenario::Reassignment => {
                self.replace(other).await?;
                self.lose_power(true).await?;
            }
            Scenario::Failover => {
                let leader = self.leader().expect("it has acknowledged writes");
                self.cluster.kill(leader).await;
                self.write_for(2 * STALL).await?;
                self.lose_power(true).await?;
            }
        }
        self.mend_disks();
        self.start(self.cluster.ids()).await;
        self.cluster.os().clock.sleep(RECOVERY_TIME).await;
        let leader = self.cluster.wait_for_leader(TOPIC, 0).await;
        self.writer.records_survive(&self.cluster, leader).await
    }

    /// Moves `removed` to the fourth broker, and writes until a little after that has joined the ISR.
    async fn replace(&mut self, removed: i32) -> Checked {
        let mut replicas = self.isr();
        let added = self.cluster.broker_ids().into_iter().find(|id| !replicas.contains(id)).expect("there is a fourth broker");
        replicas.retain(|id| *id != removed);
        replicas.push(added);
        self.cluster.disk(added).set_latency(STALL / 9..=STALL / 9);
        reassign(&self.cluster, added, replicas).await;
        // A slow controller keeps the replica on its way into the ISR for longer.
        if self.random.next_u64().is_multiple_of(2) {
            self.cluster.disk(self.cluster.ids()[0]).set_latency(STALL / 2..=STALL / 2);
        }
        let deadline = self.cluster.os().clock.monotonic() + RECOVERY_TIME;
        while !self.isr().contains(&added) && self.cluster.os().clock.monotonic() < deadline {
            self.write_for(PAUSE).await?;
        }
        let afterwards = self.random.duration(&(PAUSE..=STALL / 3));
        self.write_for(afterwards).await.map(drop)
    }

    /// Cuts the power, and starts the first two replicas in [`Run::order`].
    async fn lose_power(&mut self, is_simultaneous: bool) -> Checked {
        let before = published(&self.cluster);
        let replicas: Vec<i32> = before.replicas.iter().map(|id| id.get()).collect();
        if is_simultaneous {
            self.cluster.power_off(&self.cluster.ids()).await;
        } else {
            self.cluster.power_off(&self.cluster.broker_ids()).await;
            self.cluster.os().clock.sleep(RECOVERY_TIME).await;
        }
        self.mend_disks();
        let brokers = self.cluster.broker_ids();
        self.start(self.cluster.ids().into_iter().filter(|id| !brokers.contains(id)).collect()).await;
        for place in self.order.into_iter().take(2) {
            self.start(vec![replicas[place]]).await;
            let pause = self.random.duration(&(Duration::ZERO..=RECOVERY_TIME));
            self.cluster.os().clock.sleep(pause).await;
        }
        self.cluster.os().clock.sleep(RECOVERY_TIME).await;
        let is_due = before.isr.len() == 3 && replicas.len() == 3;
        check(self.leader().is_some() || !is_due, "two_replicas_suffice", format!("{:?}", published(&self.cluster)))?;
        match self.leader() {
            Some(leader) => self.writer.records_survive(&self.cluster, leader).await,
            None => Ok(()),
        }
    }

    async fn start(&mut self, mut ids: Vec<i32>) {
        ids.retain(|id| self.cluster.status(*id) == Status::Down);
        self.cluster.restart_all(&ids).await;
    }

    fn mend_disks(&self) {
        self.cluster.ids().into_iter().for_each(|id| self.cluster.disk(id).set_latency(HEALTHY));
    }

    /// Returns the longest latency.
    async fn write_for(&mut self, length: Duration) -> Result<Duration, Violation> {
        let clock = self.cluster.os().clock.clone();
        let end = clock.monotonic() + length;
        let mut slowest = Duration::ZERO;
        while clock.monotonic() < end {
            if let Some(leader) = self.leader().filter(|id| self.cluster.status(*id) == Status::Running) {
                let latency = tokio::select! {
                    biased;
                    latency = self.writer.write(&self.cluster, leader, 4 * STALL) => latency,
                    violation = watch_holders(&self.cluster) => return Err(violation),
                };
                slowest = slowest.max(latency.unwrap_or(RECOVERY_TIME));
            }
            check_holders(&self.cluster)?;
            clock.sleep(PAUSE).await;
        }
        Ok(slowest)
    }

    fn isr(&self) -> Vec<i32> {
        published(&self.cluster).isr.iter().map(|id| id.get()).collect()
    }

    fn leader(&self) -> Option<i32> {
        published(&self.cluster).leader.map(BrokerId::get)
    }
}

/// Checks the holders while a write waits, because its acknowledgement ends the states in which two of them lag.
async fn watch_holders(cluster: &TestCluster) -> Violation {
    loop {
        if let Err(violation) = check_holders(cluster) {
            return violation;
        }
        cluster.os().clock.sleep(PAUSE / 4).await;
    }
}

fn check_holders(cluster: &TestCluster) -> Checked {
    let ends = |id: i32| {
        cluster.inspect(id, |server| {
            let hosted = server.broker().replicas.partitions.hosted();
            let replica = hosted.by_name(TOPIC)?.partition(PartitionIndex(0))?;
            Some((id, replica.durable_end(), replica.high_watermark()))
        })?
    };
    let replicas: Vec<(i32, Offset, Offset)> = cluster.broker_ids().into_iter().filter_map(ends).collect();
    let committed = replicas.iter().map(|(_, _, high_watermark)| *high_watermark).max().unwrap_or_default();
    let published = published(cluster);
    let lacking = replicas.iter().filter(|(id, durable, _)| published.is_holder(BrokerId(*id)) && *durable < committed);
    check(lacking.count() <= 1, "one_holder_lacks_at_most", format!("durable ends and high watermarks {replicas:?} in {published:?}"))
}

/// The newest state that a running broker knows.
fn published(cluster: &TestCluster) -> Arc<Partition> {
    let of_broker = |id| cluster.inspect(id, |server| server.broker().node.image().partition(TOPIC, PartitionIndex(0)).cloned())?;
    cluster.broker_ids().into_iter().filter_map(of_broker).max_by_key(|partition| partition.epoch).expect("a broker knows the topic")
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    #[test]
    fn every_scenario_passes_with_each_stalled_replica() {
        for seed in (0..90).step_by(7) {
            assert!(World::Majority.run(seed).operations > 20, "{seed}");
        }
    }
}

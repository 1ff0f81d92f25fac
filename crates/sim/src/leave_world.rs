//! A follower that an operator takes out of the ISR (`milena.maintenance.leave.isr`), and the failure that is worst for each of its rules.
//!
//! The cluster world toggles the option under random faults, with `min.insync.replicas=2`. This world has the default timeouts, both usual
//! minimums, and checks on latency. The seed chooses the [`Scenario`], the minimum, the kind of slow disk and the timing.

use std::sync::Arc;
use std::time::Duration;

use milena_config::dynamic::LEAVE_ISR;
use milena_engine::metadata::Partition;
use milena_engine::types::PartitionIndex;
use milena_os::entropy::Random;
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_testkit::{TestCluster, simulate};

use crate::outcome::Outcome;
use crate::single_writer::{Checked, TOPIC, Writer, check, reassign};
use crate::table::Table;

/// Between two writes.
const PAUSE: Duration = Duration::from_millis(100);
const SLOW_WRITE: Duration = Duration::from_millis(300);
/// The time from the operator's request in which the writes must be fast again.
const LEAVE_TIME: Duration = Duration::from_secs(15);
/// The time from a second failure in which writes must resume.
const RESUME_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
enum Scenario {
    /// The two other replicas crash while the marked one is leaving, or soon after it has left.
    OthersCrash,
    /// The ISR cannot spare what is marked.
    TooManyMarked,
    /// The other follower's disk hangs after the marked one has left, while its node keeps sending heartbeats.
    OtherHangs,
    /// A reassignment adds a marked broker.
    Reassignment,
}

struct Run {
    cluster: TestCluster,
    random: Random,
    /// The marked follower's disk pauses now and then instead of being slow throughout.
    disk_pauses: bool,
    leader: i32,
    other: i32,
    marked: i32,
    writer: Writer,
}

/// Runs the world of `seed`. Sixteen consecutive seeds have every combination.
pub(crate) fn run(seed: u64) -> Outcome {
    let scenario = match seed % 4 {
        0 => Scenario::OthersCrash,
        1 => Scenario::TooManyMarked,
        2 => Scenario::OtherHangs,
        _ => Scenario::Reassignment,
    };
    let mut random = Random::new(seed);
    simulate(
        random.next_u64(),
        Box::pin(async {
            let min_isr = if seed % 8 < 4 { "2" } else { "1" };
            let nodes = TestCluster::builder().controllers(1).brokers(4).disk_latency(Duration::ZERO..=Duration::from_millis(2));
            let cluster = nodes.options(&[("min.insync.replicas", min_isr)]).start().await;
            cluster.create_topic(TOPIC, 1, 3, &[("retention.ms", "-1")]).await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            let followers: Vec<i32> = isr(&cluster).into_iter().filter(|id| *id != leader).collect();
            let disk_pauses = seed % 16 >= 8;
            let mut run =
                Run { cluster, random, disk_pauses, leader, other: followers[0], marked: followers[1], writer: Writer::default() };
            let checked = run.play(scenario).await;
            let violations = checked.err().into_iter().chain(run.records_survive().await.err()).collect();
            Outcome { operations: run.writer.writes, crashes: 0, trace: run.cluster.network().trace(), violations, table: Table::default() }
        }),
    )
}

/// The request that sets the option on `broker`, or deletes it.
pub(crate) fn marking(broker: i32, is_marked: bool) -> IncrementalAlterConfigsRequest {
    let value = is_marked.then(|| "true".to_owned());
    let configs = vec![AlterableConfig { name: LEAVE_ISR.to_owned(), config_operation: i8::from(!is_marked), value, ..Default::default() }];
    let resource = AlterConfigsResource { resource_type: 4, resource_name: broker.to_string(), configs, ..Default::default() };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

/// As the first broker that runs has it.
fn published(cluster: &TestCluster) -> Arc<Partition> {
    let of_broker = |id| cluster.inspect(id, |server| server.broker().node.image().partition(TOPIC, PartitionIndex(0)).cloned())?;
    cluster.broker_ids().into_iter().find_map(of_broker).expect("a broker runs and knows the topic")
}

fn isr(cluster: &TestCluster) -> Vec<i32> {
    published(cluster).isr.iter().map(|id| id.get()).collect()
}

impl Run {
    async fn play(&mut self, scenario: Scenario) -> Checked {
        self.write_for(Duration::from_secs(1)).await;
        self.mark(self.marked).await;
        match scenario {
            Scenario::OthersCrash => self.others_crash().await,
            Scenario::TooManyMarked => self.too_many_marked().await,
            Scenario::OtherHangs => self.other_hangs().await,
            Scenario::Reassignment => self.reassignment().await,
        }
    }

    async fn others_crash(&mut self) -> Checked {
        let delay = self.random.duration(&(Duration::from_secs(1)..=Duration::from_secs(8)));
        self.write_for(delay).await;
        self.cluster.block(self.leader, self.marked);
        self.write(Duration::from_millis(500)).await;
        let others = [self.leader, self.other];
        self.cluster.kill_all(&others).await;
        self.cluster.heal();
        self.cluster.os().clock.sleep(Duration::from_secs(12)).await;
        self.cluster.restart_all(&others).await;
        Ok(())
    }

    async fn too_many_marked(&mut self) -> Checked {
        self.mark(self.other).await;
        for _ in 0..LEAVE_TIME.as_secs() {
            self.write_for(Duration::from_secs(1)).await;
            let isr = isr(&self.cluster);
            check(isr.len() == 3, "isr_keeps_its_floor", format!("the ISR is {isr:?}, although it can spare neither marked follower"))?;
        }
        Ok(())
    }

    async fn other_hangs(&mut self) -> Checked {
        self.write_for(LEAVE_TIME).await;
        let slowest = self.write_for(Duration::from_secs(4)).await;
        check(slowest < SLOW_WRITE / 3, "latency_recovers", format!("a write took {slowest:?} with the ISR {:?}", isr(&self.cluster)))?;
        let hang = 2 * RESUME_TIME;
        self.cluster.disk(self.other).set_latency(hang..=hang);
        let latency = self.write(RESUME_TIME).await;
        self.cluster.disk(self.other).set_latency(Duration::ZERO..=Duration::ZERO);
        check(latency.is_some(), "writes_resume", format!("no write beside a hung member, with the ISR {:?}", isr(&self.cluster)))
    }

    async fn reassignment(&mut self) -> Checked {
        let replicas = isr(&self.cluster);
        let added = self.cluster.broker_ids().into_iter().find(|id| !replicas.contains(id)).expect("there is a fourth broker");
        self.mark(added).await;
        reassign(&self.cluster, self.leader, vec![self.leader, self.other, added]).await;
        self.write_for(LEAVE_TIME).await;
        let state = published(&self.cluster);
        check(state.adding.is_empty() && state.replicas.iter().any(|id| id.get() == added), "reassignment_completes", format!("{state:?}"))
    }

    async fn mark(&self, broker: i32) {
        let response = self.cluster.client(broker).await.call(&marking(broker, true), 1).await.expect("the broker responds");
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    /// Keeps the marked follower's disk slow meanwhile. Returns the longest latency.
    async fn write_for(&mut self, length: Duration) -> Duration {
        let clock = self.cluster.os().clock.clone();
        let end = clock.monotonic() + length;
        let mut slowest = Duration::ZERO;
        while clock.monotonic() < end {
            let is_slow = !self.disk_pauses || clock.monotonic().as_secs().is_multiple_of(3);
            let latency = if is_slow { SLOW_WRITE } else { Duration::ZERO };
            self.cluster.disk(self.marked).set_latency(latency / 2..=latency);
            slowest = slowest.max(self.write(RESUME_TIME).await.unwrap_or(RESUME_TIME));
            clock.sleep(PAUSE).await;
        }
        slowest
    }

    /// Returns the latency, or `None` if the write is not acknowledged within `limit`.
    async fn write(&mut self, limit: Duration) -> Option<Duration> {
        self.writer.write(&self.cluster, self.leader, limit).await
    }

    async fn records_survive(&mut self) -> Checked {
        self.cluster.disk(self.marked).set_latency(Duration::ZERO..=Duration::ZERO);
        self.cluster.os().clock.sleep(RESUME_TIME).await;
        let leader = self.cluster.wait_for_leader(TOPIC, 0).await;
        self.writer.records_survive(&self.cluster, leader).await
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    #[test]
    fn every_scenario_passes_with_both_minimums() {
        for seed in (0..4).chain(12..16) {
            assert!(World::Leave.run(seed).operations > 3, "{seed}");
        }
    }
}

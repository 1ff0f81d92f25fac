//! A sweep of damage to every kind of file that a node writes.
//!
//! Each seed damages one kind of file on one stopped node, restarts the node and makes it lead. Then it runs retention, compaction and the
//! scrub. The kinds come from listing the node's directories (`cases`), so a new file is swept without a change here. The checks:
//!
//! - `intact_replicas_keep_all`: the other replicas serve exactly what was acknowledged, and delete what has expired.
//! - `reads_are_right`: the damaged node serves the same or an error, even before a scrub.
//! - `healthy_means_equal`: if no broker reports a problem after a scrub, the damaged node serves everything.
//! - `recovers`: the cluster becomes healthy. A node that refuses to start or exits gets a new disk, as the manual advises.

mod cases;
mod workload;

use std::path::Path;
use std::time::Duration;

use milena_admin::storage::StorageRequest;
use milena_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use milena_protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use milena_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use milena_testkit::cluster::{LOG_DIR, Status};
use milena_testkit::{TestCluster, simulate, simulation};

use self::workload::{DAY_MS, OLD_BELOW, TIMED, TOPICS, Workload, call};
use crate::check::{Violation, erased_files_are_closed};
use crate::outcome::Outcome;
use crate::table::Table;

/// The node that is damaged: a leader that is also a voter, a follower that is only a broker, and a voter that is only a controller.
const VICTIMS: [i32; 3] = [1, 4, 3];
const BROKERS: [i32; 3] = [1, 2, 4];
/// Each victim is stopped cleanly or loses power.
const SCENARIOS: u64 = 2 * VICTIMS.len() as u64;
/// The seeds below this run every case. Later ones repeat the cases with other bits.
pub const SEEDS: u64 = SCENARIOS * 900;
/// A prime above the number of cases, so that any range of seeds is spread over all files.
const SHUFFLE: usize = 7919;
/// How long each step of the recovery may take.
const PATIENCE: Duration = Duration::from_secs(20);

const OPTIONS: [(&str, &str); 13] = [
    ("min.insync.replicas", "2"),
    ("broker.heartbeat.interval.ms", "500"),
    ("broker.session.timeout.ms", "1500"),
    ("replica.lag.time.max.ms", "2000"),
    ("transaction.state.log.num.partitions", "1"),
    ("log.index.interval.bytes", "50"),
    ("log.cleaner.backoff.ms", "500"),
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "500"),
    ("log.segment.delete.delay.ms", "500"),
    ("milena.journal.bytes", "8388608"),
    ("metadata.log.max.record.bytes.between.snapshots", "2000"),
    ("auto.leader.rebalance.enable", "false"),
];

struct Run {
    cluster: TestCluster,
    workload: Workload,
    victim: i32,
    /// Describes the case in each violation.
    case: String,
    violations: Vec<Violation>,
}

/// Runs the case of `seed`.
pub(crate) fn run(seed: u64) -> Outcome {
    // Every case of a scenario must see the same files.
    simulate(seed % SCENARIOS, Box::pin(run_case(seed)))
}

async fn run_case(seed: u64) -> Outcome {
    simulation::set_step(Duration::from_millis(10));
    let cluster = TestCluster::builder().combined(2).controllers(1).brokers(1).options(&OPTIONS).start().await;
    let (victim, is_clean) = (VICTIMS[(seed % SCENARIOS / 2) as usize], seed.is_multiple_of(2));
    let mut run = Run { cluster, workload: Workload::default(), victim, case: String::new(), violations: Vec::new() };
    let backup = run.fill().await;
    if is_clean {
        run.cluster.stop(victim).await
    } else {
        run.cluster.power_off(&[victim]).await
    }
    let tree = cases::read_tree(&run.cluster, victim);
    let (cases, number) = (cases::list(&tree, &backup), usize::try_from(seed / SCENARIOS).unwrap_or_default());
    assert!(cases.len() as u64 <= SEEDS / SCENARIOS, "{} cases need more seeds", cases.len());
    let case = &cases[number % cases.len() * SHUFFLE % cases.len()];
    run.case = format!("{:?} of {:?} on node {victim}, {}", case.harm, case.paths, if is_clean { "stopped" } else { "powered off" });
    tracing::info!(case = run.case, cases = cases.len(), "fault_damage");
    case.apply(&run.cluster, victim, (&tree, &backup), number / cases.len());
    run.recover().await;
    run.violations.extend(erased_files_are_closed::check_cluster(&run.cluster).await);
    let trace = run.cluster.network().trace();
    Outcome {
        operations: run.workload.requests(),
        crashes: u64::from(!is_clean),
        trace,
        violations: run.violations,
        table: Table::default(),
    }
}

impl Run {
    /// Writes across a restart of the victim and two leader epochs. Returns the victim's files at that restart.
    async fn fill(&mut self) -> cases::Tree {
        Workload::create_topics(&self.cluster).await;
        self.workload.write(&self.cluster, OLD_BELOW).await;
        self.cluster.ids().into_iter().for_each(|node| self.cluster.jump_clock(node, 6 * DAY_MS));
        self.workload.write(&self.cluster, 8 - OLD_BELOW).await;
        self.cluster.stop(self.victim).await;
        let backup = cases::read_tree(&self.cluster, self.victim);
        self.cluster.restart(self.victim).await;
        assert!(self.wait(async |run| run.is_in_sync().await).await && self.hand_partitions_to(1).await, "the intact cluster is healthy");
        self.workload.write(&self.cluster, 8).await;
        self.workload.delete_records(&self.cluster).await;
        self.sleep(Duration::from_secs(1)).await;
        self.workload.write(&self.cluster, 2).await;
        backup
    }

    async fn recover(&mut self) {
        self.cluster.begin_start(self.victim);
        let has_started = self.wait(async |run| run.cluster.status(run.victim) != Status::Starting).await;
        if !has_started {
            self.violate("recovers", "the node neither starts nor fails".to_owned());
            self.cluster.kill(self.victim).await;
        }
        self.replace_failed_disk().await;
        self.wait(async |run| run.is_in_sync().await).await;
        let leads = if BROKERS.contains(&self.victim) { self.hand_partitions_to(self.victim).await } else { self.hand_quorum_over().await };
        tracing::info!(leads, "victim_elected");
        self.sleep(Duration::from_secs(1)).await;
        self.check_reads(false).await;
        self.replace_failed_disk().await;
        self.workload.write(&self.cluster, 4).await;
        self.cluster.ids().into_iter().for_each(|node| self.cluster.jump_clock(node, 2 * DAY_MS));
        self.sleep(Duration::from_secs(2)).await;
        for broker in BROKERS {
            self.cluster.storage(broker, &StorageRequest::Scrub { topic: None }).await;
        }
        let is_healthy = self.wait(async |run| run.problem().await.is_none()).await;
        if !is_healthy {
            self.violate("recovers", self.problem().await.unwrap_or_default());
        }
        self.check_reads(true).await;
        if is_healthy && BROKERS.contains(&self.victim) {
            self.check_whole("healthy_means_equal", self.victim, true).await;
        }
        let has_expired = |run: &Self, node| workload::log_start(&run.cluster, node, TIMED).is_some_and(|start| start > OLD_BELOW / 2);
        let is_done = |run: &Self, node| has_expired(run, node) || (node == run.victim && run.has_joined_segments());
        if is_healthy && !self.wait(async |run| BROKERS.into_iter().all(|node| is_done(run, node))).await {
            self.violate("intact_replicas_keep_all", "retention has not deleted the expired records".to_owned());
        }
    }

    /// Whether a repair has put expired records into one segment with younger ones, so that they expire later.
    fn has_joined_segments(&self) -> bool {
        let names = self.cluster.disk(self.victim).peek_names(&Path::new(LOG_DIR).join(format!("{TIMED}-0")));
        let bases = names.iter().filter_map(|name| name.strip_suffix(".log")?.parse::<i64>().ok());
        bases.filter(|base| *base > OLD_BELOW / 2).all(|base| base > OLD_BELOW)
    }

    async fn replace_failed_disk(&mut self) {
        if let status @ (Status::Failed(_) | Status::Down) = self.cluster.status(self.victim) {
            tracing::info!(?status, "victim_replaced");
            self.cluster.kill(self.victim).await;
            self.cluster.wipe(self.victim);
            self.cluster.restart(self.victim).await;
        }
    }

    async fn check_reads(&mut self, has_aged: bool) {
        for node in BROKERS {
            if node != self.victim {
                self.check_whole("intact_replicas_keep_all", node, has_aged).await;
                continue;
            }
            for topic in TOPICS {
                let read = workload::read(&self.cluster, node, topic, workload::log_end(&self.cluster, topic)).await;
                if let Some(difference) = read.ok().and_then(|found| self.workload.difference(&found, &[topic], has_aged)) {
                    self.violate("reads_are_right", difference);
                }
            }
        }
    }

    async fn check_whole(&mut self, invariant: &'static str, node: i32, has_aged: bool) {
        for topic in TOPICS {
            let read = async |run: &Self| workload::read(&run.cluster, node, topic, workload::log_end(&run.cluster, topic)).await;
            // A follower learns the high watermark with its next fetch.
            self.wait(async |run| read(run).await.is_ok()).await;
            let wrong = read(self).await.map_or_else(Some, |found| self.workload.difference(&found, &[topic], has_aged));
            if let Some(wrong) = wrong {
                self.violate(invariant, format!("node {node}, {topic}: {wrong}"));
            }
        }
    }

    /// What `milena cluster status` would report, or that a scrub is still running.
    async fn problem(&self) -> Option<String> {
        if let Some(node) = self.cluster.ids().into_iter().find(|node| self.cluster.status(*node) != Status::Running) {
            return Some(format!("node {node} is {:?}", self.cluster.status(node)));
        }
        for broker in BROKERS {
            let Some(report) = self.cluster.storage(broker, &StorageRequest::Describe).await else {
                return Some(format!("no report from {broker}"));
            };
            if report.scrub.completed < report.scrub.requested || !report.replicas.is_empty() || !report.unconfirmed_starts.is_empty() {
                return Some(format!("node {broker}: {:?} {:?} {:?}", report.scrub, report.replicas, report.unconfirmed_starts));
            }
        }
        (!self.is_in_sync().await).then(|| "a replica is out of sync".to_owned())
    }

    async fn is_in_sync(&self) -> bool {
        let topics = self.cluster.metadata(2, &TOPICS).await.map(|metadata| metadata.topics).unwrap_or_default();
        topics.iter().flat_map(|topic| &topic.partitions).filter(|partition| partition.isr_nodes.len() == BROKERS.len()).count()
            == TOPICS.len()
    }

    /// Returns whether `node` leads the workload's partitions.
    async fn hand_partitions_to(&self, node: i32) -> bool {
        let mut replicas = BROKERS.to_vec();
        replicas.sort_by_key(|id| *id != node);
        let partitions = vec![ReassignablePartition { replicas: Some(replicas), ..Default::default() }];
        let topic = |name: &str| ReassignableTopic { name: name.to_owned(), partitions: partitions.clone(), ..Default::default() };
        let topics = TOPICS.into_iter().chain(["__transaction_state"]).map(topic).collect();
        let reassign = AlterPartitionReassignmentsRequest { timeout_ms: 5000, topics, ..Default::default() };
        let elect = ElectLeadersRequest { topic_partitions: None, timeout_ms: 5000, ..Default::default() };
        let leads = async |run: &Self| {
            call(&run.cluster, 2, &reassign, 0).await;
            call(&run.cluster, 2, &elect, 2).await;
            let metadata = run.cluster.metadata(node, &TOPICS).await;
            metadata.is_some_and(|it| it.topics.iter().all(|topic| topic.partitions.iter().any(|partition| partition.leader_id == node)))
        };
        self.wait(leads).await
    }

    /// Restarts the quorum's leader until the victim has that role, and returns whether it has.
    async fn hand_quorum_over(&mut self) -> bool {
        let partitions = vec![PartitionData::default()];
        let topics = vec![TopicData { topic_name: "__cluster_metadata".to_owned(), partitions, ..Default::default() }];
        let request = DescribeQuorumRequest { topics, ..Default::default() };
        for _ in 0..6 {
            let asking = async || {
                let partition = call(&self.cluster, 4, &request, 1).await?.topics.pop()?.partitions.pop()?;
                (partition.error_code == 0).then_some(partition.leader_id)
            };
            let leader = self.cluster.wait_for("the quorum's leader", asking).await;
            if leader == self.victim {
                return true;
            }
            self.cluster.stop(leader).await;
            self.cluster.restart(leader).await;
            self.wait(async |run| run.is_in_sync().await).await;
        }
        false
    }

    /// Returns whether `is_met` became true in time.
    async fn wait(&self, mut is_met: impl AsyncFnMut(&Self) -> bool) -> bool {
        let polling = async {
            while !is_met(self).await {
                self.sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::time::timeout(PATIENCE, polling).await.is_ok()
    }

    async fn sleep(&self, time: Duration) {
        self.cluster.os().clock.sleep(time).await;
    }

    fn violate(&mut self, invariant: &'static str, what: String) {
        self.violations.push(Violation { invariant, what: format!("{what} ({})", self.case) });
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    #[test]
    fn a_sample_of_seeds_is_clean() {
        for seed in [0, 1, 2, 1801, 3602, 5399] {
            assert!(World::Damage.run(seed).operations > 0, "seed {seed}");
        }
    }
}

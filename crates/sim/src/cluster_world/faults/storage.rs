//! The faults that damage stored data, and the check that it has been repaired.
//!
//! Damage counts as a loss of data, so it waits until the cluster is healthy and a scrub has found the earlier damage repaired. An
//! intact copy of every committed record therefore always exists.

use std::time::Duration;

use milena_admin::storage::{StorageReport, StorageRequest};
use milena_testkit::cluster::{Roles, Status};

use super::{Crash, Faults, Repair, TICK};
use crate::cluster_world::history::PARTITIONS;
use crate::cluster_world::plan::Mode;
use crate::cluster_world::{inspect, pick};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
const SCRUB_POLLS: u32 = 30;

impl Faults<'_> {
    pub(super) async fn inject_damage(&mut self, node: i32) {
        if self.plan.mode == Mode::Lossy || !self.has_recovered().await {
            return;
        }
        match self.random.below(13) {
            0..3 => self.damage_stopped(node).await,
            3..7 => self.damage_with_laggard(node).await,
            7..9 => self.damage_last_to_stop(node).await,
            9..11 if self.cluster.status(node) == Status::Running => {
                self.damage.rot(self.cluster, node);
                self.note_damage(node);
            }
            // Under `page-cache`, recovery cannot tell damage to unsynced records from a torn write, and cuts every replica.
            _ if self.plan.mode == Mode::PowerSafe && inspect::health(self.cluster).is_ok() => self.damage_every_replica().await,
            _ => {}
        }
    }

    /// Whether no earlier loss of data remains.
    async fn has_recovered(&mut self) -> bool {
        let may_lack_data = self.data_lost || self.plan.mode == Mode::Majority;
        self.broken_disks.is_empty() && (!may_lack_data || (inspect::health(self.cluster).is_ok() && self.verify().await.is_ok()))
    }

    async fn damage_stopped(&mut self, node: i32) {
        if self.random.chance(400) {
            self.stop_cleanly(node, Duration::from_secs(3)).await;
        }
        let crash = if self.random.chance(500) { Crash::Kill } else { Crash::PowerLoss };
        self.take_down(&[node], crash).await;
        self.damage_files(node);
    }

    async fn stop_cleanly(&mut self, node: i32, timeout: Duration) {
        if self.cluster.status(node) == Status::Running {
            self.repairs.remove(&Repair::Start(node));
            self.cluster.begin_stop(node);
            let deadline = self.shared.now() + timeout;
            while self.cluster.status(node) != Status::Down && self.shared.now() < deadline {
                self.tick().await;
            }
        }
    }

    /// The other brokers crash, and then `victim` stops cleanly and is damaged. The controller still trusts it more than any other replica.
    async fn damage_last_to_stop(&mut self, victim: i32) {
        let others: Vec<i32> = self.cluster.broker_ids().into_iter().filter(|id| *id != victim).collect();
        self.take_down(&others, Crash::Kill).await;
        others.iter().for_each(|id| _ = self.repairs.remove(&Repair::Start(*id)));
        self.stop_cleanly(victim, Duration::from_secs(10)).await;
        self.take_down(&[victim], Crash::Kill).await;
        self.damage_files(victim);
        self.repairs.insert(Repair::Start(victim), self.shared.now());
        others.into_iter().for_each(|id| self.schedule(Repair::Start(id)));
        self.wait(Duration::from_secs(2)).await;
    }

    /// One node falls behind, all crash, and `victim` is damaged. The victim and the laggard return long before the others.
    async fn damage_with_laggard(&mut self, victim: i32) {
        let others: Vec<i32> = self.cluster.ids().into_iter().filter(|id| *id != victim).collect();
        let laggard = *pick(&mut self.random, &others);
        self.take_down(&[laggard], Crash::Kill).await;
        self.repairs.remove(&Repair::Start(laggard));
        self.wait(Duration::from_millis(self.plan.session_timeout_ms + 700)).await;
        let nodes = self.cluster.ids();
        self.take_down(&nodes, Crash::Kill).await;
        self.damage_files(victim);
        let now = self.shared.now();
        for id in nodes {
            let is_early = id == victim || id == laggard || (self.cluster.roles(id) == Roles::Controller && self.random.chance(700));
            self.repairs.insert(Repair::Start(id), if is_early { now } else { now + Duration::from_secs(4) });
        }
        self.wait(Duration::from_secs(2)).await;
    }

    fn damage_files(&mut self, node: i32) {
        let roles = self.cluster.roles(node);
        if self.may_wipe(node) && (roles == Roles::Controller || self.random.chance(450)) {
            self.voter_wiped |= roles != Roles::Broker;
            self.damage.hit_metadata(self.cluster, node);
        }
        self.damage.hit_partitions(self.cluster, node);
        self.note_damage(node);
    }

    /// A crash may follow, so that recovery is the first to meet the damage.
    async fn damage_every_replica(&mut self) {
        let name = format!("{}-{}", PARTITIONS[0].0, PARTITIONS[0].1);
        let Some(state) = inspect::partitions(self.cluster, self.cluster.broker_ids()[0]).into_iter().find(|it| it.log == name) else {
            return;
        };
        // A running follower can lack the newest records.
        let committed = state.replicas.iter().map(|id| inspect::high_watermark(self.cluster, *id, PARTITIONS[0])).min().unwrap_or(0);
        for node in self.damage.rot_everywhere(self.cluster, &state.replicas, committed) {
            self.note_damage(node);
        }
        if self.random.chance(600) {
            self.take_down(&state.replicas, Crash::Kill).await;
        }
    }

    fn note_damage(&mut self, node: i32) {
        self.data_lost = true;
        self.damaged.extend((self.cluster.roles(node) != Roles::Controller).then_some(node));
    }

    /// Scrubs the nodes that were damaged, and succeeds if no broker reports a problem.
    pub(super) async fn verify(&mut self) -> Result<(), String> {
        for node in self.damaged.clone() {
            self.scrub(node).await.ok_or_else(|| format!("the scrub of node {node} does not complete"))?;
        }
        for node in self.cluster.broker_ids() {
            let report = self.ask(node, &StorageRequest::Describe).await.ok_or_else(|| format!("node {node} gives no report"))?;
            if let Some(replica) = report.replicas.first() {
                return Err(format!("node {node} reports {replica:?}"));
            }
        }
        self.damaged.clear();
        Ok(())
    }

    async fn scrub(&self, node: i32) -> Option<()> {
        let queued = self.ask(node, &StorageRequest::Scrub { topic: None }).await?.scrub;
        for _ in 0..SCRUB_POLLS * if self.shared.finishing.get() { 20 } else { 1 } {
            self.shared.os.clock.sleep(TICK).await;
            let progress = self.ask(node, &StorageRequest::Describe).await?.scrub;
            if progress.completed >= queued.requested {
                return (progress.broker_epoch == queued.broker_epoch && progress.failures == queued.failures).then_some(());
            }
        }
        None
    }

    /// Does what an operator must do after a loss of data, for the replicas to converge.
    ///
    /// Within the promise of the durability mode, that is only a hole that reaches into records that were never replicated. The checks still require
    /// every acknowledged record.
    pub(super) async fn accept_losses(&self) {
        for node in self.cluster.broker_ids() {
            for replica in self.ask(node, &StorageRequest::Describe).await.map(|report| report.replicas).unwrap_or_default() {
                let is_uncommitted = !replica.holes.is_empty() && replica.holes.iter().all(|hole| hole.end > replica.high_watermark);
                if is_uncommitted || (self.plan.mode == Mode::Lossy && (replica.refused.is_some() || !replica.holes.is_empty())) {
                    self.shared.has_gaps.set(true);
                    self.ask(node, &StorageRequest::AcceptLoss { topic: replica.topic, partition: replica.partition }).await;
                }
            }
        }
    }

    async fn ask(&self, node: i32, request: &StorageRequest) -> Option<StorageReport> {
        tokio::time::timeout(REQUEST_TIMEOUT, self.cluster.storage(node, request)).await.ok()?
    }
}

//! Brings a thread's tasks in line with its assignment. An assigned task is leased, restored and then run.

use std::collections::BTreeMap;
use std::time::Duration;

use fjall::Slice;
use milena_client::{CommittedOffset, Rebalance, RebalanceKind, SeekTo, TopicPartition};
use milena_support::{CollectByInsert, lock};
use tokio::time::Instant;

use super::Worker;
use super::offsets::Starts;
use crate::runtime::active::ActiveTask;
use crate::runtime::changelogs::Replica;
use crate::runtime::queries::Locations;
use crate::runtime::retention::Retention;
use crate::runtime::{tombstones, usage};
use crate::store::{Lease, Role};
use crate::task::{Task, TaskId, caught};
use crate::topology::{TableInput, TopicKind};
use crate::{Error, ErrorKind, Result};

/// The least time between two requests to hand over warm-up tasks.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(5);

/// A task whose stores follow their changelogs.
pub(super) struct Follower {
    lease: Lease,
    pub(super) changelogs: Vec<TopicPartition>,
    /// For a task that will run once restored, its input partitions with their committed offsets. `None` for a standby.
    inputs: Option<BTreeMap<TopicPartition, Option<CommittedOffset>>>,
    /// See [`Starts::repeats_until`].
    repeats_until: BTreeMap<TopicPartition, i64>,
    retention: Retention,
}

struct Deletions {
    table: TableInput,
    keys: Vec<Slice>,
}

impl Follower {
    pub(super) fn is_restoring(&self) -> bool {
        self.inputs.is_some()
    }
}

impl Worker {
    pub(super) async fn on_rebalance(&mut self, rebalance: &Rebalance) -> Result<()> {
        self.reconciled = false;
        let tasks = Vec::from_iter(rebalance.partitions().iter().map(|partition| self.instance.task_of(partition)));
        match rebalance.kind() {
            RebalanceKind::Assigned => self.on_assigned(rebalance.partitions(), &tasks).await,
            RebalanceKind::Revoked => {
                // Forgotten before the commit, which may fail. The assignor moves whole tasks.
                self.assigned.retain(|task, _| !tasks.contains(&Some(*task)));
                self.commit().await?;
                self.running.retain(|task, _| self.assigned.contains_key(task));
                self.drop_followers(&|id, follower| follower.is_restoring() && tasks.contains(&Some(id)))
            }
            _ => {
                tracing::warn!(thread = self.index, "tasks_lost");
                self.assigned.clear();
                self.share = None;
                self.roll_back().await
            }
        }
    }

    async fn on_assigned(&mut self, added: &[TopicPartition], tasks: &[Option<TaskId>]) -> Result<()> {
        let assignment = lock(&self.membership.received).take().unwrap_or_default();
        if let Some(message) = assignment.error {
            return Err(Error::new(ErrorKind::Topic, message));
        }
        let mut has_grown = false;
        for (partition, task) in added.iter().zip(tasks) {
            let unknown = || Error::new(ErrorKind::Topology, format!("the group assigned {partition}, which this topology does not read"));
            let task = task.ok_or_else(unknown)?;
            has_grown |= self.running.contains_key(&task) || self.followers.get(&task).is_some_and(Follower::is_restoring);
            self.assigned.entry(task).or_default().insert(partition.clone());
        }
        let (active, standby) = (Vec::from_iter(self.assigned.keys().map(TaskId::to_string)), assignment.share.standby.len());
        tracing::info!(thread = self.index, ?active, standby, "tasks_assigned");
        self.instance.environment.counters.rebalances.add(1);
        *lock(&self.instance.locations) = Locations::new(assignment.hosts, assignment.local.unwrap_or_default());
        self.share = Some(assignment.share);
        self.consumer.pause(added)?;
        // A task's partitions are fixed when it starts.
        if has_grown {
            self.commit().await?;
            self.roll_back().await?;
        }
        Ok(())
    }

    /// Starts to follow the changelogs of the tasks that are new, and drops the standbys that are no longer wanted.
    pub(super) async fn reconcile(&mut self) -> Result<()> {
        // Connecting first ends a transaction of this thread's previous incarnation, which the lookups below would wait for.
        self.writer.connect().await?;
        let graph = self.instance.environment.graph.clone();
        let mut standbys = self.share.as_ref().map(|share| share.standby.clone()).unwrap_or_default();
        standbys.retain(|task| !self.assigned.contains_key(task) && task.subtopology < graph.subtopologies.len());
        self.drop_followers(&|id, follower| !follower.is_restoring() && !standbys.contains(&id))?;
        let wanted = self.assigned.keys().chain(&standbys);
        let missing = Vec::from_iter(wanted.filter(|task| !self.running.contains_key(task) && !self.followers.contains_key(task)).copied());
        let mut leases = Vec::new();
        for task in &missing {
            leases.extend(
                self.instance.directory.lease(&graph.subtopologies[task.subtopology].stores, task.partition)?.map(|lease| (*task, lease)),
            );
        }
        // Another thread of this instance may not have let go of a task yet. The next step tries again.
        let is_complete = leases.len() == missing.len();
        if !leases.is_empty() {
            // The lookups can take as long as another instance's transaction, which should not hold back finished work.
            self.commit().await?;
            self.follow(leases).await?;
        }
        self.reconciled = is_complete;
        Ok(())
    }

    async fn follow(&mut self, leases: Vec<(TaskId, Lease)>) -> Result<()> {
        let environment = self.instance.environment.clone();
        let inputs = Vec::from_iter(leases.iter().filter_map(|(task, _)| self.assigned.get(task)).flatten().cloned());
        let Starts { committed, mut repeats_until } = self.starting_offsets(&inputs).await?;
        let (mut replicas, mut followers) = (Vec::new(), Vec::new());
        for (task, lease) in leases {
            let mut changelogs = Vec::new();
            for (store, backend) in &lease.backends {
                if let Some(topic) = environment.graph.stores[*store].changelog {
                    changelogs.push(TopicPartition::new(&environment.topics[topic], task.partition));
                    replicas.push(Replica { backend: backend.clone(), topic, partitions: changelogs[changelogs.len() - 1..].to_vec() });
                } else if backend.has_failed() {
                    tracing::warn!(store = backend.name(), "store_without_changelog_cleared");
                    backend.reset("")?;
                }
            }
            let with_offset = |partition: &TopicPartition| (partition.clone(), committed.get(partition).cloned());
            let inputs = self.assigned.get(&task).map(|partitions| partitions.iter().map(with_offset).collect_by_insert());
            let repeats_until =
                repeats_until.extract_if(.., |partition, _| self.instance.task_of(partition) == Some(task)).collect_by_insert();
            followers.push((task, Follower { lease, changelogs, inputs, repeats_until, retention: Retention::default() }));
        }
        // Registered first, so that a rollback after a failure below stops following them all.
        let added = Vec::from_iter(followers.iter().map(|(task, _)| *task));
        self.followers.extend(followers);
        self.changelogs.follow(&self.admin, &self.instance, replicas).await?;
        for (task, follower) in self.followers.iter_mut().filter(|(task, _)| added.contains(task)) {
            let Some(inputs) = &follower.inputs else { continue };
            let metadata = Vec::from_iter(inputs.values().flatten().map(|committed| committed.metadata.as_str()));
            follower.retention = Retention::check(&self.instance, &self.changelogs, &follower.lease, task.partition, &metadata)?;
        }
        Ok(())
    }

    /// Runs the tasks whose stores have caught up.
    pub(super) async fn start_restored(&mut self) -> Result<()> {
        if !self.followers.values().any(Follower::is_restoring) {
            return Ok(());
        }
        let remaining = self.changelogs.remaining();
        let is_ready =
            |follower: &Follower| follower.is_restoring() && follower.changelogs.iter().all(|partition| remaining[partition] == 0);
        for id in Vec::from_iter(self.followers.iter().filter(|(_, follower)| is_ready(follower)).map(|(id, _)| *id)) {
            let Follower { lease, changelogs, inputs, repeats_until, retention } = self.followers.remove(&id).expect("listed above");
            let inputs = inputs.expect("the task is restoring");
            self.changelogs.unfollow(&changelogs)?;
            let missed = self.missed_deletions(id, &lease, &inputs).await?;
            self.check_to_table_inputs(&inputs).await?;
            for (partition, committed) in &inputs {
                match committed {
                    Some(committed) => self.consumer.seek(partition, SeekTo::Offset(committed.offset))?,
                    // Whatever `auto.offset.reset` says, the application's own records must not be skipped.
                    None if self.is_repartition(partition) => self.consumer.seek(partition, SeekTo::Beginning)?,
                    None => {}
                }
            }
            lease.set_role(Role::Active);
            let _runtime = self.instance.environment.application_runtime.enter();
            let task = caught(|| Ok(Task::new(id, self.instance.environment.clone(), &lease.backends, self.outbox.clone(), &self.wake)))?;
            let mut active = ActiveTask::start(&self.instance, task, (lease, retention), &inputs)?;
            active.expect_repeats(repeats_until);
            for Deletions { table, keys } in missed {
                tombstones::apply(&active.task, &table, keys)?;
            }
            active.regulate(&self.consumer)?;
            self.running.insert(id, active);
            tracing::info!(thread = self.index, task = %id, "task_running");
        }
        self.send().await
    }

    /// The deletions that compaction has removed before the input tables of the restored task `id` read them.
    async fn missed_deletions(
        &mut self,
        id: TaskId,
        lease: &Lease,
        inputs: &BTreeMap<TopicPartition, Option<CommittedOffset>>,
    ) -> Result<Vec<Deletions>> {
        let environment = self.instance.environment.clone();
        let mut missed = Vec::new();
        let admin = self.admin.clone();
        for input in &environment.graph.table_inputs {
            let Some((_, backend)) = lease.backends.iter().find(|(store, _)| *store == input.store) else { continue };
            let partition = TopicPartition::new(&environment.topics[input.topic], id.partition);
            let Some(Some(committed)) = inputs.get(&partition) else { continue };
            let source = tombstones::Input { environment: &environment, partition, committed: committed.offset };
            let has_inherited_rows = tombstones::has_inherited_rows(backend, Some(committed))?;
            let table = tombstones::Table { source, input, backend, has_inherited_rows };
            let keys = table.deleted_keys(&admin, async || self.keep_polling().await).await?;
            missed.push(Deletions { table: input.clone(), keys });
        }
        Ok(missed)
    }

    /// Warns of the `inputs` of `to_table` from which compaction may have removed unread tombstones.
    async fn check_to_table_inputs(&mut self, inputs: &BTreeMap<TopicPartition, Option<CommittedOffset>>) -> Result<()> {
        let (environment, admin) = (self.instance.environment.clone(), self.admin.clone());
        let graph = &environment.graph;
        for (partition, committed) in inputs {
            let Some(topic) = environment.topics.iter().position(|name| name == partition.topic()) else { continue };
            let is_unchecked = !graph.is_internal(topic) && graph.table_inputs.iter().all(|input| input.topic != topic);
            let feeds_table = is_unchecked && graph.to_table_sources.iter().any(|source| graph.stems_from(*source, topic));
            let Some(committed) = committed.as_ref().filter(|_| feeds_table) else { continue };
            // A task that has had no record has no row to delete.
            let Some(since) = usage::latest_stream_time([committed.metadata.as_str()].into_iter()).filter(|time| *time >= 0) else {
                continue;
            };
            let input = tombstones::Input { environment: &environment, partition: partition.clone(), committed: committed.offset };
            if input.may_lack_tombstones(&admin, since, &mut async || self.keep_polling().await).await? {
                input.report_unverified();
            }
        }
        Ok(())
    }

    /// Drops all tasks with their uncommitted work, and rewinds their input. The next step starts them again.
    pub(super) async fn roll_back(&mut self) -> Result<()> {
        self.instance.environment.counters.rollbacks.add(1);
        self.reconciled = false;
        self.outbox.take();
        self.writer.abort().await;
        self.running.clear();
        self.drop_followers(&|_, _| true)?;
        for partition in self.consumer.assignment() {
            // It fails only if the I/O thread has lost the partition meanwhile. A new assignment pauses it again.
            self.consumer.pause(&[partition]).ok();
        }
        self.consumer.seek_to_committed();
        Ok(())
    }

    /// Requests a rebalance once a warm-up task is close enough to its changelog's end to take over.
    pub(super) fn request_handover(&mut self, now: Instant) -> Result<()> {
        let lag = |task| self.followers.get(task)?.changelogs.iter().map(|partition| self.changelogs.lag(partition)).sum::<Option<i64>>();
        let is_warm = |task| lag(task).is_some_and(|lag| lag <= self.instance.environment.config.acceptable_recovery_lag / 2);
        if now >= self.handover_at && self.share.iter().flat_map(|share| &share.warmup).any(is_warm) {
            self.handover_at = now + HANDOVER_INTERVAL;
            self.consumer.request_rebalance()?;
        }
        Ok(())
    }

    pub(super) fn is_repartition(&self, partition: &TopicPartition) -> bool {
        let environment = &self.instance.environment;
        let mut topics = environment.graph.topics.iter().zip(&environment.topics);
        topics.any(|(spec, name)| matches!(spec.kind, TopicKind::Repartition(_)) && name == partition.topic())
    }

    fn drop_followers(&mut self, unwanted: &dyn Fn(TaskId, &Follower) -> bool) -> Result<()> {
        let dropped = self.followers.extract_if(.., |id, follower| unwanted(*id, follower));
        self.changelogs.unfollow(&Vec::from_iter(dropped.flat_map(|(_, follower)| follower.changelogs)))
    }
}

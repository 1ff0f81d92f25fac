//! The group protocol of stream threads: what members report, and how the leader turns `assignor`'s result into partitions.
//!
//! The protocol is named `milena-stream`. Its user data is JSON, to which later versions may add fields.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use milena_client::{AssignorMember, CustomAssignor, MemberAssignment, TopicPartition};
use milena_support::{ByInsert, CollectByInsert, lock};
use serde::{Deserialize, Serialize};

use super::Instance;
use super::assignor::{Group, Share};
use crate::task::TaskId;
use crate::topology::{Subtopology, TopicId};

/// One thread's side of the protocol.
pub(super) struct Membership {
    instance: Arc<Instance>,
    joins: AtomicU64,
    /// The latest assignment, until the thread takes it.
    pub(super) received: Mutex<Option<Assignment>>,
}

#[derive(Serialize, Deserialize)]
struct Report {
    process: String,
    address: Option<String>,
    positions: Vec<(TaskId, i64)>,
    /// A coordinator starts no rebalance for a member that rejoins with unchanged data.
    join: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) share: Share,
    pub(super) hosts: Vec<Host>,
    /// The tasks whose stores queries expect in the member's instance, in any of its threads. `None` in a refusal.
    pub(super) local: Option<BTreeSet<TaskId>>,
    /// Why the application cannot go on.
    pub(super) error: Option<String>,
}

/// The tasks of an instance that serves queries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Host {
    pub(super) address: String,
    pub(super) active: BTreeSet<TaskId>,
    pub(super) standby: BTreeSet<TaskId>,
}

impl Membership {
    pub(super) fn new(instance: Arc<Instance>) -> Self {
        Self { instance, joins: AtomicU64::new(0), received: Mutex::default() }
    }

    /// The partition counts to assign by. Inputs may have grown since startup, unless state depends on their count.
    fn current_counts(&self, current: &BTreeMap<String, i32>) -> Result<Vec<i32>, String> {
        let (names, initial) = (&self.instance.environment.topics, &self.instance.topics.counts);
        let counts: Vec<i32> = initial.iter().zip(names).map(|(count, name)| *current.get(name).unwrap_or(count).max(count)).collect();
        match counts.iter().enumerate().find_map(|(topic, count)| self.instance.growth_problem(topic, *count)) {
            None => Ok(counts),
            Some(problem) => Err(problem),
        }
    }

    fn group(&self, members: &[(&AssignorMember, Report)], counts: &[i32]) -> Group {
        let (config, graph) = (&self.instance.environment.config, &self.instance.environment.graph);
        let mut group =
            Group { standby_replicas: config.standby_replicas, acceptable_lag: config.acceptable_recovery_lag, ..Group::default() };
        for (subtopology, part) in graph.subtopologies.iter().enumerate() {
            let is_logged = part.stores.iter().any(|store| graph.stores[*store].changelog.is_some());
            let tasks = (0..part.task_count(counts)).map(|partition| TaskId { subtopology, partition });
            if is_logged { group.stateful.extend(tasks) } else { group.stateless.extend(tasks) }
        }
        let processes = Vec::from_iter(BTreeSet::by_insert(members.iter().map(|(_, report)| &report.process)));
        group.positions = vec![BTreeMap::new(); processes.len()];
        for (_, report) in members {
            let process = processes.binary_search(&&report.process).expect("every process is listed");
            group.processes.push(process);
            for (task, position) in &report.positions {
                let known = group.positions[process].entry(*task).or_default();
                *known = (*known).max(*position);
            }
        }
        // If two members claim a task, the one that has missed a rebalance is wrong.
        let mut by_generation: Vec<usize> = (0..members.len()).collect();
        by_generation.sort_by_key(|member| Reverse(members[*member].0.generation));
        for member in by_generation {
            for task in members[member].0.owned.iter().filter_map(|partition| self.instance.task_of(partition)) {
                group.owners.entry(task).or_insert(member);
            }
        }
        group
    }
}

impl CustomAssignor for Membership {
    fn name(&self) -> &str {
        "milena-stream"
    }

    fn user_data(&self) -> Vec<u8> {
        let (environment, directory) = (&self.instance.environment, &self.instance.directory);
        let mut positions = BTreeMap::new();
        for (store, partition, backend) in directory.contents() {
            let checkpoint = backend.checkpoint();
            let is_current =
                environment.graph.stores[store].changelog.is_some_and(|topic| self.instance.topics.ids[topic] == checkpoint.topic_id);
            if let Some(subtopology) = environment.graph.subtopologies.iter().position(|part| is_current && part.stores.contains(&store)) {
                *positions.entry(TaskId { subtopology, partition }).or_default() += checkpoint.offset(partition);
            }
        }
        let (process, address) = (directory.process_id.clone(), environment.config.application_server.clone());
        let join = self.joins.fetch_add(1, Ordering::Relaxed);
        to_json(&Report { process, address, positions: positions.into_iter().collect(), join })
    }

    fn assign(&self, members: &[AssignorMember], partition_counts: &BTreeMap<String, i32>) -> BTreeMap<String, MemberAssignment> {
        let counts = match self.current_counts(partition_counts) {
            Ok(counts) => counts,
            Err(error) => {
                let refusal = to_json(&Assignment { error: Some(error), ..Assignment::default() });
                return members.iter().map(|member| (member.id.clone(), MemberAssignment::new([], refusal.clone()))).collect_by_insert();
            }
        };
        // During a rolling change of the topology, members that read other topics than the leader wait for the next leader.
        let topics = self.instance.input_topics();
        let (mut eligible, mut blocked) = (Vec::new(), BTreeSet::new());
        for member in members {
            match serde_json::from_slice::<Report>(&member.user_data).ok().filter(|_| member.topics == topics) {
                Some(report) => eligible.push((member, report)),
                None => {
                    tracing::warn!(member = member.id, "member_runs_another_topology");
                    blocked.extend(member.owned.iter().filter_map(|partition| self.instance.task_of(partition)));
                }
            }
        }
        let group = self.group(&eligible, &counts);
        let shares = if eligible.is_empty() { Vec::new() } else { group.assign() };
        let local = local_tasks(eligible.iter().map(|(_, report)| report).zip(&shares), &group);
        let hosts = hosts(eligible.iter().map(|(_, report)| report).zip(&shares));
        let encode = |((member, report), share): (&(&AssignorMember, Report), Share)| {
            let partitions = Vec::from_iter(share.active.difference(&blocked).flat_map(|task| self.instance.inputs_of(*task, &counts)));
            let assignment = Assignment { share, hosts: hosts.clone(), local: local.get(&report.process).cloned(), error: None };
            (member.id.clone(), MemberAssignment::new(partitions, to_json(&assignment)))
        };
        eligible.iter().zip(shares).map(encode).collect_by_insert()
    }

    fn on_assignment(&self, user_data: &[u8]) {
        *lock(&self.received) = Some(serde_json::from_slice(user_data).unwrap_or_default());
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership").finish_non_exhaustive()
    }
}

impl Instance {
    /// The topics that tasks read.
    pub(super) fn input_topics(&self) -> BTreeSet<String> {
        let sources = self.environment.graph.subtopologies.iter().flat_map(|part| &part.sources);
        sources.map(|(topic, _)| self.environment.topics[*topic].clone()).collect_by_insert()
    }

    pub(super) fn task_of(&self, partition: &TopicPartition) -> Option<TaskId> {
        let reads = |part: &Subtopology| part.sources.iter().any(|(topic, _)| self.environment.topics[*topic] == partition.topic());
        let subtopology = self.environment.graph.subtopologies.iter().position(reads)?;
        Some(TaskId { subtopology, partition: partition.partition() })
    }

    fn inputs_of(&self, task: TaskId, counts: &[i32]) -> impl Iterator<Item = TopicPartition> {
        let topics = self.environment.graph.subtopologies[task.subtopology].sources.iter().map(|(topic, _)| *topic);
        let named = move |topic: TopicId| TopicPartition::new(&self.environment.topics[topic], task.partition);
        topics.filter(move |topic| task.partition < counts[*topic]).map(named)
    }
}

fn hosts<'a>(members: impl Iterator<Item = (&'a Report, &'a Share)>) -> Vec<Host> {
    let mut hosts = BTreeMap::new();
    for (address, share) in members.filter_map(|(report, share)| Some((report.address.as_ref()?, share))) {
        let host = hosts.entry(address).or_insert_with(|| Host { address: address.clone(), ..Host::default() });
        host.active.extend(&share.active);
        host.standby.extend(&share.standby);
    }
    hosts.into_values().collect()
}

/// The tasks of each process. The only process of a group also has those that are moving between its threads.
fn local_tasks<'a, 'b>(members: impl Iterator<Item = (&'a Report, &'b Share)>, group: &Group) -> BTreeMap<&'a String, BTreeSet<TaskId>> {
    let mut local: BTreeMap<_, BTreeSet<TaskId>> = BTreeMap::new();
    for (report, share) in members {
        local.entry(&report.process).or_default().extend(&share.active);
    }
    if local.len() == 1 {
        local.values_mut().for_each(|tasks| tasks.extend(group.stateful.iter().chain(&group.stateless)));
    }
    local
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the protocol's types are plain data")
}

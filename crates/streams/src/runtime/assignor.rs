//! Decides which thread runs which task. No I/O.
//!
//! Stateful and stateless tasks are each balanced over the threads, and stay with their owner as far as that allows. A stateful task
//! moves only to a process whose copy of the state is nearly current: until then, the thread that should get it keeps a *warm-up*
//! copy, and requests a rebalance once that has caught up. A task that changes threads is unassigned for one round, in which its
//! owner commits (KIP-429).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::task::TaskId;

#[derive(Debug, Default)]
pub(super) struct Group {
    /// The process of each member, as an index into `positions`.
    pub(super) processes: Vec<usize>,
    /// The member that is running each task.
    pub(super) owners: BTreeMap<TaskId, usize>,
    /// For each process, the sum of the changelog offsets of its copy of each task.
    pub(super) positions: Vec<BTreeMap<TaskId, i64>>,
    pub(super) stateful: BTreeSet<TaskId>,
    pub(super) stateless: BTreeSet<TaskId>,
    pub(super) standby_replicas: usize,
    pub(super) acceptable_lag: i64,
}

/// The tasks of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Share {
    pub(super) active: BTreeSet<TaskId>,
    pub(super) standby: BTreeSet<TaskId>,
    /// Those of `standby` that the member is meant to run.
    pub(super) warmup: BTreeSet<TaskId>,
}

impl Group {
    /// One share for each member. There must be at least one.
    pub(super) fn assign(&self) -> Vec<Share> {
        let mut shares = vec![Share::default(); self.processes.len()];
        let mut load = vec![0; shares.len()];
        let mut runners = BTreeMap::new();
        for (task, target) in self.balance(&self.stateful, &mut load) {
            let runner = self.caught_up_member(task, target, &shares);
            let owner = self.owners.get(&task).copied().unwrap_or(runner);
            if owner == runner {
                shares[runner].active.insert(task);
            } else if self.processes[owner] != self.processes[runner] {
                shares[runner].standby.insert(task);
            }
            if runner != target {
                shares[target].standby.insert(task);
                shares[target].warmup.insert(task);
            }
            runners.insert(task, [self.processes[runner], self.processes[target]]);
        }
        for (task, target) in self.balance(&self.stateless, &mut load) {
            if self.owners.get(&task).is_none_or(|owner| *owner == target) {
                shares[target].active.insert(task);
            }
        }
        for (task, taken) in runners {
            self.add_standbys(task, taken.to_vec(), &mut shares);
        }
        shares
    }

    /// Gives each member an equal part of `tasks`. The remainder goes to the members with the least `load` so far.
    fn balance(&self, tasks: &BTreeSet<TaskId>, load: &mut [usize]) -> BTreeMap<TaskId, usize> {
        let mut owned = vec![Vec::new(); load.len()];
        self.owners.iter().filter(|(task, _)| tasks.contains(task)).for_each(|(task, owner)| owned[*owner].push(*task));
        let base = tasks.len() / load.len();
        let mut members: Vec<usize> = (0..load.len()).collect();
        members.sort_by_cached_key(|member| {
            let process = self.processes[*member];
            let rank_in_process = self.processes[..*member].iter().filter(|other| **other == process).count();
            let local_copies = self.positions[process].keys().filter(|task| tasks.contains(task)).count();
            (load[*member], owned[*member].len() <= base, rank_in_process, Reverse(local_copies))
        });
        let mut free = vec![base; load.len()];
        members[..tasks.len() % load.len()].iter().for_each(|member| free[*member] += 1);
        load.iter_mut().zip(&free).for_each(|(load, quota)| *load += quota);
        let mut targets = BTreeMap::new();
        for (member, mut owned) in owned.into_iter().enumerate() {
            // It gives up the tasks that another process can take over soonest, and an even part of each sub-topology.
            owned.sort_by_cached_key(|task| (Reverse(self.lead(*task, member)), task.partition));
            owned.truncate(free[member]);
            free[member] -= owned.len();
            targets.extend(owned.into_iter().map(|task| (task, member)));
        }
        let mut open: Vec<TaskId> = tasks.iter().copied().filter(|task| !targets.contains_key(task)).collect();
        // Pairs with local state are matched first, so that a task without any does not take their place.
        for needs_copy in [true, false] {
            open.retain(|task| {
                let has_room = |member: &usize| free[*member] > 0 && (!needs_copy || self.position(*task, *member) > 0);
                let best = (0..free.len()).filter(has_room).max_by_key(|member| (self.position(*task, *member), free[*member]));
                best.inspect(|member| free[*member] -= 1).map(|member| targets.insert(*task, member)).is_none()
            });
        }
        assert!(open.is_empty(), "the quotas add up to the number of tasks");
        targets
    }

    /// `target` if its process is close enough to the best copy of the state; else the owner, or a member with that copy.
    fn caught_up_member(&self, task: TaskId, target: usize, shares: &[Share]) -> usize {
        let best = (0..shares.len()).max_by_key(|member| (self.position(task, *member), Reverse(shares[*member].active.len())));
        let best = best.expect("a group has a member");
        let is_close = |member: &usize| self.position(task, best) - self.position(task, *member) <= self.acceptable_lag;
        [target].into_iter().chain(self.owners.get(&task).copied()).find(is_close).unwrap_or(best)
    }

    /// Adds standby copies in processes other than `taken`. Processes that already have the state come first.
    fn add_standbys(&self, task: TaskId, mut taken: Vec<usize>, shares: &mut [Share]) {
        for _ in 0..self.standby_replicas {
            let candidates = (0..shares.len()).filter(|member| !taken.contains(&self.processes[*member]));
            let load = |member: usize| shares[member].active.len() + shares[member].standby.len();
            let Some(member) = candidates.min_by_key(|member| (Reverse(self.position(task, *member)), load(*member))) else { return };
            shares[member].standby.insert(task);
            taken.push(self.processes[member]);
        }
    }

    fn position(&self, task: TaskId, member: usize) -> i64 {
        self.positions[self.processes[member]].get(&task).copied().unwrap_or(0)
    }

    /// How far the copy of `member`'s process is ahead of the best other one.
    fn lead(&self, task: TaskId, member: usize) -> i64 {
        let others = self.positions.iter().enumerate().filter(|(process, _)| *process != self.processes[member]);
        self.position(task, member) - others.filter_map(|(_, positions)| positions.get(&task)).max().unwrap_or(&0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tasks(subtopology: usize, count: i32) -> BTreeSet<TaskId> {
        (0..count).map(|partition| TaskId { subtopology, partition }).collect()
    }

    /// Runs rebalances, with every copy catching up in between, until one changes nothing. Returns how many tasks moved.
    fn settle(group: &mut Group) -> (Vec<Share>, usize) {
        let (first_owners, mut previous) = (group.owners.clone(), Vec::new());
        for round in 1..20 {
            let shares = group.assign();
            let before = std::mem::take(&mut group.owners);
            for (member, share) in shares.iter().enumerate() {
                for task in &share.active {
                    assert_eq!(group.owners.insert(*task, member), None, "{task} is active twice");
                    assert!(before.get(task).is_none_or(|owner| *owner == member), "{task} moved before its owner gave it up");
                    let best = (0..shares.len()).map(|other| group.position(*task, other)).max().unwrap();
                    assert!(best - group.position(*task, member) <= group.acceptable_lag, "{task} runs on a stale copy");
                }
            }
            for (member, share) in shares.iter().enumerate() {
                let copies = share.active.union(&share.standby).filter(|task| group.stateful.contains(task));
                group.positions[group.processes[member]].extend(copies.map(|task| (*task, 1000 + round)));
            }
            if shares == previous {
                return (shares, first_owners.iter().filter(|(task, owner)| group.owners.get(task) != Some(owner)).count());
            }
            previous = shares;
        }
        panic!("the assignment does not settle: {group:?}");
    }

    fn add_process(group: &mut Group, threads: usize) {
        group.processes.extend(std::iter::repeat_n(group.positions.len(), threads));
        group.positions.push(BTreeMap::new());
    }

    #[test]
    fn growing_groups_settle_balanced_with_standbys_in_other_processes() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (stateful, stateless) = (tasks(0, random.i32(0..12)), tasks(1, random.i32(0..12)));
            let mut group = Group { stateful, stateless, standby_replicas: random.usize(0..3), acceptable_lag: 100, ..Group::default() };
            for _ in 0..random.usize(1..5) {
                add_process(&mut group, random.usize(1..4));
                let (shares, _) = settle(&mut group);
                let sizes: Vec<usize> = shares.iter().map(|share| share.active.len()).collect();
                assert_eq!(sizes.iter().sum::<usize>(), group.stateful.len() + group.stateless.len(), "seed {seed}");
                assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1, "seed {seed}: {sizes:?}");
                assert!(shares.iter().all(|share| share.warmup.is_empty()), "seed {seed}");
                for task in &group.stateful {
                    let holders =
                        (0..shares.len()).filter(|member| shares[*member].active.contains(task) || shares[*member].standby.contains(task));
                    let processes: Vec<usize> = holders.map(|member| group.processes[member]).collect();
                    assert_eq!(BTreeSet::from_iter(&processes).len(), processes.len(), "seed {seed}");
                    assert_eq!(processes.len(), group.positions.len().min(group.standby_replicas + 1), "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn a_new_process_warms_up_first_and_takes_only_its_part() {
        let mut group = Group { stateful: tasks(0, 6), acceptable_lag: 100, ..Group::default() };
        add_process(&mut group, 1);
        add_process(&mut group, 1);
        settle(&mut group);
        add_process(&mut group, 1);
        let first = group.assign();
        assert_eq!((first[0].active.len(), first[1].active.len(), first[2].active.len(), first[2].warmup.len()), (3, 3, 0, 2));
        assert_eq!(settle(&mut group).1, 2);
    }

    #[test]
    fn a_restarted_group_returns_tasks_to_their_state() {
        let mut group = Group { stateful: tasks(0, 6), acceptable_lag: 10_000, ..Group::default() };
        (0..3).for_each(|_| add_process(&mut group, 1));
        let (before, _) = settle(&mut group);
        group.owners.clear();
        assert_eq!(group.assign(), before);
    }

    #[test]
    fn a_standby_takes_over_even_if_that_unbalances_the_group() {
        let mut group = Group { stateful: tasks(0, 2), acceptable_lag: 100, ..Group::default() };
        add_process(&mut group, 1);
        add_process(&mut group, 1);
        group.positions[0] = tasks(0, 2).into_iter().map(|task| (task, 5000)).collect();
        let shares = group.assign();
        assert_eq!((shares[0].active.len(), shares[1].warmup.len()), (2, 1));
    }
}

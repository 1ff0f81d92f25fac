//! The sticky task assignor.
//!
//! In order of priority:
//! 1. Every task is active on one member. A stateful task has its standbys on other processes, at most one on each.
//! 2. The members' numbers of active tasks differ by at most one, and so do their numbers of stateful active tasks.
//! 3. A task stays where it was. Failing that, it moves to a process that has its state.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::layout::TaskRange;
use super::member::{Role, TaskId, Tasks};

/// One member, as the assignor sees it.
pub(super) struct Candidate<'a> {
    pub(super) process: &'a str,
    pub(super) previous: &'a Tasks,
}

/// Returns the tasks of each candidate, in the same order.
pub(super) fn assign(candidates: &[Candidate<'_>], ranges: &BTreeMap<Arc<str>, TaskRange>, standby_replicas: usize) -> Vec<Tasks> {
    if candidates.is_empty() {
        return Vec::new();
    }
    let tasks = |is_stateful: bool| -> Vec<TaskId> {
        let chosen = ranges.iter().filter(|(_, range)| range.is_stateful == is_stateful);
        chosen.flat_map(|(id, range)| (0..range.count).map(|partition| TaskId { subtopology: Arc::clone(id), partition })).collect()
    };
    let (stateful, stateless) = (tasks(true), tasks(false));
    let mut plan = Plan::new(candidates);
    plan.place_actives(&stateful);
    plan.place_actives(&stateless);
    plan.place_standbys(&stateful, standby_replicas.min(plan.processes.len() - 1));
    plan.tasks
}

/// An assignment under construction. Members and processes are indexes.
#[derive(Default)]
struct Plan<'a> {
    tasks: Vec<Tasks>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    /// The members that had each task in the previous assignment.
    previous: BTreeMap<&'a TaskId, Vec<(usize, Role)>>,
    /// The processes that have each task in this one.
    placed: BTreeMap<TaskId, Vec<usize>>,
}

#[derive(Default)]
struct Process {
    members: Vec<usize>,
    load: usize,
}

/// Every member gets `base` active tasks, and `extra` members get one more.
struct Quota {
    base: usize,
    extra: usize,
}

impl<'a> Plan<'a> {
    fn new(candidates: &[Candidate<'a>]) -> Self {
        let (mut plan, mut indexes) = (Self::default(), BTreeMap::new());
        for (member, candidate) in candidates.iter().enumerate() {
            let process = *indexes.entry(candidate.process).or_insert_with(|| {
                plan.processes.push(Process::default());
                plan.processes.len() - 1
            });
            plan.processes[process].members.push(member);
            plan.process_of.push(process);
            plan.tasks.push(Tasks::default());
            candidate.previous.iter().for_each(|(task, role)| plan.previous.entry(task).or_default().push((member, role)));
        }
        plan
    }

    fn place_actives(&mut self, tasks: &[TaskId]) {
        let (members, total) = (self.tasks.len(), self.placed.len() + tasks.len());
        let base = total / members;
        let above = (0..members).filter(|member| self.load(*member) > base).count();
        let mut quota = Quota { base, extra: total % members - above };
        let mut open: Vec<&TaskId> = tasks.iter().collect();
        // By partition, so that a member that must give up tasks keeps some of each subtopology.
        open.sort_by_key(|task| task.partition);
        open.retain(|task| !self.try_activate(task, self.previous_members(task, Role::Active), &mut quota));
        open.retain(|task| !self.try_activate(task, self.previous_members(task, Role::Standby), &mut quota));
        open.retain(|task| !self.try_activate(task, self.members_with_state(task), &mut quota));
        // By subtopology, so that each is spread over the members.
        open.sort();
        for task in open {
            let is_placed = self.try_activate(task, 0..members, &mut quota);
            assert!(is_placed, "the quotas add up to the number of tasks");
        }
    }

    /// Gives the task to the least loaded of `members`, unless that one has reached its quota.
    fn try_activate(&mut self, task: &TaskId, members: impl IntoIterator<Item = usize>, quota: &mut Quota) -> bool {
        let Some(member) = self.least_loaded(members) else { return false };
        let load = self.load(member);
        if load > quota.base || (load == quota.base && quota.extra == 0) {
            return false;
        }
        quota.extra -= usize::from(load == quota.base);
        self.place(task, member, Role::Active);
        true
    }

    fn place_standbys(&mut self, tasks: &[TaskId], replicas: usize) {
        let members = self.tasks.len();
        let limit = (self.placed.len() + tasks.len() * replicas).div_ceil(members);
        for role in [Role::Standby, Role::Active] {
            for task in tasks {
                for member in self.previous_members(task, role) {
                    let placed = &self.placed[task];
                    if placed.len() <= replicas && !placed.contains(&self.process_of[member]) && self.load(member) < limit {
                        self.place(task, member, Role::Standby);
                    }
                }
            }
        }
        for task in tasks {
            while self.placed[task].len() <= replicas {
                let placed = &self.placed[task];
                let is_free = |member: &usize| !placed.contains(&self.process_of[*member]);
                let with_state = self.members_with_state(task).into_iter().filter(|member| is_free(member) && self.load(*member) < limit);
                let member = self.least_loaded(with_state).or_else(|| self.least_loaded((0..members).filter(is_free)));
                self.place(task, member.expect("there are more processes than standbys"), Role::Standby);
            }
        }
    }

    fn place(&mut self, task: &TaskId, member: usize, role: Role) {
        match role {
            Role::Active => self.tasks[member].active.insert(task.clone()),
            Role::Standby => self.tasks[member].standby.insert(task.clone()),
        };
        let process = self.process_of[member];
        self.processes[process].load += 1;
        self.placed.entry(task.clone()).or_default().push(process);
    }

    fn previous_members(&self, task: &TaskId, role: Role) -> Vec<usize> {
        self.previous.get(task).into_iter().flatten().filter(|(_, had)| *had == role).map(|(member, _)| *member).collect()
    }

    /// All members of the processes that had the task.
    fn members_with_state(&self, task: &TaskId) -> Vec<usize> {
        let processes = self.previous.get(task).into_iter().flatten().map(|(member, _)| &self.processes[self.process_of[*member]]);
        processes.flat_map(|process| process.members.iter().copied()).collect()
    }

    /// Ties go to the member whose process has the fewest tasks per member.
    fn least_loaded(&self, members: impl IntoIterator<Item = usize>) -> Option<usize> {
        members.into_iter().min_by(|a, b| {
            let (of_a, of_b) = (&self.processes[self.process_of[*a]], &self.processes[self.process_of[*b]]);
            (self.load(*a), of_a.load * of_b.members.len()).cmp(&(self.load(*b), of_b.load * of_a.members.len()))
        })
    }

    fn load(&self, member: usize) -> usize {
        self.tasks[member].active.len() + self.tasks[member].standby.len()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn run(processes: &[u8], previous: &[Tasks], ranges: &[(i32, bool)], standbys: usize) -> Vec<Tasks> {
        let names: Vec<String> = processes.iter().map(u8::to_string).collect();
        let none = Tasks::default();
        let candidates: Vec<_> =
            names.iter().enumerate().map(|(at, process)| Candidate { process, previous: previous.get(at).unwrap_or(&none) }).collect();
        let range = |(id, &(count, is_stateful)): (usize, &(i32, bool))| (Arc::from(id.to_string()), TaskRange { count, is_stateful });
        assign(&candidates, &ranges.iter().enumerate().map(range).collect(), standbys)
    }

    #[test]
    fn a_standby_takes_over_from_a_member_that_left() {
        let before = run(&[0, 1, 2], &[], &[(3, true)], 1);
        let after = run(&[0, 1], &before[..2], &[(3, true)], 1);
        for (before, after) in before.iter().zip(&after) {
            assert!(before.active.is_subset(&after.active));
            assert!(after.active.difference(&before.active).all(|task| before.standby.contains(task)), "{before:?} to {after:?}");
        }
    }

    #[test]
    fn fewer_tasks_than_threads_are_spread_over_the_processes() {
        let active: Vec<usize> = run(&[0, 0, 0, 1, 1, 1], &[], &[(4, true)], 0).iter().map(|tasks| tasks.active.len()).collect();
        assert_eq!((active[..3].iter().sum(), active[3..].iter().sum()), (2_usize, 2_usize));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn assignments_are_complete_balanced_and_sticky(
            processes in prop::collection::vec(0_u8..4, 2..9),
            ranges in prop::collection::vec((1..8, any::<bool>()), 1..4),
            standbys in 0_usize..3,
        ) {
            let before = run(&processes[..processes.len() - 1], &[], &ranges, standbys);
            let after = run(&processes, &before, &ranges, standbys);
            let replicas = standbys.min(processes.iter().collect::<BTreeSet<_>>().len() - 1);
            for (id, (count, is_stateful)) in ranges.iter().enumerate() {
                for task in TaskId::all_of(&id.to_string(), (0..*count).collect()) {
                    let on = |role| after.iter().zip(&processes).filter(|(it, _)| it.contains(&task, role)).map(|(_, it)| *it).collect();
                    let (active, standby): (Vec<u8>, Vec<u8>) = (on(Role::Active), on(Role::Standby));
                    prop_assert_eq!((active.len(), standby.len()), (1, if *is_stateful { replicas } else { 0 }));
                    prop_assert_eq!(active.iter().chain(&standby).collect::<BTreeSet<_>>().len(), 1 + standby.len());
                }
            }
            let is_stateful = |task: &&TaskId| ranges[task.subtopology.parse::<usize>().unwrap()].1;
            let spread = |load: &dyn Fn(&Tasks) -> usize| after.iter().map(load).max().unwrap() - after.iter().map(load).min().unwrap();
            prop_assert!(spread(&|tasks| tasks.active.len()) <= 1);
            prop_assert!(spread(&|tasks| tasks.active.iter().filter(is_stateful).count()) <= 1);
            for (before, after) in before.iter().zip(&after) {
                prop_assert!(after.active.iter().filter(is_stateful).all(|task| before.active.contains(task)), "state moved needlessly");
            }
            let again = run(&processes, &after, &ranges, standbys);
            prop_assert!(again.iter().zip(&after).all(|(again, after)| again.active == after.active));
        }
    }
}

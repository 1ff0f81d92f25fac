//! Tasks, and the members that run them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use milena_support::CollectByInsert;

use crate::group::Reconciliation;

/// One partition of a subtopology.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId {
    pub subtopology: Arc<str>,
    pub partition: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tasks {
    pub active: BTreeSet<TaskId>,
    pub standby: BTreeSet<TaskId>,
}

/// As [`Tasks`], with the member epoch at which each active task was assigned.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Held {
    pub active: BTreeMap<TaskId, i32>,
    pub standby: BTreeSet<TaskId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Active,
    Standby,
}

/// Where a process serves interactive queries (`application.server`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// What a member reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Profile {
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout: Duration,
    pub topology_epoch: i32,
    /// The application instance. Each of its stream threads is a member.
    pub process: String,
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<String, String>,
}

/// A member's progress towards its target.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Current {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: Reconciliation,
    pub assigned: Held,
    /// No longer assigned, but the member has not confirmed that it closed them.
    pub revoking: Held,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Member {
    pub(super) profile: Profile,
    pub(super) current: Current,
}

/// Groups sorted tasks as messages and records do.
pub fn by_subtopology<'a>(tasks: impl IntoIterator<Item = &'a TaskId>) -> Vec<(String, Vec<i32>)> {
    let mut groups: Vec<(String, Vec<i32>)> = Vec::new();
    for task in tasks {
        match groups.last_mut() {
            Some((subtopology, partitions)) if **subtopology == *task.subtopology => partitions.push(task.partition),
            Some(_) | None => groups.push((task.subtopology.to_string(), vec![task.partition])),
        }
    }
    groups
}

impl TaskId {
    /// The inverse of [`by_subtopology`], for one subtopology.
    pub fn all_of(subtopology: &str, partitions: Vec<i32>) -> impl Iterator<Item = Self> + use<> {
        let subtopology: Arc<str> = subtopology.into();
        partitions.into_iter().map(move |partition| Self { subtopology: Arc::clone(&subtopology), partition })
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

impl Tasks {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&TaskId, Role)> {
        self.active.iter().map(|task| (task, Role::Active)).chain(self.standby.iter().map(|task| (task, Role::Standby)))
    }

    pub(super) fn contains(&self, task: &TaskId, role: Role) -> bool {
        match role {
            Role::Active => self.active.contains(task),
            Role::Standby => self.standby.contains(task),
        }
    }
}

impl Held {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&TaskId, Role)> {
        self.active.keys().map(|task| (task, Role::Active)).chain(self.standby.iter().map(|task| (task, Role::Standby)))
    }

    pub(super) fn contains(&self, task: &TaskId, role: Role) -> bool {
        match role {
            Role::Active => self.active.contains_key(task),
            Role::Standby => self.standby.contains(task),
        }
    }

    pub(super) fn tasks(&self) -> Tasks {
        Tasks { active: self.active.keys().cloned().collect_by_insert(), standby: self.standby.clone() }
    }
}

impl Current {
    pub(super) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == Reconciliation::Stable && self.epoch == target_epoch
    }

    pub(super) fn held(&self) -> impl Iterator<Item = (&TaskId, Role)> {
        self.assigned.iter().chain(self.revoking.iter())
    }
}

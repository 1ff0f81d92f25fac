//! Streams groups (KIP-1071): the coordinator derives tasks from an application's topology and assigns them to its members.
//!
//! ```text
//! members, topics or options change ─► group epoch + 1 ─► target assignment ─► each member: revoke ─► new epoch ─► receive
//! ```
//! A task is one partition of a subtopology. It is *active* on the member that processes it, and a *standby* on members that only keep
//! a copy of its state. Members move to the target one by one, as in a consumer group.
//!
//! Not here: the wire format and the creation of internal topics (the API files). As in Kafka 4.3, there are no static members, warm-up
//! tasks, source topic patterns or topology updates.
//!
//! Invariants. A member *holds* the tasks that are assigned to it, and those it has not finished revoking.
//! - S1: at most one member holds a task as active.
//! - S2: at most one member of a process holds a task, in one role. The members of a process share its state directory.
//! - S3: group epoch ≥ target epoch ≥ the epoch of each member.
//! - S4: a refused heartbeat changes nothing.
//!
//! Reading order: `member`, `topology`, `layout`, this file, `shard`, `heartbeat`, `assign`, `reconcile`, `endpoints`, `live`, `offsets`,
//! `describe`.

mod assign;
mod describe;
mod endpoints;
mod heartbeat;
mod layout;
mod live;
mod member;
mod offsets;
mod reconcile;
mod shard;
#[cfg(test)]
mod tests;
mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

pub use self::describe::{DescribeError, DescribedMember, Description};
pub use self::endpoints::{EndpointPartitions, Endpoints};
pub use self::heartbeat::{Heartbeat, HeartbeatError, Response, Status};
pub(super) use self::live::Live;
pub use self::member::{Current, Endpoint, Held, Profile, TaskId, Tasks, by_subtopology};
use self::member::{Member, Role};
pub use self::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology, TopologyError};
use super::records::{Record, StreamsEpoch, StreamsFact, TargetEpoch};
use super::turn::Turn;
use super::{GroupId, MemberId};
use crate::types::Timestamp;

/// The group and target epochs before either is recorded.
const FIRST_EPOCH: i32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Empty,
    /// A topic is missing or has the wrong number of partitions, so no tasks are assigned.
    NotReady,
    /// The target assignment is older than the group epoch.
    Assigning,
    /// A member has not reached its target yet.
    Reconciling,
    Stable,
}

impl State {
    /// The name in responses and filters.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// The recorded state of one group. Cheap to clone.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StreamsGroup {
    epoch: StreamsEpoch,
    target: TargetEpoch,
    /// `None` only until the records of the first join have been replayed.
    topology: Option<Arc<Topology>>,
    members: RedBlackTreeMapSync<MemberId, Arc<Member>>,
    targets: RedBlackTreeMapSync<MemberId, Arc<Tasks>>,
    /// An index of the tasks that `members` hold.
    holders: RedBlackTreeMapSync<(TaskId, MemberId), Role>,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        Self {
            epoch: StreamsEpoch { epoch: FIRST_EPOCH, metadata_hash: 0, validated_topology_epoch: None, standby_replicas: None },
            target: TargetEpoch { epoch: FIRST_EPOCH, assigned_at: Timestamp(0) },
            topology: None,
            members: RedBlackTreeMapSync::new_sync(),
            targets: RedBlackTreeMapSync::new_sync(),
            holders: RedBlackTreeMapSync::new_sync(),
        }
    }
}

impl StreamsGroup {
    /// Applies a record to a group, creating or removing the group if necessary.
    pub(super) fn replay(group: &mut Option<Box<Self>>, fact: StreamsFact) {
        match fact {
            StreamsFact::Epoch(None) => *group = None,
            // A compacted log can have tombstones for a group that it no longer has.
            fact if fact.is_tombstone() && group.is_none() => {}
            fact => group.get_or_insert_default().apply(fact),
        }
    }

    /// After compaction, the records of one member can come in any order.
    fn apply(&mut self, fact: StreamsFact) {
        match fact {
            StreamsFact::Epoch(epoch) => self.epoch = epoch.unwrap_or(Self::default().epoch),
            StreamsFact::TargetEpoch(target) => self.target = target.unwrap_or(Self::default().target),
            StreamsFact::Topology(topology) => self.topology = topology,
            StreamsFact::Member(id, Some(profile)) => {
                let current = self.members.get(&id).map(|member| member.current.clone()).unwrap_or_default();
                self.members.insert_mut(id, Arc::new(Member { profile, current }));
            }
            StreamsFact::Member(id, None) => {
                self.set_current(&id, Current::default());
                self.members.remove_mut(&id);
            }
            StreamsFact::Target(id, Some(tasks)) => self.targets.insert_mut(id, Arc::new(tasks)),
            StreamsFact::Target(id, None) => _ = self.targets.remove_mut(&id),
            StreamsFact::Current(id, Some(current)) => {
                if !self.members.contains_key(&id) {
                    self.members.insert_mut(id.clone(), Arc::default());
                }
                self.set_current(&id, current);
            }
            StreamsFact::Current(id, None) => self.set_current(&id, Current::default()),
        }
    }

    fn set_current(&mut self, id: &MemberId, current: Current) {
        let Some(member) = self.members.get(id).map(Arc::clone) else { return };
        for (task, _) in member.current.held() {
            self.holders.remove_mut(&(task.clone(), id.clone()));
        }
        for (task, role) in current.held() {
            self.holders.insert_mut((task.clone(), id.clone()), role);
        }
        self.members.insert_mut(id.clone(), Arc::new(Member { profile: member.profile.clone(), current }));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn state(&self) -> State {
        if self.is_empty() {
            State::Empty
        } else if self.epoch.validated_topology_epoch.is_none() {
            State::NotReady
        } else if self.epoch.epoch > self.target.epoch {
            State::Assigning
        } else if self.members.values().any(|member| !member.current.is_reconciled_to(self.target.epoch)) {
            State::Reconciling
        } else {
            State::Stable
        }
    }

    fn target_of(&self, id: &MemberId) -> Arc<Tasks> {
        self.targets.get(id).map(Arc::clone).unwrap_or_default()
    }

    fn holders_of<'a>(&'a self, task: &'a TaskId) -> impl Iterator<Item = (&'a MemberId, Role)> {
        let from_task = self.holders.range((task.clone(), MemberId::from(""))..);
        from_task.take_while(move |((held, _), _)| held == task).map(|((_, member), role)| (member, *role))
    }

    /// Writes the tombstones of a group without members, in Kafka's order.
    pub(super) fn delete(&self, turn: &mut Turn<'_>) {
        assert!(self.is_empty(), "only a group without members is deleted");
        let targets = self.targets.keys().map(|id| StreamsFact::Target(id.clone(), None));
        for fact in targets.chain([StreamsFact::TargetEpoch(None), StreamsFact::Epoch(None), StreamsFact::Topology(None)]) {
            turn.record(Record::Streams { group: turn.id.clone(), fact });
        }
    }

    pub(super) fn check_invariants(&self, id: &GroupId) {
        let (mut active, mut on_process, mut holders) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        for (name, member) in &self.members {
            for (task, role) in member.current.held() {
                assert!(role == Role::Standby || active.insert(task), "S1: {task} of {id} is active twice");
                assert!(on_process.insert((task, &member.profile.process)), "S2: the process of {name} holds {task} twice");
                holders.insert((task.clone(), name.clone()), role);
            }
            assert!(member.current.epoch <= self.target.epoch, "S3: {name} is ahead of the target");
        }
        assert!(holders.iter().eq(self.holders.iter()), "the index of holders of {id} is out of date");
        assert!(self.target.epoch <= self.epoch.epoch, "S3: the target of {id} is ahead of the group");
    }
}

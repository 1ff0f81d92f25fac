//! One step of a member towards its target: it first revokes tasks, then gets the new epoch and the tasks that others have released.

use super::StreamsGroup;
use super::member::{Current, Held, Member, Role, TaskId, Tasks};
use crate::group::{MemberId, Reconciliation};

impl StreamsGroup {
    /// The member's next state, if it differs. `owned` is `None` if the heartbeat does not list the member's tasks.
    pub(super) fn reconcile(&self, id: &MemberId, member: &Member, owned: Option<&Tasks>) -> Option<Current> {
        let current = &member.current;
        if current.is_reconciled_to(self.target.epoch) || may_own_any(owned, &current.revoking) {
            return None;
        }
        let target = self.target_of(id);
        let (mut assigned, revoking) = split(&current.assigned, &target);
        if may_own_any(owned, &revoking) {
            // It keeps its epoch, so it can commit the offsets of the tasks that it closes.
            let epoch = current.epoch;
            return Some(Current { epoch, previous_epoch: epoch, state: Reconciliation::Unrevoked, assigned, revoking });
        }
        let (epoch, mut state) = (self.target.epoch, Reconciliation::Stable);
        for (task, role) in target.iter().filter(|(task, role)| !current.assigned.contains(task, *role)) {
            match role {
                _ if self.is_blocked(id, member, task, role) => state = Reconciliation::Unreleased,
                Role::Active => _ = assigned.active.insert(task.clone(), epoch),
                Role::Standby => _ = assigned.standby.insert(task.clone()),
            }
        }
        let previous_epoch = if epoch == current.epoch { current.previous_epoch } else { current.epoch };
        Some(Current { epoch, previous_epoch, state, assigned, revoking: Held::default() }).filter(|next| next != current)
    }

    /// Whether another member's hold on the task would violate S1 or S2.
    fn is_blocked(&self, id: &MemberId, member: &Member, task: &TaskId, role: Role) -> bool {
        let shares_process = |other: &MemberId| self.members.get(other).is_some_and(|it| it.profile.process == member.profile.process);
        self.holders_of(task).any(|(other, held)| other != id && ((role, held) == (Role::Active, Role::Active) || shares_process(other)))
    }
}

/// Only a list of owned tasks proves that the member has closed one.
fn may_own_any(owned: Option<&Tasks>, tasks: &Held) -> bool {
    tasks.iter().any(|(task, role)| owned.is_none_or(|owned| owned.contains(task, role)))
}

/// The tasks that are in the target, and the others.
fn split(held: &Held, target: &Tasks) -> (Held, Held) {
    let (active, other_active) = held.active.clone().into_iter().partition(|(task, _)| target.active.contains(task));
    let (standby, other_standby) = held.standby.iter().cloned().partition(|task| target.standby.contains(task));
    (Held { active, standby }, Held { active: other_active, standby: other_standby })
}

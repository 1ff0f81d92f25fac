//! Share groups (KIP-932): their members, the assignment, and which partitions have state at the share coordinator.
//!
//! Partitions are shared, so there is nothing to revoke: a member gets its target assignment with its next heartbeat. This machine never
//! calls the share coordinator. It records an intent and returns the work; the caller performs it and reports back.
//!
//! Deliberately not here: the delivery state of records (`share`).
//!
//! Invariants
//! - S1: a partition is assigned only after its state has been initialized.
//! - S2: a topic is recorded here before its state is created, and until that state has been deleted.

mod heartbeat;
mod state_topics;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_config::group_config::{GroupConfig, MembershipOptions};

pub use self::heartbeat::ShareHeartbeat;
pub use self::state_topics::{StateTopics, StateWork};
use super::records::{GroupEpoch, Record, ShareFact, TargetEpoch};
use super::shard::{Decision, GroupShard};
use super::tally::Tally;
use super::timers::{Session, Timer};
use super::turn::Turn;
use super::{Assignment, Cause, GroupId, GroupType, MemberId, Options, Reply, TopicName, Watched};
use crate::metadata::{ConfigResource, Image};
use crate::types::{Monotonic, Now, Timestamp, TopicId, Waiter};

/// Partitions by topic.
pub type Topics = Assignment;

#[derive(Debug, Clone, PartialEq)]
pub struct ShareRequest {
    pub waiter: Waiter,
    pub group: GroupId,
    pub operation: ShareOperation,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ShareOperation {
    Heartbeat(ShareHeartbeat),
    /// Prepares to set start offsets. Creates the group if it does not exist.
    BeginReset(Topics),
    /// Prepares to delete the state of these topics, or of all.
    BeginDelete(Option<BTreeSet<TopicId>>),
    /// Prepares to initialize the partitions that were added to the topics that have state.
    BeginAdded,
    /// Reports the part of a [`StateWork`] that has succeeded.
    Completed(StateWork),
}

/// The fields about a member are set only for a heartbeat.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ShareReply {
    pub member_epoch: i32,
    pub interval: Duration,
    /// `None` if the member knows it.
    pub assignment: Option<Assignment>,
    pub work: StateWork,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShareGroupError {
    #[error("{0}")]
    Invalid(&'static str),
    #[error("Group {0} not found.")]
    UnknownGroup(GroupId),
    #[error("Group {0} is not a share group.")]
    OtherKind(GroupId),
    #[error("member {0} is not in the group")]
    UnknownMember(MemberId),
    #[error("member epoch {found} is not the current one, {current}; the member must rejoin")]
    FencedEpoch { found: i32, current: i32 },
    #[error("the group already has {max} members (group.share.max.size)")]
    Full { max: usize },
    #[error("The group is not empty.")]
    NotEmpty,
    #[error("an earlier deletion of the group's offsets may still be in progress")]
    Deleting,
}

/// What a member has said about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShareProfile {
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<TopicName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShareMember {
    pub profile: ShareProfile,
    pub epoch: i32,
    previous_epoch: i32,
    pub assigned: Assignment,
}

/// A share group as it is recorded.
#[derive(Debug, Clone, PartialEq)]
pub struct ShareGroup {
    epoch: GroupEpoch,
    target_epoch: TargetEpoch,
    members: BTreeMap<MemberId, Arc<ShareMember>>,
    /// A work queue records none.
    targets: BTreeMap<MemberId, Arc<Assignment>>,
    /// Follows from `members`.
    subscriptions: Tally<BTreeSet<TopicName>>,
    topics: StateTopics,
}

/// The soft state of a share group.
#[derive(Debug, Clone, Default)]
pub(super) struct ShareTimers {
    sessions: BTreeMap<MemberId, Session>,
    /// Until then, a deletion of state may still be in flight, and no heartbeat repeats it.
    deleting_until: Monotonic,
}

/// A group with the records of the current decision applied.
struct Draft<'a, 'b> {
    group: Cow<'a, ShareGroup>,
    timers: &'a mut ShareTimers,
    image: &'a Image,
    turn: &'a mut Turn<'b>,
}

impl Default for ShareGroup {
    fn default() -> Self {
        // A member's epoch is a target epoch, and 0 means joining.
        let (epoch, target_epoch) = (GroupEpoch { epoch: 1, metadata_hash: 0 }, TargetEpoch { epoch: 1, assigned_at: Timestamp(0) });
        let (members, targets) = (BTreeMap::new(), BTreeMap::new());
        Self { epoch, target_epoch, members, targets, subscriptions: Tally::default(), topics: StateTopics::default() }
    }
}

impl ShareGroup {
    /// As tools show it.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch.epoch
    }

    pub fn assignment_epoch(&self) -> i32 {
        self.target_epoch.epoch
    }

    pub fn members(&self) -> &BTreeMap<MemberId, Arc<ShareMember>> {
        &self.members
    }

    /// The partitions that have state.
    pub fn initialized(&self) -> &Topics {
        &self.topics.initialized
    }

    /// S2.
    pub(super) fn is_deletable(&self) -> bool {
        self.members.is_empty() && self.topics.names.is_empty()
    }

    pub(super) fn watched(&self) -> Watched {
        let awaited = self.members.values().filter(|member| member.epoch < self.epoch()).count();
        let (kind, members) = (GroupType::Share, self.members.len());
        Watched {
            kind,
            state: self.state(),
            epoch: self.epoch(),
            members,
            awaited,
            committed: BTreeMap::new(),
            subscribed: Default::default(),
        }
    }

    /// After compaction, any record may be the group's first.
    pub(super) fn replay(group: &mut Option<Box<Self>>, fact: ShareFact) {
        use ShareFact::{Current, Epoch, Member, Target, TargetEpoch, Topics};
        match fact {
            Epoch(None) => *group = None,
            Member(_, None) | TargetEpoch(None) | Target(_, None) | Current(_, None) | Topics(None) if group.is_none() => {}
            fact => group.get_or_insert_default().apply(fact),
        }
    }

    fn apply(&mut self, fact: ShareFact) {
        match fact {
            ShareFact::Member(id, Some(profile)) => {
                let member = Arc::make_mut(self.members.entry(id).or_default());
                self.subscriptions.replace(&member.profile.topics, &profile.topics);
                member.profile = profile;
            }
            ShareFact::Member(id, None) => {
                let member = self.members.remove(&id).unwrap_or_default();
                self.subscriptions.replace(&member.profile.topics, &BTreeSet::new());
            }
            ShareFact::Epoch(epoch) => self.epoch = epoch.unwrap_or(self.epoch),
            ShareFact::TargetEpoch(epoch) => self.target_epoch = epoch.unwrap_or(self.target_epoch),
            ShareFact::Target(id, Some(target)) => _ = self.targets.insert(id, Arc::new(target)),
            ShareFact::Target(id, None) => _ = self.targets.remove(&id),
            ShareFact::Current(id, Some(current)) => {
                let member = Arc::make_mut(self.members.entry(id).or_default());
                (member.epoch, member.previous_epoch, member.assigned) = current;
            }
            // The member's own tombstone follows.
            ShareFact::Current(_, None) => {}
            ShareFact::Topics(topics) => self.topics = topics.unwrap_or_default(),
        }
    }
}

impl Decision {
    /// The members of share groups that it removes because their heartbeats have stopped. It omits those that leave.
    pub fn timed_out_share_members(&self) -> Vec<(GroupId, MemberId)> {
        if !self.rebalances.contains(&Cause::SessionOver) {
            return Vec::new();
        }
        let removed = |record: &Record| match record {
            Record::Share { group, fact: ShareFact::Member(member, None) } => Some((group.clone(), member.clone())),
            _ => None,
        };
        self.records.iter().filter_map(removed).collect()
    }
}

impl GroupShard {
    pub fn share_group(&self, id: &GroupId) -> Result<&ShareGroup, ShareGroupError> {
        let group = self.groups.get(id).ok_or_else(|| ShareGroupError::UnknownGroup(id.clone()))?;
        group.share.as_deref().ok_or_else(|| ShareGroupError::OtherKind(id.clone()))
    }

    /// The share groups that need [`ShareOperation::BeginAdded`] by the metadata in `image`.
    pub fn share_groups_with_added_partitions(&self, image: &Image) -> Vec<GroupId> {
        let has_added = |share: &ShareGroup| !share.topics.added_partitions(image).is_empty();
        self.groups.iter().filter(|(_, group)| group.share.as_deref().is_some_and(has_added)).map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn decide_share(&mut self, now: Now, ShareRequest { waiter, group, operation }: ShareRequest, decision: &mut Decision) {
        let result = self.may_decide_share(&group, &operation).and_then(|()| {
            self.with_share(now, &group, decision, |draft| match operation {
                ShareOperation::Heartbeat(heartbeat) => draft.heartbeat(heartbeat),
                ShareOperation::BeginReset(topics) => draft.begin_reset(topics),
                ShareOperation::BeginDelete(topics) => draft.begin_delete(topics),
                ShareOperation::BeginAdded => Ok(draft.begin_added()),
                ShareOperation::Completed(work) => Ok(draft.complete(&work)),
            })
        });
        assert!(result.is_ok() || decision.records.is_empty(), "a refused request records nothing");
        if decision.records.is_empty() {
            self.forget_if_nothing(&group);
        }
        decision.replies.push((waiter, Reply::Share(result)));
    }

    /// Gives every recorded member a whole session timeout.
    pub(super) fn resume_share(&mut self, now: Now, id: &GroupId) {
        if self.share_group(id).is_ok() {
            self.with_share(now, id, &mut Decision::default(), |draft| {
                draft.defer_deletions();
                draft.group.members.keys().cloned().collect::<Vec<_>>().iter().for_each(|member| draft.extend_session(member));
            });
        }
    }

    pub(super) fn on_share_session(&mut self, now: Now, id: &GroupId, member: &MemberId, decision: &mut Decision) {
        if self.share_group(id).is_ok() {
            self.with_share(now, id, decision, |draft| {
                let timer = || Timer::ShareSession(id.clone(), member.clone());
                let session = draft.timers.sessions.get_mut(member);
                if session.is_some_and(|session| session.is_over(draft.turn.timers, now.monotonic, timer)) {
                    draft.remove_member(member, Cause::SessionOver);
                }
            });
        }
    }

    fn may_decide_share(&self, id: &GroupId, operation: &ShareOperation) -> Result<(), ShareGroupError> {
        let creates = match operation {
            ShareOperation::Heartbeat(heartbeat) => {
                heartbeat.validate(id)?;
                heartbeat.epoch == 0
            }
            ShareOperation::BeginReset(_) => true,
            ShareOperation::BeginDelete(_) | ShareOperation::BeginAdded | ShareOperation::Completed(_) => false,
        };
        match self.share_group(id) {
            Err(ShareGroupError::UnknownGroup(_)) if creates => Ok(()),
            found => found.map(drop),
        }
    }

    fn with_share<T>(&mut self, now: Now, id: &GroupId, decision: &mut Decision, act: impl FnOnce(&mut Draft<'_, '_>) -> T) -> T {
        let held = self.groups.entry(id.clone()).or_default();
        let group = held.share.as_deref().map_or_else(Cow::default, Cow::Borrowed);
        let turn = &mut Turn { now, id, options: &self.options, timers: &mut self.timers, decision };
        act(&mut Draft { group, timers: &mut held.share_timers, image: &self.image, turn })
    }
}

impl Draft<'_, '_> {
    fn record(&mut self, fact: ShareFact) {
        self.group.to_mut().apply(fact.clone());
        self.turn.record(Record::Share { group: self.turn.id.clone(), fact });
    }

    fn bump_epoch(&mut self) {
        let (epoch, metadata_hash) = (self.group.epoch().saturating_add(1), self.metadata_hash());
        self.record(ShareFact::Epoch(Some(GroupEpoch { epoch, metadata_hash })));
    }

    fn options(&self) -> MembershipOptions {
        membership_options(self.turn.options, self.image, self.turn.id)
    }
}

fn membership_options(options: &Options, image: &Image, group: &GroupId) -> MembershipOptions {
    let overrides = image.configs(&ConfigResource::group(group.as_str())).cloned().unwrap_or_default();
    GroupConfig::share(&overrides, &options.consumer.settings)
}

/// Deletes a group that [`ShareGroup::is_deletable`].
pub(super) fn tombstones(turn: &mut Turn<'_>) {
    for fact in [ShareFact::TargetEpoch(None), ShareFact::Topics(None), ShareFact::Epoch(None)] {
        turn.record(Record::Share { group: turn.id.clone(), fact });
    }
}

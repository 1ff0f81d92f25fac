//! The heartbeat of a share group member, and the assignor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_config::broker::GROUP_SHARE_MAX_SIZE;
use milena_config::group_config::is_work_queue;
use milena_support::CollectByInsert;
use twox_hash::XxHash3_64;

use super::{Draft, ShareGroupError, ShareProfile, ShareReply, StateWork};
use crate::group::names::NAME_MAX;
use crate::group::records::{GroupEpoch, ShareFact, TargetEpoch};
use crate::group::timers::Timer;
use crate::group::{Assignment, Cause, GroupId, MemberId, TopicName};
use crate::metadata::{ConfigResource, Topic};

/// The shortest heartbeat interval of a member that waits for an assignment.
const HURRIED_INTERVAL: Duration = Duration::from_millis(200);
/// The partitions of a topic that each member of a work queue gets. Each of its fetches visits them all.
const WORK_QUEUE_PARTITIONS: usize = 64;

#[derive(Debug, Clone, PartialEq)]
pub struct ShareHeartbeat {
    pub member: MemberId,
    /// 0 joins, -1 leaves.
    pub epoch: i32,
    pub client_id: String,
    pub client_host: String,
    /// `None` if unchanged.
    pub rack: Option<String>,
    /// `None` if unchanged.
    pub topics: Option<BTreeSet<TopicName>>,
    /// The caller repeats the heartbeat after attempting its [`StateWork`], and gets no further work.
    pub is_repeated: bool,
}

impl ShareHeartbeat {
    /// The checks that need no coordinator.
    pub fn validate(&self, group: &GroupId) -> Result<(), ShareGroupError> {
        let fault = if self.member.as_str().trim().is_empty() {
            "the member ID is empty"
        } else if group.as_str().trim().is_empty() {
            "GroupId can't be empty."
        } else if group.as_str().len().max(self.member.as_str().len()).max(self.client_id.len()) > NAME_MAX {
            "the group, member or client ID is longer than 32767 bytes"
        } else if self.rack.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
            "the rack ID is empty"
        } else if self.epoch == 0 && self.topics.as_ref().is_none_or(BTreeSet::is_empty) {
            "a member that joins must subscribe to a topic"
        } else if self.epoch < -1 {
            "the member epoch is below -1"
        } else {
            return Ok(());
        };
        Err(ShareGroupError::Invalid(fault))
    }
}

impl Draft<'_, '_> {
    pub(super) fn heartbeat(&mut self, heartbeat: ShareHeartbeat) -> Result<ShareReply, ShareGroupError> {
        self.admit(&heartbeat)?;
        let id = heartbeat.member.clone();
        if heartbeat.epoch == -1 {
            self.remove_member(&id, Cause::MemberLeft);
            return Ok(ShareReply { member_epoch: -1, ..ShareReply::default() });
        }
        let (known_epoch, is_full, is_repeated) = (heartbeat.epoch, heartbeat.topics.is_some(), heartbeat.is_repeated);
        self.extend_session(&id);
        let cause = self.update_profile(heartbeat);
        if let Some(cause) = cause.or_else(|| (self.metadata_hash() != self.group.epoch.metadata_hash).then_some(Cause::TopicsChanged)) {
            if cause == Cause::TopicsChanged && self.deferral().is_some() {
                // The deferred assignment will cover this change too.
                self.record(ShareFact::Epoch(Some(GroupEpoch { metadata_hash: self.metadata_hash(), ..self.group.epoch })));
            } else {
                self.bump_epoch();
                self.turn.rebalances(cause);
            }
        }
        let work = if is_repeated { StateWork::default() } else { self.missing_state() };
        // An assignment without the missing partitions would delay the next one by the assignment interval.
        let wait = if work.is_empty() { self.update_target() } else { None };
        let has_changed = self.reconcile(&id);
        let member = &self.group.members[&id];
        let interval = self.options().heartbeat_interval;
        Ok(ShareReply {
            member_epoch: member.epoch,
            interval: wait.map_or(interval, |wait| wait.max(HURRIED_INTERVAL).min(interval)),
            // With an earlier epoch, the member has missed a response.
            assignment: (has_changed || is_full || known_epoch != member.epoch).then(|| member.assigned.clone()),
            work,
        })
    }

    pub(super) fn extend_session(&mut self, member: &MemberId) {
        let (deadline, group) = (self.turn.now.monotonic + self.options().session_timeout, self.turn.id);
        let session = self.timers.sessions.entry(member.clone()).or_default();
        session.move_to(self.turn.timers, deadline, || Timer::ShareSession(group.clone(), member.clone()));
    }

    pub(super) fn remove_member(&mut self, member: &MemberId, cause: Cause) {
        if let Some(mut session) = self.timers.sessions.remove(member) {
            session.end(self.turn.timers, Timer::ShareSession(self.turn.id.clone(), member.clone()));
        }
        // The member of a join that could not be recorded has only a session.
        if self.group.members.contains_key(member) {
            self.record(ShareFact::Current(member.clone(), None));
            self.record(ShareFact::Target(member.clone(), None));
            self.record(ShareFact::Member(member.clone(), None));
            self.bump_epoch();
            self.turn.rebalances(cause);
        }
    }

    /// The subscribed topics that exist.
    pub(super) fn subscribed(&self) -> impl Iterator<Item = &Topic> {
        let names: BTreeSet<&TopicName> = self.group.subscriptions.distinct().flatten().collect_by_insert();
        names.into_iter().filter_map(|name| self.image.topic(name.as_str()).map(|topic| &**topic))
    }

    /// Changes when the assignable partitions or the way of assigning them do.
    pub(super) fn metadata_hash(&self) -> i64 {
        let mut bytes = Vec::new();
        for topic in self.subscribed() {
            bytes.extend(topic.id.0);
            bytes.extend((self.group.topics.initialized.get(&topic.id).map_or(0, BTreeSet::len) as u64).to_be_bytes());
        }
        if !bytes.is_empty() && self.is_work_queue() {
            // Releases that record a work queue's targets add 1, so they assign anew when they take the group over.
            bytes.push(2);
        }
        if bytes.is_empty() { 0 } else { XxHash3_64::oneshot(&bytes).cast_signed() }
    }

    fn is_work_queue(&self) -> bool {
        self.image.configs(&ConfigResource::group(self.turn.id.as_str())).is_some_and(|options| is_work_queue(options))
    }

    fn admit(&self, heartbeat: &ShareHeartbeat) -> Result<(), ShareGroupError> {
        let max = usize::try_from(self.turn.options.consumer.settings.get(GROUP_SHARE_MAX_SIZE)).unwrap_or(0);
        match (self.group.members.get(&heartbeat.member), heartbeat.epoch) {
            (None, 0) if self.group.members.len() >= max => Err(ShareGroupError::Full { max }),
            (_, 0) | (Some(_), -1) => Ok(()),
            (None, _) => Err(ShareGroupError::UnknownMember(heartbeat.member.clone())),
            (Some(member), epoch) if epoch == member.epoch || epoch == member.previous_epoch => Ok(()),
            (Some(member), found) => Err(ShareGroupError::FencedEpoch { found, current: member.epoch }),
        }
    }

    /// Returns why the group needs a new assignment, if it does.
    fn update_profile(&mut self, ShareHeartbeat { member, client_id, client_host, rack, topics, .. }: ShareHeartbeat) -> Option<Cause> {
        let old = self.group.members.get(&member).map(|member| &member.profile);
        let rack = rack.or_else(|| old?.rack.clone());
        let profile =
            ShareProfile { rack, client_id, client_host, topics: topics.or_else(|| Some(old?.topics.clone())).unwrap_or_default() };
        let cause = match old {
            None => Some(Cause::MemberJoined),
            Some(old) if *old == profile => return None,
            Some(old) => (old.topics != profile.topics).then_some(Cause::SubscriptionChanged),
        };
        self.record(ShareFact::Member(member, Some(profile)));
        cause
    }

    /// How long the assignment interval still defers an assignment that is due.
    fn deferral(&self) -> Option<Duration> {
        let elapsed = self.turn.now.wall.get() - self.group.target_epoch.assigned_at.get();
        // If the wall clock has gone back, the interval counts as over.
        let elapsed = u64::try_from(elapsed).map_or(Duration::MAX, Duration::from_millis);
        let wait = self.options().assignment_interval.saturating_sub(elapsed);
        (self.group.assignment_epoch() < self.group.epoch() && !wait.is_zero()).then_some(wait)
    }

    /// Returns how long the assignment interval still defers a new assignment.
    fn update_target(&mut self) -> Option<Duration> {
        let wait = self.deferral();
        if wait.is_some() || self.group.assignment_epoch() >= self.group.epoch() {
            return wait;
        }
        let now = self.turn.now.wall;
        for (member, target) in if self.is_work_queue() { BTreeMap::new() } else { self.assign() } {
            if self.group.targets.get(&member).is_none_or(|recorded| **recorded != target) {
                self.record(ShareFact::Target(member, Some(target)));
            }
        }
        self.record(ShareFact::TargetEpoch(Some(TargetEpoch { epoch: self.group.epoch(), assigned_at: now })));
        None
    }

    /// Pairs each topic's partitions with its subscribers round-robin, until every one of both has a partner. Each topic continues with
    /// the member where the previous one stopped.
    fn assign(&self) -> BTreeMap<MemberId, Assignment> {
        let mut targets: BTreeMap<_, _> = self.group.members.keys().map(|id| (id.clone(), Assignment::new())).collect_by_insert();
        let mut paired = 0;
        for topic in self.subscribed() {
            let Some(partitions) = self.group.topics.initialized.get(&topic.id) else { continue };
            let subscribers = self.group.members.iter().filter(|(_, member)| member.profile.topics.contains(&*topic.name));
            let subscribers: Vec<&MemberId> = subscribers.map(|(id, _)| id).collect();
            for partition in partitions.iter().cycle().take(partitions.len().max(subscribers.len())) {
                targets.entry(subscribers[paired % subscribers.len()].clone()).or_default().entry(topic.id).or_default().insert(*partition);
                paired += 1;
            }
        }
        targets
    }

    /// Up to 64 partitions of each topic, or the member's share if that is more. All members' targets would not fit into a batch of
    /// records, so each is derived when its member needs it.
    fn work_queue_target(&self, id: &MemberId) -> Assignment {
        let mut target = Assignment::new();
        for name in &self.group.members[id].profile.topics {
            let Some(topic) = self.image.topic(name.as_str()) else { continue };
            let Some(partitions) = self.group.topics.initialized.get(&topic.id) else { continue };
            let subscribers = self.group.members.iter().filter(|(_, member)| member.profile.topics.contains(name));
            let (earlier, all) = subscribers.fold((0, 0), |(earlier, all), (other, _)| (earlier + usize::from(other < id), all + 1));
            let count = partitions.len().div_ceil(all).max(WORK_QUEUE_PARTITIONS).min(partitions.len());
            target.insert(
                topic.id,
                partitions.iter().cycle().skip(earlier * partitions.len() / all).take(count).copied().collect_by_insert(),
            );
        }
        target
    }

    /// Moves the member to the target epoch, and returns whether its assignment has changed.
    fn reconcile(&mut self, id: &MemberId) -> bool {
        let member = &self.group.members[id];
        let epoch = self.group.assignment_epoch().max(1);
        let mut target = match self.is_work_queue() {
            true if member.epoch == epoch => member.assigned.clone(),
            true => self.work_queue_target(id),
            false => self.group.targets.get(id).map(|target| Assignment::clone(target)).unwrap_or_default(),
        };
        // The target may be older than the member's subscription.
        target.retain(|topic, _| self.image.topic_or_held(*topic).is_some_and(|topic| member.profile.topics.contains(&*topic.name)));
        let has_changed = target != member.assigned;
        if has_changed || epoch != member.epoch {
            self.record(ShareFact::Current(id.clone(), Some((epoch, member.epoch, target))));
        }
        has_changed
    }
}

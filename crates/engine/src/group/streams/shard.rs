//! Routes the heartbeats and timers of streams groups to their group.

use super::heartbeat::{Draft, Heartbeat, HeartbeatError, Response};
use crate::group::records::Record;
use crate::group::shard::{Decision, Group, GroupShard};
use crate::group::turn::Turn;
use crate::group::{Cause, GroupId, MemberId, Reply};
use crate::types::Now;

impl GroupShard {
    pub(in crate::group) fn streams_heartbeat(&mut self, now: Now, request: &Heartbeat, decision: &mut Decision) {
        let result = request.validate().and_then(|()| match self.groups.get(&request.group) {
            Some(group) if group.streams.is_some() => self.with_streams(now, &request.group, decision, |draft| draft.heartbeat(request)),
            None if !request.is_join() => Err(HeartbeatError::UnknownGroup(request.group.clone())),
            Some(group) if !request.is_join() || !group.is_empty_classic() => Err(HeartbeatError::OtherKind(request.group.clone())),
            Some(_) | None => self.create_streams_group(now, request, decision),
        });
        self.forget_if_nothing(&request.group);
        decision.replies.push((request.waiter, Reply::StreamsHeartbeat(result)));
    }

    pub(in crate::group) fn on_streams_session(&mut self, now: Now, id: &GroupId, member: &MemberId, decision: &mut Decision) {
        self.with_streams(now, id, decision, |draft| {
            if draft.live.has_expired(draft.turn, member) {
                draft.remove(member, Cause::SessionOver);
            }
        });
    }

    /// The timer is cancelled as soon as the member has revoked its tasks.
    pub(in crate::group) fn on_streams_revocation(&mut self, now: Now, id: &GroupId, member: &MemberId, decision: &mut Decision) {
        self.with_streams(now, id, decision, |draft| draft.remove(member, Cause::MemberLate));
    }

    /// The new group replaces an empty classic group of the same name and keeps its offsets.
    fn create_streams_group(&mut self, now: Now, request: &Heartbeat, decision: &mut Decision) -> Result<Response, HeartbeatError> {
        let (id, first_record) = (&request.group, decision.records.len());
        let replaces_classic = self.groups.contains_key(id);
        let response = self.with_streams(now, id, decision, |draft| draft.heartbeat(request))?;
        if replaces_classic {
            decision.records.insert(first_record, Record::Group { group: id.clone(), value: None });
        }
        if let Some(classic) = self.groups.get_mut(id).and_then(|group| group.live.as_mut()) {
            classic.hand_over(&mut Turn { now, id, options: &self.options, timers: &mut self.timers, decision });
        }
        Ok(response)
    }

    /// Runs `decide` on a draft of the group, or of a new one.
    fn with_streams<T>(&mut self, now: Now, id: &GroupId, decision: &mut Decision, decide: impl FnOnce(&mut Draft<'_, '_>) -> T) -> T {
        let entry = self.groups.entry(id.clone()).or_default();
        let group = entry.streams.as_deref().cloned().unwrap_or_default();
        let turn = &mut Turn { now, id, options: &self.options, timers: &mut self.timers, decision };
        decide(&mut Draft { group, live: &mut entry.streams_live, image: &self.image, turn })
    }
}

impl Group {
    /// A group that only stores offsets counts as classic.
    fn is_empty_classic(&self) -> bool {
        self.consumer.is_none() && !self.is_share() && self.seen(|classic| classic.members.is_empty())
    }
}

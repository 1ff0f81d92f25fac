//! Which members of a streams group may commit and fetch offsets.

use super::StreamsGroup;
use super::member::{Current, TaskId};
use crate::group::offsets::{Committer, names_member};
use crate::group::{CommitError, CommitOffsets, CommitPartition, FetchError, MemberId, MembershipError, TopicName};

impl StreamsGroup {
    /// A member may commit with an older epoch for tasks that it has held since that epoch, because a commit can race with a heartbeat.
    pub(in crate::group) fn may_commit(&self, request: &CommitOffsets, by: Committer) -> Result<(), CommitError> {
        if (request.generation < 0 && self.is_empty()) || (by == Committer::Transaction && !names_member(request)) {
            return Ok(());
        }
        let Some(member) = request.member.as_ref().and_then(|id| self.members.get(id)) else {
            return Err(MembershipError::unknown_or_none(request.member.as_ref()).into());
        };
        if !request.knows_epochs {
            return Err(CommitError::NeedsEpochs);
        }
        let (asked, current) = (request.generation, member.current.epoch);
        let was_held = |partition: &CommitPartition| self.held_since(&member.current, partition).is_some_and(|since| since <= asked);
        if asked == current || (asked < current && request.partitions.iter().all(was_held)) {
            return Ok(());
        }
        Err(CommitError::StaleEpoch { asked, current })
    }

    /// A client that names no member and no epoch is not checked.
    pub(in crate::group) fn may_fetch(&self, member: Option<&MemberId>, epoch: i32) -> Result<(), FetchError> {
        match member.and_then(|id| self.members.get(id)).map(|member| member.current.epoch) {
            None if member.is_none() && epoch < 0 => Ok(()),
            None => Err(FetchError::UnknownMember(member.cloned().unwrap_or_else(|| "".into()))),
            Some(current) if current == epoch => Ok(()),
            Some(current) => Err(FetchError::StaleEpoch { asked: epoch, current }),
        }
    }

    /// Whether members consume the topic, so that its offsets neither expire nor can be deleted.
    pub(in crate::group) fn reads(&self, topic: &TopicName) -> bool {
        !self.is_empty() && self.topology.as_ref().is_some_and(|topology| topology.reader_of(topic).is_some())
    }

    fn held_since(&self, current: &Current, partition: &CommitPartition) -> Option<i32> {
        let subtopology = self.topology.as_ref()?.reader_of(&partition.topic)?.id.clone();
        let task = TaskId { subtopology, partition: partition.partition.get() };
        current.assigned.active.get(&task).or_else(|| current.revoking.active.get(&task)).copied()
    }
}

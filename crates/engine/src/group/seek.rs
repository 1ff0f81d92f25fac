//! A live seek moves the offsets of a group that has members.
//!
//! The coordinator withholds the partitions (`hold`), and the members give them up in an ordinary rebalance. The caller polls until they
//! are released, and then stores the new offsets, which gives the partitions back. The two protocols have their parts in
//! `classic/withhold` and `consumer/withhold`.
//!
//! Invariants:
//! - L1: offsets are stored only while no member owns their partitions, and only if they replace the offsets that the caller has seen.
//! - L2: a hold is never recorded. What is recorded during one makes any later coordinator assign the partitions again.

use super::cause::{Cause, TriggeringMember};
use super::hold::Hold;
use super::offsets::Stability;
use super::shard::{Decision, Group, GroupShard};
use super::turn::Turn;
use super::{CommitPartition, CommitPartitionError, GroupId, Reply, TopicName};
use crate::types::{Now, Offset, PartitionIndex, TopicId, Waiter};

/// Kafka Connect gives the consumer of each sink task a client ID that begins like this.
const SINK_CLIENT_PREFIX: &str = "connector-consumer-";

/// One request of a live seek.
#[derive(Debug, Clone, PartialEq)]
pub struct Seek {
    pub waiter: Waiter,
    pub group: GroupId,
    /// Chosen by the caller. It tells its seek from any other.
    pub id: u64,
    pub action: SeekAction,
}

#[derive(Debug, Clone, PartialEq)]
pub enum SeekAction {
    /// Asks whether `Begin` would be accepted.
    Check,
    /// Begins to withhold the partitions, and polls. It may be repeated.
    Begin(Vec<SeekPartition>),
    /// Renews the hold, and advances the rebalance.
    Poll,
    /// Stores the offsets and ends the hold, if each replaces the offset beside it. Otherwise it only polls.
    Store(Vec<(CommitPartition, Option<Offset>)>),
    /// Ends the hold.
    End,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeekPartition {
    pub topic: TopicName,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SeekStatus {
    Possible,
    /// `members` may be empty between two steps of a rebalance. `in_transactions` have offsets in open transactions.
    Waiting {
        members: Vec<TriggeringMember>,
        in_transactions: Vec<SeekPartition>,
    },
    /// No member owns the partitions, which have these committed offsets.
    Released(Vec<(SeekPartition, Option<Offset>)>),
    /// No member subscribes to the `unread` topics, so none will receive their partitions.
    Stored {
        unread: Vec<TopicName>,
    },
    /// The seek holds nothing, or was never known here.
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SeekError {
    #[error("the group does not exist")]
    UnknownGroup,
    #[error("the group is a share group")]
    Share,
    #[error("the group is that of a Streams application")]
    Streams,
    #[error("the group is that of a sink connector")]
    ConnectSink,
    #[error("the group's members do not use the consumer protocol")]
    OtherProtocol,
    #[error("another live seek of the group is in progress")]
    Busy,
    #[error("the seek does not withhold a partition whose offset it stores")]
    NotWithheld,
    #[error(transparent)]
    Partition(#[from] CommitPartitionError),
}

impl Group {
    fn hold(&self) -> Option<&Hold> {
        if self.consumer.is_some() { self.sessions.hold.as_ref() } else { self.live.as_ref()?.hold() }
    }

    fn may_seek(&self, seek: u64) -> Result<(), SeekError> {
        if self.is_share() {
            return Err(SeekError::Share);
        }
        if self.streams.is_some() {
            return Err(SeekError::Streams);
        }
        if self.is_of_another_kind() {
            return Err(SeekError::OtherProtocol);
        }
        let is_sink = |client_id: &str| client_id.starts_with(SINK_CLIENT_PREFIX);
        let has_sink = match &self.consumer {
            Some(consumer) => consumer.members.values().any(|member| is_sink(&member.profile.client_id)),
            None => self.seen(|classic| classic.may_withhold().map(|()| classic.members.values().any(|it| is_sink(&it.client_id))))?,
        };
        if has_sink {
            return Err(SeekError::ConnectSink);
        }
        if self.hold().is_some_and(|hold| hold.seek != seek) { Err(SeekError::Busy) } else { Ok(()) }
    }

    fn begin_hold(&mut self, turn: &mut Turn<'_>, hold: Hold) {
        self.end_hold(turn);
        if self.consumer.is_some() {
            turn.rebalances(Cause::LiveSeek);
            self.sessions.hold = Some(hold);
        } else {
            self.live().withhold(hold);
        }
    }

    /// Renews the hold. Returns the members that it waits for, or `None` once the partitions are released.
    fn advance_hold(&mut self, turn: &mut Turn<'_>) -> Option<Vec<TriggeringMember>> {
        let Some(consumer) = &self.consumer else { return self.live().advance_hold(turn) };
        let hold = self.sessions.hold.as_mut().expect("the caller has found the hold");
        hold.renew(turn);
        Some(consumer.owners_of(hold)).filter(|owners| !owners.is_empty())
    }

    /// An empty group may have changed its protocol since the hold began, so both places are cleared.
    fn end_hold(&mut self, turn: &mut Turn<'_>) {
        if let Some(hold) = self.sessions.hold.take() {
            hold.end(turn);
        }
        if let Some(live) = &mut self.live {
            live.give_back(turn);
        }
    }
}

impl GroupShard {
    pub(super) fn seek(&mut self, now: Now, ask: Seek, decision: &mut Decision) {
        let Seek { waiter, group, id, action } = ask;
        let result = match action {
            SeekAction::Check => self.may_seek(&group, id).map(|()| SeekStatus::Possible),
            SeekAction::Begin(partitions) => self.begin_seek(now, &group, Hold::new(id, partitions), decision),
            _ if self.hold_of(&group).is_none_or(|hold| hold.seek != id) => Ok(SeekStatus::Ended),
            SeekAction::Poll => Ok(self.poll_seek(now, &group, decision)),
            SeekAction::Store(offsets) => self.store_seek(now, &group, offsets, decision),
            SeekAction::End => {
                self.with_seeking(now, &group, decision, Group::end_hold);
                Ok(SeekStatus::Ended)
            }
        };
        decision.replies.push((waiter, Reply::Seek(result)));
    }

    pub(super) fn on_seek_lease(&mut self, now: Now, id: &GroupId, decision: &mut Decision) {
        self.with_seeking(now, id, decision, |group, turn| {
            if group.hold().is_none_or(|hold| hold.has_lapsed(now.monotonic)) {
                group.end_hold(turn);
            }
        });
    }

    fn may_seek(&self, id: &GroupId, seek: u64) -> Result<(), SeekError> {
        self.groups.get(id).ok_or(SeekError::UnknownGroup)?.may_seek(seek)
    }

    fn hold_of(&self, id: &GroupId) -> Option<&Hold> {
        self.groups.get(id)?.hold()
    }

    fn begin_seek(&mut self, now: Now, id: &GroupId, hold: Hold, decision: &mut Decision) -> Result<SeekStatus, SeekError> {
        self.may_seek(id, hold.seek)?;
        if self.hold_of(id).is_none() {
            self.with_seeking(now, id, decision, |group, turn| group.begin_hold(turn, hold));
        }
        Ok(self.poll_seek(now, id, decision))
    }

    fn poll_seek(&mut self, now: Now, id: &GroupId, decision: &mut Decision) -> SeekStatus {
        if let Some(members) = self.with_seeking(now, id, decision, Group::advance_hold).flatten() {
            return SeekStatus::Waiting { members, in_transactions: Vec::new() };
        }
        let mut offsets = Vec::new();
        let mut in_transactions = Vec::new();
        for held in self.hold_of(id).into_iter().flat_map(Hold::partitions) {
            match self.fetch_offset(id, (&held.topic, held.topic_id), held.partition, Stability::Required) {
                Ok(committed) => offsets.push((held, committed.map(|committed| committed.offset))),
                Err(_) => in_transactions.push(held),
            }
        }
        if in_transactions.is_empty() {
            return SeekStatus::Released(offsets);
        }
        // A transaction may stay open for minutes, and its producer may be a member that waits for its join.
        self.with_seeking(now, id, decision, |group, turn| group.live.as_mut().map(|live| live.stop_delaying_join(turn)));
        SeekStatus::Waiting { members: Vec::new(), in_transactions }
    }

    fn store_seek(
        &mut self,
        now: Now,
        id: &GroupId,
        offsets: Vec<(CommitPartition, Option<Offset>)>,
        decision: &mut Decision,
    ) -> Result<SeekStatus, SeekError> {
        let status = self.poll_seek(now, id, decision);
        let hold = self.hold_of(id).expect("a poll does not end a hold");
        if !offsets.iter().all(|(new, _)| hold.has(new.topic_id, new.partition)) {
            return Err(SeekError::NotWithheld);
        }
        let is_seen = |(new, expected): &(CommitPartition, Option<Offset>)| {
            let committed = self.fetch_offset(id, (&new.topic, new.topic_id), new.partition, Stability::Required);
            committed.is_ok_and(|committed| committed.map(|committed| committed.offset) == *expected)
        };
        if !matches!(status, SeekStatus::Released(_)) || !offsets.iter().all(is_seen) {
            return Ok(status);
        }
        let unread = hold.topics().filter(|topic| !self.is_reading(id, topic)).cloned().collect();
        self.replace_offsets(now, id, &Vec::from_iter(offsets.into_iter().map(|(new, _)| new)), decision)?;
        self.with_seeking(now, id, decision, Group::end_hold);
        Ok(SeekStatus::Stored { unread })
    }

    fn with_seeking<T>(
        &mut self,
        now: Now,
        id: &GroupId,
        decision: &mut Decision,
        act: impl FnOnce(&mut Group, &mut Turn<'_>) -> T,
    ) -> Option<T> {
        let group = self.groups.get_mut(id)?;
        Some(act(group, &mut Turn { now, id, options: &self.options, timers: &mut self.timers, decision }))
    }
}

#[cfg(test)]
mod tests;

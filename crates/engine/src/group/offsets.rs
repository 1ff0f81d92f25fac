//! What groups have committed: commit, fetch, take back, expire. All of it is recorded state; nothing here is soft.
//!
//! Not here: what goes with a group or a topic (`delete`).

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use milena_support::CollectByInsert;

use super::classic::member::MembershipError;
use super::classic::{ClassicGroup, State};
use super::consumer::ConsumerGroup;
use super::consumer::member::Member;
use super::delete::{Piece, remove, tombstone};
use super::growth::START;
use super::records::{CommittedOffset, Record};
use super::request::{CommitOffsets, CommitPartition, DeleteOffsets, DroppedTopic};
use super::shard::{Decision, Group, GroupShard};
use super::timers::Timer;
use super::turn::Turn;
use super::{GroupId, MemberId, Reply, TopicName, watch};
use crate::metadata::{Image, held_offsets_name, is_held_name};
use crate::types::{Now, Offset, PartitionIndex, ProducerId, Timestamp, TopicId};

/// Partitions by topic, then by number.
type ByPartition = BTreeMap<TopicName, BTreeMap<PartitionIndex, Committed>>;

/// An offset and its place in the order of the log: of two commits of one partition the later written one holds, whatever ended first.
#[derive(Debug, Clone, PartialEq)]
struct Committed {
    value: CommittedOffset,
    order: u64,
}

/// The offsets of one group.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Offsets {
    committed: ByPartition,
    /// Committed in transactions that have not ended (KIP-98, KIP-447).
    pending: BTreeMap<ProducerId, ByPartition>,
    applied: u64,
}

/// In which groups of the shard a producer's open transaction has offsets.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct OpenTransactions(BTreeMap<ProducerId, BTreeSet<GroupId>>);

impl OpenTransactions {
    pub(super) fn note(&mut self, producer: ProducerId, group: &GroupId) {
        self.0.entry(producer).or_default().insert(group.clone());
    }

    pub(super) fn end(&mut self, producer: ProducerId) -> BTreeSet<GroupId> {
        self.0.remove(&producer).unwrap_or_default()
    }
}

/// Offsets of one group and topic that have outlived their retention.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    pub group: GroupId,
    pub topic: TopicName,
    pub partitions: usize,
    /// They expire only because there are too many idle groups.
    pub is_excess: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Committer {
    Consumer,
    Transaction,
}

/// Whether offsets of open transactions may be passed over (KIP-447).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stability {
    Any,
    Required,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FetchPartitionError {
    #[error("a transaction that has not ended commits an offset of this partition")]
    Unstable,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    #[error("the group is being removed")]
    Dead,
    #[error("there is no group {group}, and so no generation {generation} of it")]
    UnknownGroup { group: GroupId, generation: i32 },
    #[error("the group is between two generations; join again")]
    RebalanceInProgress,
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error("member epoch {asked} is not the current one, {current}")]
    StaleEpoch { asked: i32, current: i32 },
    #[error("a member of a consumer group commits by its epoch, which this version cannot carry")]
    NeedsEpochs,
}

/// Why the offsets of a group are not told to somebody who says that he is its member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    #[error("no member {0} in the group")]
    UnknownMember(MemberId),
    #[error("member epoch {asked} is not the current one, {current}")]
    StaleEpoch { asked: i32, current: i32 },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitPartitionError {
    #[error("there is no topic {0} any more")]
    UnknownTopic(TopicName),
    #[error("the metadata has {length} characters; offset.metadata.max.bytes is {max}")]
    MetadataTooLarge { length: usize, max: usize },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeleteOffsetsError {
    #[error("there is no group {0}")]
    UnknownGroup(GroupId),
    #[error("the group has members, and what they read is not known")]
    NonEmpty,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeletePartitionError {
    #[error("members of the group read topic {0}")]
    Subscribed(TopicName),
}

impl Offsets {
    /// What is committed, for who watches.
    pub(super) fn watched(&self) -> BTreeMap<TopicName, Vec<watch::Committed>> {
        let of_one = |(partition, committed): (&PartitionIndex, &Committed)| watch::Committed {
            topic_id: committed.value.topic_id,
            partition: *partition,
            offset: committed.value.offset,
        };
        self.visible().map(|(topic, partitions)| (topic.clone(), partitions.iter().map(of_one).collect())).collect_by_insert()
    }

    /// What is committed, except for held topics. Their offsets neither show nor expire.
    fn visible(&self) -> impl Iterator<Item = (&TopicName, &BTreeMap<PartitionIndex, Committed>)> {
        self.committed.iter().filter(|(topic, _)| !is_held_name(topic.as_str()))
    }

    pub(super) fn get(&self, topic: &TopicName, partition: PartitionIndex) -> Option<&CommittedOffset> {
        self.committed.get(topic)?.get(&partition).map(|committed| &committed.value)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.visible().map(|(topic, _)| topic)
    }

    pub(super) fn in_topic<'a>(&'a self, topic: &TopicName) -> impl Iterator<Item = (PartitionIndex, &'a CommittedOffset)> + use<'a> {
        self.committed.get(topic).into_iter().flatten().map(|(index, committed)| (*index, &committed.value))
    }

    /// The offsets of a topic that has been undeleted, while they have not moved to its name yet.
    fn of_undeleted(&self, topic: TopicId) -> Option<&BTreeMap<PartitionIndex, Committed>> {
        self.has_held().then(|| self.committed.get(&TopicName::from(&*held_offsets_name(topic))))?
    }

    fn has_held(&self) -> bool {
        self.committed.last_key_value().is_some_and(|(name, _)| is_held_name(name.as_str()))
    }

    /// The record that saves another topic's offset, before one for the topic `id` replaces it under the name that both have had.
    pub(super) fn displaced(
        &self,
        image: &Image,
        group: &GroupId,
        (name, id): (&TopicName, TopicId),
        index: PartitionIndex,
    ) -> Option<Record> {
        let value = self.get(name, index).filter(|value| value.topic_id != id)?;
        let topic = TopicName::from(&*image.topic_or_held(value.topic_id)?.offsets_name());
        let is_needed = topic != *name && self.get(&topic, index).is_none();
        is_needed.then(|| Record::Offset { group: group.clone(), topic, partition: index, value: Some(value.clone()) })
    }
}

impl GroupShard {
    /// What is committed for a partition; None where nothing is, or the group does not exist.
    ///
    /// `topic_id`: when both it and the commit's are known and differ, what was committed was for an earlier topic of that name.
    pub fn fetch_offset(
        &self,
        group: &GroupId,
        topic: (&TopicName, TopicId),
        partition: PartitionIndex,
        stability: Stability,
    ) -> Result<Option<&CommittedOffset>, FetchPartitionError> {
        let Some(offsets) = self.offsets_of(group) else { return Ok(None) };
        if stability == Stability::Required && offsets.is_pending(topic.0, partition) {
            return Err(FetchPartitionError::Unstable);
        }
        let is_asked = |id: TopicId| id == TopicId::NONE || topic.1 == TopicId::NONE || id == topic.1;
        let is_renamed = |id: TopicId| self.image.topic_or_held(id).is_some_and(|known| *known.name != *topic.0.as_str());
        let found = offsets.get(topic.0, partition).filter(|value| is_asked(value.topic_id) && !is_renamed(value.topic_id));
        let found = found.or_else(|| Some(&offsets.of_undeleted(self.id_of(topic)?)?.get(&partition)?.value));
        let is_live = || self.id_of(topic) == self.id_of((topic.0, TopicId::NONE));
        Ok(found.or_else(|| (self.is_owed_start(group, topic.0, partition) && is_live()).then_some(&START)))
    }

    /// Whether the shard has followed the latest undelete of `topic`. Until then it would not find the topic's offsets.
    pub fn has_seen_undelete(&self, topic: &crate::metadata::Topic) -> bool {
        !topic.was_ever_held() || self.image.topic_or_held(topic.id).is_some_and(|seen| seen.name == topic.name)
    }

    /// Whether an undelete that this node has not learnt of could give `group` other offsets under the topic name `name`.
    pub fn could_miss_undelete(&self, group: &GroupId, name: &str) -> bool {
        let Some(offsets) = self.offsets_of(group).filter(|offsets| offsets.has_held()) else { return false };
        let mut namesakes = self.image.topics_named_since(name, Timestamp(i64::MIN));
        self.image.topic(name).is_none() || namesakes.any(|topic| topic.is_held() && offsets.of_undeleted(topic.id).is_some())
    }

    fn id_of(&self, (name, id): (&TopicName, TopicId)) -> Option<TopicId> {
        if id == TopicId::NONE { self.image.topic(name.as_str()).map(|topic| topic.id) } else { Some(id) }
    }

    /// As `fetch_offset`, of several partitions of one topic; without those that have nothing. Costs what is asked or what is there,
    /// whichever is less.
    pub fn fetch_offsets(
        &self,
        group: &GroupId,
        topic: (&TopicName, TopicId),
        partitions: &BTreeSet<PartitionIndex>,
        stability: Stability,
    ) -> BTreeMap<PartitionIndex, Result<CommittedOffset, FetchPartitionError>> {
        let Some(offsets) = self.offsets_of(group) else { return BTreeMap::new() };
        let found = |partition: &PartitionIndex| {
            let found = self.fetch_offset(group, topic, *partition, stability).map(|found| found.cloned()).transpose()?;
            Some((*partition, found))
        };
        let undeleted = self.id_of(topic).and_then(|id| offsets.of_undeleted(id));
        let by = || std::iter::once(&offsets.committed).chain(offsets.pending.values()).filter_map(|by| by.get(topic.0)).chain(undeleted);
        if by().map(BTreeMap::len).sum::<usize>() < partitions.len() {
            let known: BTreeSet<PartitionIndex> =
                by().flat_map(|partitions| partitions.keys().copied()).chain(self.owed_starts(group, topic.0)).collect_by_insert();
            return known.intersection(partitions).filter_map(found).collect_by_insert();
        }
        partitions.iter().filter_map(found).collect_by_insert()
    }

    /// Whether `member` of that epoch may ask for the offsets of a group (KIP-848). Only consumer and streams groups check it.
    ///
    /// Without a member and with an epoch below 0 anybody may.
    pub fn may_fetch(&self, group: &GroupId, member: Option<&MemberId>, epoch: i32) -> Result<(), FetchError> {
        if let Some(streams) = self.groups.get(group).and_then(|group| group.streams.as_ref()) {
            return streams.may_fetch(member, epoch);
        }
        let Some(consumer) = self.groups.get(group).and_then(|group| group.consumer.as_ref()) else { return Ok(()) };
        let Some(id) = member else {
            return if epoch < 0 { Ok(()) } else { Err(FetchError::UnknownMember("".into())) };
        };
        let member = consumer.member(id).ok_or_else(|| FetchError::UnknownMember(id.clone()))?;
        let current = member.current.epoch;
        if epoch == current { Ok(()) } else { Err(FetchError::StaleEpoch { asked: epoch, current }) }
    }

    /// Whether a client has ever joined the group, as opposed to committing offsets from outside.
    pub fn was_joined(&self, group: &GroupId) -> bool {
        let was_joined = |group: &Group| group.stored.is_some() || group.consumer.is_some() || group.streams.is_some();
        self.groups.get(group).is_some_and(was_joined)
    }

    /// Whether the group has any offset, committed or pending.
    pub fn has_offsets(&self, group: &GroupId) -> bool {
        self.offsets_of(group).is_some_and(|offsets| !offsets.is_empty())
    }

    /// The partitions that the members of a group with offsets subscribe to, and in which it has none.
    pub fn uncommitted(&self, id: &GroupId) -> Vec<(TopicName, PartitionIndex)> {
        let Some(group) = self.groups.get(id).filter(|_| self.has_offsets(id)) else { return Vec::new() };
        let mut found = Vec::new();
        for name in group.subscriptions() {
            let indexes = self.image.topic(name.as_str()).into_iter().flat_map(|topic| topic.partitions.keys());
            found.extend(indexes.filter(|index| !group.offsets.has(&name, **index)).map(|index| (name.clone(), *index)));
        }
        found
    }

    /// Whether members of the group may be reading the topic.
    pub fn is_reading(&self, group: &GroupId, topic: &TopicName) -> bool {
        self.groups.get(group).is_some_and(|group| group.is_reading(topic))
    }

    /// The partitions that a group has committed, by topic.
    pub fn committed_partitions(&self, group: &GroupId) -> Vec<(TopicName, Vec<PartitionIndex>)> {
        let Some(offsets) = self.offsets_of(group) else { return vec![] };
        offsets.visible().map(|(topic, partitions)| (topic.clone(), partitions.keys().copied().collect())).collect()
    }

    /// The topics that any group has committed for, or may yet, with the ids under which it did; `NONE` where that was not recorded.
    pub fn committed_topics(&self) -> BTreeSet<(TopicName, TopicId)> {
        let topics = self.groups.values().flat_map(|group| group.offsets.pending.values().chain([&group.offsets.committed])).flatten();
        topics
            .flat_map(|(topic, partitions)| partitions.values().map(|committed| (topic.clone(), committed.value.topic_id)))
            .collect_by_insert()
    }

    pub(super) fn offsets_of(&self, group: &GroupId) -> Option<&Offsets> {
        let group = self.groups.get(group)?;
        let dead = group.live.as_ref().is_some_and(|live| live.state == State::Dead);
        (!dead).then_some(&group.offsets)
    }

    /// Decides a TxnOffsetCommit. The caller replays the records as part of the producer's transaction.
    ///
    /// A producer that names no member is not checked against the group, as before KIP-447. A member may commit during a rebalance.
    pub fn commit_offsets_in_transaction(&mut self, now: Now, ask: CommitOffsets) -> Decision {
        let mut decision = Decision::default();
        self.commit_offsets(now, ask, Committer::Transaction, &mut decision);
        if !decision.records.is_empty() {
            self.timers.arm_if_idle(&mut self.retention, now.monotonic + self.options.retention_check, Timer::Retention);
        }
        decision
    }

    pub(super) fn commit_offsets(&mut self, now: Now, ask: CommitOffsets, by: Committer, decision: &mut Decision) {
        let waiter = ask.waiter;
        let settled = self.settled_by(&ask.group, &ask.partitions);
        self.sweep_if_unsettled(now, &settled);
        self.sweep_if_first_commit(now, &ask.group);
        let member = match self.groups.get(&ask.group).and_then(|group| group.consumer.as_ref()) {
            Some(_) if by == Committer::Transaction && !names_member(&ask) => Ok(None),
            Some(consumer) => consumer.may_commit(&ask),
            None => self.may_commit(now, &ask, by, decision).map(|()| None),
        };
        let reply = member.and_then(|member| {
            let results: Vec<_> = ask.partitions.iter().map(|partition| self.may_commit_partition(partition)).collect();
            let sound = || ask.partitions.iter().zip(&results).filter(|(_, result)| result.is_ok()).map(|(partition, _)| partition);
            // One that the member had not been given then refuses them all.
            if let Some(member) = member {
                sound().try_for_each(|partition| holds(&member, ask.generation, partition))?;
            }
            if by == Committer::Consumer && self.is_dropping_topics() {
                decision.records.extend(sound().filter_map(|partition| self.displaced_by(&ask.group, partition)));
            }
            decision.records.extend(sound().map(|partition| self.offset_record(now, &ask.group, ask.retention, partition, &settled)));
            Ok(results)
        });
        decision.replies.push((waiter, Reply::CommitOffsets(reply)));
    }

    pub(super) fn import_offsets(&self, now: Now, ask: &CommitOffsets, expected: &[Option<Offset>], decision: &mut Decision) {
        if self.groups.get(&ask.group).is_none_or(Group::is_share) || self.offsets_of(&ask.group).is_none() {
            return decision.replies.push((ask.waiter, Reply::CommitOffsets(Err(CommitError::Dead))));
        }
        let settled = self.settled_by(&ask.group, &ask.partitions);
        let mut results = Vec::new();
        for (partition, expected) in ask.partitions.iter().zip(expected) {
            let own = self.fetch_offset(&ask.group, (&partition.topic, partition.topic_id), partition.partition, Stability::Required);
            let result = self.may_commit_partition(partition);
            if result.is_ok() && own.is_ok_and(|own| own.map(|own| own.offset) == *expected) {
                decision.records.push(self.offset_record(now, &ask.group, ask.retention, partition, &settled));
            }
            results.push(result);
        }
        decision.replies.push((ask.waiter, Reply::CommitOffsets(Ok(results))));
    }

    /// Records all of `partitions` or none, whoever is in the group.
    pub(super) fn replace_offsets(
        &self,
        now: Now,
        group: &GroupId,
        partitions: &[CommitPartition],
        decision: &mut Decision,
    ) -> Result<(), CommitPartitionError> {
        partitions.iter().try_for_each(|partition| self.may_commit_partition(partition))?;
        decision.records.extend(partitions.iter().filter_map(|partition| self.displaced_by(group, partition)));
        let settled = self.settled_by(group, partitions);
        decision.records.extend(partitions.iter().map(|partition| self.offset_record(now, group, None, partition, &settled)));
        Ok(())
    }

    /// See [`Offsets::displaced`].
    fn displaced_by(&self, group: &GroupId, new: &CommitPartition) -> Option<Record> {
        let offsets = self.offsets_of(group).filter(|_| self.is_dropping_topics())?;
        offsets.displaced(&self.image, group, (&new.topic, new.topic_id), new.partition)
    }

    /// What refuses one partition alone.
    fn may_commit_partition(&self, partition: &CommitPartition) -> Result<(), CommitPartitionError> {
        let has_name = |topic: &Arc<crate::metadata::Topic>| *topic.name == *partition.topic.as_str();
        if partition.topic_id != TopicId::NONE && !self.image.topic_by_id(partition.topic_id).is_some_and(has_name) {
            // Deleted since the request was looked at: nobody would take the offset back.
            return Err(CommitPartitionError::UnknownTopic(partition.topic.clone()));
        }
        let metadata = partition.metadata.as_deref().unwrap_or_default();
        let max = self.options.offset_metadata_max;
        // Bytes are never fewer than UTF-16 units, so most need no counting.
        let length = if metadata.len() > max { metadata.encode_utf16().count() } else { 0 };
        if length > max { Err(CommitPartitionError::MetadataTooLarge { length, max }) } else { Ok(()) }
    }

    /// Rule 51: from outside only while nobody is in the group; else as a member of the current generation.
    fn may_commit(&mut self, now: Now, ask: &CommitOffsets, by: Committer, decision: &mut Decision) -> Result<(), CommitError> {
        let Some(group) = self.groups.get_mut(&ask.group) else {
            // A group that only stores offsets begins with its first commit.
            let from_outside = ask.generation < 0;
            return if from_outside {
                Ok(())
            } else {
                Err(CommitError::UnknownGroup { group: ask.group.clone(), generation: ask.generation })
            };
        };
        if group.is_share() {
            return Err(CommitError::UnknownGroup { group: ask.group.clone(), generation: ask.generation });
        }
        if let Some(streams) = &group.streams {
            return streams.may_commit(ask, by);
        }
        let state = group.seen(|classic| classic.state);
        let named = names_member(ask);
        match state {
            State::Dead => return Err(CommitError::Dead),
            State::Empty if ask.generation < 0 => return Ok(()),
            _ if by == Committer::Transaction && !named => return Ok(()),
            State::Empty | State::PreparingRebalance | State::CompletingRebalance | State::Stable => {}
        }
        let Some(member) = ask.member.as_ref().filter(|_| named) else {
            return Err(MembershipError::unknown_or_none(ask.member.as_ref()).into());
        };
        let live = group.live();
        live.validate_member(member, ask.instance.as_ref())?;
        live.validate_generation(ask.generation)?;
        if state == State::CompletingRebalance && by == Committer::Consumer {
            return Err(CommitError::RebalanceInProgress);
        }
        // A commit is a sign of life, as a heartbeat is.
        live.heard(&mut Turn { now, id: &ask.group, options: &self.options, timers: &mut self.timers, decision }, member);
        Ok(())
    }

    pub(super) fn delete_offsets(&mut self, ask: DeleteOffsets, decision: &mut Decision) {
        let result = self.may_delete_offsets(&ask.group).map(|group| {
            // Names come more than once, and whether a topic is read is asked of every member.
            let mut read = BTreeMap::new();
            let mut gone: BTreeMap<TopicName, BTreeSet<PartitionIndex>> = BTreeMap::new();
            let mut delete = |(topic, partition): &(TopicName, PartitionIndex)| {
                if *read.entry(topic.clone()).or_insert_with(|| group.is_reading(topic)) {
                    return Err(DeletePartitionError::Subscribed(topic.clone()));
                }
                if gone.entry(topic.clone()).or_default().insert(*partition) && group.offsets.has(topic, *partition) {
                    decision.records.push(tombstone(&ask.group, topic, *partition));
                }
                Ok(())
            };
            let results = ask.partitions.iter().map(&mut delete).collect();
            decision.records.extend(gone.iter().filter_map(|(topic, deleted)| self.settle_deletion(&ask.group, topic, deleted)));
            results
        });
        decision.replies.push((ask.waiter, Reply::DeleteOffsets(result)));
    }

    fn may_delete_offsets(&self, id: &GroupId) -> Result<&Group, DeleteOffsetsError> {
        let unknown = || DeleteOffsetsError::UnknownGroup(id.clone());
        let group = self.groups.get(id).filter(|group| !group.is_share()).ok_or_else(unknown)?;
        if group.consumer.is_some() || group.streams.is_some() {
            return Ok(group);
        }
        match group.seen(|classic| (classic.state, classic.is_consumer())) {
            (State::Dead, _) => Err(unknown()),
            (State::Empty, _) => Ok(group),
            (State::PreparingRebalance | State::CompletingRebalance | State::Stable, true) => Ok(group),
            (State::PreparingRebalance | State::CompletingRebalance | State::Stable, false) => Err(DeleteOffsetsError::NonEmpty),
        }
    }

    /// Looks at groups for what has expired, from where the last look stopped; what does not fit one piece is left for the next.
    pub(super) fn expire_offsets(&mut self, now: Now, decision: &mut Decision) {
        let from = self.retention_next.take().map_or(Bound::Unbounded, Bound::Included);
        let (mut piece, excess) = (Piece::default(), self.excess_idle_groups(now.wall));
        for (id, group) in self.groups.range_mut((from, Bound::Unbounded)) {
            let retention = (!self.options.keeps_offsets || excess.contains(id)).then_some(self.options.retention);
            let mut turn = Turn { now, id, options: &self.options, timers: &mut self.timers, decision };
            if !piece.looks(1) || !expire_group(group, retention, &mut piece, &mut turn) {
                self.retention_next = Some(id.clone());
                break;
            }
        }
        decision.expiries = expiries_in(&decision.records, &excess);
        if self.retention_next.is_some() {
            self.timers.arm(&mut self.retention, now.monotonic, Timer::Retention);
        } else {
            self.arm_retention(now);
        }
    }
}

impl ConsumerGroup {
    /// Rules 51 and 107. The member whose partitions are to be looked at one by one, if its epoch is not the current one.
    fn may_commit(&self, ask: &CommitOffsets) -> Result<Option<Arc<Member>>, CommitError> {
        if ask.generation < 0 && self.members.is_empty() {
            return Ok(None);
        }
        let Some(member) = ask.member.as_ref().and_then(|id| self.member(id)) else {
            return Err(MembershipError::unknown_or_none(ask.member.as_ref()).into());
        };
        let is_classic = member.profile.is_classic();
        if !is_classic && !ask.knows_epochs {
            return Err(CommitError::NeedsEpochs);
        }
        let (asked, current) = (ask.generation, member.current.epoch);
        match asked.cmp(&current) {
            Ordering::Equal => Ok(None),
            Ordering::Less => Ok(Some(Arc::clone(member))),
            Ordering::Greater if is_classic => Err(MembershipError::Generation { asked, current }.into()),
            Ordering::Greater => Err(CommitError::StaleEpoch { asked, current }),
        }
    }
}

pub(super) fn names_member(ask: &CommitOffsets) -> bool {
    ask.generation >= 0 || ask.member.is_some() || ask.instance.is_some()
}

/// Whether a member that commits by an epoch of before had the partition then (KIP-1251).
fn holds(member: &Member, asked: i32, partition: &CommitPartition) -> Result<(), CommitError> {
    let current = member.current.epoch;
    match member.current.since(partition.topic_id, partition.partition) {
        Some(since) if since <= asked => Ok(()),
        Some(_) | None if member.profile.is_classic() => Err(MembershipError::Generation { asked, current }.into()),
        Some(_) | None => Err(CommitError::StaleEpoch { asked, current }),
    }
}

impl GroupShard {
    fn offset_record(
        &self,
        now: Now,
        group: &GroupId,
        retention: Option<Duration>,
        partition: &CommitPartition,
        settled: &BTreeMap<TopicName, i32>,
    ) -> Record {
        let value = CommittedOffset {
            offset: partition.offset,
            leader_epoch: partition.leader_epoch,
            metadata: partition.metadata.clone().unwrap_or_default(),
            committed_at: now.wall,
            expires_at: retention.map(|retention| now.wall.plus(retention)),
            topic_id: partition.topic_id,
            settled_partitions: 0,
            is_lasting: self.groups.get(group).is_some_and(|group| group.activity.is_lasting_at(now.wall)),
        };
        let value = value.settling(settled.get(&partition.topic).copied().unwrap_or(0));
        Record::Offset { group: group.clone(), topic: partition.topic.clone(), partition: partition.partition, value: Some(value) }
    }
}

impl Group {
    /// The topics that its consumers are known to subscribe to.
    pub(super) fn subscriptions(&self) -> BTreeSet<TopicName> {
        match &self.consumer {
            Some(consumer) => consumer.subscriptions(),
            None => self.seen(|classic| classic.subscribed.clone().filter(|_| !classic.members.is_empty()).unwrap_or_default()),
        }
    }

    /// Whether members may be reading the topic.
    pub(super) fn is_reading(&self, topic: &TopicName) -> bool {
        match (&self.consumer, &self.streams) {
            (Some(consumer), _) => consumer.reads(topic),
            (None, Some(streams)) => streams.reads(topic),
            (None, None) => self.seen(|classic| classic.state != State::Empty && classic.reads(topic)),
        }
    }

    /// When its last member left. `None` if it has members, has never had any, or its records do not say.
    pub(super) fn emptied_at(&self) -> Option<Timestamp> {
        if !self.is_empty() {
            None
        } else if self.consumer.is_some() || self.streams.is_some() {
            self.members_changed_at
        } else {
            self.seen(|classic| classic.changed_at.filter(|_| classic.protocol_type.is_some()))
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match &self.consumer {
            Some(consumer) => consumer.members.is_empty(),
            None => !self.has_streams_members() && self.seen(|classic| classic.state == State::Empty && !classic.has_pending()),
        }
    }
}

/// Rule 53. A group that is Empty and has no offsets left goes with them. True: that was all of it.
fn expire_group(group: &mut Group, retention: Option<Duration>, piece: &mut Piece, turn: &mut Turn<'_>) -> bool {
    let expired = if group.consumer.is_some() || group.streams.is_some() {
        Some(expired_unread(group, retention, turn))
    } else {
        group.seen(|classic| expired(classic, &group.offsets, retention, turn))
    };
    let Some(expired) = expired else { return true };
    let nothing_left = expired.len() == group.offsets.len() && group.offsets.pending.is_empty();
    if nothing_left && group.is_empty() && !group.has_others() && !group.is_share() {
        return remove(group, piece, turn);
    }
    for (topic, partition) in expired {
        if !piece.takes(turn.id.as_str().len() + topic.as_str().len()) {
            return false;
        }
        turn.record(tombstone(turn.id, &topic, partition));
    }
    true
}

/// Counts the tombstones of offsets, which follow each other by group and topic.
fn expiries_in(records: &[Record], excess: &BTreeSet<GroupId>) -> Vec<Expiry> {
    let mut expiries: Vec<Expiry> = Vec::new();
    for record in records {
        let Record::Offset { group, topic, .. } = record else { continue };
        match expiries.last_mut().filter(|last| last.group == *group && last.topic == *topic) {
            Some(last) => last.partitions += 1,
            None => expiries.push(Expiry { group: group.clone(), topic: topic.clone(), partitions: 1, is_excess: excess.contains(group) }),
        }
    }
    expiries
}

/// The offsets that no member reads, and whose retention has passed since their commit. In an empty group, it must also have passed since
/// the last member left.
fn expired_unread(group: &Group, retention: Option<Duration>, turn: &Turn<'_>) -> Vec<(TopicName, PartitionIndex)> {
    let offsets = &group.offsets;
    let emptied_at = group.emptied_at();
    let is_expired = |topic: &TopicName, partition: PartitionIndex, value: &CommittedOffset| {
        let since = emptied_at.map_or(value.committed_at, |emptied_at| emptied_at.max(value.committed_at));
        let expires = value.expires_at.or(retention.map(|retention| since.plus(retention)));
        expires.is_some_and(|expires| turn.now.wall >= expires) && !offsets.is_pending(topic, partition)
    };
    let mut expired = Vec::new();
    for (topic, partitions) in offsets.visible().filter(|(topic, _)| !group.is_reading(topic)) {
        let gone = partitions.iter().filter(|(partition, found)| is_expired(topic, **partition, &found.value));
        expired.extend(gone.map(|(partition, _)| (topic.clone(), *partition)));
    }
    expired
}

/// Which offsets have expired; None where no offset of the group may.
fn expired(
    group: &ClassicGroup,
    offsets: &Offsets,
    retention: Option<Duration>,
    turn: &Turn<'_>,
) -> Option<Vec<(TopicName, PartitionIndex)>> {
    let since_empty = match (group.state, group.protocol_type.is_some()) {
        // Kept since the last member left; a record of before Kafka 2.1 does not say when.
        (State::Empty, true) => group.changed_at,
        // A group that only stores offsets.
        (_, false) => None,
        // Consumers that read other topics now.
        (State::Stable, true) if group.is_consumer() && group.subscribed.is_some() => None,
        (State::PreparingRebalance | State::CompletingRebalance | State::Stable | State::Dead, true) => return None,
    };
    let is_expired = |topic: &TopicName, partition: PartitionIndex, value: &CommittedOffset| {
        let in_use = group.state == State::Stable && group.reads(topic);
        // An offset can be newer than the group's last member, as after its topic was undeleted.
        let since = since_empty.map_or(value.committed_at, |since| since.max(value.committed_at));
        let expires = value.expires_at.or(retention.map(|retention| since.plus(retention)));
        !in_use && expires.is_some_and(|expires| turn.now.wall >= expires) && !offsets.is_pending(topic, partition)
    };
    let all = offsets.visible().flat_map(|(topic, partitions)| partitions.iter().map(move |(index, found)| (topic, *index, &found.value)));
    Some(all.filter(|(topic, index, value)| is_expired(topic, *index, value)).map(|(topic, index, _)| (topic.clone(), index)).collect())
}

impl Offsets {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.pending.is_empty()
    }

    pub(super) fn last_commit(&self) -> Option<Timestamp> {
        self.committed.values().flat_map(BTreeMap::values).map(|committed| committed.value.committed_at).max()
    }

    fn len(&self) -> usize {
        self.committed.values().map(BTreeMap::len).sum()
    }

    fn has(&self, topic: &TopicName, partition: PartitionIndex) -> bool {
        let held = |by: &ByPartition| by.get(topic).is_some_and(|partitions| partitions.contains_key(&partition));
        held(&self.committed) || self.pending.values().any(held)
    }

    pub(super) fn is_pending(&self, topic: &TopicName, partition: PartitionIndex) -> bool {
        self.pending.values().any(|by| by.get(topic).is_some_and(|partitions| partitions.contains_key(&partition)))
    }

    /// The partitions of a topic that is no more for which something is committed or may yet be, and nothing for a later topic of its name.
    pub(super) fn of_topic(&self, topic: &DroppedTopic) -> BTreeSet<PartitionIndex> {
        let all = || std::iter::once(&self.committed).chain(self.pending.values()).filter_map(|by| by.get(&topic.name)).flatten();
        let is_older = |found: &Committed| found.value.topic_id == TopicId::NONE || found.value.topic_id == topic.id;
        let later: BTreeSet<PartitionIndex> = all().filter(|(_, found)| !is_older(found)).map(|(index, _)| *index).collect_by_insert();
        all().map(|(index, _)| *index).filter(|index| !later.contains(index)).collect_by_insert()
    }

    /// The partitions that have a committed offset or a pending one for the topic under its former name.
    pub(super) fn of_renamed(&self, topic: &DroppedTopic) -> BTreeSet<PartitionIndex> {
        let all = std::iter::once(&self.committed).chain(self.pending.values()).filter_map(|by| by.get(&topic.name)).flatten();
        all.filter(|(_, found)| [TopicId::NONE, topic.id].contains(&found.value.topic_id)).map(|(index, _)| *index).collect_by_insert()
    }

    /// Everything that is committed or may yet be.
    pub(super) fn keys(&self) -> BTreeSet<(TopicName, PartitionIndex)> {
        let all = std::iter::once(&self.committed).chain(self.pending.values()).flatten();
        all.flat_map(|(topic, partitions)| partitions.keys().map(move |partition| (topic.clone(), *partition))).collect_by_insert()
    }

    pub(super) fn apply(&mut self, topic: TopicName, partition: PartitionIndex, value: Option<CommittedOffset>) {
        self.applied += 1;
        match value {
            Some(value) => put(&mut self.committed, topic, partition, Committed { value, order: self.applied }),
            None => {
                take(&mut self.committed, &topic, partition);
                self.pending.retain(|_, by| {
                    take(by, &topic, partition);
                    !by.is_empty()
                });
            }
        }
    }

    pub(super) fn apply_pending(
        &mut self,
        producer: ProducerId,
        topic: TopicName,
        partition: PartitionIndex,
        value: Option<CommittedOffset>,
    ) {
        self.applied += 1;
        // Only offsets stand in transactions; a tombstone there means nothing.
        if let Some(value) = value {
            put(self.pending.entry(producer).or_default(), topic, partition, Committed { value, order: self.applied });
        }
    }

    pub(super) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        for (topic, partitions) in self.pending.remove(&producer).filter(|_| committed).unwrap_or_default() {
            for (partition, pending) in partitions {
                let held = self.committed.get(&topic).and_then(|partitions| partitions.get(&partition));
                if held.is_none_or(|held| held.order < pending.order) {
                    put(&mut self.committed, topic.clone(), partition, pending);
                }
            }
        }
    }
}

fn put(by: &mut ByPartition, topic: TopicName, partition: PartitionIndex, committed: Committed) {
    by.entry(topic).or_default().insert(partition, committed);
}

/// Leaves no empty topic behind.
fn take(by: &mut ByPartition, topic: &TopicName, partition: PartitionIndex) {
    if let Some(partitions) = by.get_mut(topic) {
        partitions.remove(&partition);
        if partitions.is_empty() {
            by.remove(topic);
        }
    }
}

#[cfg(test)]
mod tests;

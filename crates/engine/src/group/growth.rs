//! Starts a group at offset 0 in the partitions that are added to a topic that it reads.
//!
//! A group is *owed* that offset in an added partition if it has a commit in the topic but none in the partition, and none of its commits
//! *settles* the partition. A commit settles the partitions that its coordinator knew, up to the first that was owed. That rule reads only
//! recorded state, so it gives the same answer after compaction and on a new coordinator. A group that begins after the growth settles
//! everything with its first commit. One that no member has ever joined must have a commit in all the earlier partitions.
//!
//! A group is also owed the partitions that were added while its members were reading the topic. Unless it commits, that ends with its last
//! member, so a listener that always starts at the end replays nothing.
//!
//! A fetch returns an owed offset at once. A sweep stores it, so that lag, links and earlier releases see it too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use milena_config::broker::ADDED_PARTITIONS_FROM_START;

use super::delete::Piece;
use super::records::{CommittedOffset, Record};
use super::request::CommitPartition;
use super::shard::{Decision, Group, GroupShard};
use super::start_over::PAUSE;
use super::timers::{Armed, Timer};
use super::{GroupId, TopicName};
use crate::metadata::Topic;
use crate::types::{LeaderEpoch, Now, Offset, PartitionIndex, Timestamp, TopicId};

/// The record of a commit with a retention time has no tagged fields, so its time must show that its coordinator knew the partition.
/// This allows for the delay of the metadata, and for clocks that differ.
const KNOWN_AFTER: Duration = Duration::from_secs(60);

/// What a fetch returns for an offset that is owed and not stored yet.
pub(super) static START: CommittedOffset = CommittedOffset {
    offset: Offset::ZERO,
    leader_epoch: LeaderEpoch::NONE,
    metadata: String::new(),
    committed_at: Timestamp::NONE,
    expires_at: None,
    topic_id: TopicId::NONE,
    settled_partitions: 0,
    is_lasting: false,
};

/// The sweep that stores the owed offsets.
#[derive(Debug, Clone, Default)]
pub(super) struct Sweep {
    armed: Armed,
    /// The group at which it continues.
    next: Option<GroupId>,
    /// The partition counts of the topics that have grown, when the running groups last learned of them.
    counts: BTreeMap<TopicId, usize>,
}

/// What one group has committed in a topic that has added partitions.
struct Reader<'a> {
    group: &'a Group,
    name: &'a TopicName,
    topic: &'a Topic,
    /// The first partition that was added while its present members were reading the topic.
    running_from: Option<PartitionIndex>,
}

impl<'a> Reader<'a> {
    fn commits(&self) -> impl Iterator<Item = (PartitionIndex, &'a CommittedOffset)> + use<'a> {
        let id = self.topic.id;
        self.group.offsets.in_topic(self.name).filter(move |(_, value)| [TopicId::NONE, id].contains(&value.topic_id))
    }

    fn is_owed(&self, index: PartitionIndex) -> bool {
        let is_unsettled = || self.commits().next().is_some() && !self.commits().any(|(_, value)| self.settles(value, index));
        let was_running = self.running_from.is_some_and(|first| first <= index);
        self.group.offsets.get(self.name, index).is_none() && self.is_added(index) && (was_running || is_unsettled())
    }

    /// Whether it has a commit in each partition in which it is not owed one.
    fn reads_all(&self) -> bool {
        self.topic.partitions.keys().all(|index| self.group.offsets.get(self.name, *index).is_some() || self.is_owed(*index))
    }

    fn is_added(&self, index: PartitionIndex) -> bool {
        self.topic.partitions.get(&index).is_some_and(|partition| partition.added_at.is_some())
    }

    fn settles(&self, value: &CommittedOffset, index: PartitionIndex) -> bool {
        let added_at = self.topic.partitions.get(&index).and_then(|partition| partition.added_at);
        match value.expires_at {
            None => index.get() < value.settled_partitions,
            Some(_) => added_at.is_none_or(|added_at| value.committed_at >= added_at.plus(KNOWN_AFTER)),
        }
    }

    /// In ascending order.
    fn owed(&self) -> Vec<PartitionIndex> {
        let last = PartitionIndex(self.partition_count() - 1);
        if self.running_from.is_none() && self.commits().any(|(_, value)| self.settles(value, last)) {
            return Vec::new();
        }
        let settled = self.commits().map(|(_, value)| value.settled_partitions).max().unwrap_or(i32::MAX);
        (settled.min(self.running_from.map_or(i32::MAX, PartitionIndex::get))..=last.get())
            .map(PartitionIndex)
            .filter(|index| self.is_owed(*index))
            .collect()
    }

    fn partition_count(&self) -> i32 {
        i32::try_from(self.topic.partitions.size()).unwrap_or(i32::MAX)
    }

    /// The owed offsets that can be stored now. A record after a pending commit would override that commit.
    fn starts(&self) -> Vec<(PartitionIndex, CommittedOffset)> {
        let latest = self.commits().map(|(_, value)| (value.committed_at, value.expires_at)).max();
        let Some((committed_at, expires_at)) = latest.or_else(|| Some((self.group.offsets.last_commit()?, None))) else {
            return Vec::new();
        };
        let storable = self.owed().into_iter().take_while(|index| !self.group.offsets.is_pending(self.name, *index));
        // With the times of the latest commit, they expire with it, and do not make a stopped group look active.
        let start = CommittedOffset { committed_at, expires_at, topic_id: self.topic.id, ..START.clone() };
        storable.map(|index| (index, start.clone().settling(index.get() + 1))).collect()
    }
}

impl CommittedOffset {
    pub(super) fn settling(self, partitions: i32) -> Self {
        Self { settled_partitions: if self.expires_at.is_none() { partitions } else { 0 }, ..self }
    }
}

impl GroupShard {
    fn grown_topic(&self, name: &TopicName) -> Option<&Topic> {
        let topic = self.image.topic(name.as_str())?;
        topic.partitions.last()?.1.added_at.map(|_| &**topic)
    }

    /// `None` if the group cannot be owed anything in the topic.
    fn reader<'a>(&'a self, id: &GroupId, name: &'a TopicName) -> Option<Reader<'a>> {
        let topic = self.grown_topic(name)?;
        let group = self.groups.get(id).filter(|_| self.options.consumer.settings.get(ADDED_PARTITIONS_FROM_START))?;
        let running_from = group.added_while_running.get(name).copied().filter(|_| group.is_reading(name));
        Some(Reader { group, name, topic, running_from }).filter(|reader| self.was_joined(id) || reader.reads_all())
    }

    /// Tells the groups that are reading a topic which partitions it has just gained.
    pub(super) fn note_growth(&mut self) {
        for (name, first) in self.take_growth() {
            for group in self.groups.values_mut().filter(|group| group.is_reading(&name)) {
                group.added_while_running.entry(name.clone()).or_insert(first);
            }
        }
    }

    /// As [`GroupShard::note_growth`], on a new coordinator. It can tell only the growth since each classic group's last rebalance.
    pub(super) fn recall_growth(&mut self) {
        self.take_growth();
        for group in self.groups.values_mut() {
            let Some(since) = group.stored.as_ref().and_then(|stored| stored.changed_at) else { continue };
            for name in group.subscriptions() {
                let partitions = self.image.topic(name.as_str()).into_iter().flat_map(|topic| topic.partitions.iter().rev());
                if let Some((first, _)) = partitions.take_while(|(_, partition)| partition.added_at > Some(since)).last() {
                    group.added_while_running.insert(name, *first);
                }
            }
        }
    }

    /// The topics that have grown since the last call, each with its first new partition.
    fn take_growth(&mut self) -> Vec<(TopicName, PartitionIndex)> {
        let (known, mut grown) = (std::mem::take(&mut self.sweep.counts), Vec::new());
        for topic in self.image.topics().filter(|topic| topic.partitions.last().is_some_and(|(_, last)| last.added_at.is_some())) {
            self.sweep.counts.insert(topic.id, topic.partitions.size());
            let mut unknown = topic.partitions.iter().skip(known.get(&topic.id).copied().unwrap_or(0));
            grown.extend(
                unknown.find(|(_, partition)| partition.added_at.is_some()).map(|(index, _)| (TopicName::from(&*topic.name), *index)),
            );
        }
        grown
    }

    pub(super) fn is_owed_start(&self, id: &GroupId, name: &TopicName, index: PartitionIndex) -> bool {
        self.reader(id, name).is_some_and(|reader| reader.is_owed(index))
    }

    pub(super) fn owed_starts(&self, id: &GroupId, name: &TopicName) -> Vec<PartitionIndex> {
        self.reader(id, name).map(|reader| reader.owed()).unwrap_or_default()
    }

    /// The `settled_partitions` of a new commit in each of these topics that has grown.
    pub(super) fn settled_by(&self, id: &GroupId, partitions: &[CommitPartition]) -> BTreeMap<TopicName, i32> {
        let mut settled = BTreeMap::new();
        for name in partitions.iter().map(|partition| &partition.topic) {
            let Some(topic) = self.grown_topic(name).filter(|_| !settled.contains_key(name)) else { continue };
            let count = i32::try_from(topic.partitions.size()).unwrap_or(i32::MAX);
            settled.insert(name.clone(), self.owed_starts(id, name).first().map_or(count, |first| first.get()));
        }
        settled
    }

    /// The record that keeps the deleted offsets of a topic from being owed again. It repeats one remaining commit, with the same offset.
    pub(super) fn settle_deletion(&self, id: &GroupId, name: &TopicName, deleted: &BTreeSet<PartitionIndex>) -> Option<Record> {
        let reader = Reader { group: self.groups.get(id)?, name, topic: self.grown_topic(name)?, running_from: None };
        let still_owed = self.owed_starts(id, name).into_iter().find(|index| !deleted.contains(index));
        let settled = still_owed.map_or(reader.partition_count(), PartitionIndex::get);
        let last = PartitionIndex(settled - 1);
        let added_at = reader.topic.partitions.get(&last)?.added_at?;
        let remaining = || reader.commits().filter(|(index, _)| !deleted.contains(index));
        if remaining().any(|(_, value)| reader.settles(value, last)) {
            return None;
        }
        let (partition, value) = remaining().find(|(index, _)| !reader.group.offsets.is_pending(name, *index))?;
        // A commit with a retention time expires by that time alone.
        let committed_at = if value.expires_at.is_some() { added_at.plus(KNOWN_AFTER) } else { value.committed_at };
        let value = CommittedOffset { committed_at, ..value.clone() }.settling(settled);
        Some(Record::Offset { group: id.clone(), topic: name.clone(), partition, value: Some(value) })
    }

    fn is_owed_any_start(&self, id: &GroupId, group: &Group) -> bool {
        group.offsets.topics().any(|name| !self.owed_starts(id, name).is_empty())
    }

    /// Starts the sweep before the first commit of a group that was running while a topic grew.
    pub(super) fn sweep_if_first_commit(&mut self, now: Now, id: &GroupId) {
        if self.groups.get(id).is_some_and(|group| group.offsets.is_empty() && !group.added_while_running.is_empty()) {
            self.begin_sweep(now);
        }
    }

    /// Starts the sweep if any group is owed an offset.
    pub(super) fn sweep_if_owed(&mut self, now: Now) {
        if self.groups.iter().any(|(id, group)| self.is_owed_any_start(id, group)) {
            self.begin_sweep(now);
        }
    }

    /// Starts the sweep if a group that commits is still owed an offset, as after its first transaction.
    pub(super) fn sweep_if_unsettled(&mut self, now: Now, settled: &BTreeMap<TopicName, i32>) {
        let has_more = |(name, count): (&TopicName, &i32)| self.image.partition(name.as_str(), PartitionIndex(*count)).is_some();
        if settled.iter().any(has_more) {
            self.begin_sweep(now);
        }
    }

    pub(super) fn begin_sweep(&mut self, now: Now) {
        self.sweep.next = None;
        self.timers.arm_if_idle(&mut self.sweep.armed, now.monotonic, Timer::AddedPartitions);
    }

    /// Stores one piece. The next begins at the first group that got anything, so a piece that is not recorded is decided again.
    pub(super) fn store_starts(&mut self, now: Now, decision: &mut Decision) {
        self.sweep.armed = None;
        let from = self.sweep.next.take().map_or(Bound::Unbounded, Bound::Included);
        let mut piece = Piece::default();
        let mut next = None;
        for (id, group) in self.groups.range((from, Bound::Unbounded)) {
            let is_whole = piece.looks(1) && self.store_starts_of(id, group, &mut piece, decision);
            if !is_whole || !decision.records.is_empty() {
                next.get_or_insert_with(|| id.clone());
            }
            if !is_whole {
                break;
            }
        }
        self.sweep.next = next;
        if self.sweep.next.is_some() {
            self.timers.arm(&mut self.sweep.armed, now.monotonic, Timer::AddedPartitions);
        }
    }

    /// Returns `false` if the piece is full.
    fn store_starts_of(&self, id: &GroupId, group: &Group, piece: &mut Piece, decision: &mut Decision) -> bool {
        let without_commit = group.added_while_running.keys().filter(|name| group.offsets.in_topic(name).next().is_none());
        for name in group.offsets.topics().chain(without_commit) {
            for (partition, value) in self.reader(id, name).iter().flat_map(Reader::starts) {
                if !piece.takes(id.as_str().len() + name.as_str().len()) {
                    return false;
                }
                decision.records.push(Record::Offset { group: id.clone(), topic: name.clone(), partition, value: Some(value) });
            }
        }
        true
    }

    /// Delays a piece that could not be recorded, because it would be refused again at once.
    pub(super) fn sweep_later(&mut self, now: Now) {
        if self.sweep.armed.is_some_and(|at| at <= now.monotonic) {
            self.timers.arm(&mut self.sweep.armed, now.monotonic + PAUSE, Timer::AddedPartitions);
        }
    }
}

#[cfg(test)]
mod tests;

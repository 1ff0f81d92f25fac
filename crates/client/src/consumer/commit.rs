//! Commits offsets to the group coordinator, and reads them back.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::{BTreeMap, BTreeSet};
use std::mem::Discriminant;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_commit_response::OffsetCommitResponse;
use milena_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use milena_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::Shared;
use super::state::{AutoCommit, Membership};
use crate::backoff::deadline_after;
use crate::cluster::{Route, Target};
use crate::topic_partition::{by_topic, check_each};
use crate::{ConsumerRecord, Error, ErrorKind, Result, TopicPartition, lock};

/// Later versions of OffsetCommit and OffsetFetch identify topics by ID, which is known only for topics that have been read.
const LAST_WITH_NAMES: i16 = 9;

/// The offset of the next record that a group will read from a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommittedOffset {
    pub offset: i64,
    /// The leader epoch of the record before `offset`, by which the next consumer detects truncation.
    pub leader_epoch: Option<i32>,
    /// Any text that the application stores with the offset.
    pub metadata: String,
}

impl CommittedOffset {
    pub fn new(offset: i64) -> Self {
        Self { offset, leader_epoch: None, metadata: String::new() }
    }

    /// The offset to commit once `record` is processed.
    pub fn after(record: &ConsumerRecord) -> Self {
        Self { leader_epoch: record.leader_epoch(), ..Self::new(record.offset().saturating_add(1)) }
    }

    #[must_use]
    pub fn with_metadata(mut self, metadata: impl Into<String>) -> Self {
        self.metadata = metadata.into();
        self
    }
}

#[derive(Debug)]
pub(super) struct Commit {
    pub(super) offsets: BTreeMap<TopicPartition, CommittedOffset>,
    /// Orders commits by when they were requested, so that a delayed one does not overwrite a later one.
    pub(super) sequence: u64,
    /// The kind of membership when the commit was requested.
    pub(super) membership: Discriminant<Membership>,
    /// The partitions of `offsets` that were assigned then, and under which assignment.
    pub(super) owned: Vec<(TopicPartition, u64)>,
    /// The IDs of the topics that the offsets were read from, as far as they are known.
    pub(super) topic_ids: BTreeMap<String, Uuid>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LastCommit {
    sequence: u64,
    /// False if the commit failed or was cancelled, although the coordinator may have stored it.
    acknowledged: bool,
}

impl Shared {
    pub(super) async fn commit(&self, mut commit: Commit, deadline: Instant) -> Result<()> {
        let group = self.config.group()?;
        if let Some((partition, _)) = commit.offsets.iter().find(|(_, committed)| committed.offset < 0) {
            return Err(Error::new(ErrorKind::InvalidArgument, format!("cannot commit a negative offset for {partition}")));
        }
        let waited = |_| Error::timeout("the commit timed out behind an earlier one", None);
        let mut committed = tokio::time::timeout_at(deadline, self.committed.lock()).await.map_err(waited)?;
        let later = |partition: &TopicPartition| committed.get(partition).filter(|last| last.sequence > commit.sequence);
        if commit.offsets.keys().filter_map(later).any(|last| !last.acknowledged) {
            return Err(Error::new(ErrorKind::InvalidState, "cannot commit: it could overwrite a later commit that was not acknowledged"));
        }
        commit.offsets.retain(|partition, _| later(partition).is_none());
        if commit.offsets.is_empty() && lock(&self.state).membership != Membership::Lost {
            return Ok(());
        }
        self.commit_request(&commit)?;
        let partitions = Vec::from_iter(commit.offsets.keys().cloned());
        let sequence = commit.sequence;
        let mut record = |acknowledged| committed.extend(partitions.iter().map(|it| (it.clone(), LastCommit { sequence, acknowledged })));
        record(false);
        let result = self.commit_to_live_topics(group, commit, deadline).await;
        let counters = &mut lock(&self.state).counters;
        *if result.is_ok() { &mut counters.commits } else { &mut counters.commit_failures } += 1;
        result.map_err(|error| error.context("commit failed"))?;
        record(true);
        Ok(())
    }

    /// Leaves out the offsets of a deleted topic. They are deleted with it, and would skip records of a successor with the same name.
    async fn commit_to_live_topics(&self, group: &str, mut commit: Commit, deadline: Instant) -> Result<()> {
        let mut backoff = self.cluster.backoff();
        loop {
            let error = match self.send_commit(group, &commit, deadline).await {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicId) => error,
                result => return result,
            };
            let deleted = self.deleted_topics(&commit.topic_ids, deadline).await?;
            if deleted.is_empty() {
                // The coordinator has yet to learn of a new topic.
                backoff.wait(deadline, error.transient()).await?;
                continue;
            }
            tracing::warn!(topics = ?deleted, "offsets_of_deleted_topic_discarded");
            commit.offsets.retain(|partition, _| !deleted.contains(partition.topic()));
            commit.topic_ids.retain(|topic, _| !deleted.contains(topic));
            if commit.offsets.is_empty() {
                return Ok(());
            }
        }
    }

    async fn send_commit(&self, group: &str, commit: &Commit, deadline: Instant) -> Result<()> {
        let mut route = self.cluster.route(Target::Group(group.to_owned()));
        if commit.offsets.keys().any(|partition| !commit.topic_ids.contains_key(partition.topic())) {
            route.max_version = LAST_WITH_NAMES;
        }
        let check = |response: OffsetCommitResponse| {
            let mut codes = BTreeMap::new();
            for topic in &response.topics {
                let name = commit.topic_ids.iter().find(|(_, id)| **id == topic.topic_id).map_or(&topic.name, |(name, _)| name);
                codes.extend(topic.partitions.iter().map(|result| ((name.as_str(), result.partition_index), result.error_code)));
            }
            check_each(commit.offsets.keys(), &codes, |code| Some(self.commit_error(code)))
        };
        self.cluster.call_on(&route, deadline, |_| self.commit_request(commit), check).await
    }

    /// Those of `topics` that no longer exist under their ID.
    async fn deleted_topics(&self, topics: &BTreeMap<String, Uuid>, deadline: Instant) -> Result<BTreeSet<String>> {
        let wanted = topics.keys().map(|name| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() });
        let request = MetadataRequest { topics: Some(wanted.collect()), allow_auto_topic_creation: false, ..Default::default() };
        let response = self.cluster.call_on(&self.cluster.route(Target::Any), deadline, |_| Ok(request.clone()), Ok).await?;
        let deleted = response.topics.into_iter().filter_map(|topic| {
            let has_successor = !topic.topic_id.is_zero() && topics.get(topic.name.as_ref()?) != Some(&topic.topic_id);
            topic.name.filter(|_| has_successor || topic.error_code == ErrorCode::UnknownTopicOrPartition.code())
        });
        Ok(deleted.collect_by_insert())
    }

    /// The committed offsets of those `partitions` that have one. It waits for open transactions that commit offsets (KIP-447).
    pub(super) async fn committed(
        &self,
        partitions: &[TopicPartition],
        deadline: Instant,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        let group = self.config.group()?;
        let sorted: BTreeSet<&TopicPartition> = partitions.iter().collect_by_insert();
        let build = |version| {
            let topics = by_topic(sorted.iter().map(|partition| (*partition, partition.partition))).into_iter();
            let mut request = OffsetFetchRequest { require_stable: version >= 7, ..Default::default() };
            if version >= 8 {
                let topics =
                    topics.map(|(name, partition_indexes)| OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() });
                request.groups.push(OffsetFetchRequestGroup {
                    group_id: group.to_owned(),
                    topics: Some(topics.collect()),
                    ..Default::default()
                });
            } else {
                let topics =
                    topics.map(|(name, partition_indexes)| OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() });
                (request.group_id, request.topics) = (group.to_owned(), Some(topics.collect()));
            }
            Ok(request)
        };
        let route = Route { max_version: LAST_WITH_NAMES, ..self.cluster.route(Target::Group(group.to_owned())) };
        self.cluster
            .call_on(&route, deadline, build, |response| committed_offsets(response, &sorted))
            .await
            .map_err(|error| error.context("cannot read committed offsets"))
    }

    /// Logs the failure of a commit that the application did not request, and reports it if the application must act.
    pub(super) fn on_auto_commit(&self, result: Result<()>) {
        let Err(error) = result else { return };
        tracing::warn!(%error, "auto_commit_failed");
        let rebalanced =
            matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::FencedMemberEpoch));
        let mut state = lock(&self.state);
        if !error.is_retriable() && error.kind() != ErrorKind::InvalidState && (!rebalanced || state.membership == Membership::Standalone) {
            state.report(error);
        }
    }

    /// Builds the request with the current generation, which may be later than the one in which the commit began.
    fn commit_request(&self, commit: &Commit) -> Result<OffsetCommitRequest> {
        let Some((member_id, generation_id_or_member_epoch)) = lock(&self.state).committer(commit) else {
            let message = "cannot commit: the consumer is not in its group or no longer has the partitions; poll to rejoin";
            return Err(Error::new(ErrorKind::InvalidState, message));
        };
        let group_instance_id = self.config.instance_id.clone().filter(|_| !member_id.is_empty());
        let partitions = commit.offsets.iter().map(|(partition, committed)| {
            let entry = OffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: committed.offset,
                committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
                committed_metadata: Some(committed.metadata.clone()),
                ..Default::default()
            };
            (partition, entry)
        });
        let topics = by_topic(partitions).into_iter().map(|(name, partitions)| {
            let topic_id = commit.topic_ids.get(&name).copied().unwrap_or(Uuid::ZERO);
            OffsetCommitRequestTopic { name, topic_id, partitions, ..Default::default() }
        });
        let group_id = self.config.group()?.to_owned();
        Ok(OffsetCommitRequest {
            group_id,
            generation_id_or_member_epoch,
            member_id,
            group_instance_id,
            topics: topics.collect(),
            ..Default::default()
        })
    }

    /// A member that is behind its group catches up in the background, after which the same commit can succeed.
    fn commit_error(&self, code: i16) -> Error {
        let error = Error::broker(code, None);
        if error.code() == Some(ErrorCode::UnknownTopicId) {
            return error.permanent();
        }
        let behind =
            matches!(error.code(), Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration | ErrorCode::StaleMemberEpoch));
        if behind && lock(&self.state).membership != Membership::Standalone { error.transient() } else { error }
    }
}

/// Commits every `auto.commit.interval.ms`, until the consumer aborts the task.
pub(super) async fn auto_commit(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep_until(deadline_after(shared.config.auto_commit_interval.max(Duration::from_millis(1)))).await;
        {
            let mut state = lock(&shared.state);
            state.auto_commit = AutoCommit::Due;
            state.wake();
        }
        shared.positions_taken.notified().await;
        let taken = std::mem::take(&mut lock(&shared.state).auto_commit);
        if let AutoCommit::Taken(commit) = taken {
            shared.on_auto_commit(shared.commit(commit, deadline_after(shared.config.client.request_timeout)).await);
        }
    }
}

/// A partition that the response omits is an error: taking it for one without an offset would apply `auto.offset.reset`.
fn committed_offsets(
    response: OffsetFetchResponse,
    requested: &BTreeSet<&TopicPartition>,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
    Error::check(response.groups.first().map_or(response.error_code, |group| group.error_code), None)?;
    let (mut offsets, mut omitted) = (BTreeMap::new(), requested.iter().copied().cloned().collect_by_insert::<BTreeSet<_>>());
    // The old and the new layout have the same fields in different types.
    macro_rules! collect {
        ($topics:expr) => {
            for topic in $topics {
                for entry in topic.partitions {
                    let partition = TopicPartition::new(&topic.name, entry.partition_index);
                    Error::check(entry.error_code, None).map_err(|error| error.about(&partition))?;
                    omitted.remove(&partition);
                    let (offset, epoch) = (entry.committed_offset, entry.committed_leader_epoch);
                    let committed = CommittedOffset {
                        offset,
                        leader_epoch: (epoch >= 0).then_some(epoch),
                        metadata: entry.metadata.unwrap_or_default(),
                    };
                    offsets.extend((offset >= 0).then_some((partition, committed)));
                }
            }
        };
    }
    collect!(response.topics);
    collect!(response.groups.into_iter().flat_map(|group| group.topics));
    omitted
        .first()
        .map_or(Ok(offsets), |partition| Err(Error::new(ErrorKind::Protocol, "the response omits the partition").about(partition)))
}

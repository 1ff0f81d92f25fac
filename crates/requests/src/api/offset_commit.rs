//! OffsetCommit (8): a group writes down how far it has read.
//!
//! Behaviour
//! - As a member: of the current generation only (ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID), not between two
//!   generations (REBALANCE_IN_PROGRESS). From outside (generation -1, no member): only while the group is empty, else
//!   UNKNOWN_MEMBER_ID; the first such commit makes the group. The empty group id may hold offsets.
//! - As a member of a consumer group (KIP-848): by member epoch, the current one or, for partitions that the member has had since, an
//!   older one (KIP-1251); else STALE_MEMBER_EPOCH, or ILLEGAL_GENERATION where it speaks the classic protocol. One partition that it has
//!   not had since refuses the whole request. Below version 9: UNSUPPORTED_VERSION.
//! - Partitions fail alone: unknown topic or partition UNKNOWN_TOPIC_OR_PARTITION, unknown id UNKNOWN_TOPIC_ID, metadata longer than
//!   offset.metadata.max.bytes OFFSET_METADATA_TOO_LARGE. An error of the group is each partition's.
//! - A request is one batch: above max.message.bytes of `__consumer_offsets` it is UNKNOWN_SERVER_ERROR for each, as in Kafka.
//! - The commits of one connection are decided in arrival order without waiting for each other, so a backlog shares its writes. Each is
//!   answered once it is durable, and the last one wins.
//!
//! Versions
//! - 2 to 4: a retention time. 5: the broker's alone. 6: leader epoch. 7: instance id (KIP-345). 8: flexible encoding. 9: unknown group
//!   with a generation GROUP_ID_NOT_FOUND, before that ILLEGAL_GENERATION (KIP-848). 10: topic ids.
//!
//! Source: semantics rules 51, 52; observed 16.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{self, Poll};
use std::time::Duration;

use milena_coordinator::Decided;
use milena_engine::group::{CommitOffsets, CommitPartition, GroupId, InstanceId, MemberId, Reply, Request, TopicName};
use milena_engine::metadata::{Image, Topic};
use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex, TopicId, Waiter};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_commit_response::{OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic};

use super::access::{Operation, Resource};
use super::audit::moves::PendingMove;
use super::fenced::StaticMember;
use crate::api::context::Context;
use crate::audit::sampler::{Happening, Sample};

/// Serves a request that is not pipelined.
pub(super) async fn handle(context: &Context<'_>, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let mut commit = Commit::decide(context, request);
    std::future::poll_fn(|task| commit.poll(task)).await;
    commit.into_response(context)
}

/// A request that is decided.
#[derive(Debug)]
pub struct Commit {
    /// Every partition as it will be answered. Those without an error so far were passed to the group, in the same order.
    topics: Vec<OffsetCommitResponseTopic>,
    /// See [`Asked::places`].
    places: Vec<usize>,
    /// The group's ID, if the commit does not come from a member.
    outside_of: Option<String>,
    moved: Option<PendingMove>,
    member: StaticMember,
    outcome: Outcome,
    follow_up: Option<FollowUp>,
}

/// What a group's first commit waits for after its outcome. The lock only makes it `Sync`.
struct FollowUp(Mutex<Pin<Box<dyn Future<Output = ()> + Send>>>);

impl std::fmt::Debug for FollowUp {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("FollowUp")
    }
}

impl FollowUp {
    fn of(context: &Context<'_>, request: &OffsetCommitRequest) -> Option<Self> {
        let shard = context.broker.coordinator.shard(context.node, &request.group_id).ok()?;
        let group = GroupId::from(&*request.group_id);
        (request.generation_id_or_member_epoch >= 0 && shard.awaits_first_commit(&group)).then(|| {
            let replicas = Arc::clone(&context.broker.replicas);
            Self(Mutex::new(Box::pin(async move { shard.store_empty_starts(&replicas, &group, |_, _| true).await })))
        })
    }
}

#[derive(Debug)]
enum Outcome {
    /// No partition was passed to the group.
    Empty,
    Waiting(Decided),
    Known(Result<Reply, Refusal>),
}

impl Commit {
    pub fn decide(context: &Context<'_>, request: OffsetCommitRequest) -> Self {
        let image = context.node.image();
        let mut asked = Asked::default();
        let group_denial = context.authorize(Operation::Read, Resource::group(&request.group_id)).err().map(|refusal| refusal.error);
        let topics = request.topics.iter().map(|topic| check_topic(context, group_denial, &image, topic, &mut asked)).collect();
        let member = StaticMember::of(&request.group_id, request.group_instance_id.as_deref());
        let is_move = request.generation_id_or_member_epoch < 0 && !asked.partitions.is_empty();
        let moved = is_move.then(|| PendingMove::of(context, &request.group_id, &asked.partitions)).flatten();
        let follow_up = FollowUp::of(context, &request).filter(|_| !asked.partitions.is_empty());
        let outcome = if asked.partitions.is_empty() {
            Outcome::Empty
        } else {
            pass_to_group(context, &request, asked.partitions).map_or_else(|refusal| Outcome::Known(Err(refusal)), Outcome::Waiting)
        };
        let outside_of = (request.generation_id_or_member_epoch < 0).then_some(request.group_id);
        Self { topics, places: asked.places, outside_of, moved, member, outcome, follow_up }
    }

    pub fn poll(&mut self, task: &mut task::Context<'_>) -> Poll<()> {
        if let Outcome::Waiting(decided) = &mut self.outcome {
            let answer = task::ready!(Pin::new(decided).poll(task));
            self.outcome = Outcome::Known(answer.map_err(Refusal::from));
        }
        if let Some(FollowUp(work)) = &self.follow_up {
            task::ready!(milena_support::lock(work).as_mut().poll(task));
            self.follow_up = None;
        }
        Poll::Ready(())
    }

    pub fn into_response(self, context: &Context<'_>) -> OffsetCommitResponse {
        let Self { mut topics, places, outside_of, moved, member, outcome, follow_up: _ } = self;
        let results = match outcome {
            Outcome::Empty => Ok(Vec::new()),
            Outcome::Waiting(_) => unreachable!("a commit is answered only once its outcome is known"),
            Outcome::Known(reply) => reply.and_then(|reply| codes_of(context, reply)),
        };
        match (&results, moved.zip(outside_of.as_deref())) {
            (Ok(codes), Some((moved, group))) => moved.log(context, group, codes),
            (Ok(_), None) => {}
            (Err(refusal), _) => member.log_if_fenced(context, refusal.error),
        }
        let open = topics.iter_mut().flat_map(|topic| &mut topic.partitions).filter(|partition| partition.error_code == 0);
        match results {
            Ok(codes) => {
                let told = places.into_iter().map(|place| codes.get(place).copied().unwrap_or_default());
                open.zip(told).for_each(|(partition, code)| partition.error_code = code);
            }
            Err(refusal) => open.for_each(|partition| partition.error_code = refusal.error.code()),
        }
        if let Some(group) = outside_of {
            audit_outside_commit(context, &group, &topics);
        }
        OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
    }
}

fn audit_outside_commit(context: &Context<'_>, group: &str, topics: &[OffsetCommitResponseTopic]) {
    let image = context.node.image();
    let is_committed = |topic: &&OffsetCommitResponseTopic| topic.partitions.iter().any(|partition| partition.error_code == 0);
    for topic in topics.iter().filter(is_committed) {
        let name = || image.topic_by_id(TopicId(topic.topic_id.0)).map_or_else(|| topic.name.clone(), |known| known.name.to_string());
        let happening = || Happening::OutsideCommit { group: group.to_owned(), topic: name() };
        context.broker.audit.note(context.node, || Sample { actor: context.actor(), happening: happening() });
    }
}

/// What is asked of the machine: each partition once, of repeats the last; they are all answered as that one is.
#[derive(Default)]
struct Asked {
    partitions: Vec<CommitPartition>,
    /// For each partition of the request that can be asked for: its place in `partitions`.
    places: Vec<usize>,
    known: BTreeMap<(TopicId, PartitionIndex), usize>,
}

impl Asked {
    fn push(&mut self, asked: CommitPartition) {
        let next = self.partitions.len();
        let place = *self.known.entry((asked.topic_id, asked.partition)).or_insert(next);
        self.places.push(place);
        match self.partitions.get_mut(place) {
            Some(before) => *before = asked,
            None => self.partitions.push(asked),
        }
    }
}

fn check_topic(
    context: &Context<'_>,
    group_denial: Option<ErrorCode>,
    image: &Image,
    topic: &OffsetCommitRequestTopic,
    asked: &mut Asked,
) -> OffsetCommitResponseTopic {
    let (known, unknown) = if context.version >= 10 {
        (image.topic_by_id(TopicId(topic.topic_id.0)), ErrorCode::UnknownTopicId)
    } else {
        (image.topic(&topic.name), ErrorCode::UnknownTopicOrPartition)
    };
    let denial = group_denial.or_else(|| {
        let name = known.map(|known| &*known.name).or((context.version < 10).then_some(&topic.name))?;
        Some(context.authorize(Operation::Read, Resource::topic(name)).err()?.error)
    });
    let name = TopicName::from(known.map_or("", |known| &*known.name));
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        let index = PartitionIndex(partition.partition_index);
        let error = match known {
            _ if denial.is_some() => denial,
            None => Some(unknown),
            Some(known) if !has(known, index) => Some(ErrorCode::UnknownTopicOrPartition),
            Some(known) => {
                asked.push(CommitPartition {
                    topic: name.clone(),
                    topic_id: known.id,
                    partition: index,
                    offset: Offset(partition.committed_offset),
                    leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                    metadata: partition.committed_metadata.clone(),
                });
                None
            }
        };
        partitions.push(OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: error.map_or(0, ErrorCode::code),
            ..OffsetCommitResponsePartition::default()
        });
    }
    OffsetCommitResponseTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions, ..OffsetCommitResponseTopic::default() }
}

fn has(topic: &Topic, index: PartitionIndex) -> bool {
    topic.partitions.contains_key(&index)
}

fn pass_to_group(context: &Context<'_>, request: &OffsetCommitRequest, asked: Vec<CommitPartition>) -> Result<Decided, Refusal> {
    let shard = context.broker.coordinator.shard(context.node, &request.group_id)?;
    let ask = |waiter: Waiter| {
        Request::CommitOffsets(CommitOffsets {
            waiter,
            group: GroupId::from(&*request.group_id),
            generation: request.generation_id_or_member_epoch,
            knows_epochs: context.version >= 9,
            member: MemberId::from_wire(&request.member_id),
            instance: request.group_instance_id.as_deref().map(InstanceId::from),
            retention: u64::try_from(request.retention_time_ms).ok().map(Duration::from_millis),
            partitions: asked,
        })
    };
    Ok(shard.decide(context.replicas, ask)?)
}

/// One code for each partition that was passed to the group.
fn codes_of(context: &Context<'_>, reply: Reply) -> Result<Vec<i16>, Refusal> {
    match reply {
        Reply::CommitOffsets(Ok(results)) => {
            let committed = results.iter().filter(|result| result.is_ok()).count();
            context.node.metrics.offset_commits.add(u64::try_from(committed).unwrap_or(0));
            Ok(results.into_iter().map(|result| result.err().map_or(0, |error| Refusal::from(error).error.code())).collect())
        }
        Reply::CommitOffsets(Err(error)) => Err(Refusal::of_commit(error, context.version)),
        other => unreachable!("unexpected reply to a commit: {other:?}"),
    }
}

//! OffsetFetch (9): how far groups have read.
//!
//! Behaviour
//! - What was never committed, by whatever group: offset -1, leader epoch -1, empty metadata, no error. Unknown topic ids: UNKNOWN_TOPIC_ID.
//! - Topics null: everything that the group has committed.
//! - What is named again is told again; too often (`repeats`): INVALID_REQUEST for the group.
//! - `require_stable`: UNSTABLE_OFFSET_COMMIT for partitions that an open transaction commits (KIP-447).
//! - A topic that the client may not describe: TOPIC_AUTHORIZATION_FAILED if it is named; otherwise it is left out.
//! - A named topic that a cluster link has just created, until the link has copied the offsets: COORDINATOR_LOAD_IN_PROGRESS.
//! - A name under which a held topic with offsets of the group may have returned: the node first catches up with the controller. If it
//!   cannot, COORDINATOR_LOAD_IN_PROGRESS.
//!
//! Versions
//! - 1: an error stands at each partition. 2: null topics; an error of the whole at the top. 5: leader epoch. 6: flexible encoding.
//!   7: require_stable. 8: many groups at once. 9: member id and epoch, which only consumer
//!   groups look at: STALE_MEMBER_EPOCH unless it is the current one, UNKNOWN_MEMBER_ID (KIP-848). 10: topic ids.
//!
//! Source: semantics rules 54, 114; observed 16, 17.

use std::collections::{BTreeMap, BTreeSet};

use milena_engine::group::records::CommittedOffset;
use milena_engine::group::{FetchPartitionError, GroupId, GroupShard, MemberId, Stability, TopicName};
use milena_engine::metadata::Image;
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use milena_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::repeats::Repeats;
use crate::api::context::Context;

/// What one topic of a request asks for.
struct Wanted {
    name: String,
    id: TopicId,
    /// The id is not of any topic, or the client may not describe it.
    error: Option<ErrorCode>,
    partitions: Vec<i32>,
}

impl Wanted {
    fn key(&self) -> (TopicName, TopicId) {
        (TopicName::from(&*self.name), self.id)
    }
}

pub(super) async fn handle(context: &Context<'_>, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let stability = if request.require_stable { Stability::Required } else { Stability::Any };
    let mut repeats = Repeats::new();
    if context.version >= 8 {
        let mut groups = Vec::with_capacity(request.groups.len());
        let mut seen = BTreeSet::new();
        for asked in request.groups {
            let again = !seen.insert(asked.group_id.clone());
            if again && repeats.is_spent() {
                let error_code = ErrorCode::InvalidRequest.code();
                groups.push(OffsetFetchResponseGroup { group_id: asked.group_id, error_code, ..OffsetFetchResponseGroup::default() });
                continue;
            }
            let mut answer = one_of_many(context, asked, stability, &mut repeats).await;
            let partitions = answer.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>();
            if again && let Err(refusal) = repeats.take(partitions.max(1)) {
                answer.topics.clear();
                answer.error_code = refusal.error.code();
            }
            groups.push(answer);
        }
        return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
    }
    let wanted = request.topics.map(|topics| {
        let by_name = |topic: milena_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic| Wanted {
            name: topic.name,
            id: TopicId::NONE,
            error: None,
            partitions: topic.partition_indexes,
        };
        topics.into_iter().map(by_name).collect::<Vec<_>>()
    });
    let unanswered = wanted.as_deref().map(|wanted| wanted.iter().map(refused_topic).collect()).unwrap_or_default();
    match fetch(context, &request.group_id, (None, -1), wanted, stability, &mut repeats).await {
        Ok(topics) => OffsetFetchResponse { topics: topics.into_iter().map(alone).collect(), ..OffsetFetchResponse::default() },
        Err(refusal) => refused(context.version, refusal.error, unanswered),
    }
}

async fn one_of_many(
    context: &Context<'_>,
    asked: OffsetFetchRequestGroup,
    stability: Stability,
    repeats: &mut Repeats,
) -> OffsetFetchResponseGroup {
    let image = context.node.image();
    let wanted = asked.topics.map(|topics| {
        let known = |topic: milena_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics| {
            if context.version < 10 {
                return Wanted { name: topic.name, id: TopicId::NONE, error: None, partitions: topic.partition_indexes };
            }
            let id = TopicId(topic.topic_id.0);
            let name = image.topic_by_id(id).map(|topic| topic.name.to_string());
            Wanted {
                error: name.is_none().then_some(ErrorCode::UnknownTopicId),
                name: name.unwrap_or_default(),
                id,
                partitions: topic.partition_indexes,
            }
        };
        topics.into_iter().map(known).collect()
    });
    let member = (asked.member_id.as_deref().map(MemberId::from), asked.member_epoch);
    match fetch(context, &asked.group_id, member, wanted, stability, repeats).await {
        Ok(topics) => OffsetFetchResponseGroup { group_id: asked.group_id, topics, ..OffsetFetchResponseGroup::default() },
        Err(refusal) => {
            OffsetFetchResponseGroup { group_id: asked.group_id, error_code: refusal.error.code(), ..OffsetFetchResponseGroup::default() }
        }
    }
}

/// The partitions that are looked at, by topic, each once.
type Distinct = BTreeMap<(TopicName, TopicId), BTreeSet<PartitionIndex>>;

/// What there is to tell of some partitions of each topic; of all others there is nothing.
type Found = BTreeMap<(TopicName, TopicId), BTreeMap<PartitionIndex, Result<CommittedOffset, FetchPartitionError>>>;

/// `wanted`: `None` for everything that is committed.
async fn fetch(
    context: &Context<'_>,
    group: &str,
    (member, epoch): (Option<MemberId>, i32),
    mut wanted: Option<Vec<Wanted>>,
    stability: Stability,
    repeats: &mut Repeats,
) -> Result<Vec<OffsetFetchResponseTopics>, Refusal> {
    context.authorize(Operation::Describe, Resource::group(group))?;
    for topic in wanted.iter_mut().flatten().filter(|topic| topic.error.is_none()) {
        topic.error = context.authorize(Operation::Describe, Resource::topic(&topic.name)).err().map(|refusal| refusal.error);
    }
    // As in Kafka, the refused topics come last.
    wanted.iter_mut().for_each(|topics| topics.sort_by_key(|topic| topic.error.is_some()));
    let is_named = wanted.is_some();
    let shard = context.broker.coordinator.shard(context.node, group)?;
    let group = GroupId::from(group);
    if context.node.image().has_held_topics() {
        let names = || wanted.iter().flatten().filter(|topic| topic.error.is_none() && topic.id == TopicId::NONE);
        let could_miss = shard.read(|machine| names().any(|topic| machine.could_miss_undelete(&group, &topic.name))).await?;
        if could_miss && context.node.cluster.catch_up().await.is_err_and(|error| error.is_temporary()) {
            return Err(Refusal::of(ErrorCode::CoordinatorLoadInProgress));
        }
    }
    let image = context.node.image();
    if wanted.iter().flatten().any(|topic| topic.error.is_none() && image.awaits_group_offsets(&topic.name)) {
        // The consumer would otherwise find no offset, and start where `auto.offset.reset` says.
        return Err(Refusal::of(ErrorCode::CoordinatorLoadInProgress));
    }
    // Sorted before the shard's lock is taken: under it each partition is looked at once, and only what is there is copied.
    let asked = wanted.map(|wanted| distinct(&wanted, repeats).map(|distinct| (wanted, distinct))).transpose()?;
    if let Some((_, distinct)) = &asked {
        let by_name: BTreeMap<&str, _> = distinct.iter().map(|((name, _), partitions)| (name.as_str(), partitions)).collect_by_insert();
        let is_asked = |name: &str, index| by_name.get(name).is_some_and(|partitions| partitions.contains(&PartitionIndex(index)));
        Box::pin(shard.store_empty_starts(context.replicas, &group, is_asked)).await;
    }
    let look = |machine: &GroupShard| {
        machine.may_fetch(&group, member.as_ref(), epoch)?;
        let (wanted, distinct) = asked.unwrap_or_else(|| everything(machine, &group, &image, context.version));
        if wanted.iter().filter_map(|topic| image.topic(&topic.name)).any(|topic| !machine.has_seen_undelete(topic)) {
            return Err(Refusal::of(ErrorCode::CoordinatorLoadInProgress));
        }
        let find = |((topic, id), partitions): ((TopicName, TopicId), BTreeSet<PartitionIndex>)| {
            let found = machine.fetch_offsets(&group, (&topic, id), &partitions, stability);
            ((topic, id), found)
        };
        Ok::<_, Refusal>((wanted, distinct.into_iter().map(find).collect_by_insert::<Found>()))
    };
    let (wanted, found) = shard.read(look).await??;
    let is_visible = |topic: &Wanted| is_named || context.allows_silently(Operation::Describe, Resource::topic(&topic.name));
    Ok(wanted.into_iter().filter(is_visible).map(|wanted| tell(wanted, &found)).collect())
}

/// Errors: too many are named again.
fn distinct(wanted: &[Wanted], repeats: &mut Repeats) -> Result<Distinct, Refusal> {
    let mut distinct = Distinct::new();
    let mut again = 0;
    for topic in wanted.iter().filter(|topic| topic.error.is_none()) {
        let partitions = distinct.entry(topic.key()).or_default();
        again += topic.partitions.iter().filter(|index| !partitions.insert(PartitionIndex(**index))).count();
    }
    if again > 0 {
        repeats.take(again)?;
    }
    Ok(distinct)
}

fn everything(machine: &GroupShard, group: &GroupId, image: &Image, version: i16) -> (Vec<Wanted>, Distinct) {
    let wanted = |(name, partitions): (TopicName, Vec<PartitionIndex>)| {
        let id = image.topic(name.as_str()).map(|topic| topic.id);
        // By id only what has one can be told.
        if version >= 10 && id.is_none() {
            return None;
        }
        let partitions = partitions.into_iter().map(PartitionIndex::get).collect();
        Some(Wanted { name: name.to_string(), id: id.filter(|_| version >= 10).unwrap_or_default(), error: None, partitions })
    };
    let wanted: Vec<Wanted> = machine.committed_partitions(group).into_iter().filter_map(wanted).collect();
    let distinct = wanted
        .iter()
        .map(|wanted| (wanted.key(), wanted.partitions.iter().copied().map(PartitionIndex).collect_by_insert()))
        .collect_by_insert();
    (wanted, distinct)
}

fn tell(wanted: Wanted, found: &Found) -> OffsetFetchResponseTopics {
    let found = found.get(&wanted.key());
    let one = |index: &i32| {
        if let Some(error) = wanted.error {
            return nothing(*index, error.code());
        }
        match found.and_then(|found| found.get(&PartitionIndex(*index))) {
            Some(Ok(committed)) => OffsetFetchResponsePartitions {
                partition_index: *index,
                committed_offset: committed.offset.get(),
                committed_leader_epoch: committed.leader_epoch.get(),
                metadata: Some(committed.metadata.clone()),
                ..OffsetFetchResponsePartitions::default()
            },
            None => nothing(*index, 0),
            Some(Err(error)) => nothing(*index, Refusal::from(error.clone()).error.code()),
        }
    };
    let partitions = wanted.partitions.iter().map(one).collect();
    OffsetFetchResponseTopics { name: wanted.name, topic_id: Uuid(wanted.id.0), partitions, ..OffsetFetchResponseTopics::default() }
}

fn nothing(partition_index: i32, error_code: i16) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code,
        ..OffsetFetchResponsePartitions::default()
    }
}

/// As it stands in an answer about one group.
fn alone(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partition = |partition: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
        ..OffsetFetchResponsePartition::default()
    };
    OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
        ..OffsetFetchResponseTopic::default()
    }
}

fn refused_topic(wanted: &Wanted) -> OffsetFetchResponseTopics {
    let partitions = wanted.partitions.iter().map(|index| nothing(*index, 0)).collect();
    OffsetFetchResponseTopics { name: wanted.name.clone(), partitions, ..OffsetFetchResponseTopics::default() }
}

fn refused(version: i16, error: ErrorCode, asked: Vec<OffsetFetchResponseTopics>) -> OffsetFetchResponse {
    if version >= 2 {
        return OffsetFetchResponse { error_code: error.code(), ..OffsetFetchResponse::default() };
    }
    let mut topics: Vec<OffsetFetchResponseTopic> = asked.into_iter().map(alone).collect();
    topics.iter_mut().flat_map(|topic| &mut topic.partitions).for_each(|partition| partition.error_code = error.code());
    OffsetFetchResponse { topics, ..OffsetFetchResponse::default() }
}

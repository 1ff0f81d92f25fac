//! DescribeShareGroupOffsets (90): the start offsets and lag of share groups.
//!
//! Behaviour
//! - Without topics: every partition for which the group has state, of the topics that the client may describe.
//! - A partition without a start offset, or of an unknown group or topic, has start offset -1 and no error.
//! - The lag counts the offsets below the high watermark that are not finished. It is -1 if the leader cannot be asked.
//! - A tagged field of the group asks for the due records. A partition lacks the answer if its leader has given none.
//! - A group that is named again: INVALID_REQUEST.
//!
//! Versions
//! - 1: the lag (KIP-1226).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use milena_coordinator::queues::watch::{Due, Watched};
use milena_engine::group::GroupId;
use milena_engine::metadata::Topic;
use milena_engine::share::{ShareKey, Summary};
use milena_engine::types::{BrokerId, Offset, PartitionIndex};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use milena_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as GroupResult,
    DescribeShareGroupOffsetsResponsePartition as PartitionResult, DescribeShareGroupOffsetsResponseTopic as TopicResult,
};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::{ErrorCode, Uuid, extensions};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::share_groups::{require_feature, to_wire};
use crate::api::context::{Broker, Context};

pub(super) async fn handle(context: &Context<'_>, request: DescribeShareGroupOffsetsRequest) -> DescribeShareGroupOffsetsResponse {
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for asked in request.groups {
        let group_id = asked.group_id.clone();
        let topics =
            if seen.insert(group_id.clone()) { describe(context, asked).await } else { Err(Refusal::of(ErrorCode::InvalidRequest)) };
        let (error_code, error_message) = to_wire(&topics);
        groups.push(GroupResult { group_id, topics: topics.unwrap_or_default(), error_code, error_message, ..Default::default() });
    }
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

async fn describe(context: &Context<'_>, asked: DescribeShareGroupOffsetsRequestGroup) -> Result<Vec<TopicResult>, Refusal> {
    require_feature(context)?;
    context.authorize(Operation::Describe, Resource::group(&asked.group_id))?;
    let broker = context.broker;
    let wants_due = extensions::DUE_RECORDS.find(&asked.unknown_tagged_fields).is_some();
    let group = GroupId::from(asked.group_id);
    let shard = broker.coordinator.shard(&broker.node, group.as_str())?;
    let initialized = shard.read(|machine| machine.share_group(&group).map(|group| group.initialized().clone())).await?.unwrap_or_default();
    let (image, mut topics) = (broker.node.image(), BTreeMap::<String, BTreeSet<PartitionIndex>>::new());
    match asked.topics {
        Some(named) => {
            named.into_iter().for_each(|it| topics.entry(it.topic_name).or_default().extend(it.partitions.into_iter().map(PartitionIndex)));
        }
        None => {
            topics.extend(initialized.iter().filter_map(|(id, indexes)| Some((image.topic_by_id(*id)?.name.to_string(), indexes.clone()))));
            topics.retain(|name, _| context.allows_silently(Operation::Describe, Resource::topic(name)));
        }
    }
    let mut results = Vec::new();
    for (topic_name, indexes) in topics {
        let access = context.authorize(Operation::Describe, Resource::topic(&topic_name));
        let topic = image.topic(&topic_name).filter(|_| access.is_ok());
        let mut found = BTreeMap::new();
        if let Some((topic, with_state)) = topic.and_then(|topic| Some((topic, initialized.get(&topic.id)?))) {
            found = summaries(broker, &group, topic, indexes.intersection(with_state).copied().collect(), wants_due).await;
        }
        let partitions =
            indexes.into_iter().map(|index| result(index, found.remove(&index).unwrap_or_else(|| access.clone().map(|()| None))));
        let (topic_id, partitions) = (topic.map_or(Uuid::default(), |topic| Uuid(topic.id.0)), partitions.collect());
        results.push(TopicResult { topic_name, topic_id, partitions, ..Default::default() });
    }
    Ok(results)
}

/// What is known of a partition that has state.
#[derive(Debug, Clone, Copy)]
struct Progress {
    summary: Summary,
    high_watermark: Option<Offset>,
    due: Option<Due>,
}

type Found = Result<Option<Progress>, Refusal>;

async fn summaries(
    broker: &Broker,
    group: &GroupId,
    topic: &Topic,
    indexes: Vec<PartitionIndex>,
    wants_due: bool,
) -> BTreeMap<PartitionIndex, Found> {
    let keys: Vec<_> = indexes.iter().map(|index| ShareKey { group: group.clone(), topic: topic.id, partition: *index }).collect();
    let summaries = join_all(keys.iter().map(|key| broker.coordinator.call_share_summary(&broker.node, key))).await;
    let ends = high_watermarks(broker, topic, &indexes).await;
    let mut watched = Vec::new();
    if wants_due {
        watched
            .extend(keys.iter().zip(&summaries).filter_map(|(key, summary)| Watched::new(key.clone(), summary.as_ref().ok()?.as_ref()?)));
    }
    let due = broker.coordinator.watch_at_leaders(&broker.replicas, watched).await;
    let found = |(key, summary): (ShareKey, Result<Option<Summary>, ErrorCode>)| {
        let progress = |summary| Progress { summary, high_watermark: ends.get(&key.partition).copied(), due: due.get(&key).copied() };
        (key.partition, summary.map(|summary| summary.map(progress)).map_err(Refusal::of))
    };
    keys.into_iter().zip(summaries).map(found).collect_by_insert()
}

async fn high_watermarks(broker: &Broker, topic: &Topic, indexes: &[PartitionIndex]) -> BTreeMap<PartitionIndex, Offset> {
    let (mut ends, mut by_leader) = (BTreeMap::new(), BTreeMap::<BrokerId, Vec<ListOffsetsPartition>>::new());
    for index in indexes {
        let local = broker.replicas.partitions.hosted().by_id(topic.id).and_then(|hosted| Some(hosted.led(*index).ok()?.high_watermark()));
        if let Some(end) = local {
            ends.insert(*index, end);
        } else if let Some(leader) = topic.partitions.get(index).and_then(|partition| partition.leader) {
            by_leader.entry(leader).or_default().push(ListOffsetsPartition {
                partition_index: index.get(),
                timestamp: -1,
                ..Default::default()
            });
        }
    }
    let responses = by_leader.into_iter().map(|(leader, partitions)| {
        let topics = vec![ListOffsetsTopic { name: topic.name.to_string(), partitions, ..Default::default() }];
        broker.coordinator.list_offsets_at(&broker.node, leader, ListOffsetsRequest { replica_id: -1, topics, ..Default::default() })
    });
    let found = join_all(responses).await.into_iter().flatten().flat_map(|response| response.topics).flat_map(|topic| topic.partitions);
    ends.extend(found.filter(|found| found.error_code == 0).map(|found| (PartitionIndex(found.partition_index), Offset(found.offset))));
    ends
}

fn result(index: PartitionIndex, found: Found) -> PartitionResult {
    let (error_code, error_message) = to_wire(&found);
    let none = PartitionResult { partition_index: index.get(), start_offset: -1, error_code, error_message, ..Default::default() };
    let Ok(Some(Progress { summary, high_watermark, due })) = found else { return none };
    let field = |due: Due| extensions::DUE_RECORDS.with([due.records, due.age_ms.unwrap_or(-1)].map(i64::to_be_bytes).concat());
    let none = PartitionResult { unknown_tagged_fields: due.map(field).into_iter().collect(), ..none };
    let lag = high_watermark.and_then(|end| summary.lag(end)).unwrap_or(-1);
    PartitionResult { start_offset: summary.start.get(), leader_epoch: summary.leader_epoch.get().max(0), lag, ..none }
}

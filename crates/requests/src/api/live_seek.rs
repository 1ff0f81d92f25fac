//! Serves the steps of a live seek (`topics_extension`), with the permissions of OffsetCommit.

use std::collections::BTreeSet;

use milena_engine::group::{
    CommitPartition, GroupId, Reply, Request, Seek, SeekAction, SeekError, SeekPartition, SeekStatus, TopicName, TriggeringMember,
};
use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::live_seek::{self as wire, Action, Member, Obstacle, Partition, Replacement, SeekRequest};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::context::Context;
use crate::audit::sampler::{Happening, Sample};

pub(super) async fn handle(context: &Context<'_>, request: SeekRequest) -> Result<wire::SeekStatus, Refusal> {
    let SeekRequest { group, id, action } = request;
    context.authorize(Operation::Read, Resource::group(&group))?;
    let checked = checked(context, &action)?;
    let shard = context.broker.coordinator.shard(context.node, &group)?;
    let seek = |waiter| Request::Seek(Seek { waiter, group: GroupId::from(&*group), id, action: checked });
    let Reply::Seek(result) = shard.ask(context.replicas, seek).await? else { unreachable!("a seek has a reply of its own kind") };
    if let (Ok(SeekStatus::Stored { .. }), Action::Store(replacements)) = (&result, &action) {
        report_moves(context, &group, replacements);
    }
    result.map_or_else(refused, |status| described(context, status))
}

fn checked(context: &Context<'_>, action: &Action) -> Result<SeekAction, Refusal> {
    let all = |partitions: &[Partition]| partitions.iter().map(|partition| readable(context, partition)).collect::<Result<Vec<_>, _>>();
    Ok(match action {
        Action::Check(partitions) => all(partitions).map(|_| SeekAction::Check)?,
        Action::Begin(partitions) => SeekAction::Begin(all(partitions)?),
        Action::Poll => SeekAction::Poll,
        Action::Store(replacements) => SeekAction::Store(replacements.iter().map(|it| commit(context, it)).collect::<Result<_, _>>()?),
        Action::End => SeekAction::End,
    })
}

fn readable(context: &Context<'_>, (name, index): &Partition) -> Result<SeekPartition, Refusal> {
    context.authorize(Operation::Read, Resource::topic(name))?;
    let image = context.node.image();
    let partition = PartitionIndex(*index);
    match image.topic(name).filter(|topic| topic.partitions.contains_key(&partition)) {
        Some(topic) => Ok(SeekPartition { topic: TopicName::from(name.as_str()), topic_id: topic.id, partition }),
        None => Err(Refusal::because(ErrorCode::UnknownTopicOrPartition, &format_args!("the partition {name}-{index} does not exist"))),
    }
}

fn commit(context: &Context<'_>, replacement: &Replacement) -> Result<(CommitPartition, Option<Offset>), Refusal> {
    let SeekPartition { topic, topic_id, partition } = readable(context, &replacement.partition)?;
    let offset = Offset(replacement.offset);
    let commit = CommitPartition { topic, topic_id, partition, offset, leader_epoch: LeaderEpoch(-1), metadata: None };
    Ok((commit, replacement.expected.map(Offset)))
}

fn report_moves(context: &Context<'_>, group: &str, replacements: &[Replacement]) {
    context.node.metrics.offset_commits.add(replacements.len() as u64);
    let offsets = replacements.iter().map(|it| (it.partition.0.as_str(), PartitionIndex(it.partition.1), Offset(it.offset)));
    context.log_group_move("LiveSeek", group, offsets);
    let topics: BTreeSet<&str> = replacements.iter().map(|replacement| replacement.partition.0.as_str()).collect_by_insert();
    for topic in topics {
        let happening = || Happening::OutsideCommit { group: group.to_owned(), topic: topic.to_owned() };
        context.broker.audit.note(context.node, || Sample { actor: context.actor(), happening: happening() });
    }
}

/// A poll names no topics, so those of its response are authorized here.
fn described(context: &Context<'_>, status: SeekStatus) -> Result<wire::SeekStatus, Refusal> {
    let named = |held: SeekPartition| -> Result<Partition, Refusal> {
        context.authorize(Operation::Read, Resource::topic(held.topic.as_str()))?;
        Ok((held.topic.to_string(), held.partition.get()))
    };
    Ok(match status {
        SeekStatus::Possible => wire::SeekStatus::Possible,
        SeekStatus::Waiting { members, in_transactions } => wire::SeekStatus::Waiting {
            members: members.into_iter().map(member).collect(),
            in_transactions: in_transactions.into_iter().map(named).collect::<Result<_, _>>()?,
        },
        SeekStatus::Released(offsets) => {
            let offsets = offsets.into_iter().map(|(held, offset)| Ok((named(held)?, offset.map(Offset::get))));
            wire::SeekStatus::Released(offsets.collect::<Result<_, Refusal>>()?)
        }
        SeekStatus::Stored { unread } => wire::SeekStatus::Stored { unread: unread.iter().map(ToString::to_string).collect() },
        SeekStatus::Ended => wire::SeekStatus::Ended,
    })
}

fn member(member: TriggeringMember) -> Member {
    Member {
        member_id: member.id.to_string(),
        instance_id: member.instance.as_ref().map(ToString::to_string),
        host: member.client_host.trim_start_matches('/').to_owned(),
        client_id: member.client_id,
    }
}

fn refused(error: SeekError) -> Result<wire::SeekStatus, Refusal> {
    let obstacle = match error {
        SeekError::Share => Obstacle::Share,
        SeekError::Streams => Obstacle::Streams,
        SeekError::ConnectSink => Obstacle::ConnectSink,
        SeekError::OtherProtocol => Obstacle::OtherProtocol,
        SeekError::Busy => Obstacle::Busy,
        SeekError::UnknownGroup => return Err(Refusal::because(ErrorCode::GroupIdNotFound, &error)),
        SeekError::NotWithheld | SeekError::Partition(_) => return Err(Refusal::because(ErrorCode::UnknownTopicOrPartition, &error)),
    };
    Ok(wire::SeekStatus::Refused(obstacle))
}

//! ShareGroupDescribe (77): the state, epochs and members of share groups.
//!
//! Behaviour
//! - GROUP_ID_NOT_FOUND for a group that does not exist or is of another type.
//! - TOPIC_AUTHORIZATION_FAILED for a group whose assignments include a topic that the client may not describe.
//! - A group that is named again is described again, within the limit of `repeats`.

use std::collections::BTreeSet;

use milena_engine::group::GroupId;
use milena_engine::group::share::{ShareGroup, ShareMember};
use milena_engine::metadata::Image;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use milena_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, ShareGroupDescribeResponse, TopicPartitions,
};
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::operations;
use super::repeats::Repeats;
use super::share_groups::{require_feature, to_wire};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
    let (mut groups, mut seen, mut repeats) = (Vec::new(), BTreeSet::new(), Repeats::new());
    for group_id in request.group_ids {
        let again = !seen.insert(group_id.clone());
        let mut described =
            if again && repeats.is_spent() { Err(Refusal::of(ErrorCode::InvalidRequest)) } else { describe(context, &group_id).await };
        if again {
            described = repeats.take(described.as_ref().map_or(1, |group| group.members.len().max(1))).and(described);
        }
        let (error_code, error_message) = to_wire(&described);
        let authorized_operations = operations::of_group(context, request.include_authorized_operations && error_code == 0, &group_id);
        groups.push(DescribedGroup { group_id, error_code, error_message, authorized_operations, ..described.unwrap_or_default() });
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe(context: &Context<'_>, group_id: &str) -> Result<DescribedGroup, Refusal> {
    require_feature(context)?;
    context.authorize(Operation::Describe, Resource::group(group_id))?;
    let (shard, id) = (context.broker.coordinator.shard(context.node, group_id)?, GroupId::from(group_id));
    let group: ShareGroup = shard.read(|machine| machine.share_group(&id).cloned()).await??;
    let image = context.node.image();
    let assigned: BTreeSet<_> = group.members().values().flat_map(|member| member.assigned.keys()).collect_by_insert();
    for topic in assigned.into_iter().filter_map(|id| image.topic_by_id(*id)) {
        context.authorize(Operation::Describe, Resource::topic(&topic.name))?;
    }
    Ok(DescribedGroup {
        group_state: group.state().to_owned(),
        group_epoch: group.epoch(),
        assignment_epoch: group.assignment_epoch(),
        assignor_name: "simple".to_owned(),
        members: group.members().iter().map(|(id, one)| Member { member_id: id.to_string(), ..member(&image, one) }).collect(),
        ..Default::default()
    })
}

fn member(image: &Image, member: &ShareMember) -> Member {
    let topics = member.assigned.iter().filter_map(|(id, indexes)| {
        let (topic_name, partitions) = (image.topic_by_id(*id)?.name.to_string(), indexes.iter().map(|index| index.get()).collect());
        Some(TopicPartitions { topic_id: Uuid(id.0), topic_name, partitions, ..Default::default() })
    });
    Member {
        rack_id: member.profile.rack.clone(),
        member_epoch: member.epoch,
        client_id: member.profile.client_id.clone(),
        client_host: member.profile.client_host.clone(),
        subscribed_topic_names: member.profile.topics.iter().map(ToString::to_string).collect(),
        assignment: Assignment { topic_partitions: topics.collect(), ..Default::default() },
        ..Default::default()
    }
}

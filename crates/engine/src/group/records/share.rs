//! The records of a share group in `__consumer_offsets`: types 10 to 15, all of version 0.
//!
//! Source: protocol facts `records/consumer_offsets.msg`.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::records::consumer_offsets::share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey;
use milena_protocol::records::consumer_offsets::share_group_current_member_assignment_value::{
    ShareGroupCurrentMemberAssignmentValue, TopicPartitions,
};
use milena_protocol::records::consumer_offsets::share_group_member_metadata_key::ShareGroupMemberMetadataKey;
use milena_protocol::records::consumer_offsets::share_group_member_metadata_value::ShareGroupMemberMetadataValue;
use milena_protocol::records::consumer_offsets::share_group_metadata_key::ShareGroupMetadataKey;
use milena_protocol::records::consumer_offsets::share_group_metadata_value::ShareGroupMetadataValue;
use milena_protocol::records::consumer_offsets::share_group_state_partition_metadata_key::ShareGroupStatePartitionMetadataKey;
use milena_protocol::records::consumer_offsets::share_group_state_partition_metadata_value::{
    ShareGroupStatePartitionMetadataValue, TopicInfo, TopicPartitionsInfo,
};
use milena_protocol::records::consumer_offsets::share_group_target_assignment_member_key::ShareGroupTargetAssignmentMemberKey;
use milena_protocol::records::consumer_offsets::share_group_target_assignment_member_value::{
    ShareGroupTargetAssignmentMemberValue, TopicPartition,
};
use milena_protocol::records::consumer_offsets::share_group_target_assignment_metadata_key::ShareGroupTargetAssignmentMetadataKey;
use milena_protocol::records::consumer_offsets::share_group_target_assignment_metadata_value::ShareGroupTargetAssignmentMetadataValue;
use milena_protocol::{Cursor, DecodeError, EncodeError, Encoder, Uuid};
use milena_support::CollectByInsert;

use super::{GroupEpoch, TargetEpoch, text};
use crate::group::share::{ShareProfile, StateTopics, Topics};
use crate::group::{Assignment, GroupId, MemberId, TopicName};
use crate::types::{PartitionIndex, Timestamp, TopicId};

/// One record of a share group. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareFact {
    Member(MemberId, Option<ShareProfile>),
    /// Its tombstone removes the group.
    Epoch(Option<GroupEpoch>),
    TargetEpoch(Option<TargetEpoch>),
    Target(MemberId, Option<Assignment>),
    /// The member's epoch, its previous epoch and its assignment.
    Current(MemberId, Option<(i32, i32, Assignment)>),
    Topics(Option<StateTopics>),
}

impl ShareFact {
    pub(super) fn encode_key(&self, group: &GroupId, out: &mut Encoder) -> Result<(), EncodeError> {
        let group_id = text(group);
        match self {
            Self::Member(member, _) => ShareGroupMemberMetadataKey { group_id, member_id: text(member) }.encode_framed(out),
            Self::Epoch(_) => ShareGroupMetadataKey { group_id }.encode_framed(out),
            Self::TargetEpoch(_) => ShareGroupTargetAssignmentMetadataKey { group_id }.encode_framed(out),
            Self::Target(member, _) => ShareGroupTargetAssignmentMemberKey { group_id, member_id: text(member) }.encode_framed(out),
            Self::Current(member, _) => ShareGroupCurrentMemberAssignmentKey { group_id, member_id: text(member) }.encode_framed(out),
            Self::Topics(_) => ShareGroupStatePartitionMetadataKey { group_id }.encode_framed(out),
        }
    }

    /// Returns `false` for a tombstone.
    pub(super) fn encode_value(&self, out: &mut Encoder) -> Result<bool, EncodeError> {
        match self {
            Self::Member(_, Some(profile)) => ShareGroupMemberMetadataValue {
                rack_id: profile.rack.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                subscribed_topic_names: profile.topics.iter().map(text).collect(),
                ..Default::default()
            }
            .encode_framed(out, 0)?,
            Self::Epoch(Some(GroupEpoch { epoch, metadata_hash })) => {
                ShareGroupMetadataValue { epoch: *epoch, metadata_hash: *metadata_hash, ..Default::default() }.encode_framed(out, 0)?;
            }
            Self::TargetEpoch(Some(target)) => {
                let (assignment_epoch, assignment_timestamp) = (target.epoch, target.assigned_at.get());
                ShareGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp, ..Default::default() }
                    .encode_framed(out, 0)?;
            }
            Self::Target(_, Some(assignment)) => {
                let topics =
                    flatten(assignment).map(|(topic_id, partitions)| TopicPartition { topic_id, partitions, ..Default::default() });
                ShareGroupTargetAssignmentMemberValue { topic_partitions: topics.collect(), ..Default::default() }.encode_framed(out, 0)?;
            }
            Self::Current(_, Some((epoch, previous, assignment))) => {
                let topics =
                    flatten(assignment).map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() });
                let (member_epoch, previous_member_epoch, assigned_partitions) = (*epoch, *previous, topics.collect());
                ShareGroupCurrentMemberAssignmentValue { member_epoch, previous_member_epoch, assigned_partitions, ..Default::default() }
                    .encode_framed(out, 0)?;
            }
            Self::Topics(Some(topics)) => to_stored_topics(topics).encode_framed(out, 0)?,
            Self::Member(_, None) | Self::Epoch(None) | Self::TargetEpoch(None) => return Ok(false),
            Self::Target(_, None) | Self::Current(_, None) | Self::Topics(None) => return Ok(false),
        }
        Ok(true)
    }

    /// `key` is positioned after the record type `kind`.
    pub(super) fn decode(kind: i16, key: &mut Cursor<'_>, value: Option<&[u8]>) -> Result<Option<(GroupId, Self)>, DecodeError> {
        let mut value = value.map(Cursor::new);
        let value = value.as_mut();
        // The keys are the group ID, or the group ID and a member ID.
        let (group, member) = if matches!(kind, 10 | 13 | 14) {
            let key = ShareGroupMemberMetadataKey::decode(key, 0)?;
            (key.group_id, MemberId::from(key.member_id))
        } else {
            (ShareGroupMetadataKey::decode(key, 0)?.group_id, MemberId::from(""))
        };
        let fact = match kind {
            10 => Self::Member(member, value.map(ShareGroupMemberMetadataValue::decode_framed).transpose()?.map(from_stored_profile)),
            11 => {
                let value = value.map(ShareGroupMetadataValue::decode_framed).transpose()?;
                Self::Epoch(value.map(|value| GroupEpoch { epoch: value.epoch, metadata_hash: value.metadata_hash }))
            }
            12 => {
                let value = value.map(ShareGroupTargetAssignmentMetadataValue::decode_framed).transpose()?;
                Self::TargetEpoch(
                    value.map(|it| TargetEpoch { epoch: it.assignment_epoch, assigned_at: Timestamp(it.assignment_timestamp) }),
                )
            }
            13 => {
                let value = value.map(ShareGroupTargetAssignmentMemberValue::decode_framed).transpose()?;
                Self::Target(
                    member,
                    value.map(|value| value.topic_partitions.iter().map(|it| assigned(it.topic_id, &it.partitions)).collect_by_insert()),
                )
            }
            14 => {
                let current = value.map(ShareGroupCurrentMemberAssignmentValue::decode_framed).transpose()?.map(|value| {
                    let assignment = value.assigned_partitions.iter().map(|it| assigned(it.topic_id, &it.partitions)).collect_by_insert();
                    (value.member_epoch, value.previous_member_epoch, assignment)
                });
                Self::Current(member, current)
            }
            15 => Self::Topics(value.map(ShareGroupStatePartitionMetadataValue::decode_framed).transpose()?.map(from_stored_topics)),
            _ => return Ok(None),
        };
        Ok(Some((group.into(), fact)))
    }
}

fn flatten(assignment: &Assignment) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    assignment.iter().map(|(topic, partitions)| (Uuid(topic.0), partitions.iter().map(|index| index.get()).collect()))
}

fn assigned(topic: Uuid, partitions: &[i32]) -> (TopicId, BTreeSet<PartitionIndex>) {
    (TopicId(topic.0), partitions.iter().copied().map(PartitionIndex).collect_by_insert())
}

fn from_stored_profile(value: ShareGroupMemberMetadataValue) -> ShareProfile {
    let topics = value.subscribed_topic_names.into_iter().map(TopicName::from).collect_by_insert();
    ShareProfile { rack: value.rack_id, client_id: value.client_id, client_host: value.client_host, topics }
}

fn to_stored_topics(topics: &StateTopics) -> ShareGroupStatePartitionMetadataValue {
    let name = |id: &TopicId| topics.names.get(id).map(text).unwrap_or_default();
    let list = |partitions: &Topics| {
        let topic = |(topic_id, partitions): (Uuid, _)| TopicPartitionsInfo {
            topic_id,
            topic_name: name(&TopicId(topic_id.0)),
            partitions,
            ..Default::default()
        };
        flatten(partitions).map(topic).collect()
    };
    let deleting = topics.deleting.iter().map(|id| TopicInfo { topic_id: Uuid(id.0), topic_name: name(id), ..Default::default() });
    ShareGroupStatePartitionMetadataValue {
        initializing_topics: list(&topics.initializing),
        initialized_topics: list(&topics.initialized),
        deleting_topics: deleting.collect(),
        ..Default::default()
    }
}

fn from_stored_topics(value: ShareGroupStatePartitionMetadataValue) -> StateTopics {
    let list = |topics: &[TopicPartitionsInfo]| topics.iter().map(|it| assigned(it.topic_id, &it.partitions)).collect_by_insert();
    let named = value.initializing_topics.iter().chain(&value.initialized_topics).map(|it| (it.topic_id, &it.topic_name));
    let named = named.chain(value.deleting_topics.iter().map(|it| (it.topic_id, &it.topic_name)));
    let names: BTreeMap<_, _> = named.map(|(id, name)| (TopicId(id.0), TopicName::from(name.as_str()))).collect_by_insert();
    StateTopics {
        initializing: list(&value.initializing_topics),
        initialized: list(&value.initialized_topics),
        deleting: value.deleting_topics.iter().map(|it| TopicId(it.topic_id.0)).collect_by_insert(),
        names,
    }
}

//! The records of a streams group (KIP-1071): types 17 and 19 to 23 of `__consumer_offsets`, all in version 0.
//!
//! The fields for static members, warm-up tasks and source topic patterns are written empty and ignored when read. Kafka 4.3 never
//! fills them either.
//!
//! Source: the schemas in `records/consumer_offsets.msg`.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_protocol::enums::StreamsMemberState;
use milena_protocol::records::consumer_offsets::streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey as CurrentKey;
use milena_protocol::records::consumer_offsets::streams_group_current_member_assignment_value::{
    StreamsGroupCurrentMemberAssignmentValue as CurrentValue, TaskIds as CurrentTasks,
};
use milena_protocol::records::consumer_offsets::streams_group_member_metadata_key::StreamsGroupMemberMetadataKey as MemberKey;
use milena_protocol::records::consumer_offsets::streams_group_member_metadata_value::{
    Endpoint as StoredEndpoint, KeyValue, StreamsGroupMemberMetadataValue as MemberValue,
};
use milena_protocol::records::consumer_offsets::streams_group_metadata_key::StreamsGroupMetadataKey as EpochKey;
use milena_protocol::records::consumer_offsets::streams_group_metadata_value::{
    LastAssignmentConfig, StreamsGroupMetadataValue as EpochValue,
};
use milena_protocol::records::consumer_offsets::streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey as TargetKey;
use milena_protocol::records::consumer_offsets::streams_group_target_assignment_member_value::{
    StreamsGroupTargetAssignmentMemberValue as TargetValue, TaskIds as TargetTasks,
};
use milena_protocol::records::consumer_offsets::streams_group_target_assignment_metadata_key::StreamsGroupTargetAssignmentMetadataKey as TargetEpochKey;
use milena_protocol::records::consumer_offsets::streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue;
use milena_protocol::records::consumer_offsets::streams_group_topology_key::StreamsGroupTopologyKey as TopologyKey;
use milena_protocol::records::consumer_offsets::streams_group_topology_value::{
    self as stored, StreamsGroupTopologyValue as TopologyValue,
};
use milena_protocol::{Cursor, DecodeError, EncodeError, Encoder};
use milena_support::CollectByInsert;

use super::{TargetEpoch, from_millis, text, to_millis};
use crate::group::streams::{
    CopartitionGroup, Current, Endpoint, Held, InternalTopic, Profile, Subtopology, TaskId, Tasks, Topology, by_subtopology,
};
use crate::group::{GroupId, MemberId, Reconciliation, TopicName};
use crate::types::Timestamp;

const STANDBY_REPLICAS: &str = "num.standby.replicas";

/// One record of a streams group. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum StreamsFact {
    /// Type 17. Its tombstone removes the group.
    Epoch(Option<StreamsEpoch>),
    /// Type 19.
    Member(MemberId, Option<Profile>),
    /// Type 20.
    TargetEpoch(Option<TargetEpoch>),
    /// Type 21.
    Target(MemberId, Option<Tasks>),
    /// Type 22.
    Current(MemberId, Option<Current>),
    /// Type 23.
    Topology(Option<Arc<Topology>>),
}

/// The group epoch, and the inputs of the assignor other than the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamsEpoch {
    pub epoch: i32,
    /// Of the topology's topics.
    pub metadata_hash: i64,
    /// `None` while topics are missing or have the wrong number of partitions.
    pub validated_topology_epoch: Option<i32>,
    /// `None` in records of Kafka 4.1.
    pub standby_replicas: Option<i32>,
}

impl StreamsFact {
    pub(in crate::group) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
                | Self::Topology(None)
        )
    }

    pub(super) fn encode_key(&self, group: &GroupId, out: &mut Encoder) -> Result<(), EncodeError> {
        let group_id = text(group);
        match self {
            Self::Epoch(_) => EpochKey { group_id }.encode_framed(out),
            Self::Member(member, _) => MemberKey { group_id, member_id: text(member) }.encode_framed(out),
            Self::TargetEpoch(_) => TargetEpochKey { group_id }.encode_framed(out),
            Self::Target(member, _) => TargetKey { group_id, member_id: text(member) }.encode_framed(out),
            Self::Current(member, _) => CurrentKey { group_id, member_id: text(member) }.encode_framed(out),
            Self::Topology(_) => TopologyKey { group_id }.encode_framed(out),
        }
    }

    /// Returns false for a tombstone.
    pub(super) fn encode_value(&self, out: &mut Encoder) -> Result<bool, EncodeError> {
        let written = match self {
            Self::Epoch(value) => value.map(|value| store_epoch(value).encode_framed(out, 0)),
            Self::Member(_, value) => value.as_ref().map(|value| store_profile(value).encode_framed(out, 0)),
            Self::TargetEpoch(value) => value.map(|value| {
                TargetEpochValue { assignment_epoch: value.epoch, assignment_timestamp: value.assigned_at.get(), ..Default::default() }
                    .encode_framed(out, 0)
            }),
            Self::Target(_, value) => value.as_ref().map(|value| store_target(value).encode_framed(out, 0)),
            Self::Current(_, value) => value.as_ref().map(|value| store_current(value).encode_framed(out, 0)),
            Self::Topology(value) => value.as_ref().map(|value| store_topology(value).encode_framed(out, 0)),
        };
        Ok(written.transpose()?.is_some())
    }

    /// `key` is positioned after the record type. Returns `None` for a type that belongs to no streams group.
    pub(super) fn decode(kind: i16, key: &mut Cursor<'_>, value: Option<&[u8]>) -> Result<Option<(GroupId, Self)>, DecodeError> {
        let mut value = value.map(Cursor::new);
        let value = value.as_mut();
        let (group, fact) = match kind {
            EpochKey::RECORD_ID => {
                (EpochKey::decode(key, 0)?.group_id, Self::Epoch(value.map(EpochValue::decode_framed).transpose()?.map(load_epoch)))
            }
            MemberKey::RECORD_ID => {
                let (key, value) = (MemberKey::decode(key, 0)?, value.map(MemberValue::decode_framed).transpose()?);
                (key.group_id, Self::Member(key.member_id.into(), value.map(load_profile)))
            }
            TargetEpochKey::RECORD_ID => {
                let (key, value) = (TargetEpochKey::decode(key, 0)?, value.map(TargetEpochValue::decode_framed).transpose()?);
                let target = value.map(|it| TargetEpoch { epoch: it.assignment_epoch, assigned_at: Timestamp(it.assignment_timestamp) });
                (key.group_id, Self::TargetEpoch(target))
            }
            TargetKey::RECORD_ID => {
                let (key, value) = (TargetKey::decode(key, 0)?, value.map(TargetValue::decode_framed).transpose()?);
                (key.group_id, Self::Target(key.member_id.into(), value.map(load_target)))
            }
            CurrentKey::RECORD_ID => {
                let (key, value) = (CurrentKey::decode(key, 0)?, value.map(CurrentValue::decode_framed).transpose()?);
                (key.group_id, Self::Current(key.member_id.into(), value.map(load_current)))
            }
            TopologyKey::RECORD_ID => {
                let (key, value) = (TopologyKey::decode(key, 0)?, value.map(TopologyValue::decode_framed).transpose()?);
                (key.group_id, Self::Topology(value.map(load_topology).map(Arc::new)))
            }
            _ => return Ok(None),
        };
        Ok(Some((group.into(), fact)))
    }
}

fn store_epoch(epoch: StreamsEpoch) -> EpochValue {
    let config =
        |count: i32| vec![LastAssignmentConfig { key: STANDBY_REPLICAS.to_owned(), value: count.to_string(), ..Default::default() }];
    EpochValue {
        epoch: epoch.epoch,
        metadata_hash: epoch.metadata_hash,
        validated_topology_epoch: epoch.validated_topology_epoch.unwrap_or(-1),
        last_assignment_configs: Some(epoch.standby_replicas.map(config).unwrap_or_default()),
        ..Default::default()
    }
}

fn load_epoch(value: EpochValue) -> StreamsEpoch {
    let standby_replicas = value.last_assignment_configs.into_iter().flatten().find(|config| config.key == STANDBY_REPLICAS);
    StreamsEpoch {
        epoch: value.epoch,
        metadata_hash: value.metadata_hash,
        validated_topology_epoch: Some(value.validated_topology_epoch).filter(|epoch| *epoch >= 0),
        standby_replicas: standby_replicas.and_then(|config| config.value.parse().ok()),
    }
}

fn store_profile(profile: &Profile) -> MemberValue {
    MemberValue {
        instance_id: None,
        rack_id: profile.rack.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        rebalance_timeout_ms: to_millis(profile.rebalance_timeout),
        topology_epoch: profile.topology_epoch,
        process_id: profile.process.clone(),
        user_endpoint: profile.endpoint.clone().map(|Endpoint { host, port }| StoredEndpoint { host, port, ..Default::default() }),
        client_tags: profile.tags.clone().into_iter().map(|(key, value)| KeyValue { key, value, ..Default::default() }).collect(),
        ..Default::default()
    }
}

fn load_profile(value: MemberValue) -> Profile {
    Profile {
        rack: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        rebalance_timeout: from_millis(value.rebalance_timeout_ms).unwrap_or_default(),
        topology_epoch: value.topology_epoch,
        process: value.process_id,
        endpoint: value.user_endpoint.map(|endpoint| Endpoint { host: endpoint.host, port: endpoint.port }),
        tags: value.client_tags.into_iter().map(|tag| (tag.key, tag.value)).collect_by_insert(),
    }
}

fn store_target(target: &Tasks) -> TargetValue {
    let store = |tasks: &BTreeSet<TaskId>| {
        let groups = by_subtopology(tasks).into_iter();
        groups.map(|(subtopology_id, partitions)| TargetTasks { subtopology_id, partitions, ..Default::default() }).collect()
    };
    TargetValue { active_tasks: store(&target.active), standby_tasks: store(&target.standby), ..Default::default() }
}

fn load_target(value: TargetValue) -> Tasks {
    let load =
        |tasks: Vec<TargetTasks>| tasks.into_iter().flat_map(|it| TaskId::all_of(&it.subtopology_id, it.partitions)).collect_by_insert();
    Tasks { active: load(value.active_tasks), standby: load(value.standby_tasks) }
}

fn store_current(current: &Current) -> CurrentValue {
    let active = |held: &Held| {
        let mut epochs = held.active.values().copied();
        let store = |(subtopology_id, partitions): (String, Vec<i32>)| {
            let assignment_epochs = Some(epochs.by_ref().take(partitions.len()).collect());
            CurrentTasks { subtopology_id, partitions, assignment_epochs, ..Default::default() }
        };
        by_subtopology(held.active.keys()).into_iter().map(store).collect()
    };
    let standby = |held: &Held| {
        let groups = by_subtopology(&held.standby).into_iter();
        groups.map(|(subtopology_id, partitions)| CurrentTasks { subtopology_id, partitions, ..Default::default() }).collect()
    };
    let state = match current.state {
        Reconciliation::Stable => StreamsMemberState::Stable,
        Reconciliation::Unrevoked => StreamsMemberState::UnrevokedTasks,
        Reconciliation::Unreleased => StreamsMemberState::UnreleasedTasks,
    };
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: state.to_wire(),
        active_tasks: active(&current.assigned),
        standby_tasks: standby(&current.assigned),
        active_tasks_pending_revocation: active(&current.revoking),
        standby_tasks_pending_revocation: standby(&current.revoking),
        ..Default::default()
    }
}

fn load_current(value: CurrentValue) -> Current {
    let epoch = value.member_epoch;
    let with_epochs = |tasks: CurrentTasks| {
        // Kafka 4.1 recorded no assignment epochs; commits then need the current epoch.
        let epochs = tasks.assignment_epochs.unwrap_or_default().into_iter().chain(std::iter::repeat(epoch));
        TaskId::all_of(&tasks.subtopology_id, tasks.partitions).zip(epochs)
    };
    let load = |active: Vec<CurrentTasks>, standby: Vec<CurrentTasks>| Held {
        active: active.into_iter().flat_map(with_epochs).collect_by_insert(),
        standby: standby.into_iter().flat_map(|it| TaskId::all_of(&it.subtopology_id, it.partitions)).collect_by_insert(),
    };
    Current {
        epoch,
        previous_epoch: value.previous_member_epoch,
        state: match StreamsMemberState::from_wire(value.state) {
            Some(StreamsMemberState::Stable) => Reconciliation::Stable,
            Some(StreamsMemberState::UnrevokedTasks) => Reconciliation::Unrevoked,
            // A member in this state is reconciled again by its next heartbeat.
            Some(StreamsMemberState::UnreleasedTasks | StreamsMemberState::Unknown) | None => Reconciliation::Unreleased,
        },
        assigned: load(value.active_tasks, value.standby_tasks),
        revoking: load(value.active_tasks_pending_revocation, value.standby_tasks_pending_revocation),
    }
}

fn store_topology(topology: &Topology) -> TopologyValue {
    let topic = |topic: &InternalTopic| stored::TopicInfo {
        name: text(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic
            .configs
            .clone()
            .into_iter()
            .map(|(key, value)| stored::TopicConfig { key, value, ..Default::default() })
            .collect(),
        ..Default::default()
    };
    let group = |group: &CopartitionGroup| stored::CopartitionGroup {
        source_topics: group.sources.clone(),
        repartition_source_topics: group.repartition_sources.clone(),
        ..Default::default()
    };
    let subtopology = |subtopology: &Subtopology| stored::Subtopology {
        subtopology_id: text(&subtopology.id),
        source_topics: subtopology.sources.iter().map(text).collect(),
        state_changelog_topics: subtopology.changelogs.iter().map(topic).collect(),
        repartition_sink_topics: subtopology.repartition_sinks.iter().map(text).collect(),
        repartition_source_topics: subtopology.repartition_sources.iter().map(topic).collect(),
        copartition_groups: subtopology.copartition_groups.iter().map(group).collect(),
        ..Default::default()
    };
    TopologyValue { epoch: topology.epoch, subtopologies: topology.subtopologies.iter().map(subtopology).collect(), ..Default::default() }
}

fn load_topology(value: TopologyValue) -> Topology {
    let topic = |topic: stored::TopicInfo| InternalTopic {
        name: topic.name.into(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.topic_configs.into_iter().map(|config| (config.key, config.value)).collect_by_insert(),
    };
    let group =
        |it: stored::CopartitionGroup| CopartitionGroup { sources: it.source_topics, repartition_sources: it.repartition_source_topics };
    let subtopology = |subtopology: stored::Subtopology| Subtopology {
        id: subtopology.subtopology_id.into(),
        sources: subtopology.source_topics.into_iter().map(TopicName::from).collect(),
        repartition_sources: subtopology.repartition_source_topics.into_iter().map(topic).collect(),
        repartition_sinks: subtopology.repartition_sink_topics.into_iter().map(TopicName::from).collect(),
        changelogs: subtopology.state_changelog_topics.into_iter().map(topic).collect(),
        copartition_groups: subtopology.copartition_groups.into_iter().map(group).collect(),
    };
    Topology { epoch: value.epoch, subtopologies: value.subtopologies.into_iter().map(subtopology).collect() }
}

//! Read-only views of a streams group, for tools and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_support::CollectByInsert;

use super::layout::Layout;
use super::member::{Member, Profile, Tasks};
use super::topology::Topology;
use super::{State, StreamsGroup};
use crate::group::{Committed, GroupId, GroupShard, GroupType, Listed, MemberId, TopicName, Watched};
use crate::metadata::Image;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    pub state: State,
    pub epoch: i32,
    pub target_epoch: i32,
    /// With the partition counts of internal topics filled in, as far as they can be derived.
    pub topology: Topology,
    pub members: Vec<DescribedMember>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    pub id: MemberId,
    pub epoch: i32,
    pub profile: Profile,
    pub assigned: Tasks,
    pub target: Arc<Tasks>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DescribeError {
    #[error("Group {0} not found.")]
    UnknownGroup(GroupId),
    #[error("Group {0} is not a streams group.")]
    OtherKind(GroupId),
}

impl GroupShard {
    pub fn describe_streams(&self, id: &GroupId) -> Result<Description, DescribeError> {
        let group = self.groups.get(id).ok_or_else(|| DescribeError::UnknownGroup(id.clone()))?;
        let group = group.streams.as_ref().ok_or_else(|| DescribeError::OtherKind(id.clone()))?;
        let member = |(id, member): (&MemberId, &Arc<Member>)| DescribedMember {
            id: id.clone(),
            epoch: member.current.epoch,
            profile: member.profile.clone(),
            assigned: member.current.assigned.tasks(),
            target: group.target_of(id),
        };
        Ok(Description {
            state: group.state(),
            epoch: group.epoch.epoch,
            target_epoch: group.target.epoch,
            topology: with_partition_counts(group.topology.as_deref().cloned().unwrap_or_default(), &self.image),
            members: group.members.iter().map(member).collect(),
        })
    }
}

fn with_partition_counts(mut topology: Topology, image: &Image) -> Topology {
    let counts = Layout::of(&topology, image).unwrap_or_default().partitions;
    for topic in topology.subtopologies.iter_mut().flat_map(|it| it.repartition_sources.iter_mut().chain(&mut it.changelogs)) {
        topic.partitions = counts.get(&topic.name).copied().unwrap_or(topic.partitions);
    }
    topology
}

impl StreamsGroup {
    pub(in crate::group) fn listed(&self, id: GroupId) -> Listed {
        Listed { id, protocol_type: "streams".to_owned(), state: self.state().name(), kind: GroupType::Streams }
    }

    pub(in crate::group) fn watched(&self, committed: BTreeMap<TopicName, Vec<Committed>>) -> Watched {
        let epoch = self.epoch.epoch;
        let awaited = self.members.values().filter(|member| !member.current.is_reconciled_to(epoch)).count();
        let subtopologies = self.topology.iter().filter(|_| !self.is_empty()).flat_map(|topology| &topology.subtopologies);
        let subscribed = subtopologies.flat_map(|subtopology| subtopology.inputs()).cloned().collect_by_insert();
        Watched {
            kind: GroupType::Streams,
            state: self.state().name(),
            epoch,
            members: self.members.size(),
            awaited,
            committed,
            subscribed,
        }
    }
}

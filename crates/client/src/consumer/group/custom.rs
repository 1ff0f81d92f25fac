//! Assignors that the application supplies. No I/O.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use milena_protocol::messages::join_group_response::JoinGroupResponseMember;
use milena_support::CollectByInsert;

use super::assignor::{self, Member};
use crate::{Assignor, Result, TopicPartition};

/// An assignor for a classic group, set with [`ConsumerConfig::custom_assignor`](crate::ConsumerConfig::custom_assignor).
///
/// Rebalances are cooperative (KIP-429), so `assign` must not give out a partition that another member still owns. Leave it
/// unassigned: its owner gives it up and starts a second rebalance. The methods run on the consumer's runtime and must not block.
pub trait CustomAssignor: Debug + Send + Sync + 'static {
    /// The protocol name, which all members of the group must share.
    fn name(&self) -> &str;

    /// The data to send to the leader. It is called for each attempt to join.
    fn user_data(&self) -> Vec<u8>;

    /// Runs in the leader, and returns the assignments by member ID. A missing topic has 0 partitions.
    fn assign(&self, members: &[AssignorMember], partition_counts: &BTreeMap<String, i32>) -> BTreeMap<String, MemberAssignment>;

    /// Receives the data of this member's assignment, before the rebalance callbacks run.
    fn on_assignment(&self, user_data: &[u8]);
}

/// A member of the group, as the leader's [`CustomAssignor`] sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AssignorMember {
    pub id: String,
    pub instance_id: Option<String>,
    pub topics: BTreeSet<String>,
    /// The partitions that it is reading.
    pub owned: BTreeSet<TopicPartition>,
    /// The generation of its last assignment, or -1.
    pub generation: i32,
    pub user_data: Vec<u8>,
}

/// What a [`CustomAssignor`] gives to one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberAssignment {
    pub(super) partitions: BTreeSet<TopicPartition>,
    pub(super) user_data: Option<Vec<u8>>,
}

impl MemberAssignment {
    pub fn new(partitions: impl IntoIterator<Item = TopicPartition>, user_data: Vec<u8>) -> Self {
        Self { partitions: partitions.into_iter().collect_by_insert(), user_data: Some(user_data) }
    }
}

pub(super) fn decode_member(member: &JoinGroupResponseMember) -> Result<AssignorMember> {
    let Member { id, instance_id, topics, claim } = Assignor::CooperativeSticky.decode_member(member)?;
    let user_data = assignor::decode_subscription(member)?.user_data.unwrap_or_default().into();
    Ok(AssignorMember { id, instance_id, topics, owned: claim.partitions, generation: claim.generation, user_data })
}

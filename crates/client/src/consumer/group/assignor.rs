//! The assignors of classic groups, and the formats in which members of any client exchange subscriptions and assignments. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use milena_protocol::messages::join_group_response::JoinGroupResponseMember;
use milena_protocol::records::consumer_protocol::consumer_protocol_assignment::{self, ConsumerProtocolAssignment};
use milena_protocol::records::consumer_protocol::consumer_protocol_subscription::{self, ConsumerProtocolSubscription};
use milena_protocol::{Cursor, DecodeError, Encoder};
use milena_support::CollectByInsert;

use super::sticky;
use crate::topic_partition::by_topic;
use crate::{Assignor, Error, ErrorKind, Result, TopicPartition};

/// The newest version of both formats. Later versions only append fields.
const VERSION: i16 = 3;

pub(super) type PartitionCounts = BTreeMap<String, i32>;

/// The partitions that a member had, and in which generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) partitions: BTreeSet<TopicPartition>,
    pub(super) generation: i32,
}

impl Default for Claim {
    fn default() -> Self {
        Self { partitions: BTreeSet::new(), generation: -1 }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) instance_id: Option<String>,
    pub(super) topics: BTreeSet<String>,
    pub(super) claim: Claim,
}

impl Assignor {
    /// The name on the wire.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// The partitions of each member, by member ID.
    pub(super) fn assign(self, mut members: Vec<Member>, counts: &PartitionCounts) -> BTreeMap<String, BTreeSet<TopicPartition>> {
        // Static members are ordered by instance ID, which unlike the member ID survives a restart.
        members.sort_by_cached_key(|member| (member.instance_id.is_none(), member.instance_id.clone(), member.id.clone()));
        let assigned = match self {
            Self::Range => range(&members, counts),
            Self::RoundRobin => round_robin(&members, counts),
            Self::Sticky => sticky::assign(&members, counts),
            Self::CooperativeSticky => sticky::withhold_moving(&members, sticky::assign(&members, counts)),
        };
        members.into_iter().map(|member| member.id).zip(assigned).collect_by_insert()
    }

    /// `owned` is what the member is still reading; `previous` is its last assignment, even if it has given that up.
    pub(super) fn encode_subscription(
        self,
        topics: &[String],
        owned: &BTreeSet<TopicPartition>,
        previous: &Claim,
        rack: Option<&str>,
    ) -> Result<Bytes> {
        let user_data = match self {
            Self::Range | Self::RoundRobin => None,
            Self::Sticky => (previous.generation >= 0).then(|| encode_claim(previous)),
            Self::CooperativeSticky => Some(Bytes::copy_from_slice(&previous.generation.to_be_bytes())),
        };
        encode_subscription(topics, owned, previous.generation, rack, user_data)
    }

    pub(super) fn decode_member(self, member: &JoinGroupResponseMember) -> Result<Member> {
        let subscription = decode_subscription(member)?;
        let user_data = subscription.user_data.unwrap_or_default();
        let claim = if self == Self::Sticky {
            decode_claim(&user_data).unwrap_or_default()
        } else {
            // Before version 2, the Java client put the generation alone into the user data, and librdkafka after its partitions.
            let in_user_data = user_data.last_chunk().map_or(-1, |bytes| i32::from_be_bytes(*bytes));
            let partitions = flattened(subscription.owned_partitions.into_iter().map(|owned| (owned.topic, owned.partitions)));
            Claim { partitions, generation: if subscription.generation_id >= 0 { subscription.generation_id } else { in_user_data } }
        };
        Ok(Member {
            id: member.member_id.clone(),
            instance_id: member.group_instance_id.clone(),
            topics: subscription.topics.into_iter().collect_by_insert(),
            claim,
        })
    }
}

pub(super) fn encode_subscription(
    topics: &[String],
    owned: &BTreeSet<TopicPartition>,
    generation_id: i32,
    rack: Option<&str>,
    user_data: Option<Bytes>,
) -> Result<Bytes> {
    let owned = grouped(owned).into_iter().map(|(topic, partitions)| consumer_protocol_subscription::TopicPartition { topic, partitions });
    let subscription = ConsumerProtocolSubscription {
        topics: topics.to_vec(),
        user_data,
        owned_partitions: owned.collect(),
        generation_id,
        rack_id: rack.map(str::to_owned),
    };
    let mut out = Encoder::new();
    subscription.encode_framed(&mut out, VERSION).map_err(Error::encode)?;
    Ok(out.buf.into())
}

pub(super) fn decode_subscription(member: &JoinGroupResponseMember) -> Result<ConsumerProtocolSubscription> {
    decode(&member.metadata, ConsumerProtocolSubscription::decode)
        .map_err(|error| malformed(&format!("subscription of member {}", member.member_id), error))
}

pub(super) fn encode_assignment(partitions: &BTreeSet<TopicPartition>, user_data: Option<Bytes>) -> Result<Bytes> {
    let topics =
        grouped(partitions).into_iter().map(|(topic, partitions)| consumer_protocol_assignment::TopicPartition { topic, partitions });
    let mut out = Encoder::new();
    ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data }
        .encode_framed(&mut out, VERSION)
        .map_err(Error::encode)?;
    Ok(out.buf.into())
}

/// The partitions and the user data. The coordinator sends no bytes to a member that the leader left out.
pub(super) fn decode_assignment(bytes: &[u8]) -> Result<(BTreeSet<TopicPartition>, Bytes)> {
    if bytes.is_empty() {
        return Ok(Default::default());
    }
    let assignment = decode(bytes, ConsumerProtocolAssignment::decode).map_err(|error| malformed("assignment", error))?;
    let partitions = flattened(assignment.assigned_partitions.into_iter().map(|topic| (topic.topic, topic.partitions)));
    Ok((partitions, assignment.user_data.unwrap_or_default()))
}

fn range(members: &[Member], counts: &PartitionCounts) -> Vec<BTreeSet<TopicPartition>> {
    let mut assigned = vec![BTreeSet::new(); members.len()];
    for (topic, &count) in counts {
        let subscribers: Vec<usize> = (0..members.len()).filter(|index| members[*index].topics.contains(topic)).collect();
        let mut partitions = partitions_of(topic, count);
        for (rank, index) in subscribers.iter().enumerate() {
            let share = count as usize / subscribers.len() + usize::from(rank < count as usize % subscribers.len());
            assigned[*index].extend(partitions.by_ref().take(share));
        }
    }
    assigned
}

fn round_robin(members: &[Member], counts: &PartitionCounts) -> Vec<BTreeSet<TopicPartition>> {
    let mut assigned = vec![BTreeSet::new(); members.len()];
    let mut turns = (0..members.len()).cycle();
    for partition in counts.iter().flat_map(|(topic, count)| partitions_of(topic, *count)) {
        if let Some(index) = turns.by_ref().take(members.len()).find(|index| members[*index].topics.contains(partition.topic())) {
            assigned[index].insert(partition);
        }
    }
    assigned
}

pub(super) fn partitions_of(topic: &str, count: i32) -> impl Iterator<Item = TopicPartition> + use<> {
    let first = TopicPartition::new(topic, 0);
    (0..count).map(move |partition| TopicPartition { partition, ..first.clone() })
}

fn decode<T>(bytes: &[u8], body: fn(&mut Cursor<'_>, i16) -> Result<T, DecodeError>) -> Result<T, DecodeError> {
    let mut cursor = Cursor::new(bytes);
    let version = cursor.i16();
    body(&mut cursor, version.min(VERSION))
}

fn malformed(what: &str, error: DecodeError) -> Error {
    Error::new(ErrorKind::Protocol, format!("malformed {what}: {error}")).permanent()
}

/// The user data of the `sticky` assignor: an array of topics with their partitions, then the generation.
fn encode_claim(claim: &Claim) -> Bytes {
    let (mut out, topics) = (Vec::new(), grouped(&claim.partitions));
    out.put_u32(topics.len() as u32);
    for (topic, partitions) in topics {
        out.put_u16(topic.len() as u16);
        out.put_slice(topic.as_bytes());
        out.put_u32(partitions.len() as u32);
        partitions.into_iter().for_each(|partition| out.put_i32(partition));
    }
    out.put_i32(claim.generation);
    out.into()
}

fn decode_claim(mut bytes: &[u8]) -> Option<Claim> {
    let mut topics = Vec::new();
    for _ in 0..bytes.try_get_u32().ok()? {
        let length = bytes.try_get_u16().ok()?;
        let topic = str::from_utf8(bytes.split_off(..usize::from(length))?).ok()?.to_owned();
        let count = bytes.try_get_u32().ok()?;
        topics.push((topic, (0..count).map(|_| bytes.try_get_i32().ok()).collect::<Option<_>>()?));
    }
    Some(Claim { partitions: flattened(topics), generation: bytes.try_get_i32().unwrap_or(-1) })
}

fn grouped(partitions: &BTreeSet<TopicPartition>) -> Vec<(String, Vec<i32>)> {
    by_topic(partitions.iter().map(|partition| (partition, partition.partition)))
}

fn flattened(topics: impl IntoIterator<Item = (String, Vec<i32>)>) -> BTreeSet<TopicPartition> {
    let expand = |(topic, partitions): (String, Vec<i32>)| {
        let first = TopicPartition::new(topic, 0);
        partitions.into_iter().map(move |partition| TopicPartition { partition, ..first.clone() })
    };
    topics.into_iter().flat_map(expand).collect_by_insert()
}

#[cfg(test)]
mod tests;

//! Tells a client that asked the wrong broker where the leader is, which saves it a Metadata request (KIP-951).

use milena_control::cluster::endpoint_for;
use milena_engine::metadata::{Image, Topic};
use milena_engine::types::{BrokerId, PartitionIndex};
use milena_protocol::ErrorCode;

use super::context::Facts;

/// A partition's leader, at its address on the client's listener.
#[derive(Debug)]
pub struct LeaderHint {
    pub leader: i32,
    pub epoch: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

impl LeaderHint {
    /// Whether a partition with this error gets a hint.
    pub fn accompanies(error_code: i16) -> bool {
        error_code == ErrorCode::NotLeaderOrFollower.code() || error_code == ErrorCode::FencedLeaderEpoch.code()
    }

    /// A broker never names itself, or the client would not look for newer metadata.
    pub fn of(image: &Image, me: BrokerId, topic: &Topic, index: i32, facts: &Facts) -> Option<Self> {
        let partition = topic.partitions.get(&PartitionIndex(index))?;
        let leader = image.broker(partition.leader?).filter(|leader| !leader.fenced && leader.id != me)?;
        let (host, port) = endpoint_for(&leader.endpoints, &facts.listener, facts.local.ip())?;
        Some(Self { leader: leader.id.get(), epoch: partition.leader_epoch.get(), host, port: port.into(), rack: leader.rack.clone() })
    }
}

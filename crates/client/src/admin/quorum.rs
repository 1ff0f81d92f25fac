//! The metadata quorum: its state and its voters.
#![expect(missing_docs, reason = "this file predates the lint")]

use milena_protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use milena_protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use milena_protocol::messages::describe_quorum_response::{DescribeQuorumResponse, Node, ReplicaState};
use milena_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use milena_protocol::{ErrorCode, Uuid};

use super::Admin;
use super::routing::{check, missing};
use crate::cluster::Target;
use crate::{Error, Result};

const METADATA_TOPIC: &str = "__cluster_metadata";

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumDescription {
    pub leader: i32,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    /// Ordered by id, as are the observers.
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumReplica {
    pub id: i32,
    /// Zero in a static quorum.
    pub directory_id: Uuid,
    pub log_end_offset: i64,
    /// Milliseconds since the epoch, by the leader's clock.
    pub last_fetch_ms: Option<i64>,
    pub last_caught_up_ms: Option<i64>,
    pub endpoints: Vec<QuorumEndpoint>,
}

/// A controller listener.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumEndpoint {
    pub listener: String,
    pub host: String,
    pub port: u16,
}

impl QuorumEndpoint {
    pub fn new(listener: impl Into<String>, host: impl Into<String>, port: u16) -> Self {
        Self { listener: listener.into(), host: host.into(), port }
    }
}

impl std::fmt::Display for QuorumEndpoint {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { listener, host, port } = self;
        write!(formatter, "{listener}://{}", milena_config::listener::join_address(host, port))
    }
}

impl Admin {
    pub async fn describe_quorum(&self) -> Result<QuorumDescription> {
        let topic = TopicData { topic_name: METADATA_TOPIC.to_owned(), partitions: vec![PartitionData::default()], ..Default::default() };
        self.call(&Target::Controller, DescribeQuorumRequest { topics: vec![topic], ..Default::default() }, description).await
    }

    /// Adds a controller to a dynamic quorum (KIP-853).
    pub async fn add_voter(&self, id: i32, directory_id: Uuid, endpoints: &[QuorumEndpoint]) -> Result<()> {
        let listener =
            |it: &QuorumEndpoint| Listener { name: it.listener.clone(), host: it.host.clone(), port: it.port, ..Default::default() };
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.broker_timeout_ms(),
            voter_id: id,
            voter_directory_id: directory_id,
            listeners: endpoints.iter().map(listener).collect(),
            ..Default::default()
        };
        self.call(&Target::Controller, request, |response| check_leader(response.error_code, response.error_message.as_deref())).await
    }

    /// Removes a controller from a dynamic quorum (KIP-853).
    pub async fn remove_voter(&self, id: i32, directory_id: Uuid) -> Result<()> {
        let request = RemoveRaftVoterRequest { cluster_id: None, voter_id: id, voter_directory_id: directory_id, ..Default::default() };
        self.call(&Target::Controller, request, |response| check_leader(response.error_code, response.error_message.as_deref())).await
    }
}

/// A controller that has lost the leadership responds to quorum requests with `NOT_LEADER_OR_FOLLOWER`, which is retried.
fn check_leader(code: i16, message: Option<&str>) -> Result<()> {
    if code == ErrorCode::NotLeaderOrFollower.code() { Error::check(code, message) } else { check(code, message) }
}

fn description(response: DescribeQuorumResponse) -> Result<QuorumDescription> {
    check_leader(response.error_code, response.error_message.as_deref())?;
    let partition = response.topics.first().and_then(|topic| topic.partitions.first()).ok_or_else(|| missing(&METADATA_TOPIC))?;
    check_leader(partition.error_code, partition.error_message.as_deref())?;
    let replicas = |states: &[ReplicaState]| {
        let mut replicas: Vec<QuorumReplica> = states.iter().map(|state| replica(state, &response.nodes)).collect();
        replicas.sort_by_key(|replica| replica.id);
        replicas
    };
    Ok(QuorumDescription {
        leader: partition.leader_id,
        leader_epoch: partition.leader_epoch,
        high_watermark: partition.high_watermark,
        voters: replicas(&partition.current_voters),
        observers: replicas(&partition.observers),
    })
}

fn replica(state: &ReplicaState, nodes: &[Node]) -> QuorumReplica {
    let listeners = nodes.iter().filter(|node| node.node_id == state.replica_id).flat_map(|node| &node.listeners);
    QuorumReplica {
        id: state.replica_id,
        directory_id: state.replica_directory_id,
        log_end_offset: state.log_end_offset,
        last_fetch_ms: (state.last_fetch_timestamp >= 0).then_some(state.last_fetch_timestamp),
        last_caught_up_ms: (state.last_caught_up_timestamp >= 0).then_some(state.last_caught_up_timestamp),
        endpoints: listeners.map(|listener| QuorumEndpoint::new(&listener.name, &listener.host, listener.port)).collect(),
    }
}

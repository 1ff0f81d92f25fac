//! Membership of a classic group with a protocol other than the consumer's, such as that of Connect workers.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use milena_protocol::ErrorCode;
use milena_protocol::messages::heartbeat_request::HeartbeatRequest;
use milena_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use milena_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use milena_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use milena_support::CollectByInsert;

use crate::backoff::deadline_after;
use crate::cluster::{Cluster, Lane, Route, Target};
use crate::config::property::wire_millis;
use crate::wire::Request;
use crate::{ClientConfig, Error, Result};

/// How much longer than the rebalance timeout a JoinGroup or SyncGroup response may take.
const JOIN_MARGIN: Duration = Duration::from_secs(5);

/// Which group to join, and with which protocol.
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    pub group_id: String,
    pub protocol_type: String,
    pub protocol_name: String,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
}

/// One member of a group. Nothing runs in the background and nothing is retried: the caller joins, syncs and sends heartbeats, and
/// joins again after `REBALANCE_IN_PROGRESS`, `ILLEGAL_GENERATION` or `UNKNOWN_MEMBER_ID`.
#[derive(Debug)]
pub struct Membership {
    cluster: Cluster,
    config: MembershipConfig,
    /// Empty until the coordinator has assigned one.
    member_id: String,
    generation: i32,
}

impl Membership {
    pub fn new(client: ClientConfig, config: MembershipConfig) -> Result<Self> {
        Ok(Self { cluster: Cluster::new(client)?, config, member_id: String::new(), generation: -1 })
    }

    /// The generation of the last successful join.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// Waits for the next generation. The leader receives the metadata of all members by their IDs; the others receive `None`.
    pub async fn join(&mut self, metadata: Bytes) -> Result<Option<BTreeMap<String, Bytes>>> {
        let protocol = JoinGroupRequestProtocol { name: self.config.protocol_name.clone(), metadata, ..Default::default() };
        loop {
            let request = JoinGroupRequest {
                group_id: self.config.group_id.clone(),
                session_timeout_ms: wire_millis(self.config.session_timeout),
                rebalance_timeout_ms: wire_millis(self.config.rebalance_timeout),
                member_id: self.member_id.clone(),
                protocol_type: self.config.protocol_type.clone(),
                protocols: vec![protocol.clone()],
                ..Default::default()
            };
            let joined = self.send(self.join_timeout(), |_| request).await?;
            if joined.error_code == ErrorCode::MemberIdRequired.code() && self.member_id.is_empty() && !joined.member_id.is_empty() {
                self.member_id = joined.member_id;
                continue;
            }
            self.check(joined.error_code)?;
            (self.member_id, self.generation) = (joined.member_id, joined.generation_id);
            let members = joined.members.into_iter().map(|member| (member.member_id, member.metadata));
            return Ok((joined.leader == self.member_id).then(|| members.collect_by_insert()));
        }
    }

    /// Sends the leader's `assignments`, which the other members leave empty, and returns this member's.
    pub async fn sync(&mut self, assignments: BTreeMap<String, Bytes>) -> Result<Bytes> {
        let assignment = |(member_id, assignment)| SyncGroupRequestAssignment { member_id, assignment, ..Default::default() };
        let request = SyncGroupRequest {
            group_id: self.config.group_id.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            protocol_type: Some(self.config.protocol_type.clone()),
            protocol_name: Some(self.config.protocol_name.clone()),
            assignments: assignments.into_iter().map(assignment).collect(),
            ..Default::default()
        };
        let synced = self.send(self.join_timeout(), |_| request).await?;
        self.check(synced.error_code).map(|()| synced.assignment)
    }

    /// Fails after half the session timeout, which leaves time to try another coordinator.
    pub async fn heartbeat(&mut self) -> Result<()> {
        let (group_id, member_id) = (self.config.group_id.clone(), self.member_id.clone());
        let request = HeartbeatRequest { group_id, generation_id: self.generation, member_id, ..Default::default() };
        let response = self.send(self.config.session_timeout / 2, |_| request).await?;
        self.check(response.error_code)
    }

    pub async fn leave(mut self) -> Result<()> {
        if self.member_id.is_empty() {
            return Ok(());
        }
        // A cancelled JoinGroup may still be waiting at the broker, and would hold up this request.
        self.cluster.close_lane(Lane::Group);
        let build = |version| {
            let mut request = LeaveGroupRequest { group_id: self.config.group_id.clone(), ..Default::default() };
            if version >= 3 {
                request.members.push(MemberIdentity { member_id: self.member_id.clone(), ..Default::default() });
            } else {
                request.member_id = self.member_id.clone();
            }
            request
        };
        let route = self.cluster.route(self.target());
        let response = self.cluster.attempt(&route, |version| Ok(build(version))).await?;
        self.check(response.error_code)
    }

    fn target(&self) -> Target {
        Target::Group(self.config.group_id.clone())
    }

    fn join_timeout(&self) -> Duration {
        self.config.rebalance_timeout.max(self.config.session_timeout).saturating_add(JOIN_MARGIN)
    }

    /// `timeout` includes finding the coordinator and connecting to it.
    async fn send<R: Request>(&self, timeout: Duration, build: impl FnOnce(i16) -> R) -> Result<R::Response> {
        let route = Route { lane: Lane::Group, timeout, ..self.cluster.route(self.target()) };
        let attempt = self.cluster.attempt(&route, |version| Ok(build(version)));
        let response = tokio::time::timeout_at(deadline_after(timeout), attempt).await.unwrap_or_else(|_| {
            self.cluster.close_lane(Lane::Group);
            Err(Error::timeout(format!("{} timed out", R::KEY.name()), None))
        });
        response.inspect_err(|_| self.cluster.invalidate(&route.target))
    }

    fn check(&mut self, code: i16) -> Result<()> {
        Error::check(code, None).inspect_err(|error| {
            if error.code() == Some(ErrorCode::UnknownMemberId) {
                self.member_id.clear();
            } else if error.is_retriable() {
                self.cluster.invalidate(&self.target());
            }
        })
    }
}

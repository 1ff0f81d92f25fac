//! The classic group protocol: JoinGroup, SyncGroup and Heartbeat, with eager or cooperative (KIP-429) rebalancing.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::heartbeat_request::HeartbeatRequest;
use milena_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use milena_protocol::messages::join_group_response::JoinGroupResponse;
use milena_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use milena_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use milena_support::CollectByInsert;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::assignor::{self, Claim, Member, PartitionCounts};
use super::custom::{self, MemberAssignment};
use super::{End, Group, Subscription};
use crate::backoff::deadline_after;
use crate::cluster::{Lane, Metadata, Route};
use crate::config::property::wire_millis;
use crate::{Assignor, Error, ErrorKind, Result, TopicPartition};

const PROTOCOL_TYPE: &str = "consumer";
/// How much longer than the rebalance timeout a JoinGroup or SyncGroup response may take.
const JOIN_MARGIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Classic {
    /// Empty until the coordinator has assigned one.
    member_id: String,
    /// The last assignment, which the sticky assignors try to keep.
    previous: Claim,
}

/// The result of a completed rebalance.
struct Generation {
    id: i32,
    assignment: BTreeSet<TopicPartition>,
    subscription: Subscription,
    /// The topics that `subscription` stood for.
    topics: Vec<String>,
    /// For the leader, the partition counts that it assigned by, including 0 for a missing topic.
    counts: PartitionCounts,
    has_missing_topics: bool,
    is_cooperative: bool,
}

impl Classic {
    pub(super) async fn participate(&mut self, group: &Group) -> Result<Infallible, End> {
        loop {
            let generation = self.join(group).await?;
            let rebalancing = Notify::new();
            let consume = async {
                let owned = group.owned();
                let revoked: BTreeSet<_> = owned.difference(&generation.assignment).cloned().collect_by_insert();
                // Revoked partitions get their new owners in a second rebalance, which this member starts by rejoining.
                let rejoin = generation.is_cooperative && !revoked.is_empty();
                group.revoke(revoked).await;
                group.assign(generation.assignment.difference(&owned).cloned().collect()).await;
                tokio::select! {
                    biased;
                    () = std::future::ready(()), if rejoin => {}
                    () = rebalancing.notified() => {}
                    () = group.shared.rebalance_requested.notified() => {}
                    () = group.subscription_change(&generation.subscription) => {}
                    () = metadata_change(group, &generation) => {}
                }
                if !generation.is_cooperative && !group.shared.config.keeps_partitions() {
                    group.revoke(group.owned()).await;
                }
            };
            tokio::select! {
                biased;
                () = consume => {}
                Err(end) = self.heartbeat(group, generation.id, &rebalancing) => return Err(end),
            }
        }
    }

    /// Forgets the membership. A static member stays in the group, so that it can return to its partitions.
    pub(super) async fn leave(&mut self, group: &Group, deadline: Instant) -> Result<()> {
        let Self { member_id, .. } = std::mem::take(self);
        if member_id.is_empty() || group.shared.config.instance_id.is_some() {
            return Ok(());
        }
        let build = |version| {
            let mut request = LeaveGroupRequest { group_id: group.id.clone(), ..Default::default() };
            if version >= 3 {
                request.members.push(MemberIdentity { member_id: member_id.clone(), ..Default::default() });
            } else {
                request.member_id = member_id.clone();
            }
            Ok(request)
        };
        let route = Route { lane: Lane::General, ..group.route() };
        group.shared.cluster.call_on(&route, deadline, build, |response| Error::check(response.error_code, None)).await
    }

    async fn join(&mut self, group: &Group) -> Result<Generation, End> {
        let mut outage = group.outage();
        loop {
            match self.join_once(group).await {
                Ok(generation) => return Ok(generation),
                Err(error) if matches!(error.code(), Some(ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress)) => {
                    outage.since = None;
                    // The first retry is part of the protocol, and needs no delay.
                    let retry_at = outage.backoff.next_attempt();
                    if outage.backoff.failures() > 2 {
                        sleep_until(retry_at).await;
                    }
                }
                Err(error) => group.back_off(&mut outage, error).await?,
            }
        }
    }

    async fn join_once(&mut self, group: &Group) -> Result<Generation> {
        let (config, cluster) = (&group.shared.config, &group.shared.cluster);
        let subscription = group.subscription().await;
        let metadata = group.metadata(&subscription, &[]).await?;
        let topics = matching(group, &subscription, &metadata);
        let has_missing_topics = group.check_topics(&topics, &metadata);
        let route =
            Route { timeout: config.client.request_timeout.max(config.max_poll_interval.saturating_add(JOIN_MARGIN)), ..group.route() };
        let request = self.join_request(group, &topics)?;
        let joined = cluster.attempt(&route, |_| Ok(request)).await?;
        if joined.error_code == 0 || joined.error_code == ErrorCode::MemberIdRequired.code() {
            self.member_id.clone_from(&joined.member_id);
        }
        Error::check(joined.error_code, None)?;
        group.set_member(&self.member_id, joined.generation_id);
        let is_cooperative = config.is_cooperative(joined.protocol_name.as_deref());
        let (assignments, counts) =
            if joined.leader == joined.member_id { lead(group, &subscription, &joined).await? } else { Default::default() };
        let request = SyncGroupRequest {
            group_id: group.id.clone(),
            generation_id: joined.generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: config.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: joined.protocol_name,
            assignments,
            ..Default::default()
        };
        let synced = cluster.attempt(&route, |_| Ok(request)).await?;
        Error::check(synced.error_code, None)?;
        let (assignment, user_data) = assignor::decode_assignment(&synced.assignment)?;
        if let Some(own) = &config.custom_assignor {
            own.on_assignment(&user_data);
        }
        self.previous = Claim { partitions: assignment.clone(), generation: joined.generation_id };
        Ok(Generation { id: joined.generation_id, assignment, subscription, topics, counts, has_missing_topics, is_cooperative })
    }

    fn join_request(&self, group: &Group, topics: &[String]) -> Result<JoinGroupRequest> {
        let (config, owned) = (&group.shared.config, group.owned());
        let protocol = |assignor: &Assignor| {
            let metadata = assignor.encode_subscription(topics, &owned, &self.previous, config.rack.as_deref())?;
            Ok(JoinGroupRequestProtocol { name: assignor.name().into(), metadata, ..Default::default() })
        };
        let protocols = match &config.custom_assignor {
            Some(own) => {
                let (generation, user_data) = (self.previous.generation, Some(own.user_data().into()));
                let metadata = assignor::encode_subscription(topics, &owned, generation, config.rack.as_deref(), user_data)?;
                vec![JoinGroupRequestProtocol { name: own.name().into(), metadata, ..Default::default() }]
            }
            None => config.offered_assignors(topics).iter().map(protocol).collect::<Result<_>>()?,
        };
        Ok(JoinGroupRequest {
            group_id: group.id.clone(),
            session_timeout_ms: wire_millis(config.session_timeout()),
            rebalance_timeout_ms: wire_millis(config.max_poll_interval),
            member_id: self.member_id.clone(),
            group_instance_id: config.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols,
            ..Default::default()
        })
    }

    /// Keeps the session alive, also during a rebalance that is waiting for the application.
    async fn heartbeat(&self, group: &Group, generation_id: i32, rebalancing: &Notify) -> Result<Infallible, End> {
        let config = &group.shared.config;
        let request = HeartbeatRequest {
            group_id: group.id.clone(),
            generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: config.instance_id.clone(),
            ..Default::default()
        };
        loop {
            sleep_until(deadline_after(config.heartbeat_interval())).await;
            let mut outage = group.outage();
            loop {
                let response = group.shared.cluster.attempt(&group.route(), |_| Ok(request.clone())).await;
                match response.and_then(|response| Error::check(response.error_code, None)) {
                    Ok(()) => break,
                    Err(error) if error.code() == Some(ErrorCode::RebalanceInProgress) => break rebalancing.notify_one(),
                    Err(error) => group.back_off(&mut outage, error).await?,
                }
            }
        }
    }
}

/// Computes the assignments of all members.
async fn lead(
    group: &Group,
    subscription: &Subscription,
    joined: &JoinGroupResponse,
) -> Result<(Vec<SyncGroupRequestAssignment>, PartitionCounts)> {
    let config = &group.shared.config;
    let chosen = joined.protocol_name.as_deref().unwrap_or_default();
    let assignor = config.assignor_list().iter().find(|assignor| config.custom_assignor.is_some() || assignor.name() == chosen);
    let assignor =
        assignor.ok_or_else(|| Error::new(ErrorKind::Protocol, format!("the coordinator chose the unknown assignor `{chosen}`")))?;
    let members = joined.members.iter().map(|member| assignor.decode_member(member)).collect::<Result<Vec<Member>>>()?;
    let topics: BTreeSet<String> = members.iter().flat_map(|member| member.topics.iter().cloned()).collect_by_insert();
    let topics: Vec<String> = topics.into_iter().collect();
    let counts = partition_counts(&topics, &*group.metadata(subscription, &topics).await?);
    let plain = |(member_id, partitions)| (member_id, MemberAssignment { partitions, user_data: None });
    let assigned = match &config.custom_assignor {
        // A static leader that returns to a stable group only needs to know what to watch (KIP-814).
        _ if joined.skip_assignment => BTreeMap::new(),
        Some(own) => own.assign(&joined.members.iter().map(custom::decode_member).collect::<Result<Vec<_>>>()?, &counts),
        None => assignor.assign(members, &counts).into_iter().map(plain).collect_by_insert(),
    };
    let encode = |(member_id, MemberAssignment { partitions, user_data })| {
        let assignment = assignor::encode_assignment(&partitions, user_data.map(Into::into))?;
        Ok(SyncGroupRequestAssignment { member_id, assignment, ..Default::default() })
    };
    Ok((assigned.into_iter().map(encode).collect::<Result<_>>()?, counts))
}

/// Returns when the pattern matches other topics or, for the leader, when the group's topics have other partitions.
async fn metadata_change(group: &Group, generation: &Generation) {
    let watched: Vec<String> = generation.counts.keys().cloned().collect();
    let mut incomplete = generation.has_missing_topics || generation.counts.values().any(|count| *count == 0);
    let mut backoff = group.shared.cluster.backoff();
    loop {
        let soonest = backoff.next_attempt();
        sleep_until(if incomplete { soonest } else { deadline_after(group.shared.config.client.metadata_max_age).max(soonest) }).await;
        let Ok(metadata) = group.metadata(&generation.subscription, &watched).await else {
            incomplete = true;
            continue;
        };
        let counts = partition_counts(&watched, &metadata);
        if counts != generation.counts || matching(group, &generation.subscription, &metadata) != generation.topics {
            return;
        }
        incomplete = group.check_topics(&generation.topics, &metadata) || counts.values().any(|count| *count == 0);
    }
}

fn matching(group: &Group, subscription: &Subscription, metadata: &Metadata) -> Vec<String> {
    match subscription {
        Subscription::Topics(topics) => topics.clone(),
        Subscription::Pattern(_, pattern) => {
            let visible = metadata.topics.iter().filter(|(_, topic)| !(topic.internal && group.shared.config.exclude_internal));
            visible.filter(|(name, _)| pattern.is_match(name)).map(|(name, _)| name.to_string()).collect()
        }
    }
}

fn partition_counts(topics: &[String], metadata: &Metadata) -> PartitionCounts {
    let count = |topic| metadata.topic(topic).map_or(0, |topic| topic.partitions.len().try_into().unwrap_or(i32::MAX));
    topics.iter().map(|topic| (topic.clone(), count(topic))).collect_by_insert()
}

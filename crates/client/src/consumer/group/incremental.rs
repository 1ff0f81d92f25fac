//! The consumer group protocol (KIP-848): heartbeats bring a target assignment, and acknowledge it once it is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::{End, Group, Subscription};
use crate::backoff::deadline_after;
use crate::cluster::{Lane, Route};
use crate::config::property::wire_millis;
use crate::{Error, ErrorKind, Result, TopicPartition};

const LEAVE_EPOCH: i32 = -1;
/// Keeps the partitions for a static member's return.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// Partitions by topic ID.
type Partitions = BTreeSet<(Uuid, i32)>;

pub(in crate::consumer) fn new_member_id() -> Result<String> {
    let mut id = Uuid::ZERO;
    getrandom::fill(&mut id.0).map_err(|error| Error::new(ErrorKind::InvalidState, format!("cannot generate a member ID: {error}")))?;
    // Keeps the text form from starting with a dash, which command-line tools would take for an option.
    id.0[0] &= 0x7f;
    Ok(id.to_string())
}

#[derive(Debug)]
pub(super) struct Incremental {
    member_id: String,
    /// 0 until the coordinator has accepted this member.
    epoch: i32,
    /// Whether a heartbeat may have reached a coordinator since the last leave.
    known: bool,
}

impl Incremental {
    /// Generates the member ID, which lasts for the whole subscription (KIP-1082).
    pub(super) fn new() -> Result<Self> {
        Ok(Self { member_id: new_member_id()?, epoch: 0, known: false })
    }

    pub(super) async fn participate(&mut self, group: &Group) -> Result<Infallible, End> {
        self.epoch = 0;
        let (target, applied) = (watch::Sender::new(Partitions::new()), watch::Sender::new(Partitions::new()));
        tokio::select! {
            biased;
            never = reconcile(group, target.subscribe(), &applied) => match never {},
            never = watch_topics(group) => match never {},
            result = self.heartbeat(group, &target, applied.subscribe()) => result,
        }
    }

    pub(super) async fn leave(&mut self, group: &Group, deadline: Instant) -> Result<()> {
        if !std::mem::take(&mut self.known) {
            return Ok(());
        }
        self.epoch = if group.shared.config.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        let route = Route { lane: Lane::General, ..group.route() };
        group
            .shared
            .cluster
            .call_on(&route, deadline, |_| Ok(self.request(group)), |response| Error::check(response.error_code, None))
            .await
    }

    async fn heartbeat(
        &mut self,
        group: &Group,
        target: &watch::Sender<Partitions>,
        mut applied: watch::Receiver<Partitions>,
    ) -> Result<Infallible, End> {
        let mut outage = group.outage();
        // After the first request, a change or a failure, the coordinator needs all fields. Otherwise it remembers them.
        let mut full = true;
        loop {
            let subscription = group.subscription.borrow().clone();
            let owned = applied.borrow_and_update().clone();
            let build = |version| {
                self.known = true;
                let request = self.request(group);
                Ok(if full { with_all_fields(request, group, subscription.as_ref(), &owned, version) } else { request })
            };
            let response = group.shared.cluster.attempt(&group.route(), build).await;
            let response = match response
                .and_then(|response| Error::check(response.error_code, response.error_message.as_deref()).map(|()| response))
            {
                Ok(response) => response,
                Err(error) => {
                    full = true;
                    group.back_off(&mut outage, explain(error)).await?;
                    continue;
                }
            };
            outage = group.outage();
            let joined = std::mem::replace(&mut self.epoch, response.member_epoch) == 0;
            if let Some(id) = response.member_id.filter(|id| !id.is_empty()) {
                self.member_id = id;
            }
            group.set_member(&self.member_id, self.epoch);
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.iter();
                let new: Partitions =
                    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect_by_insert();
                target.send_if_modified(|current| std::mem::replace(current, new) != *current || joined);
            }
            let interval = Duration::from_millis(response.heartbeat_interval_ms.max(10).unsigned_abs().into());
            let resubscribed = async {
                match &subscription {
                    Some(subscription) => group.subscription_change(subscription).await,
                    None => std::future::pending().await,
                }
            };
            full = tokio::select! {
                biased;
                _ = applied.changed() => true,
                () = resubscribed => true,
                () = sleep_until(deadline_after(interval)) => false,
            };
        }
    }

    fn request(&self, group: &Group) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: group.id.clone(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            instance_id: group.shared.config.instance_id.clone(),
            ..Default::default()
        }
    }
}

/// `subscription` is `None` while the consumer is stopping.
fn with_all_fields(
    mut request: ConsumerGroupHeartbeatRequest,
    group: &Group,
    subscription: Option<&Subscription>,
    owned: &Partitions,
    version: i16,
) -> ConsumerGroupHeartbeatRequest {
    let config = &group.shared.config;
    request.rack_id.clone_from(&config.rack);
    request.server_assignor.clone_from(&config.remote_assignor);
    request.rebalance_timeout_ms = wire_millis(config.max_poll_interval);
    // Null means unchanged, so the kind of subscription that is not used is sent as empty.
    (request.subscribed_topic_names, request.subscribed_topic_regex) = match subscription {
        Some(Subscription::Topics(topics)) => (Some(topics.clone()), (version >= 1).then(String::new)),
        Some(Subscription::Pattern(pattern, _)) => (Some(Vec::new()), Some(pattern.clone())),
        None => (None, None),
    };
    let owned: Vec<_> = owned.iter().collect();
    let topics = owned.chunk_by(|a, b| a.0 == b.0).map(|topic| TopicPartitions {
        topic_id: topic[0].0,
        partitions: topic.iter().map(|(_, index)| *index).collect(),
        ..Default::default()
    });
    request.topic_partitions = Some(topics.collect());
    request
}

fn explain(error: Error) -> Error {
    let unsupported = error.kind() == ErrorKind::UnsupportedVersion || error.code() == Some(ErrorCode::UnsupportedVersion);
    if unsupported { error.context("this broker may need group.protocol=classic") } else { error }
}

/// Applies each target: first revocations, then additions. A topic whose name is not known yet is added later.
async fn reconcile(group: &Group, mut target: watch::Receiver<Partitions>, applied: &watch::Sender<Partitions>) -> Infallible {
    let mut names: BTreeMap<Uuid, Arc<str>> = BTreeMap::new();
    let mut backoff = group.shared.cluster.backoff();
    let mut retry_at = None;
    loop {
        let changed = match retry_at {
            Some(retry_at) => tokio::time::timeout_at(retry_at, target.changed()).await.is_ok(),
            None => target.changed().await.is_ok(),
        };
        let wanted = target.borrow_and_update().clone();
        if wanted.iter().any(|(id, _)| !names.contains_key(id))
            && let Ok(metadata) = group.metadata(&group.subscription().await, &[]).await
        {
            names.extend(metadata.topics.iter().map(|(name, topic)| (topic.id, name.clone())));
        }
        let (current, known): (Partitions, Partitions) =
            (applied.borrow().clone(), wanted.iter().filter(|(id, _)| names.contains_key(id)).copied().collect_by_insert());
        let named = |(id, partition): &(Uuid, i32)| TopicPartition { topic: names[id].clone(), partition: *partition };
        retry_at = (known.len() < wanted.len()).then(|| backoff.next_attempt());
        if changed || known != current {
            group.revoke(current.difference(&known).map(named).collect_by_insert()).await;
            let added: BTreeSet<_> = known.difference(&current).map(named).collect_by_insert();
            group.assign(added.into_iter().collect()).await;
            applied.send_replace(known);
        }
        if retry_at.is_none() {
            backoff.reset();
        }
        names.retain(|id, _| wanted.range((*id, i32::MIN)..=(*id, i32::MAX)).next().is_some());
    }
}

/// The coordinator neither creates subscribed topics nor says why one is missing, so a metadata request does both.
async fn watch_topics(group: &Group) -> Infallible {
    loop {
        let subscription = group.subscription().await;
        if let Subscription::Topics(topics) = &subscription
            && let Ok(metadata) = group.metadata(&subscription, &[]).await
        {
            group.check_topics(topics, &metadata);
        }
        group.subscription_change(&subscription).await;
    }
}

//! What coordinators ask of the leaders of share partitions. A request is JSON in a tagged field.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use milena_engine::group::{GroupId, MemberId};
use milena_engine::share::ShareKey;
use milena_engine::types::{BrokerId, PartitionIndex, TopicId};
use milena_protocol::extensions;
use milena_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use milena_storage::replica::Replicas;
use serde::{Deserialize, Serialize};

use super::sessions::SessionId;
use super::share_config;
use super::watch::{Due, Watched};
use crate::Coordinator;
use crate::share_state::remote::Whole;

/// The share partitions in one request.
const WATCHED_MAX: usize = 1000;
/// A broker that misses all attempts keeps a silent member's locks until they expire.
const END_ATTEMPTS: usize = 30;
const END_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Watch(Vec<WatchedPartition>),
    /// The member has stopped sending heartbeats.
    EndSession {
        group: String,
        member: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
struct WatchedPartition {
    group: String,
    topic: [u8; 16],
    partition: i32,
    is_reset: bool,
}

/// One entry for each watched partition.
type Response = Vec<Option<Due>>;

impl From<&Watched> for WatchedPartition {
    fn from(Watched { key, is_reset }: &Watched) -> Self {
        Self { group: key.group.to_string(), topic: key.topic.0, partition: key.partition.get(), is_reset: *is_reset }
    }
}

impl From<&WatchedPartition> for Watched {
    fn from(it: &WatchedPartition) -> Self {
        let key = ShareKey { group: it.group.as_str().into(), topic: TopicId(it.topic), partition: PartitionIndex(it.partition) };
        Self { key, is_reset: it.is_reset }
    }
}

impl Coordinator {
    /// The due records of those partitions whose leaders have answered.
    pub async fn watch_at_leaders(&self, replicas: &Replicas, all: Vec<Watched>) -> BTreeMap<ShareKey, Due> {
        let image = replicas.node.image();
        let mut by_leader: BTreeMap<BrokerId, Vec<Watched>> = BTreeMap::new();
        for watched in all {
            let partition = image.topic_by_id(watched.key.topic).and_then(|topic| topic.partitions.get(&watched.key.partition));
            if let Some(leader) = partition.and_then(|partition| partition.leader) {
                by_leader.entry(leader).or_default().push(watched);
            }
        }
        let chunks: Vec<_> = by_leader.iter().flat_map(|(leader, all)| all.chunks(WATCHED_MAX).map(|chunk| (*leader, chunk))).collect();
        let mut calls = Vec::new();
        for (leader, chunk) in &chunks {
            calls.push(self.call_leader(replicas, *leader, Request::Watch(chunk.iter().map(WatchedPartition::from).collect())));
        }
        let responses = join_all(calls).await;
        let mut found = BTreeMap::new();
        for ((_, chunk), response) in chunks.iter().zip(responses) {
            found.extend(chunk.iter().zip(response.unwrap_or_default()).filter_map(|(watched, due)| Some((watched.key.clone(), due?))));
        }
        found
    }

    /// Waits for members of share groups whose sessions have timed out. Cancel-safe.
    pub async fn next_timed_out(&self) -> Vec<(GroupId, MemberId)> {
        self.groups.outbox.take().await.into_iter().map(|committed| committed.effect).collect()
    }

    /// Takes the jobs of a work queue from a member that has timed out. A host that has vanished closes no connection.
    pub async fn end_sessions_of(&self, replicas: &Replicas, group: &GroupId, member: &MemberId) {
        if !share_config(&replicas.node, group).is_work_queue {
            return;
        }
        let brokers: Vec<BrokerId> = replicas.node.image().brokers().map(|broker| broker.id).collect();
        join_all(brokers.into_iter().map(|broker| self.end_session_at(replicas, broker, group, member))).await;
    }

    /// Serves another broker's request. `None` if this release does not know it.
    pub async fn serve_queue_request(&self, replicas: &Replicas, body: &[u8]) -> Option<Vec<u8>> {
        let response = self.perform(replicas, serde_json::from_slice(body).ok()?).await;
        serde_json::to_vec(&response).ok()
    }

    async fn end_session_at(&self, replicas: &Replicas, broker: BrokerId, group: &GroupId, member: &MemberId) {
        for _ in 0..END_ATTEMPTS {
            let request = Request::EndSession { group: group.to_string(), member: member.to_string() };
            if self.call_leader(replicas, broker, request).await.is_some() {
                return;
            }
            replicas.node.os.clock.sleep(END_PAUSE).await;
        }
    }

    async fn perform(&self, replicas: &Replicas, request: Request) -> Response {
        match request {
            Request::Watch(partitions) => {
                let all: Vec<Watched> = partitions.iter().map(Watched::from).collect();
                self.queues.watch(replicas, &all).await
            }
            Request::EndSession { group, member } => {
                self.queues.sessions.end(&replicas.node, &SessionId { group: group.as_str().into(), member: member.as_str().into() });
                Response::new()
            }
        }
    }

    /// Makes one attempt.
    async fn call_leader(&self, replicas: &Replicas, leader: BrokerId, request: Request) -> Option<Response> {
        if leader == replicas.node.id() {
            return Some(self.perform(replicas, request).await);
        }
        let unknown_tagged_fields = vec![extensions::QUEUE_REQUEST.with(serde_json::to_vec(&request).ok()?)];
        let request = OffsetForLeaderEpochRequest { unknown_tagged_fields, ..Default::default() };
        let response = self.share_state.requests.leaders.call(&replicas.node, leader, Whole(request)).await?;
        serde_json::from_slice(extensions::PEER_RESPONSE.find(&response.unknown_tagged_fields)?).ok()
    }
}

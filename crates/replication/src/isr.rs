//! Maintains the ISR of the partitions that this broker leads: finds lagging followers and sends AlterPartition.
//!
//! A proposal is resent until the controller accepts it or published metadata supersedes it (`engine/replica/isr`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::PEER_STALL_TIMEOUT_MS;
use milena_control::cluster::NodeContext;
use milena_control::controller::stall_timeout;
use milena_engine::journal::Key;
use milena_engine::replica::isr::{Proposal, Verdict};
use milena_engine::types::{BrokerId, Monotonic, PartitionIndex, TopicId};
use milena_protocol::messages::alter_partition_request::{AlterPartitionRequest, BrokerState, PartitionData, TopicData};
use milena_protocol::{ErrorCode, Uuid};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_support::CollectByInsert;

/// Broker epochs (KIP-903).
const ALTER_PARTITION_VERSION: i16 = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Proposals per request, which bounds the metadata entry that results.
const BATCH_MAX: usize = 2000;
/// Bounds of the interval between lag checks, which is half of `replica.lag.time.max.ms` or a quarter of the stall timeout.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// A leader hands over when its disk has held a partition back for this many stall timeouts.
const SLOW_DISK_STALLS: u32 = 2;

/// Checks for lagging followers while this broker leads replicated partitions.
pub(crate) async fn check_lag(replicas: Arc<Replicas>) {
    let max_lag = replicas.node.config.replication().lag_time_max;
    let stall = stall_timeout(replicas.node.config.settings.get(PEER_STALL_TIMEOUT_MS));
    let interval = stall.map_or(max_lag / 2, |stall| (max_lag / 2).min(stall / 4)).clamp(CHECK_INTERVAL.0, CHECK_INTERVAL.1);
    let slow_checks = stall.map(|stall| u32::try_from((stall * SLOW_DISK_STALLS).as_millis() / interval.as_millis()).unwrap_or(u32::MAX));
    let (mut woken, mut last_check) = (Vec::new(), Monotonic::default());
    let mut waits = Vec::new();
    loop {
        replicas.replication.has_followers.notified().await;
        let mut has_followers = true;
        while std::mem::take(&mut has_followers) {
            replicas.node.os.clock.sleep(interval).await;
            let (hosted, now) = (replicas.partitions.hosted(), replicas.node.monotonic());
            for partition in
                hosted.topics_with_held().flat_map(|topic| topic.partitions()).filter(|it| it.is_leader() && it.is_replicated())
            {
                has_followers = true;
                if partition.is_quiet() {
                    continue;
                }
                if slow_checks.is_some_and(|limit| partition.check_disk() >= limit) {
                    replicas.note_slow(partition, now);
                }
                // Last, because any other lock would clear the quiet mark.
                partition.check_followers(&replicas, (last_check, now), (max_lag, stall), &mut waits, &mut woken);
            }
            last_check = now;
            replicas.replication.delays().on_check(now, &mut waits);
            replicas.waiters.wake(&woken);
            woken.clear();
        }
    }
}

/// Sends proposals to the controller, one request at a time.
pub(crate) async fn report(replicas: Arc<Replicas>) {
    let queue = &replicas.replication.to_propose;
    loop {
        queue.filled().await;
        let proposing = queue.take().into_iter().filter_map(|partition| {
            let (proposal, in_sync) = partition.proposal()?;
            Some((Key { topic: partition.topic_id, partition: partition.index }, Sent { partition, proposal, in_sync }))
        });
        let proposing: Vec<(Key, Sent)> = proposing.collect_by_insert::<BTreeMap<_, _>>().into_iter().collect();
        for batch in proposing.chunks(BATCH_MAX) {
            send(&replicas.node, batch).await;
        }
        let unsettled: Vec<_> = proposing.into_iter().filter(|(_, sent)| sent.partition.proposal().is_some()).collect();
        if !unsettled.is_empty() {
            replicas.node.os.clock.sleep(RETRY_PAUSE).await;
            unsettled.into_iter().for_each(|(_, sent)| queue.push(sent.partition));
        }
    }
}

struct Sent {
    partition: Arc<Partition>,
    proposal: Proposal,
    /// The size of the ISR before the change.
    in_sync: usize,
}

/// `batch` is sorted by key.
async fn send(node: &NodeContext, batch: &[(Key, Sent)]) {
    let response = match node.cluster.call_controller(&request(node, batch), ALTER_PARTITION_VERSION, REQUEST_TIMEOUT).await {
        Ok(response) if response.error_code == 0 => response,
        Ok(response) => return tracing::debug!(error_code = response.error_code, "alter_partition_failed"),
        Err(error) => return tracing::debug!(%error, "alter_partition_failed"),
    };
    for topic in &response.topics {
        for result in &topic.partitions {
            let key = Key { topic: TopicId(topic.topic_id.0), partition: PartitionIndex(result.partition_index) };
            let Ok(place) = batch.binary_search_by_key(&key, |(key, _)| *key) else { continue };
            let sent = &batch[place].1;
            match ErrorCode::from_i16(result.error_code) {
                // The change completed a reassignment that removed this leader.
                Some(ErrorCode::None | ErrorCode::NewLeaderElected) => sent.on_accepted(node),
                Some(ErrorCode::IneligibleReplica) => sent.partition.on_verdict(&sent.proposal, Verdict::Ineligible),
                // This broker's metadata is behind.
                Some(_) | None => tracing::debug!(error_code = result.error_code, "alter_partition_failed"),
            }
        }
    }
}

fn request(node: &NodeContext, batch: &[(Key, Sent)]) -> AlterPartitionRequest {
    let member = |(replica, broker_epoch): &(BrokerId, i64)| BrokerState {
        broker_id: replica.get(),
        broker_epoch: *broker_epoch,
        ..BrokerState::default()
    };
    let partition = |(key, Sent { proposal, .. }): &(Key, Sent)| PartitionData {
        partition_index: key.partition.get(),
        leader_epoch: proposal.leader_epoch.get(),
        new_isr_with_epochs: proposal.isr.iter().map(member).collect(),
        partition_epoch: proposal.partition_epoch.get(),
        ..PartitionData::default()
    };
    let topic = |of_topic: &[(Key, Sent)]| TopicData {
        topic_id: Uuid(of_topic[0].0.topic.0),
        partitions: of_topic.iter().map(partition).collect(),
        ..TopicData::default()
    };
    AlterPartitionRequest {
        broker_id: node.id().get(),
        broker_epoch: node.cluster.broker_epoch().unwrap_or(-1),
        topics: batch.chunk_by(|(one, _), (next, _)| one.topic == next.topic).map(topic).collect(),
        ..AlterPartitionRequest::default()
    }
}

impl Sent {
    fn on_accepted(&self, node: &NodeContext) {
        self.partition.on_verdict(&self.proposal, Verdict::Accepted);
        let (topic, partition) = (&*self.partition.topic, self.partition.index.get());
        let isr: Vec<i32> = self.proposal.isr.iter().map(|(replica, _)| replica.get()).collect();
        if isr.len() < self.in_sync {
            node.metrics.isr_shrinks.increment();
            tracing::warn!(topic, partition, ?isr, "isr_shrunk");
        } else if isr.len() > self.in_sync {
            node.metrics.isr_expands.increment();
            tracing::debug!(topic, partition, ?isr, "isr_expanded");
        }
    }
}

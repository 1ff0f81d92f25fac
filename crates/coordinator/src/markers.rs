//! Transaction markers: their delivery by the coordinator, and the leader's append.
//!
//! A delivery repeats until each partition has committed its marker or has been deleted, and then completes the transaction. It stops
//! early only when its shard is reloaded or moves, because the next coordinator delivers all the markers again.
//!
//! A transaction knows its topics by name. A topic that is deleted meanwhile, and held, gets the marker under its new name, so that
//! its records are decided when it is undeleted. Each request also carries the topics' IDs, because the leader's names may differ.
//! A held topic that cannot take the marker within [`HELD_PATIENCE`] is purged, because it must not block the producer.
//!
//! Source: KIP-98, KIP-1228; semantics rules 62, 129.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_control::cluster::NodeContext;
use milena_engine::log::transactions::MarkerEpoch;
use milena_engine::transaction::{Identity, Markers, Outcome, Partitions, Protocol, Request};
use milena_engine::types::{BrokerId, Offset, PartitionIndex, Timestamp, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch::EndTxnMarker;
use milena_protocol::extensions;
use milena_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};
use milena_protocol::messages::write_txn_markers_response::{WritableTxnMarkerResult, WriteTxnMarkersResponse};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::role::Tenure;
use milena_storage::replica::partition::transactions::IncomingMarker;
use milena_storage::replica::partition::turn::Turns;
use milena_support::Backoff;

use super::batcher::Call;
use super::outbox::Committed;
use super::shard::one_writer;
use super::{Coordinator, OFFSETS_TOPIC};

const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const LAST_BACKOFF: Duration = Duration::from_millis(500);
/// How long a leader waits for a marker to be committed. Loss of leadership or of the minimum ISR ends the wait sooner.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The failed attempt after which a delivery is reported as delayed, about ten seconds in.
const WARN_AFTER_ATTEMPTS: u32 = 25;
/// Longer than a failover, and shorter than a client's usual timeouts.
const HELD_PATIENCE: Duration = Duration::from_secs(10);
/// How far the clocks of a coordinator and the controller may differ.
const CLOCK_MARGIN_MS: i64 = 300_000;

/// What a marker says.
#[derive(Debug, Clone, Copy)]
pub struct Marker {
    pub producer: Identity,
    pub outcome: Outcome,
    pub protocol: Protocol,
    pub coordinator_epoch: i32,
}

/// A marker that is appended and may not be committed yet.
#[derive(Debug)]
pub struct AppendedMarker {
    partition: Arc<Partition>,
    tenure: Tenure,
    end: Offset,
}

/// The markers of one transaction, ready to be sent.
#[derive(Debug)]
pub struct Delivery(Committed<Markers>);

/// The partitions of a transaction, and those that have their marker.
#[derive(Debug)]
struct Progress {
    partitions: Partitions,
    started_at: Timestamp,
    done: BTreeSet<(TopicId, PartitionIndex)>,
}

/// The partitions for one leader, by their current names.
#[derive(Debug, Default)]
struct Targets {
    partitions: Partitions,
    ids: BTreeMap<Arc<str>, TopicId>,
}

/// The result of one partition.
type Written = (Arc<str>, PartitionIndex, ErrorCode);

impl Progress {
    /// The earliest deletion of a topic that the transaction may have written.
    fn since(&self) -> Timestamp {
        Timestamp(self.started_at.get().saturating_sub(CLOCK_MARGIN_MS))
    }

    /// Stops waiting for the held topics that lack their marker.
    async fn give_up_held(&mut self, node: &NodeContext) {
        let (image, since) = (node.image(), self.since());
        for (name, indexes) in &self.partitions {
            let held: Vec<_> = image.topics_named_since(name, since).filter(|topic| topic.is_held()).collect();
            for topic in held {
                let is_pending = |index: &PartitionIndex| topic.partitions.contains_key(index) && !self.done.contains(&(topic.id, *index));
                if !indexes.iter().any(is_pending) {
                    continue;
                }
                if topic.deletion().is_some_and(|deletion| deletion.deleted_at_ms < self.started_at.get()) {
                    // The transaction began after the deletion, so it wrote to a successor.
                    self.done.extend(indexes.iter().map(|index| (topic.id, *index)));
                } else if node.cluster.purge_held(topic.id).await {
                    let hint = "a transaction could not end in this deleted topic, which can no longer be undeleted";
                    tracing::info!(topic = %topic.name, hint, "held_topic_gave_way");
                }
            }
        }
    }
}

impl Coordinator {
    /// Waits for transactions whose outcome is committed. Cancel-safe.
    pub async fn next_deliveries(&self) -> impl Iterator<Item = Delivery> + use<> {
        self.transactions.outbox.take().await.into_iter().map(Delivery)
    }

    pub async fn deliver(&self, replicas: &Replicas, Delivery(committed): Delivery) {
        let Committed { effect: Markers { id, producer, outcome, protocol, partitions, started_at }, partition, coordinator_epoch, lease } =
            committed;
        let mut marker = Marker { producer, outcome, protocol, coordinator_epoch: coordinator_epoch.get() };
        let (mut progress, mut backoff) = (Progress { partitions, started_at, done: BTreeSet::new() }, FIRST_BACKOFF);
        let began = replicas.node.monotonic();
        for attempt in 1.. {
            if !lease.is_valid() {
                return;
            }
            if replicas.node.monotonic() >= began + HELD_PATIENCE {
                Box::pin(progress.give_up_held(&replicas.node)).await;
            }
            let Some((topic, error)) = self.attempt(replicas, marker, &mut progress).await else { break };
            // The end of a cluster link raises the epoch above that of the copied markers, without a new tenure.
            if error == Some(ErrorCode::TransactionCoordinatorFenced)
                && let Some(latest) = self.transactions.get(partition).ok().and_then(|shard| shard.latest_epoch(coordinator_epoch))
            {
                marker.coordinator_epoch = latest.get();
            }
            if attempt == WARN_AFTER_ATTEMPTS {
                let error = error.map_or("no leader or no response", ErrorCode::name);
                tracing::warn!(transactional_id = ?id, producer_id = producer.id.get(), %topic, error, "transaction_markers_delayed");
            }
            replicas.node.os.clock.sleep(backoff).await;
            backoff = Backoff::new(FIRST_BACKOFF, LAST_BACKOFF).after(backoff);
        }
        match outcome {
            Outcome::Commit => replicas.node.metrics.transactions_committed.increment(),
            Outcome::Abort => replicas.node.metrics.transactions_aborted.increment(),
        }
        if let Some(shard) = self.transactions.get_for_completion(partition) {
            shard.submit(replicas, &lease, Request::MarkersWritten { id });
        }
    }

    /// Sends the marker to the current leaders. Returns a topic that still needs it, with its error if its leader has responded.
    async fn attempt(&self, replicas: &Replicas, marker: Marker, progress: &mut Progress) -> Option<(Arc<str>, Option<ErrorCode>)> {
        let (mut by_leader, mut remaining) = (BTreeMap::<BrokerId, Targets>::new(), BTreeMap::new());
        let (image, since) = (replicas.node.image(), progress.since());
        for (name, indexes) in &progress.partitions {
            for topic in image.topics_named_since(name, since) {
                for index in indexes.iter().filter(|index| !progress.done.contains(&(topic.id, **index))) {
                    let Some(partition) = topic.partitions.get(index) else { continue };
                    remaining.insert((Arc::clone(&topic.name), *index), topic.id);
                    let Some(targets) = partition.leader.map(|leader| by_leader.entry(leader).or_default()) else { continue };
                    targets.partitions.entry(Arc::clone(&topic.name)).or_default().insert(*index);
                    targets.ids.insert(Arc::clone(&topic.name), topic.id);
                }
            }
        }
        drop(image);
        let results = join_all(by_leader.into_iter().map(|(leader, targets)| self.write_at(replicas, leader, marker, targets))).await;
        let mut failure = None;
        for (topic, index, code) in results.into_iter().flatten() {
            // With a later producer epoch, the partition has already ended this transaction.
            if matches!(code, ErrorCode::None | ErrorCode::InvalidProducerEpoch) {
                progress.done.extend(remaining.remove(&(topic, index)).map(|id| (id, index)));
            } else {
                failure = Some(code);
            }
        }
        remaining.into_keys().next().map(|(topic, _)| (topic, failure))
    }

    async fn write_at(&self, replicas: &Replicas, leader: BrokerId, marker: Marker, targets: Targets) -> Vec<Written> {
        if leader != replicas.node.id() {
            return self.marker_requests.call(&replicas.node, leader, RemoteMarker { marker, targets }).await.unwrap_or_default();
        }
        let Targets { partitions, ids } = targets;
        let all = || partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)));
        let mut turns = Turns::of(replicas);
        let appended: Vec<_> =
            all().map(|(topic, index)| self.append_marker(replicas, marker, (topic, ids.get(topic).copied(), index), &mut turns)).collect();
        turns.perform(&[], replicas);
        drop(turns);
        let codes = wait_for_markers(replicas, appended).await;
        all().zip(codes).map(|((topic, index), code)| (Arc::clone(topic), index, code)).collect()
    }

    /// Appends a marker to a partition that this broker leads. The caller performs `turns` before it awaits anything.
    pub fn append_marker(
        &self,
        replicas: &Replicas,
        marker: Marker,
        (topic, id, index): (&str, Option<TopicId>, PartitionIndex),
        turns: &mut Turns,
    ) -> Result<AppendedMarker, Refusal> {
        let hosted = replicas.partitions.hosted();
        let hosted = hosted.by_name(topic).filter(|hosted| id.is_none_or(|id| id == hosted.id));
        let hosted = hosted.ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?;
        let now = replicas.node.now();
        let incoming = IncomingMarker {
            marker: EndTxnMarker {
                committed: marker.outcome == Outcome::Commit,
                producer_id: marker.producer.id.get(),
                producer_epoch: marker.producer.epoch.get(),
                coordinator_epoch: marker.coordinator_epoch,
                timestamp: now.wall.get(),
            },
            epoch: if marker.protocol == Protocol::V2 { MarkerEpoch::Bumped } else { MarkerEpoch::Same },
            by: one_writer(),
        };
        let partition = hosted.led(index)?;
        if topic == OFFSETS_TOPIC {
            let shard = self.groups.get(index)?;
            let end = shard.append_marker(&replicas.node, incoming, turns)?;
            return Ok(AppendedMarker { partition: Arc::clone(&shard.partition), tenure: shard.tenure, end });
        }
        // Read before the append, so that any later loss of leadership is noticed.
        let tenure = partition.tenure().ok_or(Refusal::of(ErrorCode::NotLeaderOrFollower))?;
        Ok(AppendedMarker { end: partition.append_marker(now, incoming, turns)?, partition: Arc::clone(partition), tenure })
    }
}

/// Waits until the markers are committed, and returns the result of each.
pub async fn wait_for_markers(replicas: &Replicas, appended: Vec<Result<AppendedMarker, Refusal>>) -> Vec<ErrorCode> {
    let deadline = replicas.node.monotonic() + COMMIT_TIMEOUT;
    let mut codes = Vec::with_capacity(appended.len());
    for appended in appended {
        codes.push(match appended {
            Err(refusal) => refusal.error,
            Ok(AppendedMarker { partition, tenure, end }) => match partition.wait_committed(replicas, (tenure, end), deadline).await {
                Ok(true) => ErrorCode::None,
                Ok(false) => ErrorCode::RequestTimedOut,
                Err(why) => why.into(),
            },
        });
    }
    codes
}

/// One transaction's entry in a WriteTxnMarkers request.
#[derive(Debug)]
pub(crate) struct RemoteMarker {
    marker: Marker,
    targets: Targets,
}

impl Call for RemoteMarker {
    type Request = WriteTxnMarkersRequest;
    type Result = Vec<Written>;
    const VERSION: i16 = 2;

    fn targets(&self) -> Option<&Partitions> {
        Some(&self.targets.partitions)
    }

    /// Longer than the leader's wait, so that a slow marker is not overtaken by its retry.
    fn timeout(_: &NodeContext) -> Duration {
        COMMIT_TIMEOUT + Duration::from_secs(5)
    }

    fn request(calls: Vec<Self>) -> WriteTxnMarkersRequest {
        let topic = |((name, indexes), id): ((&Arc<str>, &BTreeSet<PartitionIndex>), &TopicId)| WritableTxnMarkerTopic {
            name: name.to_string(),
            partition_indexes: indexes.iter().map(|index| index.get()).collect(),
            unknown_tagged_fields: vec![extensions::MARKED_TOPIC.with(id.0.to_vec())],
        };
        let entry = |Self { marker, targets }| WritableTxnMarker {
            producer_id: marker.producer.id.get(),
            producer_epoch: marker.producer.epoch.get(),
            transaction_result: marker.outcome == Outcome::Commit,
            topics: targets.partitions.iter().zip(targets.ids.values()).map(topic).collect(),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: if marker.protocol == Protocol::V2 { 2 } else { 0 },
            ..WritableTxnMarker::default()
        };
        WriteTxnMarkersRequest { markers: calls.into_iter().map(entry).collect(), ..WriteTxnMarkersRequest::default() }
    }

    fn results(response: WriteTxnMarkersResponse) -> Vec<Vec<Written>> {
        let of_marker = |marker: WritableTxnMarkerResult| {
            let mut written = Vec::new();
            for topic in marker.topics {
                let name: Arc<str> = topic.name.into();
                written.extend(topic.partitions.iter().map(|partition| {
                    let code = ErrorCode::from_i16(partition.error_code).unwrap_or(ErrorCode::UnknownServerError);
                    (Arc::clone(&name), PartitionIndex(partition.partition_index), code)
                }));
            }
            written
        };
        response.markers.into_iter().map(of_marker).collect()
    }
}

//! Requests between the replicas of a partition, in any role: for intact batches, digests, the progress of compaction and the time.
//!
//! They travel as JSON in a tagged field of OffsetForLeaderEpoch, with batches in a second one, and need ClusterAction. A broker
//! without the replica responds without the field, and counts as unavailable.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::log::hole::Witness;
use milena_engine::replica::compare::Run;
use milena_engine::types::{BrokerId, LeaderEpoch, Offset};
use milena_node::runtime::peer::{IdlePeers, Peer, PeerError};
use milena_protocol::RawTaggedField;
use milena_protocol::extensions;
use milena_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use serde::{Deserialize, Serialize};

use super::partition::Partition;

/// The first flexible version.
const VERSION: i16 = 4;
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PeerRequest {
    pub topic_id: [u8; 16],
    pub partition: i32,
    pub action: Action,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Status,
    /// Returns intact batches from the start of `offsets`, and a witness for `probe`.
    Read {
        offsets: Range<i64>,
        probe: i64,
    },
    /// The sender fetched an invalid batch at or after `offset`.
    Suspect {
        offset: i64,
    },
    /// Returns a witness for `probe`.
    Witness {
        probe: i64,
    },
    /// Returns the first run of committed batches in `offsets`.
    Digest {
        offsets: Range<i64>,
    },
    /// Two other replicas contradict the receiver's batches, so its scrub is due.
    Scrub,
    /// Returns the wall clock. It concerns no partition.
    Clock,
    /// Returns the offset below which all records are older than `cutoff_ms` and beyond the receiver's own `retention.ms`, with the
    /// receiver's retention options and clock.
    Expired {
        cutoff_ms: i64,
    },
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerResponse {
    pub cleaned_to: i64,
    pub is_damaged: bool,
    pub high_watermark: i64,
    pub witness_offset: i64,
    pub witness_epoch: Option<i32>,
    /// The replica has no other batches from the requested offset up to this one.
    pub covers_to: i64,
    /// Its next intact batch starts here, if damage or its log start ended the read.
    pub resumes_at: Option<i64>,
    pub log_start: i64,
    /// Compaction has changed, or is changing, the batches below this offset.
    pub compacted_below: i64,
    /// The offsets and digest of a run.
    pub run: Option<(Range<i64>, u64)>,
    pub now_ms: i64,
    pub expired_to: i64,
    /// The record at `expired_to` has a timestamp that is too recent.
    pub has_young_record: bool,
    /// Only in the response to `Expired`, from a broker that has an online replica.
    pub retention: Option<PeerRetention>,
    /// The broker has no online replica of the partition, and so no opinion on its retention.
    pub lacks_replica: bool,
    #[serde(skip)]
    pub batches: Bytes,
}

/// The wire form of `RetentionOptions`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PeerRetention {
    pub(crate) ms: Option<i64>,
    pub(crate) bytes: Option<u64>,
}

impl PeerResponse {
    pub fn witness(&self) -> Witness {
        let (offset, high_watermark) = (Offset(self.witness_offset), Offset(self.high_watermark));
        Witness { offset, epoch: self.witness_epoch.map(LeaderEpoch), high_watermark }
    }

    pub(crate) fn run(&self) -> Option<Run> {
        self.run.as_ref().map(|(offsets, digest)| Run::new(Offset(offsets.start)..Offset(offsets.end), *digest))
    }

    pub fn into_fields(self) -> Vec<RawTaggedField> {
        let mut fields = vec![extensions::PEER_RESPONSE.with(serde_json::to_vec(&self).expect("the response has only numbers"))];
        fields.push(extensions::PEER_BATCHES.with(self.batches));
        fields
    }
}

/// The other replicas of one partition.
#[derive(Debug)]
pub struct Peers {
    request: PeerRequest,
    /// In assignment order. A replica that is not live, or that failed to respond, has no connection.
    links: Vec<(BrokerId, Option<Peer>)>,
    idle: Arc<IdlePeers>,
}

impl Drop for Peers {
    fn drop(&mut self) {
        for (broker, link) in self.links.drain(..) {
            if let Some(peer) = link.filter(Peer::is_connected) {
                self.idle.keep(broker, peer);
            }
        }
    }
}

impl Peers {
    pub fn of(node: &NodeContext, partition: &Partition) -> Self {
        let image = node.image();
        let published = image.topic_or_held(partition.topic_id).and_then(|topic| topic.partitions.get(&partition.index));
        let others = published.into_iter().flat_map(|published| &published.replicas).filter(|id| **id != node.id());
        Self::among(node, partition.key(), others)
    }

    /// The replicas of `key` on the brokers `others`.
    pub(crate) fn among<'a>(node: &NodeContext, key: Key, others: impl IntoIterator<Item = &'a BrokerId>) -> Self {
        let image = node.image();
        let link = |id: &BrokerId| {
            let address = node.cluster.peer_address(&image, *id).filter(|_| image.is_live(*id));
            (*id, address.map(|address| node.cluster.peer(*id, address, "replica-repair")))
        };
        let request = PeerRequest { topic_id: key.topic.0, partition: key.partition.get(), action: Action::Status };
        Self { request, links: others.into_iter().map(link).collect(), idle: Arc::clone(&node.idle_peers) }
    }

    /// Addresses later requests to another partition on the same brokers.
    pub(crate) fn switch_to(&mut self, key: Key) {
        (self.request.topic_id, self.request.partition) = (key.topic.0, key.partition.get());
    }

    pub fn ids(&self) -> Vec<BrokerId> {
        self.links.iter().map(|(id, _)| *id).collect()
    }

    /// `None` if the replica is unavailable. One that was unreachable once stays so.
    pub async fn call(&mut self, replica: BrokerId, action: Action) -> Option<PeerResponse> {
        let (_, link) = self.links.iter_mut().find(|(id, _)| *id == replica)?;
        let mut peer = link.take()?;
        if !peer.is_connected() {
            peer = self.idle.take(replica, peer.address()).unwrap_or(peer);
        }
        let was_connected = peer.is_connected();
        let timeout = if matches!(action, Action::Read { .. } | Action::Digest { .. }) { READ_TIMEOUT } else { STATUS_TIMEOUT };
        let body = serde_json::to_vec(&PeerRequest { action, ..self.request.clone() }).expect("the request has only numbers");
        let request = OffsetForLeaderEpochRequest {
            unknown_tagged_fields: vec![extensions::PEER_REQUEST.with(body)],
            ..OffsetForLeaderEpochRequest::default()
        };
        let response = match peer.call(&request, VERSION, timeout).await {
            // The broker may have restarted while the connection was idle. Every action can be repeated.
            Err(PeerError::Io(_)) if was_connected => peer.call(&request, VERSION, timeout).await,
            response => response,
        };
        let response = response.inspect_err(|error| tracing::debug!(replica = replica.get(), %error, "peer_request_failed"));
        let fields = response.ok()?.unknown_tagged_fields;
        *link = Some(peer);
        let response: PeerResponse = extensions::PEER_RESPONSE.find(&fields).and_then(|body| serde_json::from_slice(body).ok())?;
        let batches = extensions::PEER_BATCHES.find(&fields)?.clone();
        Some(PeerResponse { batches, ..response })
    }

    /// The offset up to which every other replica has compacted. 0 if any is unavailable.
    pub(crate) async fn cleaned_to(&mut self) -> Offset {
        let mut least = Offset(i64::MAX);
        for replica in self.ids() {
            least = least.min(self.call(replica, Action::Status).await.map_or(Offset::ZERO, |status| Offset(status.cleaned_to)));
        }
        least
    }
}

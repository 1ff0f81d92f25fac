//! Asks another broker about the partitions that it leads and that this broker's groups consume.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_client::TopicPartition;
use milena_client::wire::Request;
use milena_control::cluster::NodeContext;
use milena_engine::metadata::Image;
use milena_engine::types::{BrokerId, Monotonic, PartitionIndex, TopicId};
use milena_node::runtime::peer::Peer;
use milena_protocol::ErrorCode;
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::fetch_response::FetchResponse;
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_reports::lag::{FETCH_VERSION, Search, fetch_until_decided};
use milena_storage::replica::partition::Partition;
use milena_support::CollectByInsert;
use tokio::sync::Mutex;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const LIST_OFFSETS_VERSION: i16 = 6;

pub type PartitionKey = (TopicId, PartitionIndex);

/// `None` where ListOffsets would report no offsets either.
pub fn local_log(partition: &Partition) -> Option<Range<i64>> {
    let start = partition.tiered_offsets().ok().filter(|_| !partition.is_high_watermark_stale())?.start;
    Some(start.get()..partition.view().ok()?.high_watermark.get())
}

pub struct Leader<'a> {
    node: &'a NodeContext,
    image: &'a Image,
    peer: Mutex<Peer>,
    deadline: Monotonic,
    has_denied: AtomicBool,
}

impl<'a> Leader<'a> {
    /// `None` if the broker has no address.
    pub fn new(node: &'a NodeContext, image: &'a Image, id: BrokerId, deadline: Monotonic) -> Option<Self> {
        let peer = node.cluster.peer(id, node.cluster.peer_address(image, id)?, "group-lag");
        Some(Self { node, image, peer: Mutex::new(peer), deadline, has_denied: AtomicBool::new(false) })
    }

    /// The log start offset and the high watermark. `partitions` is sorted. Those with an error are left out.
    pub async fn logs(&self, partitions: &[PartitionKey]) -> BTreeMap<PartitionKey, Range<i64>> {
        let starts = self.offsets(partitions, EARLIEST).await;
        let ends = self.offsets(partitions, LATEST).await;
        ends.into_iter().filter_map(|(key, end)| Some((key, *starts.get(&key)?..end))).collect_by_insert()
    }

    pub async fn search(&self, searches: Vec<(PartitionKey, &mut Search)>) {
        let name = |(topic, index): PartitionKey| Some(TopicPartition::new(&*self.image.topic_by_id(topic)?.name, index.get()));
        let mut named: Vec<_> = searches.into_iter().filter_map(|(key, search)| Some((name(key)?, search))).collect();
        let searches = named.iter_mut().map(|(partition, search)| (&*partition, &mut **search)).collect();
        fetch_until_decided(searches, |request| self.fetch(request)).await;
    }

    /// Whether it has refused this broker's user a topic.
    pub fn has_denied(&self) -> bool {
        self.has_denied.load(Ordering::Relaxed)
    }

    async fn fetch(&self, request: FetchRequest) -> Option<FetchResponse> {
        let response = self.call(&request, FETCH_VERSION).await?;
        response.responses.iter().flat_map(|topic| &topic.partitions).for_each(|data| self.note(data.error_code));
        Some(response)
    }

    async fn offsets(&self, partitions: &[PartitionKey], timestamp: i64) -> BTreeMap<PartitionKey, i64> {
        let topic = |of_topic: &[PartitionKey]| {
            let wanted = |(_, index): &PartitionKey| ListOffsetsPartition { partition_index: index.get(), timestamp, ..Default::default() };
            let name = self.image.topic_by_id(of_topic[0].0)?.name.to_string();
            Some(ListOffsetsTopic { name, partitions: of_topic.iter().map(wanted).collect(), ..Default::default() })
        };
        let topics = partitions.chunk_by(|one, next| one.0 == next.0).filter_map(topic).collect();
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let response = self.call(&request, LIST_OFFSETS_VERSION).await.unwrap_or_default();
        let mut offsets = BTreeMap::new();
        for (id, topic) in response.topics.iter().filter_map(|topic| Some((self.image.topic(&topic.name)?.id, topic))) {
            topic.partitions.iter().for_each(|found| self.note(found.error_code));
            let found = topic.partitions.iter().filter(|found| found.error_code == 0);
            offsets.extend(found.map(|found| ((id, PartitionIndex(found.partition_index)), found.offset)));
        }
        offsets
    }

    async fn call<R: Request>(&self, request: &R, version: i16) -> Option<R::Response> {
        let left = Some(self.deadline - self.node.monotonic()).filter(|left| !left.is_zero())?;
        self.peer.lock().await.call(request, version, left).await.ok()
    }

    fn note(&self, error_code: i16) {
        self.has_denied.fetch_or(error_code == ErrorCode::TopicAuthorizationFailed.code(), Ordering::Relaxed);
    }
}

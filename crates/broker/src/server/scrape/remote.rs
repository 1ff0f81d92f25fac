//! Asks other brokers about partitions that this broker's groups consume and that it does not host, so that group lag is complete.
//!
//! A scrape sends each leader two ListOffsets requests, and one Fetch per lagging position that the previous scrape did not know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_engine::metadata::Image;
use milena_engine::types::{BrokerId, Monotonic, Offset, PartitionIndex, Timestamp, TopicId};
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::{Records, Uuid};
use tokio::task::JoinSet;

use super::lags::{Age, Place};
use crate::cluster::NodeContext;
use crate::replica::partition::figures::timestamp_of;
use crate::runtime::peer::Peer;

/// How long a scrape waits for the other brokers.
const TIME_LIMIT: Duration = Duration::from_secs(1);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// What the leaders reported in time.
#[derive(Debug, Default)]
pub(super) struct Remote {
    /// The log start offset and the high watermark.
    pub(super) ends: BTreeMap<(TopicId, PartitionIndex), (Offset, Offset)>,
    pub(super) ages: BTreeMap<Place, Age>,
}

/// `committed` holds the groups' positions in partitions that are not hosted here.
pub(super) async fn ask(node: &Arc<NodeContext>, committed: BTreeSet<Place>, previous: Remote) -> Remote {
    let (image, previous, deadline) = (node.image(), Arc::new(previous), node.monotonic() + TIME_LIMIT);
    let mut by_leader: BTreeMap<BrokerId, Vec<Place>> = BTreeMap::new();
    for place in committed {
        let leader = image.topic_by_id(place.0).and_then(|topic| topic.partitions.get(&place.1)?.leader);
        leader.into_iter().for_each(|leader| by_leader.entry(leader).or_default().push(place));
    }
    let mut asking = JoinSet::new();
    for (leader, places) in by_leader {
        let Some(address) = node.cluster.peer_address(&image, leader) else { continue };
        let peer = Peer::new(node.cluster.security.to_brokers(), address, "group-lag");
        let (mut leader, previous) = (Leader { node: Arc::clone(node), image: Arc::clone(&image), peer, deadline }, Arc::clone(&previous));
        asking.spawn(async move { leader.ask(&places, &previous).await });
    }
    let mut all = Remote::default();
    for mut one in asking.join_all().await {
        all.ends.append(&mut one.ends);
        all.ages.append(&mut one.ages);
    }
    all
}

struct Leader {
    node: Arc<NodeContext>,
    image: Arc<Image>,
    peer: Peer,
    deadline: Monotonic,
}

impl Leader {
    async fn ask(&mut self, places: &[Place], previous: &Remote) -> Remote {
        let partitions: BTreeSet<_> = places.iter().map(|(topic, index, _)| (*topic, *index)).collect();
        let partitions: Vec<_> = partitions.into_iter().collect();
        let (starts, ends) = (self.offsets(&partitions, EARLIEST).await, self.offsets(&partitions, LATEST).await);
        let ends = ends.into_iter().filter_map(|(key, end)| Some((key, (*starts.get(&key)?, end)))).collect();
        let mut remote = Remote { ends, ages: BTreeMap::new() };
        for (topic, index, committed) in places.iter().copied() {
            let Some((start, end)) = remote.ends.get(&(topic, index)).copied() else { continue };
            let place = (topic, index, committed.max(start));
            if place.2 < end
                && let Some(age) = match previous.ages.get(&place) {
                    Some(known) => Some(*known),
                    None => self.age(place).await,
                }
            {
                remote.ages.insert(place, age);
            }
        }
        remote
    }

    /// `partitions` is sorted. Those with an error are left out.
    async fn offsets(&mut self, partitions: &[(TopicId, PartitionIndex)], timestamp: i64) -> BTreeMap<(TopicId, PartitionIndex), Offset> {
        let image = &self.image;
        let topic = |of_topic: &[(TopicId, PartitionIndex)]| {
            let asked =
                |(_, index): &(_, PartitionIndex)| ListOffsetsPartition { partition_index: index.get(), timestamp, ..Default::default() };
            let name = image.topic_by_id(of_topic[0].0)?.name.to_string();
            Some(ListOffsetsTopic { name, partitions: of_topic.iter().map(asked).collect(), ..Default::default() })
        };
        let topics = partitions.chunk_by(|one, next| one.0 == next.0).filter_map(topic).collect();
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let response = self.peer.call(&request, 6, self.deadline - self.node.monotonic()).await.unwrap_or_default();
        let mut offsets = BTreeMap::new();
        for (id, topic) in response.topics.iter().filter_map(|topic| Some((image.topic(&topic.name)?.id, topic))) {
            let found = topic.partitions.iter().filter(|found| found.error_code == 0);
            offsets.extend(found.map(|found| ((id, PartitionIndex(found.partition_index)), Offset(found.offset))));
        }
        offsets
    }

    /// `None` if there was no time or no answer.
    async fn age(&mut self, (topic, index, offset): Place) -> Option<Age> {
        let left = Some(self.deadline - self.node.monotonic()).filter(|left| !left.is_zero())?;
        let asked = FetchPartition { partition: index.get(), fetch_offset: offset.get(), partition_max_bytes: 1, ..Default::default() };
        let topics = vec![FetchTopic { topic_id: Uuid(topic.0), partitions: vec![asked], ..Default::default() }];
        let request = FetchRequest { max_wait_ms: 0, max_bytes: 1, session_epoch: -1, topics, ..Default::default() };
        let response = self.peer.call(&request, 13, left).await.ok()?;
        let data = response.responses.first()?.partitions.first().filter(|data| data.error_code == 0)?;
        let Records::Bytes(batch) = &data.records else { return None };
        Some(timestamp_of(batch).filter(|timestamp| *timestamp >= Timestamp(0)).map_or(Age::Unknown, Age::Since))
    }
}

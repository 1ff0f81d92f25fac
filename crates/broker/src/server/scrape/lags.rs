//! Measures, on each partition's leader, where its log ends and what waits at the groups' committed offsets.
//!
//! A search is resumed by the next scrape, so a group that stands still costs no read, and a long one ends after several scrapes. What has
//! no result within the time limit is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use futures_util::stream::iter;
use milena_control::cluster::NodeContext;
use milena_coordinator::leaders::{Leader, PartitionKey, local_log};
use milena_engine::metadata::Image;
use milena_engine::replica::fetch_session::Want;
use milena_engine::replica::view::Isolation;
use milena_engine::types::{BrokerId, LeaderEpoch, Monotonic, Offset};
use milena_reports::lag::{Aborted, Backlog, Search};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::read::Ask;
use milena_support::CollectByInsert;

/// How long a scrape waits for disks, the object store and other brokers.
const TIME_LIMIT: Duration = Duration::from_millis(800);
/// A read that waits for a disk or the object store does not hold up the others.
const CONCURRENT_READS: usize = 16;

/// A committed offset.
pub(super) type Place = (PartitionKey, Offset);

/// The result of one scrape.
#[derive(Debug, Default)]
pub(super) struct Lags {
    /// From the log start offset to the high watermark.
    logs: BTreeMap<PartitionKey, Range<i64>>,
    /// Another leader may have other records, so each has the epoch in which it ran.
    searches: BTreeMap<Place, (LeaderEpoch, Search)>,
    /// How many scrapes came before.
    round: usize,
}

/// What the measurements of one scrape share.
struct Measurement<'a> {
    replicas: &'a Replicas,
    image: &'a Image,
    previous: &'a Lags,
    deadline: Monotonic,
}

impl Lags {
    pub(super) async fn measure(replicas: &Replicas, places: BTreeSet<Place>, previous: &Self) -> Self {
        let (node, image) = (&replicas.node, replicas.node.image());
        let mut by_leader: BTreeMap<BrokerId, Vec<Place>> = BTreeMap::new();
        for place in places {
            if let Some(leader) = published(&image, place.0).and_then(|partition| partition.leader) {
                by_leader.entry(leader).or_default().push(place);
            }
        }
        let measurement = Measurement { replicas, image: &image, previous, deadline: node.monotonic() + TIME_LIMIT };
        let own = by_leader.remove(&node.id()).unwrap_or_default();
        let others = join_all(by_leader.iter().map(|(leader, places)| measurement.remote(*leader, places)));
        let (mut lags, others) = join(measurement.local(&own, Partition::is_leader), others).await;
        for mut other in others {
            lags.logs.append(&mut other.logs);
            lags.searches.append(&mut other.searches);
        }
        Self { round: previous.round.wrapping_add(1), ..lags }
    }

    pub(super) fn log(&self, partition: PartitionKey) -> Option<&Range<i64>> {
        self.logs.get(&partition)
    }

    pub(super) fn backlog(&self, place: Place) -> Option<Backlog> {
        self.searches.get(&place)?.1.backlog()
    }

    /// The searches that need reads. Each scrape starts elsewhere, so that all get their turn if the time does not suffice.
    fn undecided(&mut self, round: usize) -> Vec<(PartitionKey, &mut Search)> {
        let searches = self.searches.iter_mut().map(|((partition, _), (_, search))| (*partition, search));
        let mut undecided: Vec<_> = searches.filter(|(_, search)| search.backlog().is_none()).collect();
        // Steps of about the golden ratio spread evenly.
        let first = undecided.len() * (round % 1000 * 619 % 1000) / 1000;
        undecided.rotate_left(first);
        undecided
    }
}

impl Measurement<'_> {
    /// `is_current` tells whether a replica's figures can be used.
    async fn local(&self, places: &[Place], is_current: impl Fn(&Partition) -> bool) -> Lags {
        let hosted = Arc::clone(&self.replicas.partitions.hosted());
        let find = |(topic, index): PartitionKey| hosted.by_id(topic)?.partition(index).filter(|partition| is_current(partition));
        let logs = partitions(places).into_iter().filter_map(|key| Some((key, local_log(find(key)?)?))).collect_by_insert();
        let mut lags = self.begin(places, logs);
        let searches = lags.undecided(self.previous.round).into_iter();
        let reads: Vec<_> = searches.filter_map(|(key, search)| Some(search_locally(self.replicas, find(key)?, search))).collect();
        self.in_time(iter(reads).buffer_unordered(CONCURRENT_READS).count()).await;
        lags
    }

    async fn remote(&self, id: BrokerId, places: &[Place]) -> Lags {
        let Some(leader) = Leader::new(&self.replicas.node, self.image, id, self.deadline) else { return Lags::default() };
        let mut lags = self.begin(places, leader.logs(&partitions(places)).await);
        self.in_time(leader.search(lags.undecided(self.previous.round))).await;
        if leader.has_denied() {
            // The brokers' user may lack Read on the topics. A replica in the ISR has the same records a moment later.
            let is_in_sync =
                |it: &Partition| published(self.image, (it.topic_id, it.index)).is_some_and(|it| it.isr.contains(&self.node().id()));
            let mut own = self.local(places, is_in_sync).await;
            lags.logs.append(&mut own.logs);
            lags.searches.append(&mut own.searches);
        }
        lags
    }

    fn begin(&self, places: &[Place], logs: BTreeMap<PartitionKey, Range<i64>>) -> Lags {
        let hosted = self.replicas.partitions.hosted();
        let search = |place @ (key, committed): Place| {
            let (log, epoch) = (logs.get(&key)?.clone(), published(self.image, key)?.leader_epoch);
            let is_compacted = hosted.by_id(key.0).is_none_or(|topic| topic.config().cleanup_policy.compact);
            let search = match self.previous.searches.get(&place) {
                Some((earlier, search)) if *earlier == epoch => search.resume(log, is_compacted),
                _ => Search::new(committed.get(), log),
            };
            Some((place, (epoch, search)))
        };
        Lags { searches: places.iter().copied().filter_map(search).collect_by_insert(), logs, round: 0 }
    }

    async fn in_time(&self, work: impl Future) {
        tokio::select! {
            biased;
            () = self.node().os.clock.sleep_until(self.deadline.0) => {}
            _ = work => {}
        }
    }

    fn node(&self) -> &NodeContext {
        &self.replicas.node
    }
}

/// `places` is sorted.
fn partitions(places: &[Place]) -> Vec<PartitionKey> {
    let mut partitions: Vec<_> = places.iter().map(|(partition, _)| *partition).collect();
    partitions.dedup();
    partitions
}

fn published(image: &Image, (topic, index): PartitionKey) -> Option<&Arc<milena_engine::metadata::Partition>> {
    image.topic_by_id(topic)?.partitions.get(&index)
}

/// Returns when the search has its result or cannot advance.
async fn search_locally(replicas: &Replicas, partition: &Arc<Partition>, search: &mut Search) -> Option<()> {
    while search.backlog().is_none() {
        // Reads from the page cache never wait, and must not keep the thread from requests.
        tokio::task::coop::consume_budget().await;
        let limit = u32::try_from(search.read_bytes()).ok()?;
        let isolation = if search.reads_committed() { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        let want = Want { fetch_offset: Offset(search.position()), max_bytes: i32::MAX, current_leader_epoch: -1, last_fetched_epoch: -1 };
        let ask = Ask { isolation, want, max_bytes: limit.into(), one_at_least: true };
        let (bytes, aborted) = partition.read_prefix(replicas, ask, limit).await.ok()?;
        let aborted = aborted.iter().map(|it| Aborted { producer_id: it.producer.get(), first_offset: it.first_offset.get() });
        search.on_read(&bytes, aborted.collect(), partition.view().ok()?.last_stable.get()).then_some(())?;
    }
    Some(())
}

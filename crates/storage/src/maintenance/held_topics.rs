//! Frees the space of held topics and segments: segments when their time ends, and whatever `engine/log/spare_room` and
//! `engine/log/held_partitions` choose.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_engine::log::held_partitions::{self, Capacity};
use milena_engine::log::spare_room::{self, DiskSpace, HeldItem, HeldKind};
use milena_engine::metadata::Topic;
use milena_engine::types::{Monotonic, Offset};
use milena_node::log::PartitionFiles;

use super::{Maintenance, held_segments, retention};
use crate::replica::Replicas;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Listing what is held costs more than a check of the free space, so only a critical disk gets it more often.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);
/// Concurrent purges share their commits, so that they keep up with clients that delete many topics in one request.
const CONCURRENT_PURGES: usize = 64;
/// What counts as the memory of a broker without a limit.
const ASSUMED_MEMORY_BYTES: u64 = 1 << 30;

/// What gives way in one log directory.
#[derive(Debug, Default)]
struct Chosen {
    segments: Vec<PathBuf>,
    topics: Vec<Arc<Topic>>,
}

/// Runs until it is dropped. It has no timer while nothing is held.
pub async fn run(maintenance: Arc<Maintenance>) {
    let node = &maintenance.node;
    let mut holds_records = true;
    let mut next_survey = Monotonic::default();
    let mut counted_at = None;
    loop {
        let is_survey = node.monotonic() >= next_survey;
        if is_survey {
            next_survey = node.monotonic() + SURVEY_INTERVAL;
        }
        if is_survey && holds_records {
            let replicas = Arc::clone(&maintenance.replicas);
            holds_records = maintenance.replicas.background.run(move || held_segments::expire(&replicas)).await.unwrap_or(true);
        }
        let image = node.image();
        let holds_topics = image.has_held_topics();
        let holds_any = holds_records || holds_topics;
        let next = Offset(image.offset().get() + 1);
        drop(image);
        if holds_any {
            let has_changed = counted_at.replace(next) != Some(next);
            for directory in maintenance.replicas.online_directories() {
                if holds_topics && (has_changed || is_survey) {
                    limit_partitions(&maintenance, directory).await;
                }
                make_room(&maintenance, directory, is_survey).await;
            }
        }
        tokio::select! {
            biased;
            () = maintenance.housekeeping.segment_held.notified() => holds_records = true,
            () = node.os.clock.sleep(CHECK_INTERVAL), if holds_any => {}
            () = node.cluster.published.reached(next), if !holds_any => {}
        }
    }
}

async fn make_room(maintenance: &Arc<Maintenance>, directory: &Path, is_survey: bool) {
    let (working, path) = (Arc::clone(maintenance), directory.to_owned());
    // A disk that cannot report its space is left to the next write.
    let topics = maintenance.replicas.background.run(move || remove_segments(&working, &path, is_survey).ok()).await.flatten();
    let hint = "the disk needs the space, so this deleted topic can no longer be undeleted";
    purge(maintenance, directory, &topics.unwrap_or_default(), hint).await;
}

async fn limit_partitions(maintenance: &Arc<Maintenance>, directory: &Path) {
    let (replicas, path) = (Arc::clone(&maintenance.replicas), directory.to_owned());
    let topics = maintenance.replicas.background.run(move || excess_topics(&replicas, &path)).await;
    let hint = "too many partitions are held for the inodes, the disk or the memory, so this deleted topic can no longer be undeleted";
    purge(maintenance, directory, &topics.unwrap_or_default(), hint).await;
}

async fn purge(maintenance: &Arc<Maintenance>, directory: &Path, topics: &[Arc<Topic>], hint: &str) {
    for batch in topics.chunks(CONCURRENT_PURGES) {
        let purged = join_all(batch.iter().map(|topic| maintenance.node.cluster.purge_held(topic.id))).await;
        for (topic, _) in batch.iter().zip(&purged).filter(|(_, is_purged)| **is_purged) {
            tracing::info!(topic = %topic.name, directory = %directory.display(), hint, "held_topic_gave_way");
        }
        let (working, path) = (Arc::clone(maintenance), directory.to_owned());
        maintenance.replicas.background.run(move || retention::remove_retired_in(&working, &path)).await;
        if purged.contains(&false) {
            return;
        }
    }
}

fn excess_topics(replicas: &Replicas, directory: &Path) -> Vec<Arc<Topic>> {
    let (os, image, hosted) = (&replicas.node.os, replicas.node.image(), replicas.partitions.hosted());
    let (mut topics, mut partitions) = (Vec::new(), Vec::new());
    for topic in image.held_topics() {
        if let Some(count @ 1..) = hosted.by_id(topic.id).map(|hosted| hosted.replicas_in(directory)) {
            topics.push(Arc::clone(topic));
            partitions.push(count);
        }
    }
    let inodes = os.disk.inodes(directory);
    let capacity = Capacity {
        disk_bytes: os.disk.capacity_bytes(directory).unwrap_or(0),
        memory_bytes: os.memory_limit().unwrap_or(ASSUMED_MEMORY_BYTES) / replicas.online_directories().count().max(1) as u64,
        total_inodes: inodes.as_ref().map_or(0, |inodes| inodes.total),
        free_inodes: inodes.as_ref().map_or(0, |inodes| inodes.free),
    };
    topics.truncate(held_partitions::excess_topics(capacity, &partitions));
    topics
}

/// Deletes the held segments that give way in `directory`, and returns the held topics that do.
fn remove_segments(maintenance: &Maintenance, directory: &Path, is_survey: bool) -> io::Result<Vec<Arc<Topic>>> {
    let replicas = &maintenance.replicas;
    let space = replicas.disk_space(directory)?;
    if !(space.is_critical() || (is_survey && space.is_crowded())) || choose(replicas, directory, space).is_empty() {
        return Ok(Vec::new());
    }
    // Files that only await `file.delete.delay.ms` may free enough.
    retention::remove_retired_in(maintenance, directory);
    let chosen = choose(replicas, directory, replicas.disk_space(directory)?);
    if !chosen.segments.is_empty() {
        PartitionFiles::remove(&replicas.node.os.disk, &chosen.segments)?;
        held_segments::measure(replicas, directory)?;
        let hint = "the disk needs the space, so these removed records can no longer be recovered from this broker";
        tracing::info!(segments = chosen.segments.len(), directory = %directory.display(), hint, "held_segments_gave_way");
    }
    Ok(chosen.topics)
}

fn choose(replicas: &Replicas, directory: &Path, space: DiskSpace) -> Chosen {
    let (disk, image, hosted) = (&replicas.node.os.disk, replicas.node.image(), replicas.partitions.hosted());
    let mut items = Vec::new();
    let mut held = Chosen::default();
    for segment in held_segments::list(disk, directory).unwrap_or_default() {
        let path = segment.path(directory);
        items.push(HeldItem { kind: HeldKind::Segment, bytes: disk.metadata(&path).map_or(0, |file| file.len), until: segment.until });
        held.segments.push(path);
    }
    for topic in image.held_topics() {
        let Some(bytes) = hosted.by_id(topic.id).and_then(|hosted| hosted.bytes_in(directory)) else { continue };
        // An empty topic has blocks too. On a critical disk it gives way, after all larger items.
        let bytes = bytes.max(u64::from(space.is_critical()));
        items.push(HeldItem { kind: HeldKind::Topic, bytes, until: topic.held_until.expect("the topic is held") });
        held.topics.push(Arc::clone(topic));
    }
    let mut chosen = Chosen::default();
    for index in spare_room::give_way(space, &items) {
        match index.checked_sub(held.segments.len()) {
            None => chosen.segments.push(held.segments[index].clone()),
            Some(index) => chosen.topics.push(Arc::clone(&held.topics[index])),
        }
    }
    chosen
}

impl Chosen {
    fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.topics.is_empty()
    }
}

//! Keeps two topics from sharing a partition directory on a file system that ignores letter case.
//!
//! A controller on such a file system refuses the second topic. This check covers a controller on another file system, and topics that an
//! earlier release has created.

use milena_engine::metadata::{Image, Topic};
use milena_engine::types::{PartitionIndex, TopicId};

use crate::replica::Replicas;

/// Whether the partition must stay offline, because its directory belongs to another topic. It logs the refusal.
pub(super) fn is_refused(replicas: &Replicas, image: &Image, topic: &Topic, index: PartitionIndex) -> bool {
    if !replicas.node.ignores_letter_case {
        return false;
    }
    let is_here = |other: &Topic| other.partitions.get(&index).is_some_and(|partition| partition.replicas.contains(&replicas.node.id()));
    let rivals: Vec<&Topic> = (image.topics_with_held().map(|other| &**other))
        .filter(|other| other.directory.eq_ignore_ascii_case(&topic.directory) && is_here(other))
        .collect();
    if rivals.len() < 2 {
        return false;
    }
    let is_open = |id: TopicId| replicas.partitions.hosted().by_id(id).is_some_and(|hosted| hosted.partition(index).is_some());
    let stored = replicas.log_directories.topics_stored_as(&topic.directory, index);
    // Rivals are opened concurrently, so the last criterion must give each of them the same result.
    let owner = rivals.into_iter().min_by_key(|rival| (!is_open(rival.id), !stored.contains(&rival.id), rival.id));
    let Some(owner) = owner.filter(|owner| owner.id != topic.id) else { return false };
    tracing::error!(topic = %topic.name, partition = index.get(), other_topic = %owner.name, "partition_directory_taken");
    true
}

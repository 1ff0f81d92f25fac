//! The names of objects, below the configured prefix.
//!
//! ```text
//! owner/NUMBER                                        the claim of the cluster that may write here
//! reports/OWNER_EPOCH-BROKER                          that broker's latest report
//! deleted/TOPIC_ID                                    `begun`, or when the objects of a deleted topic were removed
//! metadata/NUMBER                                     a backup of the cluster's metadata
//! topics/TOPIC_ID/PARTITION/manifests/NUMBER          the partition's tier segments
//! topics/TOPIC_ID/PARTITION/segments/SEGMENT/index    one segment's index
//! topics/TOPIC_ID/PARTITION/segments/SEGMENT/0.log    its batches, in objects 0, 1 and so on
//! transit/MINUTE/BROKER-RANDOM-PART                   a part of a response to a follower (`replica/transit`)
//! ```
//!
//! A NUMBER has 20 digits, and the highest one counts. TOPIC_ID is in hexadecimal. SEGMENT is `BASE_OFFSET-LEADER_EPOCH-RANDOM`.

use super::SegmentId;
use crate::journal::Key;
use crate::types::{BrokerId, LeaderEpoch, Offset, TopicId};

/// The directory of the owner claims.
pub const OWNER: &str = "owner";
/// The directory of the metadata backups.
pub const METADATA: &str = "metadata";
/// The directory of all topics.
pub const TOPICS: &str = "topics";
/// The directory of the brokers' reports.
pub const REPORTS: &str = "reports";
/// The directory of the notes about deleted topics. Its entries are named like those of [`TOPICS`].
pub const DELETED: &str = "deleted";
/// The directory of the responses that are on their way to a follower. Nothing depends on its objects.
pub const TRANSIT: &str = "transit";

/// The report of `broker` in `owner_epoch`.
pub fn report(owner_epoch: u64, broker: BrokerId) -> String {
    format!("{REPORTS}/{owner_epoch}-{broker}")
}

/// The owner epoch and the broker of an entry of [`REPORTS`].
pub fn report_of(entry: &str) -> Option<(u64, BrokerId)> {
    let (epoch, broker) = entry.split_once('-')?;
    Some((epoch.parse().ok()?, BrokerId(broker.parse().ok()?)))
}

/// The note that the objects of a deleted topic were removed.
pub fn deleted(id: TopicId) -> String {
    format!("{DELETED}/{:032x}", u128::from_be_bytes(id.0))
}

/// Sorts before the entries of [`segments`] whose base offset is `base` or later, and after all others.
pub fn before_segments_at(base: Offset) -> String {
    format!("{:020}", base.get())
}

/// The directory of one topic.
pub fn topic(id: TopicId) -> String {
    format!("{TOPICS}/{:032x}", u128::from_be_bytes(id.0))
}

/// The topic that an entry of [`TOPICS`] belongs to.
pub fn topic_of(entry: &str) -> Option<TopicId> {
    u128::from_str_radix(entry, 16).ok().filter(|_| entry.len() == 32).map(|id| TopicId(id.to_be_bytes()))
}

/// The directory of a partition's manifests.
pub fn manifests(key: Key) -> String {
    format!("{}/{}/manifests", topic(key.topic), key.partition)
}

/// The directory of a partition's segments.
pub fn segments(key: Key) -> String {
    format!("{}/{}/segments", topic(key.topic), key.partition)
}

/// The directory of one segment.
pub fn segment(key: Key, id: SegmentId) -> String {
    format!("{}/{:020}-{}-{:016x}", segments(key), id.base.get(), id.epoch, id.random)
}

/// The segment that an entry of [`segments`] belongs to.
pub fn segment_of(entry: &str) -> Option<SegmentId> {
    let (base, (epoch, random)) = entry.split_once('-').and_then(|(base, rest)| Some((base, rest.split_once('-')?)))?;
    Some(SegmentId {
        base: Offset(base.parse().ok()?),
        epoch: LeaderEpoch(epoch.parse().ok()?),
        random: u64::from_str_radix(random, 16).ok()?,
    })
}

/// A segment's index.
pub fn index(key: Key, id: SegmentId) -> String {
    format!("{}/index", segment(key, id))
}

/// One of the objects that hold a segment's batches.
pub fn batches(key: Key, id: SegmentId, object: u32) -> String {
    format!("{}/{object}.log", segment(key, id))
}

/// A numbered object in `directory`.
pub fn numbered(directory: &str, number: u64) -> String {
    format!("{directory}/{number:020}")
}

/// The number of such an entry.
pub fn number_of(entry: &str) -> Option<u64> {
    entry.parse().ok().filter(|_| entry.len() == 20)
}

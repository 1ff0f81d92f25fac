//! The metadata of committed offsets: a task's stream time, and the topics that the offset relies on.
//!
//! The format is `stream-time=TIME;...;cluster=HASH;topics=HASH:HASH:COUNT,...;stores=HASH,...`. Earlier releases wrote only the time.
//! `watermark`, `retention`, `histories`, `closings`, `misplaced`, `shapes`, `tombstones` and `backlog` define further fields after the time.
//!
//! - `cluster` has a hash of the cluster's ID. A copy of the offsets in another cluster may rely on topics with other IDs.
//! - `topics` has hashes of a topic's name and ID, and its partition count. It starts with the offset's own topic. Partition 0 of an
//!   external input also lists every internal topic, because the broker deletes the offsets of an internal topic together with it.
//! - `inputs=HASH:HASH,...`, in partition 0, has the name and ID of each other input that feeds a store, for the same reason.
//! - `stores` has a hash of the name of each changelog of the task.
//! - `complete=HASH:COUNT,...` says that the group has had offsets in all partitions of these topics. A hash is of a topic's name and ID.
//!   It lists the offset's own topic, and in partition 0 the other topics that tasks read. Under exactly-once, only the offsets that a
//!   task has committed count.
//!
//! An instance on a new disk thus sees what the previous run used. The record disappears when the offsets are reset.

use std::collections::BTreeMap;

use milena_client::TopicPartition;
use milena_client::admin::GroupOffset;
use twox_hash::XxHash3_128;

use super::{Instance, shapes};
use crate::topology::TopicId;

const STREAM_TIME: &str = "stream-time";
const CLUSTER: &str = "cluster";
const TOPICS: &str = "topics";
const INPUTS: &str = "inputs";
const STORES: &str = "stores";
const COMPLETE: &str = "complete";
/// These limits keep the metadata within the default `offset.metadata.max.bytes`. Further stores and topics are not recorded.
const MAX_STORES: usize = 300;
const MAX_LIST_BYTES: usize = 4000;
const MAX_COMPLETE: usize = 32;
const MAX_INPUTS: usize = 32;
/// What the other fields may take: in all, and for each topic that a task writes and that they list.
const FIELD_BYTES: usize = 150;
const FIELD_BYTES_PER_TOPIC: usize = 80;

/// A topic as it was when an offset was committed.
pub(super) struct Recorded<'a> {
    cluster: &'a str,
    id: &'a str,
    pub(super) partitions: i32,
}

impl Recorded<'_> {
    pub(super) fn has_id(&self, id: &str) -> bool {
        self.id == hash(id)
    }

    /// Whether the topic that now has the name, with `id` in `cluster`, is a successor of this one.
    pub(super) fn is_replaced_by(&self, cluster: &str, id: &str) -> bool {
        self.cluster == hash(cluster) && !self.has_id(id)
    }
}

/// The part of the metadata of `partition` that stays the same while its task runs.
pub(super) fn of(instance: &Instance, partition: &TopicPartition) -> String {
    let (graph, names, topics) = (&instance.environment.graph, &instance.environment.topics, &instance.topics);
    let part = &graph.subtopologies[instance.task_of(partition).expect("a task reads the partition").subtopology];
    let own = part.sources.iter().map(|(topic, _)| *topic).find(|topic| names[*topic] == partition.topic()).expect("found above");
    let changelogs = part.stores.iter().filter_map(|store| graph.stores[*store].changelog).take(MAX_STORES);
    let stores = Vec::from_iter(changelogs.map(|topic| hash(&names[topic]))).join(",");
    let entry = |topic: TopicId| format!("{}:{}:{}", hash(&names[topic]), hash(&topics.ids[topic]), topics.counts[topic]);
    let mut list = entry(own);
    let mut fields = shapes::fields(&instance.environment, part, own);
    if partition.partition() == 0 {
        fields += &other_inputs(instance, own);
    }
    if partition.partition() == 0 && !graph.is_internal(own) {
        let is_listed = |topic: &TopicId| graph.is_tracked(*topic) || graph.has_windows(*topic);
        let suppressions = graph.suppressed_tables.iter().filter(|table| part.stores.contains(&table.store)).count();
        let written = graph.written_by(part).filter(is_listed).count() + suppressions;
        let others = FIELD_BYTES + FIELD_BYTES_PER_TOPIC * written + completeness(instance, partition).len() + fields.len();
        for topic in graph.internal_topics() {
            if others + list.len() + stores.len() + entry(topic).len() > MAX_LIST_BYTES {
                tracing::warn!(input = partition.topic(), first_omitted = names[topic], "internal_topics_not_recorded");
                break;
            }
            list = format!("{list},{}", entry(topic));
        }
    }
    format!("{fields};{CLUSTER}={};{TOPICS}={list};{STORES}={stores}", hash(&topics.cluster))
}

fn other_inputs(instance: &Instance, own: TopicId) -> String {
    let graph = &instance.environment.graph;
    let is_listed = |input: &TopicId| *input != own && !graph.is_internal(*input) && graph.changelogs_fed_by(*input).next().is_some();
    let entry = |input: TopicId| format!("{}:{}", hash(&instance.environment.topics[input]), hash(&instance.topics.ids[input]));
    list_field(INPUTS, graph.inputs().filter(is_listed).take(MAX_INPUTS).map(entry))
}

/// Whether `metadata` relies on a predecessor of the input that now has `id` in `cluster`.
pub(super) fn names_predecessor(input: &str, cluster: &str, id: &str, metadata: &str) -> bool {
    let then = recorded(input, metadata).map(|then| then.id).or_else(|| entry(metadata, INPUTS, input));
    field(metadata, CLUSTER) == Some(&hash(cluster)) && then.is_some_and(|then| then != hash(id))
}

/// The field for `partition` once the group has offsets in every partition that tasks read.
pub(super) fn completeness(instance: &Instance, partition: &TopicPartition) -> String {
    let (graph, names, topics) = (&instance.environment.graph, &instance.environment.topics, &instance.topics);
    let sources = graph.subtopologies.iter().flat_map(|part| &part.sources).map(|(topic, _)| *topic);
    let (own, others): (Vec<_>, Vec<_>) = sources.partition(|topic| names[*topic] == partition.topic());
    let listed = own.into_iter().chain(others.into_iter().filter(|_| partition.partition() == 0)).take(MAX_COMPLETE);
    let entry = |topic: TopicId| format!("{}:{}", identity(&names[topic], &topics.ids[topic]), topics.counts[topic]);
    format!(";{COMPLETE}={}", Vec::from_iter(listed.map(entry)).join(","))
}

/// In how many partitions of the topic with this name and ID the group has had offsets, if `metadata` says so.
pub(super) fn complete_partitions(topic: &str, id: &str, metadata: &str) -> Option<i32> {
    let identity = identity(topic, id);
    field(metadata, COMPLETE)?.split(',').find_map(|entry| entry.strip_prefix(&identity)?.strip_prefix(':')?.parse().ok())
}

/// `fields` ends with the result of [`of`].
pub(super) fn metadata(stream_time: i64, fields: &str) -> String {
    format!("{STREAM_TIME}={stream_time}{fields}")
}

/// Inserts `added`, which starts with a semicolon, after the stream time. It replaces a field of the same name.
pub(super) fn with_field(metadata: &str, added: &str) -> String {
    let name = &added[1..added.find('=').map_or(added.len(), |at| at + 1)];
    let mut fields = Vec::from_iter(metadata.split(';').filter(|field| !field.starts_with(name)));
    fields.insert(fields.len().min(1), &added[1..]);
    fields.join(";")
}

/// The stream time of a task whose offsets have `metadata`. `None` unless a task has committed one.
pub(super) fn latest_stream_time<'a>(metadata: impl Iterator<Item = &'a str>) -> Option<i64> {
    metadata.filter_map(stream_time).filter(|time| (-1..=crate::window::MAX_TIME).contains(time)).max()
}

/// `None` unless a task has committed the offset.
pub(super) fn stream_time(metadata: &str) -> Option<i64> {
    field(metadata, STREAM_TIME)?.parse().ok()
}

/// What `metadata` records about `topic`.
pub(super) fn recorded<'a>(topic: &str, metadata: &'a str) -> Option<Recorded<'a>> {
    let (id, partitions) = entry(metadata, TOPICS, topic)?.split_once(':')?;
    Some(Recorded { cluster: field(metadata, CLUSTER)?, id, partitions: partitions.parse().ok()? })
}

/// The topics whose last committing task wrote to `changelog`.
pub(super) fn inputs_of<'a>(changelog: &str, committed: &'a BTreeMap<TopicPartition, GroupOffset>) -> Vec<&'a str> {
    let logging = committed.iter().filter(|(_, offset)| logs_to(&offset.metadata, changelog));
    let mut topics = Vec::from_iter(logging.map(|(partition, _)| partition.topic()));
    topics.dedup();
    topics
}

/// Whether the task that committed `metadata` wrote to `changelog`.
pub(super) fn logs_to(metadata: &str, changelog: &str) -> bool {
    let hash = hash(changelog);
    field(metadata, STORES).is_some_and(|list| list.split(',').any(|it| it == hash))
}

/// The field `name` with these `entries`, or nothing if there are none.
pub(super) fn list_field(name: &str, entries: impl Iterator<Item = String>) -> String {
    let entries = Vec::from_iter(entries);
    if entries.is_empty() { String::new() } else { format!(";{name}={}", entries.join(",")) }
}

/// What follows the hash of `subject` in the list that is the field `name`.
pub(super) fn entry<'a>(metadata: &'a str, name: &str, subject: &str) -> Option<&'a str> {
    let hash = hash(subject);
    field(metadata, name)?.split(',').find_map(|entry| entry.strip_prefix(&hash)?.strip_prefix(':'))
}

pub(super) fn field<'a>(metadata: &'a str, name: &str) -> Option<&'a str> {
    metadata.split(';').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

fn identity(topic: &str, id: &str) -> String {
    hash(&format!("{topic}/{id}"))
}

/// The format must never change.
pub(super) fn hash(text: &str) -> String {
    format!("{:08x}", XxHash3_128::oneshot(text.as_bytes()) as u32)
}

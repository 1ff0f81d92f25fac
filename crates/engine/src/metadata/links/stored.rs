//! How links are stored: as options of broker resources whose names are no node ID, which clients can neither describe nor alter.
//!
//! ```text
//! links                  link/NAME, former/NAME, producer.id.floor, earlier.producers, imported.producers
//! link-fences            one key per topic whose source a promotion has fenced
//! link/NAME              state, generation, changed.at, source.fenced, and the members of `LinkSpec`
//! link-connection/NAME   the connection, in numbered pieces
//! link-groups/NAME       one key per held group
//! link-quotas/NAME       one key per copied quota
//! link-acls/NAME         one key per ACL that was added here, covers no topic, and has been seen in the source
//! link-report/NAME       the losses of its failover, in numbered pieces
//! link-topic/HEX_ID      link, source.id, checkpoint, stopped, conflict.GROUP, diverged.PARTITION, end.PARTITION, aborted.PARTITION
//!                        once its link is deleted: `retired` (K5), and end.PARTITION after a failover
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use milena_support::CollectByInsert;

use super::{CopyCheckpoint, CopyNote, LINK_FEATURE, Link, LinkConnection, LinkSpec, LinkState, SourceAcl};
use crate::metadata::configs::MAX_TEXT;
use crate::metadata::{ConfigKind, ConfigResource, Image, Record, Topic};
use crate::replica::link::LinkMode;
use crate::types::{Offset, PartitionIndex, ProducerId, Timestamp, TopicId};

pub(super) const INDEX: &str = "links";
pub(super) const LINK: &str = "link/";
/// A deleted link, with its source's cluster ID. The IDs of the ACLs that it has copied depend on its name.
pub(super) const FORMER_LINK: &str = "former/";
pub(super) const CONNECTION: &str = "link-connection/";
pub(super) const GROUPS: &str = "link-groups/";
pub(super) const QUOTAS: &str = "link-quotas/";
pub(super) const SHARED_ACLS: &str = "link-acls/";
pub(super) const FENCES: &str = "link-fences";
pub(super) const REPORT: &str = "link-report/";
pub(super) const STOPPED: &str = "stopped";
pub(super) const CONFLICT: &str = "conflict.";
const TOPIC: &str = "link-topic/";
pub(super) const PRODUCER_ID_FLOOR: &str = "producer.id.floor";
/// A source may use the producer IDs below its value too.
pub(super) const EARLIER_PRODUCERS: &str = "earlier.producers";
/// A link has ended, so producers from its source may be running here. The value is that cluster's ID, or empty if they may be any.
pub(super) const IMPORTED_PRODUCERS: &str = "imported.producers";
const CHECKPOINT: &str = "checkpoint";
const END: &str = "end.";

pub(super) type Values = BTreeMap<String, String>;

/// A topic that a link created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkedTopic {
    pub topic: Arc<Topic>,
    /// `NONE` if the source has no topic IDs.
    pub source_id: TopicId,
    values: Arc<Values>,
}

impl LinkedTopic {
    /// Where the copied records end. `None` until the link ends.
    pub fn copied_end(&self, index: PartitionIndex) -> Option<Offset> {
        self.values.get(&end_key(index))?.parse().ok().map(Offset)
    }

    /// Where the oldest transaction begins that a failover has aborted.
    pub fn first_aborted(&self, index: PartitionIndex) -> Option<Offset> {
        self.values.get(&aborted_key(index))?.parse().ok().map(Offset)
    }

    /// Why the partition is not copied any more.
    pub fn divergence(&self, index: PartitionIndex) -> Option<&str> {
        self.values.get(&format!("diverged.{index}")).map(String::as_str)
    }

    /// Why the source's topic could not be copied when it was last seen.
    pub fn stop(&self) -> Option<&str> {
        self.values.get(STOPPED).map(String::as_str)
    }

    /// The groups that have used the copy, and have committed in the source since.
    pub fn conflicts(&self) -> impl Iterator<Item = &str> {
        self.values.keys().filter_map(|key| key.strip_prefix(CONFLICT))
    }

    pub fn checkpoint(&self) -> Option<CopyCheckpoint> {
        checkpoint_in(&self.values)
    }
}

fn checkpoint_in(values: &Values) -> Option<CopyCheckpoint> {
    let (at, end_sum) = values.get(CHECKPOINT)?.split_once(' ')?;
    Some(CopyCheckpoint { at: at.parse().ok()?, end_sum: end_sum.parse().ok()? })
}

impl ConfigResource {
    /// Whether it holds a link's state, on which the roles of partitions depend.
    pub fn is_link(&self) -> bool {
        self.kind == ConfigKind::Broker && self.name.starts_with(LINK)
    }
}

impl Image {
    /// Whether a link has ever been created here.
    pub fn has_been_linked(&self) -> bool {
        self.feature_level(LINK_FEATURE) > 0
    }

    /// In the order of their names.
    pub fn links(&self) -> Vec<Link> {
        self.link_names().filter_map(|name| self.link(name)).collect()
    }

    pub fn link(&self, name: &str) -> Option<Link> {
        let values = self.configs(&resource(LINK, name))?;
        let text = |key: &str| values.get(key).cloned().unwrap_or_default();
        let spec = LinkSpec {
            source_cluster_id: text("source.cluster.id"),
            topics: text("topics"),
            exclude: text("exclude"),
            groups: text("groups"),
            bytes_per_second: text("bytes.per.second").parse().ok()?,
            copies_acls: text("acls") == "true",
            copies_quotas: text("quotas") == "true",
            keeps_topic_ids: text("topic.ids") == "true",
        };
        Some(Link {
            name: name.to_owned(),
            spec,
            state: self.link_state(name)?,
            generation: text("generation").parse().ok()?,
            changed_at: Timestamp(text("changed.at").parse().ok()?),
            is_source_fenced: text("source.fenced") == "true",
            had_producers: self.link_value(INDEX, "", EARLIER_PRODUCERS).is_some(),
        })
    }

    pub fn link_connection(&self, name: &str) -> LinkConnection {
        LinkConnection(self.joined_pieces(CONNECTION, name))
    }

    /// What the link's failover has lost, in the broker's encoding. Empty if none is stored.
    pub fn link_report(&self, name: &str) -> String {
        self.joined_pieces(REPORT, name)
    }

    /// The existing topics of a link, in the order of their names.
    pub fn linked_topics(&self, link: &str) -> Vec<LinkedTopic> {
        let linked = |topic: &Arc<Topic>| {
            let values = self.configs(&topic_resource(topic.id)).filter(|values| values.get("link").is_some_and(|name| name == link))?;
            let source_id = u128::from_str_radix(values.get("source.id")?, 16).ok()?;
            Some(LinkedTopic { topic: Arc::clone(topic), source_id: TopicId(source_id.to_be_bytes()), values: Arc::clone(values) })
        };
        self.topics_with_held().filter_map(linked).collect()
    }

    /// What the replicas of a topic may do.
    pub fn link_mode(&self, topic: TopicId) -> LinkMode {
        match self.link_of(topic).and_then(|name| self.link_state(name)) {
            None | Some(LinkState::Promoted | LinkState::FailedOver) => LinkMode::Unlinked,
            Some(LinkState::Active) => LinkMode::Copying,
            Some(LinkState::Paused | LinkState::Frozen) => LinkMode::Frozen,
            Some(LinkState::FailingOver) => LinkMode::Closing,
        }
    }

    /// The link that keeps a topic read-only.
    pub fn unfinished_link_of(&self, topic: &str) -> Option<&str> {
        let id = self.topic(topic)?.id;
        self.link_of(id).filter(|_| self.link_mode(id) != LinkMode::Unlinked)
    }

    /// The link that has created a topic, until that link is deleted.
    pub fn link_of_topic(&self, topic: &str) -> Option<&str> {
        self.link_of(self.topic(topic)?.id)
    }

    /// Whether a copy has yet to reach the ends of its source for the first time.
    pub fn is_first_copy(&self, topic: TopicId) -> bool {
        self.configs(&topic_resource(topic)).is_some_and(|values| checkpoint_in(values).is_none_or(|checkpoint| checkpoint.end_sum < 0))
    }

    /// Whether a new copy lacks the offsets of the source's groups. The driver stores its first checkpoint once it has copied them.
    pub fn awaits_group_offsets(&self, topic: &str) -> bool {
        let Some(id) = self.has_been_linked().then(|| self.topic(topic)).flatten().map(|topic| topic.id) else { return false };
        self.link_mode(id) == LinkMode::Copying && self.configs(&topic_resource(id)).and_then(|it| checkpoint_in(it)).is_none()
    }

    /// Where the copied records end, if a failover has ended the partition's link.
    pub fn failover_end(&self, topic: TopicId, index: PartitionIndex) -> Option<Offset> {
        let end = self.configs(&topic_resource(topic))?.get(&end_key(index))?.parse().ok()?;
        self.link_of(topic).is_none_or(|name| self.link_state(name) == Some(LinkState::FailedOver)).then_some(Offset(end))
    }

    pub fn has_unfinished_link(&self) -> bool {
        self.link_names().any(|name| self.link_state(name).is_some_and(|state| !state.is_finished()))
    }

    pub fn held_groups(&self, link: &str) -> BTreeSet<String> {
        self.configs(&resource(GROUPS, link)).into_iter().flat_map(|groups| groups.keys().cloned()).collect_by_insert()
    }

    /// The link that keeps clients from joining `group`, whose offsets are not final yet.
    pub fn link_holding(&self, group: &str) -> Option<&str> {
        self.link_names().find(|name| self.link_value(GROUPS, name, group).is_some())
    }

    /// The producer IDs that this cluster has allocated since its first link. Brokers discard their blocks below it (K3).
    pub fn own_producer_ids(&self) -> Range<ProducerId> {
        let floor = self.link_value(INDEX, "", PRODUCER_ID_FLOOR).and_then(|floor| floor.parse().ok());
        ProducerId(floor.unwrap_or(0))..self.next_producer_id()
    }

    /// Whether a producer here and one in the source of a link may both have this ID.
    pub fn is_ambiguous_producer(&self, id: ProducerId) -> bool {
        let bound = self.has_been_linked().then(|| self.link_value(INDEX, "", EARLIER_PRODUCERS)?.parse::<i64>().ok()).flatten();
        bound.is_some_and(|bound| id.get() < bound)
    }

    /// Whether a promotion has added `acl` to a source. No link copies it, because it would deny writes to the promoted topic.
    pub fn is_link_fence(&self, acl: &SourceAcl) -> bool {
        self.link_value(FENCES, "", &acl.resource_name).is_some() && *acl == SourceAcl::fence(&acl.resource_name)
    }

    /// Whether producers may have come here from another cluster than `source`.
    pub(super) fn has_producers_from_outside(&self, source: &str) -> bool {
        self.link_value(INDEX, "", IMPORTED_PRODUCERS).is_some_and(|imported| imported.is_empty() || imported != source)
    }

    /// The names of the present and deleted links whose source is the cluster `source`.
    pub(super) fn links_from(&self, source: &str) -> BTreeSet<String> {
        let index = self.configs(&resource(INDEX, "")).into_iter().flat_map(|index| index.iter());
        let former = index.filter(|(_, id)| *id == source).filter_map(|(key, _)| key.strip_prefix(FORMER_LINK));
        let mut names: BTreeSet<String> = former.map(str::to_owned).collect_by_insert();
        for link in self.links() {
            if link.spec.source_cluster_id == source {
                names.insert(link.name);
            } else {
                names.remove(&link.name);
            }
        }
        names
    }

    /// Whether a link has created the topic, even if that link has been deleted since.
    pub fn was_linked(&self, topic: TopicId) -> bool {
        self.configs(&topic_resource(topic)).is_some()
    }

    /// The resources of a link's topics, including deleted ones.
    pub(super) fn topic_resources(&self, link: &str) -> impl Iterator<Item = &ConfigResource> {
        let resources = self.all_configs().filter(|(resource, _)| resource.kind == ConfigKind::Broker && resource.name.starts_with(TOPIC));
        resources.filter(move |(_, values)| values.get("link").is_some_and(|name| name == link)).map(|(resource, _)| resource)
    }

    fn joined_pieces(&self, prefix: &str, name: &str) -> String {
        self.configs(&resource(prefix, name)).into_iter().flat_map(|pieces| pieces.values()).map(String::as_str).collect()
    }

    fn link_names(&self) -> impl Iterator<Item = &str> {
        let index = self.has_been_linked().then(|| self.configs(&resource(INDEX, ""))).flatten();
        index.into_iter().flat_map(|index| index.keys()).filter_map(|key| key.strip_prefix(LINK))
    }

    fn link_of(&self, topic: TopicId) -> Option<&str> {
        self.has_been_linked().then(|| self.configs(&topic_resource(topic)))??.get("link").map(String::as_str)
    }

    fn link_state(&self, name: &str) -> Option<LinkState> {
        let stored = self.link_value(LINK, name, "state")?;
        LinkState::ALL.into_iter().find(|state| state.name() == stored)
    }

    fn link_value(&self, prefix: &str, name: &str, key: &str) -> Option<&str> {
        self.configs(&resource(prefix, name))?.get(key).map(String::as_str)
    }
}

pub(super) fn resource(prefix: &str, name: &str) -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: format!("{prefix}{name}") }
}

pub(super) fn topic_resource(id: TopicId) -> ConfigResource {
    resource(TOPIC, &hex(id))
}

pub(super) fn hex(id: TopicId) -> String {
    format!("{:032x}", u128::from_be_bytes(id.0))
}

pub(super) fn end_key(index: PartitionIndex) -> String {
    format!("{END}{index}")
}

pub(super) fn aborted_key(index: PartitionIndex) -> String {
    format!("aborted.{index}")
}

/// The records that reduce a topic's resource to what outlives its link.
pub(super) fn retire(image: &Image, topic: &ConfigResource, state: LinkState) -> Vec<Record> {
    let mut values = image.configs(topic).map(|values| Values::clone(values)).unwrap_or_default();
    values.retain(|key, _| state == LinkState::FailedOver && key.starts_with(END));
    values.insert("retired".to_owned(), String::new());
    replace(image, topic, &values)
}

pub(super) fn set(resource: &ConfigResource, key: &str, value: impl ToString) -> Record {
    Record::Config { resource: resource.clone(), name: key.to_owned(), value: Some(value.to_string()) }
}

/// The records that give `resource` exactly these values.
pub(super) fn replace(image: &Image, resource: &ConfigResource, new: &Values) -> Vec<Record> {
    let none = Values::new();
    crate::metadata::configs::difference(resource, image.configs(resource).map_or(&none, AsRef::as_ref), new)
}

pub(super) fn link_records(image: &Image, link: &Link) -> Vec<Record> {
    let LinkSpec { source_cluster_id, topics, exclude, groups, bytes_per_second, copies_acls, copies_quotas, keeps_topic_ids } = &link.spec;
    let values: [(&str, &dyn ToString); 11] = [
        ("source.cluster.id", source_cluster_id),
        ("topics", topics),
        ("groups", groups),
        ("bytes.per.second", bytes_per_second),
        ("acls", copies_acls),
        ("quotas", copies_quotas),
        ("topic.ids", keeps_topic_ids),
        ("state", &link.state.name()),
        ("generation", &link.generation),
        ("changed.at", &link.changed_at),
        ("source.fenced", &link.is_source_fenced),
    ];
    let mut values: Values = values.into_iter().map(|(key, value)| (key.to_owned(), value.to_string())).collect_by_insert();
    if !exclude.is_empty() {
        values.insert("exclude".to_owned(), exclude.clone());
    }
    replace(image, &resource(LINK, &link.name), &values)
}

/// `None` if the topic does not belong to `link` any more.
pub(super) fn note_record(image: &Image, link: &str, note: CopyNote) -> Option<Record> {
    let (topic, name, value) = match note {
        CopyNote::Diverged { topic, partition, cause } => {
            (topic, format!("diverged.{partition}"), Some(cause[..cause.floor_char_boundary(MAX_TEXT)].to_owned()))
        }
        CopyNote::Checkpoint { topic, checkpoint } => {
            (topic, CHECKPOINT.to_owned(), checkpoint.map(|it| format!("{} {}", it.at, it.end_sum)))
        }
    };
    let id = image.topic(&topic)?.id;
    (image.link_of(id) == Some(link)).then(|| Record::Config { resource: topic_resource(id), name, value })
}

pub(super) fn connection_records(image: &Image, name: &str, connection: &LinkConnection) -> Vec<Record> {
    replace(image, &resource(CONNECTION, name), &pieces("secret", &connection.0))
}

/// Divides `text` into values whose keys begin with `prefix` and sort in its order.
pub(super) fn pieces(prefix: &str, mut text: &str) -> Values {
    let mut pieces = Values::new();
    while !text.is_empty() {
        let (piece, later) = text.split_at(text.floor_char_boundary(MAX_TEXT));
        pieces.insert(format!("{prefix}.{:04}", pieces.len()), piece.to_owned());
        text = later;
    }
    pieces
}

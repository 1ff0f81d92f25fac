//! Creates the copies of a source's topics, and keeps their partitions, leader epochs and options in line with the source.

use milena_config::settings::Settings;
use milena_config::topic_config;
use milena_config::transfer::{Copier, Platform};
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use super::stored::{self, Values};
use super::{Link, LinkNotice, LinkNoticeKind, LinkedTopic};
use crate::metadata::configs::MAX_TEXT;
use crate::metadata::snapshot::registration;
use crate::metadata::tiering::tiered_by_default;
use crate::metadata::topics::MAX_PARTITIONS;
use crate::metadata::{
    ConfigResource, ConfigSetting, CreateTopic, GrowTopic, Image, Metadata, Partition, PartitionRegistration, Record, is_internal,
};
use crate::types::{LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId};

/// How far a copy's leader epoch is raised above the source's, so that most elections there need no change here.
const EPOCH_HEADROOM: i32 = 10;
/// These decide which records a topic accepts and keeps. They are always set on the copy, because the brokers here may have other defaults
/// than the source, and than the controller.
const DATA_OPTIONS: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    TIMESTAMP_LIMITS[0],
    TIMESTAMP_LIMITS[1],
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
/// Up to Kafka 3.9, it stands for each of the [`TIMESTAMP_LIMITS`] that is absent or unlimited.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// A topic as the source describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTopic {
    pub name: String,
    /// Zero if the source has no topic IDs.
    pub id: [u8; 16],
    pub replication_factor: usize,
    /// One for each partition.
    pub leader_epochs: Vec<i32>,
    /// `None` if they could not be read. The topic is not created without them.
    pub options: Option<Vec<SourceOption>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceOption {
    pub name: String,
    pub value: String,
    /// It is set on the topic, not inherited from the brokers.
    pub is_override: bool,
}

impl SourceOption {
    /// Whether the controller needs to see it.
    pub fn is_relevant(&self) -> bool {
        self.is_override || DATA_OPTIONS.contains(&self.name.as_str()) || self.name == TIMESTAMP_DIFFERENCE
    }
}

/// The options that a copy gets, under the names of Kafka 4.
fn effective(options: &[SourceOption]) -> Values {
    let is_copied = |option: &&SourceOption| option.is_relevant() && is_copied_option(&option.name);
    let mut values: Values = options.iter().filter(is_copied).map(|option| (option.name.clone(), option.value.clone())).collect_by_insert();
    if let Some(difference) = values.remove(TIMESTAMP_DIFFERENCE) {
        for name in TIMESTAMP_LIMITS {
            if values.get(name).is_none_or(|limit| limit.parse() == Ok(i64::MAX)) {
                values.insert(name.to_owned(), difference.clone());
            }
        }
    }
    values
}

/// Whether a link sets the option on its topics.
pub(in crate::metadata) fn is_copied_option(name: &str) -> bool {
    !Copier::Link.leaves_out(Platform::Kafka, name)
}

/// The entry that is being built.
struct Copying<'a> {
    metadata: &'a Metadata,
    link: &'a Link,
    settings: Settings,
    /// The image with `records` applied.
    image: Image,
    records: Vec<Record>,
    notices: Vec<LinkNotice>,
    /// How many more partitions the entry may create. The next step creates the rest.
    budget: i64,
    random: u64,
}

impl Metadata {
    pub(super) fn copy_topics(&self, link: &Link, topics: &[SourceTopic], random: u64) -> (Vec<Record>, Vec<LinkNotice>) {
        let (settings, image, linked) = (self.cluster_settings(), self.image.clone(), self.image.linked_topics(&link.name));
        let mut copying =
            Copying { metadata: self, link, settings, image, records: Vec::new(), notices: Vec::new(), budget: MAX_PARTITIONS, random };
        for source in topics.iter().filter(|source| !source.leader_epochs.is_empty() && !is_internal(&source.name)) {
            let found = linked.binary_search_by(|linked| (*linked.topic.name).cmp(&source.name)).ok().map(|place| &linked[place]);
            let copied = match found {
                Some(linked) => copying.update(linked, source),
                None => copying.create(source),
            };
            if let Err(message) = copied {
                copying.notice(LinkNoticeKind::Topic, source, message);
            }
        }
        (copying.records, copying.notices)
    }
}

impl Copying<'_> {
    fn create(&mut self, source: &SourceTopic) -> Result<(), String> {
        if self.image.topic(&source.name).is_some() {
            return Err("it is not linked, because a topic of that name exists here".to_owned());
        }
        if source.options.is_none() || self.budget == 0 {
            return Ok(());
        }
        let (topic_id, count) = (self.topic_id(source), self.affordable(source.leader_epochs.len()));
        let wanted = source.replication_factor.max(self.metadata.default_replication_factor().unsigned_abs().into());
        let replication_factor = i16::try_from(wanted.min(self.image.brokers().count())).unwrap_or(i16::MAX);
        let policy = source.options.iter().flatten().filter(|option| option.name == "cleanup.policy");
        let configs = policy.map(|option| ConfigSetting { name: option.name.clone(), value: Some(option.value.clone()) }).collect();
        let ask =
            CreateTopic { name: source.name.clone(), topic_id, num_partitions: count, replication_factor, assignments: vec![], configs };
        let ask = tiered_by_default(&ask, &self.settings).unwrap_or(CreateTopic { configs: vec![], ..ask });
        let ask = self.metadata.with_default_durability(ask, &self.settings);
        let created = self.metadata.create_topic(&self.image, &ask, &self.settings, self.placement_start(), self.budget);
        let (_, records) = created.map_err(|error| format!("it cannot be created: {error}"))?;
        let resource = stored::topic_resource(topic_id);
        self.push([stored::set(&resource, "link", &self.link.name), stored::set(&resource, "source.id", stored::hex(TopicId(source.id)))]);
        self.push_partitions(source, records);
        self.copy_options(source);
        Ok(())
    }

    fn update(&mut self, linked: &LinkedTopic, source: &SourceTopic) -> Result<(), String> {
        // A source that has gained topic IDs by an upgrade is compared by leader epochs, as before.
        if linked.source_id != TopicId::NONE && linked.source_id != TopicId(source.id) {
            return Ok(());
        }
        let topic = &linked.topic;
        let behind = topic.partitions.iter().zip(&source.leader_epochs).filter(|((_, own), theirs)| own.leader_epoch.get() <= **theirs);
        self.push(behind.filter_map(|((index, own), theirs)| raised(topic.id, *index, own, above(*theirs))));
        self.copy_options(source);
        let added = self.affordable(source.leader_epochs.len().saturating_sub(topic.partitions.size()));
        if added > 0 {
            let count = i32::try_from(topic.partitions.size()).unwrap_or(i32::MAX).saturating_add(added);
            let ask = GrowTopic { name: source.name.clone(), count, assignments: None };
            let grown = self.metadata.grow(&ask, self.placement_start(), self.budget, None);
            self.push_partitions(source, grown.map_err(|error| format!("its new partitions cannot be created: {error}"))?);
        }
        Ok(())
    }

    fn copy_options(&mut self, source: &SourceTopic) {
        let Some(options) = &source.options else { return };
        let mut new = self.image.topic_configs(&source.name).map(|own| Values::clone(own)).unwrap_or_default();
        new.retain(|name, _| !is_copied_option(name));
        for (name, mut value) in effective(options) {
            if name == "cleanup.policy" && value.contains("compact") && milena_config::tiering::is_enabled(&new) {
                let reason = "a tiered topic cannot be compacted; save the records that only this copy has, delete the topic here, and the link copies it again";
                self.notice(LinkNoticeKind::Option, source, format!("{name} is not copied: {reason}"));
                "delete".clone_into(&mut value);
            }
            match topic_config::check([(name.as_str(), Some(value.as_str()))], &self.settings).into_iter().next() {
                None if value.len() <= MAX_TEXT => drop(new.insert(name, value)),
                None => self.notice(LinkNoticeKind::Option, source, format!("{name} is not copied: its value is too long")),
                Some(fault) => self.notice(LinkNoticeKind::Option, source, format!("{name} is not copied: {fault}")),
            }
        }
        self.push(stored::replace(&self.image, &ConfigResource::topic(&source.name), &new));
    }

    /// The source's ID if it is safe to use here (K5), else a new one.
    fn topic_id(&self, source: &SourceTopic) -> TopicId {
        let theirs = TopicId(source.id);
        let is_free = self.image.topic_or_held(theirs).is_none() && !self.image.was_linked(theirs);
        if self.link.spec.keeps_topic_ids && u128::from_be_bytes(source.id) > 1 && is_free {
            return theirs;
        }
        let mut id = XxHash3_128::oneshot_with_seed(self.random, source.name.as_bytes()).to_be_bytes();
        // Neither reserved, nor written with a leading dash in base64.
        id[0] = id[0] & 0x7f | 0x40;
        TopicId(id)
    }

    fn affordable(&self, partitions: usize) -> i32 {
        i32::try_from(i64::try_from(partitions).unwrap_or(i64::MAX).min(self.budget)).expect("within the budget")
    }

    fn placement_start(&self) -> u64 {
        self.random.wrapping_add((MAX_PARTITIONS - self.budget).unsigned_abs())
    }

    fn push_partitions(&mut self, source: &SourceTopic, mut records: Vec<Record>) {
        for record in &mut records {
            if let Record::Partition(partition) = record {
                let theirs = usize::try_from(partition.index.get()).ok().and_then(|index| source.leader_epochs.get(index));
                partition.leader_epoch = above(theirs.copied().unwrap_or(0));
                self.budget -= 1;
            }
        }
        self.push(records);
    }

    fn push(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.image.apply(&record);
            self.records.push(record);
        }
    }

    fn notice(&mut self, kind: LinkNoticeKind, source: &SourceTopic, message: String) {
        self.notices.push(LinkNotice { kind, subject: source.name.clone(), message: format!("topic {}: {message}", source.name) });
    }
}

fn above(source_epoch: i32) -> LeaderEpoch {
    LeaderEpoch(source_epoch.max(0).saturating_add(EPOCH_HEADROOM))
}

/// Registers a partition again with a higher leader epoch, because a change can only add 1. `None` if it has that epoch already.
pub(super) fn raised(topic: TopicId, index: PartitionIndex, partition: &Partition, leader_epoch: LeaderEpoch) -> Option<Record> {
    let epoch = PartitionEpoch(partition.epoch.get().saturating_add(1));
    (leader_epoch > partition.leader_epoch)
        .then(|| Record::Partition(PartitionRegistration { leader_epoch, epoch, ..registration(topic, index, partition) }))
}

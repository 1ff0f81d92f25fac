//! The metadata that a cluster keeps in its object store, and how a new cluster takes it over.
//!
//! ```text
//! body (`tier/sealed`, "milenab1"):  one metadata entry (`record/codec`)
//! ```
//!
//! A backup has topics with their IDs and options, remembered deletions, cluster-wide and group options, ACLs, quotas, SCRAM credentials
//! the next producer ID, and the brokers' defaults for retention. It has no brokers,
//! options of single brokers, links or delegation tokens.

use milena_config::TopicConfig;
use milena_config::dynamic::MANAGED;
use serde::{Deserialize, Serialize};

use crate::metadata::record::{decode_entry, encode_entry};
use crate::metadata::restore::{EPOCH_MARGIN, PRODUCER_ID_MARGIN};
use crate::metadata::topics::MAX_PARTITIONS;
use crate::metadata::{ConfigKind, ConfigResource, CreateTopic, Image, Metadata, PartitionRegistration, Record, Reply, Topic, is_internal};
use crate::tier::sealed::{seal, unseal};
use crate::types::{BrokerId, LeaderEpoch, ProducerId};

const MAGIC: [u8; 8] = *b"milenab1";
const RECORDS_PER_REQUEST: usize = 500;
/// Its records are not backed up, so the new cluster creates its own.
const TRANSACTION_STATE: &str = "__transaction_state";

/// Adds a part of a backup to the metadata. Repeating it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreBackup {
    entry: Vec<u8>,
}

impl Image {
    /// The contents of a backup object. They change with leader epochs, but not with ISRs or registrations.
    pub fn to_backup(&self) -> Option<Vec<u8>> {
        let defaults =
            self.records().filter(|record| matches!(record, Record::Config { resource, .. } if *resource == defaults_resource()));
        let topics = defaults.chain(self.backed_up_topics().flat_map(|topic| self.topic_records(topic)));
        Some(seal(MAGIC, &encode_entry(&self.shared_records().chain(topics).collect::<Vec<_>>()).ok()?))
    }

    /// This image with the effective `defaults` of its topics, for [`Image::pin_defaults`].
    pub fn with_defaults(&self, defaults: &TopicConfig) -> Self {
        let mut image = self.clone();
        for (name, value) in deleting_options(defaults) {
            image.apply(&Record::Config { resource: defaults_resource(), name: name.to_owned(), value: Some(value) });
        }
        image
    }

    /// Makes each default of this backup that differs from `defaults` an option of the user topics that rely on it. Otherwise a
    /// shorter retention would delete the restored records. Returns each topic with the `NAME=VALUE` that it got.
    ///
    /// If `is_whole`, the cluster-wide options are restored too, and need no such help.
    pub fn pin_defaults(&mut self, defaults: &TopicConfig, is_whole: bool) -> Vec<(String, String)> {
        let (stored, mut pinned) = (self.configs(&defaults_resource()).cloned().unwrap_or_default(), Vec::new());
        let topics: Vec<String> = self.topics().map(|topic| topic.name.to_string()).filter(|name| !is_internal(name)).collect();
        for (name, current) in deleting_options(defaults) {
            let is_shared = is_whole && self.configs(&ConfigResource::cluster()).is_some_and(|it| it.contains_key(&format!("log.{name}")));
            let Some(value) = stored.get(name).filter(|value| **value != current && !is_shared) else { continue };
            for topic in &topics {
                if self.topic_configs(topic).is_none_or(|options| !options.contains_key(name)) {
                    self.apply(&Record::Config {
                        resource: ConfigResource::topic(topic),
                        name: name.to_owned(),
                        value: Some(value.clone()),
                    });
                    pinned.push((topic.clone(), format!("{name}={value}")));
                }
            }
        }
        pinned
    }

    /// `None` if the object is corrupt.
    pub fn from_backup(bytes: &[u8]) -> Option<Self> {
        Self::from_entry(unseal(MAGIC, bytes)?)
    }

    fn from_entry(entry: &[u8]) -> Option<Self> {
        let mut image = Self::default();
        decode_entry(entry).ok()?.iter().for_each(|record| image.apply(record));
        Some(image)
    }

    /// The topics that a backup of this image has, internal ones first.
    pub fn backed_up_topics(&self) -> impl Iterator<Item = &Topic> {
        let topics = |internal: bool| self.topics().filter(move |topic| is_internal(&topic.name) == internal);
        topics(true).chain(topics(false)).map(AsRef::as_ref).filter(|topic| &*topic.name != TRANSACTION_STATE)
    }

    /// This backup without anything but the topic `name`, its options, and the producer IDs that its records may have.
    pub fn with_only_topic(&self, name: &str) -> Option<Self> {
        let topic = self.backed_up_topics().find(|topic| &*topic.name == name && !is_internal(name))?;
        let (mut image, ids) = (Self::default(), self.shared_records().filter(|record| matches!(record, Record::ProducerIds { .. })));
        ids.chain(self.topic_records(topic)).for_each(|record| image.apply(&record));
        Some(image)
    }

    /// The requests that restore this backup, in order. Access control comes before the topics that it protects.
    pub fn restore_requests(&self) -> Option<Vec<RestoreBackup>> {
        let shared: Vec<Record> = self.shared_records().collect();
        let parts =
            shared.chunks(RECORDS_PER_REQUEST).map(<[Record]>::to_vec).chain(self.backed_up_topics().map(|it| self.topic_records(it)));
        parts.map(|records| Some(RestoreBackup { entry: encode_entry(&records).ok()? })).collect()
    }

    fn shared_records(&self) -> impl Iterator<Item = Record> {
        self.records().filter(|record| match record {
            Record::Config { resource, name, .. } => match resource.kind {
                ConfigKind::Broker => *resource == ConfigResource::cluster() && !MANAGED.contains(&name.as_str()),
                ConfigKind::Group | ConfigKind::ClientMetrics => true,
                ConfigKind::Topic => false,
            },
            Record::RemoveTopic { .. }
            | Record::Acl { .. }
            | Record::ClientQuota { .. }
            | Record::Scram { .. }
            | Record::ProducerIds { .. } => true,
            Record::RegisterBroker(_) | Record::UnregisterBroker { .. } | Record::BrokerChange(_) | Record::FeatureLevel { .. } => false,
            Record::Topic { .. } | Record::Partition(_) | Record::PartitionChange(_) | Record::NoOp => false,
            Record::DelegationToken(_) | Record::RemoveDelegationToken { .. } => false,
        })
    }

    fn topic_records(&self, topic: &Topic) -> Vec<Record> {
        let mut records = vec![Record::Topic { name: topic.name.to_string(), topic_id: topic.id }];
        let options = self.topic_configs(&topic.name).into_iter().flat_map(|options| options.iter());
        records.extend(options.filter(|(name, _)| !name.ends_with(".throttled.replicas")).map(|(name, value)| Record::Config {
            resource: ConfigResource::topic(&topic.name),
            name: name.clone(),
            value: Some(value.clone()),
        }));
        records.extend(topic.partitions.iter().map(|(index, partition)| {
            let replicas = partition.replicas.iter().copied().zip(partition.directories.iter().copied());
            let replicas: Vec<_> = replicas.filter(|(id, _)| !partition.removing.contains(id)).collect();
            let isr = replicas.iter().map(|(id, _)| *id).collect();
            Record::Partition(PartitionRegistration {
                leader_epoch: partition.leader_epoch,
                ..PartitionRegistration::new(topic.id, *index, replicas, isr)
            })
        }));
        records
    }
}

/// It exists only in backups.
fn defaults_resource() -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: "topic-defaults".to_owned() }
}

fn deleting_options(config: &TopicConfig) -> [(&'static str, String); 3] {
    let policies = [("compact", config.cleanup_policy.compact), ("delete", config.cleanup_policy.delete)];
    let policy: Vec<&str> = policies.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect();
    let limit = |limit: Option<i64>| limit.unwrap_or(-1).to_string();
    [("cleanup.policy", policy.join(",")), ("retention.bytes", limit(config.retention_bytes)), ("retention.ms", limit(config.retention_ms))]
}

impl Metadata {
    pub(super) fn restore_backup(&self, ask: &RestoreBackup) -> (Vec<Record>, Reply) {
        let restore = || {
            let backup = Image::from_entry(&ask.entry).ok_or("the request is corrupt")?;
            let mut records: Vec<Record> = backup.shared_records().filter_map(|record| self.unless_known(record)).collect();
            for topic in backup.topics().filter(|topic| self.image.topic_by_id(topic.id).is_none() && !self.image.is_deleted(topic.id)) {
                records.extend(self.restored_from(&backup, topic).map_err(|error| format!("topic {}: {error}", topic.name))?);
            }
            Ok(records)
        };
        match restore() {
            Ok(records) => (self.with_partition_changes(records), Reply::RestoreBackup(Ok(()))),
            Err(message) => (Vec::new(), Reply::RestoreBackup(Err(message))),
        }
    }

    /// The new cluster keeps its own credentials, because its nodes log in with them.
    fn unless_known(&self, record: Record) -> Option<Record> {
        match record {
            Record::Scram { ref user, .. } if self.image.scram_credential(user).is_some() => None,
            Record::Acl { acl: Some(ref acl), .. } if self.image.acls().contains(acl) => None,
            Record::RemoveTopic { topic_id } if self.image.topic_by_id(topic_id).is_some() => None,
            Record::ProducerIds { next, .. } => {
                let next = ProducerId(next.get().saturating_add(PRODUCER_ID_MARGIN));
                (next > self.image.next_producer_id()).then_some(Record::ProducerIds { broker: BrokerId(-1), broker_epoch: -1, next })
            }
            record => Some(record),
        }
    }

    /// The lost cluster may have used later epochs than its backup shows, so they jump ahead.
    fn restored_from(&self, backup: &Image, topic: &Topic) -> Result<Vec<Record>, String> {
        let replicas = topic.partitions.values().map(|partition| partition.replicas.len()).min().unwrap_or(1);
        let ask = CreateTopic {
            name: topic.name.to_string(),
            topic_id: topic.id,
            num_partitions: i32::try_from(topic.partitions.size()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            assignments: Vec::new(),
            configs: Vec::new(),
        };
        let created = self.create_topic(
            &self.image,
            &ask,
            &self.cluster_settings(),
            topic.id.0[15].into(),
            MAX_PARTITIONS.max(ask.num_partitions.into()),
        );
        let (_, mut records) = created.map_err(|error| error.to_string())?;
        for record in &mut records {
            if let Record::Partition(partition) = record {
                let earlier = topic.partitions.get(&partition.index).map_or(0, |it| it.leader_epoch.get());
                partition.leader_epoch = LeaderEpoch(earlier.saturating_add(EPOCH_MARGIN));
            }
        }
        records.extend(backup.topic_records(topic).into_iter().filter(|record| matches!(record, Record::Config { .. })));
        let options = backup.topic_configs(&topic.name).cloned().unwrap_or_default();
        super::tiering::check_change(&topic.name, &Default::default(), &options).map_err(|error| error.to_string())?;
        records.extend(self.open_topic_gates(&self.image, &Default::default(), &options).map_err(|error| error.to_string())?);
        Ok(records)
    }
}

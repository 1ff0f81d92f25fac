//! The metadata that a cluster keeps in its object store, and how a new cluster takes it over.
//!
//! ```text
//! body (`tier/sealed`, "milenab1"):  one metadata entry (`record/codec`)
//! ```
//!
//! A backup has topics with their IDs and options, remembered deletions, cluster-wide and group options, ACLs, quotas, SCRAM credentials
//! the next producer ID, the brokers' defaults for retention, and the time of its creation. It has no brokers, options of single brokers,
//! links or delegation tokens.

use std::collections::BTreeSet;

use milena_config::TopicConfig;
use milena_config::dynamic::MANAGED;
use milena_config::group_config::is_work_queue;
use milena_config::topic::RETENTION_PAUSED_UNTIL_MS;
use milena_config::topic_config::Overrides;
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};

use crate::journal::Key;
use crate::metadata::record::{decode_entry, encode_entry};
use crate::metadata::restore::{EPOCH_MARGIN, PRODUCER_ID_MARGIN};
use crate::metadata::topics::MAX_PARTITIONS;
use crate::metadata::{ConfigKind, ConfigResource, CreateTopic, Image, Metadata, PartitionRegistration, Record, Reply, Topic, is_internal};
use crate::tier::sealed::{seal, unseal};
use crate::types::{BrokerId, LeaderEpoch, ProducerId, Timestamp, TopicId};

const MAGIC: [u8; 8] = *b"milenab1";
const RECORDS_PER_REQUEST: usize = 500;
/// Its records are not backed up, so the new cluster creates its own.
const TRANSACTION_STATE: &str = "__transaction_state";
/// Stored among the defaults, where earlier releases ignore it.
const WRITTEN_AT: &str = "written.at";

/// Adds a part of a backup to the metadata. Repeating it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreBackup {
    entry: Vec<u8>,
    /// An empty topic with the name of the restored one, which is deleted in the same entry.
    #[serde(default)]
    replaced: Option<[u8; 16]>,
}

impl Image {
    /// The contents of a backup object. They change with leader epochs, but not with ISRs or registrations.
    ///
    /// A held topic counts as deleted, so a restore does not bring it back.
    pub fn to_backup(&self) -> Option<Vec<u8>> {
        if self.has_held_topics() {
            let mut purged = self.clone();
            self.held_topics().iter().for_each(|topic| purged.apply(&Record::RemoveTopic { topic_id: topic.id }));
            return purged.to_backup();
        }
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

    /// This image with the time at which it is backed up.
    pub fn stamped(&self, time: Option<Timestamp>) -> Self {
        let mut image = self.clone();
        image.apply(&Record::Config {
            resource: defaults_resource(),
            name: WRITTEN_AT.to_owned(),
            value: time.map(|it| it.get().to_string()),
        });
        image
    }

    /// When this backup was written. `None` for one of release 0.3.0.
    pub fn written_at(&self) -> Option<Timestamp> {
        self.configs(&defaults_resource())?.get(WRITTEN_AT)?.parse().ok().map(Timestamp)
    }

    /// The options of a topic in this backup, with the defaults for retention and compaction that it relied on.
    pub fn backed_up_options(&self, topic: &str) -> Overrides {
        let defaults = self.configs(&defaults_resource()).filter(|_| !is_internal(topic));
        let all = defaults.into_iter().chain(self.topic_configs(topic)).flat_map(|options| options.iter());
        all.filter(|(name, _)| *name != WRITTEN_AT).map(|(name, value)| (name.clone(), value.clone())).collect_by_insert()
    }

    /// Keeps retention from deleting the records of `topic` before `until`.
    pub fn pause_retention(&mut self, topic: &str, until: Timestamp) {
        let name = RETENTION_PAUSED_UNTIL_MS.row.name.to_owned();
        self.apply(&Record::Config { resource: ConfigResource::topic(topic), name, value: Some(until.get().to_string()) });
    }

    /// Raises the leader epochs in this backup to the latest ones that are known from elsewhere.
    pub fn raise_leader_epochs(&mut self, latest: impl Fn(Key) -> Option<LeaderEpoch>) {
        let mut raised = Vec::new();
        for topic in self.topics_with_held() {
            for (index, partition) in &topic.partitions {
                let later = latest(Key { topic: topic.id, partition: *index }).filter(|epoch| *epoch > partition.leader_epoch);
                let registration = super::snapshot::registration(topic.id, *index, partition);
                raised.extend(later.map(|leader_epoch| Record::Partition(PartitionRegistration { leader_epoch, ..registration })));
            }
        }
        raised.iter().for_each(|record| self.apply(record));
    }

    /// Describes each item of `backup` that this image lacks or has with another value. A user may have other credentials.
    pub fn differences_from(&self, backup: &Self, is_compared: impl Fn(TopicId) -> bool) -> Vec<String> {
        let topics = backup.backed_up_topics().filter(|topic| is_compared(topic.id)).flat_map(|topic| backup.topic_records(topic));
        backup.shared_records().chain(topics).filter_map(|record| self.difference(backup, &record)).collect()
    }

    fn difference(&self, backup: &Self, record: &Record) -> Option<String> {
        match record {
            Record::Topic { name, topic_id } => {
                let partitions = |image: &Self| image.topic_or_held(*topic_id).map(|topic| topic.partitions.size());
                (partitions(self) < partitions(backup)).then(|| format!("topic {name} or some of its partitions"))
            }
            Record::Config { resource, name, value } => {
                let is_equal = self.configs(resource).and_then(|options| options.get(name)) == value.as_ref();
                (!is_equal).then(|| format!("the option {name} of {:?} {:?}", resource.kind, resource.name))
            }
            Record::Acl { acl: Some(acl), .. } => (!self.acls().contains(acl)).then(|| format!("the ACL {acl:?}")),
            Record::ClientQuota { entity, .. } => {
                let mut quotas = backup.client_quotas(entity).into_iter().flat_map(|quotas| quotas.iter());
                let differs = quotas.any(|(name, value)| self.client_quotas(entity).and_then(|own| own.get(name)) != Some(value));
                differs.then(|| format!("the quotas of {entity:?}"))
            }
            Record::Scram { user, .. } => (!self.has_user(&user.name)).then(|| format!("the user {:?}", user.name)),
            _ => None,
        }
    }

    /// Makes each default of this backup that differs from `defaults` an option of the user topics that rely on it. Otherwise a
    /// shorter retention would delete the restored records. Returns each topic with the `NAME=VALUE` that it got.
    ///
    /// If `is_whole`, the cluster-wide options are restored too, and need no such help.
    pub fn pin_defaults(&mut self, defaults: &TopicConfig, is_whole: bool) -> Vec<(String, String)> {
        let (stored, mut pinned) = (self.configs(&defaults_resource()).cloned().unwrap_or_default(), Vec::new());
        let topics: Vec<String> = self.topics_with_held().map(|topic| topic.name.to_string()).filter(|name| !is_internal(name)).collect();
        for (name, current) in deleting_options(defaults) {
            let synonyms = [format!("log.{name}"), format!("log.cleaner.{name}")];
            let shared = self.configs(&ConfigResource::cluster()).filter(|_| is_whole);
            let is_shared = shared.is_some_and(|options| synonyms.iter().any(|synonym| options.contains_key(synonym)));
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
        let topics = |internal: bool| self.topics_with_held().filter(move |topic| is_internal(&topic.name) == internal);
        topics(true)
            .chain(topics(false))
            .map(AsRef::as_ref)
            .filter(|topic| ![TRANSACTION_STATE, super::AUDIT_TOPIC].contains(&&*topic.name))
    }

    /// This backup without anything but the topic `name`, its options, and the producer IDs that its records may have.
    pub fn with_only_topic(&self, name: &str) -> Option<Self> {
        let topic = self.backed_up_topics().find(|topic| &*topic.name == name && !is_internal(name))?;
        let (mut image, ids) = (Self::default(), self.shared_records().filter(|record| matches!(record, Record::ProducerIds { .. })));
        ids.chain(self.topic_records(topic)).for_each(|record| image.apply(&record));
        Some(image)
    }

    /// The requests that restore this backup, in order. Access control comes before the topics that it protects. The internal topics
    /// come last, because a coordinator deletes the offsets of the topics that do not exist when it loads.
    pub fn restore_requests(&self) -> Option<Vec<RestoreBackup>> {
        self.restore_requests_replacing(|_| None)
    }

    /// As [`Image::restore_requests`]. `empty_topic` finds the cluster's own topic of a name, if that is empty and may be deleted.
    pub fn restore_requests_replacing(&self, empty_topic: impl Fn(&str) -> Option<TopicId>) -> Option<Vec<RestoreBackup>> {
        let request = |records: &[Record], replaced: Option<TopicId>| {
            Some(RestoreBackup { entry: encode_entry(records).ok()?, replaced: replaced.map(|id| id.0) })
        };
        let (credentials, others): (Vec<_>, Vec<_>) = self.shared_records().partition(|record| matches!(record, Record::Scram { .. }));
        // A user is skipped once it has any credential, so all of its credentials travel together.
        let users: BTreeSet<&str> = self.scram_credentials().map(|(user, _)| user.name.as_str()).collect_by_insert();
        let users: Vec<&str> = users.into_iter().collect();
        let credentials = users.chunks(RECORDS_PER_REQUEST / 2).map(|names| {
            let is_named = |it: &&Record| matches!(it, Record::Scram { user, .. } if names.binary_search(&user.name.as_str()).is_ok());
            request(&credentials.iter().filter(is_named).cloned().collect::<Vec<_>>(), None)
        });
        let others = others.chunks(RECORDS_PER_REQUEST).map(|records| request(records, None));
        let mut topics: Vec<&Topic> = self.backed_up_topics().collect();
        topics.sort_by_key(|topic| is_internal(&topic.name));
        let topics = topics.into_iter().map(|topic| request(&self.topic_records(topic), empty_topic(&topic.name)));
        others.chain(credentials).chain(topics).collect()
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
            Record::DelegationToken(_) | Record::RemoveDelegationToken { .. } | Record::Own(_) => false,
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

fn deleting_options(config: &TopicConfig) -> [(&'static str, String); 5] {
    let policies = [("compact", config.cleanup_policy.compact), ("delete", config.cleanup_policy.delete)];
    let policy: Vec<&str> = policies.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect();
    let limit = |limit: Option<i64>| limit.unwrap_or(-1).to_string();
    [
        ("cleanup.policy", policy.join(",")),
        ("delete.retention.ms", config.delete_retention_ms.to_string()),
        ("min.compaction.lag.ms", config.min_compaction_lag_ms.to_string()),
        ("retention.bytes", limit(config.retention_bytes)),
        ("retention.ms", limit(config.retention_ms)),
    ]
}

impl Metadata {
    pub(super) fn restore_backup(&self, ask: &RestoreBackup) -> (Vec<Record>, Reply) {
        let restore = || {
            let backup = Image::from_entry(&ask.entry).ok_or("the request is corrupt")?;
            let mut records: Vec<Record> = backup.shared_records().filter_map(|record| self.unless_known(record)).collect();
            let gates = self.open_gates_of_restored(&records)?;
            records.splice(0..0, gates);
            for topic in
                backup.topics_with_held().filter(|topic| self.image.topic_or_held(topic.id).is_none() && !self.image.is_deleted(topic.id))
            {
                let mut image = self.image.clone();
                if let Some(own) = self.image.topic(&topic.name).filter(|own| Some(own.id.0) == ask.replaced) {
                    self.image.check_deletable(&own.name).map_err(|error| error.to_string())?;
                    let removal = Record::RemoveTopic { topic_id: own.id };
                    image.apply(&removal);
                    records.push(removal);
                }
                records.extend(self.restored_from(&image, &backup, topic).map_err(|error| format!("topic {}: {error}", topic.name))?);
            }
            Ok(records)
        };
        match restore() {
            Ok(records) => (self.with_partition_changes(records), Reply::RestoreBackup(Ok(()))),
            Err(message) => (Vec::new(), Reply::RestoreBackup(Err(message))),
        }
    }

    fn open_gates_of_restored(&self, records: &[Record]) -> Result<Vec<Record>, String> {
        let mut options = Overrides::new();
        for record in records {
            if let Record::Config { resource: ConfigResource { kind: ConfigKind::Group, .. }, name, value: Some(value) } = record
                && !is_work_queue(&options)
            {
                options.insert(name.clone(), value.clone());
            }
        }
        let work_queues = self.open_group_gate(&self.image, &Overrides::new(), &options).map_err(|error| error.to_string())?;
        Ok(work_queues.into_iter().chain(self.image.subnet_level_for(records)).collect())
    }

    /// The new cluster keeps its own users, because its nodes log in as them. An old password must not return under another mechanism.
    fn unless_known(&self, record: Record) -> Option<Record> {
        match record {
            Record::Scram { ref user, .. } if self.image.has_user(&user.name) => None,
            Record::Acl { acl: Some(ref acl), .. } if self.image.acls().contains(acl) => None,
            Record::RemoveTopic { topic_id } if self.image.topic_or_held(topic_id).is_some() => None,
            Record::ProducerIds { next, .. } => {
                let next = ProducerId(next.get().saturating_add(PRODUCER_ID_MARGIN));
                (next > self.image.next_producer_id()).then_some(Record::ProducerIds { broker: BrokerId(-1), broker_epoch: -1, next })
            }
            record => Some(record),
        }
    }

    /// The lost cluster may have used later epochs than its backup shows, so they jump ahead.
    fn restored_from(&self, image: &Image, backup: &Image, topic: &Topic) -> Result<Vec<Record>, String> {
        let replicas = topic.partitions.values().map(|partition| partition.replicas.len()).min().unwrap_or(1);
        let ask = CreateTopic {
            name: topic.name.to_string(),
            topic_id: topic.id,
            num_partitions: i32::try_from(topic.partitions.size()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            assignments: Vec::new(),
            configs: Vec::new(),
        };
        let created =
            self.create_topic(image, &ask, &self.cluster_settings(), topic.id.0[15].into(), MAX_PARTITIONS.max(ask.num_partitions.into()));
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
        records.extend(self.open_topic_gates(image, &Default::default(), &options).map_err(|error| error.to_string())?);
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::brokers::tests::{step, with_brokers};
    use crate::metadata::{Request, ScramCredential, ScramMechanism, ScramUser};

    fn with_credentials(users: impl IntoIterator<Item = (String, ScramMechanism)>) -> Metadata {
        let mut metadata = with_brokers(&[1]);
        for (name, mechanism) in users {
            let credential = ScramCredential { salt: "a".into(), stored_key: "b".into(), server_key: "c".into(), iterations: 4096 };
            metadata.replay(&Record::Scram { user: ScramUser { name, mechanism }, credential: Some(credential) });
        }
        metadata
    }

    #[test]
    fn the_offsets_are_restored_after_the_topics_that_they_refer_to() {
        let mut backup = Image::default();
        for (number, name) in (1..).zip(["A", "__consumer_offsets", "__share_group_state", "z"]) {
            backup.apply(&Record::Topic { name: name.to_owned(), topic_id: TopicId([number; 16]) });
        }
        let images = backup.restore_requests().unwrap().into_iter().map(|request| Image::from_entry(&request.entry).unwrap());
        let order: Vec<String> = images.filter_map(|image| image.topics_with_held().next().map(|topic| topic.name.to_string())).collect();
        assert_eq!(order, ["A", "z", "__consumer_offsets", "__share_group_state"]);
    }

    #[test]
    fn a_user_gets_all_of_its_old_credentials_or_none() {
        let both = |number: usize| [ScramMechanism::Sha256, ScramMechanism::Sha512].map(|mechanism| (format!("user-{number}"), mechanism));
        let backup = Image::from_backup(&with_credentials((0..600).flat_map(both)).image().to_backup().unwrap()).unwrap();
        let mut metadata = with_credentials([("user-7".to_owned(), ScramMechanism::Sha512)]);
        assert_eq!(metadata.image().differences_from(&backup, |_| true).len(), 2 * 599);
        for request in backup.restore_requests().unwrap() {
            step(&mut metadata, Request::RestoreBackup(request));
        }
        assert_eq!(metadata.image().scram_credentials().count(), 2 * 599 + 1);
        assert_eq!(metadata.image().differences_from(&backup, |_| true), Vec::<String>::new());
    }
}

//! Converts an image to the records of a snapshot, and derives what changed between two images.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_support::CollectByInsert;

use crate::metadata::{Delta, Image, OwnRecord, Partition, PartitionRegistration, Record, RecoveryState, Topic};
use crate::types::{BrokerId, PartitionIndex, TopicId};

impl Image {
    /// Records that rebuild this image when applied in order to an empty one.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let features = self.features().map(|(name, level)| Record::FeatureLevel { name: name.to_owned(), level });
        let brokers = self.brokers().map(|broker| Record::RegisterBroker(broker.as_ref().clone()));
        // Earlier releases ignore the deletion of a topic that they do not know.
        let deletions = self.deletions().map(|topic_id| Record::RemoveTopic { topic_id });
        let topics = self.topics_with_held().flat_map(|topic| {
            let partitions = topic.partitions.iter().flat_map(|(index, partition)| {
                let current = registration(topic.id, *index, partition);
                // The current record replaces this one, which restores the epoch of the last unclean election in a form that every release reads.
                let unclean = |leader_epoch| PartitionRegistration { leader_epoch, recovery: RecoveryState::Recovering, ..current.clone() };
                self.unclean_epoch(topic.id, *index).map(unclean).into_iter().chain([current]).map(Record::Partition)
            });
            let label = topic.has_label().then(|| Record::Own(OwnRecord::TopicLabel(topic.label())));
            std::iter::once(Record::Topic { name: topic.name.to_string(), topic_id: topic.id }).chain(label).chain(partitions)
        });
        let acls = self.acls().iter().map(|(id, acl)| Record::Acl { id, acl: Some(acl.as_ref().clone()) });
        let configs = self.all_configs().flat_map(|(resource, settings)| {
            settings.iter().map(|(name, value)| Record::Config {
                resource: resource.clone(),
                name: name.clone(),
                value: Some(value.clone()),
            })
        });
        let quotas = self.all_client_quotas().flat_map(|(entity, quotas)| {
            quotas.iter().map(|(key, value)| Record::ClientQuota { entity: entity.clone(), key: key.clone(), value: Some(*value) })
        });
        let credentials = self
            .scram_credentials()
            .map(|(user, credential)| Record::Scram { user: user.clone(), credential: Some(credential.as_ref().clone()) });
        let credentials = credentials.chain(self.delegation_tokens().cloned().map(Record::DelegationToken));
        let producer_ids = Record::ProducerIds { broker: BrokerId(-1), broker_epoch: -1, next: self.next_producer_id() };
        features
            .chain(brokers)
            .chain(deletions)
            .chain(topics)
            .chain(acls)
            .chain(configs)
            .chain(quotas)
            .chain(credentials)
            .chain([producer_ids])
            .chain(self.outbox().records())
    }
}

pub(super) fn registration(topic_id: TopicId, index: PartitionIndex, partition: &Partition) -> PartitionRegistration {
    let Partition { replicas, directories, isr, removing, adding, leader, recovery, leader_epoch, epoch, elr, last_known_elr, added_at } =
        partition.clone();
    PartitionRegistration {
        topic_id,
        index,
        replicas,
        directories,
        isr,
        removing,
        adding,
        leader,
        recovery,
        leader_epoch,
        epoch,
        elr,
        last_known_elr,
        added_at,
    }
}

impl Delta {
    /// What differs between `old` and the later image `new`, where a removed topic is any that `new` lacks; see [`Image::is_deleted`].
    pub fn between(old: &Image, new: &Image) -> Self {
        let changed = |topic: &Arc<Topic>| {
            let before = old.topic_or_held(topic.id);
            if before.is_some_and(|before| Arc::ptr_eq(before, topic)) {
                return None;
            }
            let differs = |index: &&PartitionIndex| before.and_then(|before| before.partitions.get(index)) != topic.partitions.get(index);
            let partitions: BTreeSet<PartitionIndex> = topic.partitions.keys().filter(differs).copied().collect_by_insert();
            (before.is_none() || !partitions.is_empty()).then_some((topic.id, partitions))
        };
        let removed = old.topics_with_held().filter(|topic| new.topic_or_held(topic.id).is_none());
        let renamed = old.topics_with_held().filter(|topic| new.topic_or_held(topic.id).is_some_and(|now| now.name != topic.name));
        let brokers = old.brokers().chain(new.brokers()).map(|broker| broker.id);
        let resources = old.all_configs().chain(new.all_configs()).map(|(resource, _)| resource);
        Self {
            topics: new.topics_with_held().filter_map(changed).collect_by_insert(),
            removed: removed.map(|topic| (topic.id, Arc::clone(topic))).collect_by_insert(),
            renamed: renamed.map(|topic| (topic.id, Arc::clone(topic))).collect_by_insert(),
            brokers: brokers.filter(|id| old.broker(*id) != new.broker(*id)).collect_by_insert(),
            configs: resources.filter(|resource| old.configs(resource) != new.configs(resource)).cloned().collect_by_insert(),
            features: !old.features().eq(new.features()),
            deleted_users: old
                .scram_credentials()
                .map(|(user, _)| &user.name)
                .filter(|name| !new.has_user(name))
                .cloned()
                .collect_by_insert(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ConfigResource, DirectoryId, PartitionChange, decode_entry, encode_entry};
    use crate::types::ProducerId;

    fn topic(name: &str, id: u8) -> [Record; 3] {
        let (topic_id, replicas) = (TopicId([id; 16]), vec![(BrokerId(1), DirectoryId([9; 16])), (BrokerId(2), DirectoryId::UNASSIGNED)]);
        let partition =
            |index| Record::Partition(PartitionRegistration::new(topic_id, PartitionIndex(index), replicas.clone(), vec![BrokerId(1)]));
        [Record::Topic { name: name.to_owned(), topic_id }, partition(0), partition(1)]
    }

    fn setting(topic: &str, value: Option<&str>) -> Record {
        Record::Config { resource: ConfigResource::topic(topic), name: "retention.ms".to_owned(), value: value.map(ToOwned::to_owned) }
    }

    #[test]
    fn a_snapshot_rebuilds_the_image_and_yields_the_same_delta_as_the_log() {
        let mut old = Image::default();
        [topic("kept", 1), topic("changed", 2), topic("replaced", 3)].iter().flatten().for_each(|record| old.apply(record));
        old.apply(&setting("kept", Some("1")));
        let change = PartitionChange { topic_id: TopicId([2; 16]), leader: Some(None), elr: Some(vec![BrokerId(2)]), ..Default::default() };
        let later = [
            Record::PartitionChange(change),
            Record::RemoveTopic { topic_id: TopicId([3; 16]) },
            setting("kept", None),
            setting("changed", Some("2")),
            Record::FeatureLevel { name: "group.version".to_owned(), level: 1 },
            Record::ProducerIds { broker: BrokerId(1), broker_epoch: 1, next: ProducerId(2000) },
        ];
        let (mut new, mut delta) = (old.clone(), Delta::default());
        later.iter().chain(&topic("replaced", 4)).for_each(|record| delta.apply(&mut new, record));

        let bytes = encode_entry(&new.records().collect::<Vec<_>>()).expect("encodable");
        let mut rebuilt = Image::default();
        decode_entry(&bytes).expect("intact").iter().for_each(|record| rebuilt.apply(record));
        assert_eq!(rebuilt, new);
        assert_eq!(Delta::between(&old, &rebuilt), delta);
        assert!(Delta::between(&new, &rebuilt).is_empty());
    }
}

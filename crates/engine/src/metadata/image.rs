//! The sum of the facts: an immutable snapshot that every room may hold and read without a lock.
//!
//! Maps are persistent (`rpds`) and values shared, so that a clone costs a few pointers and an image before a change shares all
//! but the changed with the one after it. `apply` is total: a fact about something that is not there changes nothing, because a
//! fact of another time must not stop a node; that nothing of the sort is decided is what the machine's tests hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_config::dynamic::{LEAVE_ISR, MAINTENANCE};
use milena_config::topic_config::collision_key;
use milena_support::CollectByInsert;
use rpds::{QueueSync, RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::metadata::audit::Outbox;
use crate::metadata::labels::{FormerName, Labels, TopicLabel};
use crate::metadata::record::{
    BrokerChange, BrokerRegistration, DirectoryId, OwnRecord, PartitionChange, PartitionRegistration, Record, RecoveryState,
};
use crate::metadata::{Acls, ConfigKind, ConfigResource, DelegationToken, QuotaEntity, QuotaValue, ScramCredential, ScramUser};
use crate::types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, ProducerId, Timestamp, TopicId};

/// Older deletions are forgotten. A broker that has missed one keeps the topic's directories as strays.
const DELETIONS_KEPT: usize = 10_000;

/// A registered broker.
pub type Broker = BrokerRegistration;

/// Everything the cluster agrees on, after the entry at `offset`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    offset: Offset,
    leader_epoch: LeaderEpoch,
    features: RedBlackTreeMapSync<String, i16>,
    brokers: RedBlackTreeMapSync<BrokerId, Arc<Broker>>,
    topics: RedBlackTreeMapSync<TopicId, Arc<Topic>>,
    topic_ids: RedBlackTreeMapSync<Arc<str>, TopicId>,
    /// Names behind their likeness, so that a new one is held against all others by one look-up.
    topic_likes: RedBlackTreeSetSync<(String, Arc<str>)>,
    acls: Acls,
    configs: RedBlackTreeMapSync<ConfigResource, Arc<BTreeMap<String, String>>>,
    client_quotas: RedBlackTreeMapSync<QuotaEntity, Arc<BTreeMap<String, QuotaValue>>>,
    scram: RedBlackTreeMapSync<ScramUser, Arc<ScramCredential>>,
    tokens: RedBlackTreeMapSync<String, DelegationToken>,
    next_producer_id: ProducerId,
    /// The leader epoch of each partition's last unclean election.
    unclean_epochs: RedBlackTreeMapSync<(TopicId, PartitionIndex), LeaderEpoch>,
    /// Derived from `configs`, because every election consults it.
    in_maintenance: RedBlackTreeSetSync<BrokerId>,
    /// The brokers with `milena.maintenance.leave.isr=true`.
    leaving_isr: RedBlackTreeSetSync<BrokerId>,
    /// The latest deleted topics, oldest first, and the same as a set.
    deletions: QueueSync<TopicId>,
    deleted: RedBlackTreeSetSync<TopicId>,
    labels: Labels,
    outbox: Outbox,
}

/// A topic and its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub name: Arc<str>,
    pub id: TopicId,
    /// By index, without gaps.
    pub partitions: RedBlackTreeMapSync<PartitionIndex, Arc<Partition>>,
    /// Stands for the name in the partitions' directories and in the checkpoint files. It never changes (`labels`).
    pub directory: Arc<str>,
    /// Oldest first.
    pub(super) former: Vec<FormerName>,
    /// When it is purged, if it has been deleted (`undelete`).
    pub held_until: Option<Timestamp>,
}

/// Where a partition lives and who leads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// One for each of `replicas`.
    pub directories: Vec<DirectoryId>,
    pub isr: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    pub recovery: RecoveryState,
    pub leader_epoch: LeaderEpoch,
    pub epoch: PartitionEpoch,
    pub elr: Vec<BrokerId>,
    pub last_known_elr: Vec<BrokerId>,
    /// See [`PartitionRegistration::added_at`].
    pub added_at: Option<Timestamp>,
}

/// What a run of facts has touched, for those who act on changes. Before and after are looked up in the two images.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Delta {
    /// Made, or one of their partitions made or changed, and still there; with the partitions.
    pub topics: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
    /// Removed, with what they were.
    pub removed: BTreeMap<TopicId, Arc<Topic>>,
    /// Held or undeleted, each as it was before. It may have been removed since.
    pub renamed: BTreeMap<TopicId, Arc<Topic>>,
    pub brokers: BTreeSet<BrokerId>,
    pub configs: BTreeSet<ConfigResource>,
    pub features: bool,
    /// The users who have lost their last SCRAM credential. They may have been created again since.
    pub deleted_users: BTreeSet<String>,
}

impl Default for Image {
    /// Before the first entry.
    fn default() -> Self {
        Self {
            offset: Offset::NONE,
            leader_epoch: LeaderEpoch::NONE,
            features: RedBlackTreeMapSync::new_sync(),
            brokers: RedBlackTreeMapSync::new_sync(),
            topics: RedBlackTreeMapSync::new_sync(),
            topic_ids: RedBlackTreeMapSync::new_sync(),
            topic_likes: RedBlackTreeSetSync::new_sync(),
            acls: Acls::default(),
            configs: RedBlackTreeMapSync::new_sync(),
            client_quotas: RedBlackTreeMapSync::new_sync(),
            scram: RedBlackTreeMapSync::new_sync(),
            tokens: RedBlackTreeMapSync::new_sync(),
            next_producer_id: ProducerId(0),
            unclean_epochs: RedBlackTreeMapSync::new_sync(),
            in_maintenance: RedBlackTreeSetSync::new_sync(),
            leaving_isr: RedBlackTreeSetSync::new_sync(),
            deletions: QueueSync::new_sync(),
            deleted: RedBlackTreeSetSync::new_sync(),
            labels: Labels::default(),
            outbox: Outbox::default(),
        }
    }
}

impl Image {
    /// Offset of the last entry in this image; `Offset::NONE` before the first.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// Epoch of the controller that appended that entry.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.topic_ids.get(name)?)
    }

    /// A live topic. A deleted one does not exist, even while it is held.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topic_or_held(id).filter(|topic| !topic.is_held())
    }

    /// As [`Image::topic_by_id`], for the code that stores or replicates a held topic too.
    pub fn topic_or_held(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// Whether the metadata records the deletion of the topic. A topic can also be absent because the metadata was restored from a backup.
    pub fn is_deleted(&self, id: TopicId) -> bool {
        self.deleted.contains(&id) && !self.topics.contains_key(&id)
    }

    pub(super) fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The audit events that their topic may not have yet.
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub(super) fn deletions(&self) -> impl Iterator<Item = TopicId> {
        self.deletions.iter().copied()
    }

    pub fn partition(&self, topic: &str, index: PartitionIndex) -> Option<&Arc<Partition>> {
        self.topic(topic)?.partitions.get(&index)
    }

    /// The leader epoch of the last election that may have lost committed records of the partition.
    pub fn unclean_epoch(&self, topic: TopicId, index: PartitionIndex) -> Option<LeaderEpoch> {
        self.unclean_epochs.get(&(topic, index)).copied()
    }

    /// The name of a topic that differs from `name` in `.` and `_` only, or not at all (M3).
    pub fn topic_like(&self, name: &str) -> Option<&str> {
        let first = (collision_key(name), Arc::from(""));
        self.topic_likes.range(&first..).next().filter(|(like, _)| *like == first.0).map(|(_, name)| name.as_ref())
    }

    /// The live topics, in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics_with_held().filter(|topic| !topic.is_held())
    }

    /// As [`Image::topics`], for the code that stores or replicates held topics too.
    pub fn topics_with_held(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topic_ids.values().filter_map(|id| self.topics.get(id))
    }

    pub fn broker(&self, id: BrokerId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// Fenced ones too, in the order of their ids.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// Whether `id` is registered, and neither fenced nor on its way out.
    pub fn is_live(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.fenced && !broker.in_controlled_shutdown)
    }

    /// Whether the broker's dynamic option `milena.maintenance` keeps leadership off it.
    pub fn is_in_maintenance(&self, id: BrokerId) -> bool {
        self.in_maintenance.contains(&id)
    }

    /// Whether the broker's dynamic option `milena.maintenance.leave.isr` keeps it out of the ISRs that can spare it.
    pub fn is_leaving_isr(&self, id: BrokerId) -> bool {
        self.leaving_isr.contains(&id)
    }

    /// Whether the replica of `partition` at broker `id` may serve: the broker is live, and has the directory that the replica is in (KIP-858).
    pub fn serves(&self, partition: &Partition, id: BrokerId) -> bool {
        self.is_live(id) && self.has_directory_of(partition, id)
    }

    /// A replica without a directory is about to get one, and who registered none has an unnamed one (before KIP-858).
    pub(super) fn has_directory_of(&self, partition: &Partition, id: BrokerId) -> bool {
        let directories = self.broker(id).map_or(&[][..], |broker| &broker.directories);
        let has = |directory| directory == DirectoryId::UNASSIGNED || directories.contains(&directory);
        directories.is_empty() || partition.directory(id).is_none_or(has)
    }

    /// The access control lists.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// Settings made for `resource`; `None`: none were.
    pub fn configs(&self, resource: &ConfigResource) -> Option<&Arc<BTreeMap<String, String>>> {
        self.configs.get(resource)
    }

    /// As [`Image::configs`], for a topic.
    pub fn topic_configs(&self, topic: &str) -> Option<&Arc<BTreeMap<String, String>>> {
        self.configs(&ConfigResource::topic(topic))
    }

    /// The topic's `milena.leader.racks`.
    pub fn leader_racks(&self, topic: &str) -> Vec<String> {
        let value = self.topic_configs(topic).and_then(|options| options.get(milena_config::topic::LEADER_RACKS.row.name));
        value.map(|value| milena_config::racks::leader_racks(value)).unwrap_or_default()
    }

    /// Every resource with settings of its own.
    pub fn all_configs(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<BTreeMap<String, String>>)> {
        self.configs.iter()
    }

    /// Whether any resource of this kind has a setting.
    pub fn has_configs_of(&self, kind: ConfigKind) -> bool {
        self.configs.range(ConfigResource { kind, name: String::new() }..).next().is_some_and(|(resource, _)| resource.kind == kind)
    }

    /// Limits of `entity` itself; `None`: it has none.
    pub fn client_quotas(&self, entity: &QuotaEntity) -> Option<&Arc<BTreeMap<String, QuotaValue>>> {
        self.client_quotas.get(entity)
    }

    /// Whether any entity has a limit.
    pub fn has_client_quotas(&self) -> bool {
        !self.client_quotas.is_empty()
    }

    /// Every entity with limits of its own.
    pub fn all_client_quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &Arc<BTreeMap<String, QuotaValue>>)> {
        self.client_quotas.iter()
    }

    /// Every credential, by user and mechanism.
    pub fn scram_credentials(&self) -> impl Iterator<Item = (&ScramUser, &Arc<ScramCredential>)> {
        self.scram.iter()
    }

    pub fn scram_credential(&self, user: &ScramUser) -> Option<&Arc<ScramCredential>> {
        self.scram.get(user)
    }

    /// An expired token stays until the controller removes it.
    pub fn delegation_token(&self, id: &str) -> Option<&DelegationToken> {
        self.tokens.get(id)
    }

    /// In the order of their ids.
    pub fn delegation_tokens(&self) -> impl Iterator<Item = &DelegationToken> {
        self.tokens.values()
    }

    pub(super) fn delegation_token_count(&self) -> usize {
        self.tokens.size()
    }

    /// Level in force; 0: none.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Features in force above level 0, by name.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (name.as_str(), *level))
    }

    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// Marks the end of the entry at `offset`, whose facts have been applied.
    pub fn end_entry(&mut self, offset: Offset, leader_epoch: LeaderEpoch) {
        assert!(offset > self.offset, "entry {offset} after {}", self.offset);
        self.offset = offset;
        self.leader_epoch = leader_epoch;
    }

    /// Applies one fact.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::RegisterBroker(broker) => self.brokers.insert_mut(broker.id, Arc::new(broker.clone())),
            Record::UnregisterBroker { broker, .. } => {
                self.brokers.remove_mut(broker);
            }
            Record::BrokerChange(change) => self.change_broker(change),
            Record::Topic { name, topic_id } => self.add_topic(name, *topic_id),
            Record::Partition(partition) => self.add_partition(partition),
            Record::PartitionChange(change) => self.change_partition(change),
            Record::RemoveTopic { topic_id } => self.remove_topic(*topic_id),
            Record::Acl { id, acl } => self.acls.set(*id, acl.as_ref()),
            Record::Config { resource, name, value } => self.set_config(resource, name, value.as_deref()),
            Record::ClientQuota { entity, key, value } => self.set_quota(entity, key, *value),
            Record::Scram { user, credential: Some(credential) } => self.scram.insert_mut(user.clone(), Arc::new(credential.clone())),
            Record::Scram { user, credential: None } => {
                self.scram.remove_mut(user);
            }
            Record::DelegationToken(token) => self.tokens.insert_mut(token.id.clone(), token.clone()),
            Record::RemoveDelegationToken { id } => {
                self.tokens.remove_mut(id);
            }
            Record::FeatureLevel { name, level } => self.set_feature_level(name, *level),
            Record::ProducerIds { next, .. } => self.next_producer_id = self.next_producer_id.max(*next),
            Record::Own(OwnRecord::TopicLabel(label)) => self.relabel(label),
            Record::Own(OwnRecord::Audit(change)) => self.outbox.apply(change),
            Record::NoOp => {}
        }
    }

    fn set_feature_level(&mut self, name: &str, level: i16) {
        if level == 0 {
            self.features.remove_mut(name);
        } else {
            self.features.insert_mut(name.to_owned(), level);
        }
    }

    fn change_broker(&mut self, change: &BrokerChange) {
        if let Some(broker) = self.brokers.get_mut(&change.broker) {
            let broker = Arc::make_mut(broker);
            broker.fenced = change.fenced.unwrap_or(broker.fenced);
            broker.in_controlled_shutdown = change.in_controlled_shutdown.unwrap_or(broker.in_controlled_shutdown);
            if let Some(directories) = &change.directories {
                broker.directories.clone_from(directories);
            }
        }
    }

    fn add_topic(&mut self, name: &str, id: TopicId) {
        let name: Arc<str> = name.into();
        self.take_topic(id);
        let directory = self.labels.unused_directory(&name, id);
        self.put_topic(Topic { name, id, partitions: RedBlackTreeMapSync::new_sync(), directory, former: Vec::new(), held_until: None });
    }

    fn put_topic(&mut self, topic: Topic) {
        self.topic_ids.insert_mut(Arc::clone(&topic.name), topic.id);
        self.topic_likes.insert_mut((collision_key(&topic.name), Arc::clone(&topic.name)));
        self.labels.add(&topic);
        self.topics.insert_mut(topic.id, Arc::new(topic));
    }

    fn take_topic(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = Arc::clone(self.topics.get(&id)?);
        self.topics.remove_mut(&id);
        self.topic_ids.remove_mut(&topic.name);
        self.topic_likes.remove_mut(&(collision_key(&topic.name), Arc::clone(&topic.name)));
        self.labels.remove(&topic);
        Some(topic)
    }

    /// The topic's options move with its name.
    fn relabel(&mut self, label: &TopicLabel) {
        let Some(topic) = self.take_topic(TopicId(label.topic_id)) else { return };
        let resource = ConfigResource::topic(&topic.name);
        if let Some(options) = self.configs.get(&resource).cloned() {
            self.configs.remove_mut(&resource);
            self.configs.insert_mut(ConfigResource::topic(&label.name), options);
        }
        self.put_topic(Topic {
            name: label.name.as_str().into(),
            id: topic.id,
            partitions: topic.partitions.clone(),
            directory: label.directory.as_str().into(),
            former: label.former.clone(),
            held_until: label.held_until_ms.map(Timestamp),
        });
    }

    fn add_partition(&mut self, made: &PartitionRegistration) {
        if let Some(topic) = self.topics.get_mut(&made.topic_id) {
            Arc::make_mut(topic).partitions.insert_mut(made.index, Arc::new(Partition::from(made)));
            if made.recovery == RecoveryState::Recovering && !self.unclean_epochs.contains_key(&(made.topic_id, made.index)) {
                self.unclean_epochs.insert_mut((made.topic_id, made.index), made.leader_epoch);
            }
        }
    }

    fn change_partition(&mut self, change: &PartitionChange) {
        let Some(topic) = self.topics.get_mut(&change.topic_id) else { return };
        if let Some(partition) = Arc::make_mut(topic).partitions.get_mut(&change.index) {
            Arc::make_mut(partition).change(change);
            let elects = change.leader.flatten().is_some() || change.recovery.is_some();
            if elects && partition.recovery == RecoveryState::Recovering {
                self.unclean_epochs.insert_mut((change.topic_id, change.index), partition.leader_epoch);
            }
        }
    }

    fn note_deletion(&mut self, id: TopicId) {
        if self.deleted.contains(&id) {
            return;
        }
        self.deleted.insert_mut(id);
        self.deletions.enqueue_mut(id);
        if let Some(oldest) = self.deletions.peek().copied().filter(|_| self.deleted.size() > DELETIONS_KEPT) {
            self.deletions.dequeue_mut();
            self.deleted.remove_mut(&oldest);
        }
    }

    fn remove_topic(&mut self, id: TopicId) {
        self.note_deletion(id);
        let Some(topic) = self.take_topic(id) else { return };
        for index in topic.partitions.keys() {
            self.unclean_epochs.remove_mut(&(id, *index));
        }
        self.configs.remove_mut(&ConfigResource::topic(&topic.name));
    }

    fn set_config(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        if let (ConfigKind::Broker, MAINTENANCE | LEAVE_ISR, Ok(id)) = (resource.kind, name, resource.name.parse()) {
            let brokers = if name == MAINTENANCE { &mut self.in_maintenance } else { &mut self.leaving_isr };
            if value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
                brokers.insert_mut(BrokerId(id));
            } else {
                brokers.remove_mut(&BrokerId(id));
            }
        }
        if self.configs.get(resource).is_none() {
            self.configs.insert_mut(resource.clone(), Arc::default());
        }
        // In place where nobody else holds this image, as with the further facts of an entry: a resource may have thousands of settings.
        let Some(settings) = self.configs.get_mut(resource).map(Arc::make_mut) else { return };
        match value {
            Some(value) => settings.insert(name.to_owned(), value.to_owned()),
            None => settings.remove(name),
        };
        if settings.is_empty() {
            self.configs.remove_mut(resource);
        }
    }

    fn set_quota(&mut self, entity: &QuotaEntity, key: &str, value: Option<QuotaValue>) {
        if self.client_quotas.get(entity).is_none() {
            self.client_quotas.insert_mut(entity.clone(), Arc::default());
        }
        let Some(quotas) = self.client_quotas.get_mut(entity).map(Arc::make_mut) else { return };
        match value {
            Some(value) => quotas.insert(key.to_owned(), value),
            None => quotas.remove(key),
        };
        if quotas.is_empty() {
            self.client_quotas.remove_mut(entity);
        }
    }

    /// Panics where an invariant of the room does not hold.
    pub fn check_invariants(&self) {
        assert_eq!(self.deletions.len(), self.deleted.size(), "each remembered deletion is listed once");
        assert_eq!(self.topics.size(), self.topic_ids.size(), "M3: a name for each id");
        assert_eq!(self.topics.size(), self.topic_likes.size(), "M3: new names are held against each");
        assert_eq!(self.topics.size(), self.labels.directory_count(), "M3: no two topics share their directories");
        for topic in self.topics_with_held() {
            assert_eq!(topic.is_held(), super::is_held_name(&topic.name), "{}: only a held topic has such a name", topic.name);
            assert_eq!(self.topic_ids.get(&topic.name), Some(&topic.id), "M3: {} has its own id", topic.name);
            for (at, (index, partition)) in topic.partitions.iter().enumerate() {
                assert_eq!(usize::try_from(index.get()), Ok(at), "{}: partitions without gaps", topic.name);
                partition.check_invariants();
            }
        }
    }
}

impl Partition {
    /// The log directory that a broker has its replica in; `None`: it has none.
    pub fn directory(&self, broker: BrokerId) -> Option<DirectoryId> {
        let place = self.replicas.iter().position(|replica| *replica == broker)?;
        self.directories.get(place).copied()
    }

    /// The leader epoch rises when a leader is named, be it the same one or none; the partition epoch always (M2).
    fn change(&mut self, change: &PartitionChange) {
        fn set<T: Clone>(field: &mut T, value: Option<&T>) {
            if let Some(value) = value {
                field.clone_from(value);
            }
        }
        if let Some(leader) = change.leader {
            self.leader = leader;
            self.leader_epoch = LeaderEpoch(self.leader_epoch.get().saturating_add(1));
        }
        set(&mut self.isr, change.isr.as_ref());
        set(&mut self.replicas, change.replicas.as_ref());
        set(&mut self.removing, change.removing.as_ref());
        set(&mut self.adding, change.adding.as_ref());
        set(&mut self.recovery, change.recovery.as_ref());
        set(&mut self.directories, change.directories.as_ref());
        set(&mut self.elr, change.elr.as_ref());
        set(&mut self.last_known_elr, change.last_known_elr.as_ref());
        self.epoch = PartitionEpoch(self.epoch.get().saturating_add(1));
    }

    fn check_invariants(&self) {
        if let Some(leader) = self.leader {
            assert!(self.isr.contains(&leader), "M1: leader {leader} is not in sync");
        }
        assert!(self.isr.iter().all(|replica| self.replicas.contains(replica)), "M1: in sync, and no replica");
        assert!(self.elr.iter().all(|replica| !self.isr.contains(replica)), "M6: both in sync and eligible");
        assert_eq!(self.replicas.len(), self.directories.len(), "a directory for each replica");
        assert!(self.leader_epoch.get() >= 0 && self.epoch.get() >= 0, "M2");
    }
}

impl From<&PartitionRegistration> for Partition {
    fn from(made: &PartitionRegistration) -> Self {
        Self {
            replicas: made.replicas.clone(),
            directories: made.directories.clone(),
            isr: made.isr.clone(),
            removing: made.removing.clone(),
            adding: made.adding.clone(),
            leader: made.leader,
            recovery: made.recovery,
            leader_epoch: made.leader_epoch,
            epoch: made.epoch,
            elr: made.elr.clone(),
            last_known_elr: made.last_known_elr.clone(),
            added_at: made.added_at,
        }
    }
}

impl Delta {
    /// Applies `record` to `image` and notes what it touched.
    pub fn apply(&mut self, image: &mut Image, record: &Record) {
        match record {
            Record::RegisterBroker(broker) => self.note_broker(broker.id),
            Record::UnregisterBroker { broker, .. } => self.note_broker(*broker),
            Record::BrokerChange(change) => self.note_broker(change.broker),
            Record::Topic { topic_id, .. } => {
                self.topics.entry(*topic_id).or_default();
            }
            Record::Partition(PartitionRegistration { topic_id, index, .. })
            | Record::PartitionChange(PartitionChange { topic_id, index, .. }) => {
                self.topics.entry(*topic_id).or_default().insert(*index);
            }
            Record::RemoveTopic { topic_id } => {
                self.topics.remove(topic_id);
                if let Some(topic) = image.topic_or_held(*topic_id) {
                    self.removed.insert(*topic_id, Arc::clone(topic));
                }
            }
            Record::Own(OwnRecord::TopicLabel(label)) => {
                if let Some(topic) = image.topic_or_held(TopicId(label.topic_id)) {
                    self.renamed.entry(topic.id).or_insert_with(|| Arc::clone(topic));
                }
            }
            // The audit topic's leader reads the image.
            Record::Own(OwnRecord::Audit(_)) => {}
            // The authorizer reads the image.
            Record::Acl { .. } => {}
            Record::Config { resource, .. } => {
                self.configs.insert(resource.clone());
            }
            Record::FeatureLevel { .. } => self.features = true,
            Record::DelegationToken(_) | Record::RemoveDelegationToken { .. } => {}
            Record::ClientQuota { .. } | Record::Scram { .. } | Record::ProducerIds { .. } | Record::NoOp => {}
        }
        image.apply(record);
        if let Record::Scram { user, .. } = record
            && !image.has_user(&user.name)
        {
            self.deleted_users.insert(user.name.clone());
        }
    }

    /// Everything that `image` has, as if it had been made from nothing.
    pub fn whole(image: &Image) -> Self {
        Self {
            topics: image
                .topics_with_held()
                .map(|topic| (topic.id, topic.partitions.keys().copied().collect_by_insert()))
                .collect_by_insert(),
            removed: BTreeMap::new(),
            renamed: BTreeMap::new(),
            brokers: image.brokers().map(|broker| broker.id).collect_by_insert(),
            configs: image.all_configs().map(|(resource, _)| resource.clone()).collect_by_insert(),
            features: image.features().next().is_some(),
            deleted_users: BTreeSet::new(),
        }
    }

    /// Whether nothing was touched that anybody could act on.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn note_broker(&mut self, id: BrokerId) {
        self.brokers.insert(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: TopicId = TopicId([7; 16]);

    fn partition(index: i32) -> Record {
        let replicas = vec![(BrokerId(1), DirectoryId::UNASSIGNED)];
        Record::Partition(PartitionRegistration::new(ORDERS, PartitionIndex(index), replicas, vec![BrokerId(1)]))
    }

    fn topic() -> Record {
        Record::Topic { name: "orders".to_owned(), topic_id: ORDERS }
    }

    fn setting(value: Option<&str>) -> Record {
        Record::Config { resource: ConfigResource::topic("orders"), name: "retention.ms".to_owned(), value: value.map(ToOwned::to_owned) }
    }

    #[test]
    fn an_older_image_stays_as_it_was() {
        let mut image = Image::default();
        for record in [topic(), partition(0)] {
            image.apply(&record);
        }
        let before = image.clone();
        image.apply(&partition(1));
        image.apply(&Record::RemoveTopic { topic_id: ORDERS });
        assert_eq!(before.topic("orders").expect("still there").partitions.size(), 1);
        assert!(image.topic("orders").is_none() && image.topic_or_held(ORDERS).is_none());
    }

    #[test]
    fn only_a_recorded_deletion_counts_and_the_latest_survive_a_snapshot() {
        let id = |number: usize| TopicId((number as u128).to_be_bytes());
        let mut image = Image::default();
        (0..=DELETIONS_KEPT).for_each(|number| image.apply(&Record::RemoveTopic { topic_id: id(number) }));
        image.apply(&Record::Topic { name: "linked".to_owned(), topic_id: id(5) });
        let mut rebuilt = Image::default();
        image.records().for_each(|record| rebuilt.apply(&record));
        rebuilt.check_invariants();
        assert_eq!(rebuilt, image);
        let cases = [(0, false), (1, true), (5, false), (DELETIONS_KEPT, true), (DELETIONS_KEPT + 1, false)];
        assert_eq!(cases.map(|(number, _)| (number, rebuilt.is_deleted(id(number)))), cases);
    }

    #[test]
    fn a_change_raises_epochs() {
        let change = PartitionChange { topic_id: ORDERS, ..PartitionChange::default() };
        let same = Some(Some(BrokerId(1)));
        let cases = [
            // name                     change                                                          leader epoch, partition epoch
            ("the in-sync set", PartitionChange { isr: Some(vec![BrokerId(1)]), ..change.clone() }, 0, 1),
            ("the same leader again", PartitionChange { leader: same, ..change.clone() }, 1, 1),
            ("no leader", PartitionChange { leader: Some(None), ..change.clone() }, 1, 1),
            ("an unknown partition", PartitionChange { index: PartitionIndex(9), leader: same, ..change }, 0, 0),
        ];
        for (name, change, leader_epoch, epoch) in cases {
            let mut image = Image::default();
            for record in [topic(), partition(0), Record::PartitionChange(change)] {
                image.apply(&record);
            }
            let found = image.partition("orders", PartitionIndex(0)).expect("there");
            assert_eq!((found.leader_epoch.get(), found.epoch.get()), (leader_epoch, epoch), "{name}");
            image.check_invariants();
        }
    }

    #[test]
    fn settings_go_with_their_topic_and_one_by_one() {
        let mut image = Image::default();
        for record in [topic(), setting(Some("1"))] {
            image.apply(&record);
        }
        assert_eq!(image.topic_configs("orders").expect("set").get("retention.ms").map(String::as_str), Some("1"));
        let mut unset = image.clone();
        unset.apply(&setting(None));
        assert_eq!(unset.topic_configs("orders"), None);
        image.apply(&Record::RemoveTopic { topic_id: ORDERS });
        assert_eq!(image.topic_configs("orders"), None);
    }

    #[test]
    fn a_delta_names_what_was_touched() {
        let mut image = Image::default();
        let mut delta = Delta::default();
        for record in [topic(), partition(0), partition(1), setting(Some("1"))] {
            delta.apply(&mut image, &record);
        }
        assert_eq!(delta.topics[&ORDERS], BTreeSet::from([PartitionIndex(0), PartitionIndex(1)]));
        assert_eq!(delta.configs.len(), 1);
        delta.apply(&mut image, &Record::RemoveTopic { topic_id: ORDERS });
        assert!(delta.topics.is_empty());
        assert_eq!(delta.removed[&ORDERS].partitions.size(), 2);
    }
}

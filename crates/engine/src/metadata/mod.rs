//! What the cluster agrees on: brokers, topics and their partitions, configs, features, blocks of producer ids.
//!
//! A replicated machine. `decide` makes facts (`Record`); `replay` alone changes the hard state, which is one [`Image`], and
//! cannot fail. The controller's shell replays what it has proposed at once, so this machine runs ahead of the image that the
//! other rooms read: that one is applied entry by entry as they are committed.
//!
//! Deliberately not here: consensus and the bytes of the log (`control/controller`), who waits on which connection, applying
//! ACLs (`crate::authorizer`). Broker sessions, timers and reported log positions are soft state, which a new controller rebuilds from heartbeats.
//!
//! Invariants, cited by assertions and tests:
//! - M1: a partition's leader is one of its in-sync replicas, and each of those is one of its replicas.
//! - M2: a partition's epoch rises with each of its changes; its leader epoch with each new leader, also to none (rule 142).
//! - M3: a topic id is used once; a name belongs to one topic at a time, and no new name differs from another in `.` and `_` only (rule 42).
//! - M4: a producer id is in one block only, whoever crashed.
//! - M5: a broker's epoch rises with each of its registrations.
//! - M6: every ISR and ELR member holds all committed records, and no replica is in both.
//!
//! Reading order: `record`, `image`, `topics`, `placement`, `more_partitions`, `partitions`, `hosted`, `isr`, `elections`, `reassignments`,
//! `brokers`, `sessions`, `heartbeats`, `recovery`, `impairments`, `suspicions`, `cuts`, `restore`, `timers`, `balancer`,
//! `directories`, `configs`, `acls`, `quotas`, `scram`, `tokens`, `features`, `gates`, `producer_ids`, `links`, `labels`, `undelete`, `grace`, `audit`;
//! apart from all: `adoption`.

mod acls;
pub mod adoption;
mod audit;
mod backup;
mod balancer;
mod brokers;
mod configs;
mod cuts;
mod dead_letters;
mod default_factor;
mod directories;
mod elections;
mod features;
mod gates;
mod grace;
mod heartbeats;
mod hosted;
mod image;
mod impairments;
mod isr;
mod labels;
pub mod links;
mod majority;
#[cfg(test)]
mod majority_tests;
mod migration;
mod min_isr;
mod more_partitions;
mod partitions;
mod placement;
mod producer_ids;
mod protection;
mod quotas;
mod reassignments;
mod record;
mod recovery;
#[cfg(test)]
mod release_tests;
mod restore;
mod scram;
mod sessions;
mod snapshot;
mod stalls;
mod store_role;
mod suspicions;
mod tiering;
mod timers;
mod tokens;
mod topics;
mod undelete;

#[cfg(test)]
mod failover_tests;
#[cfg(test)]
mod model_test;

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_config::settings::Settings;

use crate::types::{BrokerId, LeaderEpoch, Now, Offset, Waiter};

#[cfg(test)]
pub(crate) use acls::tests as acl_tests;
pub use acls::{Acl, AclError, AclFilter, AclId, Acls, CLUSTER_NAME};
pub use audit::{AUDIT_TOPIC, AuditError, AuditRequest, AuditStep, EVENT_BYTES_MAX, OPEN_TIMEOUT, Outbox, ReadyEvent};
pub use backup::RestoreBackup;
pub use balancer::{BalancerEvent, LoadReport, OwnedMove};
pub use brokers::{RegisterBroker, RegisterBrokerError, Registered, UnregisterBrokerError};
pub use configs::{AlterConfigs, AlterConfigsError, ConfigChange, ConfigKind, ConfigResource};
pub use dead_letters::CreateDeadLetterTopic;
pub use directories::{AssignDirectories, AssignDirectoryError, LoseDirectories};
pub use elections::{ElectLeaderError, ElectLeaders, ElectedTopic, ElectionKind};
pub use features::{
    FeatureDirection, FeatureFault, FeatureUpdate, KRAFT_VERSION, METADATA_LOWEST, METADATA_VERSION, SUPPORTED as SUPPORTED_FEATURES,
    SupportedFeature, UpdateFeatures, UpdateFeaturesError,
};
pub use gates::{GATES, Gate, GateError, VoterFeatures, advertised_features};
pub use grace::{Grace, is_repartition_topic};
pub use heartbeats::{BrokerEpochError, BrokerStatus, ConnectionLoss, Heartbeat, WantedState};
pub use image::{Broker, Delta, Image, Partition, Topic};
pub use impairments::{ImpairedReplica, Impairment};
pub use isr::{AlterPartitionError, AlterPartitions, AlteredPartition, IsrChange};
pub use labels::{FormerName, held_offsets_name, is_held_name, second_directory_name};
pub use min_isr::MinIsr;
pub use more_partitions::{CreatePartitions, GrowTopic, GrowTopicError, GrowTopicResult};
pub use placement::PlacementError;
pub use producer_ids::{AllocateProducerIdsError, BLOCK_SIZE, ProducerIdBlock};
pub use protection::ProtectionError;
pub use quotas::{AlterClientQuotas, AlterQuotasError, QuotaChange, QuotaEntity, QuotaPart, QuotaValue};
pub use reassignments::{ReassignError, ReassignPartitions, ReassignTopic, ReassignedTopic};
pub use record::{
    BrokerChange, BrokerFeature, BrokerRegistration, DirectoryId, Endpoint, EntryError, OwnRecord, PartitionChange, PartitionRegistration,
    Record, RecoveryState, SecurityProtocol, decode_entry, encode_entry,
};
pub use recovery::LogPosition;
pub use restore::{EPOCH_MARGIN, RestoreTopic};
pub use scram::{NoSuchCredential, ScramCredential, ScramMechanism, ScramUser};
pub use store_role::{StoreChange, StoreChangeError};
pub use suspicions::{Evidence, Suspicion};
pub use tokens::{DelegationToken, TokenError, TokenRequest};
pub(crate) use topics::TOPIC_NAME_MAX;
pub use topics::{
    AssignmentError, ConfigSetting, CreateTopic, CreateTopicError, CreateTopics, CreateTopicsResult, CreatedTopic, DeleteTopicError,
    DeleteTopics, DeletedTopic, ManualAssignment, TopicNameError, TopicRef, check_topic_name, is_internal,
};
pub use undelete::{HELD_PARTITIONS_MAX, HeldChange, HeldError, founding_record};

/// What the machine is asked. The waiter gets the [`Reply`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    RegisterBroker(RegisterBroker),
    CreateTopics(CreateTopics),
    DeleteTopics(DeleteTopics),
    CreatePartitions(CreatePartitions),
    /// Each ACL with a new random id.
    CreateAcls(Vec<(AclId, Acl)>),
    DeleteAcls(Vec<AclFilter>),
    AlterConfigs(AlterConfigs),
    AlterClientQuotas(AlterClientQuotas),
    /// A block of ids for the producers of `broker`.
    AllocateProducerIds {
        broker: BrokerId,
        broker_epoch: i64,
    },
    ElectLeaders(ElectLeaders),
    ReassignPartitions(ReassignPartitions),
    AssignDirectories(AssignDirectories),
    LoseDirectories(LoseDirectories),
    UpdateFeatures(UpdateFeatures),
    /// Forgets a broker that will not come back.
    UnregisterBroker {
        broker: BrokerId,
    },
    Heartbeat(Heartbeat),
    AlterPartitions(AlterPartitions),
    /// `AssignDirectories`, if the broker is still registered with `broker_epoch`.
    AssignDirectoriesInEpoch {
        broker_epoch: i64,
        assignment: AssignDirectories,
    },
    /// The controller's node lost its connection to the incarnation of `broker` that has `broker_epoch`.
    ConnectionLost {
        broker: BrokerId,
        broker_epoch: i64,
        loss: ConnectionLoss,
    },
    /// Sets credentials, or deletes them for `None`.
    AlterScram(Vec<(ScramUser, Option<ScramCredential>)>),
    DelegationToken(TokenRequest),
    Link(links::LinkChange),
    RestoreTopic(RestoreTopic),
    RestoreBackup(RestoreBackup),
    Store(StoreChange),
    Held(HeldChange),
    Audit(AuditRequest),
    CreateDeadLetterTopic(CreateDeadLetterTopic),
    /// Changes nothing. Like any reply, its reply follows the commit of all earlier decisions.
    Barrier,
}

/// What a waiter is told when the decision's records are committed.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    RegisterBroker(Result<Registered, RegisterBrokerError>),
    /// One result per topic, in the order asked.
    CreateTopics(Vec<CreateTopicsResult>),
    /// One result per topic, in the order asked.
    DeleteTopics(Vec<Result<DeletedTopic, DeleteTopicError>>),
    /// One result per topic.
    CreatePartitions(Vec<GrowTopicResult>),
    /// One result per ACL, in the order asked.
    CreateAcls(Vec<Result<(), AclError>>),
    /// The ACLs that each filter deleted, in the order asked.
    DeleteAcls(Vec<Result<Vec<Arc<Acl>>, AclError>>),
    /// One result per resource, in the order asked.
    AlterConfigs(Vec<Result<(), AlterConfigsError>>),
    /// One result per entity, in the order asked.
    AlterClientQuotas(Vec<Result<(), AlterQuotasError>>),
    AllocateProducerIds(Result<ProducerIdBlock, AllocateProducerIdsError>),
    /// One result per topic, in the order asked.
    ElectLeaders(Vec<ElectedTopic>),
    /// One result per topic, in the order asked.
    ReassignPartitions(Vec<ReassignedTopic>),
    /// One result per replica, in the order asked.
    AssignDirectories(Vec<Result<(), AssignDirectoryError>>),
    /// In how many partitions that changed who leads or is in sync.
    LoseDirectories(usize),
    UpdateFeatures(Result<(), UpdateFeaturesError>),
    UnregisterBroker(Result<(), UnregisterBrokerError>),
    Heartbeat(Result<BrokerStatus, BrokerEpochError>),
    /// One result per partition, in the order asked.
    AlterPartitions(Result<Vec<Result<AlteredPartition, AlterPartitionError>>, BrokerEpochError>),
    /// One result per replica, in the order asked.
    AssignDirectoriesInEpoch(Result<Vec<Result<(), AssignDirectoryError>>, BrokerEpochError>),
    ConnectionLost,
    /// One result per change, in the order asked.
    AlterScram(Vec<Result<(), NoSuchCredential>>),
    DelegationToken(Result<DelegationToken, TokenError>),
    Link(links::LinkResult),
    /// The error is a message for the operator.
    RestoreTopic(Result<(), String>),
    RestoreBackup(Result<(), String>),
    Store(Result<(), StoreChangeError>),
    Held(Result<(), HeldError>),
    Audit(Result<(), AuditError>),
    CreateDeadLetterTopic(Result<(), String>),
    Barrier,
}

/// Facts to append as one entry, and who is to be told what once it is committed.
///
/// Without records the replies wait for everything appended before: replayed but uncommitted state never leaks.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    pub records: Vec<Record>,
    pub replies: Vec<(Waiter, Reply)>,
}

/// What the deciding node is configured with; the same on every controller of a cluster by the operator's care, as in Kafka.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// `num.partitions`: for topics created without a count.
    pub num_partitions: i32,
    /// `default.replication.factor`: for topics created without one. `None` if it is not set.
    pub default_replication_factor: Option<i16>,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// The broker's own settings, to which those of topics fall back.
    pub settings: Arc<Settings>,
}

impl Default for Options {
    fn default() -> Self {
        Self { num_partitions: 1, default_replication_factor: Some(1), delete_topic_enable: true, settings: Arc::default() }
    }
}

/// The deciding machine: hard state is the image, which only [`Metadata::replay`] changes.
#[derive(Debug, Clone)]
pub struct Metadata {
    image: Image,
    hosted: hosted::Hosted,
    options: Options,
    sessions: sessions::Sessions,
    stalls: stalls::Stalls,
    positions: recovery::Positions,
    impairments: impairments::Impairments,
    suspicions: suspicions::Suspicions,
    balancer: balancer::Balancer,
    schedule: timers::Schedule,
    /// The brokers that reported all their log directories as cordoned.
    cordoned: BTreeSet<BrokerId>,
    voters: VoterFeatures,
    /// See [`Metadata::ignore_letter_case`].
    ignores_letter_case: bool,
    /// Every reconciliation considers all partitions, for comparison.
    #[cfg(test)]
    makes_full_passes: bool,
}

impl Metadata {
    /// Starts from everything that is committed.
    pub fn new(image: Image, options: Options) -> Self {
        Self {
            hosted: hosted::Hosted::of(&image),
            image,
            options,
            sessions: Default::default(),
            stalls: Default::default(),
            positions: Default::default(),
            impairments: Default::default(),
            suspicions: Default::default(),
            balancer: Default::default(),
            schedule: Default::default(),
            cordoned: BTreeSet::new(),
            voters: VoterFeatures::new(),
            ignores_letter_case: false,
            #[cfg(test)]
            makes_full_passes: false,
        }
    }

    /// Reports that the file system takes names that differ only in case for one. No two new topics then get such directory names.
    pub fn ignore_letter_case(&mut self) {
        self.ignores_letter_case = true;
    }

    /// Everything replayed so far, committed or not.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Returns records, and changes only soft state. One arm per request, one function per arm.
    pub fn decide(&mut self, now: Now, waiter: Waiter, request: Request) -> Decision {
        let (records, reply) = match request {
            Request::RegisterBroker(ask) => self.register_broker(now, ask),
            Request::CreateTopics(ask) => self.create_topics(now.wall, &ask),
            Request::DeleteTopics(ask) => {
                self.schedule.held_sweep = Some(now.monotonic);
                self.delete_topics(now.wall, &ask)
            }
            Request::CreateDeadLetterTopic(ask) => self.create_dead_letter_topic(now.wall, ask),
            Request::Held(change) => self.change_held(now.wall, &change),
            Request::Barrier => (Vec::new(), Reply::Barrier),
            Request::Audit(request) => self.change_outbox(now, request),
            Request::CreatePartitions(ask) => self.create_partitions(now.wall, &ask),
            Request::CreateAcls(acls) => self.create_acls(acls),
            Request::DeleteAcls(filters) => self.delete_acls(&filters),
            Request::AlterConfigs(ask) => {
                let (mut records, reply) = self.alter_configs(&ask);
                records.extend(self.remember_retention(now.wall, &records));
                (records, reply)
            }
            Request::AlterClientQuotas(ask) => self.alter_client_quotas(&ask),
            Request::AlterScram(changes) => self.alter_scram(changes),
            Request::DelegationToken(ask) => self.delegation_token(now.wall, ask),
            Request::RestoreTopic(ask) => self.restore_topic(&ask),
            Request::RestoreBackup(ask) => self.restore_backup(&ask),
            Request::Store(change) => self.change_store_role(change),
            Request::Link(change) => self.change_link(now.wall, change),
            Request::AllocateProducerIds { broker, broker_epoch } => self.allocate_producer_ids(broker, broker_epoch),
            Request::ElectLeaders(ask) => self.elect_leaders(&ask),
            Request::ReassignPartitions(ask) => {
                self.note_reassignment(now.monotonic, &ask);
                self.reassign_partitions(&ask)
            }
            Request::AssignDirectories(ask) => self.assign_directories(&ask),
            Request::LoseDirectories(ask) => self.lose_directories(&ask),
            Request::UpdateFeatures(ask) => self.update_features(&ask),
            Request::UnregisterBroker { broker } => self.unregister_broker(broker),
            Request::Heartbeat(ask) => self.heartbeat(now.monotonic, ask),
            Request::AlterPartitions(ask) => self.alter_partitions(&ask),
            Request::AssignDirectoriesInEpoch { broker_epoch, assignment } => self.assign_directories_in_epoch(broker_epoch, &assignment),
            Request::ConnectionLost { broker, broker_epoch, loss } => self.lose_connection(now.monotonic, broker, broker_epoch, loss),
        };
        if records.iter().any(|record| matches!(record, Record::Config { name, .. } if name.starts_with("milena.balancer."))) {
            self.balancer.restart(now.monotonic);
        }
        Decision { records, replies: vec![(waiter, reply)] }
    }

    /// Applies one fact. It alone changes hard state, and it cannot fail. Recovery is this, record by record.
    pub fn replay(&mut self, record: &Record) {
        self.hosted.follow(&self.image, record);
        self.image.apply(record);
    }

    /// Marks the end of the log entry at `offset`, appended under `leader_epoch`, whose records have been replayed.
    pub fn end_entry(&mut self, offset: Offset, leader_epoch: LeaderEpoch) {
        self.image.end_entry(offset, leader_epoch);
    }

    /// Panics where an invariant does not hold. Tests and the simulator call it after each event.
    pub fn check_invariants(&self) {
        self.image.check_invariants();
        assert!(self.hosted == hosted::Hosted::of(&self.image), "each broker's partitions are those of the image");
    }
}

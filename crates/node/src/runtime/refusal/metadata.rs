//! Errors of the metadata state machine.
//!
//! Source: semantics rules 42, 143; observed 27.

use milena_engine::metadata::{
    AclError, AllocateProducerIdsError, AssignDirectoryError, AssignmentError, BrokerEpochError, CreateTopicError, DeleteTopicError,
    ElectLeaderError, GrowTopicError, PlacementError, ReassignError, RegisterBrokerError, TopicNameError, UnregisterBrokerError,
    UpdateFeaturesError,
};
use milena_protocol::ErrorCode;

use super::Refusal;

impl From<TopicNameError> for Refusal {
    fn from(error: TopicNameError) -> Self {
        Self::because(ErrorCode::InvalidTopicException, &error)
    }
}

impl From<CreateTopicError> for Refusal {
    fn from(error: CreateTopicError) -> Self {
        let code = match &error {
            CreateTopicError::Name(_) | CreateTopicError::Collides { .. } | CreateTopicError::SharesDirectory { .. } => {
                ErrorCode::InvalidTopicException
            }
            CreateTopicError::AuditLog => ErrorCode::PolicyViolation,
            CreateTopicError::MetadataLog => ErrorCode::InvalidRequest,
            CreateTopicError::Exists { .. } => ErrorCode::TopicAlreadyExists,
            CreateTopicError::NamedTwice | CreateTopicError::CountsAndAssignment => ErrorCode::InvalidRequest,
            CreateTopicError::PartitionCount { .. } => ErrorCode::InvalidPartitions,
            CreateTopicError::ReplicationFactor { .. } => ErrorCode::InvalidReplicationFactor,
            CreateTopicError::TooManyPartitions => ErrorCode::PolicyViolation,
            CreateTopicError::Placement(placement) => match placement {
                PlacementError::TooFewBrokers { .. } | PlacementError::NoneUsable => ErrorCode::InvalidReplicationFactor,
            },
            CreateTopicError::Assignment(assignment) => code_of_assignment(assignment),
            CreateTopicError::Config(config) => return super::configs::of_topic_config(config),
            CreateTopicError::SettingTooLong { .. } | CreateTopicError::UselessMajority { .. } | CreateTopicError::Gate(_) => {
                ErrorCode::InvalidConfig
            }
        };
        Self::because(code, &error)
    }
}

fn code_of_assignment(error: &AssignmentError) -> ErrorCode {
    match error {
        AssignmentError::Indexes
        | AssignmentError::NoBroker { .. }
        | AssignmentError::BrokerTwice { .. }
        | AssignmentError::UnknownBroker { .. }
        | AssignmentError::UnequalFactors { .. }
        | AssignmentError::AllFenced { .. } => ErrorCode::InvalidReplicaAssignment,
    }
}

impl From<ElectLeaderError> for Refusal {
    fn from(error: ElectLeaderError) -> Self {
        let code = match &error {
            ElectLeaderError::UnknownTopic { .. } | ElectLeaderError::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
            ElectLeaderError::NotNeeded => ErrorCode::ElectionNotNeeded,
            ElectLeaderError::PreferredNotAvailable { .. } => ErrorCode::PreferredLeaderNotAvailable,
            ElectLeaderError::NoneAvailable => ErrorCode::EligibleLeadersNotAvailable,
        };
        Self::because(code, &error)
    }
}

impl From<ReassignError> for Refusal {
    fn from(error: ReassignError) -> Self {
        let code = match &error {
            ReassignError::UnknownTopic { .. } | ReassignError::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
            ReassignError::Assignment(assignment) => code_of_assignment(assignment),
            ReassignError::ReplicationFactor { .. } => ErrorCode::InvalidReplicationFactor,
            ReassignError::NotInProgress => ErrorCode::NoReassignmentInProgress,
            ReassignError::NobodyInSync => ErrorCode::InvalidReplicaAssignment,
        };
        Self::because(code, &error)
    }
}

impl From<UpdateFeaturesError> for Refusal {
    fn from(error: UpdateFeaturesError) -> Self {
        let code = match &error {
            UpdateFeaturesError::Invalid { .. }
            | UpdateFeaturesError::MetadataDowngrade { .. }
            | UpdateFeaturesError::UnsafeMetadataDowngrade { .. } => ErrorCode::InvalidUpdateVersion,
        };
        Self::because(code, &error)
    }
}

impl From<UnregisterBrokerError> for Refusal {
    fn from(error: UnregisterBrokerError) -> Self {
        let code = match &error {
            UnregisterBrokerError::NotRegistered { .. } => ErrorCode::BrokerIdNotRegistered,
            UnregisterBrokerError::Alive { .. } => ErrorCode::InvalidRequest,
        };
        Self::because(code, &error)
    }
}

impl From<RegisterBrokerError> for Refusal {
    fn from(error: RegisterBrokerError) -> Self {
        let code = match &error {
            RegisterBrokerError::NoListener { .. } | RegisterBrokerError::NegativeId { .. } => ErrorCode::InvalidRegistration,
            RegisterBrokerError::Duplicate { .. } => ErrorCode::DuplicateBrokerRegistration,
            RegisterBrokerError::NotYet { .. } => ErrorCode::BrokerNotAvailable,
            RegisterBrokerError::UnsupportedFeature { .. } => ErrorCode::UnsupportedVersion,
        };
        Self::because(code, &error)
    }
}

impl From<BrokerEpochError> for Refusal {
    fn from(error: BrokerEpochError) -> Self {
        let code = match &error {
            BrokerEpochError::NotRegistered { .. } => ErrorCode::BrokerIdNotRegistered,
            BrokerEpochError::Stale { .. } => ErrorCode::StaleBrokerEpoch,
        };
        Self::because(code, &error)
    }
}

impl From<AllocateProducerIdsError> for Refusal {
    fn from(error: AllocateProducerIdsError) -> Self {
        let code = match &error {
            AllocateProducerIdsError::UnknownBroker { .. } | AllocateProducerIdsError::StaleBrokerEpoch { .. } => {
                ErrorCode::StaleBrokerEpoch
            }
            AllocateProducerIdsError::Exhausted => ErrorCode::UnknownServerError,
        };
        Self::because(code, &error)
    }
}

impl From<AssignDirectoryError> for Refusal {
    fn from(error: AssignDirectoryError) -> Self {
        let code = match &error {
            AssignDirectoryError::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
            AssignDirectoryError::NotReplica { .. } => ErrorCode::NotLeaderOrFollower,
        };
        Self::because(code, &error)
    }
}

impl From<GrowTopicError> for Refusal {
    fn from(error: GrowTopicError) -> Self {
        let code = match &error {
            GrowTopicError::NamedTwice => ErrorCode::InvalidRequest,
            GrowTopicError::Unknown { .. } => ErrorCode::UnknownTopicOrPartition,
            GrowTopicError::Same { .. }
            | GrowTopicError::Fewer { .. }
            | GrowTopicError::Fixed { .. }
            | GrowTopicError::FolderName { .. } => ErrorCode::InvalidPartitions,
            GrowTopicError::TooManyPartitions | GrowTopicError::Linked { .. } => ErrorCode::PolicyViolation,
            GrowTopicError::AssignmentCount { .. } => ErrorCode::InvalidReplicaAssignment,
            GrowTopicError::Assignment(assignment) => code_of_assignment(assignment),
            GrowTopicError::Placement(placement) => match placement {
                PlacementError::TooFewBrokers { .. } | PlacementError::NoneUsable => ErrorCode::InvalidReplicationFactor,
            },
        };
        Self::because(code, &error)
    }
}

impl From<DeleteTopicError> for Refusal {
    fn from(error: DeleteTopicError) -> Self {
        let code = match &error {
            DeleteTopicError::UnknownName { .. } => ErrorCode::UnknownTopicOrPartition,
            DeleteTopicError::UnknownId { .. } => ErrorCode::UnknownTopicId,
            DeleteTopicError::Protected(_) => ErrorCode::PolicyViolation,
            DeleteTopicError::Disabled => ErrorCode::TopicDeletionDisabled,
            DeleteTopicError::NamedTwice | DeleteTopicError::NamedBothWays { .. } => ErrorCode::InvalidRequest,
        };
        Self::because(code, &error)
    }
}

impl From<AclError> for Refusal {
    fn from(error: AclError) -> Self {
        let code = match error {
            AclError::Invalid { .. } | AclError::EmptyName | AclError::ClusterName | AclError::Principal | AclError::TooLong { .. } => {
                ErrorCode::InvalidRequest
            }
            AclError::TooManyChanges | AclError::TooManyFilters => ErrorCode::PolicyViolation,
        };
        Self::because(code, &error)
    }
}

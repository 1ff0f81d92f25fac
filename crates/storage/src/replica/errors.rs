//! Maps partition errors to Kafka error codes.

use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;

use super::partition::role::Unacknowledged;
use super::partition::table::NotHere;
use super::partition::{AppendError, LeaderAppendError, OutOfService};

impl From<OutOfService> for Refusal {
    fn from(error: OutOfService) -> Self {
        match error {
            OutOfService::Failed => Self::storage(),
            OutOfService::Deleted => Self::of(ErrorCode::UnknownTopicOrPartition),
        }
    }
}

impl From<NotHere> for ErrorCode {
    fn from(error: NotHere) -> Self {
        match error {
            NotHere::Unknown => Self::UnknownTopicOrPartition,
            NotHere::Elsewhere => Self::NotLeaderOrFollower,
        }
    }
}

impl From<NotHere> for Refusal {
    fn from(error: NotHere) -> Self {
        Self::of(error.into())
    }
}

impl From<AppendError> for Refusal {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::OutOfService(out) => out.into(),
            AppendError::TooFewReplicas(few) => Self::because(ErrorCode::NotEnoughReplicas, &few),
            AppendError::Refused(refused) => refused.into(),
        }
    }
}

impl From<LeaderAppendError> for Refusal {
    fn from(error: LeaderAppendError) -> Self {
        match error {
            LeaderAppendError::NotLeader => Self::of(ErrorCode::NotLeaderOrFollower),
            LeaderAppendError::DiskFull | LeaderAppendError::Repairing => Self::because(ErrorCode::KafkaStorageError, &error),
            LeaderAppendError::Linked => Self::because(ErrorCode::NotEnoughReplicas, &error),
            LeaderAppendError::Append(error) => error.into(),
            LeaderAppendError::Transaction(error) => error.into(),
        }
    }
}

impl From<Unacknowledged> for ErrorCode {
    fn from(error: Unacknowledged) -> Self {
        match error {
            Unacknowledged::NotLeader => Self::NotLeaderOrFollower,
            Unacknowledged::TooFewReplicas => Self::NotEnoughReplicasAfterAppend,
            Unacknowledged::OutOfService(why) => Refusal::from(why).error,
        }
    }
}

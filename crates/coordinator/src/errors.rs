//! Maps the coordinator's errors to Kafka error codes.

use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;

use crate::CoordinatorError;

impl From<CoordinatorError> for Refusal {
    fn from(error: CoordinatorError) -> Self {
        Self::of(match error {
            CoordinatorError::NotCoordinator => ErrorCode::NotCoordinator,
            CoordinatorError::Loading => ErrorCode::CoordinatorLoadInProgress,
            // Kafka's answer to a member as to a commit (rule 51).
            CoordinatorError::TooLarge => ErrorCode::UnknownServerError,
            CoordinatorError::TooFewReplicas => ErrorCode::CoordinatorNotAvailable,
        })
    }
}

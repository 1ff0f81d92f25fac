//! Maps the errors of requests to the controller to Kafka error codes.

use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;

use super::producer_ids::ProducerIdError;
use crate::controller::ControllerError;

impl From<ControllerError> for Refusal {
    fn from(error: ControllerError) -> Self {
        let code = match error {
            ControllerError::NotController => ErrorCode::NotController,
            ControllerError::Unwritable => ErrorCode::UnknownServerError,
            // Both say: ask again, and look first whether it was done.
            ControllerError::Unknown | ControllerError::TimedOut => ErrorCode::RequestTimedOut,
        };
        Self::because(code, &error)
    }
}

impl From<ProducerIdError> for Refusal {
    fn from(error: ProducerIdError) -> Self {
        // The one error that every client takes for "the next block is on its way".
        Self::because(ErrorCode::CoordinatorLoadInProgress, &error)
    }
}

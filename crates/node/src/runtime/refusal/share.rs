//! Errors of share groups, as Kafka's codes.

use milena_engine::group::share::ShareGroupError;
use milena_engine::share::AcknowledgeError;
use milena_protocol::ErrorCode;

use super::Refusal;

impl From<ShareGroupError> for Refusal {
    fn from(error: ShareGroupError) -> Self {
        let code = match &error {
            ShareGroupError::Invalid(_) => ErrorCode::InvalidRequest,
            ShareGroupError::UnknownGroup(_) | ShareGroupError::OtherKind(_) => ErrorCode::GroupIdNotFound,
            ShareGroupError::UnknownMember(_) => ErrorCode::UnknownMemberId,
            ShareGroupError::FencedEpoch { .. } => ErrorCode::FencedMemberEpoch,
            ShareGroupError::Full { .. } => ErrorCode::GroupMaxSizeReached,
            ShareGroupError::NotEmpty => ErrorCode::NonEmptyGroup,
            ShareGroupError::Deleting => ErrorCode::CoordinatorLoadInProgress,
        };
        Self::because(code, &error)
    }
}

impl From<AcknowledgeError> for Refusal {
    fn from(error: AcknowledgeError) -> Self {
        let code = match error {
            AcknowledgeError::Unordered => ErrorCode::InvalidRequest,
            AcknowledgeError::NotLocked { .. } | AcknowledgeError::RenewDisabled => ErrorCode::InvalidRecordState,
        };
        Self::because(code, &error)
    }
}

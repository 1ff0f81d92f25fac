//! Errors of client telemetry.
//!
//! Source: KIP-714.

use milena_engine::telemetry::PushError;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch::compression::DecompressError;

use crate::api::client_telemetry::TakeError;

impl From<TakeError> for Refusal {
    fn from(error: TakeError) -> Self {
        let code = match &error {
            TakeError::Refused(PushError::NoInstance | PushError::Ended) => ErrorCode::InvalidRequest,
            TakeError::Refused(PushError::TooEarly(_)) => ErrorCode::ThrottlingQuotaExceeded,
            TakeError::Refused(PushError::OtherSubscription { .. }) => ErrorCode::UnknownSubscriptionId,
            TakeError::Refused(PushError::Codec) => ErrorCode::UnsupportedCompressionType,
            // After INVALID_RECORD a Java client never pushes again; it may have less to tell the next time.
            TakeError::Refused(PushError::TooLarge { .. }) | TakeError::Compressed(DecompressError::TooLarge { .. }) => {
                ErrorCode::TelemetryTooLarge
            }
            TakeError::Compressed(
                DecompressError::Cut { .. }
                | DecompressError::Damaged { .. }
                | DecompressError::Checksum { .. }
                | DecompressError::LinkedBlocks,
            )
            | TakeError::Unreadable(_) => ErrorCode::InvalidRecord,
        };
        Self::because(code, &error)
    }
}

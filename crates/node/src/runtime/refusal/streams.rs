//! Errors of streams groups, as Kafka's codes.

use milena_engine::group::streams::{DescribeError, HeartbeatError};
use milena_protocol::ErrorCode;

use super::Refusal;

/// Messages quote IDs that the client chose, and must still fit a string on the wire.
const MESSAGE_CHARS_MAX: usize = 1000;

impl From<HeartbeatError> for Refusal {
    fn from(error: HeartbeatError) -> Self {
        let code = match &error {
            HeartbeatError::Invalid(_) | HeartbeatError::TopologyChanged(_) | HeartbeatError::UnknownTask(_) => ErrorCode::InvalidRequest,
            HeartbeatError::Topology(_) => ErrorCode::StreamsInvalidTopology,
            HeartbeatError::UnknownGroup(_) | HeartbeatError::OtherKind(_) => ErrorCode::GroupIdNotFound,
            HeartbeatError::TopologyFenced(_) => ErrorCode::StreamsTopologyFenced,
            HeartbeatError::Full { .. } => ErrorCode::GroupMaxSizeReached,
            HeartbeatError::UnknownMember { .. } => ErrorCode::UnknownMemberId,
            HeartbeatError::FencedEpoch { .. } => ErrorCode::FencedMemberEpoch,
        };
        Self::because(code, &format_args!("{:.MESSAGE_CHARS_MAX$}", error.to_string()))
    }
}

impl From<DescribeError> for Refusal {
    fn from(error: DescribeError) -> Self {
        Self::because(ErrorCode::GroupIdNotFound, &format_args!("{:.MESSAGE_CHARS_MAX$}", error.to_string()))
    }
}
